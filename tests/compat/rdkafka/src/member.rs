//! `member`: consumes in a group and commits until SIGTERM.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use rdkafka::config::ClientConfig;
use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer, ConsumerContext, Rebalance};
use rdkafka::message::{BorrowedMessage, Message};
use rdkafka::{ClientContext, Offset, TopicPartitionList};
use serde_json::{Value, json};

use crate::Failure;
use crate::lines::Input;

const POLL_TIMEOUT: Duration = Duration::from_millis(50);

static STOPPING: AtomicBool = AtomicBool::new(false);

extern "C" fn stop(_signal: i32) {
    STOPPING.store(true, Ordering::Relaxed);
}

struct Member {
    name: String,
    /// The next offset of each partition that has records to commit.
    pending: Mutex<BTreeMap<(String, i32), i64>>,
}

impl Member {
    fn emit(&self, event: &str, topic: &str, partition: i32, mut fields: Value) {
        fields["member"] = json!(self.name);
        fields["event"] = json!(event);
        fields["topic"] = json!(topic);
        fields["p"] = json!(partition);
        // One write per line, because all members append to the same file.
        let line = format!("{fields}\n");
        print!("{line}");
    }

    fn consumed(&self, message: &BorrowedMessage<'_>) {
        let fields = json!({
            "o": message.offset(),
            "t": message.timestamp().to_millis(),
            "k": message.key().map(String::from_utf8_lossy),
            "v": message.payload().map(String::from_utf8_lossy),
        });
        self.emit("record", message.topic(), message.partition(), fields);
        let partition = (message.topic().to_owned(), message.partition());
        let mut pending = self.pending.lock().expect("no thread panicked");
        pending.insert(partition, message.offset() + 1);
    }
}

impl ClientContext for Member {}

impl ConsumerContext for Member {
    fn pre_rebalance(&self, _: &BaseConsumer<Member>, rebalance: &Rebalance<'_>) {
        let (event, partitions) = match rebalance {
            Rebalance::Assign(partitions) => ("assigned", partitions),
            Rebalance::Revoke(partitions) => ("revoked", partitions),
            Rebalance::Error(error) => return eprintln!("{error}"),
        };
        let mut pending = self.pending.lock().expect("no thread panicked");
        for each in partitions.elements() {
            pending.remove(&(each.topic().to_owned(), each.partition()));
            self.emit(event, each.topic(), each.partition(), json!({}));
        }
    }
}

pub fn run() -> Result<(), Failure> {
    let options = Input::open().options()?;
    // SAFETY: the handler only stores to an atomic.
    unsafe { libc::signal(libc::SIGTERM, stop as *const () as libc::sighandler_t) };
    let member = Member {
        name: options.name,
        pending: Mutex::default(),
    };
    let config: ClientConfig = options.properties.into_iter().collect();
    let consumer: BaseConsumer<Member> = config.create_with_context(member)?;
    let topics: Vec<&str> = options.subscribe.iter().map(String::as_str).collect();
    consumer.subscribe(&topics)?;
    while !STOPPING.load(Ordering::Relaxed) {
        match consumer.poll(POLL_TIMEOUT) {
            Some(Ok(message)) => consumer.context().consumed(&message),
            Some(Err(error)) => eprintln!("{error}"),
            None => commit(&consumer)?,
        }
    }
    Ok(())
}

/// Commits the pending offsets. They stay pending if the commit fails.
fn commit(consumer: &BaseConsumer<Member>) -> Result<(), Failure> {
    let member = consumer.context();
    let mut pending = member.pending.lock().expect("no thread panicked");
    if pending.is_empty() {
        return Ok(());
    }
    let mut offsets = TopicPartitionList::new();
    for ((topic, partition), offset) in pending.iter() {
        offsets.add_partition_offset(topic, *partition, Offset::Offset(*offset))?;
    }
    if let Err(error) = consumer.commit(&offsets, CommitMode::Sync) {
        eprintln!("{error}");
        return Ok(());
    }
    for ((topic, partition), offset) in std::mem::take(&mut *pending) {
        member.emit("committed", &topic, partition, json!({ "o": offset }));
    }
    Ok(())
}

//! Exactly-once delivery to a database: a consumer stores its results and its offsets in one SQL
//! transaction, and commits nothing to the broker. The first run crashes in the middle of a
//! transaction. The second resumes from the stored offsets, and the balance is exact.
//!
//! ```text
//! cargo run --example sql_offsets [-- HOST:PORT]
//! ```

#![allow(clippy::print_stdout, reason = "the example reports to the terminal")]

mod local_broker;

use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use anyhow::{Result, ensure};
use ringlog::client::{
    AutoOffsetReset, Client, Consumer, ConsumerOptions, ConsumerRecord, Isolation, ListenerResult,
    Producer, ProducerOptions, ProducerRecord, RebalanceListener, StartOffset,
};
use ringlog::types::TopicPartition;
use rusqlite::{Connection, OptionalExtension};

const TOPIC: &str = "payments";
const PARTITION_COUNT: i32 = 2;
/// The payments have the amounts 1 to this.
const PAYMENT_COUNT: i32 = 20;

const SCHEMA: &str = "
    CREATE TABLE account (balance INTEGER NOT NULL, payment_count INTEGER NOT NULL);
    INSERT INTO account VALUES (0, 0);
    CREATE TABLE offsets (
        topic TEXT, partition_index INTEGER, next_offset INTEGER NOT NULL,
        PRIMARY KEY (topic, partition_index)
    );
";

/// Changes no row if the record at offset ?3 has already been applied.
const ADVANCE_OFFSET: &str = "
    INSERT INTO offsets VALUES (?1, ?2, ?3 + 1)
    ON CONFLICT DO UPDATE SET next_offset = ?3 + 1 WHERE next_offset <= ?3
";

fn main() -> Result<()> {
    local_broker::run(example)
}

async fn example(client: Client) -> Result<()> {
    local_broker::create_topic(&client, TOPIC, PARTITION_COUNT).await?;
    produce(&client).await?;
    let directory = tempfile::tempdir()?;
    let path = directory.path().join("accounts.db");
    Connection::open(&path)?.execute_batch(SCHEMA)?;

    consume(&client, &path, Some(3)).await?;
    let (_, count) = account(&Connection::open(&path)?)?;
    println!("the consumer crashed with {count} payments stored");
    ensure!(0 < count && count < PAYMENT_COUNT, "the crash was mistimed");

    consume(&client, &path, None).await?;
    let (balance, count) = account(&Connection::open(&path)?)?;
    println!("balance: {balance} after {count} payments");
    let expected = ((1..=PAYMENT_COUNT).sum(), PAYMENT_COUNT);
    ensure!((balance, count) == expected, "the balance is wrong");
    Ok(())
}

async fn produce(client: &Client) -> Result<()> {
    let producer = Producer::new(client, ProducerOptions::default())?;
    let topic = producer.topic(TOPIC).await?;
    for amount in 1..=PAYMENT_COUNT {
        let value = amount.to_string();
        let record = ProducerRecord {
            partition: Some(amount % PARTITION_COUNT),
            value: Some(value.as_bytes()),
            ..ProducerRecord::default()
        };
        topic.send(&record).await?.wait().await?;
    }
    Ok(())
}

/// Applies payments until all are stored, or until the transaction numbered `crash_at`.
async fn consume(client: &Client, path: &Path, crash_at: Option<u32>) -> Result<()> {
    // SQLite calls block the reactor. Run slow ones with `Reactor::beside`, so heartbeats continue.
    let database = Rc::new(Connection::open(path)?);
    let mut options = ConsumerOptions::for_group("accounts");
    options.fetch.isolation = Isolation::ReadCommitted;
    options.enable_auto_commit = false;
    // If retention has deleted the stored offset, fail instead of skipping payments.
    options.auto_offset_reset = AutoOffsetReset::None;
    options.max_poll_records = 4;
    let consumer = Consumer::new(client, options)?;
    consumer.set_listener(SeekToStoredOffsets(Rc::clone(&database)));
    consumer.subscribe(&[TOPIC])?;
    let mut number = 0;
    while account(&database)?.1 < PAYMENT_COUNT {
        let records = consumer.poll(Duration::from_secs(60)).await?;
        ensure!(!records.is_empty(), "payments are missing");
        let transaction = database.unchecked_transaction()?;
        for record in &records {
            apply(&transaction, record)?;
        }
        number += 1;
        if crash_at == Some(number) {
            // The database rolls back the results and the offsets together.
            return Ok(());
        }
        transaction.commit()?;
    }
    Ok(consumer.close().await?)
}

fn apply(database: &Connection, record: &ConsumerRecord) -> Result<()> {
    // The condition fences a consumer that has lost the partition without noticing yet.
    let position = (&*record.topic, record.partition, record.offset);
    let changed_count = database.execute(ADVANCE_OFFSET, position)?;
    ensure!(changed_count == 1, "{position:?} was already applied");
    let amount: i32 = str::from_utf8(record.value.as_deref().unwrap_or_default())?.parse()?;
    let update = "UPDATE account SET balance = balance + ?1, payment_count = payment_count + 1";
    database.execute(update, [amount])?;
    Ok(())
}

/// Returns the balance and the number of payments.
fn account(database: &Connection) -> rusqlite::Result<(i32, i32)> {
    let query = "SELECT balance, payment_count FROM account";
    database.query_row(query, [], |row| Ok((row.get(0)?, row.get(1)?)))
}

struct SeekToStoredOffsets(Rc<Connection>);

impl RebalanceListener for SeekToStoredOffsets {
    async fn on_assigned(&self, consumer: &Consumer, added: &[TopicPartition]) -> ListenerResult {
        let query = "SELECT next_offset FROM offsets WHERE topic = ?1 AND partition_index = ?2";
        for partition in added {
            let key = (&*partition.topic, partition.partition);
            let stored = self.0.query_row(query, key, |row| row.get(0)).optional()?;
            let start = stored.map_or(StartOffset::Earliest, StartOffset::Offset);
            println!("{partition} starts at {start:?}");
            consumer.seek(partition, start)?;
        }
        Ok(())
    }
}

//! Ringlog's transactional producer, `read_committed` consumer and commands, against a broker.

use std::io::Write;
use std::process::{Output, Stdio};
use std::time::Duration;

use ringlog::client::{
    Admin, Client, OffsetSpec, Producer, ProducerOptions, ProducerRecord, StartOffset,
    TransactionErrorKind,
};
use ringlog_protocol::types::TopicPartition;

use crate::broker::TestBroker;
use crate::consumers::{Member, POLL_TIMEOUT, PROTOCOLS, fill, new_topic, poll_until, with_broker};
use crate::program::ringlog;

const QUICK_TRANSACTIONS: &[&str] = &[
    "transaction.state.log.num.partitions=2",
    "transaction.abort.timed.out.transaction.cleanup.interval.ms=50",
];

const READ_COMMITTED: &str = "isolation.level=read_committed";
const MANUAL_COMMITS: &str = "enable.auto.commit=false";

async fn initialized(client: &Client, id: &str, timeout_ms: u64) -> Producer {
    let builder = Producer::builder(ProducerOptions::default()).transactional_id(id);
    let builder = builder.transaction_timeout(Duration::from_millis(timeout_ms));
    let producer = builder.build(client).unwrap();
    producer.init_transactions().await.unwrap();
    producer
}

/// Begins a transaction and writes `value` to each partition.
async fn write(producer: &Producer, topic: &str, value: &str) {
    let topic = producer.topic(topic).await.unwrap();
    producer.begin_transaction().unwrap();
    for partition in 0..topic.partition_count() as i32 {
        let record = ProducerRecord {
            partition: Some(partition),
            value: Some(value.as_bytes()),
            ..ProducerRecord::default()
        };
        topic.send(&record).await.unwrap();
    }
    producer.flush().await;
}

fn reader(client: &Client, topic: &str, partition: i32, isolation: &str) -> Member {
    let member = Member::new(client, topic, &[isolation, MANUAL_COMMITS]);
    let partition = TopicPartition::new(topic, partition);
    member.consumer.assign(&[partition]).unwrap();
    member
}

#[test]
fn read_committed_skips_aborted_records_and_markers() {
    with_broker(QUICK_TRANSACTIONS, async |client| {
        let topic = new_topic(&client, 2).await;
        let producer = initialized(&client, &topic, 60_000).await;
        for (value, is_commit) in [("a", true), ("b", false), ("c", true), ("d", false)] {
            write(&producer, &topic, value).await;
            if is_commit {
                producer.commit_transaction().await.unwrap()
            } else {
                producer.abort_transaction().await.unwrap()
            }
        }
        for partition in 0..2 {
            let all = reader(
                &client,
                &topic,
                partition,
                "isolation.level=read_uncommitted",
            );
            assert_eq!(all.take(4).await, ["a", "b", "c", "d"]);
            let member = reader(&client, &topic, partition, READ_COMMITTED);
            let position = || {
                member
                    .consumer
                    .positions()
                    .pop_first()
                    .map(|it| it.1.offset)
            };
            poll_until(&[&member], || position() == Some(8)).await;
            assert_eq!(member.take(2).await, ["a", "c"]);
        }
    });
}

#[test]
fn an_open_transaction_holds_back_later_records_and_the_end_offset() {
    with_broker(QUICK_TRANSACTIONS, async |client| {
        let topic = new_topic(&client, 1).await;
        let key = TopicPartition::new(topic.as_str(), 0);
        let producer = initialized(&client, &topic, 60_000).await;
        fill(&client, &topic, &["before"]).await;
        write(&producer, &topic, "open").await;
        fill(&client, &topic, &["after"]).await;
        let member = reader(&client, &topic, 0, READ_COMMITTED);
        assert_eq!(member.take(1).await, ["before"]);
        assert_eq!(member.consumer.lag(&key), Some(0));
        member.consumer.seek(&key, StartOffset::Latest).unwrap();
        assert_eq!(member.consumer.position(&key).await, Ok(1));
        producer.commit_transaction().await.unwrap();
        assert_eq!(member.take(2).await, ["open", "after"]);
    });
}

#[test]
fn a_new_producer_fences_the_old_one_and_aborts_its_transaction() {
    with_broker(QUICK_TRANSACTIONS, async |client| {
        let topic = new_topic(&client, 1).await;
        let old = initialized(&client, &topic, 60_000).await;
        write(&old, &topic, "old").await;
        let new = initialized(&client, &topic, 60_000).await;
        let error = old.commit_transaction().await.unwrap_err();
        assert_eq!(error.kind(), TransactionErrorKind::Fenced, "{error}");
        write(&new, &topic, "new").await;
        new.commit_transaction().await.unwrap();
        let member = reader(&client, &topic, 0, READ_COMMITTED);
        assert_eq!(member.take(1).await, ["new"]);
    });
}

#[test]
fn a_producer_continues_after_aborting_a_transaction_that_timed_out() {
    with_broker(QUICK_TRANSACTIONS, async |client| {
        let topic = new_topic(&client, 1).await;
        let producer = initialized(&client, &topic, 500).await;
        write(&producer, &topic, "late").await;
        let admin = Admin::new(&client);
        let stable = [(0, OffsetSpec::LastStable)];
        while admin.list_offsets(&topic, &stable).await.unwrap() == [Some(0)] {
            client.reactor().sleep(POLL_TIMEOUT).await;
        }
        let error = producer.commit_transaction().await.unwrap_err();
        if producer.transaction_protocol() == Some(1) {
            return assert_eq!(error.kind(), TransactionErrorKind::Fenced, "{error}");
        }
        assert_eq!(error.kind(), TransactionErrorKind::Abortable, "{error}");
        producer.abort_transaction().await.unwrap();
        // The write shows that the new epoch is valid. A commit could time out on a slow machine.
        write(&producer, &topic, "next").await;
        let all = reader(&client, &topic, 0, "isolation.level=read_uncommitted");
        assert_eq!(all.take(2).await, ["late", "next"]);
    });
}

#[test]
fn offsets_follow_their_transaction_and_a_former_member_is_rejected() {
    with_broker(QUICK_TRANSACTIONS, async |client| {
        for protocol in PROTOCOLS {
            let topic = new_topic(&client, 1).await;
            let keys = [TopicPartition::new(topic.as_str(), 0)];
            let producer = initialized(&client, &topic, 60_000).await;
            let member = Member::subscribe(&client, &topic, &[protocol, MANUAL_COMMITS]);
            let consumer = &member.consumer;
            assert!(consumer.group_metadata().is_err());
            fill(&client, &topic, &["a", "b"]).await;
            member.take(2).await;
            let (offsets, group) = (consumer.positions(), consumer.group_metadata().unwrap());
            let send_offsets = async || {
                producer.begin_transaction().unwrap();
                producer.send_offsets_to_transaction(&offsets, &group).await
            };

            send_offsets().await.unwrap();
            producer.abort_transaction().await.unwrap();
            assert!(consumer.committed(&keys).await.unwrap().is_empty());

            send_offsets().await.unwrap();
            let unstable = client
                .reactor()
                .timeout(20 * POLL_TIMEOUT, consumer.committed(&keys));
            assert_eq!(unstable.await, None, "the fetch waits for the outcome");
            producer.commit_transaction().await.unwrap();
            assert_eq!(consumer.committed(&keys).await.unwrap()[&keys[0]].offset, 2);

            consumer.unsubscribe().await.unwrap();
            let error = send_offsets().await.unwrap_err();
            assert_eq!(error.kind(), TransactionErrorKind::Abortable, "{error}");
            assert_eq!(producer.commit_transaction().await, Err(error));
            producer.abort_transaction().await.unwrap();
        }
    });
}

#[test]
fn the_produce_command_commits_all_of_its_input_or_none() {
    let broker = TestBroker::start(QUICK_TRANSACTIONS);
    let run = |arguments: &str, input: &str| -> Output {
        let mut command = ringlog();
        command
            .args(arguments.split(' '))
            .args(["-t", "t", "-p", "0"]);
        command.args(["--bootstrap-server", &broker.address().to_string()]);
        let command = command.stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child = command.stderr(Stdio::piped()).spawn().unwrap();
        let mut stdin = child.stdin.take().unwrap();
        stdin.write_all(input.as_bytes()).unwrap();
        drop(stdin);
        child.wait_with_output().unwrap()
    };
    let produce = "produce --transactional-id load -X max.request.size=100";
    let failed = run(produce, &format!("a\n{}\n", "x".repeat(200)));
    let message = String::from_utf8_lossy(&failed.stderr);
    assert!(message.contains("the transaction was aborted"), "{message}");
    assert_eq!(failed.status.code(), Some(1));
    assert!(run(produce, "b\nc\n").status.success());
    let consume = "consume -o beginning -c 2 --isolation-level read_committed";
    assert_eq!(run(consume, "").stdout, b"b\nc\n");
}

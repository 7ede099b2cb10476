//! Ringlog's share consumer against a broker.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::time::Duration;

use futures_lite::future::zip;
use ringlog::client::AcknowledgeType::{Accept, Reject, Release, Renew};
use ringlog::client::{
    Admin, Client, ClientProperties, ConfigEdit, ConsumerError, ShareConsumer,
    ShareConsumerOptions, ShareRecord,
};

use crate::broker::TestBroker;
use crate::consumers::{POLL_TIMEOUT, create_topic, fill, with_client};
use crate::share_worker::SETTINGS;

const EXPLICIT: &str = "share.acknowledgement.mode=explicit";

/// Runs a test with the topic `t`, which the group `g` reads from its beginning.
fn with_queue(partition_count: i32, body: impl AsyncFn(Client) + Clone + Send + 'static) {
    let broker = TestBroker::start(&SETTINGS);
    with_client(broker.address(), async move |client: Client| {
        create_topic(&client, "t", partition_count).await;
        configure(&client, "share.auto.offset.reset", "earliest").await;
        body(client).await;
    });
}

async fn configure(client: &Client, key: &str, value: &str) {
    let edits = [(key.to_owned(), ConfigEdit::Set(value.to_owned()))];
    let admin = Admin::new(client);
    admin.alter_group_configs("g", &edits, false).await.unwrap();
}

fn options(more: &[&str]) -> Result<ShareConsumerOptions, String> {
    let mut properties = ClientProperties::default();
    for property in ["group.id=g", "fetch.max.wait.ms=20"].iter().chain(more) {
        properties.add_assignment("test", property).unwrap();
    }
    assert_eq!(properties.check().unwrap(), [""; 0]);
    let options = properties.share_consumer_options(ShareConsumerOptions::for_group(""));
    options.map_err(|error| error.to_string())
}

fn join(client: &Client, more: &[&str]) -> ShareConsumer {
    let consumer = ShareConsumer::new(client, options(more).unwrap()).unwrap();
    consumer.subscribe(&["t"]).unwrap();
    consumer
}

async fn receive(consumer: &ShareConsumer, count: usize) -> Vec<ShareRecord> {
    let mut records = Vec::new();
    while records.len() < count {
        records.extend(consumer.poll(POLL_TIMEOUT).await.unwrap());
    }
    records
}

/// Returns the offset and delivery count of each record.
fn deliveries(records: &[ShareRecord]) -> Vec<(i64, i16)> {
    records
        .iter()
        .map(|it| (it.offset, it.delivery_count))
        .collect()
}

#[test]
fn only_released_records_return() {
    with_queue(1, async |client: Client| {
        fill(&client, "t", &["a", "b", "c"]).await;
        let consumer = join(&client, &[EXPLICIT]);
        let records = receive(&consumer, 3).await;
        assert_eq!(deliveries(&records), [(0, 1), (1, 1), (2, 1)]);
        assert_eq!(records[1].value.as_deref(), Some(&b"b"[..]));
        assert_eq!(consumer.assignment(), [records[0].topic_partition()]);
        for (index, outcome) in [(2, Reject), (0, Accept), (1, Release)] {
            consumer.acknowledge(&records[index], outcome).unwrap();
        }
        assert!(consumer.acknowledge(&records[0], Release).is_err());
        consumer.commit().await.unwrap();
        assert_eq!(consumer.accepted_count(), 1);
        let again = receive(&consumer, 1).await;
        assert_eq!(deliveries(&again), [(1, 2)]);
        consumer.acknowledge(&again[0], Accept).unwrap();
        consumer.close().await.unwrap();
        fill(&client, "t", &["d"]).await;
        assert_eq!(deliveries(&receive(&join(&client, &[]), 1).await), [(3, 1)]);
    });
}

#[test]
fn a_poll_accepts_the_previous_records_and_closing_releases_the_last() {
    with_queue(1, async |client: Client| {
        let consumer = join(&client, &[]);
        for value in ["a", "b"] {
            fill(&client, "t", &[value]).await;
            let records = receive(&consumer, 1).await;
            assert!(consumer.acknowledge(&records[0], Accept).is_err());
        }
        assert_eq!(consumer.accepted_count(), 1);
        consumer.close().await.unwrap();
        let successor = join(&client, &[]);
        assert_eq!(deliveries(&receive(&successor, 1).await), [(1, 2)]);
        drop(successor);
        assert_eq!(deliveries(&receive(&join(&client, &[]), 1).await), [(1, 3)]);
    });
}

#[test]
fn members_hold_different_records_of_one_partition() {
    with_queue(1, async |client: Client| {
        let [first, second] = [(); 2].map(|()| join(&client, &[EXPLICIT]));
        fill(&client, "t", &["a"]).await;
        let held = receive(&first, 1).await;
        fill(&client, "t", &["b"]).await;
        assert_eq!(deliveries(&receive(&second, 1).await), [(1, 1)]);
        assert!(second.acknowledge(&held[0], Accept).is_err());
        first.acknowledge(&held[0], Accept).unwrap();
        first.commit().await.unwrap();
    });
}

#[test]
fn two_members_accept_every_record_of_three_partitions_once() {
    with_queue(3, async |client: Client| {
        for _ in 0..4 {
            fill(&client, "t", &["job"; 5]).await;
        }
        let seen = RefCell::new(BTreeSet::new());
        let work = async || {
            let consumer = join(&client, &["max.poll.records=5"]);
            while seen.borrow().len() < 60 {
                for record in consumer.poll(Duration::from_millis(1)).await.unwrap() {
                    assert!(seen.borrow_mut().insert((record.partition, record.offset)));
                }
            }
            consumer.commit().await.unwrap();
            consumer.accepted_count()
        };
        let (first, second) = zip(work(), work()).await;
        assert_eq!(first + second, 60);
    });
}

#[test]
fn acknowledging_after_the_lock_expired_fails_one_commit() {
    with_queue(1, async |client: Client| {
        configure(&client, "share.record.lock.duration.ms", "1000").await;
        fill(&client, "t", &["a"]).await;
        let slow = join(&client, &[EXPLICIT]);
        let late = receive(&slow, 1).await;
        configure(&client, "share.record.lock.duration.ms", "3600000").await;
        let other = join(&client, &[EXPLICIT]);
        assert_eq!(deliveries(&receive(&other, 1).await), [(0, 2)]);
        slow.acknowledge(&late[0], Accept).unwrap();
        let error = slow.commit().await.unwrap_err();
        assert!(
            matches!(error, ConsumerError::Acknowledge { .. }),
            "{error}"
        );
        assert!(
            error.to_string().contains("INVALID_RECORD_STATE"),
            "{error}"
        );
        assert_eq!((slow.commit().await, slow.accepted_count()), (Ok(()), 0));
    });
}

#[test]
fn a_new_subscription_keeps_held_records_acknowledgeable() {
    with_queue(1, async |client: Client| {
        create_topic(&client, "u", 1).await;
        fill(&client, "t", &["a"]).await;
        fill(&client, "u", &["b"]).await;
        let consumer = join(&client, &[EXPLICIT]);
        let held = receive(&consumer, 1).await;
        consumer.subscribe(&["u"]).unwrap();
        assert_eq!(&*receive(&consumer, 1).await[0].topic, "u");
        consumer.acknowledge(&held[0], Accept).unwrap();
        consumer.commit().await.unwrap();
        assert_eq!(consumer.accepted_count(), 1);
    });
}

#[test]
fn settings_of_the_group_are_rejected_as_client_properties() {
    for (property, expected) in [
        (
            "auto.offset.reset=earliest",
            "set share.auto.offset.reset on the group",
        ),
        (
            "isolation.level=read_committed",
            "set share.isolation.level on the group",
        ),
        (
            "share.acknowledgement.mode=auto",
            "expected implicit or explicit",
        ),
    ] {
        let error = options(&[property]).unwrap_err();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn a_limited_poll_splits_a_batch_and_a_renewal_restarts_a_lock() {
    with_queue(1, async |client: Client| {
        fill(&client, "t", &["a", "b", "c"]).await;
        let consumer = join(
            &client,
            &[
                EXPLICIT,
                "share.acquire.mode=record_limit",
                "max.poll.records=2",
            ],
        );
        let held = receive(&consumer, 2).await;
        assert_eq!(deliveries(&held), [(0, 1), (1, 1)]);
        assert_eq!(deliveries(&receive(&consumer, 1).await), [(2, 1)]);
        configure(&client, "share.record.lock.duration.ms", "1000").await;
        for (index, outcome) in [(0, Renew), (1, Renew), (0, Renew), (1, Accept)] {
            consumer.acknowledge(&held[index], outcome).unwrap();
        }
        consumer.commit().await.unwrap();
        assert_eq!(consumer.lock_timeout(), Some(Duration::from_secs(1)));
        let progress = Admin::new(&client).share_group_progress("g").await.unwrap();
        let progress = progress[&held[0].topic_partition()];
        assert_eq!((progress.start_offset, progress.lag), (0, Some(2)));
        assert_eq!(deliveries(&receive(&consumer, 1).await), [(0, 2)]);
    });
}

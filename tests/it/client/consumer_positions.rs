//! The positions of Ringlog's consumer: commits, resets, seeks, pauses and deserialization.

use ringlog::client::{
    Admin, BytesSerde, Client, CommittedOffset, Consumer, ConsumerError, ConsumerOptions,
    IntegerSerde, Offsets, Producer, ProducerOptions, ProducerRecord, StartOffset, StringSerde,
    TypedProducer,
};
use ringlog_protocol::batch::{Codec, Header};
use ringlog_protocol::types::{ErrorCode, TopicPartition};

use crate::DEADLINE;
use crate::consumers::{
    Member, POLL_TIMEOUT, committed, create_topic, fill, new_topic, poll_until, with_broker,
};

/// Returns a consumer in the topic's group that is assigned partition 0, and that partition.
fn assigned(client: &Client, topic: &str, properties: &[&str]) -> (Member, TopicPartition) {
    let partition = TopicPartition::new(topic, 0);
    let member = Member::new(client, topic, properties);
    member
        .consumer
        .assign(std::slice::from_ref(&partition))
        .unwrap();
    (member, partition)
}

#[test]
fn automatic_commits_cover_only_returned_records() {
    with_broker(&[], async |client| {
        let topic = new_topic(&client, 1).await;
        fill(&client, &topic, &["a", "b", "c", "d", "e"]).await;
        let properties = ["max.poll.records=2", "auto.commit.interval.ms=0"];
        let (member, partition) = assigned(&client, &topic, &properties);
        assert_eq!(member.take(1).await, ["a", "b"]);
        assert!(committed(&member.consumer, &topic, 0).await <= Some(0));
        assert_eq!(member.consumer.lag(&partition), Some(3));
        member.consumer.pause(&[partition]).unwrap();
        while committed(&member.consumer, &topic, 0).await != Some(2) {
            assert_eq!(member.consumer.poll(POLL_TIMEOUT).await, Ok(Vec::new()));
        }
        member.consumer.resume(&member.consumer.paused()).unwrap();
        assert_eq!(member.take(1).await, ["c", "d"]);
        member.consumer.close().await.unwrap();
        assert_eq!(assigned(&client, &topic, &[]).0.take(1).await, ["e"]);
    });
}

/// Debug builds also compare the client's incremental state with a full scan at every step.
#[test]
fn tailing_two_topics_between_seeks_returns_each_record_once() {
    with_broker(&[], async |client| {
        let topics = [new_topic(&client, 2).await, new_topic(&client, 2).await];
        let key = |index: usize| TopicPartition::new(topics[index / 2].as_str(), index as i32 % 2);
        let keys: Vec<TopicPartition> = (0..4).map(key).collect();
        let member = Member::new(&client, &topics[0], &["enable.auto.commit=false"]);
        member.consumer.assign(&keys).unwrap();
        let (mut positions, mut ends) = ([0_i64; 4], [0_i64; 4]);
        for round in 0..12_usize {
            let topic = round % 2;
            fill(&client, &topics[topic], &["v"]).await;
            ends[2 * topic] += 1;
            ends[2 * topic + 1] += 1;
            if round % 3 == 2 {
                member
                    .consumer
                    .seek(&keys[round % 4], StartOffset::Offset(0))
                    .unwrap();
                positions[round % 4] = 0;
            }
            while positions != ends {
                for record in member.consumer.poll(POLL_TIMEOUT).await.unwrap() {
                    let key = TopicPartition::new(record.topic.clone(), record.partition);
                    let index = keys.iter().position(|it| *it == key).unwrap();
                    assert_eq!(record.offset, positions[index], "{key}");
                    positions[index] += 1;
                }
            }
        }
    });
}

#[test]
fn commits_keep_their_order_and_metadata() {
    with_broker(&[], async |client| {
        let topic = new_topic(&client, 1).await;
        let (member, partition) = assigned(&client, &topic, &["enable.auto.commit=false"]);
        let consumer = &member.consumer;
        let offsets = |offset, metadata: &str| {
            let committed = CommittedOffset::new(offset).with_metadata(metadata);
            Offsets::from([(partition.clone(), committed)])
        };
        let first = consumer.commit_offsets_async(offsets(100, "")).unwrap();
        for offset in (7..100).rev() {
            client.reactor().yield_now().await;
            let pending = consumer.commit_offsets_async(offsets(offset, "gr\u{fc}n"));
            drop(pending.unwrap());
        }
        let found = consumer.committed(&consumer.assignment()).await;
        assert_eq!(found, Ok(offsets(7, "gr\u{fc}n")));
        assert_eq!(first.wait().await, Ok(()));
        let rejected = consumer.commit_offsets(offsets(8, &"x".repeat(5000))).await;
        let message = rejected.unwrap_err().to_string();
        assert!(message.contains("OFFSET_METADATA_TOO_LARGE"), "{message}");
        assert!(consumer.commit_offsets(offsets(-1, "")).await.is_err());
        assert_eq!(consumer.position(&partition).await, Ok(7));
    });
}

#[test]
fn resets_and_seeks_find_their_offsets() {
    with_broker(&[], async |client| {
        let topic = new_topic(&client, 1).await;
        let producer = Producer::new(&client, ProducerOptions::default()).unwrap();
        let writer = producer.topic(&topic).await.unwrap();
        let now = client.reactor().wall_clock();
        for age_hours in [5, 3, 1] {
            let record = ProducerRecord {
                value: Some(b"v"),
                timestamp: Some(now - age_hours * 3_600_000),
                ..ProducerRecord::default()
            };
            writer.send(&record).await.unwrap().wait().await.unwrap();
        }
        let policies = [
            ("earliest", 0),
            ("latest", 3),
            ("by_duration:PT2H", 2),
            ("by_duration:PT1M", 3),
        ];
        for (policy, offset) in policies {
            let property = format!("auto.offset.reset={policy}");
            let (member, partition) = assigned(&client, &topic, &[&property]);
            assert_eq!(member.consumer.position(&partition).await, Ok(offset));
        }
        let (member, partition) = assigned(&client, &topic, &["auto.offset.reset=none"]);
        let error = member.consumer.poll(DEADLINE).await.unwrap_err();
        assert_eq!(error, ConsumerError::NoOffset(partition.clone()));
        let four_hours_ago = StartOffset::Timestamp(now - 4 * 3_600_000);
        for (start, count) in [
            (StartOffset::Earliest, 3),
            (StartOffset::Offset(2), 1),
            (four_hours_ago, 2),
        ] {
            member.consumer.seek(&partition, start).unwrap();
            assert_eq!(member.take(count).await.len(), count);
        }
    });
}

#[test]
fn a_position_out_of_range_follows_the_reset_policy() {
    with_broker(&[], async |client| {
        let topic = new_topic(&client, 1).await;
        fill(&client, &topic, &["a"]).await;
        let (member, partition) = assigned(&client, &topic, &[]);
        member
            .consumer
            .seek(&partition, StartOffset::Offset(9))
            .unwrap();
        assert_eq!(member.take(1).await, ["a"]);
        let (member, _) = assigned(&client, &topic, &["auto.offset.reset=none"]);
        member
            .consumer
            .seek(&partition, StartOffset::Offset(9))
            .unwrap();
        let Err(ConsumerError::Fetch { error, .. }) = member.consumer.poll(DEADLINE).await else {
            panic!("expected a fetch error");
        };
        assert_eq!(error.code(), Some(ErrorCode::OffsetOutOfRange));
    });
}

#[test]
fn a_recreated_topic_is_read_from_its_beginning() {
    with_broker(&[], async |client| {
        let mut options = client.options().clone();
        options.allow_auto_create_topics = false;
        let connect = async || {
            Client::connect(client.reactor(), options.clone())
                .await
                .unwrap()
        };
        let topic = new_topic(&client, 1).await;
        fill(&connect().await, &topic, &["old"]).await;
        let (member, _) = assigned(&connect().await, &topic, &["enable.auto.commit=false"]);
        assert_eq!(member.take(1).await, ["old"]);
        Admin::new(&client).delete_topics(&[&topic]).await.unwrap();
        create_topic(&client, &topic, 1).await;
        fill(&client, &topic, &["x", "y"]).await;
        assert_eq!(member.take(2).await, ["x", "y"]);
    });
}

#[test]
fn a_paused_partition_does_not_hold_up_the_others() {
    with_broker(&[], async |client| {
        let topic = new_topic(&client, 2).await;
        let member = Member::subscribe(&client, &topic, &[]);
        poll_until(&[&member], || member.partition_count() == 2).await;
        let paused = [TopicPartition::new(&*topic, 0)];
        member.consumer.pause(&paused).unwrap();
        for value in ["a", "b"] {
            fill(&client, &topic, &[value]).await;
            assert_eq!(member.take(1).await, [value]);
        }
        member.consumer.resume(&paused).unwrap();
        assert_eq!(member.take(2).await, ["a", "b"]);
    });
}

#[test]
fn an_invalid_record_stops_deserialization_until_it_is_skipped() {
    with_broker(&[], async |client| {
        let topic = new_topic(&client, 1).await;
        let mut options = ProducerOptions::default();
        options.compression = Codec::Zstd.into();
        let producer = Producer::new(&client, options).unwrap();
        let writer = TypedProducer::new(&producer, &topic, StringSerde, BytesSerde);
        let writer = writer.await.unwrap();
        let headers = [Header {
            key: b"h",
            value: None,
        }];
        let template = ProducerRecord {
            headers: &headers,
            ..ProducerRecord::default()
        };
        for value in [Some(&b"\0\0\x01\x02"[..]), Some(b"bad"), None] {
            writer.send_with(Some("k"), value, &template).await.unwrap();
        }
        producer.flush().await;
        let (member, partition) = assigned(&client, &topic, &[]);
        let poll = || {
            member
                .consumer
                .poll_with(&StringSerde, &IntegerSerde, DEADLINE)
        };
        let records = poll().await.unwrap();
        assert_eq!((records.len(), records[0].value), (1, Some(258)));
        assert!(records[0].headers().eq(headers));
        for _ in 0..2 {
            let error = poll().await.unwrap_err();
            let is_expected = matches!(error, ConsumerError::Deserialization { offset: 1, .. });
            assert!(is_expected, "{error}");
        }
        assert_eq!(member.consumer.position(&partition).await, Ok(1));
        member
            .consumer
            .seek(&partition, StartOffset::Offset(2))
            .unwrap();
        let tombstone = poll().await.unwrap().remove(0);
        assert_eq!(
            (tombstone.key.as_deref(), tombstone.value),
            (Some("k"), None)
        );
    });
}

#[test]
fn misuse_is_an_error() {
    with_broker(&[], async |client| {
        let topic = new_topic(&client, 1).await;
        let groupless = Consumer::new(&client, ConsumerOptions::default()).unwrap();
        assert!(groupless.subscribe(&[&topic]).is_err() && groupless.commit().await.is_err());
        assert!(groupless.poll(POLL_TIMEOUT).await.is_err());
        let missing = TopicPartition::new(&*topic, 5);
        let unassigned = groupless.seek(&missing, StartOffset::Earliest);
        assert_eq!(unassigned, Err(ConsumerError::NotAssigned(missing.clone())));
        groupless.assign(&[missing]).unwrap();
        let message = groupless.poll(DEADLINE).await.unwrap_err().to_string();
        assert!(message.contains("has no partition 5"), "{message}");

        let member = Member::subscribe(&client, &topic, &[]);
        assert!(member.consumer.assign(&[]).is_err());
        assert!(member.consumer.subscribe(&["orders-*"]).is_err());
        assert!(member.consumer.subscribe_regex("a)(b").is_err());
        poll_until(&[&member], || member.partition_count() == 1).await;
        let (outsider, partition) = assigned(&client, &topic, &[]);
        assert!(outsider.consumer.subscribe(&[&topic]).is_err());
        assert_eq!(outsider.consumer.position(&partition).await, Ok(0));
        let error = outsider.consumer.commit().await.unwrap_err();
        assert!(matches!(error, ConsumerError::NotAMember { .. }), "{error}");
    });
}

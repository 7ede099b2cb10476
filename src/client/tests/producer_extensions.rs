//! Partitioners, interceptors, delivery callbacks and `retries`.

use std::cell::RefCell;
use std::rc::Rc;

use ringlog_io::Reactor;
use ringlog_protocol::types::KafkaErrorCode;

use super::producer::{send, topic};
use crate::client::{
    ClientError, ClientProperties, PendingRecord, Producer, ProducerBuilder, ProducerInterceptor,
    ProducerOptions, ProducerRecord, RecordMetadata, TopicProducer, TopicView, partition_for_key,
};
use crate::scripted::broker::{Fault, TOPIC, client, with_broker};

fn builder(text: &str) -> ProducerBuilder {
    let mut properties = ClientProperties::default();
    properties.add_file("test", text.as_bytes()).unwrap();
    assert_eq!(properties.check().unwrap(), [""; 0]);
    let builder = properties.producer_builder(ProducerOptions::default());
    builder.unwrap()
}

async fn start(reactor: &Reactor, builder: ProducerBuilder) -> TopicProducer {
    let producer = builder.build(&client(reactor).await).unwrap();
    producer.topic(TOPIC).await.unwrap()
}

async fn partition_of(topic: &TopicProducer, key: &str) -> Result<i32, ClientError> {
    let record = ProducerRecord {
        key: Some(key.as_bytes()),
        value: Some(b"value"),
        ..ProducerRecord::default()
    };
    Ok(topic.send(&record).await?.wait().await?.partition)
}

#[test]
fn a_custom_partitioner_chooses_unless_the_record_names_a_partition() {
    with_broker(1, 4, |reactor, _| async move {
        let from_the_end = |topic: &TopicView, record: &ProducerRecord<'_>| {
            let key = str::from_utf8(record.key.unwrap_or(b"1")).ok()?;
            Some(topic.partitions.len() as i32 - key.parse::<i32>().ok()?)
        };
        let topic = start(&reactor, builder("").partitioner(from_the_end)).await;
        assert_eq!(partition_of(&topic, "1").await, Ok(3));
        assert_eq!(partition_of(&topic, "4").await, Ok(0));
        let hashed = partition_for_key(b"other", 4);
        assert_eq!(partition_of(&topic, "other").await, Ok(hashed));
        let explicit = send(&topic, Some(2), "value").await.wait().await;
        assert_eq!(explicit.unwrap().partition, 2);
        for out_of_range in ["0", "5"] {
            let error = partition_of(&topic, out_of_range).await.unwrap_err();
            assert!(matches!(error, ClientError::UnknownPartition { .. }));
        }
    });
}

#[test]
fn partitioner_properties_spread_the_records_of_one_key() {
    with_broker(2, 3, |reactor, _| async move {
        let partitions = async |properties| {
            let topic = start(&reactor, builder(properties)).await;
            let mut partitions = Vec::new();
            for _ in 0..30 {
                partitions.push(partition_of(&topic, "key").await.unwrap());
            }
            partitions
        };
        let by_key = partitions("enable.idempotence=false\nbatch.size=1").await;
        assert_eq!(by_key, [partition_for_key(b"key", 3); 30]);
        let ignored = "enable.idempotence=false\nbatch.size=1\npartitioner.ignore.keys=true";
        let ignored = partitions(ignored).await;
        assert!((0..3).all(|partition| ignored.contains(&partition)));
        let round_robin = "enable.idempotence=false\n\
            partitioner.class=org.apache.kafka.clients.producer.RoundRobinPartitioner";
        assert_eq!(partitions(round_robin).await, [0, 1, 2].repeat(10));
    });
}

/// Appends its name to each value, rejects values that start with it, and logs outcomes.
struct Tagger(&'static str, Rc<RefCell<Vec<String>>>);

impl ProducerInterceptor for Tagger {
    fn on_send(&self, _: &str, record: &mut PendingRecord<'_>) -> Result<(), ClientError> {
        let value = record.value.as_mut().unwrap().to_mut();
        if value.starts_with(self.0.as_bytes()) {
            return Err(ClientError::Invalid("rejected".into()));
        }
        value.extend(self.0.as_bytes());
        record.partition = Some(1);
        Ok(())
    }

    fn on_acknowledgement(&self, topic: &str, result: &Result<RecordMetadata, ClientError>) {
        let outcome = match result {
            Ok(metadata) => metadata.offset.to_string(),
            Err(error) => error.to_string(),
        };
        let event = format!("{} {topic} {outcome}", self.0);
        self.1.borrow_mut().push(event);
    }
}

#[test]
fn interceptors_run_in_order_and_see_every_outcome() {
    with_broker(3, 2, |reactor, broker| async move {
        let events = Rc::new(RefCell::new(Vec::new()));
        let tagger = |name| Tagger(name, Rc::clone(&events));
        let builder = builder("")
            .interceptor(tagger("a"))
            .interceptor(tagger("b"));
        let topic = start(&reactor, builder).await;
        let delivery = send(&topic, Some(0), "x").await;
        let logged = Rc::clone(&events);
        delivery.on_completion(move |_| logged.borrow_mut().push("callback".to_owned()));
        delivery.wait().await.unwrap();
        assert_eq!(events.take(), ["a logs 0", "b logs 0", "callback"]);
        let bad = ProducerRecord {
            value: Some(b"bad"),
            ..ProducerRecord::default()
        };
        assert!(topic.send(&bad).await.is_err());
        assert_eq!(events.take(), ["a logs rejected", "b logs rejected"]);
        assert_eq!(broker.log(1), ["xab"]);
    });
}

#[test]
fn callbacks_run_once_and_in_order_when_a_batch_is_split() {
    with_broker(4, 1, |reactor, broker| async move {
        broker.state.borrow_mut().batch_size_max = 120;
        let (producer, topic) = topic(&reactor, ProducerOptions::default()).await;
        let offsets = Rc::new(RefCell::new(Vec::new()));
        let callback = |index: i64| {
            let offsets = Rc::clone(&offsets);
            move |result: Result<RecordMetadata, ClientError>| {
                offsets.borrow_mut().push((index, result.unwrap().offset));
            }
        };
        let mut last = None;
        for index in 0..20 {
            let delivery = send(&topic, None, "a value").await;
            delivery.on_completion(callback(index));
            last = Some(delivery);
        }
        producer.flush().await;
        assert!(broker.state.borrow().seen.len() > 2, "the batch was split");
        assert_eq!(offsets.take(), (0..20).zip(0..20).collect::<Vec<_>>());
        last.unwrap().on_completion(callback(19));
        assert_eq!(offsets.take(), [(19, 19)]);
    });
}

#[test]
fn callbacks_report_records_that_a_dropped_producer_abandons() {
    with_broker(5, 1, |reactor, _| async move {
        let topic = start(&reactor, builder("linger.ms=1000")).await;
        let outcome = Rc::new(RefCell::new(None));
        let reported = Rc::clone(&outcome);
        let delivery = send(&topic, None, "value").await;
        delivery.on_completion(move |result| *reported.borrow_mut() = Some(result));
        drop(topic);
        delivery.wait().await.unwrap_err();
        assert_eq!(outcome.take(), Some(Err(ClientError::Closed)));
    });
}

#[test]
fn a_batch_fails_with_the_last_error_after_its_retries() {
    for retries in [0, 1, 3] {
        with_broker(6, 1, move |reactor, broker| async move {
            let code = KafkaErrorCode::NOT_ENOUGH_REPLICAS;
            broker.state.borrow_mut().always = Fault::Reject(0, code);
            let topic = start(&reactor, builder(&format!("retries={retries}"))).await;
            let error = send(&topic, None, "lost").await.wait().await.unwrap_err();
            assert_eq!(error.broker_code(), Some(code));
            assert_eq!(broker.state.borrow().seen.len(), retries + 1);
            broker.state.borrow_mut().always = Fault::None;
            send(&topic, None, "kept").await.wait().await.unwrap();
            assert_eq!(broker.log(0), ["kept"]);
        });
    }
}

#[test]
fn idempotence_needs_retries() {
    assert!(!builder("retries=0").options().is_idempotent);
    with_broker(7, 1, |reactor, _| async move {
        let builder = builder("retries=0\nenable.idempotence=true");
        let error = builder.build(&client(&reactor).await).err().unwrap();
        assert!(error.to_string().contains("requires retries above 0"));
    });
}

#[test]
fn exhausted_retries_neither_duplicate_nor_reorder_records() {
    let mut failed_count = 0;
    for seed in 0..60 {
        failed_count += with_broker(seed, 1, move |reactor, broker| async move {
            let faults = (0..60).map(|_| match reactor.random() % 6 {
                0 => Fault::Reject(0, KafkaErrorCode::NOT_LEADER_OR_FOLLOWER),
                1 => Fault::CloseBefore,
                2 => Fault::CloseAfter,
                _ => Fault::None,
            });
            broker.state.borrow_mut().faults = faults.collect();
            let options = ProducerOptions {
                batch_size: 1,
                ..ProducerOptions::default()
            };
            let topic = start(&reactor, Producer::builder(options).retries(1)).await;
            let mut deliveries = Vec::new();
            for index in 0..40 {
                deliveries.push(send(&topic, None, &format!("{index:02}")).await);
            }
            let mut failed_count = 0;
            for (index, delivery) in deliveries.iter().enumerate() {
                let Ok(metadata) = delivery.wait().await else {
                    failed_count += 1;
                    continue;
                };
                let stored = &broker.log(0)[metadata.offset as usize];
                assert_eq!(*stored, format!("{index:02}"), "seed {seed}");
            }
            assert!(broker.log(0).is_sorted_by(|a, b| a < b), "seed {seed}");
            failed_count
        });
    }
    assert!(failed_count > 0);
}

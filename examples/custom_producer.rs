//! Produces to an embedded broker with Kafka's properties, a custom partitioner, an interceptor and
//! delivery callbacks.
//!
//! ```text
//! cargo run --example custom_producer
//! ```

#![allow(clippy::print_stdout, reason = "the example reports to the terminal")]

use std::cell::RefCell;
use std::rc::Rc;

use anyhow::{Context, Result, ensure};
use ringlog::client::{
    Client, ClientError, ClientOptions, ClientProperties, ClientRole, Partitioner, PendingRecord,
    ProducerInterceptor, ProducerOptions, ProducerRecord, TopicView, partition_for_key,
};
use ringlog::config::BrokerConfig;
use ringlog::io::{self, Reactor, ReactorOptions, StopSignal};
use ringlog::server::Broker;

const PROPERTIES: &str = "acks=all\nretries=5\nlinger.ms=20\ncompression.type=lz4\n";

/// Reserves partition 0 for urgent orders and hashes the other keys over the remaining partitions.
struct UrgentFirst;

impl Partitioner for UrgentFirst {
    fn partition(&self, topic: &TopicView, record: &ProducerRecord<'_>) -> Option<i32> {
        let key = record.key.unwrap_or_default();
        match topic.partitions.len() - 1 {
            others if others == 0 || key.starts_with(b"urgent") => Some(0),
            others => Some(1 + partition_for_key(key, others)),
        }
    }
}

/// Rejects empty orders and adds a header to the others.
struct Audit;

impl ProducerInterceptor for Audit {
    fn on_send(&self, _: &str, record: &mut PendingRecord<'_>) -> Result<(), ClientError> {
        if record.value.as_ref().is_some_and(|value| value.is_empty()) {
            return Err(ClientError::Invalid("the order is empty".into()));
        }
        record.add_header("source", "custom_producer");
        Ok(())
    }
}

fn main() -> Result<()> {
    // Not /tmp, which is often a tmpfs.
    let log_dir = tempfile::tempdir_in("/var/tmp")?;
    let settings = [
        format!("log.dirs={}", log_dir.path().display()),
        "listeners=PLAINTEXT://127.0.0.1:0".to_owned(),
        "metrics.listener=".to_owned(),
        "num.partitions=3".to_owned(),
        "shards=1".to_owned(),
    ];
    let broker = Broker::start(BrokerConfig::load(None, &settings)?, StopSignal::new())?;

    let mut properties = ClientProperties::default();
    properties.add_file("PROPERTIES", PROPERTIES.as_bytes())?;
    properties.set("example", "bootstrap.servers", broker.info().address);
    for warning in properties.check()? {
        println!("{warning}");
    }
    let thread = io::start(ReactorOptions::default(), move |reactor| {
        produce(reactor, properties.clone())
    })?;
    thread.join().pop().context("no reactor was started")???;
    broker.stop()?;
    Ok(())
}

async fn produce(reactor: Reactor, properties: ClientProperties) -> Result<()> {
    let options = properties.client_options(ClientRole::Producer, ClientOptions::default())?;
    let client = Client::connect(&reactor, options).await?;
    let producer = properties
        .producer_builder(ProducerOptions::default())?
        .partitioner(UrgentFirst)
        .interceptor(Audit)
        .build(&client)?;
    let topic = producer.topic("orders").await?;

    let delivered = Rc::new(RefCell::new(Vec::new()));
    for (key, value) in [("urgent-1", "tea"), ("order-2", ""), ("order-3", "rice")] {
        let record = ProducerRecord {
            key: Some(key.as_bytes()),
            value: Some(value.as_bytes()),
            ..ProducerRecord::default()
        };
        let delivered = Rc::clone(&delivered);
        match topic.send(&record).await {
            Ok(delivery) => delivery.on_completion(move |result| {
                println!("{key}: {result:?}");
                if let Ok(metadata) = result {
                    delivered.borrow_mut().push((key, metadata.partition));
                }
            }),
            Err(error) => println!("{key}: not sent: {error}"),
        }
    }
    // All callbacks have run when `flush` returns.
    producer.flush().await;

    let mut delivered = delivered.take();
    delivered.sort_unstable();
    ensure!(
        matches!(delivered[..], [("order-3", 1 | 2), ("urgent-1", 0)]),
        "unexpected deliveries: {delivered:?}"
    );
    Ok(())
}

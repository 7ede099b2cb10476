//! Two consumers share a topic in a group. Each commits after it has processed its records, and
//! again before a partition moves, so no record is processed twice.
//!
//! ```text
//! cargo run --example consumer_group [-- HOST:PORT]
//! ```

#![allow(clippy::print_stdout, reason = "the example reports to the terminal")]

mod local_broker;

use std::cell::Cell;
use std::time::Duration;

use anyhow::{Result, ensure};
use futures_lite::future::try_zip;
use ringlog::client::{
    Client, ClientProperties, Consumer, ConsumerOptions, ListenerResult, Producer, ProducerOptions,
    ProducerRecord, RebalanceListener,
};
use ringlog::types::TopicPartition;

const TOPIC: &str = "orders";
const PARTITION_COUNT: i32 = 4;
const RECORD_COUNT: i32 = 12;

/// Kafka's consumer properties. `ConsumerOptions` has a field for each, too.
const PROPERTIES: &str = "
    group.id=billing
    partition.assignment.strategy=cooperative-sticky
    auto.offset.reset=earliest
    enable.auto.commit=false
";

fn main() -> Result<()> {
    local_broker::run(example)
}

async fn example(client: Client) -> Result<()> {
    local_broker::create_topic(&client, TOPIC, PARTITION_COUNT).await?;
    produce(&client).await?;
    let processed = Cell::new(0);
    let member = |name| consume(&client, name, &processed);
    try_zip(member("first"), member("second")).await?;
    ensure!(processed.get() == RECORD_COUNT, "records were repeated");
    Ok(())
}

async fn produce(client: &Client) -> Result<()> {
    let producer = Producer::new(client, ProducerOptions::default())?;
    let topic = producer.topic(TOPIC).await?;
    for number in 0..RECORD_COUNT {
        let value = format!("order {number}");
        let record = ProducerRecord {
            partition: Some(number % PARTITION_COUNT),
            value: Some(value.as_bytes()),
            ..ProducerRecord::default()
        };
        topic.send(&record).await?.wait().await?;
    }
    Ok(())
}

async fn consume(client: &Client, name: &'static str, processed: &Cell<i32>) -> Result<()> {
    let mut properties = ClientProperties::default();
    properties.add_file("example", PROPERTIES.as_bytes())?;
    let options = properties.consumer_options(ConsumerOptions::default())?;
    let consumer = Consumer::new(client, options)?;
    consumer.set_listener(CommitOnRevoke { name });
    consumer.subscribe(&[TOPIC])?;
    let deadline = client.reactor().now() + Duration::from_secs(60);
    while processed.get() < RECORD_COUNT {
        ensure!(client.reactor().now() < deadline, "records are missing");
        let records = consumer.poll(Duration::from_millis(100)).await?;
        for record in &records {
            let value = String::from_utf8_lossy(record.value.as_deref().unwrap_or_default());
            println!("{name}: {value} from partition {}", record.partition);
            processed.set(processed.get() + 1);
        }
        if !records.is_empty() {
            // The commit continues in the background. Await `wait()` to learn its result.
            consumer.commit_async()?;
        }
    }
    Ok(consumer.close().await?)
}

struct CommitOnRevoke {
    name: &'static str,
}

impl RebalanceListener for CommitOnRevoke {
    async fn on_assigned(&self, _: &Consumer, partitions: &[TopicPartition]) -> ListenerResult {
        let indexes: Vec<i32> = partitions.iter().map(|it| it.partition).collect();
        println!("{}: assigned partitions {indexes:?}", self.name);
        Ok(())
    }

    async fn on_revoked(&self, consumer: &Consumer, _: &[TopicPartition]) -> ListenerResult {
        Ok(consumer.commit().await?)
    }
}

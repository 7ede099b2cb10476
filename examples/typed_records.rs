//! Produces integer keys and JSON values, then reads them from a point in time without a group.
//!
//! ```text
//! cargo run --example typed_records [-- HOST:PORT]
//! ```

#![allow(clippy::print_stdout, reason = "the example reports to the terminal")]

mod local_broker;

use std::time::Duration;

use anyhow::{Result, ensure};
use ringlog::client::{
    Client, Consumer, ConsumerOptions, IntegerSerde, JsonSerde, Producer, ProducerOptions,
    ProducerRecord, StartOffset, TypedProducer,
};
use ringlog::types::TopicPartition;
use serde::{Deserialize, Serialize};

const TOPIC: &str = "temperatures";

#[derive(Debug, Serialize, Deserialize)]
struct Reading {
    celsius: f64,
}

fn main() -> Result<()> {
    local_broker::run(example)
}

async fn example(client: Client) -> Result<()> {
    local_broker::create_topic(&client, TOPIC, 1).await?;
    let now = client.reactor().wall_clock();

    let producer = Producer::new(&client, ProducerOptions::default())?;
    let readings = TypedProducer::new(&producer, TOPIC, IntegerSerde, JsonSerde::new()).await?;
    for (sensor, celsius, age_ms) in [(1, 19.5, 90_000), (2, 21.0, 30_000), (3, 20.5, 0)] {
        let template = ProducerRecord {
            timestamp: Some(now - age_ms),
            ..ProducerRecord::default()
        };
        let reading = Reading { celsius };
        let sent = readings.send_with(Some(&sensor), Some(&reading), &template);
        sent.await?.wait().await?;
    }

    let consumer = Consumer::new(&client, ConsumerOptions::default())?;
    let partitions = [TopicPartition::new(TOPIC, 0)];
    consumer.assign(&partitions)?;
    consumer.seek(&partitions[0], StartOffset::Timestamp(now - 60_000))?;
    let values = JsonSerde::<Reading>::new();
    let mut sensors = Vec::new();
    while sensors.len() < 2 {
        let timeout = Duration::from_secs(30);
        let records = consumer.poll_with(&IntegerSerde, &values, timeout).await?;
        ensure!(!records.is_empty(), "no records arrived");
        for record in records {
            println!("sensor {:?}: {:?}", record.key, record.value);
            sensors.extend(record.key);
        }
    }
    ensure!(sensors == [2, 3], "expected the last minute's readings");
    Ok(consumer.close().await?)
}

//! Produces three records and consumes them in a group. `docs/rust-client.md` shows this program,
//! so it uses only the client and none of the other examples' code.
//!
//! ```text
//! ringlog start
//! cargo run --example quick_start
//! ```

#![allow(clippy::print_stdout, reason = "the example reports to the terminal")]

use std::time::Duration;

use anyhow::{Context, Result};
use ringlog::client::{
    AutoOffsetReset, Client, ClientOptions, Consumer, ConsumerOptions, Producer, ProducerOptions,
    ProducerRecord,
};
use ringlog::io::{self, Reactor, ReactorOptions};

const TOPIC: &str = "greetings";
const VALUES: [&str; 3] = ["hello", "bonjour", "hola"];

fn main() -> Result<()> {
    // The client runs on Ringlog's own reactor, and its handles stay on that thread.
    let thread = io::start(ReactorOptions::default(), run)?;
    thread.join().pop().context("no reactor was started")??
}

async fn run(reactor: Reactor) -> Result<()> {
    let client = Client::connect(&reactor, ClientOptions::new("127.0.0.1:9092")).await?;
    produce(&client).await?;
    consume(&client).await
}

async fn produce(client: &Client) -> Result<()> {
    let producer = Producer::new(client, ProducerOptions::default())?;
    // By default, the broker creates a topic on its first use.
    let topic = producer.topic(TOPIC).await?;
    for value in VALUES {
        let record = ProducerRecord {
            value: Some(value.as_bytes()),
            ..ProducerRecord::default()
        };
        // `send` queues the record, and `wait` returns once the broker has acknowledged it.
        let delivery = topic.send(&record).await?;
        println!("produced offset {}", delivery.wait().await?.offset);
    }
    Ok(())
}

async fn consume(client: &Client) -> Result<()> {
    let mut options = ConsumerOptions::for_group("greeters");
    options.auto_offset_reset = AutoOffsetReset::Earliest;
    options.enable_auto_commit = false;
    let consumer = Consumer::new(client, options)?;
    consumer.subscribe(&[TOPIC])?;
    let mut count = 0;
    while count < VALUES.len() {
        for record in consumer.poll(Duration::from_secs(1)).await? {
            let value = String::from_utf8_lossy(record.value.as_deref().unwrap_or_default());
            println!("consumed offset {}: {value}", record.offset);
            count += 1;
        }
    }
    consumer.commit().await?;
    Ok(consumer.close().await?)
}

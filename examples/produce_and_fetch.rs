//! Embeds a broker, produces records with Ringlog's client, restarts the broker and fetches them.
//!
//! ```text
//! cargo run --example produce_and_fetch
//! ```

#![allow(clippy::print_stdout, reason = "the example reports to the terminal")]

use std::ops::ControlFlow;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use ringlog::batch::Decompressor;
use ringlog::client::{
    Admin, Client, ClientOptions, FetchOptions, Fetcher, NewTopic, Producer, ProducerOptions,
    ProducerRecord, StartOffset,
};
use ringlog::config::BrokerConfig;
use ringlog::io::{self, ReactorOptions, StopSignal};
use ringlog::server::Broker;

const TOPIC: &str = "greetings";
const VALUES: [&str; 3] = ["hello", "bonjour", "hola"];

fn main() -> Result<()> {
    // Not /tmp: it is often a tmpfs, which the broker refuses.
    let log_dir = tempfile::tempdir_in("/var/tmp")?;

    let broker = start_broker(log_dir.path())?;
    with_client(&broker, produce)?;
    broker.stop()?;

    let broker = start_broker(log_dir.path())?;
    let fetched = with_client(&broker, fetch)?;
    broker.stop()?;

    ensure!(
        fetched == VALUES,
        "produced {VALUES:?}, fetched {fetched:?}"
    );
    Ok(())
}

fn start_broker(log_dir: &Path) -> Result<Broker> {
    let settings = [
        format!("log.dirs={}", log_dir.display()),
        // Port 0 picks a free port.
        "listeners=PLAINTEXT://127.0.0.1:0".to_owned(),
        "metrics.listener=".to_owned(),
        "shards=1".to_owned(),
    ];
    let config = BrokerConfig::load(None, &settings)?;
    Ok(Broker::start(config, StopSignal::new())?)
}

/// Runs `body` on a new reactor thread. A client and its handles stay on the thread that made them.
fn with_client<T, F>(broker: &Broker, body: fn(Client) -> F) -> Result<T>
where
    T: Send + 'static,
    F: Future<Output = Result<T>> + 'static,
{
    let options = ClientOptions::new(&broker.info().address.to_string());
    let thread = io::start(ReactorOptions::default(), move |reactor| {
        let options = options.clone();
        async move { body(Client::connect(&reactor, options).await?).await }
    })?;
    thread.join().pop().context("no reactor was started")??
}

async fn produce(client: Client) -> Result<()> {
    let topic = NewTopic {
        name: TOPIC.to_owned(),
        partition_count: Some(1),
        ..NewTopic::default()
    };
    for created in Admin::new(&client).create_topics(&[topic], false).await? {
        created.result?;
    }

    let producer = Producer::new(&client, ProducerOptions::default())?;
    let topic = producer.topic(TOPIC).await?;
    // `send` only queues a record, so these share a batch.
    let mut deliveries = Vec::new();
    for value in VALUES {
        let record = ProducerRecord {
            value: Some(value.as_bytes()),
            ..ProducerRecord::default()
        };
        deliveries.push(topic.send(&record).await?);
    }
    for delivery in deliveries {
        println!("produced offset {}", delivery.wait().await?.offset);
    }
    Ok(())
}

async fn fetch(client: Client) -> Result<Vec<String>> {
    let fetcher = Fetcher::new(&client, FetchOptions::default());
    fetcher.assign(TOPIC, 0, StartOffset::Earliest).await?;
    let mut decompressor = Decompressor::new();
    let mut values = Vec::new();
    loop {
        let fetched = fetcher.next().await?;
        fetched.for_each_record(&mut decompressor, |record| {
            let value = String::from_utf8_lossy(record.value.unwrap_or_default());
            println!("fetched offset {}: {value}", record.offset);
            values.push(value.into_owned());
            ControlFlow::Continue(())
        })?;
        if fetched.is_end() {
            fetcher.close().await;
            return Ok(values);
        }
    }
}

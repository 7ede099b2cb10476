//! Starts the broker and the client's reactor.

use anyhow::{Context, Result};
use ringlog::client::{Admin, Client, ClientOptions, NewTopic};
use ringlog::config::BrokerConfig;
use ringlog::io::{self, ReactorOptions, StopSignal};
use ringlog::server::Broker;

/// Runs `body` on a new reactor thread with a connected client.
pub(crate) fn run<F: Future<Output = Result<()>> + 'static>(body: fn(Client) -> F) -> Result<()> {
    if let Some(address) = std::env::args().nth(1) {
        return with_client(&address, body);
    }
    let log_dir = tempfile::tempdir_in("/var/tmp")?;
    let settings = [
        format!("log.dirs={}", log_dir.path().display()),
        "listeners=PLAINTEXT://127.0.0.1:0".to_owned(),
        "metrics.listener=".to_owned(),
        "shards=1".to_owned(),
        "group.initial.rebalance.delay.ms=100".to_owned(),
    ];
    let broker = Broker::start(BrokerConfig::load(None, &settings)?, StopSignal::new())?;
    with_client(&broker.info().address.to_string(), body)?;
    Ok(broker.stop()?)
}

fn with_client<F>(address: &str, body: fn(Client) -> F) -> Result<()>
where
    F: Future<Output = Result<()>> + 'static,
{
    let options = ClientOptions::new(address);
    let thread = io::start(ReactorOptions::default(), move |reactor| {
        let options = options.clone();
        async move { body(Client::connect(&reactor, options).await?).await }
    })?;
    thread.join().pop().context("no reactor was started")??
}

pub(crate) async fn create_topic(client: &Client, name: &str, partition_count: i32) -> Result<()> {
    let topic = NewTopic {
        name: name.to_owned(),
        partition_count: Some(partition_count),
        ..NewTopic::default()
    };
    for created in Admin::new(client).create_topics(&[topic], false).await? {
        created.result?;
    }
    Ok(())
}

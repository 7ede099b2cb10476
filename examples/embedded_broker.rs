//! Runs a broker inside this process until standard input is closed (Ctrl-D). Any Kafka client can
//! connect to the address that it prints.
//!
//! ```text
//! cargo run --example embedded_broker -- log.dirs=/var/tmp/ringlog [KEY=VALUE...]
//! ```

#![allow(clippy::print_stdout, reason = "the example reports to the terminal")]

use anyhow::{Context, Result};
use ringlog::config::BrokerConfig;
use ringlog::io::StopSignal;
use ringlog::metrics::Counter;
use ringlog::server::Broker;

fn main() -> Result<()> {
    let settings: Vec<String> = std::env::args().skip(1).collect();
    let config = BrokerConfig::load(None, &settings)?;

    // The broker runs on threads of its own; `start` returns once clients can connect.
    let broker = Broker::start(config, StopSignal::new())?;
    let info = broker.info();
    println!("{} shards listen on {}", info.shard_count, info.address);

    std::io::copy(&mut std::io::stdin(), &mut std::io::sink())?;

    let metrics = broker.snapshot().context("the broker has stopped")?;
    let produced = metrics.counter(Counter::ProducedRecords);
    println!("{produced} records were produced");
    Ok(broker.stop()?)
}

//! `ringlog cluster time-plan`: measures one round of the balancer with a release build.

use std::io::Write;
use std::time::{Duration, Instant};

use anyhow::Result;
use clap::{Args, value_parser};
use ringlog_config::BrokerConfig;
use ringlog_controller::GeneratedCluster;
use ringlog_protocol::types::NodeId;

#[derive(Args, Clone, Debug)]
pub(super) struct TimePlanArgs {
    /// Number of brokers; a tenth of them are empty, and one is draining
    #[arg(long, default_value_t = 100, value_parser = value_parser!(i32).range(10..=200))]
    brokers: NodeId,
    /// Number of topics, each with 667 partitions of three replicas
    #[arg(long, default_value_t = 100, value_parser = value_parser!(u16).range(1..=500))]
    topics: u16,
}

pub(super) fn run(args: &TimePlanArgs) -> Result<()> {
    let config = BrokerConfig::load(None, &[])?;
    let mut cluster = GeneratedCluster::new(&config, args.brokers, args.topics);
    let (mut steps, mut is_planning) = (Vec::new(), true);
    while is_planning {
        let began = Instant::now();
        is_planning = cluster.step();
        steps.push(began.elapsed());
    }
    Ok(writeln!(
        std::io::stdout(),
        "{} brokers, {} replicas: {} moves in {:.1?}; {} steps of up to {:.1?}",
        args.brokers,
        cluster.replica_count(),
        cluster.move_count(),
        steps.iter().sum::<Duration>(),
        steps.len(),
        steps.iter().copied().max().unwrap_or_default(),
    )?)
}

//! The check before the chart removes pods.

use std::sync::Arc;

use anyhow::{Context, Result, ensure};
use clap::Args;
use ringlog_client::client::Admin;
use ringlog_node_cli::start::ConfigArgs;
use ringlog_protocol::types::{NodeId, Withdrawal};

use super::login;
use crate::cluster::{counted, print_status};

#[derive(Args, Clone, Debug)]
pub(crate) struct DrainedArgs {
    #[command(flatten)]
    config: ConfigArgs,
    /// The lowest ID of the brokers that will be removed
    #[arg(long, value_name = "ID")]
    from: NodeId,
}

/// Fails if a broker that will be removed has replicas, or could still receive some.
pub(crate) fn check_drained(args: &DrainedArgs) -> Result<()> {
    let (config, from) = (Arc::new(args.config.load_silently()?), args.from);
    login::run(&config, move |client| async move {
        let view = Admin::new(&client).describe_balance().await?;
        let brokers = view.context("this is not a cluster")?.brokers;
        let mut problems = Vec::new();
        for broker in brokers.iter().filter(|it| it.node_id >= from) {
            let is_draining = broker.withdrawal.as_deref() == Some(Withdrawal::Drain.name());
            if broker.replica_count > 0 || (broker.is_up && !is_draining) {
                let (id, replicas) = (broker.node_id, counted(broker.replica_count, "replica"));
                problems.push(format!(
                    "broker {id} is not drained, and has {replicas}; run `ringlog cluster drain \
                     {id}`, and upgrade again when that has finished"
                ));
            }
        }
        ensure!(problems.is_empty(), "{}", problems.join("\n"));
        print_status(&format!("The brokers from ID {from} on are drained."));
        Ok(())
    })
}

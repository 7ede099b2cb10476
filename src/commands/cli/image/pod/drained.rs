//! The check before the chart removes pods.

use std::sync::Arc;

use anyhow::{Context, Result, ensure};
use clap::Args;
use ringlog_base::types::{NodeId, Withdrawal};
use ringlog_clients::client::Admin;

use super::login;
use crate::cli::cluster::{counted, print_status};
use crate::cli::start::ConfigArgs;

#[derive(Args, Clone, Debug)]
pub(in crate::cli) struct DrainedArgs {
    #[command(flatten)]
    config: ConfigArgs,
    /// The lowest ID of the brokers that will be removed
    #[arg(long, value_name = "ID")]
    from: NodeId,
}

/// Fails if a broker that will be removed has replicas, or could still receive some.
pub(in crate::cli) fn check_drained(args: &DrainedArgs) -> Result<()> {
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

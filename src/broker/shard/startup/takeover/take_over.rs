//! Runs the steps of an import in order.

use std::path::Path;

use ringlog_config::BrokerConfig;
use ringlog_io::Reactor;

use super::plan::{self, Plan};
use super::{TakeOverError, steps, trust};

/// Imports the directory, which the caller has locked.
pub(in crate::shard) async fn take_over(
    reactor: &Reactor,
    config: &BrokerConfig,
    path: &Path,
) -> Result<(), TakeOverError> {
    trust::check(reactor, path).await?;
    steps::check_place(reactor, path).await?;
    let plan = plan::make(reactor, config, path).await?;
    logging::warn!(
        directory = %path.display(),
        topics = plan.topic_count,
        partitions = plan.logs.len(),
        "importing a Kafka log directory; returning to Kafka requires a backup"
    );
    let outcome = carry_out(reactor, path, &plan).await;
    trust::note(reactor, path, &outcome).await;
    outcome
}

async fn carry_out(reactor: &Reactor, path: &Path, plan: &Plan) -> Result<(), TakeOverError> {
    steps::prepare(reactor, path, plan).await?;
    steps::commit(reactor, path).await?;
    steps::finish(reactor, path).await
}

/// Completes an import that an earlier startup has begun.
pub(in crate::shard) async fn finish(reactor: &Reactor, path: &Path) -> Result<(), TakeOverError> {
    trust::check(reactor, path).await?;
    let directory = path.display();
    logging::warn!(%directory, "resuming the import of a Kafka log directory");
    let outcome = steps::finish(reactor, path).await;
    trust::note(reactor, path, &outcome).await;
    outcome
}

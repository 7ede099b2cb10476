//! Leads all shards through the journals' steps of startup.

use std::rc::Rc;
use std::sync::Arc;

use ringlog_config::FULL_BUDGET_SHARDS_MAX;
use ringlog_storage::log::JournalOptions;

use crate::shard::kernel::core::Core;
use crate::shard::kernel::directories::{DirectoryPlan, storage};
use crate::shard::kernel::error::ShardError;

fn options(core: &Core) -> JournalOptions {
    let settings = &core.config().settings;
    JournalOptions {
        ring_size: core.config().ring_size(core.reactor().shard_count()),
        ring_size_max: core.config().ring_size_max(),
        is_cached: settings.boolean("shard.journal.cached.enable"),
    }
}

/// On shard 0: lets every shard open the log directories and read its share of the old journals.
pub(in crate::shard) async fn load_on_all_shards(
    core: &Rc<Core>,
    plans: Arc<[DirectoryPlan]>,
) -> Result<(), ShardError> {
    for (_, directory) in core.online_directories() {
        match directory.journaling().folder().locate().await {
            Err(error) if !core.can_do_without(&directory) => return Err(storage(error)),
            // An error has taken the directory offline.
            Ok(()) | Err(_) => {}
        }
    }
    on_all_shards(core, async move |core| open_and_load(&core, &plans).await).await
}

async fn open_and_load(core: &Rc<Core>, plans: &[DirectoryPlan]) -> Result<(), ShardError> {
    core.open_directories(plans).await?;
    for (_, directory) in core.online_directories() {
        match directory.journaling().old().load().await {
            Err(error) if !core.can_do_without(&directory) => return Err(storage(error)),
            // An error has taken the directory offline.
            Ok(()) | Err(_) => {}
        }
    }
    Ok(())
}

/// On shard 0, before any partition is opened: raises the format version of each directory.
pub(super) async fn allow(core: &Core) -> Result<(), ShardError> {
    if options(core).ring_size > 0 {
        for (_, directory) in core.online_directories() {
            directory.journaling().allow().await;
        }
    }
    check_metadata_directory(core)
}

/// On shard 0, after all shards have opened their logs.
pub(super) async fn start_on_all_shards(core: &Rc<Core>) -> Result<(), ShardError> {
    core.journals().logs_opened();
    on_all_shards(core, start).await
}

async fn start(core: Rc<Core>) -> Result<(), ShardError> {
    for (_, directory) in core.online_directories() {
        // A few shards all get partitions soon, and their first topic should not wait.
        if core.reactor().shard_count() <= FULL_BUDGET_SHARDS_MAX {
            directory.journaling().start(options(&core)).await;
        } else {
            directory.journaling().defer(options(&core)).await;
        }
    }
    check_metadata_directory(&core)
}

fn check_metadata_directory(core: &Core) -> Result<(), ShardError> {
    let directory = core.metadata_directory();
    let failure = directory.failure().filter(|_| directory.is_lost());
    failure.map_or(Ok(()), |error| Err(storage(error)))
}

async fn on_all_shards(
    core: &Rc<Core>,
    work: impl AsyncFnOnce(Rc<Core>) -> Result<(), ShardError> + Clone + Send + 'static,
) -> Result<(), ShardError> {
    let mut outcome = Ok(());
    for reply in core.ask_all(work) {
        outcome = outcome.and(reply.await.unwrap_or(Err(ShardError::Stopped)));
    }
    outcome
}

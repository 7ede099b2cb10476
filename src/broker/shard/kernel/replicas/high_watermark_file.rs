//! Shard 0 writes each log directory's `replication-offset-checkpoint` from all shards' replicas.

use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

use ringlog_storage::log::ReplicationOffsets;

use crate::shard::kernel::core::Core;

/// Whether each shard's high watermarks have changed since a write. Reading them wakes no shard.
type Changes = Vec<Arc<AtomicBool>>;

/// Writes the file of the directory at `index` periodically, until the broker stops.
pub(in crate::shard) async fn run(core: Rc<Core>, index: usize) {
    let interval = core.config.cluster().high_watermark_checkpoint_interval;
    let is_open = || core.is_open();
    let mut changes: Option<Changes> = None;
    loop {
        core.reactor
            .sleep(core.reactor.until_multiple_of(interval))
            .await;
        if !is_open() {
            return;
        }
        if changes
            .as_ref()
            .is_none_or(|all| all.iter().any(|it| it.load(Relaxed)))
        {
            changes = write(&core, index, is_open).await;
        }
    }
}

/// Writes the file if a high watermark has changed. An outdated file loses no record. Returns
/// `None` after a failure.
pub(in crate::shard) async fn write(
    core: &Rc<Core>,
    index: usize,
    is_wanted: impl Fn() -> bool,
) -> Option<Changes> {
    let (mut offsets, mut changes) = (ReplicationOffsets::new(), Changes::new());
    let collect = async move |core: Rc<Core>| {
        let directory = core.directory_at(index)?;
        Some((
            directory.high_watermarks(),
            directory.offset_files().high_watermarks().watch(),
        ))
    };
    for reply in core.ask_all(collect) {
        if let Some((of_shard, has_changed)) = reply.await? {
            offsets.extend(of_shard);
            changes.push(has_changed);
        }
    }
    let directory = core
        .directory_at(index)
        .filter(|it| !it.has_failed() && is_wanted());
    if let Some(directory) = directory
        && let Err(error) = directory
            .offset_files()
            .high_watermarks()
            .write(offsets)
            .await
    {
        logging::warn!(%error, "failed to checkpoint the high watermarks");
        return None;
    }
    Some(changes)
}

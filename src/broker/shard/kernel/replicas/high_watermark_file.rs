//! Shard 0 writes each log directory's `replication-offset-checkpoint` from all shards' replicas.

use std::rc::Rc;

use crate::log::ReplicationOffsets;
use crate::shard::kernel::core::Core;

/// Writes the file of the directory at `index` periodically, until the broker stops.
pub(in crate::shard) async fn run(core: Rc<Core>, index: usize) {
    let interval = core.config.cluster().high_watermark_checkpoint_interval;
    let is_open = || core.lifecycle.is_open.get();
    loop {
        core.reactor.sleep(interval).await;
        if !is_open() {
            return;
        }
        write(&core, index, is_open).await;
    }
}

/// Writes the file if a high watermark has changed. An outdated file loses no record.
pub(in crate::shard) async fn write(core: &Rc<Core>, index: usize, is_wanted: impl Fn() -> bool) {
    let mut offsets = ReplicationOffsets::new();
    for reply in core.ask_all(async move |it| Some(it.directory_at(index)?.high_watermarks())) {
        match reply.await {
            Some(of_shard) => offsets.extend(of_shard.unwrap_or_default()),
            _ => return,
        }
    }
    let directory = core
        .directory_at(index)
        .filter(|it| !it.has_failed() && is_wanted());
    if let Some(directory) = directory
        && let Err(error) = directory.write_high_watermarks(offsets).await
    {
        logging::warn!(%error, "failed to checkpoint the high watermarks");
    }
}

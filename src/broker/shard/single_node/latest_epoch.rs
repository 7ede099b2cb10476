//! Persists the latest leader epoch in a file outside the metadata log.
//!
//! Each startup leads all partitions in a new, higher epoch. Clients keep the highest epoch that
//! they have seen and ignore older metadata, and the broker rejects a request with an epoch that it
//! does not know. A metadata log restored from an older copy reverts to epochs that clients have
//! passed, and the log of an idle partition has no later one. The epoch is therefore also kept in
//! its own file, which such a restore leaves alone.

use std::rc::Rc;

use ringlog_protocol::types::LeaderEpoch;

use crate::shard::kernel::core::Core;

/// Contains the epoch as a decimal number.
const FILE: &str = "ringlog-leader-epoch";

const SIZE_MAX: usize = 64;

/// Returns the epoch that an earlier startup has persisted, or `None` if the file is missing or
/// unreadable. Only the metadata log and the partitions' logs then determine the epoch.
pub(in crate::shard) async fn persisted(core: &Rc<Core>) -> Option<LeaderEpoch> {
    let path = core.metadata_directory().path().join(FILE);
    let text = core
        .reactor()
        .disk()
        .read_file(&path, SIZE_MAX)
        .await
        .ok()?;
    let epoch = std::str::from_utf8(&text).ok()?.trim().parse().ok()?;
    (epoch >= 0).then_some(epoch)
}

/// Persists the epoch before any client sees it. A failure does not abort startup.
pub(in crate::shard) async fn persist(core: &Rc<Core>, epoch: LeaderEpoch) {
    let text = format!("{epoch}\n");
    if let Err(error) = core.metadata_directory().replace_file(FILE, text).await {
        logging::warn!(%error, "failed to persist the latest leader epoch");
    }
}

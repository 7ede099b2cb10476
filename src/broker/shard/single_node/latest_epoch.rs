//! The latest leader epoch, beside the metadata log.
//!
//! Each start leads all partitions in an epoch that is later than any before, and clients go by the
//! latest that they have seen: they take no older metadata, and who asks by an epoch that the
//! broker does not know is refused. A metadata log that was restored from an older copy goes back
//! to epochs that clients have passed, and the log of a partition that nobody writes to knows no
//! better. So the epoch also stands in a file of its own, which such a copy leaves alone.

use std::rc::Rc;

use ringlog_base::types::LeaderEpoch;

use crate::shard::kernel::core::Core;

/// A decimal number.
const FILE: &str = "ringlog-leader-epoch";

const SIZE_MAX: usize = 64;

/// What an earlier start has noted; `None` where none has, or it cannot be read: then there is only
/// the metadata log, and what the partitions' logs know.
pub(in crate::shard) async fn noted(core: &Rc<Core>) -> Option<LeaderEpoch> {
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

/// Notes the epoch, before a client is told of it. A start can do without.
pub(in crate::shard) async fn note(core: &Rc<Core>, epoch: LeaderEpoch) {
    let text = format!("{epoch}\n");
    if let Err(error) = core.metadata_directory().replace_file(FILE, text).await {
        logging::warn!(%error, "failed to persist the latest leader epoch");
    }
}

//! Recognizes a copy of the metadata, whose mirrors the original may since have promoted.
//!
//! A node with mirrors records the disk and the creation time of its metadata log's directory. A
//! copy of the files has another creation time, and a copy of the volume another disk. A snapshot
//! that is rolled back in place has neither, and only a log with a later leader epoch reveals it.

use ringlog_state::metadata::{CLUSTER_METADATA_TOPIC, MetadataImage};
use serde::{Deserialize, Serialize};

use crate::shard::kernel::core::Core;

const FILE: &str = "ringlog-mirror-origin";
const SIZE_MAX: usize = 4096;

pub(super) const RESTORED: &str = "the mirror was paused because the metadata may have been \
    restored from a backup; if it was promoted since, run `mirror promote --force`, and otherwise \
    `mirror resume`";

pub(super) const COMPARING: &str = "the metadata may have been restored from a backup, so topic \
    settings do not follow until every partition has matched the source";

/// `None` is unknown, and matches any value.
#[derive(Serialize, Deserialize)]
struct Origin {
    created: Option<String>,
    disk: Option<String>,
}

async fn current_origin(core: &Core) -> Origin {
    let path = core
        .metadata_directory()
        .path()
        .join(format!("{CLUSTER_METADATA_TOPIC}-0"));
    let origin = core.reactor().disk().origin(&path).await;
    Origin {
        created: origin.created,
        disk: origin.disk,
    }
}

/// Returns false after a failure, which it logs.
pub(super) async fn record_origin(core: &Core) -> bool {
    let text = serde_json::to_string(&current_origin(core).await).expect("it has no map");
    let written = core.metadata_directory().replace_file(FILE, text).await;
    written
        .inspect_err(|error| logging::warn!(%error, "cannot write {FILE}"))
        .is_ok()
}

async fn is_copy(core: &Core) -> bool {
    let path = core.metadata_directory().path().join(FILE);
    let bytes = core.reactor().disk().read_file(&path, SIZE_MAX).await;
    let Ok(recorded) = serde_json::from_slice::<Origin>(&bytes.unwrap_or_default()) else {
        return false;
    };
    let current = current_origin(core).await;
    let pairs = [
        recorded.created.zip(current.created),
        recorded.disk.zip(current.disk),
    ];
    pairs
        .into_iter()
        .flatten()
        .any(|(recorded, current)| recorded != current)
}

/// At startup: returns whether mirrors must be paused before they copy anything, and logs
/// them. `is_outdated` is the caller's own evidence of a restore.
pub(in crate::shard) async fn must_pause(
    core: &Core,
    image: &MetadataImage,
    is_outdated: bool,
) -> bool {
    let changed = || image.mirrors().filter(|it| it.is_changed_by_restore());
    if changed().next().is_none() || !(is_outdated || is_copy(core).await) {
        return false;
    }
    for mirror in changed() {
        logging::warn!(mirror = %mirror.name, "{RESTORED}");
    }
    true
}

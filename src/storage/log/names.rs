//! The names of the files and directories that belong to logs.

use std::ops::Range;
use std::path::{Path, PathBuf};

use ringlog_protocol::types::{
    FILE_NAME_SIZE_MAX, Offset, TopicId, TopicIdPartition, TopicPartition,
};

/// Ends the name of a segment that recovery took out of the log.
pub(super) const STRAY_SUFFIX: &str = ".stray";

/// The files of a segment, by extension.
pub mod extension {
    pub const LOG: &str = "log";
    pub const INDEX: &str = "index";
    pub const TIME_INDEX: &str = "timeindex";
    pub const SNAPSHOT: &str = "snapshot";
    /// Only segments with aborted transactions have one.
    pub(crate) const TXN_INDEX: &str = "txnindex";
    /// Only cleaned segments have one.
    pub(crate) const MANIFEST: &str = "manifest";
    /// Commits a restart of the log at this offset, until it is complete.
    pub(crate) const RESTART: &str = "restart";
    /// Records that the log start offset rose to this offset because segments were missing.
    pub(crate) const MISSING: &str = "missing";
    /// Added to the name of a deleted file until it is removed.
    pub const DELETED: &str = "deleted";

    /// Every sealed segment has these.
    pub(crate) const REQUIRED: [&str; 3] = [LOG, INDEX, TIME_INDEX];
    /// The batches and their indexes, which change together.
    pub(crate) const CONTENTS: [&str; 4] = [LOG, INDEX, TIME_INDEX, TXN_INDEX];
    /// Everything that is deleted with a segment.
    pub const ALL: [&str; 6] = [LOG, INDEX, TIME_INDEX, TXN_INDEX, SNAPSHOT, MANIFEST];
}

/// `<dir>/<base offset, 20 digits>.<extension>`.
pub fn segment_path(dir: &Path, base_offset: Offset, extension: &str) -> PathBuf {
    dir.join(format!("{base_offset:020}.{extension}"))
}

/// Base offset and extension of a segment's file name.
pub fn parse_segment_name(name: &str) -> Option<(Offset, &str)> {
    let (digits, extension) = name.split_once('.')?;
    if digits.len() != 20 || !digits.bytes().all(|c| c.is_ascii_digit()) {
        return None;
    }
    Some((digits.parse().ok()?, extension))
}

/// Largest small file that is read.
pub(super) const SMALL_FILE_SIZE_MAX: usize = 64 << 20;

pub const PARTITION_METADATA: &str = "partition.metadata";

/// Name of a log's checkpoint file.
pub const CHECKPOINT_FILE: &str = "ringlog-checkpoint";

/// Name of Kafka's leader epoch checkpoint.
pub const LEADER_EPOCH_CHECKPOINT: &str = "leader-epoch-checkpoint";

pub(super) const PROBE_FILE: &str = ".ringlog-probe";

pub(super) const TRUNCATED_SUFFIX: &str = ".truncated";

/// Returns the offsets of the truncated batches in a file, or `None` for any other file.
pub fn parse_truncated_name(name: &str) -> Option<Range<Offset>> {
    let mut parts = name.strip_suffix(TRUNCATED_SUFFIX)?.split('-');
    let mut offset = || parts.next().filter(|it| it.len() == 20)?.parse().ok();
    Some(offset()?..offset()?)
}

/// The suffix of a directory that is marked as deleted.
pub const DELETED_SUFFIX: &str = "-delete";

/// Kafka's suffix for the copy of a log that is moving to another log directory.
pub(super) const FUTURE_SUFFIX: &str = "-future";

/// The suffix of a moved log's directory while its copy replaces it.
pub(super) const MOVED_SUFFIX: &str = "-moved";

pub(super) const QUARANTINE_SUFFIX: &str = "-corrupt";

/// Returns whether a deletion, and not an operator, has given a directory its name.
pub fn is_deleted_name(name: &str) -> bool {
    let parts = name
        .strip_suffix(DELETED_SUFFIX)
        .and_then(|it| it.rsplit_once('.'));
    parts.is_some_and(|(_, id)| id.len() == 32 && id.bytes().all(|it| it.is_ascii_hexdigit()))
}

/// Returns whether a directory is named like the copy of a moving log.
pub fn is_future_name(name: &str) -> bool {
    let parts = name
        .strip_suffix(FUTURE_SUFFIX)
        .and_then(|it| it.rsplit_once('.'));
    parts.is_some_and(|(_, id)| id.len() == 32 && id.bytes().all(|it| it.is_ascii_hexdigit()))
}

/// Returns the partition of a source that a crash left in the middle of a switch.
pub fn parse_moved_name(name: &str) -> Option<TopicIdPartition> {
    parse_identified_name(name.strip_suffix(MOVED_SUFFIX)?)
}

/// Returns `TOPIC-PARTITION.TOPIC_ID` and `suffix`, with the topic shortened to fit a file name.
pub(super) fn identified_name(name: &TopicPartition, topic_id: TopicId, suffix: &str) -> String {
    let (partition, id) = (name.partition, u128::from_be_bytes(topic_id.0));
    let added = format!("-{partition}.{id:032x}{suffix}");
    let topic = &name.topic;
    let kept = topic.floor_char_boundary(FILE_NAME_SIZE_MAX - added.len());
    format!("{}{added}", &topic[..kept])
}

/// Parses such a name without its suffix.
pub(super) fn parse_identified_name(name: &str) -> Option<TopicIdPartition> {
    let (rest, id) = name.rsplit_once('.').filter(|(_, id)| id.len() == 32)?;
    Some(TopicIdPartition {
        topic_id: TopicId(u128::from_str_radix(id, 16).ok()?.to_be_bytes()),
        partition: rest.rsplit_once('-')?.1.parse().ok()?,
    })
}

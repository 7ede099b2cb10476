//! The states of a mirror and of the partitions that it copies.

use serde::{Deserialize, Serialize};

use super::{LeaderEpoch, Offset, ProducerEpoch, ProducerId};

/// The numbers are stored in the metadata log.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum MirrorPhase {
    Running = 0,
    Paused = 1,
    /// Leaders no longer fetch, and seal their logs. It can only become `Promoted`.
    Promoting = 2,
    Promoted = 3,
}

/// Why a partition is no longer copied. The numbers are stored in the metadata log.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize, thiserror::Error)]
pub enum MirrorStop {
    #[error("the source has truncated or replaced records that were copied")]
    Truncated = 0,
    #[error("the source has deleted the topic")]
    Deleted = 1,
    #[error("the source has recreated the topic")]
    Recreated = 2,
    #[error("the source's address leads to another cluster")]
    OtherCluster = 3,
    #[error("the source has expired records that were not yet copied")]
    RecordsExpired = 4,
    #[error("the source may have expired tombstones that were not yet copied")]
    TombstonesExpired = 5,
    #[error("the source has records in a message format from before Kafka 0.11")]
    OldFormat = 6,
    #[error("after a restore, the source does not confirm that the last records here are its own")]
    Unconfirmed = 7,
}

impl MirrorStop {
    pub const ALL: [MirrorStop; 8] = [
        MirrorStop::Truncated,
        MirrorStop::Deleted,
        MirrorStop::Recreated,
        MirrorStop::OtherCluster,
        MirrorStop::RecordsExpired,
        MirrorStop::TombstonesExpired,
        MirrorStop::OldFormat,
        MirrorStop::Unconfirmed,
    ];

    /// Returns whether the stop is stored, and lasts until `mirror resume`. The others end with
    /// their cause, which may be a source broker's stale metadata or a wrong DNS entry.
    pub fn is_stored(self) -> bool {
        !matches!(
            self,
            MirrorStop::Deleted | MirrorStop::Recreated | MirrorStop::OtherCluster
        )
    }

    /// A topic of a mirror that `is_restored` may have records that exist nowhere else.
    pub fn remedy(self, is_restored: bool) -> &'static str {
        match self {
            MirrorStop::Truncated
            | MirrorStop::Recreated
            | MirrorStop::Deleted
            | MirrorStop::OldFormat
                if is_restored =>
            {
                "the topic may have records that were written here before the restore; keep them \
                 with `mirror promote --force`"
            }
            MirrorStop::TombstonesExpired if is_restored => {
                "keep the records with `mirror promote --force`; only if the mirror was never \
                 promoted, accept stale keys with `mirror resume --accept-gaps`"
            }
            MirrorStop::RecordsExpired if is_restored => {
                "keep the records with `mirror promote --force`; only if the mirror was never \
                 promoted, give them up with `mirror resume --skip-to-start TOPIC:PARTITION`"
            }
            MirrorStop::RecordsExpired => {
                "continue without them with `mirror resume --skip-to-start TOPIC:PARTITION`, or \
                 keep this copy with `mirror promote --force`"
            }
            MirrorStop::Truncated | MirrorStop::Recreated => {
                "delete the topic here to copy it again, or keep this copy with `mirror promote \
                 --force`"
            }
            MirrorStop::Deleted => {
                "delete the topic here too, or keep this copy with `mirror promote --force`"
            }
            MirrorStop::OtherCluster => {
                "point the address at the original cluster, or keep this copy with `mirror promote \
                 --force`"
            }
            MirrorStop::TombstonesExpired => {
                "raise the source's delete.retention.ms and delete the topic here to copy it \
                 again, or accept that deleted keys may remain with `mirror resume --accept-gaps`"
            }
            MirrorStop::Unconfirmed => {
                "keep the records with `mirror promote --force`; only if the mirror was never \
                 promoted, continue with `mirror resume --trust-copy TOPIC:PARTITION`"
            }
            MirrorStop::OldFormat => {
                "delete those records at the source, then delete the topic here to copy it again"
            }
        }
    }
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum CopyState {
    /// The copy has not yet been compared with the source.
    Starting,
    Copying,
    Paused,
    /// A fault that is retried, such as a source that is down or denies access.
    Retrying(String),
    Stopped(MirrorStop),
    Sealing,
    /// No transaction is open, and every replica that can become leader has the same log.
    Sealed,
}

/// The status that the leader of a mirrored partition reports.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct CopyStatus {
    pub state: CopyState,
    /// The high watermark, which includes the markers of a promotion.
    pub end: Offset,
    /// The source's high watermark, if this leader has seen one.
    pub source_end: Option<Offset>,
    /// The source's highest leader epoch that this leader has seen, or -1.
    pub source_epoch: LeaderEpoch,
    /// The time since the copy last had all of the source's records; 0 while it keeps up.
    pub lag_ms: u64,
    pub open_transaction_count: usize,
    /// The producers of up to 100 of them. Release 0.4.0 reports none.
    #[serde(default)]
    pub open_producer_ids: Vec<ProducerId>,
}

/// A transaction that a mirror's source has committed, and whose markers were all copied.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct SourceCommit {
    pub producer_id: ProducerId,
    /// The epoch of its batches.
    pub producer_epoch: ProducerEpoch,
    pub transactional_id: String,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_remedy_deletes_a_topic_after_a_restore() {
        for remedy in MirrorStop::ALL.map(|it| it.remedy(true)) {
            assert!(
                !remedy.contains("delete") && remedy.contains("--force"),
                "{remedy}"
            );
        }
    }
}

//! The result for one partition. Its size does not depend on the length of the log.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use ringlog_protocol::types::{LeaderEpoch, NodeId, Offset, ProducerId, Timestamp};
use serde::Serialize;

/// The ranges that are listed for one partition. Later differences are only counted.
pub(super) const DIFFERENCE_COUNT_MAX: usize = 100;

#[derive(Default, Debug, PartialEq)]
pub(super) struct Findings {
    /// Offsets for which at least two replicas were read.
    pub(super) compared_count: i64,
    pub(super) differing_count: i64,
    pub(super) differences: Vec<Difference>,
    /// By reason and replica. `None` stands for the whole partition.
    pub(super) skipped: BTreeMap<(Reason, Option<NodeId>), Skipped>,
    /// The timestamp of the last batch or record on which the replicas agreed.
    pub(super) agreed_timestamp: Option<Timestamp>,
}

/// Consecutive offsets at which the brokers fall into the same groups.
#[derive(Debug, PartialEq, Serialize)]
pub(super) struct Difference {
    pub(super) first_offset: Offset,
    pub(super) last_offset: Offset,
    pub(super) fields: BTreeSet<&'static str>,
    pub(super) preceding_timestamp: Option<Timestamp>,
    /// What each group has at `first_offset`.
    pub(super) copies: Vec<RecordCopy>,
}

/// A record as some brokers have it, without its contents.
#[derive(Debug, PartialEq, Serialize)]
pub(super) struct RecordCopy {
    pub(super) brokers: Vec<NodeId>,
    pub(super) timestamp: Timestamp,
    pub(super) leader_epoch: LeaderEpoch,
    pub(super) producer_id: Option<ProducerId>,
    pub(super) base_sequence: Option<i32>,
    pub(super) key_size: Option<usize>,
    pub(super) value_size: Option<usize>,
    /// On the first of the brokers. Compaction changes it.
    pub(super) batch_crc: u32,
}

#[derive(Default, Debug, PartialEq)]
pub(super) struct Skipped {
    /// Spans all skipped offsets. `None` if the bounds of the log are unknown.
    pub(super) offsets: Option<Range<Offset>>,
    pub(super) offset_count: i64,
    pub(super) error: Option<String>,
}

/// Why offsets of a replica were not compared.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Reason {
    BrokerDown,
    NotInSync,
    Offline,
    Corrupt,
    NotAuthorized,
    Failed,
    SingleReplica,
    Remote,
    Deleted,
    Compacted,
    Reassigned,
    OnlyCopy,
}

impl Reason {
    /// Returns whether this also happens to a healthy, replicated partition.
    pub(super) fn is_expected(self) -> bool {
        use Reason::{Compacted, Deleted, OnlyCopy, Reassigned, Remote};
        matches!(self, Remote | Deleted | Compacted | Reassigned | OnlyCopy)
    }

    pub(super) fn text(self) -> &'static str {
        match self {
            Reason::BrokerDown => "the broker is down or unreachable",
            Reason::NotInSync => "the replica is lagging or offline",
            Reason::Offline => "the log is offline",
            Reason::Corrupt => "the replica has a corrupt batch",
            Reason::NotAuthorized => "not authorized to read the topic",
            Reason::Failed => "reading failed",
            Reason::SingleReplica => "the partition has one replica",
            Reason::Remote => "moved to the object store",
            Reason::Deleted => "below the start of its local log",
            Reason::Compacted => "it has no records there, as after compaction",
            Reason::Reassigned => "the replica was added during the run",
            Reason::OnlyCopy => "no second replica was available",
        }
    }
}

/// A [`Reason`] with the error that caused it, if any.
#[derive(Clone, Debug)]
pub(super) struct Obstacle {
    pub(super) reason: Reason,
    pub(super) error: Option<String>,
}

impl Obstacle {
    pub(super) fn new(reason: Reason, error: impl ToString) -> Obstacle {
        Obstacle {
            reason,
            error: Some(error.to_string()),
        }
    }
}

impl From<Reason> for Obstacle {
    fn from(reason: Reason) -> Obstacle {
        Obstacle {
            reason,
            error: None,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Status {
    Equal,
    Different,
    Incomplete,
}

impl Findings {
    pub(super) fn status(&self) -> Status {
        if self.differing_count > 0 {
            Status::Different
        } else if self.skipped.keys().all(|(reason, _)| reason.is_expected()) {
            Status::Equal
        } else {
            Status::Incomplete
        }
    }

    /// Adds one differing offset, which is above all earlier ones.
    pub(super) fn add_difference(
        &mut self,
        offset: Offset,
        fields: BTreeSet<&'static str>,
        copies: Vec<RecordCopy>,
    ) {
        self.differing_count += 1;
        let groups = copies.iter().map(|it| &it.brokers);
        if let Some(last) = self.differences.last_mut()
            && last.last_offset + 1 == offset
            && groups.eq(last.copies.iter().map(|it| &it.brokers))
        {
            last.last_offset = offset;
            last.fields.extend(fields);
        } else if self.differences.len() < DIFFERENCE_COUNT_MAX {
            self.differences.push(Difference {
                first_offset: offset,
                last_offset: offset,
                fields,
                preceding_timestamp: self.agreed_timestamp,
                copies,
            });
        }
    }

    /// Records that `offsets` were not compared. Calls come in the order of the offsets.
    pub(super) fn skip(&mut self, broker: Option<NodeId>, offsets: Range<Offset>, why: Obstacle) {
        if offsets.is_empty() {
            return;
        }
        let skipped = self.skipped.entry((why.reason, broker)).or_default();
        skipped.offset_count += offsets.end - offsets.start;
        skipped.offsets.get_or_insert(offsets.clone()).end = offsets.end;
        skipped.error = skipped.error.take().or(why.error);
    }

    /// Records that not even the bounds of the log could be read.
    pub(super) fn skip_partition(&mut self, why: Obstacle) {
        self.skipped.entry((why.reason, None)).or_default().error = why.error;
    }
}

//! Decides what a leader deletes, keeps or distrusts. These functions have no I/O and no clock.

use std::ops::Range;

use ringlog_log_state::LogState;
use ringlog_protocol::batch::{BatchHeader, BatchIter, CrcCheck};
use ringlog_protocol::types::{LeaderEpoch, Offset, Timestamp};
use ringlog_storage::log::FutureSegment;
use ringlog_storage::remote::{Limits, Manifest, RemoteSegment, Term};

/// Returns whether local segments may expire without an upload, because no remote one remains.
pub(super) fn may_expire_locally(manifest: &Manifest, expired_end: Option<Offset>) -> bool {
    expired_end.unwrap_or(manifest.start_offset()) == manifest.end_offset()
}

/// Returns the oldest remote segment if its timestamp is in the future and blocks total retention.
pub(super) fn blocker(
    manifest: &Manifest,
    limits: Limits,
    now: Option<Timestamp>,
) -> Option<FutureSegment> {
    let oldest = limits.age.and(manifest.segments().first())?;
    FutureSegment::new(oldest.id.base_offset, oldest.latest_time(), now?)
}

/// Returns the partition's next start, if total retention raises it.
pub(super) fn next_start(
    manifest: &Manifest,
    expired_end: Option<Offset>,
    local_start: Offset,
) -> Option<Offset> {
    // Retention may have moved the local start just as tiering was switched on.
    let deleted_end = manifest.segments().is_empty().then_some(local_start);
    expired_end
        .max(deleted_end)
        .filter(|&end| end > manifest.start_offset())
}

/// A leader's log, as local retention sees it.
pub(super) struct LocalLog {
    /// From the local start to the high watermark.
    pub(super) offsets: Range<Offset>,
    /// Bytes of the segments that end after the manifest.
    pub(super) uncopied_size: u64,
    /// A mirror's next leader compares the last batch with the source's.
    pub(super) keeps_last_batch: bool,
}

/// Returns the next local start, if it is higher. `limits` is `None` while uploads are paused, and
/// `now` while deletion by time is.
pub(super) fn next_local_start(
    confirmed: &Manifest,
    log: &LocalLog,
    limits: Option<Limits>,
    now: Option<Timestamp>,
) -> Option<Offset> {
    let Range { start, end } = log.offsets;
    let deleted_end = Some(confirmed.start_offset()).filter(|&it| it <= end);
    let releasable = start..end - Offset::from(log.keeps_last_batch);
    let released_end =
        limits.and_then(|it| confirmed.released_end(it, releasable, log.uncopied_size, now));
    let next = deleted_end.max(released_end).filter(|&it| it > start)?;
    assert!(next <= end, "uncommitted records stay");
    assert!(
        next <= confirmed.end_offset(),
        "records that the store lacks stay"
    );
    Some(next)
}

/// The newest manifest, as a new leader finds it.
pub(super) struct Inheritance {
    pub(super) stored: Manifest,
    /// The part that the log agrees with.
    pub(super) kept: Manifest,
    /// Tiering was switched off since, so the records below the local start are deleted.
    pub(super) was_disabled: bool,
    /// The stored segments are not kept, although the log has all of their records.
    pub(super) is_redundant: bool,
}

impl Inheritance {
    /// `is_foreign` says that the manifest is of an earlier generation.
    pub(super) fn new(
        stored: Manifest,
        is_foreign: bool,
        was_disabled: bool,
        log: &LogState,
    ) -> Inheritance {
        let mut kept = stored.clone();
        if is_foreign {
            // Another cluster's leader epochs mean nothing here.
            kept.epochs = Default::default();
        }
        kept.reconcile(log);
        assert!(stored.segments().starts_with(kept.segments()));
        Inheritance {
            stored,
            kept,
            was_disabled,
            is_redundant: false,
        }
    }

    /// Returns whether the leader may continue without an operator's choice.
    pub(super) fn is_agreed(&self, is_disputed: bool, is_purging: bool) -> bool {
        // With tiering off, the log may have moved past the offsets that it disagreed on.
        self.kept.segments().len() == self.stored.segments().len()
            && !(is_disputed && (is_purging || self.was_disabled))
    }

    /// Returns whether the first manifest would skip records that a copy of the cluster may have.
    /// That copy would adopt the manifest, and delete its local records too.
    pub(super) fn skips_records(&self, is_purging: bool, local_start: Offset) -> bool {
        is_purging
            || self.was_disabled
            || self.kept.start_offset() > self.stored.start_offset()
            || self.kept.end_offset() < local_start
    }

    /// Returns whether the stored start may delete local records while deletions are held.
    ///
    /// A backup may have new records where its original deleted others, and no segment is left to
    /// compare. If the log was never tiered, a copy may have deleted them without any hold.
    pub(super) fn trust_in_start(&self, is_held: bool, local_start: Offset) -> Trust {
        if !is_held || self.kept.start_offset() <= local_start {
            Trust::Full
        } else if self.kept.segments().is_empty() {
            Trust::None
        } else {
            Trust::IfMarked
        }
    }

    /// Keeps the whole local log, which is then uploaded again.
    pub(super) fn start_again(&mut self, local_start: Offset) {
        self.is_redundant = self.kept.segments() == self.stored.segments();
        self.kept = Manifest::empty(local_start);
    }

    /// Gives up what switching tiering off has deleted.
    pub(super) fn apply_switch(&mut self, is_purging: bool, log: &LogState) {
        if is_purging {
            self.kept = Manifest::empty(log.log_start_offset);
        } else if self.was_disabled {
            self.kept.raise_start(log.log_start_offset, &log.epochs);
        }
    }

    /// Returns whether the stored manifest goes into quarantine, which keeps its objects.
    pub(super) fn needs_quarantine(&self, is_purging: bool) -> bool {
        self.kept.end_offset() < self.stored.end_offset() && !is_purging
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Trust {
    Full,
    /// Only if the log has its [mark](super::mark).
    IfMarked,
    None,
}

/// What the store's latest term means for a leader.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Rival {
    None,
    /// The leader is deposed, or its metadata is a backup.
    LaterEpoch,
    /// The topic was restored elsewhere, or deleted.
    Final,
}

pub(super) fn rival(own: Term, latest: Term) -> Rival {
    if (latest.generation, latest.leader_epoch) <= (own.generation, own.leader_epoch) {
        Rival::None
    } else if latest.generation > own.generation || latest.leader_epoch == LeaderEpoch::MAX {
        Rival::Final
    } else {
        Rival::LaterEpoch
    }
}

/// Returns the segments of a stray manifest whose records `current` neither lists nor has deleted.
pub(super) fn unlisted<'a>(
    stray: &'a Manifest,
    current: &Manifest,
    is_in_gap: impl Fn(Offset) -> bool,
) -> impl Iterator<Item = &'a RemoteSegment> {
    stray.segments().iter().filter(move |it| {
        let last = it.end_offset - 1;
        let listed = current.segment_of(last).map(RemoteSegment::fingerprint);
        (last >= current.start_offset() || is_in_gap(last))
            && !it.is_placeholder()
            && listed != Some(it.fingerprint())
    })
}

/// Returns the mark of a log whose local start is the end of `segment`.
pub(super) fn mark_of(segment: &RemoteSegment) -> String {
    let [end_offset, size, max_timestamp] = segment.fingerprint();
    format!("{end_offset} {size} {max_timestamp}\n")
}

/// What a log knows of the records that the store had confirmed.
pub(super) struct Expectation<'a> {
    pub(super) mark: Option<&'a [u8]>,
    pub(super) local_start: Offset,
    pub(super) restored_end: Option<Offset>,
    /// The local start may have moved while tiering was off.
    pub(super) may_have_been_off: bool,
}

/// Where a new leader's manifest comes from.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Origin {
    /// The partition's directory, which also has the claim of its writer.
    Claimed,
    Unclaimed,
    /// The partition's directory has none. It may be borrowed.
    Elsewhere,
}

impl Expectation<'_> {
    /// Returns the offset that the store should reach and what it lacks, if the leader must wait.
    pub(super) fn fault(
        &self,
        stored: Option<&Manifest>,
        origin: Origin,
    ) -> Option<(Offset, String)> {
        // Stored segments stand in for a lost mark.
        let has_history =
            stored.is_some_and(|it| !it.segments().is_empty()) && !self.may_have_been_off;
        let end = if self.mark.is_some() || has_history {
            self.local_start
        } else {
            self.restored_end?.min(self.local_start)
        };
        let fault = match (stored, self.mark, origin) {
            (None, ..) | (_, Some(_), Origin::Elsewhere) => "it has no manifest".to_owned(),
            (_, Some(_), Origin::Unclaimed) => {
                "it lacks the claim of its newest manifest".to_owned()
            }
            (Some(stored), mark, _) => shortfall(stored, end, mark.unwrap_or_default())?,
        };
        Some((end, fault))
    }
}

/// Describes what a stored manifest lacks, for a log that expects records up to `end`.
fn shortfall(stored: &Manifest, end: Offset, mark: &[u8]) -> Option<String> {
    if stored.end_offset() < end {
        let from = stored.end_offset();
        return Some(format!(
            "it ends at offset {from}, but had confirmed offsets up to {end}"
        ));
    }
    let last = stored.segment_of(end - 1)?;
    let is_current = mark.starts_with(format!("{end} ").as_bytes());
    (is_current && mark != mark_of(last).as_bytes())
        .then(|| format!("its records before offset {end} are not those that it had confirmed"))
}

/// Returns whether two runs of batches have different records at some offset. Compaction, before or
/// after tiering, may have removed records from either.
pub(super) fn contradict(ours: &[u8], theirs: &[u8]) -> bool {
    let [ours, theirs] = [ours, theirs].map(|bytes| {
        let headers = BatchIter::new(bytes, CrcCheck::Skip).map(|it| *it.header());
        Vec::from_iter(headers.filter(|it| it.record_count > 0))
    });
    let differ = |a: &BatchHeader, b: &BatchHeader| {
        let is_comparable = (a.record_count, a.attributes) == (b.record_count, b.attributes);
        (a.base_offset, a.next_offset()) != (b.base_offset, b.next_offset())
            || (is_comparable && a.crc != b.crc)
    };
    ours.iter().any(|a| {
        let overlapping = theirs.get(theirs.partition_point(|b| b.next_offset() <= a.base_offset));
        overlapping.is_some_and(|b| b.base_offset < a.next_offset() && differ(a, b))
    })
}

#[cfg(test)]
mod tests;

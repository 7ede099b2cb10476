//! Gives a batch to a journal's rings.

use std::rc::Rc;

use bytes::Bytes;
use ringlog_base::metrics::ShardCounter;
use ringlog_formats::log_state::journal::Ring;

use super::backlog::BrokenJournal;
use super::coverage::Run;
use super::placement::Placement;
use super::rings::Journal;
use crate::log::LogError;
use crate::log::landmark::WritePath;
use crate::log::log::LogInner;
use crate::log::plan::{BACKLOG_SIZE_MAX, LARGE_SIZE_MIN, MEDIUM_SIZE_MIN};

/// The rings that are to take a batch, or have taken it.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(in crate::log) struct Rings {
    pub(in crate::log) has_cached: bool,
    pub(in crate::log) has_direct: bool,
}

impl Rings {
    /// Returns the one from which `acks=all` is acknowledged.
    pub(in crate::log) fn awaited(self) -> Ring {
        if self.has_direct {
            Ring::Direct
        } else {
            Ring::Cached
        }
    }

    /// Returns whether `acks=all` needs no segment write.
    pub(in crate::log) fn can_acknowledge(self, is_power_safe: bool) -> bool {
        self.has_direct || (self.has_cached && !is_power_safe)
    }
}

/// Offers a log's next batch, in two parts, to the `wanted` rings. Returns those that had space.
pub(in crate::log) fn record(
    journal: &Rc<Journal>,
    log: &Rc<LogInner>,
    placement: &mut Placement,
    batch: [&Bytes; 2],
    run: Run,
    wanted: Rings,
) -> Result<Rings, LogError> {
    let (directory, is_power_safe) = (&log.directory, log.flushes_before_ack());
    let size = batch[0].len() + batch[1].len();
    let has_cached = wanted.has_cached && journal.store(directory, log.key(), batch)?;
    let is_hurried = (wanted.has_cached && !has_cached) || !journal.has_cached_ring();
    let has_direct = wanted.has_direct && journal.stage(log, batch, run, is_hurried);
    let taken = Rings {
        has_cached,
        has_direct,
    };
    let is_paced = size >= LARGE_SIZE_MIN || (placement.is_bulk && size >= MEDIUM_SIZE_MIN);
    if has_cached && !is_power_safe && is_paced && journal.pacing.applies(directory) {
        journal.pacing.hold(log, run);
        journal.gathering.fell_behind();
    } else if has_cached {
        placement.written.add(run);
    }
    if has_cached || has_direct {
        directory.landmarks().count_path(|| match size {
            _ if !has_direct => WritePath::CachedRing,
            _ if is_power_safe && run.to - placement.durable.bytes > BACKLOG_SIZE_MAX => {
                WritePath::BulkInDirectRing
            }
            ..MEDIUM_SIZE_MIN => WritePath::SmallInDirectRing,
            MEDIUM_SIZE_MIN..LARGE_SIZE_MIN => WritePath::MediumInDirectRing,
            LARGE_SIZE_MIN.. => WritePath::LargeInDirectRing,
        });
        let needs_flush =
            is_power_safe && !directory.breaks_journal(BrokenJournal::ReleasesUnflushed);
        if !is_power_safe {
            journal.gathering.appended(size as u64);
        }
        journal.enlist(log, &mut placement.membership, run.to, needs_flush);
        if !batch[1].is_empty() {
            journal.pin_request(directory.tail_budget());
        }
    }
    let metrics = directory.metrics();
    if taken.can_acknowledge(is_power_safe) {
        metrics.count(ShardCounter::JournalBytes, size as u64);
    } else if wanted.can_acknowledge(is_power_safe) {
        metrics.count(ShardCounter::JournalOverflowBytes, size as u64);
    }
    Ok(taken)
}

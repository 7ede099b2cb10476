//! Gives a batch to a journal's rings.

use std::rc::Rc;

use bytes::Bytes;
use ringlog_log_state::journal::Ring;

use super::backlog::BrokenJournal;
use super::rings::Journal;
use crate::log::LogError;
use crate::log::coverage_point::WritePath;
use crate::log::log::LogInner;
use crate::log::schedule::{Run, Safety};

impl Journal {
    /// Offers a batch, in two parts, to a ring. Returns whether that had space.
    pub(in crate::log) fn record(
        self: &Rc<Self>,
        log: &Rc<LogInner>,
        ring: Ring,
        batch: [&Bytes; 2],
        run: Run,
    ) -> Result<bool, LogError> {
        let had_space = match ring {
            Ring::Cached => self.store(log.key(), batch)?,
            Ring::Direct => self.stage(log, batch, run),
        };
        if !had_space {
            return Ok(false);
        }
        if ring == Ring::Cached {
            log.schedule(|it| it.journaled(run, Safety::Kill));
        }
        (self.directory.coverage())
            .count_path(|| WritePath::in_ring(ring, run.to.bytes - run.from));
        let needs_flush =
            log.flushes_before_ack() && !self.journals.breaks(BrokenJournal::ReleasesUnflushed);
        self.enlist(log, run.to.bytes, needs_flush);
        if !batch[1].is_empty() {
            self.pin_request();
        }
        Ok(true)
    }
}

impl LogInner {
    /// Returns whether the log's small appends go to a journal, if the directory has one. The
    /// metadata log needs its segments for rule 8, and a moving log's copy shares its source's key.
    pub(in crate::log) fn can_use_journal(&self) -> bool {
        !self.config.borrow().waits_for_each_batch
            && !self.is_future()
            && !self.directory.journaling().is_abandoned.get()
    }
}

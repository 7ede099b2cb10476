//! Slows kill-safe bulk to the disk's pace before it fills the cached ring.
//!
//! A batch that finds the ring full waits for the shard's whole backlog. So while logs wait for the
//! write window, bulk is acknowledged only as fast as segment writes start.
//!
//! **Invariant:** a held batch is in the ring already, so pacing changes no guarantee.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::{Rc, Weak};

use ringlog_base::metrics::ShardCounter;

use super::coverage::Run;
use super::placement;
use crate::log::LogDirectory;
use crate::log::log::LogInner;

#[derive(Default)]
pub(in crate::log) struct Pacing {
    /// In the order of their arrival. The first is only in the ring, whose size thus bounds them.
    held: RefCell<VecDeque<(Weak<LogInner>, Run)>>,
    /// The submitted bytes for which no batch was acknowledged yet.
    credit: Cell<u64>,
}

impl Pacing {
    /// Returns whether kill-safe bulk must wait for its turn.
    pub(super) fn applies(&self, directory: &LogDirectory) -> bool {
        directory.paces_kill_safe_logs()
            && (directory.write_window().is_wanted() || !self.held.borrow().is_empty())
    }

    pub(in crate::log) fn hold(&self, log: &Rc<LogInner>, run: Run) {
        let metrics = log.directory.metrics();
        metrics.count(ShardCounter::JournalPacedBytes, run.to - run.from);
        self.held.borrow_mut().push_back((Rc::downgrade(log), run));
    }

    /// Lets acknowledgements proceed an eighth slower than writes, so that the backlog shrinks.
    pub(in crate::log) fn submitted(&self, size: u64) {
        self.credit.update(|it| it + size - size / 8);
    }

    /// Acknowledges the batches whose turn it is: all of them unless the disk is behind.
    pub(in crate::log) fn acknowledge(&self, directory: &LogDirectory) {
        let is_behind = directory.write_window().is_wanted();
        while let Some((log, run)) = self.next(is_behind) {
            if !directory.has_failed() {
                placement::add_written(&log, run);
            }
        }
    }

    fn next(&self, is_behind: bool) -> Option<(Rc<LogInner>, Run)> {
        let mut held = self.held.borrow_mut();
        while let Some((log, run)) = held.front().map(|it| (it.0.upgrade(), it.1)) {
            // A batch in its segment is acknowledged, and its log may have left this shard.
            let waiting = log.filter(|it| run.to > it.core.borrow().written_bytes);
            if waiting.is_some() && is_behind {
                self.credit
                    .set(self.credit.get().checked_sub(run.to - run.from)?);
            }
            held.pop_front();
            if let Some(log) = waiting {
                return Some((log, run));
            }
        }
        self.credit.set(0);
        None
    }

    #[cfg(test)]
    pub(in crate::log) fn held_count(&self) -> usize {
        self.held.borrow().len()
    }
}

//! Slows kill-safe bulk to the disk's pace before it fills the cached ring.
//!
//! A batch that finds the ring full waits for the shard's whole backlog. So while logs wait for the
//! write window, large batches are acknowledged only as fast as segment writes start.
//!
//! **Invariant:** a held batch is in the ring already, so pacing changes no guarantee.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::{Rc, Weak};

use ringlog_base::metrics::ShardCounter;

use super::coverage::Run;
use super::placement;
use super::routing::LARGE_SIZE_MIN;
use crate::log::LogDirectory;
use crate::log::log::LogInner;

#[derive(Default)]
pub(in crate::log) struct Pacing {
    /// In the order of their arrival. The ring's size bounds them.
    held: RefCell<VecDeque<(Weak<LogInner>, Run)>>,
    /// The submitted bytes for which no batch was acknowledged yet.
    credit: Cell<u64>,
}

impl Pacing {
    /// Returns whether a kill-safe batch of `size` bytes must wait for its turn.
    pub(super) fn applies(&self, directory: &LogDirectory, size: usize) -> bool {
        size >= LARGE_SIZE_MIN
            && !directory.journals().is_unpaced
            && (directory.write_window().is_wanted() || !self.held.borrow().is_empty())
    }

    pub(super) fn hold(&self, log: &Rc<LogInner>, run: Run) {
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
            let Some(log) = log.upgrade().filter(|_| !directory.has_failed()) else {
                continue;
            };
            let mut core = log.core.borrow_mut();
            // Once its segment has the batch, the log may have left this shard.
            if run.to > core.written_bytes && core.placement.written.add(run) {
                directory.unwritten().update(&mut core);
                drop(core);
                placement::acknowledge(&log);
            }
        }
    }

    fn next(&self, is_behind: bool) -> Option<(Weak<LogInner>, Run)> {
        let mut held = self.held.borrow_mut();
        let Some(size) = held.front().map(|(_, run)| run.to - run.from) else {
            self.credit.set(0);
            return None;
        };
        if is_behind {
            self.credit.set(self.credit.get().checked_sub(size)?);
        }
        held.pop_front()
    }
}

//! Measures the free space of a log directory for its [`SpaceBudget`], and keeps its reserve file.
//!
//! The budget protects the reserve from the broker's own writes. The reserve file protects part of
//! it from other programs: the file holds allocated blocks, and is removed when an operation fails
//! for lack of space (`space_wait`).

use std::io::ErrorKind;
use std::rc::Rc;
use std::time::Duration;

use futures_lite::future;
use ringlog_protocol::types::Monotonic;

use super::space_budget::{ShardSpace, SpaceBudget, SpaceLevel};
use crate::log::LogError;
use crate::log::directory_io::DirectoryIo;

/// Name of the reserve file in a log directory.
pub const RESERVE_FILE: &str = ".ringlog-reserve";

/// Free space is measured before writes at this rate (bytes per millisecond) could use up the
/// headroom, within the bounds that follow.
const WRITE_RATE_MAX: u64 = 16 << 20;
const INTERVAL_MIN: Duration = Duration::from_millis(100);
const INTERVAL_MAX: Duration = Duration::from_secs(1);

/// A directory that keeps filling up is logged at most this often.
const LOG_INTERVAL_MIN: Duration = Duration::from_secs(60);

/// The free space of a log directory, as one shard sees it.
pub struct DirectorySpace {
    directory: Rc<DirectoryIo>,
    share: ShardSpace,
}

impl DirectorySpace {
    pub(in crate::log) fn new(directory: Rc<DirectoryIo>, budget: SpaceBudget) -> DirectorySpace {
        let share = ShardSpace::new(budget);
        DirectorySpace { directory, share }
    }

    pub(in crate::log) fn directory(&self) -> &Rc<DirectoryIo> {
        &self.directory
    }

    /// Returns this shard's share of the budget.
    pub(in crate::log) fn share(&self) -> &ShardSpace {
        &self.share
    }

    pub fn budget(&self) -> &SpaceBudget {
        &self.share.budget
    }

    /// Returns whether space is low or has run out.
    pub fn is_low(&self) -> bool {
        self.budget().level() != SpaceLevel::Plenty
    }

    /// Returns whether the directory rejects records until space is freed.
    pub fn is_at_reserve(&self) -> bool {
        self.budget().level() == SpaceLevel::Full
    }

    /// Creates the reserve file and starts measuring free space. One shard calls it, once.
    pub async fn start_monitor(self: &Rc<Self>) {
        self.budget().set_monitored();
        self.measure_space().await;
        self.directory
            .reactor()
            .spawn(run(Rc::clone(self)))
            .detach();
    }

    /// Updates the budget. Returns the free bytes, and whether the directory was full since the
    /// last measurement.
    async fn measure_space(&self) -> Option<(u64, bool)> {
        let budget = self.budget();
        let mut was_full = false;
        let mut may_allocate = true;
        loop {
            let settled = budget.settled();
            let Ok(space) = self.directory.current_space(self.directory.disk()).await else {
                budget.forget_measurement();
                return None;
            };
            was_full |= budget.update(settled, space.free_bytes) == SpaceLevel::Full;
            // Half of the reserve stays free beside the file.
            let needed = budget.reserve_file_size() + budget.reserve() / 2;
            let can_allocate = space.free_bytes >= needed && !budget.has_waiters();
            if !(may_allocate && can_allocate && budget.needs_reserve_file()) {
                return Some((space.free_bytes, was_full));
            }
            may_allocate = false;
            self.create_reserve_file().await;
        }
    }

    async fn create_reserve_file(&self) {
        if self.directory.is_stopped() {
            return;
        }
        let (budget, path) = (self.budget(), self.directory.path().join(RESERVE_FILE));
        budget.set_needs_reserve_file(false);
        let size = budget.reserve_file_size();
        // Other directories on this file system must count the file before they measure again.
        self.share.charge(size);
        let allocated = self.directory.disk().allocate(&path, size).await;
        self.share.settle(size);
        let Err(error) = allocated else {
            return;
        };
        // Frees the blocks allocated before the failure. The file may not exist.
        let _ = self.directory.disk().remove_file(&path).await;
        match error.kind() {
            ErrorKind::StorageFull | ErrorKind::QuotaExceeded => {
                budget.set_needs_reserve_file(true);
            }
            _ => logging::warn!(path = %path.display(), %error,
                "failed to create the reserve file; if another program fills this disk, deleting \
                 topics or records may block until you free some space"),
        }
    }

    /// Removes the reserve file, if it exists, and makes its blocks available.
    pub(in crate::log) async fn release_reserve_file(&self) {
        let disk = self.directory.disk();
        let removed = disk.remove_file(&self.directory.path().join(RESERVE_FILE));
        let is_removed = removed.await.is_ok();
        self.budget().set_needs_reserve_file(true);
        if is_removed {
            self.commit_freed_space(self.directory.path()).await;
        }
    }

    /// Syncs a directory from which files were removed: a journaling file system reuses their
    /// blocks only after the removal is committed.
    pub(in crate::log) async fn commit_freed_space(&self, path: &std::path::Path) {
        match self.directory.disk().sync_dir(path).await {
            // A partition's directory was renamed for deletion.
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            Err(error) => self.directory.fail_if_flush(&LogError::flush(path, error)),
            Ok(()) => {}
        }
    }
}

/// Waits for the longest interval, unless space is low or more than `claimed` bytes are claimed.
/// Other programs can fill the disk of an idle directory too.
async fn until_next_measurement(space: &DirectorySpace, claimed: u64) {
    let (reactor, budget) = (space.directory.reactor(), space.budget());
    let in_use = async {
        future::or(budget.until_claimed_above(claimed), budget.until_low()).await;
        let interval = Duration::from_millis(budget.headroom() / WRITE_RATE_MAX);
        reactor
            .sleep(interval.clamp(INTERVAL_MIN, INTERVAL_MAX))
            .await;
    };
    reactor
        .timeout(reactor.until_multiple_of(INTERVAL_MAX), in_use)
        .await;
}

/// Measures until the directory stops or fails, and logs when it fills up and when it recovers.
async fn run(space: Rc<DirectorySpace>) {
    let (reactor, budget) = (space.directory.reactor(), space.budget());
    let path = space.directory.path().display();
    let mut logged_at: Option<Monotonic> = None;
    let mut is_logged_as_full = false;
    let mut claimed = 0;
    loop {
        until_next_measurement(&space, claimed).await;
        claimed = budget.claimed();
        if space.directory.is_stopped() {
            return;
        }
        let Some((free_bytes, was_full)) = space.measure_space().await else {
            continue;
        };
        let now = reactor.now();
        let may_log = logged_at.is_none_or(|at| now.since(at) >= LOG_INTERVAL_MIN);
        if was_full && !is_logged_as_full && may_log {
            (logged_at, is_logged_as_full) = (Some(now), true);
            logging::error!(directory = %path, free_bytes, reserve_bytes = budget.reserve(),
                "the log directory is full and rejects produce requests; they resume when free \
                 space is back above log.disk.reserve.bytes. Delete topics or records, shorten \
                 retention, or add disk space");
        }
        if is_logged_as_full && budget.level() != SpaceLevel::Full {
            is_logged_as_full = false;
            logging::info!(directory = %path, free_bytes,
                "the log directory has free space again and accepts produce requests");
        }
    }
}

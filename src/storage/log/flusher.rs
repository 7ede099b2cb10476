//! Flushes of the device of a log directory, and the limit on syncs of single files (rule 5).

pub(super) mod flush_file;
pub(super) mod measure;

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use ringlog_config::IoBudgets;
use ringlog_io::{Caveat, DeviceFlush, Semaphore};
use ringlog_protocol::types::Monotonic;

use crate::log::directory_io::DirectoryIo;
use crate::log::space::space_monitor::DirectorySpace;
use crate::log::{LogError, SharedDisk, StatedLimits};
use flush_file::{FLUSH_FILE_AGE_MAX, examine_disk, flush_file_path, make_device_flush};

/// Syncs of single files in flight at most, per directory and shard. Each takes a kernel worker, or
/// waits for one.
const FILE_SYNCS_IN_FLIGHT_MAX: usize = 64;

/// One shard's syncs and flushes in one log directory.
pub struct Flusher {
    directory: Rc<DirectoryIo>,
    space: Rc<DirectorySpace>,
    caveats: Vec<Caveat>,
    device_flush: RefCell<DeviceFlush>,
    /// When the flush file was created, or when that last failed.
    flush_file_made_at: Cell<Monotonic>,
    /// Written by logs that do not wait for flushes, since the last flush of the device.
    cached_bytes: Cell<u64>,
    /// `shard.flush.step.bytes`, if it is set.
    step_size: Cell<Option<u64>>,
    allows_dsync: Cell<bool>,
    file_syncs: Semaphore,
    /// Held during a flush of the device.
    flushing: Semaphore,
    /// The numbers of the last such flush that has begun, and of the last that has succeeded.
    begun_number: Cell<u64>,
    flushed_number: Cell<u64>,
}

impl Flusher {
    /// Creates the flush file. With `stated_limits`, also measures a disk that has no sizes yet.
    pub(super) async fn open(
        space: &Rc<DirectorySpace>,
        disk: &SharedDisk,
        stated_limits: Option<StatedLimits>,
    ) -> Result<Flusher, LogError> {
        let directory = space.directory();
        let device_flush = examine_disk(directory, disk, stated_limits).await?;
        let caveats = directory
            .disk()
            .caveats(directory.path(), directory.facts())
            .await;
        Ok(Flusher {
            directory: Rc::clone(directory),
            space: Rc::clone(space),
            caveats: caveats.map_err(|error| LogError::io(directory.path(), error))?,
            device_flush: RefCell::new(device_flush),
            flush_file_made_at: Cell::new(directory.reactor().now()),
            cached_bytes: Cell::new(0),
            step_size: Cell::new(None),
            allows_dsync: Cell::new(true),
            file_syncs: Semaphore::new(FILE_SYNCS_IN_FLIGHT_MAX),
            flushing: Semaphore::new(1),
            begun_number: Cell::new(0),
            flushed_number: Cell::new(0),
        })
    }

    /// Returns the limit on syncs of single files in flight.
    pub(super) fn file_syncs(&self) -> &Semaphore {
        &self.file_syncs
    }

    pub fn caveats(&self) -> &[Caveat] {
        &self.caveats
    }

    /// Returns whether one flush of the device may replace the syncs of many files (rule 5).
    pub(super) fn flushes_by_device(&self) -> bool {
        self.caveats().iter().all(|it| it.allows_shared_flush())
    }

    pub(super) fn device_flush(&self) -> DeviceFlush {
        self.device_flush.borrow().clone()
    }

    pub(super) fn until_renewal(&self) -> Duration {
        (self.flush_file_made_at.get() + FLUSH_FILE_AGE_MAX).since(self.directory.reactor().now())
    }

    /// Recreates the flush file if it is older than [`FLUSH_FILE_AGE_MAX`].
    pub(super) async fn renew(&self) {
        let (now, made_at) = (self.directory.reactor().now(), &self.flush_file_made_at);
        if now.since(made_at.get()) < FLUSH_FILE_AGE_MAX {
            return;
        }
        made_at.set(now);
        let path = flush_file_path(&self.directory);
        match make_device_flush(self.directory.disk(), &path).await {
            Ok(made) => drop(self.device_flush.replace(made)),
            Err(error) => {
                self.directory.fail_if_flush(&error);
                logging::warn!(%error, "failed to recreate the flush file; using the old one");
            }
        }
    }

    pub fn configure(&self, budgets: &IoBudgets) {
        let step_size = (budgets.is_flush_step_set).then_some(budgets.flush_step as u64);
        self.step_size.set(step_size);
        self.allows_dsync.set(budgets.allows_dsync);
    }

    /// Returns whether writes into allocated blocks may use `RWF_DSYNC` now.
    pub(super) fn is_dsync_enabled(&self) -> bool {
        self.allows_dsync.get() && !self.space.is_low()
    }

    /// Counts `size` more bytes in the device's cache for which no flush is due, and flushes them
    /// in steps. Otherwise the next required flush would persist them all, and delay every write.
    pub(super) fn add_cached(self: &Rc<Self>, size: u64, default_step_size: u64) {
        self.cached_bytes.update(|it| it + size);
        if self.cached_bytes.get() >= self.step_size.get().unwrap_or(default_step_size) {
            self.cached_bytes.set(0);
            let flusher = Rc::clone(self);
            let flushing = async move { flusher.flush_device().await };
            self.directory.reactor().spawn(flushing).detach();
        }
    }

    /// Waits for a flush of the device that begins after this call. Callers that wait for the same
    /// running flush share the next one. A failure fails the directory.
    pub(super) async fn flush_device(&self) -> Result<(), LogError> {
        let last_number = self.begun_number.get();
        let _permit = self.flushing.acquire(1).await;
        if self.flushed_number.get() > last_number {
            return Ok(());
        }
        self.directory.check_runs()?;
        self.begun_number.update(|it| it + 1);
        self.cached_bytes.set(0);
        let flushed = self.device_flush().flush().await;
        let flushed = flushed.map_err(|error| LogError::flush(self.directory.path(), error));
        flushed.inspect_err(|error| self.directory.fail(error))?;
        self.flushed_number.set(self.begun_number.get());
        Ok(())
    }
}

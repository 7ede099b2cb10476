//! A log directory's verification pass, and its copy in the `ringlog-verification` file.
//!
//! The file is only a hint. It affects one pass, and the next one covers all sealed segments.

use std::cell::{Cell, Ref, RefCell};
use std::io::ErrorKind;
use std::rc::Rc;
use std::time::Duration;

use ringlog_io::{Notify, Semaphore};
use ringlog_log_state::{UnverifiedRange, VERIFICATION_FILE, VerificationProgress};
use ringlog_protocol::types::DirectoryId;
use ringlog_storage::log::{LogDirectory, LogError};

use super::pass::{Clocks, Pass, Uptime};
use super::uptime;
use crate::shard::kernel::core::Core;

/// A change is saved after a tenth of `log.verify.interval.ms`, within these bounds.
const SAVE_DELAY_MIN: Duration = Duration::from_secs(1);
const SAVE_DELAY_MAX: Duration = Duration::from_secs(60);

/// Enough for 800,000 logs.
const FILE_SIZE_MAX: usize = 64 << 20;

/// Lives on shard 0.
pub(super) struct Progress {
    directory_id: DirectoryId,
    directory: LogDirectory,
    pass: RefCell<Pass>,
    /// A directory that has never had a sealed segment needs no file.
    needs_file: Cell<bool>,
    is_unsaved: Cell<bool>,
    changed: Notify,
    /// Two writes would share a temporary file.
    saving: Semaphore,
    /// The last write failed, which was logged.
    is_failing: Cell<bool>,
}

fn clocks(core: &Core) -> Clocks {
    Clocks {
        uptime: uptime(core),
        wall_clock: core.reactor.wall_clock(),
    }
}

impl Progress {
    pub(super) fn new(directory_id: DirectoryId, directory: LogDirectory, now: Uptime) -> Progress {
        Progress {
            directory_id,
            directory,
            pass: RefCell::new(Pass::new(now)),
            needs_file: Cell::new(false),
            is_unsaved: Cell::new(false),
            changed: Notify::new(),
            saving: Semaphore::new(1),
            is_failing: Cell::new(false),
        }
    }

    pub(super) fn is_running(&self, core: &Core) -> bool {
        !core.is_closing() && !core.has_ended() && !self.directory.has_failed()
    }

    pub(super) fn pass(&self) -> Ref<'_, Pass> {
        self.pass.borrow()
    }

    /// Returns the log that is being verified.
    pub(super) fn current(&self) -> Option<UnverifiedRange> {
        self.pass().current().cloned()
    }

    pub(super) fn update(&self, change: impl FnOnce(&mut Pass)) {
        change(&mut self.pass.borrow_mut());
        if self.needs_file.get() || self.pass().current().is_some() {
            self.mark_changed();
        }
    }

    pub(super) fn mark_changed(&self) {
        self.needs_file.set(true);
        if !self.is_unsaved.replace(true) {
            self.changed.notify_all();
        }
    }

    /// Continues from the file, and returns whether there is a usable one.
    pub(super) async fn load(&self, core: &Core) -> bool {
        let path = self.directory.path().join(VERIFICATION_FILE);
        let fault = match self.directory.disk().read_file(&path, FILE_SIZE_MAX).await {
            Ok(bytes) => match VerificationProgress::decode(&String::from_utf8_lossy(&bytes)) {
                Ok(stored) if stored.directory_id == self.directory_id => {
                    self.pass.replace(Pass::from_stored(stored, clocks(core)));
                    self.needs_file.set(true);
                    return true;
                }
                Ok(_) => "the file belongs to another log directory".to_owned(),
                Err(error) => error.to_string(),
            },
            Err(error) if error.kind() == ErrorKind::NotFound => return false,
            Err(error) => error.to_string(),
        };
        logging::warn!(path = %path.display(), fault,
            "ignoring the saved progress of background verification; it starts a new pass");
        self.mark_changed();
        false
    }

    /// Saves changes until the broker stops. It has no timer while nothing changes.
    pub(super) async fn save_periodically(self: Rc<Self>, core: Rc<Core>) {
        let delay = (core.config.log_verify_interval / 10).clamp(SAVE_DELAY_MIN, SAVE_DELAY_MAX);
        loop {
            if !self.is_unsaved.get() {
                self.changed.notified().await;
            }
            core.reactor.sleep(delay).await;
            if !self.is_running(&core) || self.save(&core).await.is_err() {
                return;
            }
        }
    }

    /// Writes the file if it is outdated. Fails only if the directory has failed, as after a failed
    /// flush. After any other error, the next call tries again.
    pub(super) async fn save(&self, core: &Core) -> Result<(), LogError> {
        let _saving = self.saving.acquire(1).await;
        if self.directory.has_failed() || !self.is_unsaved.take() {
            return Ok(());
        }
        let stored = self.pass().to_stored(self.directory_id, clocks(core));
        let Err(error) = self.write(stored.encode()).await else {
            self.is_failing.set(false);
            return Ok(());
        };
        if self.directory.has_failed() {
            return Err(error);
        }
        self.is_unsaved.set(true);
        if !self.is_failing.replace(true) {
            logging::warn!(%error,
                "failed to save the progress of background verification; it continues, but a \
                 restart will repeat some of it");
        }
        Ok(())
    }

    async fn write(&self, text: String) -> Result<(), LogError> {
        // Nothing may be written to the mount point of a disk that has been unmounted.
        self.directory.current_space(self.directory.disk()).await?;
        self.directory.replace_file(VERIFICATION_FILE, text).await
    }
}

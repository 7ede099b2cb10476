//! Removes unused files in the background: one at a time, and large ones in steps.
//!
//! Freeing blocks causes disk traffic. On a file system mounted with `discard`, removing a 1 GiB
//! segment at once delayed flushes by up to 480 ms, with a 99.9th percentile of 110 to 210 ms. That
//! percentile was 35 ms with steps of 16 MiB and pauses, and 5 ms with steps of 1 MiB (measured).
//!
//! # Non-obvious
//! - After a restart, pending removals are found by their names (`.deleted`, `-delete`) and
//!   completed.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::Duration;

use ringlog_io::{File, Notify, OpenOptions};
use ringlog_protocol::metrics::{Counter, Work};
use ringlog_protocol::types::Monotonic;

use super::removal_pace::{Pace, STEP_SIZE_MIN};
use crate::log::directory_io::DirectoryIo;
use crate::log::segment::Segment;
use crate::log::space::space_monitor::DirectorySpace;
use crate::log::{BrokenRule, LogError};

/// How much longer a file stays for a response that has yet to send part of it.
const SEND_WAIT_MAX: Duration = Duration::from_secs(5);

/// How often such a file is checked.
const SEND_CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// Files that are unlinked in one call: those of a few segments.
const REMOVED_TOGETHER_MAX: usize = 16;

/// The files or directory to remove.
pub(super) enum Target {
    /// Files with their sizes.
    Files(Vec<(PathBuf, u64)>),
    Directory {
        path: PathBuf,
        /// The rename is durable. Otherwise a power loss may restore the old name, and the log
        /// would lack the files removed by then.
        is_moved_durably: bool,
    },
}

struct Removal<S = Rc<Segment>> {
    target: Target,
    /// Segments that may still have readers. A file is not shrunk while it is being read.
    segments: Vec<S>,
    /// From then on, responses that still need its files fail.
    deadline: Monotonic,
}

impl<S> Removal<S> {
    /// Converts the references to segments.
    fn map<T>(self, to_segment: impl FnMut(S) -> T) -> Removal<T> {
        Removal {
            target: self.target,
            segments: self.segments.into_iter().map(to_segment).collect(),
            deadline: self.deadline,
        }
    }
}

/// The pending removals of a log between two shards. They follow it, because its shard must cancel
/// them before their names are used again.
pub(super) struct DetachedRemovals(Vec<(Monotonic, Removal<usize>)>);

impl DetachedRemovals {
    /// Takes the removals of the log in `path`. `index_of` replaces the references to segments.
    pub(super) fn take(
        removals: &Removals,
        path: &Path,
        mut index_of: impl FnMut(&Rc<Segment>) -> usize,
    ) -> Self {
        let mut due = removals.due.borrow_mut();
        let own = due.extract_if(.., |_, it| it.log_path() == Some(path));
        let own = own.map(|((at, _), removal)| (at, removal.map(|it| index_of(&it))));
        DetachedRemovals(own.collect())
    }

    pub(super) fn attach(self, removals: &Removals, segments: &[Rc<Segment>]) {
        for (at, removal) in self.0 {
            let removal = removal.map(|it| Rc::clone(&segments[it]));
            removals.schedule(at, removal);
        }
    }
}

impl Removal {
    /// Returns the directory of the log whose files it removes.
    fn log_path(&self) -> Option<&Path> {
        match &self.target {
            Target::Files(files) => files.first()?.0.parent(),
            Target::Directory { .. } => None,
        }
    }

    /// Returns the size of its files. That of a directory is not known.
    fn size(&self) -> u64 {
        match &self.target {
            Target::Files(files) => files.iter().map(|(_, size)| size).sum(),
            Target::Directory { .. } => 0,
        }
    }

    fn is_being_sent(&self) -> bool {
        let mut segments = self.segments.iter();
        segments.any(|segment| segment.is_being_sent())
    }
}

/// A directory's pending removals, by due time.
pub struct Removals {
    directory: Rc<DirectoryIo>,
    space: Rc<DirectorySpace>,
    delete_delay: Cell<Duration>,
    changed: Notify,
    due: RefCell<BTreeMap<(Monotonic, u64), Removal>>,
    next_number: Cell<u64>,
    running_in: RefCell<Option<PathBuf>>,
    pace: Cell<Pace>,
}

impl Removals {
    pub(super) fn new(space: &Rc<DirectorySpace>, delete_delay: Duration) -> Removals {
        Removals {
            directory: Rc::clone(space.directory()),
            space: Rc::clone(space),
            delete_delay: Cell::new(delete_delay),
            changed: Notify::new(),
            due: RefCell::default(),
            next_number: Cell::new(0),
            running_in: RefCell::default(),
            pace: Cell::default(),
        }
    }

    /// Sets the most that one step frees of a deleted file.
    pub fn limit_steps(&self, size_max: u64) {
        self.pace.set(Pace::up_to(size_max));
    }

    /// Lets the task see that the directory has stopped or failed.
    pub(super) fn wake_task(&self) {
        self.changed.notify_all();
    }

    /// Sets how long the directories of logs that are deleted from now on are kept.
    pub fn set_delete_delay(&self, delay: Duration) {
        self.delete_delay.set(delay);
    }

    pub(super) fn delete_delay(&self) -> Duration {
        self.delete_delay.get()
    }

    /// Removes, in the background, a directory that an earlier process marked as deleted. That
    /// process may have been killed before the rename was durable.
    pub fn remove_leftover(&self, directory: PathBuf) {
        let target = Target::Directory {
            path: directory,
            is_moved_durably: false,
        };
        self.remove_later(Duration::ZERO, target, Vec::new());
    }

    /// Removes files or a directory after a delay, once `segments` have no readers.
    pub(super) fn remove_later(&self, delay: Duration, target: Target, segments: Vec<Rc<Segment>>) {
        let at = self.directory.reactor().now() + delay;
        let removal = Removal {
            target,
            segments,
            deadline: at + SEND_WAIT_MAX,
        };
        self.schedule(at, removal);
    }

    pub(super) fn is_running_in(&self, log_path: &Path) -> bool {
        self.running_in.borrow().as_deref() == Some(log_path)
    }

    fn schedule(&self, at: Monotonic, removal: Removal) {
        let number = self.next_number.get();
        self.next_number.set(number + 1);
        self.due.borrow_mut().insert((at, number), removal);
        self.changed.notify_all();
    }

    /// Cancels the pending removals of files below `path`, which is being moved away. Another
    /// directory may take its name.
    pub(super) fn forget_below(&self, path: &Path) {
        self.due
            .borrow_mut()
            .retain(|_, removal| match &mut removal.target {
                Target::Files(files) => {
                    files.retain(|(file, _)| !file.starts_with(path));
                    !files.is_empty()
                }
                Target::Directory { .. } => true,
            });
    }

    /// Adapts the pace to a removal that has freed `size` bytes between two times.
    fn record_removal(&self, size: u64, began: Monotonic, ended: Monotonic) {
        let due = self.due.borrow();
        let arrived = due
            .range((began, u64::MAX)..=(ended, u64::MAX))
            .map(|(_, it)| it.size());
        let has_backlog = self.next_due().is_some_and(|at| at <= ended);
        self.pace
            .set(self.pace.get().after(size, arrived.sum(), has_backlog));
    }

    fn next_due(&self) -> Option<Monotonic> {
        let due = self.due.borrow();
        due.first_key_value().map(|((at, _), _)| *at)
    }

    /// Runs the removals until the directory stops or is lost.
    pub(super) async fn run(&self) {
        let reactor = self.directory.reactor();
        while !self.directory.removes_nothing() {
            let changed = self.changed.notified();
            let now = reactor.now();
            match self.next_due() {
                None => changed.await,
                Some(at) if at > now && !self.space.is_low() => {
                    let low = self.space.budget().until_low();
                    reactor
                        .timeout(at - now, futures_lite::future::or(changed, low))
                        .await;
                }
                Some(_) => {
                    let next = self.due.borrow_mut().pop_first();
                    let (_, removal) = next.expect("something is due");
                    let may_wait = now < removal.deadline && !self.space.is_low();
                    if may_wait && removal.is_being_sent() {
                        self.schedule(now + SEND_CHECK_INTERVAL, removal);
                    } else {
                        self.running_in
                            .replace(removal.log_path().map(Path::to_owned));
                        let size = removal.size();
                        self.remove(removal).await;
                        self.record_removal(size, now, reactor.now());
                        self.running_in.take();
                    }
                }
            }
        }
    }

    async fn remove(&self, removal: Removal) {
        for segment in &removal.segments {
            if !self.directory.breaks(BrokenRule::RecyclesWhileRead) {
                segment.unread().await;
            }
            segment.revoke_reads().await;
        }
        let disk = self.directory.disk();
        let (files, path) = match removal.target {
            Target::Files(files) => (files, None),
            Target::Directory {
                path,
                is_moved_durably,
            } => {
                if !is_moved_durably && let Err(error) = disk.sync_dir(self.directory.path()).await
                {
                    self.directory
                        .fail(&LogError::flush(self.directory.path(), error));
                    return;
                }
                let entries = disk.list_dir(&path).await.unwrap_or_default();
                let files = entries.into_iter().filter(|entry| !entry.is_dir);
                let files = files.map(|entry| (path.join(&entry.name), entry.size));
                (files.collect(), Some(path))
            }
        };
        for some in files.chunks(REMOVED_TOGETHER_MAX) {
            if self.directory.removes_nothing() {
                return;
            }
            let removing = self.remove_files(some);
            self.directory.working(Work::Deletion, removing).await;
        }
        if let Some(path) = &path
            && let Err(error) = disk.remove_dir_all(path).await
            && error.kind() != ErrorKind::NotFound
        {
            logging::warn!(path = %path.display(), %error,
                "failed to remove a deleted log's directory; the next startup will retry");
        }
        let removed = path.as_ref().or(files.first().map(|(file, _)| file));
        if let Some(parent) = removed.and_then(|removed| removed.parent())
            && self.space.is_low()
            && !self.directory.removes_nothing()
        {
            self.space.commit_freed_space(parent).await;
        }
    }

    /// Truncates a file in steps, until at most one step remains.
    async fn shrink(&self, file: &File) -> std::io::Result<()> {
        let reactor = self.directory.reactor();
        let mut left = file.size();
        while !self.directory.removes_nothing() {
            let mut pace = self.pace.get();
            if self.space.is_low() {
                pace = pace.hurried();
            }
            let step_size = pace.step_size.min(left);
            if step_size > STEP_SIZE_MIN {
                let metrics = self.directory.metrics();
                metrics.count(Counter::HurriedRemovalBytes, step_size);
            }
            if left <= pace.step_size {
                break;
            }
            left -= step_size;
            let started = reactor.now();
            file.set_size(left).await?;
            if let Some(pause) = pace.pause(reactor.now() - started) {
                reactor.sleep(pause).await;
            }
        }
        Ok(())
    }

    /// Removes files, large ones in steps. Ignores missing files.
    async fn remove_files(&self, files: &[(PathBuf, u64)]) {
        let disk = self.directory.disk();
        let mut names = Vec::with_capacity(files.len());
        for (path, size) in files {
            let shrunk = if *size > STEP_SIZE_MIN {
                self.shrink_to_nothing(path).await
            } else {
                Ok(())
            };
            match shrunk {
                Ok(()) => names.push(path.clone()),
                Err(error) => stays(path, &error),
            }
        }
        if self.directory.removes_nothing() {
            return;
        }
        let outcomes = disk.remove_each(names.clone()).await;
        for (path, outcome) in names.iter().zip(outcomes) {
            outcome.unwrap_or_else(|error| stays(path, &error));
        }
    }

    /// Does not shrink a file that has another name (a copy of the log may be made of hard links)
    /// or whose pages a socket still holds.
    async fn shrink_to_nothing(&self, path: &Path) -> std::io::Result<()> {
        let options = OpenOptions {
            write: true,
            ..OpenOptions::default()
        };
        let file = self.directory.disk().open(path, options).await?;
        if file.has_one_name()? && matches!(file.release_pages(0).await, Ok(true)) {
            self.shrink(&file).await
        } else {
            Ok(())
        }
    }
}

fn stays(path: &Path, error: &std::io::Error) {
    if error.kind() != ErrorKind::NotFound {
        logging::warn!(path = %path.display(), %error,
            "failed to remove a deleted file; the next startup will retry");
    }
}

//! Detects hung disks, which report no error. A task that has other work waits for a disk only
//! while the disk makes progress.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::rc::Rc;
use std::time::Duration;

use futures_lite::future;
use ringlog_io::{Reactor, Semaphore, Task};
use ringlog_protocol::types::Monotonic;
use ringlog_storage::log::Log;

/// A disk that completes no write, or no read, for this long counts as hung. This is shorter than
/// clients' request timeouts.
pub(in crate::shard) const HANGS_AFTER: Duration = Duration::from_secs(10);

/// How often a waiting task checks whether the disk hangs.
const LOOK_INTERVAL: Duration = Duration::from_secs(1);

/// Waits for a task, started at `began`, that reads from the disk of `log`. Returns `None` if the
/// disk hangs. The task then keeps running, and its completion shows that the disk has recovered.
pub(in crate::shard) async fn unless_it_hangs<T>(
    reactor: &Reactor,
    log: &Log,
    (began, task): (Monotonic, Task<T>),
) -> Option<T> {
    let hangs = async {
        // A read that probes whether the disk has recovered gets at least one interval.
        while reactor.now().since(began) < LOOK_INTERVAL || !log.is_reading_stuck(HANGS_AFTER) {
            reactor.sleep(LOOK_INTERVAL).await;
        }
        None
    };
    future::or(async { Some(task.await) }, hangs).await
}

/// A semaphore for each log directory, for permits that are held during I/O. Clones share them.
#[derive(Clone)]
pub(in crate::shard) struct DirectoryPermits {
    capacity: usize,
    semaphores: Rc<RefCell<BTreeMap<PathBuf, Semaphore>>>,
}

impl DirectoryPermits {
    pub(in crate::shard) fn new(capacity: usize) -> DirectoryPermits {
        DirectoryPermits {
            capacity,
            semaphores: Rc::default(),
        }
    }

    pub(in crate::shard) fn of(&self, log: &Log) -> Semaphore {
        let mut semaphores = self.semaphores.borrow_mut();
        let entry = semaphores.entry(log.directory().to_owned());
        entry
            .or_insert_with(|| Semaphore::new(self.capacity))
            .clone()
    }
}

//! A disk that hangs says nothing: whoever has other things to do as well waits for it only while
//! it goes on.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::rc::Rc;
use std::time::Duration;

use futures_lite::future;
use ringlog_base::types::Monotonic;
use ringlog_runtime::io::{Reactor, Semaphore, Task};
use ringlog_storage::log::Log;

/// A disk that has taken, or given, nothing for so long hangs. Less than clients wait for answers.
pub(in crate::shard) const HANGS_AFTER: Duration = Duration::from_secs(10);

/// How often somebody who waits for a disk looks whether it hangs.
const LOOK_INTERVAL: Duration = Duration::from_secs(1);

/// What a task that was begun at `began` brings from the disk of `log`; `None` when that hangs. The
/// task goes on then: when it ends, the disk is known to be back.
pub(in crate::shard) async fn unless_it_hangs<T>(
    reactor: &Reactor,
    log: &Log,
    (began, task): (Monotonic, Task<T>),
) -> Option<T> {
    let hangs = async {
        // One that tries whether the disk is back has a moment for it.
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

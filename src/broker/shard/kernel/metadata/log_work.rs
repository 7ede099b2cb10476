//! Lets later metadata changes overtake one that creates or deletes many logs.
//!
//! A change waits for its logs so that clients find a new topic ready, but only briefly once
//! another change waits for it. The work then continues in the background.
//!
//! **Invariant:** no log is opened while a log of another topic is being removed from its path.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures_lite::future;
use ringlog_protocol::types::{TopicId, TopicIdPartition, TopicPartition};
use ringlog_state::metadata::TopicImage;

use crate::shard::kernel::core::Core;

/// How long a change waits for its logs if other changes wait too, and if none does.
const WAIT_MIN: Duration = Duration::from_millis(250);
pub(super) const WAIT_MAX: Duration = Duration::from_secs(5);

/// How often a shard looks at the other shards' work while it waits for that.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Shared by the shards of a node.
#[derive(Default)]
pub(super) struct LogWork {
    is_change_waiting: AtomicBool,
    removals: Mutex<BTreeMap<PathBuf, Vec<TopicId>>>,
}

impl LogWork {
    fn of(core: &Core) -> &Arc<LogWork> {
        &core.metadata.published.log_work
    }

    fn removals(&self) -> MutexGuard<'_, BTreeMap<PathBuf, Vec<TopicId>>> {
        self.removals.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn removes_another(&self, path: &Path, topic_id: TopicId) -> bool {
        self.removals()
            .get(path)
            .is_some_and(|ids| ids.iter().any(|it| *it != topic_id))
    }
}

/// Reserves the path of a log until it is dropped.
pub(super) struct Removal {
    work: Arc<LogWork>,
    path: PathBuf,
    topic_id: TopicId,
}

impl Removal {
    /// Returns `None` if the partition has no directory on this node.
    pub(super) fn begin(core: &Core, topic: &TopicImage, of: TopicIdPartition) -> Option<Removal> {
        let (work, path) = (Arc::clone(LogWork::of(core)), path_of(core, topic, of)?);
        work.removals()
            .entry(path.clone())
            .or_default()
            .push(of.topic_id);
        Some(Removal {
            work,
            path,
            topic_id: of.topic_id,
        })
    }
}

impl Drop for Removal {
    fn drop(&mut self) {
        let mut removals = self.work.removals();
        let ids = removals.get_mut(&self.path).expect("the removal has begun");
        let index = ids.iter().position(|it| *it == self.topic_id);
        ids.swap_remove(index.expect("the removal has begun"));
        if ids.is_empty() {
            removals.remove(&self.path);
        }
    }
}

fn path_of(core: &Core, topic: &TopicImage, of: TopicIdPartition) -> Option<PathBuf> {
    let name = TopicPartition::new(Arc::clone(&topic.name), of.partition).to_string();
    if let Some(replica) = core.replica(&of) {
        return Some(replica.log().directory().join(name));
    }
    let id = topic
        .partitions
        .get(of.partition as usize)?
        .directory_of(core.config.node_id);
    Some(core.opened_directory(id)?.path().join(name))
}

/// Waits until an earlier topic of the same name has left the path, or this one is deleted too.
pub(super) async fn path_free(core: &Core, topic: &TopicImage, of: TopicIdPartition) {
    let Some(path) = path_of(core, topic, of) else {
        return;
    };
    while LogWork::of(core).removes_another(&path, of.topic_id)
        && core.topic_config(of.topic_id).is_some()
    {
        core.reactor.sleep(POLL_INTERVAL).await;
    }
}

/// On shard 0: applies a change, and notifies the shards when `next_arrives` has completed.
pub(in crate::shard) async fn with_successor<T>(
    core: &Core,
    change: impl Future<Output = T>,
    next_arrives: impl Future<Output = ()>,
) -> T {
    let is_waiting = &LogWork::of(core).is_change_waiting;
    is_waiting.store(false, Ordering::Relaxed);
    let announce = async {
        next_arrives.await;
        is_waiting.store(true, Ordering::Relaxed);
        future::pending().await
    };
    future::or(change, announce).await
}

/// Waits for spawned work on logs. Returns `None` if the change must go on without it.
pub(in crate::shard) async fn briefly<T>(core: &Core, work: impl Future<Output = T>) -> Option<T> {
    let given_up = async {
        let (reactor, deadline) = (&core.reactor, core.reactor.now() + WAIT_MAX);
        reactor.sleep(WAIT_MIN).await;
        while reactor.now() < deadline
            && !LogWork::of(core).is_change_waiting.load(Ordering::Relaxed)
        {
            reactor.sleep(POLL_INTERVAL).await;
        }
        None
    };
    future::or(async { Some(work.await) }, given_up).await
}

fn is_opening(core: &Core) -> bool {
    core.directories.borrow().unopened_count() > 0
}

/// Waits until no shard creates or removes a log.
pub(in crate::shard) async fn finished(core: &Core) {
    while is_opening(core) || !LogWork::of(core).removals().is_empty() {
        core.reactor.sleep(POLL_INTERVAL).await;
    }
}

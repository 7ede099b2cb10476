//! A fetch on the shard of its connection: asking the owners, and waiting for more records.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::future::Future;
use std::rc::Rc;

use super::query::{FetchQuery, PartitionRead};
use crate::io::Notify;
use crate::shard::core::{Core, Shard};
use crate::shard::message::{Message, Reply, Request};
use crate::types::{ShardId, TopicIdPartition};

/// A fetch of this shard that waits for more. Dropping it takes its watches away.
pub struct FetchWait {
    core: Rc<Core>,
    fetch: u64,
    woken: Rc<Woken>,
}

/// Who has woken a fetch since it last looked.
#[derive(Default)]
pub(in crate::shard) struct Woken {
    by: RefCell<BTreeSet<ShardId>>,
    notify: Notify,
    /// The owners that were asked to set watches. Only they are told when the fetch ends.
    asked: RefCell<BTreeSet<ShardId>>,
}

impl Woken {
    pub(in crate::shard) fn wake(&self, by: ShardId) {
        self.by.borrow_mut().insert(by);
        self.notify.notify_all();
    }
}

impl FetchWait {
    /// The next owner of a watched partition that has more to read.
    pub async fn woken(&self) -> ShardId {
        loop {
            let notified = self.woken.notify.notified();
            if let Some(by) = self.woken.by.borrow_mut().pop_first() {
                return by;
            }
            notified.await;
        }
    }
}

impl Drop for FetchWait {
    fn drop(&mut self) {
        self.core.fetches.waits.borrow_mut().remove(&self.fetch);
        for shard in self.woken.asked.take() {
            self.core
                .peers
                .tell(shard, Message::Unwatch { fetch: self.fetch });
        }
    }
}

impl Shard {
    /// Begins a wait: give it to the readings that are to set watches.
    pub fn fetch_wait(&self) -> FetchWait {
        let fetch = self.core.fetches.next_id.get();
        self.core.fetches.next_id.set(fetch + 1);
        let woken = Rc::new(Woken::default());
        self.core
            .fetches
            .waits
            .borrow_mut()
            .insert(fetch, Rc::clone(&woken));
        FetchWait {
            core: Rc::clone(&self.core),
            fetch,
            woken,
        }
    }

    /// Which shard owns a partition.
    pub fn owner(&self, partition: TopicIdPartition) -> ShardId {
        self.core.owner(partition)
    }

    /// Reads partitions that one shard owns. With `wait`, the owner sets its watches before it
    /// reads. The request is sent before this returns. The future yields one result per item, in
    /// order, or `None` if the broker stops.
    pub(crate) fn read_partitions(
        &self,
        owner: ShardId,
        query: FetchQuery,
        wait: Option<&FetchWait>,
    ) -> impl Future<Output = Option<Vec<PartitionRead>>> + use<> {
        if let Some(wait) = wait {
            wait.woken.asked.borrow_mut().insert(owner);
        }
        let watch = wait.map(|wait| wait.fetch);
        let asked = self.core.ask(owner, Request::Fetch { query, watch });
        async move {
            match asked.await {
                Some(Reply::Fetch(reads)) => Some(reads),
                _ => None,
            }
        }
    }
}

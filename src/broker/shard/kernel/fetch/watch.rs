//! Watches, by which a partition's owner notifies a fetch on any shard of a change.
//!
//! A watch stays on its replica until it fires, however many requests come and go. Firing adds a
//! mark to shared memory, and sends a message only if the fetch is waiting. A request that starts
//! after an acknowledgement therefore sees the mark, without asking the owner.
//!
//! A mark that carries a [`Delivery`] leaves its watch set, at the end of the delivered records.

use std::cell::{Cell, RefCell};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use ringlog_io::Notify;
use ringlog_protocol::types::{Offset, ShardId};
use ringlog_storage::log::Log;

use super::delivery::Delivery;
use crate::shard::kernel::core::Core;
use crate::shard::kernel::replicas::replica::Replica;

/// Abandoned watches are removed when a replica has this many more than twice its live ones.
const ABANDONED_COUNT_MAX: usize = 4;

/// A watcher's number for one of its watches.
pub(crate) type Slot = u32;

pub(super) struct Mark {
    pub(super) slot: Slot,
    pub(super) delivery: Option<Delivery>,
}

struct Inbox {
    shard: ShardId,
    delivered_size_max: usize,
    state: Mutex<Marks>,
}

#[derive(Default)]
struct Marks {
    /// Besides deliveries, at most one for each time that a watch was set.
    list: Vec<Mark>,
    delivered_size: usize,
    is_awaited: bool,
}

impl Inbox {
    fn room(&self, marks: &Marks) -> usize {
        self.delivered_size_max - marks.delivered_size
    }

    fn marks(&self) -> MutexGuard<'_, Marks> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Receives marks on the shard that created it. Dropping it abandons its watches.
pub(super) struct Watcher {
    /// Unique in the process.
    pub(super) id: u64,
    inbox: Arc<Inbox>,
}

/// Lets an owner set watches.
pub(in crate::shard) struct WatcherHandle {
    id: u64,
    inbox: Weak<Inbox>,
}

impl WatcherHandle {
    /// Records in the log where this consumer will read next.
    pub(super) fn reached(&self, log: &Log, next_offset: Offset) {
        log.reader_reached(&self.inbox, next_offset);
    }
}

impl Watcher {
    pub(super) fn new(core: &Core, delivered_size_max: usize) -> Watcher {
        let (shard, count) = (core.reactor.shard(), &core.fetches.watcher_count);
        count.update(|it| it + 1);
        Watcher {
            id: count.get() << u16::BITS | u64::from(shard.0),
            inbox: Arc::new(Inbox {
                shard,
                delivered_size_max,
                state: Mutex::default(),
            }),
        }
    }

    pub(super) fn handle(&self) -> WatcherHandle {
        WatcherHandle {
            id: self.id,
            inbox: Arc::downgrade(&self.inbox),
        }
    }

    /// Returns the marks by slot, and those of one slot in the order of their arrival.
    pub(super) fn take_marks(&self) -> Vec<Mark> {
        let mut marks = self.inbox.marks();
        marks.delivered_size = 0;
        let mut list = std::mem::take(&mut marks.list);
        drop(marks);
        list.sort_by_key(|it| it.slot);
        list
    }

    pub(super) fn unshare_deliveries(&self) {
        let mut marks = self.inbox.marks();
        let deliveries = marks.list.iter_mut().filter_map(|it| it.delivery.as_mut());
        deliveries.for_each(Delivery::unshare);
    }

    /// Waits until there is a mark.
    pub(super) async fn marked(&self, core: &Core) {
        let _waiting = Waiting {
            watcher: self,
            core,
        };
        while self.expects_wake() {
            let woken = core
                .fetches
                .waits
                .borrow_mut()
                .entry(self.id)
                .or_default()
                .notified();
            woken.await;
        }
    }

    fn expects_wake(&self) -> bool {
        let mut marks = self.inbox.marks();
        marks.is_awaited = marks.list.is_empty();
        marks.is_awaited
    }
}

struct Waiting<'a> {
    watcher: &'a Watcher,
    core: &'a Core,
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.watcher.inbox.marks().is_awaited = false;
        let removed = self
            .core
            .fetches
            .waits
            .borrow_mut()
            .remove(&self.watcher.id);
        // Any other task that waits for this watcher must register again.
        removed.iter().for_each(Notify::notify_all);
    }
}

struct Watch {
    watcher_id: u64,
    slot: Slot,
    inbox: Weak<Inbox>,
    /// Where the next delivery starts.
    from: Option<Offset>,
}

/// The watches on one replica, sorted by watcher and slot.
#[derive(Default)]
pub(in crate::shard) struct Watches {
    set: RefCell<Vec<Watch>>,
    /// After the last removal of abandoned watches.
    live_count: Cell<usize>,
}

impl Watches {
    pub(super) fn add(&self, watcher: &WatcherHandle, slot: Slot, from: Option<Offset>) {
        let mut set = self.set.borrow_mut();
        if set.len() >= 2 * self.live_count.get() + ABANDONED_COUNT_MAX {
            set.retain(|it| it.inbox.strong_count() > 0);
            self.live_count.set(set.len());
            set.shrink_to(2 * self.live_count.get() + ABANDONED_COUNT_MAX);
        }
        match set.binary_search_by_key(&(watcher.id, slot), |it| (it.watcher_id, it.slot)) {
            Ok(index) => set[index].from = from,
            Err(index) => {
                let watch = Watch {
                    watcher_id: watcher.id,
                    slot,
                    inbox: watcher.inbox.clone(),
                    from,
                };
                set.insert(index, watch);
            }
        }
    }

    /// Marks all watchers, and removes their watches.
    pub(in crate::shard) fn fire(&self, core: &Core) {
        self.deliver(core, None);
    }

    /// Marks all watchers, and removes the watches of those that get no delivery.
    pub(super) fn deliver(&self, core: &Core, source: Option<&Replica>) {
        let (mut read_from, mut read_size, mut shared) = (None, 0, None);
        self.set.borrow_mut().retain_mut(|watch| {
            let Some(inbox) = watch.inbox.upgrade() else {
                return false;
            };
            watch.from.take_if(|_| inbox.delivered_size_max == 0);
            let room = inbox.room(&inbox.marks());
            if watch.from != read_from || (shared.is_none() && room > read_size) {
                (read_from, read_size) = (watch.from, room);
                shared = watch.from.and_then(|it| Delivery::of(source?, it, room));
            }
            let mut marks = inbox.marks();
            let fits = |it: &&Delivery| it.memory_size() <= inbox.room(&marks);
            let delivery = shared.as_ref().filter(fits);
            marks.delivered_size += delivery.map_or(0, Delivery::memory_size);
            marks.list.push(Mark {
                slot: watch.slot,
                delivery: delivery.cloned(),
            });
            let is_awaited = std::mem::take(&mut marks.is_awaited);
            drop(marks);
            if is_awaited && inbox.shard == core.reactor.shard() {
                core.fetches.wake(watch.watcher_id);
            } else if is_awaited {
                let fetch = watch.watcher_id;
                core.peers
                    .notify(inbox.shard, move |core| core.fetches.wake(fetch));
            }
            watch.from = delivery.map(|it| it.high_watermark);
            if let Some((replica, next_offset)) = source.zip(watch.from) {
                replica.log().reader_reached(&watch.inbox, next_offset);
            }
            delivery.is_some()
        });
    }
}

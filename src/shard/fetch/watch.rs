//! Watches, by which a partition's owner tells a fetch on any shard that it has news.
//!
//! A watch stays on its replica until it fires, however many requests come and go. Firing adds a
//! mark to shared memory, and sends a message only if the fetch is waiting. A request that starts
//! after an acknowledgement therefore sees the mark, without asking the owner.

use std::cell::{Cell, RefCell};

use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use crate::io::Notify;
use crate::shard::core::Core;
use crate::shard::message::Message;
use crate::types::ShardId;

/// Abandoned watches are removed when a replica has this many more than twice its live ones.
const ABANDONED_COUNT_MAX: usize = 4;

/// A watcher's number for one of its watches.
pub(crate) type Slot = u32;

struct Inbox {
    shard: ShardId,
    state: Mutex<Marks>,
}

#[derive(Default)]
struct Marks {
    /// At most one for each time that a watch was set.
    slots: Vec<Slot>,
    is_awaited: bool,
}

impl Inbox {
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

impl Watcher {
    pub(super) fn new(core: &Core) -> Watcher {
        let (shard, count) = (core.reactor.shard(), &core.fetches.watcher_count);
        count.update(|it| it + 1);
        Watcher {
            id: count.get() << u16::BITS | u64::from(shard.0),
            inbox: Arc::new(Inbox {
                shard,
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

    /// Returns the slots whose watches have fired, each once.
    pub(super) fn take_marks(&self) -> Vec<Slot> {
        let mut slots = std::mem::take(&mut self.inbox.marks().slots);
        slots.sort_unstable();
        slots.dedup();
        slots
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
        marks.is_awaited = marks.slots.is_empty();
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

/// The watches on one replica, sorted by watcher and slot.
#[derive(Default)]
pub(in crate::shard) struct Watches {
    set: RefCell<Vec<(u64, Slot, Weak<Inbox>)>>,
    /// After the last removal of abandoned watches.
    live_count: Cell<usize>,
}

impl Watches {
    pub(super) fn add(&self, watcher: &WatcherHandle, slot: Slot) {
        let mut set = self.set.borrow_mut();
        if set.len() >= 2 * self.live_count.get() + ABANDONED_COUNT_MAX {
            set.retain(|(_, _, inbox)| inbox.strong_count() > 0);
            self.live_count.set(set.len());
            set.shrink_to(2 * self.live_count.get() + ABANDONED_COUNT_MAX);
        }
        if let Err(index) = set.binary_search_by_key(&(watcher.id, slot), |it| (it.0, it.1)) {
            set.insert(index, (watcher.id, slot, watcher.inbox.clone()));
        }
    }

    /// Marks all watchers, and removes their watches.
    pub(in crate::shard) fn fire(&self, core: &Core) {
        for (id, slot, inbox) in self.set.borrow_mut().drain(..) {
            let Some(inbox) = inbox.upgrade() else {
                continue;
            };
            let mut marks = inbox.marks();
            marks.slots.push(slot);
            let is_awaited = std::mem::take(&mut marks.is_awaited);
            drop(marks);
            if is_awaited && inbox.shard == core.reactor.shard() {
                core.fetches.wake(id);
            } else if is_awaited {
                core.peers.tell(inbox.shard, Message::Wake { fetch: id });
            }
        }
    }
}

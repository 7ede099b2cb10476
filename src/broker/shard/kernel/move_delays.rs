//! Delays moves of partitions between shards: a command delays all, and a request only its own.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::rc::Rc;

use ringlog_protocol::types::{Monotonic, TopicIdPartition};

/// The number of running requests for each partition. Bounded by the requests that were admitted.
type RequestCounts = Rc<RefCell<BTreeMap<TopicIdPartition, usize>>>;

/// The delays of one shard.
#[derive(Default)]
pub(in crate::shard) struct MoveDelays {
    /// Each running command has a clone.
    commands: Rc<()>,
    /// When the last command began that was the only one.
    commands_since: Cell<Monotonic>,
    requests: RequestCounts,
}

/// Keeps some partitions where they are until it is dropped.
pub(in crate::shard) struct RequestDelay {
    partitions: Vec<TopicIdPartition>,
    requests: RequestCounts,
}

impl MoveDelays {
    /// Keeps all partitions where they are until the result is dropped.
    pub(super) fn begin_command(&self, now: Monotonic) -> Rc<()> {
        if self.commands_since().is_none() {
            self.commands_since.set(now);
        }
        Rc::clone(&self.commands)
    }

    /// Returns since when commands have been running without a break.
    pub(in crate::shard) fn commands_since(&self) -> Option<Monotonic> {
        (Rc::strong_count(&self.commands) > 1).then(|| self.commands_since.get())
    }

    /// A request needs this if it looks up its replicas in a task.
    pub(super) fn begin_request(
        &self,
        partitions: impl Iterator<Item = TopicIdPartition>,
    ) -> RequestDelay {
        let partitions = Vec::from_iter(partitions);
        let mut counts = self.requests.borrow_mut();
        for partition in &partitions {
            *counts.entry(*partition).or_default() += 1;
        }
        RequestDelay {
            partitions,
            requests: Rc::clone(&self.requests),
        }
    }

    pub(in crate::shard) fn has_request_for(&self, partition: TopicIdPartition) -> bool {
        self.requests.borrow().contains_key(&partition)
    }
}

impl Drop for RequestDelay {
    fn drop(&mut self) {
        let mut counts = self.requests.borrow_mut();
        for partition in &self.partitions {
            let Entry::Occupied(mut count) = counts.entry(*partition) else {
                unreachable!("a running request is counted");
            };
            *count.get_mut() -= 1;
            if *count.get() == 0 {
                count.remove();
            }
        }
    }
}

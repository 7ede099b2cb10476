//! State that the driver and the clients of a seed share.

use std::cell::{Cell, RefCell, RefMut};
use std::collections::{BTreeMap, BTreeSet};

use ringlog_broker::shard::ImageLog;
use ringlog_io::sim::Random;
use ringlog_protocol::types::{PartitionIndex, TopicIdPartition};

use super::checker::{MetadataChecker, RecordChecker, Verdict};
use super::event::Event;
use super::plan::Plan;
use crate::Tally;
use crate::checker::GroupHistory;
use crate::tiering::Store;

/// Work that must continue while one node has a fault.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Activity {
    /// The offset commits of a group without members.
    Commits(String),
    /// Commits by whichever group member owns this partition.
    Ownership(PartitionIndex),
    /// The committed transactions of a transactional ID.
    Transactions(usize),
}

pub(super) struct Shared {
    pub(super) plan: Plan,
    pub(super) images: ImageLog,
    /// Set if the seed has tiered topics.
    pub(super) store: Option<Store>,
    /// The fault phase is over. Clients finish after their next success.
    pub(super) is_healed: Cell<bool>,
    /// Whether the nodes are configured as a cluster yet.
    pub(super) is_clustered: Cell<bool>,
    /// The clients that have not finished.
    pub(super) clients: RefCell<BTreeSet<String>>,
    pub(super) records: RefCell<RecordChecker>,
    pub(super) groups: RefCell<GroupHistory>,
    /// How often each activity has succeeded.
    pub(super) successes: RefCell<BTreeMap<Activity, u64>>,
    metadata: RefCell<MetadataChecker>,
    random: RefCell<Random>,
    counts: Vec<Cell<u64>>,
    violation: RefCell<Option<String>>,
}

impl Shared {
    pub(super) fn new(plan: Plan, random: Random, store: Option<Store>) -> Shared {
        Shared {
            is_clustered: Cell::new(!plan.starts_as_single_node),
            plan,
            store,
            images: ImageLog::default(),
            is_healed: Cell::new(false),
            clients: RefCell::default(),
            records: RefCell::default(),
            groups: RefCell::default(),
            successes: RefCell::default(),
            metadata: RefCell::default(),
            random: RefCell::new(random),
            counts: vec![Cell::new(0); Event::ALL.len()],
            violation: RefCell::default(),
        }
    }

    /// Returns the metadata checker after it has seen every image that any shard has applied.
    pub(super) fn metadata(&self) -> RefMut<'_, MetadataChecker> {
        let mut metadata = self.metadata.borrow_mut();
        for (node, shard, image) in self.images.take() {
            let count = &|event| self.count(event);
            self.check(metadata.observe(&self.plan, (node, shard), image, count));
        }
        metadata
    }

    /// Whether faults have exceeded what the partition's settings guarantee to survive.
    pub(super) fn may_lose(&self, partition: TopicIdPartition) -> bool {
        let metadata = self.metadata();
        metadata.partitions[&partition].loss.is_permitted
    }

    /// A partition's directory name, for messages.
    pub(super) fn name(&self, partition: TopicIdPartition) -> String {
        self.metadata().partitions[&partition].name.clone()
    }

    /// Keeps the first violation, which ends the seed.
    pub(super) fn fail(&self, violation: String) {
        logging::error!("{violation}");
        self.violation.replace(self.violation().or(Some(violation)));
    }

    pub(super) fn check(&self, verdict: Verdict) {
        if let Err(violation) = verdict {
            self.fail(violation);
        }
    }

    pub(super) fn check_partition(&self, partition: TopicIdPartition, verdict: Verdict) {
        self.check(verdict.map_err(|text| format!("{}: {text}", self.name(partition))));
    }

    pub(super) fn has_failed(&self) -> bool {
        self.violation().is_some()
    }

    pub(super) fn violation(&self) -> Option<String> {
        let of_store = || Some(self.store.as_ref()?.violation()?.text);
        self.violation.borrow().clone().or_else(of_store)
    }

    pub(super) fn count(&self, event: Event) {
        self.counts[event as usize].update(|count| count + 1);
    }

    pub(super) fn succeeded(&self, activity: Activity) {
        *self.successes.borrow_mut().entry(activity).or_default() += 1;
    }

    pub(super) fn count_of(&self, event: Event) -> u64 {
        self.counts[event as usize].get()
    }

    pub(super) fn tally(&self) -> Tally {
        let mut tally = Tally::default();
        for &event in Event::ALL {
            let can_occur = if self.plan.has_balancer {
                !matches!(event, Event::Converted | Event::InterruptedConversion)
            } else {
                !event.name().starts_with("balancer:")
            };
            if can_occur {
                tally.add(event.name(), self.count_of(event));
            }
        }
        tally
    }

    pub(super) fn random(&self) -> RefMut<'_, Random> {
        self.random.borrow_mut()
    }

    pub(super) fn below(&self, bound: u64) -> u64 {
        self.random().below(bound)
    }

    pub(super) fn one_in(&self, count: u64) -> bool {
        self.below(count) == 0
    }

    /// `items` must not be empty.
    pub(super) fn pick<T: Clone>(&self, items: &[T]) -> T {
        items[self.below(items.len() as u64) as usize].clone()
    }

    pub(super) fn shuffled<T>(&self, mut items: Vec<T>) -> Vec<T> {
        for index in 1..items.len() {
            items.swap(index, self.below(index as u64 + 1) as usize);
        }
        items
    }
}

//! State that the transactional clients of a seed share.

use std::cell::{Cell, RefCell};
use std::net::SocketAddr;
use std::rc::Rc;

use ringlog_io::sim::Random;
use ringlog_protocol::coordinator_partition;
use ringlog_protocol::types::{LeaderEpoch, NodeId, Offset, PartitionIndex};
use ringlog_state::metadata::{
    GROUP_METADATA_TOPIC, SHARE_GROUP_STATE_TOPIC, TRANSACTION_STATE_TOPIC,
};

use super::deliveries::Deliveries;
use super::event::Event;
use super::history::{History, Verdict};
use super::plan::{Policy, TransactionPlan, group_id, transactional_id};
use crate::tiering::{Store, TieringEvent};
use crate::{Tally, Violation};

/// A topic's name and a partition index.
pub(crate) type Partition = (&'static str, PartitionIndex);

/// What the clients need from the simulation that runs the brokers.
pub(crate) trait Host {
    fn brokers(&self) -> Vec<NodeId>;
    fn address(&self, node: NodeId) -> SocketAddr;
    /// Whether the fault phase is over.
    fn is_healed(&self) -> bool;
    /// Whether faults have exceeded what the partition's settings guarantee to survive.
    fn may_lose(&self, partition: Partition) -> bool;
    /// The partition's latest leader epoch, if `node` leads in it.
    fn epoch_led_by(&self, node: NodeId, partition: Partition) -> Option<LeaderEpoch>;
    /// The object store, if the seed has tiered topics.
    fn store(&self) -> Option<&Store>;
    /// Called at the start of each transaction.
    fn step(&self) {}
    /// Called when a commit of this transactional ID is acknowledged.
    fn committed(&self, _id: usize) {}
    fn fail(&self, violation: Violation);
}

pub(crate) struct World {
    pub(super) plan: TransactionPlan,
    pub(super) host: Rc<dyn Host>,
    pub(super) history: RefCell<History>,
    pub(super) deliveries: RefCell<Deliveries>,
    random: RefCell<Random>,
    counts: Vec<Cell<u64>>,
}

impl World {
    pub(crate) fn new(plan: TransactionPlan, host: Rc<dyn Host>, random: Random) -> Rc<World> {
        Rc::new(World {
            plan,
            host,
            history: RefCell::default(),
            deliveries: RefCell::default(),
            random: RefCell::new(random),
            counts: vec![Cell::new(0); Event::ALL.len()],
        })
    }

    /// The partitions that producers write.
    pub(super) fn partitions(&self) -> Vec<Partition> {
        let topics = self.plan.topics.iter();
        let all = topics.flat_map(|it| (0..it.partition_count).map(|index| (it.name, index)));
        all.collect()
    }

    pub(super) fn internal_partitions(&self, topic: &'static str) -> Vec<Partition> {
        let indexes = 0..self.plan.internal_partition_count;
        indexes.map(|index| (topic, index)).collect()
    }

    pub(super) fn policy(&self, partition: Partition) -> Policy {
        let topic = self.plan.topic(partition.0);
        topic.map_or(Policy::Compaction, |topic| topic.policy)
    }

    pub(super) fn state_partition(&self, id: usize) -> Partition {
        let count = self.plan.internal_partition_count;
        let index = coordinator_partition(&transactional_id(id), count);
        (TRANSACTION_STATE_TOPIC, index)
    }

    pub(super) fn offsets_partition(&self, group: usize) -> Partition {
        let index = coordinator_partition(&group_id(group), self.plan.internal_partition_count);
        (GROUP_METADATA_TOPIC, index)
    }

    /// No guarantee of transactions holds after `__transaction_state` has lost records.
    pub(super) fn may_lose_state(&self) -> bool {
        let partitions = self.internal_partitions(TRANSACTION_STATE_TOPIC);
        partitions.into_iter().any(|it| self.host.may_lose(it))
    }

    pub(super) fn may_lose(&self, partition: Partition) -> bool {
        self.host.may_lose(partition) || self.may_lose_state()
    }

    /// Whether the partition, the share group or its stored state may have lost records.
    pub(super) fn may_lose_deliveries(&self, partition: Partition) -> bool {
        let topics = [SHARE_GROUP_STATE_TOPIC, GROUP_METADATA_TOPIC].into_iter();
        let mut internal = topics.flat_map(|topic| self.internal_partitions(topic));
        self.may_lose(partition) || internal.any(|it| self.host.may_lose(it))
    }

    pub(super) fn may_lose_anything(&self) -> bool {
        let offsets = self.internal_partitions(GROUP_METADATA_TOPIC);
        let mut all = self.partitions().into_iter().chain(offsets);
        all.any(|partition| self.may_lose(partition))
    }

    /// Adds an observation to the history, and fails the seed if it contradicts an earlier one.
    pub(super) fn observe(&self, observation: impl FnOnce(&mut History) -> Verdict) {
        let verdict = observation(&mut self.history.borrow_mut());
        if let Err(violation) = verdict {
            self.fail(violation);
        }
    }

    pub(super) fn fail(&self, violation: Violation) {
        if !self.may_lose_state() {
            self.host.fail(violation);
        }
    }

    pub(super) fn count(&self, event: Event) {
        self.counts[event as usize].update(|count| count + 1);
    }

    pub(super) fn count_if_remote(
        &self,
        event: TieringEvent,
        partition: Partition,
        offset: Offset,
    ) {
        if let Some(store) = self.host.store() {
            store.count_if_remote(event, partition, offset);
        }
    }

    pub(crate) fn tally(&self) -> Tally {
        let mut tally = Tally::default();
        for &event in Event::ALL {
            tally.add(event.name(), self.counts[event as usize].get());
        }
        tally
    }

    pub(super) fn below(&self, bound: u64) -> u64 {
        self.random.borrow_mut().below(bound)
    }

    pub(super) fn one_in(&self, count: u64) -> bool {
        self.below(count) == 0
    }

    /// `items` must not be empty.
    pub(super) fn pick<T: Clone>(&self, items: &[T]) -> T {
        items[self.below(items.len() as u64) as usize].clone()
    }
}

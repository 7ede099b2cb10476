//! The state that a consumer's handle shares with its background tasks.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use regex_lite::Regex;
use ringlog_io::{Notify, Reactor};
use ringlog_protocol::StrBytes;
use ringlog_protocol::types::{Monotonic, Offset, PartitionIndex, TopicId, TopicPartition};

use super::commits::CommitQueue;
use super::error::ConsumerError;
use super::options::ConsumerOptions;
use super::topics::ExistingPartitions;
use crate::coordinator::Coordinator;
use crate::fetcher::StartOffset;
use crate::routing::Client;

pub(super) type Partitions = BTreeSet<TopicPartition>;

pub(super) struct Shared {
    /// Never creates topics, so that a deleted topic that matched a regex stays deleted.
    pub(super) client: Client,
    pub(super) reactor: Reactor,
    pub(super) options: ConsumerOptions,
    /// For offsets and leaving. The membership task has its own, which JoinGroup blocks.
    coordinator: Option<Coordinator>,
    pub(super) state: RefCell<State>,
    /// Notified after every change that a task may be waiting for.
    pub(super) changed: Notify,
}

#[derive(Default)]
pub(super) struct State {
    /// The current assignment.
    pub(super) partitions: BTreeMap<TopicPartition, Partition>,
    /// Whether some partition may need `poll`, which otherwise scans none of them. Change
    /// partitions through [`State::change`], which sets it.
    pub(super) needs_scan: bool,
    pub(super) subscription: Option<Rc<Subscription>>,
    /// The sorted names that the subscription selects. `None` until a regex has been evaluated.
    pub(super) topics: Option<Vec<String>>,
    /// Set soon after the subscription, if `auto.offset.reset` is `latest`.
    pub(super) existing: Option<ExistingPartitions>,
    pub(super) task: TaskState,
    /// The identity for commits. `None` outside the group.
    pub(super) member: Option<Member>,
    /// The assignment that `poll` must apply next.
    pub(super) proposal: Option<Proposal>,
    /// Whether `poll` must drop the assignment without committing.
    pub(super) is_lost: bool,
    /// The error that ended the membership. Every poll returns it until the next subscription.
    pub(super) failure: Option<ConsumerError>,
    /// Whether a rejected commit suggests that `member` is outdated.
    pub(super) needs_heartbeat: bool,
    pub(super) is_polling: bool,
    pub(super) last_poll: Monotonic,
    pub(super) commits: CommitQueue,
    pub(super) lookup_count: u64,
}

pub(super) enum Subscription {
    Names,
    Regex(Regex),
    BrokerRegex(String),
}

/// The state of the membership task.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum TaskState {
    #[default]
    Idle,
    Running,
    Stopping,
}

#[derive(Clone)]
pub(super) struct Member {
    pub(super) id: StrBytes,
    /// The generation in the classic protocol, and the member epoch in the consumer protocol.
    pub(super) epoch: i32,
}

#[derive(Clone)]
pub(super) enum Proposal {
    /// The result of a rebalance.
    Assign(Partitions),
    /// The first step of an eager rebalance.
    RevokeAll,
}

/// An assigned partition.
#[derive(Default)]
pub(super) struct Partition {
    pub(super) position: Position,
    /// The topic that the position belongs to, or [`TopicId::ZERO`] if that is not known yet.
    pub(super) topic_id: TopicId,
    /// The end of the readable log in the last fetch response.
    pub(super) end_offset: Option<Offset>,
    pub(super) is_paused: bool,
    /// Whether the fetcher has the partition.
    pub(super) is_fetching: bool,
    /// Whether the listener's `on_assigned` has completed for the partition.
    pub(super) is_announced: bool,
    /// An error to report. The partition is left alone until then.
    pub(super) error: Option<ConsumerError>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Position {
    /// The committed offset must be looked up.
    #[default]
    Committed,
    /// The offset that this start selects must be looked up.
    Start(StartOffset),
    /// The lookup with this number is in progress. A seek makes its result obsolete.
    Pending(u64),
    /// The offset of the next record to return.
    Known(Offset),
}

impl Partition {
    /// Returns whether `poll` must report its error, look up its position or start fetching it.
    pub(super) fn needs_poll(&self) -> bool {
        match self.position {
            _ if self.error.is_some() => !self.is_paused,
            Position::Committed | Position::Start(_) => true,
            Position::Pending(_) => false,
            Position::Known(_) => !self.is_fetching && !self.is_paused,
        }
    }
}

impl State {
    /// Changes a partition. Returns `None` if it is not assigned.
    pub(super) fn change<T>(
        &mut self,
        key: &TopicPartition,
        change: impl FnOnce(&mut Partition) -> T,
    ) -> Option<T> {
        let partition = self.partitions.get_mut(key)?;
        let result = change(partition);
        self.needs_scan |= partition.needs_poll();
        Some(result)
    }

    /// Returns whether `poll` has applied everything that the membership task asked for.
    pub(super) fn is_settled(&self) -> bool {
        self.proposal.is_none() && !self.is_lost
    }

    pub(super) fn assignment(&self) -> Partitions {
        self.partitions.keys().cloned().collect()
    }
}

impl Shared {
    pub(super) fn new(client: &Client, options: ConsumerOptions) -> Rc<Shared> {
        let client = client.without_topic_creation();
        let group_id = options.group_id.as_deref();
        Rc::new(Shared {
            coordinator: group_id.map(|group_id| Coordinator::new(&client, group_id)),
            reactor: client.reactor().clone(),
            client,
            options,
            state: RefCell::default(),
            changed: Notify::new(),
        })
    }

    pub(super) fn coordinator(&self) -> Result<&Coordinator, ConsumerError> {
        let missing = || ConsumerError::invalid("subscriptions and commits require a group.id");
        self.coordinator.as_ref().ok_or_else(missing)
    }

    pub(super) fn instance_id(&self) -> Option<StrBytes> {
        let instance_id = self.options.group_instance_id.clone();
        instance_id.map(StrBytes::from_string)
    }

    /// Changes the state and wakes the tasks that wait for it.
    pub(super) fn update<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        let result = change(&mut self.state.borrow_mut());
        self.changed.notify_all();
        result
    }

    pub(super) async fn wait_for<T>(&self, look: impl Fn(&State) -> Option<T>) -> T {
        loop {
            let changed = self.changed.notified();
            let found = look(&self.state.borrow());
            if let Some(found) = found {
                return found;
            }
            changed.await;
        }
    }

    pub(super) async fn wait_until(&self, condition: impl Fn(&State) -> bool) {
        self.wait_for(|state| condition(state).then_some(())).await;
    }

    /// Asks `poll` to apply a proposal, and waits until it has.
    pub(super) async fn propose(&self, proposal: Proposal) {
        self.update(|state| state.proposal = Some(proposal));
        self.wait_until(State::is_settled).await;
    }
}

/// Groups partitions by topic, as requests list them.
pub(super) fn by_topic<'a>(
    partitions: impl IntoIterator<Item = &'a TopicPartition>,
) -> Vec<(String, Vec<PartitionIndex>)> {
    let mut topics: BTreeMap<&str, Vec<PartitionIndex>> = BTreeMap::new();
    for TopicPartition { topic, partition } in partitions {
        topics.entry(topic).or_default().push(*partition);
    }
    let topics = topics.into_iter();
    topics.map(|(name, all)| (name.to_owned(), all)).collect()
}

//! The behaviour that members of both protocols share.

use std::collections::BTreeMap;
use std::rc::Rc;

use kafka_protocol::protocol::Request;
use ringlog_protocol::types::{KafkaErrorCode, PartitionIndex, TopicId};

use super::link::Link;
use super::offsets::{self, Commit};
use super::roster::Roster;
use crate::checker::{Fate, Lease, Membership, OffsetKey, Window, check_fenced_commit};
use crate::group_plan::{HEARTBEAT_INTERVAL_MS, LASTING_TOPIC, Protocols, SESSION_TIMEOUT_MS};
use crate::tally::State;

/// A topic as an assignment identifies it.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Topic {
    Name(String),
    Id(TopicId),
}

pub(super) type Partition = (Topic, PartitionIndex);

/// A member's state, for the check that its group is stable.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct MemberView {
    pub(super) member_id: String,
    pub(super) epoch: i32,
    pub(super) topics: Vec<String>,
    pub(super) owned: Vec<Partition>,
}

/// The previous member with the same instance ID.
pub(super) struct Predecessor {
    membership: Membership,
    rollback_count: u64,
}

/// How long the coordinator must remember that it fenced a member.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Fence {
    Durable,
    /// As in Kafka, an error response or a classic member's removal may precede the write.
    UntilRestart,
    /// Only the epoch is outdated. A consumer group accepts it from the partition's owner.
    UnlessOwner,
}

/// One run of a consumer process, from its start until it leaves or crashes.
pub(super) struct Member {
    pub(super) link: Link,
    roster: Rc<Roster>,
    slot: usize,
    pub(super) membership: Membership,
    /// An earlier epoch of this membership, or 0.
    previous_epoch: i32,
    pub(super) predecessor: Option<Predecessor>,
    /// The subscribed topics, sorted.
    pub(super) topics: Vec<String>,
    /// A partition has no lease if its topic was being deleted or created when it was assigned.
    pub(super) owned: BTreeMap<Partition, Option<Lease>>,
    /// The lowest OffsetCommit version that the member may use.
    pub(super) commit_version_min: i16,
    /// Whether every response states the group's current epoch, as in a classic group.
    pub(super) has_group_epoch: bool,
    rollback_count: u64,
    pub(super) has_ended: bool,
}

impl Member {
    pub(super) fn new(
        link: Link,
        roster: Rc<Roster>,
        slot: usize,
        instance_id: Option<String>,
    ) -> Member {
        let rollback_count = link.cast.ledger.groups.borrow().rollback_count();
        let mut member = Member {
            roster,
            slot,
            commit_version_min: if instance_id.is_some() { 7 } else { 2 },
            membership: Membership {
                instance_id,
                ..Membership::default()
            },
            previous_epoch: 0,
            predecessor: None,
            topics: Vec::new(),
            owned: BTreeMap::new(),
            has_group_epoch: link.plan().protocols == Protocols::Classic,
            rollback_count,
            has_ended: false,
            link,
        };
        member.subscribe();
        member
    }

    pub(super) fn into_predecessor(self) -> Option<Predecessor> {
        self.is_static().then_some(Predecessor {
            membership: self.membership,
            rollback_count: self.rollback_count,
        })
    }

    pub(super) fn is_static(&self) -> bool {
        self.membership.instance_id.is_some()
    }

    /// Draws a subscription. Most members subscribe to every topic.
    fn subscribe(&mut self) {
        self.topics = self.link.topic_names();
        if self.link.one_in(3) {
            self.topics.retain(|_| self.link.one_in(2));
        }
        if self.topics.is_empty() {
            self.topics.push(LASTING_TOPIC.to_owned());
        }
    }

    /// Publishes the member's state and returns whether it keeps running. After faults have
    /// stopped, a member that must forget its ID starts over without vacating its slot.
    pub(super) fn is_running(&mut self) -> bool {
        if self.must_start_over() {
            self.has_ended |= !self.link.cast.is_over();
            if !self.has_ended {
                self.rollback_count = self.link.cast.ledger.groups.borrow().rollback_count();
                self.link.has_timed_out = false;
                self.forget_membership();
            }
        }
        let view = MemberView {
            member_id: self.membership.member_id.clone(),
            epoch: self.membership.epoch,
            topics: self.topics.clone(),
            owned: self.owned.keys().cloned().collect(),
        };
        self.roster.members.borrow_mut().insert(self.slot, view);
        !self.has_ended && !self.roster.is_finished.get()
    }

    fn must_start_over(&self) -> bool {
        self.link.has_timed_out || self.is_rolled_back()
    }

    fn is_rolled_back(&self) -> bool {
        self.link.cast.ledger.groups.borrow().rollback_count() != self.rollback_count
    }

    pub(super) fn forget_membership(&mut self) {
        self.membership.member_id.clear();
        self.lose_partitions();
        self.forget_epoch();
    }

    pub(super) fn forget_epoch(&mut self) {
        (self.membership.epoch, self.previous_epoch) = (0, 0);
    }

    pub(super) fn lose_partitions(&mut self) {
        self.owned.clear();
    }

    /// Sends a request once. Returns `None` if no usable response arrived.
    pub(super) async fn call<R>(
        &mut self,
        version: i16,
        request: &R,
    ) -> Option<(R::Response, Window)>
    where
        R: Request + std::fmt::Debug,
        R::Response: std::fmt::Debug,
    {
        if self.has_ended || self.must_start_over() {
            return None;
        }
        let sent = self.link.tick();
        let response = self.link.call(version, request).await?;
        (!self.is_rolled_back()).then(|| (response, self.link.window(sent)))
    }

    /// Returns true once in `count` calls, and never after faults have stopped.
    pub(super) fn misbehaves(&self, count: u64) -> bool {
        !self.link.cast.is_over() && self.link.one_in(count)
    }

    pub(super) fn wants_to_leave(&self) -> bool {
        self.roster.is_closed.get() || self.misbehaves(60)
    }

    /// Sometimes crashes, or stalls for about a session timeout.
    pub(super) async fn crash_or_stall(&mut self) {
        if self.misbehaves(80) {
            self.link.reached(State::MemberCrashed);
            self.has_ended = true;
        } else if self.misbehaves(50) {
            self.link.reached(State::MemberStalled);
            self.link.sleep_about(SESSION_TIMEOUT_MS * 5 / 4).await;
        }
    }

    /// Does what an application does between two heartbeats.
    pub(super) async fn work(&mut self) {
        self.link.sleep_about(HEARTBEAT_INTERVAL_MS).await;
        self.crash_or_stall().await;
        if self.misbehaves(2) {
            self.commit().await;
        }
        if self.misbehaves(10) && !self.has_ended {
            let membership = (self.commit_version_min == 9).then_some(&self.membership);
            offsets::fetch(&mut self.link, membership).await;
        }
        if self.misbehaves(25) {
            let outdated = Membership {
                epoch: self.previous_epoch,
                ..self.membership.clone()
            };
            let fence = if self.has_group_epoch {
                Fence::Durable
            } else {
                Fence::UnlessOwner
            };
            self.commit_as_fenced(&outdated, fence).await;
        }
        if let Some(predecessor) = self.predecessor.take()
            && predecessor.rollback_count == self.rollback_count
            && self.membership.epoch > 0
        {
            let replaced = &predecessor.membership;
            self.commit_as_fenced(replaced, Fence::Durable).await;
        }
        if self.misbehaves(80) {
            self.subscribe();
        }
    }

    /// Commits offsets for some of the owned partitions.
    pub(super) async fn commit(&mut self) {
        let named = |(topic, partition): &Partition| match topic {
            Topic::Name(name) => Some((name.clone(), *partition)),
            Topic::Id(topic_id) => Some((self.link.name_of(*topic_id)?, *partition)),
        };
        let chosen = self.owned.keys().filter(|_| !self.link.one_in(3));
        let keys: Vec<OffsetKey> = chosen.filter_map(named).collect();
        let membership = self.membership.clone();
        if let Some((Fate::Acknowledged, window)) = self.commit_as(&membership, &keys).await {
            self.accepted(window);
            self.observe_epoch(self.has_group_epoch, window);
        }
    }

    /// Commits as a member that the last response showed to be fenced, which must fail.
    pub(super) async fn commit_as_fenced(&mut self, fenced: &Membership, fence: Fence) {
        let incarnation = self.link.sent_in_incarnation;
        let keys = [(LASTING_TOPIC.to_owned(), 0)];
        let Some((fate, window)) = self.commit_as(fenced, &keys).await else {
            return;
        };
        if fence == Fence::UnlessOwner && fate == Fate::Acknowledged {
            self.accepted_as_owner(window);
        } else if fence == Fence::Durable || incarnation == self.link.cast.ledger.incarnation.get()
        {
            self.link.check(check_fenced_commit(fenced, fate));
        }
        if fate == Fate::Rejected {
            self.link.reached(State::FencedCommitRejected);
        }
    }

    /// Checks that no other member owned the partition of an accepted commit with an old epoch.
    fn accepted_as_owner(&self, window: Window) {
        let alive = self.link.cast.ledger.topics.borrow().alive();
        let is_lasting = |id: &TopicId| self.link.name_of(*id).as_deref() == Some(LASTING_TOPIC);
        let Some(topic_id) = alive.into_iter().find(is_lasting) else {
            return;
        };
        let names = [Topic::Id(topic_id), Topic::Name(LASTING_TOPIC.to_owned())];
        let held = names.into_iter().find_map(|it| *self.owned.get(&(it, 0))?);
        let lease = held.unwrap_or_else(|| {
            let member = format!("{} (with an old epoch)", self.membership.member_id);
            self.link
                .checker()
                .owners
                .assigned((topic_id, 0), member, window)
        });
        let accepted = self.link.checker().owners.accepted(lease, window.sent);
        self.link.check(accepted);
    }

    async fn commit_as(
        &mut self,
        member: &Membership,
        keys: &[OffsetKey],
    ) -> Option<(Fate, Window)> {
        if self.has_ended || self.must_start_over() || keys.is_empty() || member.epoch <= 0 {
            return None;
        }
        let commit = Commit {
            version: self.link.version(self.commit_version_min, 9),
            member: Some(member),
            keys,
        };
        let result = offsets::commit(&mut self.link, commit).await;
        (!self.is_rolled_back()).then_some(result)
    }

    /// Handles a response which says that the coordinator no longer accepts this member.
    pub(super) async fn fenced(&mut self, error: KafkaErrorCode) {
        if self.membership.epoch > 0 {
            self.link.reached(State::MemberFenced);
        }
        self.lose_partitions();
        let fenced = self.membership.clone();
        let fence = match error {
            KafkaErrorCode::FENCED_MEMBER_EPOCH => Fence::UnlessOwner,
            _ => Fence::UntilRestart,
        };
        self.commit_as_fenced(&fenced, fence).await;
    }

    /// Handles the acknowledgement of a request to leave.
    pub(super) async fn left(&mut self, fence: Fence) {
        self.link.reached(State::MemberLeft);
        let former = self.membership.clone();
        self.commit_as_fenced(&former, fence).await;
    }

    /// Records that the coordinator accepted a request sent with the current epoch and partitions.
    pub(super) fn accepted(&self, window: Window) {
        for lease in self.owned.values().flatten() {
            if self.link.name_of(lease.topic_id).is_some() {
                let accepted = self.link.checker().owners.accepted(*lease, window.sent);
                self.link.check(accepted);
                self.link.reached(State::OwnerChecked);
            }
        }
    }

    /// Adopts the epoch of a response. `is_current` says that it is also the group's epoch.
    pub(super) fn advance(&mut self, epoch: i32, is_current: bool, window: Window) {
        self.link.saw_loaded_coordinator();
        if epoch > self.membership.epoch {
            self.previous_epoch = self.membership.epoch;
        }
        let advanced = self.membership.advance(epoch);
        self.link.check(advanced);
        self.observe_epoch(is_current, window);
    }

    fn observe_epoch(&self, is_current: bool, window: Window) {
        // A member of the other protocol replaces an empty group, which restarts its epochs.
        if self.link.plan().protocols != Protocols::Mixed {
            let epoch = self.membership.epoch;
            let observed = self
                .link
                .checker()
                .epochs
                .observed(epoch, is_current, window);
            self.link.check(observed);
        }
    }

    /// Takes ownership of a partition. `topic_id` is `None` if the topic's ID is uncertain.
    pub(super) fn acquire(
        &mut self,
        partition: Partition,
        topic_id: Option<TopicId>,
        window: Window,
    ) {
        let lease = topic_id.map(|topic_id| {
            let (id, epoch) = (&self.membership.member_id, self.membership.epoch);
            let member = format!("{id} (assigned in epoch {epoch})");
            let owners = &mut self.link.checker().owners;
            owners.assigned((topic_id, partition.1), member, window)
        });
        self.owned.insert(partition, lease);
    }
}

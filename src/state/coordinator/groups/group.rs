//! A group of any type with its offsets, and what the types have in common.

use std::collections::BTreeSet;

use ringlog_protocol::StrBytes;
use ringlog_protocol::consumer_protocol::PROTOCOL_TYPE;
use ringlog_protocol::messages::list_groups_response::ListedGroup;
use ringlog_protocol::messages::{GroupId, OffsetCommitRequest};
use ringlog_protocol::types::{KafkaErrorCode, TopicId};

use super::classic::{ClassicGroup, State};
use super::consumer::{ConsumerGroup, not_a_consumer_group};
use super::context::Context;
use super::offsets::{Committed, Offsets};
use super::request::Client;
use super::share::ShareGroup;
use super::streams::StreamsGroup;
use crate::coordinator::machine::Failure;

/// A group that only stores offsets is an empty classic group without a protocol type.
#[derive(Debug)]
pub(super) enum Membership {
    Classic(ClassicGroup),
    Consumer(ConsumerGroup),
    /// It has no offsets and never changes its type. [`ShareGroup::call`] handles its requests.
    Share(Box<ShareGroup>),
    Streams(Box<StreamsGroup>),
}

impl Default for Membership {
    fn default() -> Membership {
        Membership::Classic(ClassicGroup::default())
    }
}

#[derive(Default, Debug)]
pub(super) struct Group {
    pub(super) membership: Membership,
    pub(super) offsets: Offsets,
}

impl Membership {
    pub(super) fn is_empty(&self) -> bool {
        match self {
            Membership::Classic(group) => group.state == State::Empty,
            Membership::Consumer(group) => group.members.is_empty(),
            Membership::Share(group) => group.members.is_empty(),
            Membership::Streams(group) => group.members.is_empty(),
        }
    }

    pub(super) fn member_count(&self) -> usize {
        match self {
            Membership::Classic(group) => group.members.len(),
            Membership::Consumer(group) => group.members.len(),
            Membership::Share(group) => group.members.len(),
            Membership::Streams(group) => group.members.len(),
        }
    }

    /// The estimated memory of the members in bytes.
    pub(super) fn size(&self) -> usize {
        match self {
            Membership::Classic(group) => group.size(),
            Membership::Consumer(group) => group.size(),
            Membership::Share(group) => group.size(),
            Membership::Streams(group) => group.size(),
        }
    }

    /// Frees the node that a map keeps after its last member has left. It is larger than the
    /// estimate of a whole empty group.
    pub(super) fn shrink(&mut self) {
        if self.member_count() > 0 {
            return;
        }
        match self {
            Membership::Classic(group) => group.members.clear(),
            Membership::Consumer(group) => group.members.clear(),
            Membership::Share(group) => group.members.clear(),
            Membership::Streams(group) => group.members.clear(),
        }
    }

    /// Whether the members are consumers, and not Connect workers for example.
    pub(super) fn has_consumers(&self) -> bool {
        match self {
            Membership::Classic(group) => &*group.protocol_type == PROTOCOL_TYPE,
            Membership::Consumer(_) | Membership::Streams(_) => true,
            Membership::Share(_) => false,
        }
    }

    /// Returns `None` if the members' subscriptions are unknown.
    pub(super) fn subscribed_topics(&self) -> Option<BTreeSet<StrBytes>> {
        match self {
            _ if self.is_empty() => Some(BTreeSet::new()),
            _ if !self.has_consumers() => None,
            Membership::Classic(group) => group.subscribed_topics(),
            Membership::Consumer(group) => Some(group.subscribed_topics()),
            Membership::Share(_) => None,
            Membership::Streams(group) => Some(group.subscribed_topics()),
        }
    }

    pub(super) fn check_commit(
        &mut self,
        context: &mut Context<'_>,
        client: &Client,
        request: &OffsetCommitRequest,
    ) -> Result<(), Failure> {
        if request.generation_id_or_member_epoch < 0 && self.is_empty() {
            return Ok(());
        }
        match self {
            Membership::Classic(group) => Ok(group.check_commit(context, request)?),
            Membership::Consumer(group) => group.check_commit(context, client, request),
            Membership::Share(_) => Err(not_a_consumer_group(context)),
            Membership::Streams(group)
                if client.api_version < 9 && group.members.contains_key(&request.member_id) =>
            {
                Err(KafkaErrorCode::UNSUPPORTED_VERSION.into())
            }
            Membership::Streams(group) => Ok(group.check_commit(request)?),
        }
    }

    /// Fences a transactional commit by the member that it names, if it names one (KIP-447). Unlike
    /// a plain commit, it is accepted during a rebalance and does not count as a heartbeat.
    pub(super) fn check_transactional_commit(
        &mut self,
        context: &Context<'_>,
        request: &OffsetCommitRequest,
    ) -> Result<(), Failure> {
        let (id, generation) = (&request.member_id, request.generation_id_or_member_epoch);
        let is_anonymous = id.is_empty() && request.group_instance_id.is_none();
        if generation < 0 && (is_anonymous || self.is_empty()) {
            return Ok(());
        }
        let current = match self {
            Membership::Classic(group) => group.generation_of(request)?,
            Membership::Consumer(group) => return group.check_commit_epoch(context, request),
            Membership::Share(_) => return Err(KafkaErrorCode::GROUP_ID_NOT_FOUND.into()),
            Membership::Streams(group) => return Ok(group.check_commit(request)?),
        };
        if generation == current {
            Ok(())
        } else {
            Err(KafkaErrorCode::ILLEGAL_GENERATION.into())
        }
    }

    pub(super) fn listed(&self, group_id: &StrBytes) -> ListedGroup {
        let (group_type, protocol_type, state) = match self {
            Membership::Classic(it) => ("classic", it.protocol_type.clone(), it.state.name()),
            Membership::Consumer(it) => ("consumer", PROTOCOL_TYPE.into(), it.state_name()),
            Membership::Share(it) => ("share", "share".into(), it.state_name()),
            Membership::Streams(it) => ("streams", "streams".into(), it.state_name()),
        };
        ListedGroup::default()
            .with_group_id(GroupId(group_id.clone()))
            .with_group_type(group_type.into())
            .with_protocol_type(protocol_type)
            .with_group_state(state.into())
    }

    /// Starts the timeouts of members that were loaded or converted.
    pub(super) fn resume(&mut self, context: &mut Context<'_>) {
        context.is_resized = true;
        match self {
            Membership::Classic(group) => group.resume(context),
            Membership::Consumer(group) => group.resume(context),
            Membership::Share(group) => group.resume(context),
            Membership::Streams(group) => group.resume(context),
        }
    }

    pub(super) fn on_timer(&mut self, context: &mut Context<'_>) {
        match self {
            Membership::Classic(group) => group.on_timer(context),
            Membership::Share(group) => group.on_timer(context),
            Membership::Streams(group) => group.on_timer(context),
            Membership::Consumer(group) => {
                let expired = group.expired_members(context);
                self.remove_consumer_members(context, &expired);
                if let Membership::Consumer(group) = self
                    && group.schedule.is_waiting()
                {
                    group.update_epoch(context, false);
                    group.update_target(context);
                }
            }
        }
    }
}

impl Group {
    /// Writes the tombstones of an empty group, which the caller then drops. A share group is
    /// deleted only by its own task, after its state.
    pub(super) fn delete(&mut self, context: &mut Context<'_>) -> Result<(), Failure> {
        if !self.membership.is_empty() {
            return Err(KafkaErrorCode::NON_EMPTY_GROUP.into());
        }
        self.offsets
            .delete_where(context, |_| Some(|_: &Committed| true));
        match &self.membership {
            Membership::Classic(group) => group.write_tombstone(context),
            Membership::Consumer(group) => group.write_tombstones(context),
            Membership::Streams(group) => group.write_tombstones(context),
            Membership::Share(_) => return Err(not_a_consumer_group(context)),
        }
        Ok(())
    }

    /// Starts the offsets' retention time when the last member has left. A classic group stores
    /// that time itself, but the records of the other types have no field for it.
    pub(super) fn became_empty(&mut self, context: &mut Context<'_>) {
        if matches!(
            self.membership,
            Membership::Consumer(_) | Membership::Streams(_)
        ) {
            // Expiry is no more precise than this.
            let interval = context.settings().offsets_retention_check_interval;
            let time = context.now.wall.saturating_sub(interval.as_millis() as i64);
            self.offsets.renew(context, time, |_| true);
        }
    }

    /// Deletes the offsets that have outlived `offsets.retention.minutes` (KIP-211, KIP-496).
    ///
    /// Those of subscribed topics are renewed after half of that time. Some clients never commit an
    /// unchanged offset, which would otherwise expire during a restart of its only subscriber.
    pub(super) fn expire_offsets(&mut self, context: &mut Context<'_>) {
        if !context.now.may_expire {
            return;
        }
        let empty_since = match &self.membership {
            Membership::Classic(group) if group.protocol_type.is_empty() => -1,
            Membership::Classic(group) => match group.state {
                State::Empty => group.state_timestamp,
                State::Stable => -1,
                State::PreparingRebalance | State::CompletingRebalance => return,
            },
            Membership::Consumer(_) | Membership::Streams(_) => -1,
            Membership::Share(_) => return,
        };
        let (now, retention_ms) = (context.now.wall, context.settings().offsets_retention_ms);
        let has_expired = |committed: &Committed| match committed.expire_timestamp {
            // A commit to a group that has long been empty gets the full retention time too.
            -1 => now.saturating_sub(committed.commit_timestamp.max(empty_since)) >= retention_ms,
            expire_timestamp => now >= expire_timestamp,
        };
        let renewal_time = now.saturating_sub(retention_ms / 2);
        let is_due = |it: &Committed| has_expired(it) || it.is_committed_by(renewal_time);
        // Decoding the subscriptions of a large classic group costs far more than this scan.
        if !self.offsets.topics().any(|(_, it)| it.values().any(is_due)) {
            return;
        }
        let Some(subscribed) = self.membership.subscribed_topics() else {
            return;
        };
        let is_subscribed = |topic: &str| subscribed.contains(topic.as_bytes());
        self.offsets.renew(context, renewal_time, is_subscribed);
        let rule = |topic: &str| (!is_subscribed(topic)).then_some(&has_expired);
        self.offsets.delete_settled_where(context, rule);
    }

    /// Deletes the offsets of topics that no longer exist. The broker may have stopped between a
    /// topic's deletion and the tombstones, and the topic may have been created again since.
    pub(super) fn delete_stale_offsets(&mut self, context: &mut Context<'_>) {
        let image = context.shared.image.clone();
        self.offsets.delete_where(context, |topic| {
            let current = image.topic_by_name(topic).map(|topic| topic.topic_id);
            Some(move |committed: &Committed| {
                current.is_none_or(|id| ![id, TopicId::ZERO].contains(&committed.topic_id))
            })
        });
    }
}

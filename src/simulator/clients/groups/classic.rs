//! A member that uses the classic protocol: eager or cooperative, dynamic or static.

use std::time::Duration;

use bytes::Bytes;
use ringlog_protocol::consumer_protocol::{Assignment, PROTOCOL_TYPE, Subscription};
use ringlog_protocol::messages::join_group_request::JoinGroupRequestProtocol;
use ringlog_protocol::messages::leave_group_request::MemberIdentity;
use ringlog_protocol::messages::{
    HeartbeatRequest, JoinGroupRequest, JoinGroupResponse, LeaveGroupRequest, SyncGroupRequest,
};
use ringlog_protocol::types::{KafkaErrorCode, Monotonic, TopicId};

use super::leader::{self, COOPERATIVE, RANGE, ROUND_ROBIN};
use super::link::text;
use super::member::{Fence, Member, Topic};
use super::offsets::by_topic;
use crate::checker::{Invariant, OffsetKey, Window};
use crate::group_plan::{Protocols, REBALANCE_TIMEOUT_MS, SESSION_TIMEOUT_MS};
use crate::tally::State;

/// The subscribed topics with their IDs and partition counts.
type Metadata = Vec<(String, Option<(TopicId, i32)>)>;

struct Classic<'a> {
    member: &'a mut Member,
    assignors: &'static [&'static str],
    /// Whether the member keeps its partitions while it rejoins.
    is_cooperative: bool,
    subscription_version: i16,
    must_join: bool,
    /// The metadata for which the member last caused a rebalance. `None` after a static member
    /// has replaced its predecessor, which causes none.
    balanced_for: Option<Metadata>,
    /// Whether the broker computed this membership's last assignment, as in a KIP-848 group.
    was_assigned_by_broker: Option<bool>,
    /// When the last successful Heartbeat or SyncGroup was sent, at the earliest.
    accepted_at: Monotonic,
}

/// Runs the member until it leaves or crashes.
pub(super) async fn run(member: &mut Member) {
    let link = &member.link;
    let is_cooperative = link.plan().is_cooperative && !link.one_in(4);
    let mut classic = Classic {
        // The log stores only the selected assignor, so after a restart every member must offer it.
        assignors: match (link.plan().is_cooperative, link.one_in(2)) {
            (true, _) => &[COOPERATIVE],
            (false, true) => &[RANGE, ROUND_ROBIN],
            (false, false) => &[ROUND_ROBIN, RANGE],
        },
        is_cooperative,
        subscription_version: link.version(if is_cooperative { 2 } else { 0 }, 3),
        must_join: true,
        balanced_for: None,
        was_assigned_by_broker: None,
        accepted_at: Monotonic::default(),
        member,
    };
    while classic.member.is_running() {
        if classic.member.wants_to_leave() {
            return classic.leave().await;
        }
        if classic.must_join || classic.member.membership.epoch == 0 {
            classic.rebalance().await;
        } else {
            classic.member.work().await;
            classic.heartbeat().await;
        }
    }
}

impl Classic<'_> {
    /// Draws a version up to `high`. Static members need at least `static_low`.
    fn version(&self, static_low: i16, high: i16) -> i16 {
        let low = if self.member.is_static() {
            static_low
        } else {
            0
        };
        self.member.link.version(low, high)
    }

    fn metadata(&self) -> Metadata {
        let with_topic = |name: &String| (name.clone(), self.member.link.topic(name));
        self.member.topics.iter().map(with_topic).collect()
    }

    async fn heartbeat(&mut self) {
        let membership = &self.member.membership;
        let request = HeartbeatRequest::default()
            .with_group_id(self.member.link.group_id())
            .with_member_id(text(&membership.member_id))
            .with_group_instance_id(membership.instance_id.as_deref().map(text))
            .with_generation_id(membership.epoch);
        let sent_at = self.member.link.cast.reactor.now();
        let loaded_in = self.member.link.checker().loaded_in_incarnation;
        let Some((response, window)) = self.member.call(self.version(3, 4), &request).await else {
            return;
        };
        match KafkaErrorCode::error_of(response.error_code) {
            // As in Kafka, a coordinator that is loading accepts every classic heartbeat.
            None if loaded_in != self.member.link.cast.ledger.incarnation.get() => {}
            None => {
                self.accepted_at = sent_at;
                self.member.accepted(window);
            }
            Some(KafkaErrorCode::REBALANCE_IN_PROGRESS) => {
                self.member.accepted(window);
                self.must_join = true;
                if self.member.misbehaves(2) {
                    self.member.commit().await;
                }
            }
            Some(error) => self.failed("Heartbeat", error).await,
        }
        self.must_join |= match &self.balanced_for {
            Some(metadata) => *metadata != self.metadata(),
            None => self.member.link.cast.is_over() || self.member.link.one_in(10),
        };
    }

    async fn failed(&mut self, api: &str, error: KafkaErrorCode) {
        match error {
            KafkaErrorCode::REBALANCE_IN_PROGRESS => self.member.link.back_off().await,
            KafkaErrorCode::ILLEGAL_GENERATION => self.member.lose_partitions(),
            KafkaErrorCode::UNKNOWN_MEMBER_ID | KafkaErrorCode::FENCED_INSTANCE_ID => {
                self.member.fenced(error).await;
                self.member.forget_membership();
            }
            _ => return self.member.link.failed(api, error).await,
        }
        self.must_join = true;
    }

    async fn rebalance(&mut self) {
        self.must_join = true;
        if !self.is_cooperative {
            self.member.lose_partitions();
        }
        if self.member.membership.epoch == 0 {
            self.was_assigned_by_broker = None;
        }
        let metadata = self.metadata();
        let may_replace = self.member.is_static() && self.member.membership.member_id.is_empty();
        // The coordinator rebalances if a known member's subscription changes in any byte.
        let user_data = format!("{may_replace} {metadata:?}");
        let Some(joined) = self.join(user_data.into()).await else {
            return;
        };
        self.member.crash_or_stall().await;
        let sent_at = self.member.link.cast.reactor.now();
        let Some((assignment, window)) = self.sync(&joined).await else {
            return;
        };
        self.count_rebalance(&joined, may_replace);
        if joined.generation_id < self.member.membership.epoch && self.may_be_in_new_group() {
            self.member.forget_epoch();
        }
        self.accepted_at = sent_at;
        let is_current = self.member.has_group_epoch;
        self.member
            .advance(joined.generation_id, is_current, window);
        let before = std::mem::take(&mut self.member.owned);
        for (name, partitions) in assignment.partitions {
            let known = metadata.iter().find(|(subscribed, _)| *subscribed == name);
            let topic_id = known.and_then(|(_, topic)| *topic).map(|(id, _)| id);
            for partition in partitions {
                let partition = (Topic::Name(name.clone()), partition);
                self.member.acquire(partition, topic_id, window);
            }
        }
        self.must_join = before.keys().any(|p| !self.member.owned.contains_key(p));
        if self.must_join {
            self.member.link.reached(State::CooperativeRevocation);
        }
        self.balanced_for = (!may_replace).then_some(metadata);
    }

    /// Returns whether the member may have timed out and joined a group that has replaced its own.
    /// As in Kafka, a KIP-848 group admits a dynamic classic member with an unknown ID as new.
    fn may_be_in_new_group(&self) -> bool {
        let link = &self.member.link;
        let silence = link.cast.reactor.now().since(self.accepted_at);
        link.plan().protocols == Protocols::Mixed
            && !self.member.is_static()
            && silence >= Duration::from_millis(REBALANCE_TIMEOUT_MS.min(SESSION_TIMEOUT_MS))
    }

    fn count_rebalance(&mut self, joined: &JoinGroupResponse, may_replace: bool) {
        let link = &self.member.link;
        link.reached(State::ClassicAssignment);
        if may_replace && self.member.predecessor.is_some() {
            link.reached(State::StaticMemberReturned);
        }
        let by_broker = joined.leader.is_empty();
        match (self.was_assigned_by_broker.replace(by_broker), by_broker) {
            (Some(false), true) => link.reached(State::GroupUpgraded),
            (Some(true), false) => link.reached(State::GroupDowngraded),
            _ => {}
        }
    }

    fn subscription(&self, user_data: Bytes) -> Bytes {
        let owned = self.member.owned.keys().filter_map(|owned| match owned {
            (Topic::Name(name), partition) => Some((name.clone(), *partition)),
            (Topic::Id(_), _) => None,
        });
        let owned: Vec<OffsetKey> = owned.collect();
        let subscription = Subscription {
            version: self.subscription_version,
            topics: self.member.topics.clone(),
            user_data: Some(user_data),
            owned: (by_topic(&owned).into_iter())
                .map(|(name, partitions)| (name.to_owned(), partitions))
                .collect(),
            generation: self.member.membership.epoch,
            rack: None,
        };
        subscription.encode()
    }

    async fn join(&mut self, user_data: Bytes) -> Option<JoinGroupResponse> {
        let subscription = self.subscription(user_data);
        let protocols = self.assignors.iter().map(|name| {
            JoinGroupRequestProtocol::default()
                .with_name(text(name))
                .with_metadata(subscription.clone())
        });
        let (version, membership) = (self.version(5, 9), &self.member.membership);
        let request = JoinGroupRequest::default()
            .with_group_id(self.member.link.group_id())
            .with_member_id(text(&membership.member_id))
            .with_group_instance_id(membership.instance_id.as_deref().map(text))
            .with_session_timeout_ms(SESSION_TIMEOUT_MS as i32)
            .with_rebalance_timeout_ms(if version > 0 {
                REBALANCE_TIMEOUT_MS as i32
            } else {
                -1
            })
            .with_protocol_type(text(PROTOCOL_TYPE))
            .with_protocols(protocols.collect());
        let (response, _) = self.member.call(version, &request).await?;
        match KafkaErrorCode::error_of(response.error_code) {
            None | Some(KafkaErrorCode::MEMBER_ID_REQUIRED) => {
                self.member.membership.member_id = response.member_id.to_string();
            }
            Some(error) => self.failed("JoinGroup", error).await,
        }
        (response.error_code == 0).then_some(response)
    }

    async fn sync(&mut self, joined: &JoinGroupResponse) -> Option<(Assignment, Window)> {
        let (version, link) = (self.version(3, 5), &self.member.link);
        let mut request = SyncGroupRequest::default()
            .with_group_id(link.group_id())
            .with_member_id(joined.member_id.clone())
            .with_group_instance_id(self.member.membership.instance_id.as_deref().map(text))
            .with_generation_id(joined.generation_id);
        if version >= 5 {
            request.protocol_type = Some(text(PROTOCOL_TYPE));
            request.protocol_name = joined.protocol_name.clone();
        }
        if joined.leader == joined.member_id && !joined.skip_assignment {
            request.assignments = link.check(leader::assign(link, joined))?;
        }
        let may_migrate = link.plan().protocols == Protocols::Mixed;
        let (response, window) = self.member.call(version, &request).await?;
        match KafkaErrorCode::error_of(response.error_code) {
            None if response.assignment.is_empty() => return Some((Assignment::default(), window)),
            None => {
                let decoded = Assignment::decode(&response.assignment);
                let decoded = decoded.map_err(|error| Invariant::Answers.broken(error.to_string()));
                return Some((self.member.link.check(decoded)?, window));
            }
            // A migration since JoinGroup may have selected another assignor.
            Some(KafkaErrorCode::INCONSISTENT_GROUP_PROTOCOL) if may_migrate => {}
            Some(error) => self.failed("SyncGroup", error).await,
        }
        None
    }

    async fn leave(&mut self) {
        self.member.lose_partitions();
        let (version, membership) = (self.version(3, 5), &self.member.membership);
        if membership.member_id.is_empty() {
            return;
        }
        let mut request = LeaveGroupRequest::default().with_group_id(self.member.link.group_id());
        if version < 3 {
            request.member_id = text(&membership.member_id);
        } else {
            let identity = MemberIdentity::default()
                .with_member_id(text(&membership.member_id))
                .with_group_instance_id(membership.instance_id.as_deref().map(text));
            request.members = vec![identity];
        }
        let Some((response, _)) = self.member.call(version, &request).await else {
            return;
        };
        let of_members = response.members.iter().map(|member| member.error_code);
        let mut codes = [response.error_code].into_iter().chain(of_members);
        match codes.find_map(KafkaErrorCode::error_of) {
            None => self.member.left(Fence::UntilRestart).await,
            Some(error) => self.failed("LeaveGroup", error).await,
        }
    }
}

//! Members of a group, which share the first topic's partitions across coordinator failovers.
//!
//! A deposed coordinator may still respond to heartbeats, so only an acknowledged offset commit
//! shows that a member owns its partitions.

use std::collections::BTreeMap;

use bytes::Bytes;
use ringlog_protocol::messages::consumer_group_heartbeat_request::TopicPartitions;
use ringlog_protocol::messages::join_group_request::JoinGroupRequestProtocol;
use ringlog_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use ringlog_protocol::messages::sync_group_request::SyncGroupRequestAssignment;
use ringlog_protocol::messages::{
    ConsumerGroupHeartbeatRequest, GroupId, HeartbeatRequest, JoinGroupRequest,
    OffsetCommitRequest, SyncGroupRequest,
};
use ringlog_protocol::types::{KafkaErrorCode, NodeId, PartitionIndex, TopicId};
use ringlog_protocol::{StrBytes, to_uuid};
use ringlog_state::metadata::GROUP_METADATA_TOPIC;

use super::link::{Link, TIMEOUT_MS, text, topic_name};
use crate::checker::{Lease, Tick, Window};
use crate::cluster::event::Event;
use crate::cluster::plan::{GROUP_SESSION_MS, GroupProtocol};
use crate::cluster::shared::Activity;

const GROUP: &str = "members";

/// A member crashes after one of this many commits, on average.
const COMMITS_PER_CRASH: u64 = 30;

struct Member {
    link: Link,
    protocol: GroupProtocol,
    topic_id: TopicId,
    id: StrBytes,
    /// The generation or member epoch; 0 while the member has to join.
    epoch: i32,
    /// Each partition with the request that assigned it, and its lease after the first commit.
    owned: BTreeMap<PartitionIndex, (Window, Option<Lease>)>,
}

/// Returns when a commit has succeeded after the fault phase.
pub(super) async fn run(mut link: Link, protocol: GroupProtocol) {
    let topic_id = loop {
        match link.route(link.shared.plan.topics()[0].name, 0).await {
            Some(route) => break route.partition.topic_id,
            None => link.back_off().await,
        }
    };
    let mut member = Member {
        link,
        protocol,
        topic_id,
        id: StrBytes::new(),
        epoch: 0,
        owned: BTreeMap::new(),
    };
    while member.use_coordinator().await.is_none() {
        member.link.back_off().await;
    }
}

impl Member {
    async fn use_coordinator(&mut self) -> Option<()> {
        let node = self.link.coordinator(GROUP).await?;
        loop {
            let is_last = self.link.shared.is_healed.get();
            let is_member = match self.protocol {
                GroupProtocol::Classic if self.epoch == 0 => self.join(node).await?,
                GroupProtocol::Classic => self.heartbeat(node).await?,
                GroupProtocol::Consumer => self.reconcile(node).await?,
            };
            if !is_member || !self.commit(node).await? {
                self.link.back_off().await;
                continue;
            }
            if is_last {
                return Some(());
            }
            if self.link.shared.one_in(COMMITS_PER_CRASH) {
                self.restart();
            }
            self.link.sleep_up_to(800).await;
        }
    }

    fn restart(&mut self) {
        (self.id, self.epoch) = (StrBytes::new(), 0);
        self.owned.clear();
    }

    fn tick(&self) -> Tick {
        self.link.shared.groups.borrow_mut().tick()
    }

    /// Returns whether a request succeeded, or `None` if the coordinator must be found again.
    fn outcome(&mut self, api: &str, code: i16) -> Option<bool> {
        match KafkaErrorCode::error_of(code) {
            Some(
                KafkaErrorCode::UNKNOWN_MEMBER_ID
                | KafkaErrorCode::FENCED_MEMBER_EPOCH
                | KafkaErrorCode::GROUP_ID_NOT_FOUND,
            ) => self.restart(),
            Some(
                KafkaErrorCode::REBALANCE_IN_PROGRESS
                | KafkaErrorCode::ILLEGAL_GENERATION
                | KafkaErrorCode::MEMBER_ID_REQUIRED,
            ) => {
                self.epoch = 0;
                self.owned.clear();
            }
            Some(KafkaErrorCode::STALE_MEMBER_EPOCH) => {}
            _ => return self.link.succeeded(api, code, &[]).then_some(true),
        }
        Some(false)
    }

    fn assign(&mut self, partitions: Vec<PartitionIndex>, sent: Tick) {
        let received = self.tick();
        self.owned.retain(|index, _| partitions.contains(index));
        for index in partitions {
            self.owned
                .entry(index)
                .or_insert((Window { sent, received }, None));
        }
    }

    /// Joins a classic group. An assignment has one byte for each partition.
    async fn join(&mut self, node: NodeId) -> Option<bool> {
        let request = JoinGroupRequest::default()
            .with_group_id(GroupId(text(GROUP)))
            .with_member_id(self.id.clone())
            .with_session_timeout_ms(GROUP_SESSION_MS as i32)
            .with_rebalance_timeout_ms(TIMEOUT_MS)
            .with_protocol_type(text("simulation"))
            .with_protocols(vec![
                JoinGroupRequestProtocol::default().with_name(text("any")),
            ]);
        let joined = self.link.call(node, 5, request).await?;
        if joined.error_code == KafkaErrorCode::MEMBER_ID_REQUIRED.code() {
            self.id = joined.member_id;
        }
        if !self.outcome("JoinGroup", joined.error_code)? {
            return Some(false);
        }
        let count = self.link.shared.plan.topics()[0].partition_count as u8;
        let members = self.link.shared.shuffled(joined.members);
        let assignments = members.iter().zip(0..).map(|(member, first)| {
            SyncGroupRequestAssignment::default()
                .with_member_id(member.member_id.clone())
                .with_assignment(Bytes::from_iter((first..count).step_by(members.len())))
        });
        let request = SyncGroupRequest::default()
            .with_group_id(GroupId(text(GROUP)))
            .with_member_id(self.id.clone())
            .with_generation_id(joined.generation_id)
            .with_assignments(assignments.collect());
        let sent = self.tick();
        let synced = self.link.call(node, 3, request).await?;
        let is_member = self.outcome("SyncGroup", synced.error_code)?;
        if is_member {
            self.epoch = joined.generation_id;
            self.assign(synced.assignment.into_iter().map(i32::from).collect(), sent);
        }
        Some(is_member)
    }

    async fn heartbeat(&mut self, node: NodeId) -> Option<bool> {
        let request = HeartbeatRequest::default()
            .with_group_id(GroupId(text(GROUP)))
            .with_member_id(self.id.clone())
            .with_generation_id(self.epoch);
        let response = self.link.call(node, 4, request).await?;
        self.outcome("Heartbeat", response.error_code)
    }

    /// Sends a full heartbeat of the consumer protocol, and adopts its assignment.
    async fn reconcile(&mut self, node: NodeId) -> Option<bool> {
        let sent = self.tick();
        if self.id.is_empty() {
            self.id = text(&format!("member-{sent}"));
        }
        let owned = TopicPartitions::default()
            .with_topic_id(to_uuid(self.topic_id))
            .with_partitions(self.owned.keys().copied().collect());
        let topic = topic_name(self.link.shared.plan.topics()[0].name);
        let request = ConsumerGroupHeartbeatRequest::default()
            .with_group_id(GroupId(text(GROUP)))
            .with_member_id(self.id.clone())
            .with_member_epoch(self.epoch)
            .with_rebalance_timeout_ms(GROUP_SESSION_MS as i32)
            .with_subscribed_topic_names(Some(vec![topic]))
            .with_topic_partitions(Some(Vec::from_iter((self.epoch > 0).then_some(owned))));
        let response = self.link.call(node, 1, request).await?;
        if !self.outcome("ConsumerGroupHeartbeat", response.error_code)? {
            return Some(false);
        }
        self.epoch = response.member_epoch;
        if let Some(assignment) = response.assignment {
            let topics = assignment.topic_partitions.into_iter();
            self.assign(topics.flat_map(|it| it.partitions).collect(), sent);
        }
        Some(true)
    }

    async fn commit(&mut self, node: NodeId) -> Option<bool> {
        let topic = OffsetCommitRequestTopic::default()
            .with_name(topic_name(self.link.shared.plan.topics()[0].name))
            .with_partitions(vec![OffsetCommitRequestPartition::default()]);
        let request = OffsetCommitRequest::default()
            .with_group_id(GroupId(text(GROUP)))
            .with_member_id(self.id.clone())
            .with_generation_id_or_member_epoch(self.epoch)
            .with_topics(vec![topic]);
        let sent = self.tick();
        let response = self.link.call(node, 9, request).await?;
        let is_accepted =
            self.outcome("OffsetCommit", response.topics[0].partitions[0].error_code)?;
        if is_accepted {
            self.check_ownership(sent);
        }
        Some(is_accepted)
    }

    fn check_ownership(&mut self, sent: Tick) {
        let shared = &self.link.shared;
        let may_lose = (shared.metadata().live())
            .any(|(_, it)| it.topic.name == GROUP_METADATA_TOPIC && it.loss.is_permitted);
        let mut groups = shared.groups.borrow_mut();
        let owners = &mut groups.group(0).owners;
        for (&index, (window, lease)) in &mut self.owned {
            shared.succeeded(Activity::Ownership(index));
            if may_lose {
                continue;
            }
            let assigned = || owners.assigned((self.topic_id, index), self.id.to_string(), *window);
            let lease = *lease.get_or_insert_with(assigned);
            shared.check(owners.accepted(lease, sent).map_err(|it| it.to_string()));
            shared.count(match self.protocol {
                GroupProtocol::Classic => Event::ClassicOwner,
                GroupProtocol::Consumer => Event::ConsumerOwner,
            });
        }
    }
}

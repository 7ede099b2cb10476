//! A member that uses the KIP-848 protocol: dynamic or static, by topic names or by regex.

use std::collections::{BTreeMap, BTreeSet};

use ringlog_protocol::messages::consumer_group_heartbeat_request::TopicPartitions;
use ringlog_protocol::messages::{ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse};
use ringlog_protocol::types::{KafkaErrorCode, TopicId};
use ringlog_protocol::{from_uuid, to_uuid};

use super::link::{text, topic_name};
use super::member::{Fence, Member, Partition, Topic};
use crate::checker::Window;
use crate::group_plan::{HEARTBEAT_INTERVAL_MS, REBALANCE_TIMEOUT_MS};
use crate::tally::State;

const LEAVE_EPOCH: i32 = -1;
const STATIC_LEAVE_EPOCH: i32 = -2;

/// The fields that a heartbeat omits while they are unchanged.
struct Reported {
    topics: Vec<String>,
    owned: Vec<Partition>,
}

struct Consumer<'a> {
    member: &'a mut Member,
    version: i16,
    assignor: Option<&'static str>,
    uses_regex: bool,
    /// The state that the coordinator has acknowledged. `None` makes the next heartbeat a full one.
    reported: Option<Reported>,
    /// The last assignment. The member also owns the partitions that it has yet to revoke.
    assigned: BTreeSet<Partition>,
    /// The chance of finishing a revocation before a heartbeat is one in this number.
    revocation_slowness: u64,
}

/// Runs the member until it leaves or crashes.
pub(super) async fn run(member: &mut Member) {
    member.commit_version_min = 9;
    let link = &member.link;
    let uses_regex = link.one_in(3);
    let mut consumer = Consumer {
        version: link.version(i16::from(uses_regex), 1),
        assignor: [None, Some("uniform"), Some("range")][link.cast.ledger.below(3) as usize],
        uses_regex,
        reported: None,
        assigned: BTreeSet::new(),
        revocation_slowness: [1, 2, 8][link.cast.ledger.below(3) as usize],
        member,
    };
    while consumer.member.is_running() {
        if consumer.member.wants_to_leave() {
            return consumer.leave().await;
        }
        if consumer.member.membership.epoch > 0 {
            consumer.member.work().await;
            consumer.revoke();
        }
        consumer.heartbeat().await;
    }
}

impl Consumer<'_> {
    fn revoke(&mut self) {
        let member = &mut *self.member;
        if member.link.cast.is_over() || member.link.one_in(self.revocation_slowness) {
            let count = member.owned.len();
            member
                .owned
                .retain(|owned, _| self.assigned.contains(owned));
            if member.owned.len() < count {
                member.link.reached(State::ConsumerRevocation);
            }
        }
    }

    fn request(&self, epoch: i32) -> ConsumerGroupHeartbeatRequest {
        let membership = &self.member.membership;
        ConsumerGroupHeartbeatRequest::default()
            .with_group_id(self.member.link.group_id())
            .with_member_id(text(&membership.member_id))
            .with_instance_id(membership.instance_id.as_deref().map(text))
            .with_member_epoch(epoch)
    }

    /// Builds a heartbeat with the fields of `current` that the coordinator has not acknowledged.
    fn heartbeat_request(&self, current: &Reported) -> ConsumerGroupHeartbeatRequest {
        let mut request = self.request(self.member.membership.epoch);
        let reported = self.reported.as_ref();
        if reported.is_none() {
            request.rebalance_timeout_ms = REBALANCE_TIMEOUT_MS as i32;
            request.server_assignor = self.assignor.map(text);
        }
        if reported.is_none_or(|reported| reported.topics != current.topics) {
            let names = current.topics.iter().filter(|_| !self.uses_regex);
            request.subscribed_topic_names = Some(names.map(|name| topic_name(name)).collect());
            let regex = || text(&current.topics.join("|"));
            request.subscribed_topic_regex = self.uses_regex.then(regex);
        }
        if reported.is_none_or(|reported| reported.owned != current.owned) {
            let mut topics: BTreeMap<TopicId, Vec<i32>> = BTreeMap::new();
            for (topic, partition) in &current.owned {
                if let Topic::Id(topic_id) = topic {
                    topics.entry(*topic_id).or_default().push(*partition);
                }
            }
            let topics = topics.into_iter().map(|(topic_id, partitions)| {
                TopicPartitions::default()
                    .with_topic_id(to_uuid(topic_id))
                    .with_partitions(partitions)
            });
            request.topic_partitions = Some(topics.collect());
        }
        request
    }

    async fn heartbeat(&mut self) {
        let membership = &mut self.member.membership;
        let (is_new, is_joining) = (membership.member_id.is_empty(), membership.epoch == 0);
        if is_new && self.version >= 1 {
            membership.member_id = format!("member-{}", self.member.link.tick());
        }
        if is_joining {
            self.reported = None;
            self.assigned.clear();
        }
        let current = Reported {
            topics: self.member.topics.clone(),
            owned: self.member.owned.keys().cloned().collect(),
        };
        let request = self.heartbeat_request(&current);
        self.reported = None;
        let Some((response, window)) = self.member.call(self.version, &request).await else {
            return;
        };
        match KafkaErrorCode::error_of(response.error_code) {
            None => {
                self.reported = Some(current);
                self.adopt(response, is_new, window);
            }
            Some(KafkaErrorCode::UNRELEASED_INSTANCE_ID)
                if is_joining && self.member.is_static() =>
            {
                self.member.link.sleep_about(HEARTBEAT_INTERVAL_MS).await;
            }
            Some(error) if is_fencing(error) && !is_joining => {
                self.member.fenced(error).await;
                // Clients differ in whether they rejoin with the same ID.
                if self.member.link.one_in(2) {
                    self.member.forget_epoch()
                } else {
                    self.member.forget_membership()
                }
            }
            Some(error) => {
                self.member
                    .link
                    .failed("ConsumerGroupHeartbeat", error)
                    .await
            }
        }
    }

    fn adopt(&mut self, response: ConsumerGroupHeartbeatResponse, is_new: bool, window: Window) {
        let member = &mut *self.member;
        member.accepted(window);
        if let Some(member_id) = response.member_id.filter(|id| !id.is_empty()) {
            member.membership.member_id = member_id.to_string();
        }
        if member.membership.epoch == 0 && member.predecessor.is_some() {
            member.link.reached(State::StaticMemberReturned);
        }
        // Only a member with nothing to revoke is certain to receive the group's epoch.
        member.advance(response.member_epoch, is_new && !member.is_static(), window);
        let Some(assignment) = response.assignment else {
            return;
        };
        self.assigned.clear();
        for topic in assignment.topic_partitions {
            let topic_id = from_uuid(topic.topic_id);
            for partition in topic.partitions {
                let partition = (Topic::Id(topic_id), partition);
                if !member.owned.contains_key(&partition) {
                    member.acquire(partition.clone(), Some(topic_id), window);
                }
                self.assigned.insert(partition);
            }
        }
        member
            .link
            .reached(if self.uses_regex && !self.assigned.is_empty() {
                State::RegexAssignment
            } else {
                State::ConsumerAssignment
            });
    }

    async fn leave(&mut self) {
        self.member.lose_partitions();
        if self.member.membership.epoch == 0 {
            return;
        }
        let will_return = self.member.is_static() && !self.member.link.one_in(3);
        let request = self.request(if will_return {
            STATIC_LEAVE_EPOCH
        } else {
            LEAVE_EPOCH
        });
        let Some((response, _)) = self.member.call(self.version, &request).await else {
            return;
        };
        match KafkaErrorCode::error_of(response.error_code) {
            None => self.member.left(Fence::Durable).await,
            Some(error) if is_fencing(error) => self.member.fenced(error).await,
            Some(error) => {
                self.member
                    .link
                    .failed("ConsumerGroupHeartbeat", error)
                    .await
            }
        }
    }
}

fn is_fencing(error: KafkaErrorCode) -> bool {
    matches!(
        error,
        KafkaErrorCode::UNKNOWN_MEMBER_ID
            | KafkaErrorCode::FENCED_MEMBER_EPOCH
            | KafkaErrorCode::FENCED_INSTANCE_ID
            | KafkaErrorCode::GROUP_ID_NOT_FOUND
    )
}

//! Client-side assignment for the classic protocol, in the Java client's formats.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use ringlog_protocol::StrBytes;
use ringlog_protocol::assignor;
use ringlog_protocol::consumer_protocol::{
    Assignment, Malformed, StickyUserData, Subscription, TopicPartitions,
};
use ringlog_protocol::messages::join_group_response::JoinGroupResponseMember;
use ringlog_protocol::messages::sync_group_request::SyncGroupRequestAssignment;
use ringlog_protocol::types::TopicPartition;

use super::options::Assignor;
use super::state::{Partitions, by_topic};
use super::topics::PartitionCounts;

/// The version of subscriptions and assignments that Kafka 4.1 writes.
const VERSION: i16 = 3;

const NO_GENERATION: i32 = -1;

/// The partitions that a member received in a generation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Claim {
    pub(super) partitions: Partitions,
    pub(super) generation: i32,
}

/// Encodes a member's JoinGroup metadata for one assignor.
pub(super) fn metadata(
    assignor: Assignor,
    topics: &[String],
    owned: &Partitions,
    previous: Option<&Claim>,
) -> Bytes {
    let generation = previous.map_or(NO_GENERATION, |claim| claim.generation);
    let user_data = match assignor {
        Assignor::Range | Assignor::RoundRobin => None,
        Assignor::Sticky => previous.map(|claim| {
            let partitions = by_topic(&claim.partitions);
            StickyUserData {
                partitions,
                generation,
            }
            .encode()
        }),
        Assignor::CooperativeSticky => Some(Bytes::copy_from_slice(&generation.to_be_bytes())),
    };
    let subscription = Subscription {
        version: VERSION,
        topics: topics.to_vec(),
        user_data,
        owned: by_topic(owned),
        generation,
        rack: None,
    };
    subscription.encode()
}

/// Decodes the assignment in a SyncGroup response. It is empty if the leader omitted this member.
pub(super) fn decode(bytes: &[u8]) -> Result<Partitions, Malformed> {
    if bytes.is_empty() {
        return Ok(Partitions::new());
    }
    Ok(flatten(Assignment::decode(bytes)?.partitions))
}

fn flatten(topics: TopicPartitions) -> Partitions {
    let mut all = Partitions::new();
    for (topic, partitions) in topics {
        let topic: Arc<str> = topic.into();
        let partition = |index| TopicPartition::new(Arc::clone(&topic), index);
        all.extend(partitions.into_iter().map(partition));
    }
    all
}

/// A member as the leader sees it.
pub(super) struct Candidate {
    id: StrBytes,
    instance_id: Option<StrBytes>,
    topics: BTreeSet<String>,
    claim: Claim,
}

impl Candidate {
    /// Reads a member's metadata. A member with malformed metadata gets no partitions.
    pub(super) fn new(assignor: Assignor, member: &JoinGroupResponseMember) -> Candidate {
        let subscription = Subscription::decode(&member.metadata).unwrap_or_else(|error| {
            logging::warn!("member {:?} sent a {error}", member.member_id.as_str());
            Subscription::default()
        });
        Candidate {
            id: member.member_id.clone(),
            instance_id: member.group_instance_id.clone(),
            claim: claim(assignor, &subscription),
            topics: subscription.topics.into_iter().collect(),
        }
    }

    /// Orders static members first, so that their positions survive restarts, as in Kafka.
    fn sort_key(&self) -> (bool, String) {
        let name = self.instance_id.as_ref().unwrap_or(&self.id);
        (self.instance_id.is_none(), name.to_string())
    }
}

fn claim(assignor: Assignor, subscription: &Subscription) -> Claim {
    let user_data = subscription.user_data.as_deref().unwrap_or_default();
    let sticky = StickyUserData::decode(user_data).ok();
    let (partitions, generation) = match (assignor, sticky) {
        // An eager member has revoked its partitions, so only the user data names them.
        (Assignor::Sticky, Some(data)) => (data.partitions, data.generation),
        // Subscriptions have a generation from version 2. Before that, the Java client sent it as
        // its user data, and librdkafka sent the sticky assignor's user data.
        (Assignor::CooperativeSticky, sticky) => {
            let generation = match <[u8; 4]>::try_from(user_data) {
                _ if subscription.version >= 2 => subscription.generation,
                Ok(generation) => i32::from_be_bytes(generation),
                Err(_) => sticky.map_or(NO_GENERATION, |data| data.generation),
            };
            (subscription.owned.clone(), generation)
        }
        _ => (Vec::new(), NO_GENERATION),
    };
    Claim {
        partitions: flatten(partitions),
        generation,
    }
}

pub(super) fn subscribed_topics(members: &[Candidate]) -> Vec<&str> {
    let names = members.iter().flat_map(|member| &member.topics);
    let names: BTreeSet<&str> = names.map(String::as_str).collect();
    names.into_iter().collect()
}

/// Assigns the partitions of the topics in `counts`, and encodes each member's share.
pub(super) fn assign(
    assignor: Assignor,
    counts: &PartitionCounts,
    mut members: Vec<Candidate>,
) -> Vec<SyncGroupRequestAssignment> {
    members.sort_by_cached_key(Candidate::sort_key);
    let names: Vec<Arc<str>> = counts.keys().map(|name| name.as_str().into()).collect();
    let index_of = |name: &str| names.binary_search_by(|it| (**it).cmp(name)).ok();
    let owners = owners(&members);
    let inputs = members.iter().enumerate().map(|(index, member)| {
        let claimed = member.claim.partitions.iter();
        let owned = claimed.filter(|partition| owners[partition] == index);
        assignor::Member {
            topics: member.topics.iter().filter_map(|it| index_of(it)).collect(),
            owned: owned
                .filter_map(|it| Some((index_of(&it.topic)?, it.partition)))
                .collect(),
        }
    });
    let inputs: Vec<_> = inputs.collect();
    let counts: Vec<i32> = counts.values().copied().collect();
    let shares = match assignor {
        Assignor::Range => assignor::range(&counts, &inputs),
        Assignor::RoundRobin => assignor::round_robin(&counts, &inputs),
        Assignor::Sticky | Assignor::CooperativeSticky => assignor::sticky(&counts, &inputs),
    };
    let encode = |(index, share): (usize, Vec<(usize, i32)>)| {
        let named = |(topic, partition): (usize, i32)| {
            TopicPartition::new(Arc::clone(&names[topic]), partition)
        };
        let mut share: Partitions = share.into_iter().map(named).collect();
        if assignor == Assignor::CooperativeSticky {
            // A partition that moves stays unassigned until its owner has revoked it.
            share.retain(|partition| owners.get(partition).is_none_or(|owner| *owner == index));
        }
        let assignment = Assignment {
            version: VERSION,
            partitions: by_topic(&share),
            user_data: None,
        };
        SyncGroupRequestAssignment::default()
            .with_member_id(members[index].id.clone())
            .with_assignment(assignment.encode())
    };
    shares.into_iter().enumerate().map(encode).collect()
}

/// Returns the index of each claimed partition's owner: the claimant with the newest generation.
fn owners(members: &[Candidate]) -> BTreeMap<&TopicPartition, usize> {
    let mut owners = BTreeMap::new();
    for (index, member) in members.iter().enumerate() {
        for partition in &member.claim.partitions {
            let owner = owners.entry(partition).or_insert(index);
            if member.claim.generation > members[*owner].claim.generation {
                *owner = index;
            }
        }
    }
    owners
}

#[cfg(test)]
mod tests;

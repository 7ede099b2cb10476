//! The assignment that the leader of a classic group computes.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use ringlog_protocol::assignor::{self, Member};
use ringlog_protocol::consumer_protocol::{Assignment, Subscription};
use ringlog_protocol::messages::JoinGroupResponse;
use ringlog_protocol::messages::sync_group_request::SyncGroupRequestAssignment;

use super::link::Link;
use crate::checker::{Invariant, Violation};

pub(super) const RANGE: &str = "range";
pub(super) const ROUND_ROBIN: &str = "roundrobin";
pub(super) const COOPERATIVE: &str = "cooperative-sticky";

/// Assigns the subscribed partitions to the members in a JoinGroup response.
pub(super) fn assign(
    link: &Link,
    joined: &JoinGroupResponse,
) -> Result<Vec<SyncGroupRequestAssignment>, Violation> {
    let mut subscriptions = Vec::new();
    for member in &joined.members {
        let decoded = Subscription::decode(&member.metadata);
        let decoded = decoded.map_err(|error| Invariant::Answers.broken(error.to_string()))?;
        subscriptions.push((member.member_id.clone(), decoded));
    }
    // The claim from the latest generation wins.
    subscriptions.sort_by_key(|(_, subscription)| Reverse(subscription.generation));
    let names = link.topic_names();
    let count = |name: &String| link.topic(name).map_or(0, |(_, count)| count);
    let counts: Vec<i32> = names.iter().map(count).collect();
    let members: Vec<Member> = (subscriptions.iter())
        .map(|(_, subscription)| member_of(subscription, &names))
        .collect();
    let assigned = match joined.protocol_name.as_deref() {
        Some(RANGE) => assignor::range(&counts, &members),
        Some(ROUND_ROBIN) => assignor::round_robin(&counts, &members),
        Some(COOPERATIVE) => withhold_moved(&members, assignor::sticky(&counts, &members)),
        other => {
            let text = format!("JoinGroup selected the protocol {other:?}, which no member offers");
            return Err(Invariant::Answers.broken(text));
        }
    };
    let encoded = subscriptions.into_iter().zip(assigned);
    let encoded = encoded.map(|((member_id, subscription), partitions)| {
        let topics = partitions.chunk_by(|a, b| a.0 == b.0);
        let assignment = Assignment {
            version: subscription.version,
            partitions: topics
                .map(|topic| {
                    (
                        names[topic[0].0].clone(),
                        topic.iter().map(|p| p.1).collect(),
                    )
                })
                .collect(),
            user_data: None,
        };
        SyncGroupRequestAssignment::default()
            .with_member_id(member_id)
            .with_assignment(assignment.encode())
    });
    Ok(encoded.collect())
}

fn member_of(subscription: &Subscription, names: &[String]) -> Member {
    let index = |name: &String| names.iter().position(|known| known == name);
    let mut member = Member {
        topics: subscription.topics.iter().filter_map(index).collect(),
        owned: Vec::new(),
    };
    for (name, partitions) in &subscription.owned {
        if let Some(topic) = index(name) {
            member.owned.extend(partitions.iter().map(|p| (topic, *p)));
        }
    }
    member
}

/// Leaves a partition unassigned until its current owner has revoked it (KIP-429).
fn withhold_moved(members: &[Member], mut assigned: assignor::Assignment) -> assignor::Assignment {
    let mut owners = BTreeMap::new();
    for (index, member) in members.iter().enumerate() {
        for partition in &member.owned {
            owners.entry(*partition).or_insert(index);
        }
    }
    for (index, partitions) in assigned.iter_mut().enumerate() {
        partitions.retain(|partition| owners.get(partition).is_none_or(|owner| *owner == index));
    }
    assigned
}

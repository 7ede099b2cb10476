//! The records of share groups. Each value has one version, which is flexible.

use std::collections::{BTreeMap, BTreeSet};

use ringlog_protocol::types::{ByteReader, TopicId};

use super::consumer::{read_partitions, reader, write_partitions, writer};
use super::key::Subject;
use crate::coordinator::groups::consumer::Partitions;
use crate::coordinator::groups::share::{Assigned, Subscription, TopicState, Topics};
use crate::coordinator::machine::{Record, Unreadable};
use crate::coordinator::wire::{Reader, Writer};

/// Ringlog's own tag for [`TopicState::original_count`]. Kafka and release 0.8.0 skip it.
const ORIGINAL_COUNT_TAG: usize = 10_000;

pub(in crate::coordinator::groups) fn group_epoch(group_id: &str, epoch: i32) -> Record {
    let mut value = writer();
    value.i32(epoch);
    // Kafka's hash of the subscribed topics. Ringlog compares the assignment instead.
    value.i64(0);
    value.end();
    Subject::ShareGroupEpoch.record(group_id, Some(value))
}

pub(in crate::coordinator::groups) fn target_epoch(group_id: &str, epoch: i32) -> Record {
    let mut value = writer();
    value.i32(epoch);
    value.end();
    Subject::ShareTargetEpoch.record(group_id, Some(value))
}

/// Decodes a group epoch or a target epoch.
pub(in crate::coordinator::groups) fn decode_epoch(bytes: &[u8]) -> Result<i32, Unreadable> {
    reader(bytes)?.i32()
}

pub(in crate::coordinator::groups) fn subscription(
    group_id: &str,
    member_id: &str,
    subscription: &Subscription,
) -> Record {
    let mut value = writer();
    value.nullable_string(subscription.rack_id.as_deref());
    value.string(&subscription.client_id);
    value.string(&subscription.client_host);
    value.strings(&subscription.topics);
    value.end();
    Subject::ShareMember(member_id).record(group_id, Some(value))
}

pub(in crate::coordinator::groups) fn decode_subscription(
    bytes: &[u8],
) -> Result<Subscription, Unreadable> {
    let mut value = reader(bytes)?;
    Ok(Subscription {
        rack_id: value.nullable_string()?,
        client_id: value.string()?,
        client_host: value.string()?,
        topics: value.array(Reader::string)?.into_iter().collect(),
    })
}

pub(in crate::coordinator::groups) fn target(
    group_id: &str,
    member_id: &str,
    partitions: &Partitions,
) -> Record {
    let mut value = writer();
    write_partitions(&mut value, partitions);
    value.end();
    Subject::ShareTarget(member_id).record(group_id, Some(value))
}

pub(in crate::coordinator::groups) fn assigned(
    group_id: &str,
    member_id: &str,
    assigned: &Assigned,
) -> Record {
    let mut value = writer();
    value.i32(assigned.epoch);
    value.i32(assigned.previous_epoch);
    // The member state, which is always STABLE.
    value.raw(&[0]);
    write_partitions(&mut value, &assigned.partitions);
    value.end();
    Subject::ShareAssignment(member_id).record(group_id, Some(value))
}

pub(in crate::coordinator::groups) fn decode_assigned(
    bytes: &[u8],
) -> Result<Assigned, Unreadable> {
    let mut value = reader(bytes)?;
    let (epoch, previous_epoch) = (value.i32()?, value.i32()?);
    let [_state] = value.raw()?;
    Ok(Assigned {
        epoch,
        previous_epoch,
        partitions: read_partitions(&mut value)?,
    })
}

/// Encodes ShareGroupStatePartitionMetadata.
pub(in crate::coordinator::groups) fn topics(group_id: &str, topics: &Topics) -> Record {
    let mut value = writer();
    write_topics(&mut value, topics, |topic| &topic.initializing);
    write_topics(&mut value, topics, |topic| &topic.initialized);
    let deleting = topics.iter().filter(|(_, topic)| topic.is_deleting);
    value.length(deleting.clone().count());
    for (topic_id, topic) in deleting {
        value.raw(&topic_id.0);
        value.string(&topic.name);
        value.end();
    }
    value.end();
    Subject::ShareTopics.record(group_id, Some(value))
}

fn write_topics(value: &mut Writer, topics: &Topics, set: fn(&TopicState) -> &BTreeSet<i32>) {
    let listed = topics.iter().filter(|(_, topic)| !set(topic).is_empty());
    value.length(listed.clone().count());
    for (topic_id, topic) in listed {
        value.raw(&topic_id.0);
        value.string(&topic.name);
        value.length(set(topic).len());
        set(topic).iter().for_each(|&index| value.i32(index));
        let is_implied = topic.original_count == implied_count(topic);
        let count = topic.original_count.to_be_bytes();
        value.end_with_tags(&[(ORIGINAL_COUNT_TAG, (!is_implied).then_some(&count[..]))]);
    }
}

/// Returns the original partition count of a topic that is stored without one. In doubt, a
/// partition counts as added, so that none of its records is skipped.
fn implied_count(topic: &TopicState) -> i32 {
    let last = topic.initialized.last().or(topic.initializing.last());
    last.map_or(0, |index| index.saturating_add(1))
}

fn read_topic<'a>(
    value: &mut Reader<'_>,
    topics: &'a mut Topics,
) -> Result<(TopicId, &'a mut TopicState), Unreadable> {
    let topic_id = TopicId(value.raw()?);
    let topic = topics.entry(topic_id).or_default();
    topic.name = value.string()?;
    Ok((topic_id, topic))
}

/// Kafka can list a topic or partition in several arrays. State that is in use takes precedence,
/// so that it is neither initialized again nor deleted.
pub(in crate::coordinator::groups) fn decode_topics(bytes: &[u8]) -> Result<Topics, Unreadable> {
    let (mut value, mut topics) = (reader(bytes)?, Topics::new());
    let mut counts = BTreeMap::new();
    let mut end_topic = |value: &mut Reader<'_>, topic_id: TopicId| {
        value.tags(|tag, mut field| {
            if tag == ORIGINAL_COUNT_TAG {
                counts.insert(topic_id, field.i32()?.max(0));
            }
            Ok(())
        })
    };
    value.array(|value| {
        let (topic_id, topic) = read_topic(value, &mut topics)?;
        topic.initializing.extend(value.array(Reader::i32)?);
        end_topic(value, topic_id)
    })?;
    value.array(|value| {
        let (topic_id, topic) = read_topic(value, &mut topics)?;
        topic.initialized.extend(value.array(Reader::i32)?);
        topic.initializing = &topic.initializing - &topic.initialized;
        end_topic(value, topic_id)
    })?;
    value.array(|value| {
        let (_, topic) = read_topic(value, &mut topics)?;
        topic.is_deleting = topic.initializing.is_empty() && topic.initialized.is_empty();
        value.end().map(drop)
    })?;
    for (topic_id, topic) in &mut topics {
        let stored = counts.get(topic_id).copied();
        topic.original_count = stored.unwrap_or_else(|| implied_count(topic));
    }
    Ok(topics)
}

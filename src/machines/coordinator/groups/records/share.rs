//! The records of share groups. Each value has one version, which is flexible.

use std::collections::BTreeSet;

use ringlog_base::types::{ByteReader, TopicId};

use super::consumer::{read_partitions, reader, write_partitions, writer};
use super::key::Subject;
use crate::coordinator::groups::consumer::Partitions;
use crate::coordinator::groups::share::{Assigned, Subscription, TopicState, Topics};
use crate::coordinator::machine::{Record, Unreadable};
use crate::coordinator::wire::{Reader, Writer};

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
        value.end();
    }
}

fn read_topic<'a>(
    value: &mut Reader<'_>,
    topics: &'a mut Topics,
) -> Result<&'a mut TopicState, Unreadable> {
    let topic = topics.entry(TopicId(value.raw()?)).or_default();
    topic.name = value.string()?;
    Ok(topic)
}

/// Kafka can list a topic or partition in several arrays. State that is in use takes precedence,
/// so that it is neither initialized again nor deleted.
pub(in crate::coordinator::groups) fn decode_topics(bytes: &[u8]) -> Result<Topics, Unreadable> {
    let (mut value, mut topics) = (reader(bytes)?, Topics::new());
    value.array(|value| {
        let topic = read_topic(value, &mut topics)?;
        topic.initializing.extend(value.array(Reader::i32)?);
        value.end().map(drop)
    })?;
    value.array(|value| {
        let topic = read_topic(value, &mut topics)?;
        topic.initialized.extend(value.array(Reader::i32)?);
        topic.initializing = &topic.initializing - &topic.initialized;
        value.end().map(drop)
    })?;
    value.array(|value| {
        let topic = read_topic(value, &mut topics)?;
        topic.is_deleting = topic.initializing.is_empty() && topic.initialized.is_empty();
        value.end().map(drop)
    })?;
    Ok(topics)
}

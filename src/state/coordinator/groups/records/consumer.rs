//! The records of KIP-848 groups. Each value has one version, which is flexible.

use ringlog_protocol::StrBytes;
use ringlog_protocol::types::{ByteReader, Timestamp, TopicId};

use super::key::Subject;
use crate::coordinator::groups::classic::Protocol;
use crate::coordinator::groups::consumer::{
    ClassicMetadata, Current, MemberMetadata, MemberState, Partitions,
};
use crate::coordinator::groups::subscriptions::TopicNames;
use crate::coordinator::machine::{Record, Unreadable};
use crate::coordinator::wire::{Reader, Writer};

pub(super) fn writer() -> Writer {
    Writer::new(0, true)
}

pub(super) fn reader(bytes: &[u8]) -> Result<Reader<'_>, Unreadable> {
    Ok(Reader::value(bytes, 0)?.0)
}

pub(in crate::coordinator::groups) fn group_epoch(group_id: &str, epoch: i32, hash: i64) -> Record {
    let mut value = writer();
    value.i32(epoch);
    match hash {
        0 => value.end(),
        _ => value.end_with_tag(|field| field.i64(hash)),
    }
    Subject::GroupEpoch.record(group_id, Some(value))
}

pub(in crate::coordinator::groups) fn target_epoch(group_id: &str, epoch: i32) -> Record {
    let mut value = writer();
    value.i32(epoch);
    value.end();
    Subject::TargetEpoch.record(group_id, Some(value))
}

/// Decodes a group epoch and its metadata hash, or a target epoch.
pub(in crate::coordinator::groups) fn decode_epoch(bytes: &[u8]) -> Result<(i32, i64), Unreadable> {
    let mut value = reader(bytes)?;
    let epoch = value.i32()?;
    Ok((epoch, value.end()?.map_or(Ok(0), |mut field| field.i64())?))
}

pub(in crate::coordinator::groups) fn metadata(
    group_id: &str,
    member_id: &str,
    metadata: &MemberMetadata,
) -> Record {
    let mut value = writer();
    value.nullable_string(metadata.instance_id.as_deref());
    value.nullable_string(metadata.rack_id.as_deref());
    value.string(&metadata.client_id);
    value.string(&metadata.client_host);
    value.strings(&metadata.topics);
    value.string(&metadata.regex);
    value.i32(metadata.rebalance_timeout_ms);
    value.nullable_string(metadata.assignor.as_deref());
    // Kafka takes a missing field for an empty classic member, so the null is explicit.
    value.end_with_tag(|field| {
        field.raw(&[u8::from(metadata.classic.is_some())]);
        let Some(classic) = &metadata.classic else {
            return;
        };
        field.i32(classic.session_timeout_ms);
        field.length(classic.protocols.len());
        for protocol in &classic.protocols {
            field.string(&protocol.name);
            field.bytes(&protocol.metadata);
            field.end();
        }
        field.end();
    });
    Subject::MemberMetadata(member_id).record(group_id, Some(value))
}

pub(in crate::coordinator::groups) fn decode_metadata(
    bytes: &[u8],
) -> Result<MemberMetadata, Unreadable> {
    let mut value = reader(bytes)?;
    let mut metadata = MemberMetadata {
        instance_id: value.nullable_string()?,
        rack_id: value.nullable_string()?,
        client_id: value.string()?,
        client_host: value.string()?,
        topics: value.array(Reader::string)?.into_iter().collect(),
        regex: value.nullable_string()?.unwrap_or_default(),
        rebalance_timeout_ms: value.i32()?,
        assignor: value.nullable_string()?,
        classic: None,
    };
    if let Some(mut field) = value.end()?
        && field.raw()? == [1]
    {
        let session_timeout_ms = field.i32()?;
        let protocols = field.array(|field| {
            let (name, metadata) = (field.string()?, field.bytes()?);
            field.end()?;
            Ok(Protocol { name, metadata })
        })?;
        metadata.classic = Some(ClassicMetadata {
            session_timeout_ms,
            protocols,
        });
    }
    Ok(metadata)
}

pub(in crate::coordinator::groups) fn target(
    group_id: &str,
    member_id: &str,
    partitions: &Partitions,
) -> Record {
    let mut value = writer();
    write_partitions(&mut value, partitions);
    value.end();
    Subject::TargetAssignment(member_id).record(group_id, Some(value))
}

pub(in crate::coordinator::groups) fn decode_target(
    bytes: &[u8],
) -> Result<Partitions, Unreadable> {
    read_partitions(&mut reader(bytes)?)
}

pub(in crate::coordinator::groups) fn current(
    group_id: &str,
    member_id: &str,
    current: &Current,
) -> Record {
    let mut value = writer();
    value.i32(current.epoch);
    value.i32(current.previous_epoch);
    value.raw(&[current.state as u8]);
    write_partitions(&mut value, &current.assigned);
    write_partitions(&mut value, &current.revoking);
    value.end();
    Subject::CurrentAssignment(member_id).record(group_id, Some(value))
}

pub(in crate::coordinator::groups) fn decode_current(bytes: &[u8]) -> Result<Current, Unreadable> {
    let mut value = reader(bytes)?;
    Ok(Current {
        epoch: value.i32()?,
        previous_epoch: value.i32()?,
        state: match value.raw()? {
            [0] => MemberState::Stable,
            [1] => MemberState::Revoking,
            _ => MemberState::Unreleased,
        },
        assigned: read_partitions(&mut value)?,
        revoking: read_partitions(&mut value)?,
    })
}

pub(in crate::coordinator::groups) fn regex(
    group_id: &str,
    regex: &str,
    topics: &[StrBytes],
    now: Timestamp,
) -> Record {
    let mut value = writer();
    value.strings(topics);
    // The version of Kafka's metadata. With 0, Kafka resolves the expression again.
    value.i64(0);
    value.i64(now);
    value.end();
    Subject::Regex(regex).record(group_id, Some(value))
}

/// Decodes the sorted topics that a regular expression matched.
pub(in crate::coordinator::groups) fn decode_regex(bytes: &[u8]) -> Result<TopicNames, Unreadable> {
    Ok(reader(bytes)?.array(Reader::string)?.into_iter().collect())
}

pub(super) fn write_partitions(value: &mut Writer, partitions: &Partitions) {
    value.length(partitions.topic_slices().count());
    for topic in partitions.topic_slices() {
        let (topic_id, _) = topic[0];
        value.raw(&topic_id.0);
        value.length(topic.len());
        topic.iter().for_each(|&(_, number)| value.i32(number));
        value.end();
    }
}

pub(super) fn read_partitions(value: &mut Reader<'_>) -> Result<Partitions, Unreadable> {
    let topics = value.array(|value| {
        let (topic_id, numbers) = (TopicId(value.raw()?), value.array(Reader::i32)?);
        value.end()?;
        Ok((topic_id, numbers))
    })?;
    Ok(Partitions::of_topics(topics))
}

//! The keys of group records.

use ringlog_protocol::types::ByteReader;

use crate::coordinator::machine::{Record, Unreadable};
use crate::coordinator::wire::{Reader, Writer};

/// The subject of a group record.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(in crate::coordinator::groups) enum Subject<'a> {
    /// A topic and a partition.
    Offset(&'a str, i32),
    ClassicGroup,
    GroupEpoch,
    /// Written by Kafka 4.0 and earlier. Ringlog only deletes it.
    PartitionMetadata,
    MemberMetadata(&'a str),
    TargetEpoch,
    TargetAssignment(&'a str),
    CurrentAssignment(&'a str),
    Regex(&'a str),
    ShareMember(&'a str),
    ShareGroupEpoch,
    ShareTargetEpoch,
    ShareTarget(&'a str),
    ShareAssignment(&'a str),
    /// The share partitions whose state is initializing, initialized or being deleted.
    ShareTopics,
    StreamsGroupEpoch,
    StreamsMember(&'a str),
    StreamsTargetEpoch,
    StreamsTarget(&'a str),
    StreamsAssignment(&'a str),
    StreamsTopology,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(in crate::coordinator::groups) struct Key<'a> {
    pub(in crate::coordinator::groups) group_id: &'a str,
    pub(in crate::coordinator::groups) subject: Subject<'a>,
}

impl<'a> Subject<'a> {
    pub(super) fn record(self, group_id: &str, value: Option<Writer>) -> Record {
        let (record_type, name) = match self {
            Subject::Offset(topic, _) => (1, Some(topic)),
            Subject::ClassicGroup => (2, None),
            Subject::GroupEpoch => (3, None),
            Subject::PartitionMetadata => (4, None),
            Subject::MemberMetadata(member_id) => (5, Some(member_id)),
            Subject::TargetEpoch => (6, None),
            Subject::TargetAssignment(member_id) => (7, Some(member_id)),
            Subject::CurrentAssignment(member_id) => (8, Some(member_id)),
            Subject::ShareMember(member_id) => (10, Some(member_id)),
            Subject::ShareGroupEpoch => (11, None),
            Subject::ShareTargetEpoch => (12, None),
            Subject::ShareTarget(member_id) => (13, Some(member_id)),
            Subject::ShareAssignment(member_id) => (14, Some(member_id)),
            Subject::ShareTopics => (15, None),
            Subject::Regex(regex) => (16, Some(regex)),
            Subject::StreamsGroupEpoch => (17, None),
            Subject::StreamsMember(member_id) => (19, Some(member_id)),
            Subject::StreamsTargetEpoch => (20, None),
            Subject::StreamsTarget(member_id) => (21, Some(member_id)),
            Subject::StreamsAssignment(member_id) => (22, Some(member_id)),
            Subject::StreamsTopology => (23, None),
        };
        let mut key = Writer::new(record_type, false);
        key.string(group_id);
        if let Some(name) = name {
            key.string(name);
        }
        if let Subject::Offset(_, partition) = self {
            key.i32(partition);
        }
        Record {
            key: key.finish(),
            value: value.map(Writer::finish),
        }
    }

    pub(in crate::coordinator::groups) fn tombstone(self, group_id: &str) -> Record {
        self.record(group_id, None)
    }
}

impl<'a> Key<'a> {
    pub(in crate::coordinator::groups) fn decode(bytes: &'a [u8]) -> Result<Key<'a>, Unreadable> {
        let (mut reader, record_type) = Reader::key(bytes)?;
        let group_id = reader.str()?;
        let subject = match record_type {
            0 | 1 => Subject::Offset(reader.str()?, reader.i32()?),
            2 => Subject::ClassicGroup,
            3 => Subject::GroupEpoch,
            4 => Subject::PartitionMetadata,
            5 => Subject::MemberMetadata(reader.str()?),
            6 => Subject::TargetEpoch,
            7 => Subject::TargetAssignment(reader.str()?),
            8 => Subject::CurrentAssignment(reader.str()?),
            10 => Subject::ShareMember(reader.str()?),
            11 => Subject::ShareGroupEpoch,
            12 => Subject::ShareTargetEpoch,
            13 => Subject::ShareTarget(reader.str()?),
            14 => Subject::ShareAssignment(reader.str()?),
            15 => Subject::ShareTopics,
            16 => Subject::Regex(reader.str()?),
            17 => Subject::StreamsGroupEpoch,
            19 => Subject::StreamsMember(reader.str()?),
            20 => Subject::StreamsTargetEpoch,
            21 => Subject::StreamsTarget(reader.str()?),
            22 => Subject::StreamsAssignment(reader.str()?),
            23 => Subject::StreamsTopology,
            _ => return Err(Unreadable("the record type is not supported")),
        };
        Ok(Key { group_id, subject })
    }
}

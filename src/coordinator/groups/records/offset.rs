//! OffsetCommitValue, versions 0-4.

use super::key::Subject;
use crate::coordinator::groups::offsets::Committed;
use crate::coordinator::machine::{Record, Unreadable};
use crate::coordinator::wire::{Reader, Writer};
use crate::types::TopicId;

const LATEST: i16 = 4;

/// The only version with an expiry time. It has no leader epoch and no topic ID.
const WITH_EXPIRY: i16 = 1;

pub(in crate::coordinator::groups) fn encode(
    group_id: &str,
    topic: &str,
    partition: i32,
    committed: &Committed,
) -> Record {
    let has_expiry = committed.expire_timestamp != -1;
    let mut value = Writer::new(if has_expiry { WITH_EXPIRY } else { LATEST }, !has_expiry);
    value.i64(committed.offset);
    if !has_expiry {
        value.i32(committed.leader_epoch);
    }
    value.string(&committed.metadata);
    value.i64(committed.commit_timestamp);
    match has_expiry {
        true => value.i64(committed.expire_timestamp),
        false => value.end_with_tag(|field| field.raw(&committed.topic_id.0)),
    }
    Subject::Offset(topic, partition).record(group_id, Some(value))
}

pub(in crate::coordinator::groups) fn decode(bytes: &[u8]) -> Result<Committed, Unreadable> {
    let (mut value, version) = Reader::value(bytes, LATEST)?;
    Ok(Committed {
        offset: value.i64()?,
        leader_epoch: if version >= 3 { value.i32()? } else { -1 },
        metadata: value.string()?,
        commit_timestamp: value.i64()?,
        expire_timestamp: if version == WITH_EXPIRY {
            value.i64()?
        } else {
            -1
        },
        topic_id: match value.end()? {
            Some(mut field) => TopicId(field.raw()?),
            None => TopicId::ZERO,
        },
    })
}

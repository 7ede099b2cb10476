//! GroupMetadataValue, versions 0-4: a classic group with all its members.

use ringlog_protocol::types::ByteReader;

use super::key::Subject;
use crate::coordinator::groups::classic::{ClassicGroup, ClassicMember, Protocol, State};
use crate::coordinator::machine::{Record, Unreadable};
use crate::coordinator::wire::{Reader, Writer};

const LATEST: i16 = 4;
const WRITTEN: i16 = 3;

pub(in crate::coordinator::groups) fn encode(group_id: &str, group: &ClassicGroup) -> Record {
    let mut value = Writer::new(WRITTEN, false);
    value.string(&group.protocol_type);
    value.i32(group.generation);
    value.nullable_string(group.protocol.as_deref());
    value.nullable_string(group.leader.as_deref());
    value.i64(group.state_timestamp);
    value.length(group.members.len());
    for (member_id, member) in &group.members {
        value.string(member_id);
        value.nullable_string(member.instance_id.as_deref());
        value.string(&member.client_id);
        value.string(&member.client_host);
        value.i32(member.rebalance_timeout_ms);
        value.i32(member.session_timeout_ms);
        value.bytes(&member.metadata(group.protocol.as_ref()));
        value.bytes(&member.assignment);
    }
    Subject::ClassicGroup.record(group_id, Some(value))
}

pub(in crate::coordinator::groups) fn decode(bytes: &[u8]) -> Result<ClassicGroup, Unreadable> {
    let (mut value, version) = Reader::value(bytes, LATEST)?;
    let mut group = ClassicGroup {
        protocol_type: value.string()?,
        generation: value.i32()?,
        protocol: value.nullable_string()?,
        leader: value.nullable_string()?,
        state_timestamp: if version >= 2 { value.i64()? } else { -1 },
        is_stored: true,
        ..ClassicGroup::default()
    };
    let protocol = group.protocol.clone().unwrap_or_default();
    let members = value.array(|value| {
        let member_id = value.string()?;
        let mut member = ClassicMember {
            instance_id: if version >= 3 {
                value.nullable_string()?
            } else {
                None
            },
            client_id: value.string()?,
            client_host: value.string()?,
            rebalance_timeout_ms: if version >= 1 { value.i32()? } else { -1 },
            session_timeout_ms: value.i32()?,
            protocols: vec![Protocol {
                name: protocol.clone(),
                metadata: value.bytes()?,
            }],
            assignment: value.bytes()?,
            ..ClassicMember::default()
        };
        value.end()?;
        if member.rebalance_timeout_ms == -1 {
            member.rebalance_timeout_ms = member.session_timeout_ms;
        }
        Ok((member_id, member))
    })?;
    let leader = group.leader.clone();
    for (member_id, member) in members {
        group.state = State::Stable;
        group.insert(member_id, member);
    }
    group.leader = leader;
    Ok(group)
}

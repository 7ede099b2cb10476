//! The binary encoding of entries, snapshots and Raft messages, for the file and the network.
//!
//! Integers are big-endian. A blob is a 32-bit size followed by that many bytes. Decoders return
//! `None` for malformed input, including input that would violate an assertion of the `raft` crate.

use bytes::{Buf, BufMut, Bytes};
use raft::eraftpb::{Entry, EntryType, Message, MessageType, Snapshot};
use serde::Serialize;

use super::membership::Membership;

/// Limits indexes and terms, so that arithmetic on them cannot overflow.
const NUMBER_MAX: u64 = 1 << 62;

/// The Raft messages that nodes exchange. The position in this table is the type code.
const MESSAGE_TYPES: [MessageType; 10] = [
    MessageType::MsgAppend,
    MessageType::MsgAppendResponse,
    MessageType::MsgRequestVote,
    MessageType::MsgRequestVoteResponse,
    MessageType::MsgSnapshot,
    MessageType::MsgHeartbeat,
    MessageType::MsgHeartbeatResponse,
    MessageType::MsgTimeoutNow,
    MessageType::MsgRequestPreVote,
    MessageType::MsgRequestPreVoteResponse,
];

/// Serializes a directory ID in Kafka's text form.
pub(super) mod directory_text {
    use ringlog_protocol::types::DirectoryId;
    use serde::de::Error;
    use serde::{Deserialize, Deserializer, Serializer};

    pub(in crate::quorum) fn serialize<S: Serializer>(
        id: &DirectoryId,
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        serializer.collect_str(id)
    }

    pub(in crate::quorum) fn deserialize<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<DirectoryId, D::Error> {
        let text = String::deserialize(deserializer)?;
        DirectoryId::parse(&text).ok_or_else(|| D::Error::custom("invalid directory ID"))
    }
}

pub(super) fn json(value: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(value).expect("quorum types contain no maps and no fallible serializers")
}

pub(super) fn put_blob(out: &mut Vec<u8>, blob: &[u8]) {
    out.put_u32(u32::try_from(blob.len()).expect("entries and snapshots are limited in size"));
    out.put_slice(blob);
}

pub(super) fn get_blob(input: &mut Bytes) -> Option<Bytes> {
    let size = input.try_get_u32().ok()? as usize;
    (size <= input.len()).then(|| input.split_to(size))
}

/// Reads an index or a term.
pub(super) fn get_number(input: &mut Bytes) -> Option<u64> {
    input.try_get_u64().ok().filter(|value| *value < NUMBER_MAX)
}

pub(super) fn is_membership(entry: &Entry) -> bool {
    entry.get_entry_type() != EntryType::EntryNormal
}

/// Writes consecutive entries. A membership entry is represented by its context alone: its data is
/// a protobuf message that only the proposing node reads.
pub(super) fn put_entries<'a>(
    out: &mut Vec<u8>,
    entries: impl ExactSizeIterator<Item = &'a Entry>,
) {
    out.put_u32(entries.len() as u32);
    for entry in entries {
        out.put_u64(entry.index);
        out.put_u64(entry.term);
        out.put_u8(u8::from(is_membership(entry)));
        if is_membership(entry) {
            put_blob(out, &entry.context)
        } else {
            put_blob(out, &entry.data)
        }
    }
}

pub(super) fn get_entries(input: &mut Bytes) -> Option<Vec<Entry>> {
    let mut entries: Vec<Entry> = Vec::new();
    for _ in 0..input.try_get_u32().ok()? {
        let mut entry = Entry::default();
        entry.set_index(get_number(input)?);
        entry.set_term(get_number(input).filter(|term| *term > 0)?);
        match (input.try_get_u8().ok()?, get_blob(input)?) {
            (0, data) => entry.data = data,
            (1, context) => {
                Membership::decode(&context)?;
                entry.set_entry_type(EntryType::EntryConfChange);
                entry.context = context;
            }
            _ => return None,
        }
        let follows = |last: &Entry| entry.index == last.index + 1 && entry.term >= last.term;
        if !entries.last().is_none_or(follows) {
            return None;
        }
        entries.push(entry);
    }
    Some(entries)
}

/// Builds a snapshot whose data is the membership as a blob, followed by the application's state.
pub(super) fn build_snapshot(
    (index, term): (u64, u64),
    membership: &Membership,
    state: &[u8],
    own_id: u64,
) -> Snapshot {
    let mut data = Vec::new();
    put_blob(&mut data, &membership.encode());
    data.put_slice(state);
    assemble_snapshot((index, term), membership, data.into(), own_id)
}

fn assemble_snapshot(
    (index, term): (u64, u64),
    membership: &Membership,
    data: Bytes,
    own_id: u64,
) -> Snapshot {
    let mut snapshot = Snapshot::default();
    snapshot.set_data(data);
    let metadata = snapshot.mut_metadata();
    metadata.index = index;
    metadata.term = term;
    metadata.set_conf_state(membership.conf_state(own_id));
    snapshot
}

/// Splits the data of a snapshot into the membership and the application's state.
pub(super) fn split_snapshot(data: &Bytes) -> Option<(Membership, Bytes)> {
    let mut state = data.clone();
    let membership = Membership::decode(&get_blob(&mut state)?)?;
    Some((membership, state))
}

pub(super) fn put_snapshot(out: &mut Vec<u8>, snapshot: &Snapshot) {
    out.put_u64(snapshot.get_metadata().index);
    out.put_u64(snapshot.get_metadata().term);
    put_blob(out, &snapshot.data);
}

pub(super) fn get_snapshot(input: &mut Bytes, own_id: u64) -> Option<Snapshot> {
    let (index, term) = (get_number(input)?, get_number(input)?);
    let data = get_blob(input)?;
    let (membership, _) = split_snapshot(&data)?;
    (index > 0 && term > 0).then(|| assemble_snapshot((index, term), &membership, data, own_id))
}

pub(super) fn put_message(out: &mut Vec<u8>, message: &Message) {
    let kind = message.get_msg_type();
    let code = MESSAGE_TYPES.iter().position(|known| *known == kind);
    out.put_u8(code.expect("followers forward no proposals, reads or transfers") as u8);
    out.put_u64(message.from);
    out.put_u64(message.to);
    out.put_u64(message.term);
    out.put_u64(message.log_term);
    out.put_u64(message.index);
    out.put_u64(message.commit);
    out.put_u64(message.commit_term);
    out.put_u64(message.reject_hint);
    out.put_u8(u8::from(message.reject));
    put_blob(out, &message.context);
    match kind {
        MessageType::MsgAppend => put_entries(out, message.entries.iter()),
        MessageType::MsgSnapshot => put_snapshot(out, message.get_snapshot()),
        _ => {}
    }
}

pub(super) fn get_message(input: &mut Bytes) -> Option<Message> {
    let kind = *MESSAGE_TYPES.get(usize::from(input.try_get_u8().ok()?))?;
    let mut message = Message::default();
    message.set_msg_type(kind);
    message.from = input.try_get_u64().ok().filter(|id| *id != 0)?;
    message.to = input.try_get_u64().ok().filter(|id| *id != 0)?;
    message.term = get_number(input).filter(|term| *term > 0)?;
    message.log_term = get_number(input)?;
    message.index = get_number(input)?;
    message.commit = get_number(input)?;
    message.commit_term = get_number(input)?;
    message.reject_hint = get_number(input)?;
    message.reject = input.try_get_u8().ok()? != 0;
    message.context = get_blob(input)?;
    match kind {
        MessageType::MsgAppend => {
            let entries = get_entries(input)?;
            let follows = |first: &Entry| first.index == message.index + 1;
            if message.log_term == 0 || !entries.first().is_none_or(follows) {
                return None;
            }
            message.set_entries(entries.into());
        }
        MessageType::MsgSnapshot => {
            let snapshot = get_snapshot(input, message.to)?;
            message.set_snapshot(snapshot);
        }
        _ => {}
    }
    Some(message)
}

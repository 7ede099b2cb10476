//! The links between a log and its journal, which ensure that recovery notices when an operator has
//! separated them (rule 15).

use std::collections::BTreeSet;
use std::fmt;

use bytes::{Buf, BufMut};
use ringlog_protocol::types::{TopicId, TopicIdPartition};

/// In a log directory: the journals that were removed from it.
pub const RETIRED_FILE: &str = "ringlog-retired";

/// The file keeps this many bytes about the journals of earlier processes.
const RETIRED_HISTORY_SIZE_MAX: usize = 256 << 10;

const UNCLAIMED_PREFIX: &str = "ringlog-unclaimed.";

/// The salt of a journal's header.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct JournalId(pub u64);

impl JournalId {
    /// Stands for every journal of release 0.3.0, to which no log has a link.
    pub const UNLINKED: JournalId = JournalId(0);
}

impl fmt::Display for JournalId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

/// A checkpoint's record of its log's dependency on a journal.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum JournalLink {
    /// The checkpoint has no such field, like those of release 0.3.0.
    #[default]
    Unrecorded,
    /// The log depends on no journal.
    Independent,
    /// This journal may have the only copy of acknowledged records.
    Needs(JournalId),
    /// The segments have everything that this journal has of the log.
    Stored(JournalId),
}

impl JournalLink {
    pub fn needed(self) -> Option<JournalId> {
        match self {
            JournalLink::Needs(id) => Some(id),
            _ => None,
        }
    }

    pub(super) fn encode(self, payload: &mut Vec<u8>) {
        let (kind, id) = match self {
            JournalLink::Unrecorded => return,
            JournalLink::Independent => (0, 0),
            JournalLink::Needs(id) => (1, id.0),
            JournalLink::Stored(id) => (2, id.0),
        };
        payload.put_u8(kind);
        payload.put_u64(id);
    }

    pub(super) fn decode(mut rest: &[u8]) -> JournalLink {
        match (rest.try_get_u8(), rest.try_get_u64()) {
            (Ok(0), Ok(_)) => JournalLink::Independent,
            (Ok(1), Ok(id)) => JournalLink::Needs(JournalId(id)),
            (Ok(2), Ok(id)) => JournalLink::Stored(JournalId(id)),
            _ => JournalLink::Unrecorded,
        }
    }
}

/// Identifies one partition's batches in one journal.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct FrameSet {
    pub partition: TopicIdPartition,
    pub journal: JournalId,
}

impl FrameSet {
    /// Returns the name of the file that keeps the batches while their log is absent.
    pub fn file_name(self) -> String {
        let (topic, index) = (self.partition.topic_id, self.partition.partition);
        let topic = u128::from_be_bytes(topic.0);
        format!("{UNCLAIMED_PREFIX}{topic:032x}.{index}.{}", self.journal)
    }

    pub fn parse(name: &str) -> Option<FrameSet> {
        let mut parts = name.strip_prefix(UNCLAIMED_PREFIX)?.split('.');
        let partition = TopicIdPartition {
            topic_id: TopicId(u128::from_str_radix(parts.next()?, 16).ok()?.to_be_bytes()),
            partition: parts.next()?.parse().ok()?,
        };
        let journal = JournalId(u64::from_str_radix(parts.next()?, 16).ok()?);
        Some(FrameSet { partition, journal }).filter(|it| it.file_name() == name)
    }
}

/// A removed journal. A log that needs it lacks nothing unless it is among `partitions`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RetiredJournal {
    pub id: JournalId,
    pub partitions: BTreeSet<TopicIdPartition>,
}

impl RetiredJournal {
    /// Returns whether `retired` shows that the journal had no batches of the partition.
    pub fn rule_out<'a>(retired: impl Iterator<Item = &'a RetiredJournal>, set: FrameSet) -> bool {
        let mut records = retired.filter(|it| it.id == set.journal).peekable();
        records.peek().is_some() && records.all(|it| !it.partitions.contains(&set.partition))
    }

    /// Puts `latest` before `history`, whose oldest journals are forgotten beyond its size limit.
    pub fn extend(
        mut latest: Vec<RetiredJournal>,
        history: &[RetiredJournal],
    ) -> Vec<RetiredJournal> {
        let (latest_count, mut size) = (latest.len(), 0);
        for old in history {
            if let Some(same) = latest[..latest_count].iter_mut().find(|it| it.id == old.id) {
                same.partitions.extend(&old.partitions);
                continue;
            }
            size += 12 + 20 * old.partitions.len();
            if size <= RETIRED_HISTORY_SIZE_MAX {
                latest.push(old.clone());
            }
        }
        latest
    }

    pub fn encode_all(journals: &[RetiredJournal]) -> Vec<u8> {
        let mut body = Vec::new();
        for journal in journals {
            body.put_u64(journal.id.0);
            body.put_u32(journal.partitions.len() as u32);
            for partition in &journal.partitions {
                body.put_slice(&partition.topic_id.0);
                body.put_i32(partition.partition);
            }
        }
        [&crc32c::crc32c(&body).to_be_bytes()[..], &body].concat()
    }

    /// Returns `None` if the file is corrupt.
    pub fn decode_all(mut rest: &[u8]) -> Option<Vec<RetiredJournal>> {
        if rest.try_get_u32().ok()? != crc32c::crc32c(rest) {
            return None;
        }
        let mut journals = Vec::new();
        while !rest.is_empty() {
            let (id, mut partitions) = (JournalId(rest.try_get_u64().ok()?), BTreeSet::new());
            for _ in 0..rest.try_get_u32().ok()? {
                partitions.insert(TopicIdPartition {
                    topic_id: TopicId(rest.try_get_u128().ok()?.to_be_bytes()),
                    partition: rest.try_get_i32().ok()?,
                });
            }
            journals.push(RetiredJournal { id, partitions });
        }
        Some(journals)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn set(journal: u64, partition: i32) -> FrameSet {
        let topic_id = TopicId([7; 16]);
        FrameSet {
            partition: TopicIdPartition {
                topic_id,
                partition,
            },
            journal: JournalId(journal),
        }
    }

    fn retired(id: u64, partitions: std::ops::Range<i32>) -> RetiredJournal {
        RetiredJournal {
            id: JournalId(id),
            partitions: partitions.map(|it| set(id, it).partition).collect(),
        }
    }

    #[test]
    fn only_a_remembered_journal_without_the_partition_is_ruled_out() {
        let history = [
            retired(2, 0..10_000),
            retired(1, 0..10_000),
            retired(3, 0..1),
        ];
        let all = RetiredJournal::extend(vec![retired(3, 1..2)], &history);
        let all = RetiredJournal::decode_all(&RetiredJournal::encode_all(&all)).unwrap();
        let sets = [
            set(3, 0),
            set(3, 1),
            set(3, 2),
            set(2, 10_000),
            set(1, 10_000),
        ];
        let ruled_out = sets.map(|it| RetiredJournal::rule_out(all.iter(), it));
        assert_eq!(ruled_out, [false, false, true, true, false]);
    }

    #[test]
    fn every_flipped_byte_of_the_retired_file_is_noticed() {
        let bytes = RetiredJournal::encode_all(&[retired(1, 0..2)]);
        for position in 0..bytes.len() {
            let mut corrupt = bytes.clone();
            corrupt[position] ^= 1;
            assert_eq!(RetiredJournal::decode_all(&corrupt), None);
        }
    }

    #[test]
    fn a_renamed_copy_of_unclaimed_batches_is_not_recognized() {
        let name = set(5, 3).file_name();
        assert_eq!(FrameSet::parse(&name), Some(set(5, 3)));
        assert_eq!(FrameSet::parse(&format!("{name}.bak")), None);
    }
}

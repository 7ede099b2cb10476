//! The records that clients send. A record's value encodes its producer, its number and its send
//! time. These determine the rest, including its key and headers, so a reader can detect
//! corruption.

use ringlog_protocol::batch::{self, Header, TimestampType};
use ringlog_protocol::types::Timestamp;

use super::invariant::{Invariant, Violation};
use crate::Imitation;

/// The delivery guarantee of a producer's records.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Guarantee {
    /// Idempotent: never twice in a partition, in the order of sending.
    OnceInOrder,
    /// Sent once, with an unknown outcome.
    AtMostOnce,
    /// Retried without a sequence, so it may be duplicated or reordered.
    Any,
    /// Its request was never sent completely.
    Never,
}

/// A record: its producer and its number there.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct Record {
    pub(crate) producer: u32,
    pub(crate) number: u64,
    /// The size of every value in a regular load, or 0.
    pub(crate) regular_size: u32,
    /// Replaces the filler of a regular load.
    pub(crate) imitation: Option<Imitation>,
}

/// Bytes of a value before the filler.
const HEAD_SIZE: usize = 20;

/// The full set of a record's headers. A key may repeat or be empty.
const HEADERS: [Header<'static>; 3] = [
    Header {
        key: b"trace",
        value: Some(b"\0\x01\xff"),
    },
    Header {
        key: b"",
        value: None,
    },
    Header {
        key: b"trace",
        value: Some(b""),
    },
];

/// The longest key.
const KEY: &[u8] = b"kkkkkkk";

/// One in this many records is large, so that batches end anywhere in a disk unit.
const LARGE_EVERY: u64 = 16;
const FILLER_SIZE_SMALL: u64 = 120;
const FILLER_SIZE_LARGE: u64 = 3_000;

impl Record {
    /// Returns the key. Half of the records have one, which may be empty.
    pub(crate) fn key(self) -> Option<&'static [u8]> {
        let drawn = self.mixed() >> 20;
        let size = (drawn >> 1) % (KEY.len() as u64 + 1);
        (drawn.is_multiple_of(2) && self.regular_size == 0).then(|| &KEY[..size as usize])
    }

    /// Returns the headers. Half of the records have none.
    pub(crate) fn headers(self) -> &'static [Header<'static>] {
        if self.regular_size > 0 {
            return &[];
        }
        let drawn = (self.mixed() >> 24) as usize % (2 * HEADERS.len());
        &HEADERS[..drawn.saturating_sub(HEADERS.len() - 1)]
    }

    pub(crate) fn value(self, sent_at: Timestamp) -> Vec<u8> {
        let mut value = vec![0; HEAD_SIZE + self.filler_size()];
        self.fill(&mut value);
        value[..4].copy_from_slice(&self.producer.to_be_bytes());
        value[4] = self.imitation.map_or(0, |it| it.batch_count);
        value[5..8].copy_from_slice(&self.regular_size.to_be_bytes()[1..]);
        value[8..12].copy_from_slice(&(self.number as u32).to_be_bytes());
        value[12..HEAD_SIZE].copy_from_slice(&sent_at.to_be_bytes());
        value
    }

    fn fill(self, value: &mut Vec<u8>) {
        if let Some(imitation) = self.imitation {
            *value = imitation.value(value.len(), self.mixed() >> 8);
            value[HEAD_SIZE..][..4].copy_from_slice(&imitation.offset.to_be_bytes());
            return;
        }
        let word = if self.regular_size > 0 {
            *b"constant"
        } else {
            self.mixed().to_le_bytes()
        };
        let (words, rest) = value[HEAD_SIZE..].as_chunks_mut();
        words.fill(word);
        rest.copy_from_slice(&word[..rest.len()]);
    }

    fn filler_size(self) -> usize {
        if self.regular_size > 0 {
            return self.regular_size as usize - HEAD_SIZE;
        }
        let mixed = self.mixed();
        let size = match mixed % LARGE_EVERY {
            0 => (mixed >> 8) % FILLER_SIZE_LARGE,
            _ => (mixed >> 8) % FILLER_SIZE_SMALL,
        };
        size as usize
    }

    /// The record that a reader got in a batch with timestamps of this type.
    pub(crate) fn of_read(
        read: &batch::Record<'_>,
        timestamp_type: TimestampType,
    ) -> Result<Record, Violation> {
        let value = read.value.unwrap_or_default();
        let (record, sent_at) = Record::of_value(value).ok_or_else(|| {
            let size = value.len();
            Invariant::Sent.broken(format!("a value of {size} bytes that no producer sent"))
        })?;
        let is_stamped = timestamp_type == TimestampType::LogAppendTime;
        let what = if record.value(sent_at) != value {
            "bytes"
        } else if record.key() != read.key {
            "key"
        } else if !read.headers.eq(record.headers().iter().copied()) {
            "headers"
        } else if read.timestamp != sent_at && !is_stamped {
            "timestamp"
        } else {
            return Ok(record);
        };
        Err(Invariant::Sent.broken(format!(
            "{record}, which differs from the sent record in its {what}"
        )))
    }

    fn of_value(value: &[u8]) -> Option<(Record, Timestamp)> {
        let (producer, rest) = value.split_first_chunk()?;
        let (&[batch_count, a, b, c], rest) = rest.split_first_chunk()?;
        let (number, rest) = rest.split_first_chunk()?;
        let (sent_at, rest) = rest.split_first_chunk()?;
        let offset = rest.first_chunk().filter(|_| batch_count > 0);
        let record = Record {
            producer: u32::from_be_bytes(*producer),
            number: u32::from_be_bytes(*number).into(),
            regular_size: u32::from_be_bytes([0, a, b, c]),
            imitation: offset.map(|it| Imitation {
                offset: u32::from_be_bytes(*it),
                batch_count,
            }),
        };
        let has_size = [0, value.len()].contains(&(record.regular_size as usize));
        has_size.then_some((record, Timestamp::from_be_bytes(*sent_at)))
    }

    fn mixed(self) -> u64 {
        (u64::from(self.producer) << 40 ^ self.number)
            .wrapping_add(0x9e37_79b9_7f4a_7c15)
            .wrapping_mul(0xbf58_476d_1ce4_e5b9)
            .rotate_left(31)
            .wrapping_mul(0x94d0_49bb_1331_11eb)
    }
}

impl std::fmt::Display for Record {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "record {} of producer {}", self.number, self.producer)
    }
}

/// All producers, and how many records each has sent.
#[derive(Debug, Default)]
pub(crate) struct RecordRegistry {
    producers: Vec<(Guarantee, u64)>,
}

impl RecordRegistry {
    pub(crate) fn add_producer(&mut self, guarantee: Guarantee) -> u32 {
        self.producers.push((guarantee, 0));
        (self.producers.len() - 1) as u32
    }

    /// The next record of a producer.
    pub(crate) fn next(&mut self, producer: u32, regular_size: u32) -> Record {
        let (_, count) = &mut self.producers[producer as usize];
        *count += 1;
        Record {
            producer,
            number: *count - 1,
            regular_size,
            imitation: None,
        }
    }

    /// Returns the guarantee for a record that a client has seen, or an error if it cannot exist.
    pub(crate) fn seen(&self, record: Record) -> Result<Guarantee, Violation> {
        match self.producers.get(record.producer as usize) {
            Some((Guarantee::Never, _)) => Err(Invariant::Sent
                .broken(format!("{record}, whose request was never completely sent"))),
            Some((guarantee, count)) if record.number < *count => Ok(*guarantee),
            _ => Err(Invariant::Sent.broken(format!("{record}, which was never sent"))),
        }
    }
}

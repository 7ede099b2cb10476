//! What is in a record of a run, and how it is found again.
//!
//! ```text
//! byte 0      4     8          12          16         24     28
//!      magic  run   producer   partition   sequence   crc    letters ...
//!      u32    u32   u32        u32         u64        u32
//! ```
//! Big-endian. `sequence` counts from 0 for each producer and partition of a run. The CRC32C covers
//! the letters, then bytes 0 to 24: in this order the letters' part is computed once for each slot.
//!
//! A value of `bench e2e` has another magic, and a u64 stamp at byte 28: the time at which the
//! record was due. Its letters start at byte 36, and its CRC covers the stamp last.
//! With a [`PayloadPool`], its bytes take the place of the letters.

use std::sync::Arc;

use crate::records::payload_pool::PayloadPool;

/// `RLB1`
const MAGIC: u32 = 0x524c_4231;
/// `RLB2`
const STAMPED_MAGIC: u32 = 0x524c_4232;
const CRC_POSITION: usize = 24;
/// Bytes before the letters; the least size of a record's value.
pub(crate) const PAYLOAD_SIZE_MIN: usize = 28;
/// The smallest value with a stamp.
pub(crate) const STAMPED_SIZE_MIN: usize = PAYLOAD_SIZE_MIN + 8;
/// Memory for prepared values. More than a cache would only measure the load generator.
const BLOCK_SIZE: usize = 256 << 10;
/// Slots are few enough to be cheap and many enough that a compressor cannot fold a batch to one.
const SLOT_COUNT_MAX: usize = 64;

/// The fields of a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct PayloadHeader {
    pub(crate) run: u32,
    pub(crate) producer: u32,
    pub(crate) partition: u32,
    pub(crate) sequence: u64,
}

impl PayloadHeader {
    fn bytes(&self, magic: u32) -> [u8; CRC_POSITION] {
        let mut bytes = [0; CRC_POSITION];
        bytes[0..4].copy_from_slice(&magic.to_be_bytes());
        bytes[4..8].copy_from_slice(&self.run.to_be_bytes());
        bytes[8..12].copy_from_slice(&self.producer.to_be_bytes());
        bytes[12..16].copy_from_slice(&self.partition.to_be_bytes());
        bytes[16..24].copy_from_slice(&self.sequence.to_be_bytes());
        bytes
    }

    /// Reads a value and checks its CRC; otherwise says what is wrong.
    pub(crate) fn read(value: &[u8]) -> Result<PayloadHeader, &'static str> {
        if value.len() < PAYLOAD_SIZE_MIN {
            return Err("the value is too short to have been written by bench");
        }
        let word = |at: usize| u32::from_be_bytes(value[at..at + 4].try_into().expect("four"));
        let start = match word(0) {
            MAGIC => PAYLOAD_SIZE_MIN,
            STAMPED_MAGIC if value.len() >= STAMPED_SIZE_MIN => STAMPED_SIZE_MIN,
            _ => return Err("the value was not written by bench"),
        };
        if crc(crc32c::crc32c(&value[start..]), &value[..start]) != word(CRC_POSITION) {
            return Err("the value's CRC does not match");
        }
        Ok(PayloadHeader {
            run: word(4),
            producer: word(8),
            partition: word(12),
            sequence: u64::from_be_bytes(value[16..24].try_into().expect("eight")),
        })
    }
}

/// Extends the CRC of the letters over `head`, the bytes before them.
fn crc(letters: u32, head: &[u8]) -> u32 {
    let crc = crc32c::crc32c_append(letters, &head[..CRC_POSITION]);
    match &head[PAYLOAD_SIZE_MIN..] {
        [] => crc,
        stamp => crc32c::crc32c_append(crc, stamp),
    }
}

/// Writes the header, the stamp and the CRC to the start of a value.
pub(crate) fn seal(value: &mut [u8], header: PayloadHeader, stamp: Option<u64>) {
    let letters = crc32c::crc32c(&value[head_size(stamp.is_some())..]);
    write_head(value, header, stamp, letters);
}

/// As [`seal`], with the CRC of the letters already known.
fn write_head(value: &mut [u8], header: PayloadHeader, stamp: Option<u64>, letters: u32) {
    let (magic, head_size) = match stamp {
        None => (MAGIC, PAYLOAD_SIZE_MIN),
        Some(stamp) => {
            value[PAYLOAD_SIZE_MIN..STAMPED_SIZE_MIN].copy_from_slice(&stamp.to_be_bytes());
            (STAMPED_MAGIC, STAMPED_SIZE_MIN)
        }
    };
    value[..CRC_POSITION].copy_from_slice(&header.bytes(magic));
    let crc = crc(letters, &value[..head_size]);
    value[CRC_POSITION..PAYLOAD_SIZE_MIN].copy_from_slice(&crc.to_be_bytes());
}

/// Returns the number of bytes before the letters.
pub(crate) fn head_size(is_stamped: bool) -> usize {
    if is_stamped {
        STAMPED_SIZE_MIN
    } else {
        PAYLOAD_SIZE_MIN
    }
}

/// Returns the stamp of a value, if it has one. Does not check the CRC.
pub(crate) fn stamp(value: &[u8]) -> Option<u64> {
    let bytes = value
        .get(PAYLOAD_SIZE_MIN..STAMPED_SIZE_MIN)?
        .try_into()
        .ok()?;
    (value[..4] == STAMPED_MAGIC.to_be_bytes()).then(|| u64::from_be_bytes(bytes))
}

/// Makes values: letters are prepared in slots of one block, only the header is written each time.
pub(crate) struct PayloadWriter {
    run: u32,
    producer: u32,
    value_size: usize,
    block: Vec<u8>,
    /// CRC of each slot's letters.
    letters: Vec<u32>,
    next_slot: usize,
    stamp: Option<u64>,
    /// If set, `next_slot` is an index into it, and each value is copied to the first slot.
    pool: Option<Arc<PayloadPool>>,
}

impl PayloadWriter {
    /// `value_size` is at least [`PAYLOAD_SIZE_MIN`].
    pub(crate) fn new(run: u32, producer: u32, value_size: usize) -> PayloadWriter {
        PayloadWriter::with_stamp(run, producer, value_size, None)
    }

    /// With a `stamp`, writes stamped values of at least [`STAMPED_SIZE_MIN`] bytes.
    pub(crate) fn with_stamp(
        run: u32,
        producer: u32,
        value_size: usize,
        stamp: Option<u64>,
    ) -> PayloadWriter {
        let start = head_size(stamp.is_some());
        assert!(value_size >= start, "no room for the header");
        let slot_count = (BLOCK_SIZE / value_size).clamp(1, SLOT_COUNT_MAX);
        let mut random = u64::from(run) << 32 | u64::from(producer) | 1;
        let block: Vec<u8> = (0..slot_count * value_size)
            .map(|_| letter(&mut random))
            .collect();
        let letters = block
            .chunks_exact(value_size)
            .map(|slot| crc32c::crc32c(&slot[start..]))
            .collect();
        PayloadWriter {
            run,
            producer,
            value_size,
            block,
            letters,
            next_slot: 0,
            stamp,
            pool: None,
        }
    }

    /// Takes the values from `pool`, which was made for this size and kind of value.
    pub(crate) fn with_pool(mut self, pool: Option<Arc<PayloadPool>>) -> PayloadWriter {
        self.pool = pool;
        self
    }

    /// Sets the stamp of the following values, if this writer writes stamps.
    pub(crate) fn set_stamp(&mut self, stamp: impl FnOnce() -> u64) {
        self.stamp = self.stamp.map(|_| stamp());
    }

    /// The value of the record with this sequence; good until the next call.
    pub(crate) fn value(&mut self, partition: u32, sequence: u64) -> &[u8] {
        let mut slot = self.next_slot;
        if let Some(pool) = &self.pool {
            self.next_slot = (slot + 1) % pool.value_count();
            self.letters[0] = pool.copy(slot, &mut self.block[..self.value_size]);
            slot = 0;
        } else {
            self.next_slot = (slot + 1) % self.letters.len();
        }
        let header = PayloadHeader {
            run: self.run,
            producer: self.producer,
            partition,
            sequence,
        };
        let start = slot * self.value_size;
        let value = &mut self.block[start..start + self.value_size];
        write_head(value, header, self.stamp, self.letters[slot]);
        value
    }
}

/// A capital letter, as Kafka's own load generator writes them.
fn letter(random: &mut u64) -> u8 {
    b'A' + (next_random(random) >> 32) as u8 % 26
}

/// Advances a xorshift64 generator, whose state must not be 0.
pub(crate) fn next_random(state: &mut u64) -> u64 {
    *state ^= *state << 13;
    *state ^= *state >> 7;
    *state ^= *state << 17;
    *state
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_read_back_and_any_changed_byte_is_found() {
        for value_size in [PAYLOAD_SIZE_MIN, 29, 100, 1024, 300_000] {
            let mut writer = PayloadWriter::new(7, 3, value_size);
            for sequence in [0, 1, u64::MAX] {
                let value = writer.value(11, sequence).to_vec();
                assert_eq!(value.len(), value_size);
                let header = PayloadHeader::read(&value).expect("as written");
                let expected = PayloadHeader {
                    run: 7,
                    producer: 3,
                    partition: 11,
                    sequence,
                };
                assert_eq!(header, expected);
                for position in [0, 5, 23, 27, value_size - 1] {
                    let mut changed = value.clone();
                    changed[position] ^= 1;
                    assert!(PayloadHeader::read(&changed).is_err(), "byte {position}");
                }
            }
        }
        assert!(PayloadHeader::read(&[0; PAYLOAD_SIZE_MIN - 1]).is_err());
    }

    #[test]
    fn a_stamp_is_read_back_and_covered_by_the_crc() {
        for value_size in [STAMPED_SIZE_MIN, 100] {
            let mut writer = PayloadWriter::with_stamp(7, 3, value_size, Some(0));
            writer.set_stamp(|| 1234);
            let value = writer.value(11, 5).to_vec();
            assert_eq!((value.len(), stamp(&value)), (value_size, Some(1234)));
            assert_eq!(PayloadHeader::read(&value).unwrap().sequence, 5);
            for position in 0..value_size {
                let mut changed = value.clone();
                changed[position] ^= 1;
                assert!(PayloadHeader::read(&changed).is_err(), "byte {position}");
                assert!(PayloadHeader::read(&value[..position]).is_err());
            }
        }
        let mut unstamped = PayloadWriter::new(7, 3, 100);
        unstamped.set_stamp(|| 1234);
        assert_eq!(stamp(unstamped.value(0, 0)), None);
    }
}

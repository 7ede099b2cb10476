//! Values that imitate Ringlog's own formats, at the positions that recovery looks at.

use ringlog_io::{SECTOR_SIZE, WRITE_UNIT};
use ringlog_log_state::journal::{JournalHeader, frame_header};
use ringlog_log_state::{BatchDigest, RecoveryCheckpoint, SegmentManifest};
use ringlog_protocol::batch::{BatchBuilder, BatchOptions, HEADER_SIZE};
use ringlog_protocol::types::{Offset, TopicId, TopicIdPartition};

use super::regular::{RegularLoad, batch_size_for};

const UNIT: u64 = WRITE_UNIT as u64;

/// Where a producer expects its record in a [`RegularLoad`]. That fixes its segment and position.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Imitation {
    pub offset: u32,
    /// The batches in a segment.
    pub batch_count: u8,
}

impl Imitation {
    pub fn at(offset: Offset, load: &RegularLoad) -> Imitation {
        let batch_count = load.segment_size / load.batch_size as u64;
        Imitation {
            offset: u32::try_from(offset).expect("a seed has few records"),
            batch_count: u8::try_from(batch_count).expect("a segment has few batches"),
        }
    }

    /// Returns a value of `size` bytes. It consists of batches, with a write mark at the start of
    /// each unit of the file, and sometimes another format at the start of each sector.
    pub fn value(self, size: usize, choice: u64) -> Vec<u8> {
        let mut value = self.batches(size, choice % 4);
        let (index, batch_size) = (self.index() as u64, batch_size_for(size) as u64);
        // Only the count of the record's headers follows the value.
        let start = (index + 1) * batch_size - 1 - size as u64;
        let first_sector = start.next_multiple_of(SECTOR_SIZE as u64);
        for position in (first_sector..start + size as u64).step_by(SECTOR_SIZE) {
            let bytes = match (position % UNIT, (choice >> 2) % 4) {
                // Leaves the batches whole.
                (_, 0) | (1.., 1 | 2) => continue,
                (0, _) => {
                    let ends = [0, index * batch_size / UNIT * UNIT, position, u64::MAX];
                    self.write_mark(position, ends[(choice >> 4) as usize % ends.len()])
                }
                _ => self.small_format(position, (choice >> 6) + position / SECTOR_SIZE as u64),
            };
            let rest = &mut value[(position - start) as usize..];
            let size = bytes.len().min(rest.len()).min(SECTOR_SIZE);
            rest[..size].copy_from_slice(&bytes[..size]);
        }
        value
    }

    fn index(self) -> Offset {
        Offset::from(self.offset % u32::from(self.batch_count))
    }

    fn base_offset(self) -> Offset {
        Offset::from(self.offset) - self.index()
    }

    /// Returns the log's next batches, those from the record's own offset on, those of a deleted
    /// segment, or only headers.
    fn batches(self, size: usize, kind: u64) -> Vec<u8> {
        let (own, mut batch) = (Offset::from(self.offset), batch_at(0));
        if kind == 3 {
            batch.truncate(HEADER_SIZE);
        }
        let mut bytes = batch.repeat(size.div_ceil(batch.len()));
        for (batch, number) in bytes.chunks_mut(batch.len()).zip(0..) {
            let offset = match kind {
                1 => own + number,
                2 => number % self.base_offset().max(1),
                _ => own + 1 + number,
            };
            batch[..size_of::<Offset>()].copy_from_slice(&offset.to_be_bytes());
        }
        bytes.truncate(size);
        bytes
    }

    fn write_mark(self, position: u64, end: u64) -> Vec<u8> {
        let mut mark = [*b"RINGLOGW", self.base_offset().to_be_bytes()].concat();
        mark.extend([position, end].map(u64::to_be_bytes).concat());
        mark.extend(crc32c::crc32c(&mark).to_be_bytes());
        mark
    }

    /// The salts are guesses, as they would be for any client.
    fn small_format(self, position: u64, kind: u64) -> Vec<u8> {
        match kind % 5 {
            0 => JournalHeader {
                salt: 0,
                ring_size: 64 << 10,
                starts: [position; 2],
                has_cached_ring: Some(false),
            }
            .encode(),
            1 => {
                let batch = batch_at(Offset::from(self.offset) + 1);
                let partition = TopicIdPartition {
                    topic_id: TopicId([7; 16]),
                    partition: 0,
                };
                let header = frame_header(0, position, partition, [&batch, &[]]);
                [&header[..], &batch].concat()
            }
            2 => RecoveryCheckpoint {
                number: 1 << 40,
                ..RecoveryCheckpoint::default()
            }
            .encode(),
            3 => SegmentManifest {
                base_offset: self.base_offset(),
                end_offset: self.base_offset() + 1,
                clean_end: self.base_offset(),
                delete_horizon: None,
                digest: BatchDigest::default(),
            }
            .encode(),
            _ => quorum_frame(position),
        }
    }
}

fn batch_at(base_offset: Offset) -> Vec<u8> {
    let options = BatchOptions {
        base_offset,
        ..BatchOptions::default()
    };
    let mut builder = BatchBuilder::new(options, 0);
    builder.append(0, None, Some(&[9; 201]), &[]);
    builder.close().to_vec()
}

/// Returns a frame of version 1 without a salt or payload.
fn quorum_frame(position: u64) -> Vec<u8> {
    let mut frame = [&b"RLQF"[..], &1_u32.to_be_bytes(), &[0; 16]].concat();
    let crc = crc32c::crc32c_append(crc32c::crc32c(&position.to_be_bytes()), &frame);
    frame.extend(crc.to_be_bytes());
    frame
}

#[cfg(test)]
mod tests {
    use ringlog_io::sim::Random;
    use ringlog_storage::log::written_at_most;

    use super::*;

    #[test]
    fn the_marks_are_where_a_segment_would_have_them() {
        let mut random = Random::stream(0, "imitation", 0);
        let mut loads = std::iter::repeat_with(|| RegularLoad::draw(&mut random));
        let load = loads.find(|it| it.batch_size > 2 * WRITE_UNIT).unwrap();
        let batch_count = Offset::from(Imitation::at(0, &load).batch_count);
        let mut segment = Vec::new();
        for offset in batch_count..batch_count + 3 {
            let value = Imitation::at(offset, &load).value(load.value_size, 1 << 2);
            let mut builder = BatchBuilder::new(BatchOptions::default(), 0);
            builder.append(0, None, Some(&value), &[]);
            segment.extend(builder.close());
        }
        let place = segment.len() / WRITE_UNIT * WRITE_UNIT;
        let end = written_at_most(&segment[place..], batch_count, place as u64);
        assert_eq!(end, Some(0));
    }
}

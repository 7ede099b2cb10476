//! Where a query's records come from.

use std::collections::BTreeMap;
use std::ops::{ControlFlow, RangeInclusive};
use std::time::Instant;

use ringlog_client::client::OffsetSpec;
use ringlog_protocol::types::{Offset, PartitionIndex, Timestamp};
use tokio::runtime::Handle;

use crate::cluster::KafkaError;
use crate::records::{RENDER_TIME_MAX, Ranges, Reader, Rendered};

/// Bounds the decoded records of one read, apart from one record of each partition.
const READ_BYTES_MAX: usize = 8 << 20;

/// What one read has found.
#[derive(Default)]
pub(super) struct Chunk {
    pub(super) records: Vec<Rendered>,
    /// The records outside the time bounds, which are not decoded.
    pub(super) skipped_count: u64,
    pub(super) skipped_bytes: u64,
}

/// One topic. The calls block.
pub(super) trait Source: Send {
    /// Returns the offsets of the selected partitions. A partition's range is the same throughout
    /// a query.
    fn ranges(&mut self, select: &dyn Fn(PartitionIndex) -> bool) -> Result<Ranges, KafkaError>;

    /// Returns the first offset at `time` or later of each partition that has one.
    fn offsets_at(
        &mut self,
        partitions: &[PartitionIndex],
        time: Timestamp,
    ) -> Result<BTreeMap<PartitionIndex, Offset>, KafkaError>;

    /// Returns some records from the starts of the ranges, and advances the ranges past them.
    fn read(
        &mut self,
        ranges: &mut Ranges,
        times: &RangeInclusive<Timestamp>,
    ) -> Result<Chunk, KafkaError>;
}

/// A topic of a cluster.
pub(super) struct TopicSource {
    pub(super) reader: Reader,
    pub(super) runtime: Handle,
    pub(super) known: Ranges,
}

impl Source for TopicSource {
    fn ranges(&mut self, select: &dyn Fn(PartitionIndex) -> bool) -> Result<Ranges, KafkaError> {
        let all = self.reader.topic().partitions.iter().map(|it| it.index);
        let missing = all.filter(|index| select(*index) && !self.known.contains_key(index));
        let missing: Vec<_> = missing.collect();
        let found = self.runtime.block_on(self.reader.ranges(&missing))?;
        self.known.extend(found);
        let mut ranges = self.known.clone();
        ranges.retain(|index, _| select(*index));
        Ok(ranges)
    }

    fn offsets_at(
        &mut self,
        partitions: &[PartitionIndex],
        time: Timestamp,
    ) -> Result<BTreeMap<PartitionIndex, Offset>, KafkaError> {
        let spec = OffsetSpec::Timestamp(time);
        self.runtime.block_on(self.reader.offsets(partitions, spec))
    }

    fn read(
        &mut self,
        ranges: &mut Ranges,
        times: &RangeInclusive<Timestamp>,
    ) -> Result<Chunk, KafkaError> {
        let positions = ranges.iter().map(|(index, range)| (*index, range.start));
        let fetch = self
            .runtime
            .block_on(self.reader.fetch(&positions.collect()));
        let mut chunk = Chunk::default();
        let mut size = 0;
        let mut has_advanced = false;
        let until = Instant::now() + RENDER_TIME_MAX;
        for fetched in fetch? {
            let Some(range) = ranges.get_mut(&fetched.partition) else {
                continue;
            };
            let next = fetched.read(|record| {
                let is_spent = size >= READ_BYTES_MAX || Instant::now() >= until;
                if record.offset >= range.end || (is_spent && record.offset > range.start) {
                    return ControlFlow::Break(());
                }
                if times.contains(&record.timestamp) {
                    let record = self.reader.renderer.render(fetched.partition, record);
                    size += record.size();
                    chunk.records.push(record);
                } else {
                    let parts = record.key.into_iter().chain(record.value);
                    chunk.skipped_bytes += parts.map(<[u8]>::len).sum::<usize>() as u64;
                    chunk.skipped_count += 1;
                }
                ControlFlow::Continue(())
            })?;
            has_advanced |= std::mem::replace(&mut range.start, next) < next;
        }
        if has_advanced {
            Ok(chunk)
        } else {
            Err(KafkaError::Unavailable(format!(
                "the brokers returned no records of topic `{}`; try again",
                self.reader.topic().name
            )))
        }
    }
}

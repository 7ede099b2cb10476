//! Equal batches at the retention limit, with and without a journal.

use std::time::Duration;

use ringlog_io::sim::Random;
use ringlog_protocol::batch::{BatchBuilder, BatchOptions};
use ringlog_protocol::types::{LeaderEpoch, Offset};
use ringlog_simulator::{Imitation, RegularLoad};
use ringlog_storage::log::JournalOptions;
use ringlog_storage::log::LogConfig;

/// How the batches of a seed differ from each other.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Contents {
    Distinct,
    /// Only in their offset and leader epoch, which the CRC does not cover.
    Equal,
    /// Values of zeros, which a lost write to a new file does not change.
    Zeros,
    /// Each value consists of valid batches with offsets that the log is about to use.
    Batches,
    /// Values with write marks and our other formats, at the positions that they would have.
    Imitations,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Regular {
    pub(super) load: RegularLoad,
    pub(super) contents: Contents,
    pub(super) journal: JournalOptions,
}

impl Regular {
    /// Draws a load, and adapts `config` to it.
    pub(super) fn draw(random: &mut Random, config: &mut LogConfig) -> Regular {
        let load = RegularLoad::draw(random);
        let all = [
            Contents::Distinct,
            Contents::Equal,
            Contents::Zeros,
            Contents::Batches,
            Contents::Imitations,
            Contents::Imitations,
        ];
        let contents = all[random.below(all.len() as u64) as usize];
        *config = LogConfig {
            segment_size_max: load.segment_size,
            retention_size: Some(load.segment_size),
            retention_ms: None,
            roll_ms: i64::MAX,
            index_size_max: 10 << 20,
            file_delete_delay: Duration::ZERO,
            ..config.clone()
        };
        if random.coin() {
            config.unflushed_bytes_max = LogConfig::default().unflushed_bytes_max;
        } else if contents == Contents::Imitations {
            // A value above the limit can imitate corruption (docs/limitations.md).
            config.unflushed_bytes_max = config.unflushed_bytes_max.max(load.batch_size as u64);
        }
        let journal = JournalOptions {
            ring_size: load.ring_size,
            ring_size_max: 0,
            is_cached: random.below(4) > 0,
        };
        Regular {
            load,
            contents,
            journal,
        }
    }

    /// Returns the value of the record at `offset`.
    pub(super) fn value(&self, offset: Offset, epoch: LeaderEpoch, random: u64) -> Vec<u8> {
        let pattern = match self.contents {
            Contents::Distinct => random.to_be_bytes().to_vec(),
            Contents::Equal => vec![7],
            Contents::Zeros => vec![0],
            Contents::Imitations => {
                Imitation::at(offset, &self.load).value(self.load.value_size, random)
            }
            Contents::Batches => {
                let options = BatchOptions {
                    base_offset: offset + (random % 64) as Offset,
                    ..BatchOptions::default()
                };
                let mut builder = BatchBuilder::new(options, 0);
                builder.append(0, None, Some(&[9; 201]), &[]);
                let mut batch = builder.close().to_vec();
                batch[12..16].copy_from_slice(&epoch.to_be_bytes());
                batch
            }
        };
        let mut value = pattern.repeat(self.load.value_size.div_ceil(pattern.len()));
        value.truncate(self.load.value_size);
        value
    }
}

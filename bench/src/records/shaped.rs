//! The records of a replayed shape: a verifiable value, a key and a header of the recorded sizes.
//!
//! After the value's header come random bytes and then zeros, in the proportion that makes the
//! flow's codec compress them as recorded.

use std::sync::LazyLock;

use ringlog_protocol::batch::{BatchBuilder, BatchOptions, Codec, Header};

use crate::records::payload::{self, PayloadHeader, next_random};
use crate::shape::model::{BatchClass, Flow};
use crate::shape::sequence::Rounder;
use crate::shape::window::{stored_share, uncompressed_bytes};

/// Larger than the codecs' default windows, so that they do not see a byte twice.
const RANDOM_SIZE: usize = 4 << 20;
const HEADER_KEY: &[u8] = b"h";
/// The header's key, and its two length fields.
const HEADER_OVERHEAD: usize = 3;
/// Calibration compresses this many batches of at most this size in each of its steps.
const SAMPLE_COUNT: usize = 12;
const SAMPLE_SIZE_MAX: usize = 32 << 10;
const CALIBRATION_STEP_COUNT: usize = 4;

static RANDOM: LazyLock<Vec<u8>> = LazyLock::new(|| {
    let (mut bytes, mut state) = (vec![0; RANDOM_SIZE], 0x9e37_79b9_7f4a_7c15);
    for word in bytes.as_chunks_mut().0 {
        *word = next_random(&mut state).to_le_bytes();
    }
    bytes
});

pub(crate) struct ShapedRecord<'a> {
    pub(crate) key: Option<&'a [u8]>,
    pub(crate) value: &'a [u8],
    pub(crate) header: Option<Header<'a>>,
}

/// Makes the records of one producer.
pub(crate) struct RecordWriter {
    random: &'static [u8],
    position: usize,
    random_share: f64,
    random_sizes: Rounder,
    key_size: usize,
    /// `None` for records without headers.
    header_value_size: Option<usize>,
    /// The value, the key and the header's value.
    buffer: Vec<u8>,
}

impl RecordWriter {
    pub(crate) fn new(flow: &Flow, random_share: f64) -> RecordWriter {
        RecordWriter {
            random: &RANDOM,
            position: 0,
            random_share,
            random_sizes: Rounder::new(),
            key_size: flow.key_size(),
            header_value_size: flow.header_size().checked_sub(HEADER_OVERHEAD),
            buffer: Vec::new(),
        }
    }

    /// Returns a record whose value has `size` bytes, which must hold the header and the stamp.
    pub(crate) fn record(
        &mut self,
        header: PayloadHeader,
        stamp: Option<u64>,
        size: usize,
    ) -> ShapedRecord<'_> {
        let head_size = payload::head_size(stamp.is_some());
        let whole_size = size + self.key_size + self.header_value_size.unwrap_or(0);
        let random_size = (whole_size - head_size) as f64 * self.random_share;
        let random_end = head_size + self.random_sizes.round(random_size) as usize;
        self.buffer.clear();
        self.buffer.resize(head_size, 0);
        while self.buffer.len() < random_end {
            let rest = &self.random[self.position..];
            let count = rest.len().min(random_end - self.buffer.len());
            self.buffer.extend_from_slice(&rest[..count]);
            self.position = (self.position + count) % self.random.len();
        }
        self.buffer.resize(whole_size, 0);
        payload::seal(&mut self.buffer[..size], header, stamp);
        let (value, rest) = self.buffer.split_at(size);
        let (key, header_value) = rest.split_at(self.key_size);
        ShapedRecord {
            key: (!key.is_empty()).then_some(key),
            value,
            header: self.header_value_size.map(|_| Header {
                key: HEADER_KEY,
                value: Some(header_value),
            }),
        }
    }
}

/// Returns the share of random bytes with which a flow's batches come closest to their stored size.
pub(crate) fn calibrate(flow: &Flow, is_stamped: bool) -> f64 {
    if flow.codec == Codec::None {
        return 1.0;
    }
    let (samples, target) = (samples(flow), stored_share(flow));
    let excess = |random_share: f64| {
        let mut writer = RecordWriter::new(flow, random_share);
        let shares =
            (samples.iter()).map(|it| compressed_share(flow, *it, &mut writer, is_stamped));
        shares.sum::<f64>() / samples.len() as f64 - target
    };
    // The size is nearly linear in the share, so interpolation needs few steps.
    let (mut low, mut high) = ((0.0, excess(0.0)), (1.0, excess(1.0)));
    if low.1 >= 0.0 {
        return 0.0;
    }
    let mut share = 1.0;
    for _ in 0..CALIBRATION_STEP_COUNT {
        if high.1 <= 0.0 {
            break;
        }
        share = low.0 + (high.0 - low.0) * low.1 / (low.1 - high.1);
        let point = (share, excess(share));
        *(if point.1 < 0.0 { &mut low } else { &mut high }) = point;
    }
    share
}

fn size_of(flow: &Flow, class: BatchClass) -> f64 {
    let [batches, records, values] = <[u64; 3]>::from(class).map(|it| it as f64);
    uncompressed_bytes(flow, batches, records, values)
}

/// Picks classes in proportion to their bytes.
fn samples(flow: &Flow) -> Vec<BatchClass> {
    let step = size_of(flow, flow.total()) / SAMPLE_COUNT as f64;
    let (mut samples, mut passed) = (Vec::new(), 0.0);
    for class in flow.classes() {
        passed += size_of(flow, class);
        let count = (passed / step).round() as usize;
        samples.resize(count.max(samples.len()), class);
    }
    samples
}

/// Builds a batch of a class, and returns its size as a share of the uncompressed original's.
fn compressed_share(
    flow: &Flow,
    class: BatchClass,
    writer: &mut RecordWriter,
    is_stamped: bool,
) -> f64 {
    let options = BatchOptions {
        compression: flow.codec.into(),
        ..BatchOptions::default()
    };
    let mut builder = BatchBuilder::new(options, SAMPLE_SIZE_MAX);
    let recorded_size = class.value_size().min(SAMPLE_SIZE_MAX);
    let size = recorded_size.max(payload::head_size(is_stamped));
    for sequence in 0..class.records_per_batch().round() as u64 {
        let header = PayloadHeader {
            run: 0x5a17_c3e9,
            producer: 1,
            partition: 1,
            sequence,
        };
        let record = writer.record(header, is_stamped.then_some(0x3_9ac5_71d3), size);
        builder.append(0, record.key, Some(record.value), record.header.as_slice());
        if builder.size_in_bytes() >= SAMPLE_SIZE_MAX {
            break;
        }
    }
    let count = builder.record_count() as u64;
    let original = [1, count, count * recorded_size as u64].into();
    builder.close().len() as f64 / size_of(flow, original)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::shape::tests::{Batch, Log};

    fn flow(codec: Codec, record_count: usize) -> Flow {
        let mut log = Log::new(1);
        log.write(Batch {
            record_count,
            value_size: 400,
            codec,
            ..Batch::default()
        });
        log.shape().topics.remove(0).flows.remove(0)
    }

    #[test]
    fn records_have_the_recorded_sizes_and_pass_verification() {
        let mut writer = RecordWriter::new(&flow(Codec::None, 1), 0.6);
        for (size, stamp) in [(28, None), (36, Some(5)), (2 * RANDOM_SIZE, Some(6))] {
            let header = PayloadHeader {
                run: 1,
                producer: 2,
                partition: 3,
                sequence: size as u64,
            };
            let record = writer.record(header, stamp, size);
            assert_eq!(PayloadHeader::read(record.value), Ok(header));
            assert_eq!(payload::stamp(record.value), stamp);
            let header_value = record.header.unwrap().value.unwrap();
            let sizes = [record.value, record.key.unwrap(), header_value].map(<[u8]>::len);
            assert_eq!(sizes, [size, 6, 7]);
        }
    }

    #[test]
    fn calibrated_records_compress_as_recorded() {
        for codec in [Codec::Gzip, Codec::Snappy, Codec::Lz4, Codec::Zstd] {
            for (record_count, ratio) in [(3, 1.5), (20, 6.0)] {
                let mut flow = flow(codec, record_count);
                flow.stored_bytes = (size_of(&flow, flow.total()) / ratio) as u64;
                let mut writer = RecordWriter::new(&flow, calibrate(&flow, true));
                let share = compressed_share(&flow, flow.total(), &mut writer, true);
                assert!((share * ratio - 1.0).abs() < 0.03, "{codec:?}: {share}");
            }
        }
        for (stored_bytes, expected) in [(1, 0.0), (1 << 20, 1.0)] {
            let flow = Flow {
                stored_bytes,
                ..flow(Codec::Lz4, 3)
            };
            assert_eq!(calibrate(&flow, false), expected);
        }
    }
}

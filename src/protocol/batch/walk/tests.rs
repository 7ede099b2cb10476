//! The fast path must not change any result of the field-by-field walk.

use fastrand::Rng;

use super::*;
use crate::batch::varint::write_varlong;
use crate::batch::{Codec, Compression, Decompressor};

const BASE_TIMESTAMP: Timestamp = 1_000;

const LENIENT: RecordRules = RecordRules {
    timestamp_min: Timestamp::MIN,
    timestamp_max: Timestamp::MAX,
    needs_key: false,
    size_max: usize::MAX,
};

/// The numbers of a record. A negative length is null.
#[derive(Clone, Copy, Debug)]
struct Shape {
    timestamp_delta: i64,
    key_length: i64,
    value_length: i64,
    header_count: i64,
    header_lengths: [i64; 2],
    padding: Option<Padding>,
}

/// Makes one varint of a record non-canonical.
#[derive(Clone, Copy, Debug)]
struct Padding {
    /// Counted from the length, which is 0.
    field: usize,
    size: usize,
    last_byte: u8,
}

impl Shape {
    fn new(key_length: i64, value_length: i64, header_count: i64) -> Shape {
        Shape {
            timestamp_delta: 0,
            key_length,
            value_length,
            header_count,
            header_lengths: [0, 1],
            padding: None,
        }
    }

    fn random(random: &mut Rng) -> Shape {
        let boundary = ((1 << (7 * random.u32(1..10) - 1)) - random.i64(-1..2)) * random.i64(-1..2);
        let no_timestamp = NO_TIMESTAMP - BASE_TIMESTAMP;
        let deltas = [
            0,
            1,
            -1,
            64,
            boundary,
            boundary,
            no_timestamp,
            i64::MIN,
            i64::MAX,
        ];
        let lengths = [-65, -2, -1, 0, 1, 5, 56, 57, 58, 63, 64, 100];
        Shape {
            timestamp_delta: pick(random, &deltas),
            key_length: pick(random, &lengths),
            value_length: pick(random, &lengths),
            header_count: pick(random, &[0, 0, 1, 3]),
            header_lengths: [pick(random, &[0, 3, 64]), pick(random, &lengths)],
            padding: (random.u8(..4) == 0).then(|| Padding {
                field: random.usize(..8),
                size: random.usize(2..6),
                last_byte: 0,
            }),
        }
    }

    fn write_number(&self, out: &mut Vec<u8>, field: usize, number: i64) {
        let start = out.len();
        write_varlong(out, number);
        if let Some(padding) = self.padding
            && padding.field == field
            && out.len() < start + padding.size
        {
            *out.last_mut().unwrap() |= 0x80;
            out.resize(start + padding.size - 1, 0x80);
            out.push(padding.last_byte);
        }
    }

    /// Writes zeros, so that a reader at a wrong position still finds plausible numbers.
    fn write_nullable(&self, out: &mut Vec<u8>, field: usize, length: i64) {
        self.write_number(out, field, length);
        out.extend_from_slice(&vec![0; length.max(0) as usize]);
    }

    fn write(&self, out: &mut Vec<u8>, offset_delta: i64) {
        let mut body = vec![0];
        self.write_number(&mut body, 1, self.timestamp_delta);
        self.write_number(&mut body, 2, offset_delta);
        self.write_nullable(&mut body, 3, self.key_length);
        self.write_nullable(&mut body, 4, self.value_length);
        self.write_number(&mut body, 5, self.header_count);
        for _ in 0..self.header_count {
            self.write_nullable(&mut body, 6, self.header_lengths[0]);
            self.write_nullable(&mut body, 7, self.header_lengths[1]);
        }
        self.write_number(out, 0, body.len() as i64);
        out.extend_from_slice(&body);
    }
}

fn pick<T: Copy>(random: &mut Rng, choices: &[T]) -> T {
    choices[random.usize(..choices.len())]
}

/// Returns runs of equal shapes.
fn random_shapes(random: &mut Rng) -> Vec<Shape> {
    (0..random.usize(1..6))
        .flat_map(|_| vec![Shape::random(random); pick(random, &[1, 1, 1, 2, 5, 63, 64])])
        .collect()
}

fn encode(shapes: &[Shape]) -> Vec<u8> {
    let mut bytes = Vec::new();
    for (shape, offset_delta) in shapes.iter().zip(0..) {
        shape.write(&mut bytes, offset_delta);
    }
    bytes
}

fn header(record_count: usize) -> BatchHeader {
    BatchHeader {
        base_offset: 0,
        batch_length: 0,
        partition_leader_epoch: 0,
        crc: 0,
        attributes: 0,
        last_offset_delta: record_count as i32 - 1,
        base_timestamp: BASE_TIMESTAMP,
        max_timestamp: BASE_TIMESTAMP,
        producer_id: -1,
        producer_epoch: -1,
        base_sequence: -1,
        record_count: record_count as i32,
    }
}

/// Asserts that both walks have the same result, and returns whether they accept the records.
#[track_caller]
fn assert_agree(bytes: &[u8], count: usize, rules: &RecordRules) -> bool {
    let expected = walk_field_by_field(&mut &*bytes, &header(count), rules);
    let actual = walk_records(&mut &*bytes, &header(count), rules);
    assert_eq!(actual, expected, "{count} records, {rules:?}: {bytes:02x?}");
    actual.is_ok()
}

#[test]
fn ordinary_records_take_the_fast_path() {
    let late = Shape {
        timestamp_delta: 1 << 41,
        ..Shape::new(-1, 100, 0)
    };
    for shapes in [
        vec![Shape::new(-1, 1024, 0)],
        vec![Shape::new(-1, 100, 0); 8_300],
        vec![Shape::new(16, 100, 3); 130],
        vec![Shape::new(64, -1, 64); 3],
        vec![Shape::new(8_191, 8_192, 0); 3],
        vec![Shape::new(-1, 1 << 20, 0); 2],
        vec![late; 130],
        (0..200).map(|n| Shape::new(n - 1, n + 20, n % 3)).collect(),
    ] {
        let (bytes, header) = (encode(&shapes), header(shapes.len()));
        let mut summary = RecordSummary::EMPTY;
        let run = fast_path::accept_records(&bytes, 0, &header, &LENIENT, &mut summary);
        assert_eq!(run.size, bytes.len(), "{:?}", shapes[0]);
        assert!(assert_agree(&bytes, shapes.len(), &LENIENT));
    }
}

#[test]
fn walks_agree_on_random_records_and_rules() {
    let random = &mut Rng::with_seed(1);
    for _ in 0..1_000 {
        let shapes = random_shapes(random);
        let (bytes, count) = (encode(&shapes), shapes.len());
        assert!(assert_agree(&bytes, count, &LENIENT));
        assert!(!assert_agree(&bytes, count - 1, &LENIENT));
        assert!(!assert_agree(&bytes, count + 1, &LENIENT));
        let timestamp = (pick(random, &shapes).timestamp_delta)
            .wrapping_add(BASE_TIMESTAMP + random.i64(-1..2));
        let mut rules = [LENIENT; 4];
        rules[0].timestamp_min = timestamp;
        rules[1].timestamp_max = timestamp;
        rules[2].needs_key = true;
        rules[3].size_max = encode(&shapes[..1]).len() - random.usize(..4);
        for rules in &rules {
            assert_agree(&bytes, count, rules);
        }
    }
}

#[test]
fn walks_agree_on_padded_and_overflowing_varints() {
    for field in 0..8 {
        let size_max = if field == 1 {
            VARLONG_SIZE_MAX
        } else {
            VARINT_SIZE_MAX
        };
        for size in 2..=VARLONG_SIZE_MAX + 1 {
            for (last_byte, length) in [0, 1, 2, 0x0f, 0x10, 0x7f, 0x80]
                .into_iter()
                .flat_map(|byte| [(byte, -1), (byte, 9)])
            {
                let mut shape = Shape::new(length, length, 1);
                shape.header_lengths = [20, length];
                shape.padding = Some(Padding {
                    field,
                    size,
                    last_byte,
                });
                let is_valid = assert_agree(&encode(&[shape; 3]), 3, &LENIENT);
                if last_byte == 0 {
                    assert_eq!(is_valid, size <= size_max, "{shape:?}");
                }
            }
        }
    }
}

#[test]
fn walks_agree_on_every_truncation_and_single_byte_mutation() {
    let mut rules = LENIENT;
    rules.timestamp_min = BASE_TIMESTAMP - 10;
    rules.timestamp_max = BASE_TIMESTAMP + 10;
    for shapes in [
        vec![Shape::new(2, 16, 1)],
        vec![Shape::new(-1, 64, 0); 3],
        vec![Shape::new(2, 3, 2); 4],
        vec![Shape::new(-1, -1, 0); 6],
        (0..5).map(|n| Shape::new(n - 1, 3 * n, n % 3)).collect(),
    ] {
        let mut bytes = encode(&shapes);
        assert!(assert_agree(&bytes, shapes.len(), &rules));
        for position in 0..bytes.len() {
            assert!(!assert_agree(&bytes[..position], shapes.len(), &rules));
            // The last step restores the byte.
            for _ in 0..256 {
                bytes[position] = bytes[position].wrapping_add(1);
                assert_agree(&bytes, shapes.len(), &rules);
            }
        }
    }
}

#[test]
fn offset_delta_that_carries_into_its_continuation_bit_is_rejected() {
    let mut bytes = encode(&[Shape::new(-1, 30, 0); 64]);
    let mut next = bytes[bytes.len() / 64 * 63..].to_vec();
    assert_eq!(next[3], 0x7e);
    next[3] = 0x80;
    bytes.extend(next);
    assert!(!assert_agree(&bytes, 65, &LENIENT));
}

/// Like [`assert_agree`], for a payload that may decompress to `size_max` bytes.
#[track_caller]
fn assert_streams_agree(
    decompressor: &mut Decompressor,
    codec: Codec,
    payload: &[u8],
    count: usize,
    size_max: usize,
) -> bool {
    let expected = decompressor.with_stream(codec, payload, size_max, |stream| {
        walk_field_by_field(stream, &header(count), &LENIENT)
    });
    let actual = decompressor.with_stream(codec, payload, size_max, |stream| {
        walk_records(stream, &header(count), &LENIENT)
    });
    assert_eq!(actual, expected, "{codec:?}, {count} records");
    actual.is_ok()
}

#[test]
fn walks_agree_on_records_that_span_decompression_windows() {
    let random = &mut Rng::with_seed(2);
    let decompressor = &mut Decompressor::new();
    for codec in Codec::ALL {
        let shapes: Vec<Shape> = (0..60).flat_map(|_| random_shapes(random)).collect();
        let (bytes, count) = (encode(&shapes), shapes.len());
        assert!(bytes.len() > 300_000);
        let mut payload = Vec::new();
        Compression::from(codec).compress(&bytes, &mut payload);
        let mut agree = |payload: &[u8], size_max| {
            assert_streams_agree(decompressor, codec, payload, count, size_max)
        };
        assert!(agree(&payload, bytes.len()));
        assert!(!agree(&payload, bytes.len() - 1));
        for _ in 0..10 {
            let mut corrupt = payload.clone();
            corrupt[random.usize(..payload.len())] ^= random.u8(1..);
            agree(&corrupt, bytes.len());
        }
    }
}

#[test]
fn walks_report_the_same_fault_if_trailing_bytes_precede_a_decompression_error() {
    let decompressor = &mut Decompressor::new();
    for value_length in 0..30 {
        for trailing_size in [0, 1, 4, 12, 30] {
            let mut bytes = encode(&[Shape::new(-1, value_length, 0); 10]);
            bytes.resize(bytes.len() + trailing_size, 0);
            let mut payload = Vec::new();
            Compression::from(Codec::Gzip).compress(&bytes, &mut payload);
            payload.pop();
            assert!(!assert_streams_agree(
                decompressor,
                Codec::Gzip,
                &payload,
                10,
                usize::MAX
            ));
        }
    }
}

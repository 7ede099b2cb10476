//! Encodes stacks in pprof's format: a gzipped `Profile` message of its `profile.proto`.

use std::collections::BTreeMap;
use std::io::{Result, Write};

use flate2::Compression;
use flate2::write::GzEncoder;

use super::frames::Weights;

/// The fields of `Profile`.
const SAMPLE_TYPE: u64 = 1;
const SAMPLE: u64 = 2;
const MAPPING: u64 = 3;
const LOCATION: u64 = 4;
const FUNCTION: u64 = 5;
const STRING_TABLE: u64 = 6;
const DURATION_NANOS: u64 = 10;

/// The start of the string table.
const STRINGS: [&str; 4] = ["", "cpu", "microseconds", "ringlog"];

/// A Protocol Buffers message.
#[derive(Default)]
struct Message(Vec<u8>);

impl Message {
    /// Takes the numbers and values of integer fields.
    fn of(fields: &[(u64, u64)]) -> Message {
        let mut message = Message::default();
        for &(field, value) in fields {
            message.varint(field << 3);
            message.varint(value);
        }
        message
    }

    fn varint(&mut self, mut value: u64) {
        while value >= 0x80 {
            self.0.push(value as u8 | 0x80);
            value >>= 7;
        }
        self.0.push(value as u8);
    }

    fn add(&mut self, field: u64, bytes: &[u8]) {
        self.varint((field << 3) | 2);
        self.varint(bytes.len() as u64);
        self.0.extend_from_slice(bytes);
    }
}

pub(super) fn encode(stacks: &Weights<'_>, duration_ms: u64) -> Result<Vec<u8>> {
    let mut profile = Message::of(&[(DURATION_NANOS, duration_ms.saturating_mul(1_000_000))]);
    for text in STRINGS {
        profile.add(STRING_TABLE, text.as_bytes());
    }
    // type, unit
    profile.add(SAMPLE_TYPE, &Message::of(&[(1, 1), (2, 2)]).0);
    // id, filename, has_functions
    profile.add(MAPPING, &Message::of(&[(1, 1), (5, 3), (7, 1)]).0);
    // The index of a frame's name is also the ID of its function and its location.
    let mut ids = BTreeMap::new();
    for (frames, &weight) in stacks {
        // value, and then each location_id from the innermost
        let mut sample = vec![(2, weight)];
        for &frame in frames.iter().rev() {
            let next = (STRINGS.len() + ids.len()) as u64;
            let id = *ids.entry(frame).or_insert(next);
            if id == next {
                add_frame(&mut profile, id, frame);
            }
            sample.push((1, id));
        }
        profile.add(SAMPLE, &Message::of(&sample).0);
    }
    let mut encoder = GzEncoder::new(Vec::new(), Compression::default());
    encoder.write_all(&profile.0)?;
    encoder.finish()
}

fn add_frame(profile: &mut Message, id: u64, name: &str) {
    profile.add(STRING_TABLE, name.as_bytes());
    // id, name
    profile.add(FUNCTION, &Message::of(&[(1, id), (2, id)]).0);
    // id, mapping_id, and a line with its function_id
    let mut location = Message::of(&[(1, id), (2, 1)]);
    location.add(4, &Message::of(&[(1, id)]).0);
    profile.add(LOCATION, &location.0);
}

#[cfg(test)]
mod tests {
    use std::io::Read;

    use super::*;

    #[test]
    fn a_profile_has_the_bytes_of_its_schema() {
        let encoded = encode(&Weights::from([(vec!["a", "b"], 300)]), 1).unwrap();
        let mut bytes = Vec::new();
        flate2::read::GzDecoder::new(&encoded[..])
            .read_to_end(&mut bytes)
            .unwrap();
        let expected = b"\x50\xc0\x84\x3d\x32\0\x32\x03cpu\x32\x0cmicroseconds\x32\x07ringlog\
            \x0a\x04\x08\x01\x10\x02\x1a\x06\x08\x01\x28\x03\x38\x01\
            \x32\x01b\x2a\x04\x08\x04\x10\x04\x22\x08\x08\x04\x10\x01\x22\x02\x08\x04\
            \x32\x01a\x2a\x04\x08\x05\x10\x05\x22\x08\x08\x05\x10\x01\x22\x02\x08\x05\
            \x12\x07\x10\xac\x02\x08\x04\x08\x05";
        assert_eq!(bytes, expected);
    }
}

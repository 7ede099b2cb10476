//! Bodies that lie or end too early. Each closes its connection, none takes memory or is stored.

use ringlog_protocol::batch::{BatchBuilder, BatchOptions, Codec, NO_TIMESTAMP};
use ringlog_protocol::hostile::Direction;
use ringlog_protocol::types::ErrorCode;
use ringlog_protocol::{APIS, ApiSpec};

use crate::network::bad_frames::{SMALL, Victim};
use crate::topics::{ACKS_ALL, code, create, end_offset, produce_in};
use crate::wire::Outcome;

/// First, last, and the first with compact lengths.
fn telling_versions(row: &ApiSpec) -> Vec<i16> {
    let versions = row.served;
    let mut telling = vec![versions.min, versions.max, row.flexible_from];
    telling.retain(|&version| versions.contains(version));
    telling.sort_unstable();
    telling.dedup();
    telling
}

#[test]
fn a_body_cut_at_any_byte_closes_the_connection() {
    let victim = Victim::start();
    for row in APIS {
        for version in telling_versions(row) {
            let body = row.sample(Direction::Request, version, SMALL).body;
            for end in 0..body.len() {
                let frame = row.key.raw_request_frame(version, 1, &body[..end]);
                let outcome = victim.send_and_stay(&frame);
                let name = row.name;
                assert_eq!(outcome, Outcome::Closed, "{name} v{version} cut at {end}");
            }
        }
    }
    victim.unharmed();
}

#[test]
fn every_length_that_lies_closes_the_connection() {
    let victim = Victim::start();
    for row in APIS {
        for version in telling_versions(row) {
            let sound = row.sample(Direction::Request, version, SMALL);
            for (field, body) in sound.lying_bodies() {
                let frame = row.key.raw_request_frame(version, 1, &body);
                let outcome = victim.send_and_stay(&frame);
                let name = row.name;
                assert_eq!(outcome, Outcome::Closed, "{name} v{version}: {field} lies");
            }
        }
    }
    victim.unharmed();
}

#[test]
fn requests_before_a_bad_one_get_responses() {
    let victim = Victim::start();
    let row = &APIS[3];
    let good = row.key.raw_request_frame(12, 1, &[0, 0, 0, 0]);
    let bad = row
        .key
        .raw_request_frame(12, 2, &[0xff, 0xff, 0xff, 0xff, 0x7f]);
    let mut wire = victim.broker.connect();
    wire.write(&[&good[..], &good, &good, &bad, &good].concat());
    for _ in 0..3 {
        assert!(matches!(wire.read(), Outcome::Frame(f) if f[..4] == [0, 0, 0, 1]));
    }
    assert_eq!(wire.read(), Outcome::Closed);
    victim.unharmed();
}

#[test]
fn decompression_bombs_are_rejected() {
    let victim = Victim::start();
    let mut wire = victim.broker.connect();
    let topic = create(&mut wire, "t", 1, &[]);
    // 256 MiB of zeros in a record, well below max.message.bytes when compressed.
    let zeros = vec![0; 256 << 20];
    for codec in [Codec::Gzip, Codec::Zstd] {
        let options = BatchOptions {
            compression: codec.into(),
            ..BatchOptions::default()
        };
        let mut bomb = BatchBuilder::new(options, 0);
        bomb.append(NO_TIMESTAMP, None, Some(&zeros), &[]);
        let bomb = bomb.close();
        assert!(bomb.len() < 1_000_000, "{codec:?}: {} bytes", bomb.len());
        let response = produce_in(&mut wire, 13, ACKS_ALL, &topic, 0, &bomb);
        let expected = [
            ErrorCode::MessageTooLarge,
            ErrorCode::InvalidRecord,
            ErrorCode::CorruptMessage,
        ];
        let expected = expected.map(code);
        assert!(
            expected.contains(&response.error_code),
            "{codec:?}: {}",
            response.error_code
        );
    }
    assert_eq!(end_offset(&mut wire, &topic, 0), 0);
    victim.unharmed();
}

//! Tests of the consumer protocol, with the `kafka-protocol` crate's decoder as the reference.

use bytes::Bytes;
use kafka_protocol::messages::{ConsumerProtocolAssignment, ConsumerProtocolSubscription};
use kafka_protocol::protocol::Decodable;

use super::{Assignment, Subscription};

fn subscription(version: i16) -> Subscription {
    let owned = vec![("orders".to_owned(), vec![0, 7]), ("é".to_owned(), vec![])];
    Subscription {
        version,
        topics: vec!["orders".to_owned(), "é".to_owned()],
        user_data: (version % 2 == 0).then(|| Bytes::from_static(b"data")),
        owned: if version >= 1 { owned } else { Vec::new() },
        generation: if version >= 2 { 9 } else { -1 },
        rack: (version >= 3).then(|| "rack".to_owned()),
    }
}

fn assignment(version: i16) -> Assignment {
    Assignment {
        version,
        partitions: subscription(1).owned,
        user_data: subscription(version).user_data,
    }
}

#[test]
fn subscriptions_round_trip_and_match_the_reference() {
    for version in 0..=3 {
        let ours = subscription(version);
        let bytes = ours.encode();
        assert_eq!(Subscription::decode(&bytes).as_ref(), Ok(&ours));
        let mut body = bytes.slice(2..);
        let theirs = ConsumerProtocolSubscription::decode(&mut body, version).unwrap();
        assert!(body.is_empty());
        let theirs = Subscription {
            version,
            topics: theirs.topics.iter().map(ToString::to_string).collect(),
            user_data: theirs.user_data,
            owned: (theirs.owned_partitions.into_iter())
                .map(|owned| (owned.topic.to_string(), owned.partitions))
                .collect(),
            generation: theirs.generation_id,
            rack: theirs.rack_id.map(|rack| rack.to_string()),
        };
        assert_eq!(theirs, ours);
    }
}

#[test]
fn assignments_round_trip_and_match_the_reference() {
    for version in 0..=3 {
        let ours = assignment(version);
        let bytes = ours.encode();
        assert_eq!(Assignment::decode(&bytes).as_ref(), Ok(&ours));
        let mut body = bytes.slice(2..);
        let theirs = ConsumerProtocolAssignment::decode(&mut body, version).unwrap();
        assert!(body.is_empty());
        let partitions: Vec<_> = (theirs.assigned_partitions.into_iter())
            .map(|assigned| (assigned.topic.to_string(), assigned.partitions))
            .collect();
        assert_eq!(partitions, ours.partitions);
        assert_eq!(theirs.user_data, ours.user_data);
    }
}

#[test]
fn truncation_at_any_byte_is_malformed() {
    for version in 0..=3 {
        let bytes = subscription(version).encode();
        assert!((0..bytes.len()).all(|size| Subscription::decode(&bytes[..size]).is_err()));
        let bytes = assignment(version).encode();
        assert!((0..bytes.len()).all(|size| Assignment::decode(&bytes[..size]).is_err()));
    }
}

#[test]
fn newer_version_is_read_as_version_3() {
    let newer = |bytes: Bytes| [&[0, 9], &bytes[2..], b"new field"].concat();
    let decoded = Subscription::decode(&newer(subscription(3).encode()));
    assert_eq!(decoded, Ok(subscription(3)));
    let decoded = Assignment::decode(&newer(assignment(3).encode()));
    assert_eq!(decoded, Ok(assignment(3)));
}

#[test]
fn invalid_versions_and_lengths_name_their_field() {
    let cases: [(&[u8], &str); 5] = [
        (b"\xff\xff\0\0\0\0\xff\xff\xff\xff", "version"),
        (b"\0\0\xff\xff\xff\xff\xff\xff\xff\xff", "topics"),
        (b"\0\0\x7f\xff\xff\xff\0\0\0\0", "topics"),
        (b"\0\0\0\0\0\x01\xff\xff\xff\xff\xff\xff", "topics"),
        (b"\0\0\0\0\0\0\x7f\xff\xff\xff", "user_data"),
    ];
    for (bytes, field) in cases {
        assert_eq!(Subscription::decode(bytes).unwrap_err().field, field);
    }
}

#[test]
fn corrupt_messages_fail_or_round_trip() {
    let mut random = fastrand::Rng::with_seed(1);
    for _ in 0..5000 {
        let mut bytes = subscription(random.i16(0..=3)).encode().to_vec();
        let position = random.usize(..bytes.len());
        bytes[position] = random.u8(..);
        if let Ok(decoded) = Subscription::decode(&bytes) {
            assert_eq!(Subscription::decode(&decoded.encode()), Ok(decoded));
        }
        if let Ok(decoded) = Assignment::decode(&bytes) {
            assert_eq!(Assignment::decode(&decoded.encode()), Ok(decoded));
        }
    }
}

#[test]
fn oversized_string_is_truncated_at_a_character() {
    let mut oversized = subscription(3);
    oversized.rack = Some("é".repeat(20_000));
    let decoded = Subscription::decode(&oversized.encode()).unwrap();
    assert_eq!(decoded.rack, Some("é".repeat(16_383)));
}

//! The record formats against bytes written by Kafka 4.1.1's classes.

use ringlog_protocol::types::TopicId;

use super::{Key, Subject, classic, consumer, offset, share};
use crate::coordinator::groups::consumer::MemberState;
use crate::coordinator::machine::Record;

const OFFSET_KEY: &str = "000100016700017400000002";
const OFFSET_1: &str = "0001000000000000002a00016d00000000000003e800000000000007d0";
const OFFSET_4: &str = "0004000000000000002a00000003026d00000000000003e8010010\
                        01010101010101010101010101010101";
const GROUP_3: &str = "00030008636f6e73756d65720000000200017000016d00000000000003e80000000100016d\
                       00016900016300022f68000000090000000700000001050000000106";
const GROUP_4: &str = "000409636f6e73756d6572000000020270026d00000000000003e802026d02690263032f68\
                       0000000900000007020502060000";
const EPOCH: &str = "0000000000040100080000000000000005";
const MEMBER: &str = "00000269000263032f6802027401000000090672616e676501000100";
const CLASSIC_MEMBER: &str = "00000269000263032f6802027401000000090672616e676501000c01000000070202\
                              7002050000";
const CURRENT: &str = "000000000002000000010102010101010101010101010101010101010300000000000000010\
                       00100";

const SHARE_MEMBER: &str = "000002720263032f6802027400";
const SHARE_EPOCH: &str = "000000000004000000000000000000";
const SHARE_TARGET: &str = "0000020101010101010101010101010101010102000000030000";
const SHARE_ASSIGNED: &str =
    "0000000000040000000200020101010101010101010101010101010102000000030000";
const SHARE_TOPICS: &str = "\
    000002010101010101010101010101010101010274020000000100020101010101010101010101010101010102\
    74020000000000020202020202020202020202020202020202750000";
/// The same, with the initialized partition also listed as initializing.
const SHARE_TOPICS_ALTERED: &str = "\
    000002010101010101010101010101010101010274030000000000000001000201010101010101010101010101\
    0101010274020000000000020202020202020202020202020202020202750000";

fn bytes(hex: &str) -> Vec<u8> {
    let digits = |at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap();
    (0..hex.len()).step_by(2).map(digits).collect()
}

fn value(record: Record) -> Vec<u8> {
    record.value.unwrap()
}

#[test]
fn offsets_match_kafka() {
    let committed = offset::decode(&bytes(OFFSET_4)).unwrap();
    assert_eq!((committed.offset, committed.leader_epoch), (42, 3));
    assert_eq!(
        (&*committed.metadata, committed.commit_timestamp),
        ("m", 1000)
    );
    assert_eq!(committed.topic_id, TopicId([1; 16]));
    let record = offset::encode("g", "t", 2, &committed);
    assert_eq!(record.key, bytes(OFFSET_KEY));
    assert_eq!(
        Key::decode(&record.key).unwrap().subject,
        Subject::Offset("t", 2)
    );
    assert_eq!(value(record), bytes(OFFSET_4));
    let expiring = offset::decode(&bytes(OFFSET_1)).unwrap();
    assert_eq!(expiring.expire_timestamp, 2000);
    assert_eq!(
        value(offset::encode("g", "t", 2, &expiring)),
        bytes(OFFSET_1)
    );
}

#[test]
fn classic_groups_match_kafka() {
    for hex in [GROUP_3, GROUP_4] {
        let group = classic::decode(&bytes(hex)).unwrap();
        let member = group.members.values().next().unwrap();
        assert_eq!(
            (member.rebalance_timeout_ms, member.session_timeout_ms),
            (9, 7)
        );
        assert_eq!(value(classic::encode("g", &group)), bytes(GROUP_3));
    }
}

#[test]
fn consumer_groups_match_kafka() {
    assert_eq!(consumer::decode_epoch(&bytes(EPOCH)), Ok((4, 5)));
    assert_eq!(value(consumer::group_epoch("g", 4, 5)), bytes(EPOCH));
    for (hex, is_classic) in [(MEMBER, false), (CLASSIC_MEMBER, true)] {
        let metadata = consumer::decode_metadata(&bytes(hex)).unwrap();
        assert_eq!(metadata.classic.is_some(), is_classic);
        assert_eq!(value(consumer::metadata("g", "m", &metadata)), bytes(hex));
    }
    let current = consumer::decode_current(&bytes(CURRENT)).unwrap();
    assert_eq!((current.epoch, current.previous_epoch), (2, 1));
    assert_eq!(
        (current.state, current.assigned.len()),
        (MemberState::Revoking, 2)
    );
    assert_eq!(value(consumer::current("g", "m", &current)), bytes(CURRENT));
}

#[test]
fn truncated_values_are_errors() {
    type Decodes = fn(&[u8]) -> bool;
    let cases: [(&str, Decodes); 5] = [
        (OFFSET_KEY, |bytes| Key::decode(bytes).is_ok()),
        (OFFSET_4, |bytes| offset::decode(bytes).is_ok()),
        (GROUP_3, |bytes| classic::decode(bytes).is_ok()),
        (EPOCH, |bytes| consumer::decode_epoch(bytes).is_ok()),
        (CLASSIC_MEMBER, |bytes| {
            consumer::decode_metadata(bytes).is_ok()
        }),
    ];
    for (hex, decodes) in cases {
        let whole = bytes(hex);
        for size in 0..=whole.len() {
            assert_eq!(
                decodes(&whole[..size]),
                size == whole.len(),
                "{hex} at {size}"
            );
        }
    }
}

#[test]
fn share_groups_match_kafka() {
    let subscription = share::decode_subscription(&bytes(SHARE_MEMBER)).unwrap();
    assert_eq!(
        (subscription.rack_id.as_deref(), &*subscription.client_id),
        (Some("r"), "c")
    );
    let assigned = share::decode_assigned(&bytes(SHARE_ASSIGNED)).unwrap();
    assert_eq!((assigned.epoch, assigned.previous_epoch), (4, 2));
    assert!(assigned.partitions.iter().eq([(TopicId([1; 16]), 3)]));
    let topics = share::decode_topics(&bytes(SHARE_TOPICS)).unwrap();
    assert!(topics[&TopicId([1; 16])].initializing.iter().eq(&[1]));
    assert!(topics[&TopicId([2; 16])].is_deleting);
    assert_eq!(
        share::decode_topics(&bytes(SHARE_TOPICS_ALTERED)).unwrap(),
        topics
    );
    assert_eq!(share::decode_epoch(&bytes(SHARE_EPOCH)), Ok(4));
    for (record, key, expected) in [
        (
            share::subscription("g", "m", &subscription),
            "000a00016700016d",
            SHARE_MEMBER,
        ),
        (share::group_epoch("g", 4), "000b000167", SHARE_EPOCH),
        (share::target_epoch("g", 4), "000c000167", "00000000000400"),
        (
            share::target("g", "m", &assigned.partitions),
            "000d00016700016d",
            SHARE_TARGET,
        ),
        (
            share::assigned("g", "m", &assigned),
            "000e00016700016d",
            SHARE_ASSIGNED,
        ),
        (share::topics("g", &topics), "000f000167", SHARE_TOPICS),
    ] {
        assert_eq!(record.key, bytes(key));
        assert_eq!(
            Key::decode(&record.key).unwrap().subject.tombstone("g").key,
            record.key
        );
        assert_eq!(value(record), bytes(expected), "{key}");
    }
}

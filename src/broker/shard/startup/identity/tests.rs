use ringlog_state::metadata::{MetadataDelta, MetadataRecord, PartitionRecord, TopicRecord};

use super::*;

const EVENTS: TopicId = TopicId([0x5a; 16]);
const DELETED: TopicId = TopicId([0xc3; 16]);
const FOREIGN: TopicId = TopicId([0x0f; 16]);

/// The topic `events` with one partition.
fn image() -> MetadataImage {
    let mut image = MetadataImage::default();
    let mut delta = MetadataDelta::default();
    let topic = TopicRecord {
        topic_id: EVENTS,
        name: "events".into(),
    };
    let partition = PartitionRecord {
        topic_id: EVENTS,
        partition: 0,
        replicas: vec![1],
        isr: vec![1],
        leader: 1,
        leader_epoch: 0,
        partition_epoch: 0,
        directories: vec![],
    };
    for record in [
        MetadataRecord::Topic(topic),
        MetadataRecord::Partition(partition),
    ] {
        image.apply(&record, &mut delta).unwrap();
    }
    image
}

fn identify(name: (&str, i32), text: &[u8]) -> Option<Identity> {
    let known = KnownTopics {
        is_cluster: false,
        image: &image(),
        deleted: &BTreeSet::from([DELETED]),
    };
    known.identify(name, text)
}

fn text_of(topic_id: TopicId) -> Vec<u8> {
    encode_partition_metadata(topic_id).into_bytes()
}

#[test]
fn a_directory_is_what_its_file_says_or_nearly_says() {
    let events = TopicIdPartition {
        topic_id: EVENTS,
        partition: 0,
    };
    let here = ("events", 0);
    let cases = [
        (here, text_of(EVENTS), Some(Identity::Known(events))),
        (
            ("renamed", 0),
            text_of(EVENTS),
            Some(Identity::Stray(EVENTS)),
        ),
        (here, text_of(DELETED), Some(Identity::Stray(DELETED))),
        (here, text_of(FOREIGN), Some(Identity::Unclear(events))),
        (here, b"version".to_vec(), Some(Identity::Unclear(events))),
        // There is no such partition.
        (
            ("events", 1),
            text_of(EVENTS),
            Some(Identity::Unknown(EVENTS)),
        ),
        (
            ("events-0", 2026),
            text_of(EVENTS),
            Some(Identity::Stray(EVENTS)),
        ),
        (
            ("others", 0),
            text_of(FOREIGN),
            Some(Identity::Unknown(FOREIGN)),
        ),
        (("others", 0), b"version".to_vec(), None),
    ];
    for (name, text, expected) in cases {
        assert_eq!(identify(name, &text), expected, "{name:?}");
    }
}

#[test]
fn any_flipped_bit_is_seen_through() {
    for position in 0..text_of(EVENTS).len() {
        for bit in 0..8 {
            let flipped = |topic_id| {
                let mut text = text_of(topic_id);
                text[position] ^= 1 << bit;
                identify(("events", 0), &text)
            };
            let of_events = flipped(EVENTS);
            let is_seen = matches!(
                of_events,
                Some(Identity::Known(of) | Identity::Flipped(of)) if of.topic_id == EVENTS
            );
            assert!(is_seen, "{position} {bit}: {of_events:?}");
            // The remains of a deleted topic do not block the new one.
            let of_deleted = flipped(DELETED);
            let is_seen = matches!(of_deleted, Some(Identity::Stray(DELETED)));
            assert!(is_seen, "{position} {bit}: {of_deleted:?}");
        }
    }
}

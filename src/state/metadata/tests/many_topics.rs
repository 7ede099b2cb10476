//! A change to one topic does no work for each of the others.

use super::*;

#[test]
fn a_change_copies_the_pointers_of_few_other_topics() {
    let records = (0..=254).flat_map(|number| {
        let name = format!("t{number:03}");
        [topic(number, &name), config(&name, "key", Some("value"))]
    });
    let (old, _) = replay(&Vec::from_iter(records));
    let pointer_count = || -> usize {
        let of_topic = |it: &Arc<TopicImage>| {
            let config = old.config(&ConfigResource::topic(Arc::clone(&it.name)));
            Arc::strong_count(it) + Arc::strong_count(config.unwrap())
        };
        old.topics().map(of_topic).sum()
    };
    let (count_before, mut new) = (pointer_count(), old.clone());
    for record in [topic(255, "u"), config("u", "key", Some("value"))] {
        new.apply(&record, &mut MetadataDelta::default()).unwrap();
    }
    // At most one leaf in each of three maps.
    let copied_count = pointer_count() - count_before;
    assert!(copied_count <= 3 * 32, "{copied_count}");
}

#[test]
fn replica_counts_follow_creations_reassignments_and_deletions() {
    let (first, second) = (DirectoryId([9; 16]), DirectoryId([10; 16]));
    let reassigned = MetadataRecord::Partition(PartitionRecord {
        replicas: vec![7, 8],
        directories: vec![second, first],
        partition_epoch: 1,
        ..partition_record(1, 1)
    });
    let mut image = MetadataImage::default();
    for (record, expected) in [
        (topic(1, "a"), [0, 0, 0, 0]),
        (partition(1, 0), [1, 1, 0, 0]),
        (partition(1, 1), [2, 2, 0, 0]),
        (reassigned, [2, 1, 1, 1]),
        (remove(1), [0, 0, 0, 0]),
    ] {
        image.apply(&record, &mut MetadataDelta::default()).unwrap();
        let counts = [
            image.replica_count(7),
            image.replica_count_in(7, first),
            image.replica_count_in(7, second),
            image.replica_count(8),
        ];
        assert_eq!(counts, expected, "{record:?}");
    }
    assert_eq!(image, MetadataImage::default());
}

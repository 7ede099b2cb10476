//! Tests of the plan of a restore.

use ringlog_config::{Overrides, RESTORED_FROM};
use ringlog_protocol::types::{Timestamp, TopicId};
use ringlog_storage::remote::catalog::StoredTopic;
use ringlog_storage::remote::{Manifest, RemoteSegment, SegmentId, Term, TopicDescription};

use super::arguments::RestoreArgs;
use super::plan::{Brokers, Plan, check_store};

const DIRECTORY: &str = "t.AQEBAQEBAQEBAQEBAQEBAQ";
const UNIQUE: TopicId = TopicId([2; 16]);
const DAY: Timestamp = 86_400_000;
const NOW: Timestamp = 100 * DAY;

/// Parses `key=value` pairs that are separated by spaces.
fn pairs(text: &str) -> Overrides {
    let pairs = text
        .split_whitespace()
        .map(|it| it.split_once('=').unwrap());
    pairs.map(|(k, v)| (k.to_owned(), v.to_owned())).collect()
}

fn brokers(each: &[&str]) -> Brokers {
    (1..).zip(each.iter().map(|text| pairs(text))).collect()
}

/// Partition 0 has no manifest. Partition 1 has 100 bytes at offsets 5 to 8, ten days old.
fn stored(configs: &str) -> StoredTopic {
    let segment = RemoteSegment {
        id: SegmentId {
            base_offset: 5,
            term: Term::default(),
            number: 0,
        },
        end_offset: 8,
        size: 100,
        max_timestamp: NOW - 10 * DAY,
        uploaded_at: NOW,
        index_crc: 0,
        snapshot_size: 0,
    };
    let mut manifest = Manifest::empty(5);
    manifest.push(segment, &Default::default());
    StoredTopic {
        name: "t".to_owned(),
        topic_id: TopicId([1; 16]),
        directory: DIRECTORY.to_owned(),
        generation: 0,
        lenders: Vec::new(),
        description: TopicDescription {
            partition_count: 2,
            configs: pairs(configs),
        },
        manifests: [(1, manifest)].into(),
    }
}

fn with_configs(configs: &str) -> RestoreArgs {
    RestoreArgs {
        configs: configs.split_whitespace().map(str::to_owned).collect(),
        take_over: true,
        ..RestoreArgs::default()
    }
}

#[test]
fn the_new_topic_has_the_stored_settings_without_those_of_the_old_cluster() {
    let topic = stored("segment.ms=1 retention.ms=2 leader.replication.throttled.replicas=0:1");
    let plan = Plan::new(topic.clone(), &with_configs("retention.ms=1s"), NOW, UNIQUE).unwrap();
    let expected = format!(
        "segment.ms=1 retention.ms=1000 remote.storage.enable=true \
         {RESTORED_FROM}={DIRECTORY}:{NOW}:0,8"
    );
    assert_eq!(plan.topic.configs, pairs(&expected));
    assert_eq!(plan.topic.partition_count, Some(2));
    assert!(
        Plan::new(
            topic,
            &with_configs("remote.storage.enable=false"),
            NOW,
            UNIQUE
        )
        .is_err()
    );
}

#[test]
fn the_generation_rises_even_if_the_clock_is_behind() {
    let mut topic = stored("");
    topic.generation = 500;
    let plan = Plan::new(topic, &RestoreArgs::default(), 7, UNIQUE).unwrap();
    assert_eq!(
        plan.topic.configs[RESTORED_FROM],
        format!("t.{UNIQUE}:501:0,8:{DIRECTORY}@501")
    );
}

#[test]
fn the_size_of_the_setting_limits_the_partition_count() {
    for (count, take_over, fits) in [
        (2500, true, true),
        (2480, false, true),
        (2600, true, false),
        (u32::MAX, false, false),
    ] {
        let mut topic = stored("");
        let args = RestoreArgs {
            take_over,
            ..RestoreArgs::default()
        };
        topic.name = "x".repeat(249);
        topic.directory = "x".repeat(223);
        topic.description.partition_count = count;
        let manifests = (0..2600).map(|it| (it, Manifest::empty(999_999_999_999)));
        topic.manifests = manifests.collect();
        let error = Plan::new(topic, &args, 1_800_000_000_000, UNIQUE).err();
        assert_eq!(error.is_none(), fits, "{count}");
        assert!(error.is_none_or(|it| it.to_string().contains("32767 bytes")));
    }
}

#[test]
fn retention_must_keep_the_stored_records_on_every_broker() {
    let (week, forever) = ("log.retention.hours=168", "log.retention.ms=-1");
    let cases: [(&str, &str, &[&str], Option<&str>); 9] = [
        ("", "", &[forever], None),
        ("", "", &[forever, week], Some("delete 3 stored offsets")),
        ("retention.ms=5", "", &[forever], Some("retention.ms=5 ")),
        ("retention.ms=5", "retention.ms=11d", &[week], None),
        ("", "retention.ms=9d", &[forever], Some("delete 3 stored")),
        ("retention.bytes=0", "", &[forever], Some("bytes=0 ")),
        ("cleanup.policy=", "", &[week], None),
        ("retention.ms=-1", "", &[], Some("cannot read the brokers'")),
        ("retention.ms=-1", "retention.bytes=-1", &[], None),
    ];
    for (configs, overrides, each, expected) in cases {
        let plan = Plan::new(stored(configs), &with_configs(overrides), NOW, UNIQUE).unwrap();
        match (plan.check_retention(&brokers(each), NOW), expected) {
            (Ok(()), None) => {}
            (Err(error), Some(text)) if error.to_string().contains(text) => {}
            (result, _) => panic!("{configs} {overrides} {each:?}: {result:?}"),
        }
    }
}

#[test]
fn the_stored_min_isr_needs_enough_replicas_or_an_override() {
    for (factor, overrides, default, is_valid) in [
        (None, "", 1, false),
        (None, "", 2, true),
        (Some(1), "", 3, false),
        (Some(2), "", 1, true),
        (None, "min.insync.replicas=2", 1, true),
    ] {
        let mut args = with_configs(overrides);
        args.replication_factor = factor;
        let plan = Plan::new(stored("min.insync.replicas=2"), &args, NOW, UNIQUE).unwrap();
        let brokers = brokers(&[&format!("default.replication.factor={default}")]);
        assert_eq!(plan.check_min_isr(&brokers).is_ok(), is_valid, "{args:?}");
    }
}

#[test]
fn the_brokers_must_use_the_same_store() {
    for (ours, theirs, expected) in [
        ("s3://bucket/p", "s3://bucket/p/", Some(true)),
        ("s3://bucket/p", "s3://bucket/q", None),
        ("s3://bucket/p", "file://store", None),
        ("s3://bucket/p", "${env:URL}", Some(false)),
        ("file:///a/b", "file:///a/b/", Some(true)),
        ("file:///a/b", "file:///a/c", None),
        ("file:///a/b", "file://b", Some(false)),
    ] {
        let brokers = brokers(&[&format!("remote.log.storage.url={theirs}")]);
        let checked = check_store(&ours.parse().unwrap(), &brokers);
        assert_eq!(checked.ok(), expected, "{ours} {theirs}");
    }
    let store = "s3://bucket".parse().unwrap();
    assert!(!check_store(&store, &brokers(&[])).unwrap());
    assert!(check_store(&store, &brokers(&[""])).is_err());
}

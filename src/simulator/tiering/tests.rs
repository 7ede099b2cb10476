//! Shows that the simulations reach remote data, and that the checks notice a broken store.

use bytes::Bytes;
use ringlog_io::sim::Random;
use ringlog_io::store::StoreRequest;
use ringlog_protocol::types::TopicId;
use ringlog_storage::remote::{
    Manifest, ManifestName, PartitionKeys, SegmentId, Term, topic_directory,
};

use super::bucket::{BrokenStore, Bucket};
use super::is_tiered_seed;
use crate::clients::script::{Request, Write};
use crate::directed::assert_detects;
use crate::lives::Driver;
use crate::lives::script::Script;
use crate::scenario::Scenario;
use crate::{Invariant, SeedOptions, Violation};

const FLAGS: [BrokenStore; 2] = [BrokenStore::DropsUpload, BrokenStore::LosesContents];
const SEED_COUNT_MAX: usize = 20;
const STEPS: u64 = 200;

fn run(seed: u64, broken: Option<BrokenStore>) -> Option<Violation> {
    let mut driver = Driver::new(&SeedOptions::new(seed));
    let store = driver.store().expect("the seed is tiered");
    store.with_bucket(|bucket| bucket.broken = broken);
    driver.run(STEPS);
    driver.outcome().violation
}

fn failure(flag: BrokenStore) -> &'static str {
    match flag {
        BrokenStore::DropsUpload => "the store lacks objects",
        BrokenStore::LosesContents => "CORRUPT_MESSAGE",
    }
}

/// Writes several segments, and reads them after local retention has deleted them.
fn read_from_the_store(seed: u64, broken: Option<BrokenStore>) -> Option<Violation> {
    let settings = Scenario::draw_tiering_settings(&mut Random::stream(seed, "tiering", 0));
    let mut script = Script::new(seed, &settings);
    let store = script.driver.store().expect("the settings enable tiering");
    store.with_bucket(|bucket| bucket.broken = broken);
    script.send(Request::CreateTopic);
    script.send(Request::Write(Write::Batches(200)));
    script.wait_for_tiering();
    script.send(Request::Fetch);
    script.finish()
}

#[test]
fn a_store_that_loses_a_confirmed_object_is_caught() {
    for flag in FLAGS {
        assert_detects(flag, failure(flag), read_from_the_store);
    }
}

#[test]
#[ignore = "searches seeds"]
fn search_finds_a_store_that_loses_a_confirmed_object() {
    for broken in FLAGS {
        let mut seeds = (0..).filter(|it| is_tiered_seed(*it)).take(SEED_COUNT_MAX);
        let found = seeds.find_map(|seed| Some((seed, run(seed, Some(broken))?)));
        let (seed, violation) = found.unwrap_or_else(|| panic!("{broken:?} was not noticed"));
        assert!(
            violation.text.contains(failure(broken)),
            "seed {seed}: {violation}"
        );
        assert_eq!(run(seed, None), None, "seed {seed}");
    }
}

/// A bucket in which processes 1 and 2 have claimed a partition in leader epochs 1 and 2.
struct Fixture {
    bucket: Bucket,
    keys: PartitionKeys,
}

const TOPIC_ID: TopicId = TopicId([7; 16]);

fn term(process: u64) -> Term {
    Term {
        leader_epoch: process as i32,
        ..Term::default()
    }
}

impl Fixture {
    fn new() -> Fixture {
        let mut fixture = Fixture {
            bucket: Bucket::new(&mut Random::stream(0, "store", 0)),
            keys: PartitionKeys::new(&topic_directory("t", TOPIC_ID), 0),
        };
        for process in [1, 2] {
            let key = fixture.manifest_key(process, None);
            assert_eq!(fixture.put(process, &key, b""), None);
        }
        fixture
    }

    fn manifest_key(&self, process: u64, sequence: Option<u64>) -> String {
        let term = term(process);
        self.keys.manifest(ManifestName { term, sequence })
    }

    fn segment_key(&self, process: u64) -> String {
        self.keys.index(SegmentId {
            base_offset: 0,
            term: term(process),
            number: 0,
        })
    }

    fn send(&mut self, process: u64, request: &StoreRequest) -> Option<Invariant> {
        let writer = self.bucket.writer_of(process, request);
        self.bucket.write(request, writer);
        self.bucket.violation.take().map(|it| it.invariant)
    }

    fn put(&mut self, process: u64, key: &str, bytes: &[u8]) -> Option<Invariant> {
        let (key, chunks) = (key.to_owned(), vec![Bytes::copy_from_slice(bytes)]);
        self.send(process, &StoreRequest::Put { key, chunks })
    }

    fn delete(&mut self, process: u64, key: &str) -> Option<Invariant> {
        let keys = vec![key.to_owned()];
        self.send(process, &StoreRequest::Delete { keys })
    }
}

#[test]
fn an_overwrite_with_different_contents_is_caught() {
    let mut fixture = Fixture::new();
    let key = fixture.segment_key(1);
    assert_eq!(fixture.put(1, &key, b"one"), None);
    assert_eq!(fixture.put(1, &key, b"one"), None);
    assert_eq!(fixture.put(1, &key, b"two"), Some(Invariant::Unchanged));
}

#[test]
fn only_a_later_leader_or_a_topic_deletion_may_delete_an_object() {
    let mut fixture = Fixture::new();
    let [earlier, later] = [1, 2].map(|process| fixture.segment_key(process));
    fixture.put(1, &earlier, b"");
    assert_eq!(fixture.delete(2, &earlier), None);
    fixture.put(2, &later, b"");
    assert_eq!(fixture.delete(1, &later), Some(Invariant::Kept));
    fixture.put(2, &later, b"");
    fixture.bucket.permit_removal(TOPIC_ID);
    assert_eq!(fixture.delete(1, &later), None);
}

#[test]
fn deleting_the_newest_manifest_is_caught() {
    let mut fixture = Fixture::new();
    let [older, newest] = [0, 1].map(|sequence| fixture.manifest_key(2, Some(sequence)));
    for key in [&newest, &older] {
        assert_eq!(fixture.put(2, key, &Manifest::empty(0).encode()), None);
    }
    assert_eq!(fixture.delete(2, &older), None);
    assert_eq!(fixture.delete(2, &newest), Some(Invariant::Kept));
}

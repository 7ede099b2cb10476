//! Tests of the formats, of retention, and of fencing under every interleaving that a seed finds.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use ringlog_io::Reactor;
use ringlog_io::sim::{SimOptions, Simulation};
use ringlog_io::store::{
    KeyPage, Lane, Pending, StoreBackend, StoreError, StoreErrorKind, StoreRequest, StoreResponse,
};
use ringlog_log_state::{AbortedTransaction, LeaderEpochCache, LogState};
use ringlog_protocol::types::{LeaderEpoch, Offset, TopicId};

use super::*;

fn segment(offsets: Range<Offset>, max_timestamp: i64) -> RemoteSegment {
    RemoteSegment {
        id: SegmentId {
            base_offset: offsets.start,
            term: Term::default(),
            number: 0,
        },
        end_offset: offsets.end,
        size: 100,
        max_timestamp,
        uploaded_at: 1000,
        index_crc: 7,
        snapshot_size: 10,
    }
}

fn epochs(entries: &[(LeaderEpoch, Offset)]) -> LeaderEpochCache {
    let mut cache = LeaderEpochCache::default();
    for &(epoch, offset) in entries {
        cache.assign(epoch, offset);
    }
    cache
}

/// Segments of ten offsets up to 40. Epoch 1 begins at 0, and epoch 3 at 25.
fn manifest() -> Manifest {
    let mut manifest = Manifest::empty(0);
    for (base, time) in [(0, 100), (10, -1), (20, 5000), (30, 400)] {
        manifest.push(segment(base..base + 10, time), &epochs(&[(1, 0), (3, 25)]));
    }
    manifest.topic.partition_count = 2;
    (manifest.topic.configs).insert("retention.ms".into(), "-1".into());
    manifest
}

#[test]
fn every_change_of_a_manifest_or_an_index_is_detected() {
    let chunk = |end_offset, part, position| Chunk {
        end_offset,
        max_timestamp: 5,
        part,
        position,
        size: 50,
        crc: 9,
    };
    let index = SegmentIndex {
        chunks: vec![chunk(4, 0, 0), chunk(7, 0, 50), chunk(10, 1, 0)],
        aborted: vec![AbortedTransaction {
            producer_id: 1,
            first_offset: 2,
            last_offset: 30,
            last_stable_offset: 31,
        }],
    };
    let (index_bytes, index_crc) = index.encode();
    let of_index = RemoteSegment {
        index_crc,
        ..segment(0..10, 5)
    };
    let manifest_bytes = manifest().encode();
    assert_eq!(Manifest::decode(&manifest_bytes), Ok(manifest()));
    assert_eq!(SegmentIndex::decode(&index_bytes, &of_index), Ok(index));
    assert!(SegmentIndex::decode(&index_bytes, &segment(0..10, 5)).is_err());
    let is_valid = |bytes: &[u8]| {
        Manifest::decode(bytes).is_ok() || SegmentIndex::decode(bytes, &of_index).is_ok()
    };
    for bytes in [manifest_bytes, index_bytes] {
        for at in 0..bytes.len() {
            let mut changed = bytes.clone();
            changed[at] ^= 0x80;
            assert!(!is_valid(&changed) && !is_valid(&bytes[..at]), "{at}");
            // With a valid checksum, nonsense may be accepted but must not panic.
            changed.truncate(bytes.len() - 4);
            is_valid(&envelope::finish(changed));
        }
    }
}

#[test]
fn keys_sort_like_their_names_and_parse_back() {
    let keys = PartitionKeys::new(&topic_directory("a.b-c", TopicId([251; 16])), 10);
    assert_eq!(
        keys::topic_id_of(&keys.prefix[..28]),
        Some(TopicId([251; 16]))
    );
    assert_eq!(topic_directory(&"x".repeat(249), TopicId::ZERO).len(), 223);
    let terms = [
        (0, 9, 0),
        (0, 9, 10),
        (0, 10, 0),
        (0, i32::MAX, 0),
        (1_800_000_000_000, 0, 0),
    ];
    let mut all = Vec::new();
    for (generation, leader_epoch, claim) in terms {
        let term = Term {
            generation,
            leader_epoch,
            claim,
        };
        for sequence in [Some(9), Some(10), None] {
            let name = ManifestName { term, sequence };
            assert_eq!(ManifestName::parse(&keys.manifest(name)), Some(name));
            all.push(keys.manifest(name));
        }
        let id = SegmentId {
            base_offset: 5,
            term,
            number: 3,
        };
        for key in [keys.part(id, 1), keys.index(id), keys.snapshot(id)] {
            assert_eq!(SegmentId::parse(&key), Some(id));
            assert!(keys.before_segments(5) < key && key < keys.before_segments(6));
        }
    }
    assert!(all.is_sorted());
    assert_eq!(SegmentId::parse("t/0/segments/notes/readme"), None);
}

#[test]
fn retention_removes_the_oldest_segments_by_size_and_then_by_age() {
    let limits = |age: Option<u64>, size| Limits {
        age: age.map(Duration::from_millis),
        size,
    };
    // 50 bytes are not uploaded, and the time is 2000.
    for (limits, expired, released) in [
        (limits(None, None), None, None),
        (limits(None, Some(351)), None, None),
        (limits(None, Some(350)), Some(10), None),
        (limits(None, Some(150)), Some(30), Some(30)),
        (limits(None, Some(0)), Some(40), Some(30)),
        // The second segment has no timestamps, and the third one's are in the future.
        (limits(Some(1000), None), Some(10), None),
        (limits(Some(999), None), Some(20), Some(30)),
        (limits(Some(1500), Some(150)), Some(40), Some(30)),
    ] {
        assert_eq!(
            manifest().expired_end(limits, 50, Some(2000)),
            expired,
            "{limits:?}"
        );
        // The local log starts at 10, and its high watermark is 35.
        assert_eq!(
            manifest().released_end(limits, 10..35, 50, Some(2000)),
            released,
            "{limits:?}"
        );
    }
}

#[test]
fn a_new_leader_keeps_what_its_log_agrees_with() {
    for (start, local, lineage, kept) in [
        (0, 20..45, &[(1, 20), (3, 25), (4, 45)][..], 0..40),
        (0, 60..70, &[(5, 60)], 0..40),
        // It lacks the end, or has other records there.
        (0, 20..35, &[(1, 20), (3, 25), (4, 35)], 0..30),
        (0, 20..50, &[(1, 20), (2, 24)], 0..20),
        (0, 0..0, &[(4, 0)], 0..0),
        // Records were deleted up to 45, but this log's records there are new ones.
        (45, 20..50, &[(1, 20), (3, 25), (4, 42)], 20..20),
        (45, 20..50, &[(1, 20), (3, 25), (4, 46)], 45..45),
    ] {
        let mut manifest = manifest();
        manifest.raise_start(start, &epochs(&[(3, 40)]));
        manifest.reconcile(&LogState {
            epochs: epochs(lineage),
            log_start_offset: local.start,
            log_end_offset: local.end,
            ..LogState::default()
        });
        assert_eq!(
            manifest.start_offset()..manifest.end_offset(),
            kept,
            "{lineage:?}"
        );
        assert_eq!(manifest.size(), manifest.segments().len() as u64 * 100);
    }
}

/// Applies each request at a random time, and sometimes only after it has reported a failure.
#[derive(Clone, Default)]
struct Delaying(Arc<Mutex<BTreeMap<String, Bytes>>>);

impl Delaying {
    fn apply(&self, request: StoreRequest) -> Result<StoreResponse, StoreError> {
        let mut objects = self.0.lock().unwrap();
        match request {
            StoreRequest::Put { key, chunks } => {
                let before = objects.insert(key.clone(), chunks.concat().into());
                assert!(
                    before.is_none_or(|it| it == objects[&key]),
                    "{key} was overwritten"
                );
            }
            StoreRequest::Delete { keys } => objects.retain(|key, _| !keys.contains(key)),
            StoreRequest::Get { key, .. } => {
                let found = objects.get(&key).cloned().map(StoreResponse::Bytes);
                return found.ok_or(StoreError::new(StoreErrorKind::NotFound, key));
            }
            StoreRequest::List {
                prefix,
                start_after,
            } => {
                let is_listed =
                    |key: &&String| key.starts_with(&prefix) && Some(*key) > start_after.as_ref();
                let keys: Vec<_> = objects.keys().filter(is_listed).take(3).cloned().collect();
                let is_last = keys.len() < 3;
                return Ok(StoreResponse::Keys(KeyPage { keys, is_last }));
            }
            other => unreachable!("{other:?}"),
        }
        Ok(StoreResponse::Done)
    }
}

impl StoreBackend for Delaying {
    fn url(&self) -> &str {
        "test://store"
    }

    fn call(&self, reactor: &Reactor, _: Lane, request: StoreRequest) -> Pending {
        let (store, timer) = (self.clone(), reactor.clone());
        let is_late = reactor.random().is_multiple_of(12);
        let delay = Duration::from_millis(reactor.random() % if is_late { 300 } else { 10 });
        let applied = reactor.spawn(async move {
            timer.sleep(delay).await;
            store.apply(request)
        });
        Box::pin(async move {
            if is_late {
                return Err(StoreError::new(StoreErrorKind::Unavailable, "timed out"));
            }
            applied.await
        })
    }
}

/// Uploads and collects like a leader that never learns of its successor. Returns the highest end
/// offset that it saw confirmed, below which it would have deleted its local records.
async fn lead(store: Store, keys: PartitionKeys, leader_epoch: LeaderEpoch) -> Offset {
    let Ok(mut listing) = Listing::read(&store, &keys).await else {
        return 0;
    };
    let term = Term {
        leader_epoch,
        ..Term::default()
    };
    let Ok(claim) = Claim::acquire(&store, &keys, term, &mut listing).await else {
        return 0;
    };
    let Ok(inherited) = listing.read_newest(&store, &keys).await else {
        return 0;
    };
    let (mut manifest, mut confirmed_end) = (inherited.unwrap_or_default().1, 0);
    let mut may_upload = false;
    for _ in 0..8 {
        let mut next = manifest.clone();
        if may_upload {
            let end = manifest.end_offset();
            let id = claim.segment_id(end);
            if store
                .put(Lane::Copy, keys.index(id), Vec::new())
                .await
                .is_ok()
            {
                next.push(
                    RemoteSegment {
                        id,
                        ..segment(end..end + 1, 0)
                    },
                    &epochs(&[]),
                );
            }
        }
        if claim.commit(&Arc::new(next.clone())).await.is_ok() {
            (confirmed_end, manifest, may_upload) = (next.end_offset(), next, true);
            let _ = claim.forget_history().await;
            let _ = claim.collect(&manifest, true, Scan::From(0)).await;
        }
    }
    confirmed_end
}

#[test]
fn overlapping_leaders_lose_nothing_that_was_confirmed() {
    let mut longest = 0;
    for seed in 0..300 {
        let (sim, backend) = (
            Simulation::new(SimOptions {
                seed,
                ..SimOptions::default()
            }),
            Delaying::default(),
        );
        let confirmed_end = sim.run(sim.add_machine(), move |reactor| async move {
            let store = Store::new(&reactor, Arc::new(backend.clone()));
            let (keys, mut leaders) = (PartitionKeys::new("t", 0), Vec::new());
            for leader_epoch in 0..4 {
                leaders.push(reactor.spawn(lead(store.clone(), keys.clone(), leader_epoch)));
                reactor
                    .sleep(Duration::from_millis(reactor.random() % 200))
                    .await;
            }
            let mut confirmed_end = 0;
            for leader in leaders {
                confirmed_end = confirmed_end.max(leader.await);
            }
            reactor.sleep(Duration::from_secs(1)).await;
            let objects = backend.0.lock().unwrap();
            let newest = objects.iter().rfind(|(key, _)| key.ends_with(".manifest"));
            let manifest =
                newest.map_or_else(Manifest::default, |it| Manifest::decode(it.1).unwrap());
            assert!(manifest.end_offset() >= confirmed_end, "seed {seed}");
            let is_stored = |it: &RemoteSegment| objects.contains_key(&keys.index(it.id));
            assert!(manifest.segments().iter().all(is_stored), "seed {seed}");
            confirmed_end
        });
        longest = longest.max(confirmed_end);
    }
    assert!(longest > 8, "several leaders have added to one manifest");
}

#[test]
fn a_reboot_is_not_taken_for_a_copy() {
    for (location, is_same) in [
        ("a-b-8-2", true),
        ("c-b-8-2", true),
        ("c-b-9-2", true),
        ("a-b-9-2", false),
        ("a-b-8-3", false),
        ("c-b-8-3", false),
        ("c-b-9-2_d_v_c_m_p", true),
        // A container, whose volume was attached again.
        ("a-b-9-2_d_v_c__", true),
        ("a-b-9-2__v_c_m_p", false),
        ("c-b-8-2_x_v_c_m_p", false),
        ("c-b-8-2_d_x_c_m_p", false),
        ("c-b-8-2_d_v_x_m_p", false),
        ("c-b-8-2_d_v_c_x_p", false),
        ("c-b-8-2_d_v_c_m_x", false),
        ("c-b-8-2_d_v_c_m_p_n", true),
        ("c-b-8-2_d_v_c_m_p_x", false),
    ] {
        let [own, other] =
            ["a-b-8-2_d_v_c_m_p_n", location].map(|it| super::Location::parse(it).unwrap());
        assert_eq!(other.to_string(), location);
        let found = [own.may_be_same(&other), other.may_be_same(&own)];
        assert_eq!(found, [is_same; 2], "{location}");
    }
}

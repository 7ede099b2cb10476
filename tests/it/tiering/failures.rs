//! Tiered storage while the store is down, hangs, or has lost or changed objects, and in a cluster.

use std::fs;
use std::path::Path;

use nix::sys::stat::Mode;
use ringlog_protocol::types::ErrorCode;

use crate::broker::{TestBroker, directory};
use crate::cluster::replication::with_own_controller;
use crate::cluster_harness::{TestCluster, wait_for};
use crate::config::apis::{TOPIC, set};
use crate::eventually;
use crate::monitoring::metrics::{free_address, page};
use crate::process::BrokerProcess;
use crate::records::sequenced;
use crate::tiering::single_node::{
    EARLIEST_LOCAL, LATEST_TIERED, TIERED, TestStore, assert_filled, delete_topic, exchange,
    fetch_some, files_below, fill, lookup, metric, read, wait_for_local_start, with_history,
};
use crate::topics::{
    EARLIEST, FETCH_VERSION, FetchOptions, LIST_OFFSETS_VERSION, Topic, code, create,
    delete_records_in, fetch_in, fetch_request, list_offset_in, new_producer, partitions_of,
    records_of,
};

#[test]
fn an_outage_blocks_no_writes_and_deletes_nothing() {
    let store = TestStore::new();
    let (mut broker, mut wire, topic) = with_history(&store, &[]);
    store.fail();
    fill(&mut wire, &topic, 0, 10..16);
    let deleted = delete_records_in(&mut wire, 2, "t", 0, 12);
    assert_eq!(deleted.0, code(ErrorCode::RequestTimedOut));
    for is_restarted in [false, true] {
        eventually("the failure is reported", || {
            (metric(&broker, "remote_failing_partitions") == 1.0).then_some(())
        });
        assert!(metric(&broker, "remote_copy_lag_bytes") > 1_800_000.0);
        assert_eq!(lookup(&mut wire, &topic, EARLIEST_LOCAL), 9);
        assert_filled(&mut wire, &topic, 0, 9..16);
        // A consumer must not be told that its offset is gone.
        let remote = fetch_in(
            &mut wire,
            FETCH_VERSION,
            &topic,
            (0, 1),
            FetchOptions::default(),
        );
        assert_eq!((remote.error_code, records_of(&remote).len()), (0, 0));
        if is_restarted {
            let earliest = list_offset_in(&mut wire, LIST_OFFSETS_VERSION, &topic, 0, EARLIEST);
            assert_eq!(earliest.error_code, code(ErrorCode::OffsetNotAvailable));
            assert_eq!(remote.log_start_offset, -1);
        } else {
            broker.restart(&store.settings(&[]));
            wire = broker.connect();
        }
    }
    store.repair();
    wait_for_local_start(&mut wire, &topic, 0, 15);
    assert_filled(&mut wire, &topic, 0, 0..16);
}

#[test]
fn a_hanging_download_delays_neither_other_partitions_nor_a_shutdown() {
    let (store, data) = (TestStore::new(), directory());
    let settings = store.settings(&["remote.log.storage.request.timeout.ms=600000"]);
    let mut broker = BrokerProcess::start(data.path(), &settings);
    let mut wire = broker.connect();
    let topic = create(&mut wire, "t", 2, &TIERED);
    for partition in 0..2 {
        fill(&mut wire, &topic, partition, 0..4);
        wait_for_local_start(&mut wire, &topic, partition, 3);
    }
    // Opening a pipe without a writer never returns.
    let hanging = &store.objects("/0/segments/")[0];
    fs::remove_file(hanging).unwrap();
    nix::unistd::mkfifo(hanging, Mode::S_IRWXU).unwrap();
    let options = FetchOptions {
        max_wait_ms: 600_000,
        ..FetchOptions::default()
    };
    for offset in [0, 3] {
        let request = fetch_request(FETCH_VERSION, &topic, &[(0, 0), (1, offset)], options);
        let both = partitions_of(wire.call(FETCH_VERSION, &request));
        assert_eq!((both[0].error_code, records_of(&both[0]).len()), (0, 0));
        assert_eq!(records_of(&both[1])[0].offset, offset);
    }
    broker.signal(nix::sys::signal::Signal::SIGTERM);
    assert!(broker.wait().success());
}

#[test]
fn waiting_for_an_index_widens_the_read_ahead() {
    let (store, data, pages) = (TestStore::new(), directory(), free_address());
    let listener = format!("metrics.listener={pages}");
    let settings = store.settings(&[&listener, "shards=1", "remote.log.reader.threads=1"]);
    let broker = BrokerProcess::start(data.path(), &settings);
    let mut wire = broker.connect();
    let topic = create(&mut wire, "t", 2, &TIERED);
    for (partition, local_start) in [(0, 30), (1, 3)] {
        fill(&mut wire, &topic, partition, 0..local_start + 1);
        wait_for_local_start(&mut wire, &topic, partition, local_start);
    }
    let parts = store.objects("/00000.log");
    let has_downloaded = |count: usize| {
        let sizes = parts[..count].iter().map(|it| it.metadata().unwrap().len());
        let downloaded = page(pages).sum("ringlog_remote_downloaded_bytes_total", &[]);
        (downloaded >= sizes.sum::<u64>() as f64).then_some(())
    };
    let one_batch = FetchOptions {
        partition_max_bytes: 1,
        ..FetchOptions::default()
    };
    let mut returns_records = |at: (i32, i64)| {
        !records_of(&fetch_in(&mut wire, FETCH_VERSION, &topic, at, one_batch)).is_empty()
    };
    eventually("a batch", || returns_records((0, 0)).then_some(()));
    // The other partition's index blocks the only reader thread until the pipe has a writer.
    let pipe = store.objects("/index").pop().unwrap();
    fs::remove_file(&pipe).unwrap();
    nix::unistd::mkfifo(&pipe, Mode::S_IRWXU).unwrap();
    assert!(!returns_records((1, 0)));
    assert!(returns_records((0, 2)));
    assert!(!returns_records((0, 3)));
    let writer = fs::File::options().read(true).write(true).open(&pipe);
    let _writer = writer.unwrap();
    eventually("the second segment is downloaded", || has_downloaded(2));
    eventually("eight segments are read ahead instead of four", || {
        returns_records((0, 3));
        has_downloaded(2 + 8)
    });
}

#[test]
fn corrupt_objects_are_never_served() {
    type Corruption = fn(&mut Vec<u8>);
    // No batch's own CRC covers its base offset.
    let corruptions: [Corruption; 4] = [
        |it| it[7] ^= 1,
        |it| it[40] ^= 1,
        |it| it.truncate(30),
        Vec::clear,
    ];
    let store = TestStore::new();
    let (mut broker, _, topic) = with_history(&store, &[]);
    for name in ["/00000.log", "/index"] {
        let [object, next, _] = &store.objects(name)[..] else {
            panic!("three segments");
        };
        let original = fs::read(object).unwrap();
        let corrupted = corruptions.iter().map(|damage| {
            let mut bytes = original.clone();
            damage(&mut bytes);
            Some(bytes)
        });
        for contents in corrupted.chain([Some(fs::read(next).unwrap()), None]) {
            match contents {
                Some(bytes) => fs::write(object, bytes).unwrap(),
                None => fs::remove_file(object).unwrap(),
            }
            broker.restart(&store.settings(&[]));
            let mut wire = broker.connect();
            // Until its claim is confirmed, a leader cannot tell a lost object from an expired one.
            let data = eventually("a final error", || {
                let data = fetch_some(&mut wire, &topic, (0, 1));
                (data.error_code != code(ErrorCode::KafkaStorageError)).then_some(data)
            });
            assert_eq!(data.error_code, code(ErrorCode::CorruptMessage), "{name}");
            assert!(records_of(&data).is_empty());
            assert!(metric(&broker, "remote_corruptions_total") >= 1.0);
            assert_filled(&mut wire, &topic, 0, 3..10);
        }
        fs::write(object, original).unwrap();
    }
    let mut wire = broker.connect();
    eventually("the restored object is read", || {
        (fetch_some(&mut wire, &topic, (0, 1)).error_code == 0).then_some(())
    });
}

#[test]
fn segments_outlive_a_corrupt_or_missing_manifest() {
    let store = TestStore::new();
    let (mut broker, _, topic) = with_history(&store, &[]);
    broker.stop();
    let segments = store.objects("/segments/");
    let manifests = store.objects(".manifest");
    let newest = manifests.last().unwrap();
    let original = fs::read(newest).unwrap();
    for is_missing in [false, true] {
        if is_missing {
            manifests.iter().for_each(|it| fs::remove_file(it).unwrap())
        } else {
            fs::write(newest, &original[1..]).unwrap()
        }
        broker.start_again(&store.settings(&[]));
        eventually("several rounds fail", || {
            (metric(&broker, "remote_errors_total") >= 3.0).then_some(())
        });
        let earliest = list_offset_in(
            &mut broker.connect(),
            LIST_OFFSETS_VERSION,
            &topic,
            0,
            EARLIEST,
        );
        assert_eq!(earliest.error_code, code(ErrorCode::OffsetNotAvailable));
        broker.stop();
        assert_eq!(store.objects("/segments/"), segments);
    }
    // One for each startup, however many rounds failed.
    assert!(store.objects(".claim").len() <= 3);
    fs::write(newest, original).unwrap();
    broker.start_again(&store.settings(&[]));
    assert_filled(&mut broker.connect(), &topic, 0, 0..10);
}

#[test]
fn a_deleted_topic_leaves_the_store_after_an_outage_and_an_unknown_one_stays() {
    let store = TestStore::new();
    let (foreign, ..) = with_history(&store, &[]);
    drop(foreign);
    let kept = store.objects("");
    let (mut broker, mut wire, _) = with_history(&store, &[]);
    store.fail();
    delete_topic(&mut wire, "t");
    broker.restart(&store.settings(&[]));
    store.repair();
    eventually("only the other cluster's objects remain", || {
        (store.objects("") == kept).then_some(())
    });
}

#[test]
fn orphans_are_collected() {
    let store = TestStore::new();
    let (_broker, mut wire, topic) =
        with_history(&store, &["remote.log.manager.orphan.scan.interval.ms=100"]);
    let listed = store.objects("/segments/");
    let segment = listed[0].parent().unwrap();
    let orphan = format!("{}99", segment.display());
    let prepared = directory();
    fs::create_dir(prepared.path().join("it")).unwrap();
    fs::write(prepared.path().join("it/00000.log"), "late").unwrap();
    fs::rename(prepared.path().join("it"), orphan).unwrap();
    eventually("the orphan goes", || {
        (store.objects("/segments/") == listed).then_some(())
    });
    assert_filled(&mut wire, &topic, 0, 0..10);
}

#[test]
fn a_broker_without_its_store_keeps_the_local_log_and_resets_no_consumer() {
    let store = TestStore::new();
    let (mut broker, _, topic): (TestBroker, _, _) = with_history(&store, &[]);
    broker.restart(&["log.retention.check.interval.ms=20"]);
    let mut wire = broker.connect();
    fill(&mut wire, &topic, 0, 10..16);
    let remote = fetch_some(&mut wire, &topic, (0, 0));
    assert_eq!(remote.error_code, code(ErrorCode::KafkaStorageError));
    broker.restart(&store.settings(&[]));
    assert_filled(&mut broker.connect(), &topic, 0, 0..16);
}

fn wait_for_mark(log_directory: &Path) {
    let mark = log_directory.join("t-0/ringlog-tiered");
    eventually("the log is marked", || mark.exists().then_some(()));
}

#[test]
fn a_wrong_store_gets_no_segments_until_the_remote_records_are_given_up() {
    let (store, wrong) = (TestStore::new(), TestStore::new());
    let (mut broker, _, topic) = with_history(&store, &[]);
    wait_for_mark(broker.directory());
    broker.restart(&wrong.settings(&[]));
    let mut wire = broker.connect();
    fill(&mut wire, &topic, 0, 10..16);
    eventually("several rounds fail", || {
        (metric(&broker, "remote_errors_total") >= 3.0).then_some(())
    });
    let earliest = list_offset_in(&mut wire, LIST_OFFSETS_VERSION, &topic, 0, EARLIEST);
    assert_eq!(earliest.error_code, code(ErrorCode::OffsetNotAvailable));
    assert!(wrong.objects("/segments/").is_empty());

    broker.restart(&store.settings(&[]));
    let mut wire = broker.connect();
    wait_for_local_start(&mut wire, &topic, 0, 15);
    assert_filled(&mut wire, &topic, 0, 0..16);

    broker.restart(&wrong.settings(&[]));
    let mut wire = broker.connect();
    let mut change = |key, value| set(&mut wire, (TOPIC, "t"), key, value);
    change("remote.log.delete.on.disable", "true");
    change("remote.storage.enable", "false");
    change("remote.storage.enable", "true");
    fill(&mut wire, &topic, 0, 16..19);
    wait_for_local_start(&mut wire, &topic, 0, 18);
    assert_eq!(lookup(&mut wire, &topic, EARLIEST), 15);
}

#[test]
fn a_new_leader_notices_that_it_does_not_see_its_predecessors_store() {
    let store = TestStore::new();
    let (mut cluster, topic) = tiered_cluster(&store, &[1, 2]);
    let mut wire = cluster.leader(&topic, 0);
    fill(&mut wire, &topic, 0, 0..4);
    wait_for_mark(&cluster.data(2));
    cluster.stop(1);
    cluster.stop(2);
    let empty = directory();
    exchange(&store.path(), empty.path());
    cluster.start_nodes(&[2]);
    let mut wire = cluster.leader(&topic, 0);
    eventually("the partition fails", || {
        let metrics = page(cluster.metrics_address(2));
        (metrics.sum("ringlog_remote_failing_partitions", &[]) > 0.0).then_some(())
    });
    assert!(store.objects(".manifest").is_empty());
    exchange(&store.path(), empty.path());
    assert_filled(&mut wire, &topic, 0, 0..4);
}

pub(crate) fn tiered_cluster(store: &TestStore, replicas: &[i32]) -> (TestCluster, Topic) {
    let cluster = with_own_controller(&store.settings(&[]));
    let topic = cluster.create_topic("t", &[replicas], &TIERED);
    (cluster, topic)
}

#[test]
fn a_returning_replica_copies_only_the_local_log_and_knows_earlier_producers() {
    let store = TestStore::new();
    let (mut cluster, topic) = tiered_cluster(&store, &[1, 2]);
    cluster.stop(2);
    cluster.wait_for_isr(&topic, 0, &[1]);
    let mut wire = cluster.leader(&topic, 0);
    let first = sequenced(new_producer(&mut wire), 0, &["0 idempotent"]);
    assert_eq!(cluster.produce(&topic, 0, &first), 0);
    fill(&mut wire, &topic, 0, 1..11);
    wait_for_local_start(&mut wire, &topic, 0, 10);
    cluster.start_nodes(&[2]);
    cluster.wait_for_isr(&topic, 0, &[1, 2]);
    let copied = page(cluster.metrics_address(2)).sum("ringlog_replicated_bytes_total", &[]);
    assert!((300_000.0..310_000.0).contains(&copied), "{copied}");
    // The state must be on its disk, not only in memory.
    cluster.kill(2);
    cluster.wait_for_isr(&topic, 0, &[1]);
    cluster.start_nodes(&[2]);
    cluster.wait_for_isr(&topic, 0, &[1, 2]);
    cluster.stop(1);
    let mut wire = cluster.leader(&topic, 0);
    assert_eq!(cluster.produce(&topic, 0, &first), 0);
    fill(&mut wire, &topic, 0, 11..14);
    wait_for_local_start(&mut wire, &topic, 0, 13);
    assert_filled(&mut wire, &topic, 0, 0..14);
}

#[test]
fn an_unclean_leader_quarantines_the_segments_that_its_log_contradicts() {
    let store = TestStore::new();
    let (mut cluster, topic) = tiered_cluster(&store, &[1, 2]);
    let mut wire = cluster.leader(&topic, 0);
    set(
        &mut wire,
        (TOPIC, "t"),
        "unclean.leader.election.enable",
        "true",
    );
    fill(&mut wire, &topic, 0, 0..4);
    wait_for_local_start(&mut wire, &topic, 0, 3);
    cluster.stop(2);
    cluster.wait_for_isr(&topic, 0, &[1]);
    fill(&mut wire, &topic, 0, 4..10);
    wait_for_local_start(&mut wire, &topic, 0, 9);
    let before = store.objects("/segments/");
    cluster.kill(1);
    cluster.start_nodes(&[2]);
    let mut wire = cluster.leader(&topic, 0);
    for _ in 4..10 {
        let value = format!("new {}", "y".repeat(300_000));
        cluster.produce(&topic, 0, &crate::records::batch(&[value]));
    }
    wait_for("the new records are uploaded", || {
        (lookup(&mut wire, &topic, EARLIEST_LOCAL) == 9).then_some(())
    });
    assert_eq!(lookup(&mut wire, &topic, LATEST_TIERED), 8);
    assert_filled(&mut wire, &topic, 0, 0..4);
    let replaced = read(&mut wire, &topic, 0, 4..10);
    assert_eq!(
        replaced
            .iter()
            .filter(|it| it.value.starts_with("new "))
            .count(),
        6
    );
    cluster.wait_for_log(2, "committed records are lost");
    assert_eq!(store.objects("/quarantine/").len(), 1);
    let after = files_below(&store.path());
    assert!(before.iter().all(|it| after.contains(it)));
}

#[test]
fn a_replica_whose_start_an_unclean_leader_lacks_copies_all_that_the_store_does_not_hold() {
    let store = TestStore::new();
    let (mut cluster, topic) = tiered_cluster(&store, &[1, 2]);
    let mut wire = cluster.leader(&topic, 0);
    let unclean = "unclean.leader.election.enable";
    set(&mut wire, (TOPIC, "t"), unclean, "true");
    fill(&mut wire, &topic, 0, 0..4);
    wait_for_local_start(&mut wire, &topic, 0, 3);
    cluster.stop(2);
    cluster.wait_for_isr(&topic, 0, &[1]);
    fill(&mut wire, &topic, 0, 4..7);
    wait_for_local_start(&mut wire, &topic, 0, 6);
    cluster.stop(1);
    cluster.start_nodes(&[2]);
    // Offset 3 is now only in this leader's active segment, and in a quarantined one.
    cluster.wait_for_log(2, "the leader's log contradicts");
    cluster.start_nodes(&[1]);
    cluster.wait_for_isr(&topic, 0, &[1, 2]);
    cluster.stop(2);
    assert_filled(&mut cluster.leader(&topic, 0), &topic, 0, 0..4);
}

#[test]
fn local_retention_counts_a_segment_that_an_earlier_leader_uploaded_in_part() {
    let store = TestStore::new();
    let (mut cluster, topic) = tiered_cluster(&store, &[1, 2]);
    cluster.configure(2, "log.segment.bytes=8000000");
    cluster.restart(2);
    cluster.wait_for_isr(&topic, 0, &[1, 2]);
    let mut wire = cluster.leader(&topic, 0);
    set(&mut wire, (TOPIC, "t"), "local.retention.bytes", "1000000");
    fill(&mut wire, &topic, 0, 0..8);
    wait_for_local_start(&mut wire, &topic, 0, 3);
    wait_for("two remote segments", || {
        (lookup(&mut wire, &topic, LATEST_TIERED) == 5).then_some(())
    });
    cluster.stop(1);
    let mut wire = cluster.leader(&topic, 0);
    fill(&mut wire, &topic, 0, 8..10);
    wait_for_local_start(&mut wire, &topic, 0, 6);
    assert_filled(&mut wire, &topic, 0, 0..10);
}

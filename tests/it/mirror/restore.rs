//! Metadata from before a promotion, beside logs that were written after it.

use std::fs;

use tempfile::TempDir;

use super::control::{copy_directory, mirror_five, set, setting, wait_for_problem};
use super::fixture::{Pair, SETTINGS, column, find_topic, wait_for_view};
use crate::broker::directory;
use crate::cluster_harness::{Roles, TestCluster, wait_for};
use crate::program::run_against;
use crate::records::batch;
use crate::topics::{Topic, create, delete_records_in, produce, values};
use crate::transactor::{Protocol, Transactor, committed_values, wait_for_state};

const METADATA: &str = "__cluster_metadata-0";
const RESTORED: &str = "restored from a backup";
const ALL_VALUES: [&str; 6] = ["x", "x", "x", "x", "x", "ours"];

/// A promoted mirror of five records, and a backup of the metadata from before the promotion.
struct Promoted {
    pair: Pair,
    theirs: Topic,
    ours: Topic,
    backup: TempDir,
}

impl Promoted {
    fn new(before_backup: impl FnOnce(&Pair)) -> Promoted {
        let (mut pair, backup) = (Pair::start(), directory());
        let theirs = mirror_five(&pair);
        before_backup(&pair);
        pair.destination.stop();
        copy_directory(&pair.destination.directory().join(METADATA), backup.path());
        pair.destination.start_again(&SETTINGS);
        pair.mirror("promote m --force --yes").done();
        Promoted {
            ours: pair.copy_of("t"),
            pair,
            theirs,
            backup,
        }
    }

    /// Both logs then end at 6, and the source has no record left to compare.
    fn diverge(&self) {
        let mut wire = self.pair.destination.connect();
        assert_eq!(produce(&mut wire, &self.ours, 0, &batch(&["ours"])), 5);
        let mut source = self.pair.source.connect();
        produce(&mut source, &self.theirs, 0, &batch(&["theirs"]));
        assert_eq!(delete_records_in(&mut source, 2, "t", 0, 6), (0, 6));
    }

    fn restore(&mut self, lost_files: &[&str]) {
        self.pair.destination.stop();
        let root = self.pair.destination.directory();
        fs::remove_dir_all(root.join(METADATA)).unwrap();
        copy_directory(self.backup.path(), &root.join(METADATA));
        for name in lost_files {
            fs::remove_file(root.join(name)).unwrap();
        }
        self.pair.destination.start_again(&SETTINGS);
    }

    fn assert_resuming_stops(&self, options: &str) {
        self.pair
            .mirror(format!("resume m {options}").trim_end())
            .done();
        let view = self.pair.wait_for("a verdict", |it| {
            column(it, "state") == ["stopped"] || column(it, "state") == ["copying"]
        });
        assert!(
            column(&view, "reason")[0].to_string().contains("restore"),
            "{view}"
        );
    }

    fn assert_promoting_keeps_all(&self) {
        self.pair.mirror("promote m --force --yes").done();
        let mut wire = self.pair.destination.connect();
        assert_eq!(committed_values(&mut wire, &self.ours, 0), ALL_VALUES);
    }
}

#[test]
fn resuming_follows_neither_the_log_start_nor_the_settings() {
    let mut promoted = Promoted::new(|_| {});
    promoted.diverge();
    promoted.restore(&[]);
    let pair = &promoted.pair;
    set(&mut pair.source.connect(), "cleanup.policy", "compact");
    // The option waives only a stop that the operator can have seen.
    promoted.assert_resuming_stops("--accept-gaps");
    // A round reaches this topic after `t`.
    create(&mut pair.source.connect(), "tz", 1, &[]);
    pair.copy_of("tz");
    assert_eq!(
        setting(&mut pair.destination.connect(), "cleanup.policy"),
        "delete"
    );
    promoted.assert_promoting_keeps_all();
}

#[test]
fn a_mirror_that_was_paused_in_the_backup_is_checked_too() {
    let mut promoted = Promoted::new(|pair| {
        pair.mirror("pause m").done();
    });
    promoted.diverge();
    promoted.restore(&[]);
    promoted.assert_resuming_stops("");
    promoted.assert_promoting_keeps_all();
}

#[test]
fn a_log_alone_reveals_that_the_metadata_is_older() {
    let mut promoted = Promoted::new(|_| {});
    promoted.diverge();
    promoted.restore(&["ringlog-mirror-origin", "ringlog-leader-epoch"]);
    assert_eq!(
        promoted.pair.wait_for("a view", |_| true)["phase"],
        "paused"
    );
    promoted.assert_promoting_keeps_all();
}

#[test]
fn a_log_reveals_older_metadata_in_a_cluster_too() {
    let mut promoted = Promoted::new(|_| {});
    promoted.diverge();
    promoted.pair.destination.stop();
    let mut cluster = TestCluster::new(&[(1, Roles::Combined)], &SETTINGS);
    let root = cluster.data(1);
    copy_directory(promoted.pair.destination.directory(), &root);
    fs::remove_dir_all(root.join(METADATA)).unwrap();
    copy_directory(promoted.backup.path(), &root.join(METADATA));
    for name in ["ringlog-mirror-origin", "ringlog-leader-epoch"] {
        fs::remove_file(root.join(name)).unwrap();
    }
    cluster.start_nodes(&[1]);
    assert_eq!(
        wait_for_view(cluster.address(1), "a view", |_| true)["phase"],
        "paused"
    );
}

/// Restores the metadata while a local transaction has written `ours`.
fn restore_during_transaction(protocol: Protocol) -> (Promoted, Transactor) {
    let init =
        |pair: &Pair| Transactor::init(&mut pair.destination.connect(), "app", protocol, 600_000);
    let mut promoted = Promoted::new(|pair| {
        init(pair);
    });
    let mut transactor = init(&promoted.pair);
    transactor.write(
        &mut promoted.pair.destination.connect(),
        (&promoted.ours, 0),
        "ours",
    );
    promoted.restore(&[]);
    (promoted, transactor)
}

#[test]
fn a_local_transaction_that_a_repeated_promotion_aborts_cannot_commit() {
    for protocol in [Protocol::Old, Protocol::New] {
        let (promoted, mut transactor) = restore_during_transaction(protocol);
        promoted.pair.mirror("promote m --force --yes").done();
        let mut wire = promoted.pair.destination.connect();
        assert_ne!(transactor.end(&mut wire, true), 0);
        wait_for_state(&mut wire, "app", "CompleteAbort");
        assert_eq!(committed_values(&mut wire, &promoted.ours, 0), ["x"; 5]);
    }
}

#[test]
fn a_local_transaction_that_spans_the_restore_commits() {
    let (promoted, mut transactor) = restore_during_transaction(Protocol::Old);
    transactor.complete(&mut promoted.pair.destination.connect(), true);
    promoted.assert_promoting_keeps_all();
}

#[test]
fn an_operator_can_vouch_for_a_copy_that_cannot_be_compared() {
    let (mut pair, backup) = (Pair::start(), directory());
    let topic = mirror_five(&pair);
    pair.destination.stop();
    let path = pair.destination.directory().join(METADATA);
    fs::rename(&path, backup.path().join(METADATA)).unwrap();
    copy_directory(&backup.path().join(METADATA), &path);
    let mut source = pair.source.connect();
    produce(&mut source, &topic, 0, &batch(&["next"]));
    assert_eq!(delete_records_in(&mut source, 2, "t", 0, 5), (0, 5));
    pair.destination.start_again(&SETTINGS);
    wait_for_problem(&pair, RESTORED);
    pair.mirror("resume m").done();
    pair.wait_for_state("stopped");
    assert_eq!(
        values(&mut pair.destination.connect(), &pair.copy_of("t"), 0).len(),
        5
    );

    pair.mirror("resume m --accept-gaps").done();
    pair.wait_for_ends(&[6]);
    pair.wait_for("no problem", |it| {
        !it["problems"].to_string().contains(RESTORED)
    });
}

#[test]
fn a_mirror_continues_when_its_single_node_becomes_a_cluster() {
    let mut pair = Pair::start();
    let topic = mirror_five(&pair);
    pair.destination.stop();
    let mut cluster = TestCluster::new(&[(1, Roles::Combined)], &SETTINGS);
    fs::rename(pair.destination.directory(), cluster.data(1)).unwrap();
    cluster.start_nodes(&[1]);
    produce(&mut pair.source.connect(), &topic, 0, &batch(&["next"]));
    wait_for_view(cluster.address(1), "the next record", |it| {
        column(it, "end_offset") == [6]
    });
    set(&mut pair.source.connect(), "segment.ms", "70000");
    wait_for("the setting", || {
        (setting(&mut cluster.connect(1), "segment.ms") == "70000").then_some(())
    });
}

#[test]
fn neither_a_skip_nor_a_remedy_deletes_records_that_were_written_here() {
    let mut promoted = Promoted::new(|pair| {
        pair.create("t.* --skip-to-start t").done();
    });
    promoted.diverge();
    let mut source = promoted.pair.source.connect();
    produce(&mut source, &promoted.theirs, 0, &batch(&["theirs"]));
    assert_eq!(delete_records_in(&mut source, 2, "t", 0, 7), (0, 7));
    promoted.restore(&[]);
    promoted.assert_resuming_stops("");
    let pair = &promoted.pair;
    pair.mirror("resume m --skip-to-start t:0")
        .failed("written here");
    run_against(&pair.source, "topic delete t").done();
    create(&mut source, "t", 1, &[]);
    pair.mirror("resume m").done();
    pair.wait_for_state("stopped");
    let view = wait_for_problem(pair, "recreated").to_string();
    assert!(!view.contains("delete the topic"), "{view}");
    pair.mirror("delete m").failed("written here");
    promoted.assert_promoting_keeps_all();
}

#[test]
fn trusting_one_copy_leaves_the_others_stopped() {
    let mut promoted = Promoted::new(|pair| {
        let other = create(&mut pair.source.connect(), "t2", 1, &[]);
        produce(&mut pair.source.connect(), &other, 0, &batch(&["a"]));
        pair.wait_for_ends(&[5, 1]);
    });
    promoted.diverge();
    let (mut source, other) = (
        promoted.pair.source.connect(),
        find_topic(promoted.pair.source_address, "t2"),
    );
    for value in ["b", "c"] {
        produce(&mut source, &other, 0, &batch(&[value]));
    }
    assert_eq!(delete_records_in(&mut source, 2, "t2", 0, 1), (0, 1));
    promoted.restore(&[]);
    let pair = &promoted.pair;
    pair.mirror("resume m").done();
    pair.wait_for_state("stopped");
    pair.mirror("resume m --accept-gaps --trust-copy t2:0")
        .done();
    pair.wait_for_ends(&[6, 3]);
    pair.wait_for("the verdicts", |it| {
        column(it, "state") == ["stopped", "copying"]
    });
    promoted.assert_promoting_keeps_all();
}

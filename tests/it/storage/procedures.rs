//! The manual's procedures that move, copy or restore a single node's data, and mistakes in them.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use nix::sys::signal::Signal;
use ringlog_protocol::batch::Codec;
use ringlog_protocol::types::ErrorCode;
use tempfile::TempDir;

use crate::broker::directory;
use crate::commands::log_files::log;
use crate::process::{BrokerProcess, start_in_vain};
use crate::records::{batch, timed};
use crate::storage::formats::{contents, copy, copy_of, topic};
use crate::storage::log_dir_moves::{request_move, wait_until_in};
use crate::topics::{
    FETCH_VERSION, FetchOptions, code, create, fetch_in, produce, read_from, start_offset,
};

const SAMPLE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/data/format-4-linked");
const MISSING: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/data/format-1-missing");
const REPORTED: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/data/format-1-absent");
const FIRST_SEGMENT: &str = "b/t-0/00000000000000000000.log";
const ABSENT: &str = "the partition's directory is missing";
const ENDINGS: [Signal; 2] = [Signal::SIGKILL, Signal::SIGTERM];
const VALUES: [&str; 3] = ["first", "second", "third"];
const METADATA: &str = "a/__cluster_metadata-0";

/// A ring starts with 1/128 of its size. That must hold a write unit for each of [`VALUES`], or a
/// batch bypasses the journal whenever the ring grows too slowly.
const JOURNAL_SIZE: &str = "shard.journal.bytes=2097152";

/// Returns whether this test's brokers have `journals` as their `shard.journal.dir`.
fn has_journal_dir() -> bool {
    let test = std::thread::current();
    let name = test.name().expect("a test's thread has its name");
    name.ends_with("with_a_journal_folder")
}

/// A stopped broker with the log directories `a` and `b`.
struct Node {
    root: TempDir,
    log_dirs: Vec<&'static str>,
}

fn end(mut broker: BrokerProcess, ending: Signal) {
    broker.signal(ending);
    assert_eq!(broker.wait().success(), ending == Signal::SIGTERM);
}

impl Node {
    fn at(root: TempDir) -> Node {
        let log_dirs = vec!["a", "b"];
        Node { root, log_dirs }
    }

    /// Ends a broker directly after it has acknowledged [`VALUES`] in `b/t-0`.
    fn filled(ending: Signal) -> Node {
        let node = Node::at(directory());
        node.add_topic("t", ending);
        node
    }

    fn add_topic(&self, name: &str, ending: Signal) {
        let broker = self.start();
        let wire = &mut broker.connect();
        let topic = create(wire, name, 1, &[("retention.ms", "-1")]);
        for value in VALUES {
            produce(wire, &topic, 0, &batch(&[value]));
        }
        end(broker, ending);
    }

    fn path(&self, name: &str) -> PathBuf {
        self.root.path().join(name)
    }

    fn rename(&self, from: &str, to: &str) {
        fs::rename(self.path(from), self.path(to)).unwrap();
    }

    fn replace(&self, name: &str, with: &str) {
        fs::remove_dir_all(self.path(name)).unwrap();
        self.rename(with, name);
    }

    fn find(&self, part: &str) -> Vec<PathBuf> {
        let entries = fs::read_dir(self.path("b")).unwrap().map(Result::unwrap);
        let found = entries.filter(|it| it.file_name().to_string_lossy().contains(part));
        found.map(|it| it.path()).collect()
    }

    fn setting(&self) -> String {
        let paths = self
            .log_dirs
            .iter()
            .map(|it| self.path(it).display().to_string());
        format!("log.dirs={}", paths.collect::<Vec<_>>().join(","))
    }

    fn journal_setting(&self) -> String {
        if !has_journal_dir() {
            return "shard.journal.dir=".to_owned();
        }
        fs::create_dir_all(self.path("journals")).unwrap();
        format!("shard.journal.dir={}", self.path("journals").display())
    }

    /// Returns the path of a file of the first journal of `b`, after a kill.
    fn ring(&self, extension: &str) -> String {
        let text = fs::read_to_string(self.path("b/meta.properties")).unwrap();
        let folder = text
            .lines()
            .find_map(|it| it.strip_prefix("ringlog.journal.folder="));
        format!("{}/ringlog-journal-0.{extension}", folder.unwrap_or("b"))
    }

    fn start(&self) -> BrokerProcess {
        let (log_dirs, cordon) = (
            self.setting(),
            format!("cordoned.log.dirs={}", self.path("a").display()),
        );
        let journals = self.journal_setting();
        let settings = [&log_dirs, &cordon, &journals, "shards=1", JOURNAL_SIZE];
        let stderr = Stdio::from(fs::File::create(self.path("log")).unwrap());
        BrokerProcess::start_with(self.root.path(), &settings, "warn", stderr)
    }

    fn logged(&self) -> String {
        fs::read_to_string(self.path("log")).unwrap()
    }

    /// Starts the broker, reads a topic and stops cleanly.
    fn read(&self, name: &'static str) -> Vec<String> {
        let broker = self.start();
        let wire = &mut broker.connect();
        let topic = topic(wire, name, 1);
        let start = start_offset(wire, &topic, 0);
        let records = read_from(wire, &topic, 0, start);
        assert!(records.iter().zip(start..).all(|(it, at)| it.offset == at));
        end(broker, Signal::SIGTERM);
        records.into_iter().map(|it| it.value).collect()
    }

    fn accept_absence(&self) {
        self.assert_offline(ABSENT, Signal::SIGTERM);
        let ran = log("accept-loss", &[], &self.path("b/t-0"));
        assert!(
            ran.stdout.contains("will restart at offset 0"),
            "{}",
            ran.stdout
        );
    }

    fn assert_offline(&self, cause: &str, ending: Signal) {
        let broker = self.start();
        let wire = &mut broker.connect();
        let topic = topic(wire, "t", 1);
        let data = fetch_in(wire, FETCH_VERSION, &topic, (0, 0), FetchOptions::default());
        assert_eq!(data.error_code, code(ErrorCode::KafkaStorageError));
        end(broker, ending);
        // A killed broker may not have written its last lines.
        assert!(
            ending == Signal::SIGKILL || self.logged().contains(cause),
            "{}",
            self.logged()
        );
    }
}

#[test]
fn the_remedies_for_partitions_work_with_a_journal_folder() {
    assert!(has_journal_dir());
    a_directory_is_added_and_another_emptied_and_removed();
    a_partition_that_was_absent_gets_its_own_records_back();
    an_offline_partition_is_restored_from_a_backup_or_truncated();
}

#[test]
fn the_remedies_for_journals_and_metadata_work_with_a_journal_folder() {
    assert!(has_journal_dir());
    the_loss_of_a_journal_must_be_accepted();
    older_metadata_is_restored_and_a_topic_recreated_around_its_records();
    the_metadata_is_recovered_without_its_checkpoint();
}

#[test]
fn a_directory_is_added_and_another_emptied_and_removed() {
    for ending in ENDINGS {
        let mut node = Node::filled(ending);
        node.log_dirs.push("c");
        let formatted = crate::program::ringlog()
            .args(["format", "-o", &node.setting()])
            .output()
            .unwrap();
        assert!(formatted.status.success(), "{formatted:?}");
        node.rename("b/t-0", "c/t-0");
        node.log_dirs = vec!["a", "c"];
        if ending == Signal::SIGKILL {
            for ending in ENDINGS {
                node.assert_offline("may be only in journal", ending);
            }
            node.log_dirs.push("b");
            assert_eq!(node.read("t"), VALUES);
            node.log_dirs.pop();
        }
        assert_eq!(node.read("t"), VALUES, "{ending}");
    }
}

#[test]
fn a_partition_that_was_absent_gets_its_own_records_back() {
    for ending in ENDINGS {
        let node = Node::filled(ending);
        node.rename("b/t-0", "aside");
        node.accept_absence();
        let broker = node.start();
        let wire = &mut broker.connect();
        let topic = topic(wire, "t", 1);
        for _ in 0..10 {
            produce(wire, &topic, 0, &batch(&["of the replacement"]));
        }
        end(broker, ending);
        node.replace("b/t-0", "aside");
        assert_eq!(node.read("t"), VALUES, "{ending}");
    }
}

#[test]
fn an_absent_partition_stays_offline_until_it_returns() {
    for (ending, has_list) in ENDINGS.into_iter().flat_map(|it| [(it, true), (it, false)]) {
        let node = Node::filled(ending);
        if !has_list {
            fs::remove_file(node.path("a/ringlog-partitions")).unwrap();
        }
        node.rename("b/t-0", "aside");
        node.assert_offline(ABSENT, ending);
        assert!(!node.path("b/t-0").exists());
        // As a copy that has just begun.
        fs::create_dir(node.path("b/t-0")).unwrap();
        node.assert_offline(ABSENT, Signal::SIGTERM);
        node.replace("b/t-0", "aside");
        assert_eq!(node.read("t"), VALUES, "{ending}");
    }
}

#[test]
fn only_a_reported_absence_can_be_accepted() {
    for ending in ENDINGS {
        let node = Node::filled(ending);
        let assert_rejected = |name: &str| {
            let ran = log("accept-loss", &[], &node.path(name));
            assert_eq!(ran.code, Some(1), "{name}");
            assert!(ran.stderr.contains("did not report"), "{}", ran.stderr);
            assert!(!node.path(name).exists());
        };
        node.rename("b/t-0", "a/t-0");
        assert_rejected("b/t-0");
        assert_eq!(node.read("t"), VALUES);
        node.rename("a/t-0", "aside");
        node.assert_offline(ABSENT, ending);
        assert_eq!(fs::read(node.path("a/ringlog-absent")).unwrap(), b"t-0");
        for name in ["b/t-0", "a/t-1", "a/typo-0"] {
            assert_rejected(name);
        }
        assert_eq!(log("accept-loss", &[], &node.path("a/t-0")).code, Some(0));
        assert!(node.read("t").is_empty());
        fs::remove_dir_all(node.path("a/t-0")).unwrap();
        assert_rejected("a/t-0");
    }
}

#[test]
fn an_accepted_absence_is_withdrawn_if_the_partition_is_in_another_directory() {
    for ending in ENDINGS {
        let node = Node::filled(ending);
        node.rename("b/t-0", "aside");
        node.accept_absence();
        node.rename("aside", "a/t-0");
        assert_eq!(node.read("t"), VALUES, "{ending}");
        assert!(!node.path("b/t-0").exists());
    }
}

#[test]
fn the_list_of_absences_cannot_name_a_path_outside_its_log_directory() {
    let node = Node::filled(Signal::SIGTERM);
    let markers = ["x-0", "y-0"].map(|it| node.path(it).join("ringlog-unreplayed"));
    for marker in &markers {
        fs::create_dir(marker.parent().unwrap()).unwrap();
        fs::write(marker, "").unwrap();
    }
    let list = format!("../x-0\n\n.\n{}", node.path("y-0").display());
    fs::write(node.path("b/ringlog-absent"), list).unwrap();
    assert_eq!(node.read("t"), VALUES);
    assert!(markers.iter().all(|it| it.exists()));
    assert!(!node.path("b/ringlog-absent").exists());
}

/// `RINGLOG_SAMPLE` keeps a copy.
#[test]
fn reported_absences_are_accepted_one_by_one() {
    let node = Node::filled(Signal::SIGTERM);
    node.add_topic("u", Signal::SIGTERM);
    for name in ["b/t-0", "b/u-0"] {
        fs::remove_dir_all(node.path(name)).unwrap();
    }
    node.accept_absence();
    if let Some(to) = std::env::var_os("RINGLOG_SAMPLE") {
        fs::remove_file(node.path("log")).unwrap();
        copy(node.root.path(), Path::new(&to));
    }
    for node in [node, Node::at(copy_of(Path::new(REPORTED)))] {
        assert!(!node.path("b/u-0").exists());
        assert_eq!(log("accept-loss", &[], &node.path("b/u-0")).code, Some(0));
        assert!(node.read("t").is_empty() && node.read("u").is_empty());
        assert!(!node.path("b/ringlog-absent").exists());
    }
}

#[test]
fn a_partition_that_a_crash_kept_from_being_created_starts_empty() {
    let node = Node::filled(Signal::SIGTERM);
    let list = fs::read(node.path("a/ringlog-partitions")).unwrap();
    let broker = node.start();
    create(&mut broker.connect(), "u", 1, &[]);
    end(broker, Signal::SIGKILL);
    fs::remove_dir_all(node.path("b/u-0")).unwrap();
    fs::write(node.path("a/ringlog-partitions"), list).unwrap();
    assert!(node.read("u").is_empty());
}

#[test]
fn a_partition_that_returns_into_its_replacement_is_reported() {
    for ending in ENDINGS {
        let node = Node::filled(ending);
        node.rename("b/t-0", "aside");
        node.accept_absence();
        for report in ["restarts at offset 0", "inside a partition's directory"] {
            assert!(node.read("t").is_empty());
            assert!(node.logged().contains(report), "{}", node.logged());
            if node.path("aside").exists() {
                node.rename("aside", "b/t-0/t-0");
            }
        }
        node.rename("b/t-0", "new");
        node.rename("new/t-0", "b/t-0");
        assert_eq!(node.read("t"), VALUES, "{ending}");
    }
}

/// `RINGLOG_SAMPLE` keeps a copy.
#[test]
fn unclaimed_batches_are_reported_until_their_partition_returns() {
    let node = Node::filled(Signal::SIGKILL);
    node.rename("b/t-0", "aside");
    node.accept_absence();
    assert!(node.read("t").is_empty());
    node.add_topic("u", Signal::SIGKILL);
    if let Some(to) = std::env::var_os("RINGLOG_SAMPLE") {
        fs::remove_file(node.path("log")).unwrap();
        copy(node.root.path(), Path::new(&to));
    }
    for node in [node, Node::at(copy_of(Path::new(SAMPLE)))] {
        assert_eq!(node.read("u"), VALUES);
        let file = &node.find("ringlog-unclaimed")[0];
        assert!(node.logged().contains(file.to_str().unwrap()));
        assert!(log("dump", &["--records"], file).stdout.contains("third"));
        node.replace("b/t-0", "aside");
        assert_eq!(node.read("t"), VALUES);
        assert!(!file.exists());
    }
}

#[test]
fn the_loss_of_a_journal_must_be_accepted() {
    let node = Node::filled(Signal::SIGKILL);
    for (file, cause) in [
        ("cached", "the journal's other file"),
        ("direct", "ringlog log accept-loss"),
    ] {
        node.rename(&node.ring(file), file);
        node.assert_offline(cause, Signal::SIGTERM);
        assert_eq!(log("verify", &[], &node.path("b")).code, Some(1));
    }
    let broker = node.start();
    assert_eq!(log("accept-loss", &[], &node.path("b/t-0")).code, Some(1));
    end(broker, Signal::SIGTERM);
    for expected in ["t-0 will open", "nothing was changed"] {
        assert!(
            log("accept-loss", &[], &node.path("b"))
                .stdout
                .contains(expected)
        );
    }
    let served = node.read("t");
    assert_eq!(served, VALUES[..served.len()]);
    assert!(node.logged().contains("without its journal"));
    // The journal turns up after all.
    for file in ["cached", "direct"] {
        node.rename(file, &format!("b/ringlog-journal-7.{file}"));
    }
    assert_eq!(node.read("t"), served);
    let dumped = log("dump", &["--records"], &node.find("ringlog-unclaimed")[0]);
    for value in VALUES {
        assert!(dumped.stdout.contains(value), "{value} is lost");
    }
}

#[test]
fn a_backup_of_the_log_directories_has_every_record() {
    for ending in ENDINGS {
        let backup = Node::at(copy_of(Node::filled(ending).root.path()));
        assert_eq!(log("verify", &[], &backup.path("b")).code, Some(0));
        assert_eq!(backup.read("t"), VALUES, "{ending}");
    }
}

#[test]
fn an_offline_partition_is_restored_from_a_backup_or_truncated() {
    for ending in ENDINGS {
        let node = Node::filled(Signal::SIGTERM);
        copy(&node.path("b/t-0"), &node.path("backup"));
        let segment = node.path("b/t-0/00000000000000000000.log");
        let bytes = fs::read(&segment).unwrap();
        fs::write(&segment, &bytes[..bytes.len() - 5]).unwrap();
        node.assert_offline("the partition is offline", ending);
        let restored = Node::at(copy_of(node.root.path()));
        restored.replace("b/t-0", "backup");
        assert_eq!(restored.read("t"), VALUES, "{ending}");
        node.rename("b/t-0/ringlog-checkpoint", "checkpoint");
        assert_eq!(node.read("t"), VALUES[..2], "{ending}");
    }
}

#[test]
fn older_metadata_is_restored_and_a_topic_recreated_around_its_records() {
    for ending in ENDINGS {
        let node = Node::filled(ending);
        copy(&node.path(METADATA), &node.path("backup"));
        assert_eq!(node.read("t"), VALUES);
        node.add_topic("u", ending);
        node.replace(METADATA, "backup");
        let settings = [&*node.setting(), &node.journal_setting()];
        start_in_vain(node.root.path(), &settings, || Ok(())).check(&["u-0-stray"]);
        node.rename("b/u-0", "b/u-0-stray");
        let broker = node.start();
        create(&mut broker.connect(), "u", 1, &[]);
        end(broker, Signal::SIGTERM);
        node.rename("b/u-0/partition.metadata", "b/u-0-stray/partition.metadata");
        node.replace("b/u-0", "b/u-0-stray");
        assert_eq!([node.read("t"), node.read("u")], [VALUES; 2], "{ending}");
    }
}

#[test]
fn the_metadata_is_recovered_without_its_checkpoint() {
    for ending in ENDINGS {
        let node = Node::filled(ending);
        node.rename(&format!("{METADATA}/ringlog-checkpoint"), "checkpoint");
        assert_eq!(node.read("t"), VALUES, "{ending}");
    }
}

#[test]
fn a_copy_is_not_deleted_for_its_name_alone() {
    let node = Node::filled(Signal::SIGTERM);
    copy(&node.path("b/t-0"), &node.path("b/t-0.do-not-delete"));
    fs::write(node.path("b/ringlog-journal-backup.tar"), "").unwrap();
    assert_eq!(node.read("t"), VALUES);
    assert!(
        node.path("b/t-0.do-not-delete/00000000000000000000.log")
            .exists()
    );
    assert!(node.path("b/ringlog-journal-backup.tar").exists());
}

#[test]
fn the_remains_of_a_move_are_kept_if_the_partition_lacks_their_records() {
    let node = Node::filled(Signal::SIGTERM);
    let broker = node.start();
    let id = topic(&mut broker.connect(), "t", 1).id.as_u128();
    end(broker, Signal::SIGTERM);
    let mut remains = node.path("b/t-0");
    for suffix in ["future", "moved"] {
        fs::rename(remains, node.path(&format!("b/t-0.{id:032x}-{suffix}"))).unwrap();
        if suffix == "future" {
            node.accept_absence();
        }
        assert!(node.read("t").is_empty());
        remains = node.find("-stray").pop().expect(suffix);
    }
    node.replace("b/t-0", remains.to_str().unwrap());
    assert_eq!(node.read("t"), VALUES);
}

/// Returns a node that has run without its first segment, which is in `aside`.
fn without_first_segment() -> Node {
    let node = Node::at(directory());
    let broker = node.start();
    let wire = &mut broker.connect();
    let topic = create(
        wire,
        "t",
        1,
        &[("segment.ms", "60000"), ("retention.ms", "-1")],
    );
    for timestamp in [1000, 90_000] {
        produce(wire, &topic, 0, &timed(&[timestamp], Codec::None));
    }
    end(broker, Signal::SIGTERM);
    node.rename(FIRST_SEGMENT, "aside");
    assert_eq!(node.read("t"), ["90000"]);
    node
}

/// `RINGLOG_SAMPLE` keeps a copy.
#[test]
fn a_first_segment_that_was_absent_is_kept_when_it_returns() {
    let written = without_first_segment();
    if let Some(to) = std::env::var_os("RINGLOG_SAMPLE") {
        fs::remove_file(written.path("log")).unwrap();
        copy(written.root.path(), Path::new(&to));
    }
    for root in [written.root.path(), Path::new(MISSING)] {
        for ending in ENDINGS {
            let node = Node::at(copy_of(root));
            node.rename("aside", FIRST_SEGMENT);
            end(node.start(), ending);
            end(node.start(), Signal::SIGTERM);
            assert!(node.path(FIRST_SEGMENT).exists(), "{ending}");
            assert!(node.logged().contains("missing at an earlier startup"));
            node.rename("b/t-0/ringlog-checkpoint", "checkpoint");
            assert_eq!(node.read("t"), ["1000", "90000"], "{ending}");
        }
    }
}

#[test]
fn a_partition_that_release_0_4_has_listed_is_not_created_again() {
    let node = Node::at(copy_of(Path::new(MISSING)));
    node.rename("b/t-0", "t-0");
    fs::remove_file(node.path("b/recovery-point-offset-checkpoint")).unwrap();
    node.assert_offline(ABSENT, Signal::SIGTERM);
}

#[test]
fn segments_outside_the_log_outlive_its_move() {
    let mut later = batch(&["later"]).to_vec();
    later[..8].copy_from_slice(&9_i64.to_be_bytes());
    for ending in ENDINGS {
        let node = without_first_segment();
        let first = fs::read(node.path("aside")).unwrap();
        node.rename("aside", FIRST_SEGMENT);
        fs::write(node.path("b/t-0/00000000000000000009.log"), &later).unwrap();
        end(node.start(), ending);
        let broker = BrokerProcess::start(node.root.path(), &[&node.setting()]);
        let wire = &mut broker.connect();
        assert_eq!(request_move(wire, ("t", 0), &node.path("a")), 0);
        wait_until_in(wire, "t", &node.path("a"));
        end(broker, ending);
        assert_eq!(node.read("t"), ["90000"]);
        let kept = contents(&node.find("-stray")[0]);
        assert_eq!(Vec::from_iter(kept.values()), [&first, &later]);
    }
}

#[test]
fn a_journal_is_replayed_from_another_directory_and_half_of_it_is_moved_back() {
    let node = Node::filled(Signal::SIGKILL);
    fs::copy(node.path("b/ringlog-journal-0.direct"), node.path("half")).unwrap();
    for ring in ["cached", "direct"] {
        node.rename(
            &format!("b/ringlog-journal-0.{ring}"),
            &format!("a/ringlog-journal-7.{ring}"),
        );
    }
    assert_eq!(node.read("t"), VALUES);
    // A crash during the journal's removal would have left this file in `a`.
    node.rename("half", "b/ringlog-journal-7.direct");
    node.assert_offline("move it back", Signal::SIGTERM);
    node.rename("b/ringlog-journal-7.direct", "a/ringlog-journal-7.direct");
    assert_eq!(node.read("t"), VALUES);
    assert!(!node.path("a/ringlog-journal-7.direct").exists());
}

#[test]
fn the_copy_of_a_move_is_kept_only_if_its_source_is_older_or_corrupt() {
    let original = Node::filled(Signal::SIGTERM);
    let (segment, future) = (
        "b/t-0/00000000000000000000.log",
        format!("b/t-0.{:032x}-future", 1),
    );
    let intact = fs::read(original.path(segment)).unwrap();
    let mut corrupt = intact.clone();
    corrupt[70] ^= 1;
    let older = intact[..batch(&[VALUES[0]]).len()].to_vec();
    for (source, kept_count) in [(intact, 0), (corrupt, 1), (older, 1)] {
        let node = Node::at(copy_of(original.root.path()));
        copy(&node.path("b/t-0"), &node.path(&future));
        fs::write(node.path(segment), source).unwrap();
        end(node.start(), Signal::SIGTERM);
        assert!(!node.path(&future).exists());
        assert_eq!(node.find("-stray").len(), kept_count);
    }
}

#[test]
fn a_segment_that_is_restored_beyond_a_gap_is_kept() {
    let node = Node::filled(Signal::SIGTERM);
    let mut restored = batch(&["later"]).to_vec();
    restored[..8].copy_from_slice(&9_i64.to_be_bytes());
    fs::write(node.path("b/t-0/00000000000000000009.log"), &restored).unwrap();
    for _ in 0..2 {
        assert_eq!(node.read("t"), VALUES);
        let entries = fs::read_dir(node.path("b/t-0")).unwrap();
        let mut paths = entries.map(|it| it.unwrap().path());
        let kept = paths.find(|it| fs::read(it).unwrap() == restored).unwrap();
        assert!(node.logged().contains(kept.to_str().unwrap()));
    }
}

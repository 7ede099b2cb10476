//! Journals in `shard.journal.dir`, and what operators do with the two disks after a kill.

use std::path::{Path, PathBuf};

use nix::sys::signal::Signal;
use tempfile::TempDir;

use super::journal::{VALUES, check, dumped_values, fill, properties};
use crate::broker::directory;
use crate::cluster_harness::wait_for;
use crate::commands::log_files::log;
use crate::process::{BrokerProcess, start_in_vain};
use crate::records::batch;
use crate::storage::formats::{copy, copy_of, topic};
use crate::topics::{create, produce, values};

const FORMAT_5: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/data/format-5");
const RING_ENDS: &str = "ringlog-ring-ends";

fn key(parent: &Path) -> String {
    format!("shard.journal.dir={}", parent.display())
}

fn entries(path: &Path) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(path).unwrap();
    entries.map(|it| it.unwrap().path()).collect()
}

/// Returns the log directory and the `shard.journal.dir` of a killed broker.
fn killed() -> (TempDir, TempDir) {
    let (data, journals) = (directory(), directory());
    fill(data.path(), &[&key(journals.path())]);
    (data, journals)
}

fn rejects(data: &Path, settings: &[&str], told: &[&str]) {
    start_in_vain(data, settings, || Ok(())).check(told);
}

/// `RINGLOG_SAMPLE` keeps a copy.
#[test]
fn records_in_a_journal_folder_survive_a_kill_and_a_clean_shutdown_restores_the_format() {
    let (data, journals) = killed();
    if let Some(to) = std::env::var_os("RINGLOG_SAMPLE").map(PathBuf::from) {
        copy(data.path(), &to.join("data"));
        copy(journals.path(), &to.join("journals"));
    }
    assert!(properties(data.path()).contains("ringlog.format=5\n"));
    assert!(!format!("{:?}", entries(data.path())).contains("ringlog-journal"));
    assert_eq!(dumped_values(&data.path().join("kill-safe-1")), VALUES);
    let ran = log("verify", &[], data.path());
    assert_eq!(ran.code, Some(0), "{}", ran.stdout);

    check(&[&key(journals.path()), "shards=3"], data.path());
    assert!(properties(data.path()).contains("ringlog.format=1\n"));
    assert!(!properties(data.path()).contains("journal"));
    assert_eq!(entries(journals.path()), [] as [PathBuf; 0]);
    check(&[], data.path());
}

#[test]
fn a_backup_of_both_disks_opens_at_other_paths() {
    let sample = copy_of(Path::new(FORMAT_5));
    let data = sample.path().join("data");
    let segment = data.join("kill-safe-1/00000000000000000000.log");
    assert_eq!(std::fs::metadata(segment).unwrap().len(), 0);
    check(&[&key(&sample.path().join("journals"))], &data);
}

#[test]
fn nothing_opens_while_the_journals_disk_is_not_mounted() {
    let ((data, journals), aside) = (killed(), directory());
    let (folder, aside) = (&entries(journals.path())[0], aside.path().join("folder"));
    std::fs::rename(folder, &aside).unwrap();
    let told = [folder.to_str().unwrap(), "Mount"];
    rejects(data.path(), &[&key(journals.path())], &told);
    for command in ["verify", "accept-loss"] {
        let ran = log(command, &[], data.path());
        let output = ran.stdout + &ran.stderr;
        assert!(ran.code != Some(0) && output.contains("Mount"), "{output}");
    }
    std::fs::rename(&aside, folder).unwrap();
    check(&[&key(journals.path())], data.path());
}

#[test]
fn the_loss_of_the_journals_disk_can_be_accepted() {
    let (data, journals) = killed();
    let folder = &entries(journals.path())[0];
    std::fs::remove_dir_all(folder).unwrap();
    std::fs::create_dir(folder).unwrap();
    assert_ne!(log("verify", &[], data.path()).code, Some(0));
    assert_eq!(log("accept-loss", &[], data.path()).code, Some(0));
    let mut broker = BrokerProcess::start(data.path(), &[&key(journals.path())]);
    let wire = &mut broker.connect();
    let topic = topic(wire, "kill-safe", 2);
    produce(wire, &topic, 1, &batch(&["next"]));
    assert_eq!(values(wire, &topic, 1), ["next"]);
    broker.kill();
}

#[test]
fn a_copy_of_a_killed_directory_leaves_the_journals_to_its_original() {
    let ((data, journals), other) = (killed(), directory());
    let copy = copy_of(data.path());
    for settings in [&[][..], &[&*key(other.path())]] {
        rejects(copy.path(), settings, &[&key(journals.path())]);
    }
    let told = ["is a copy", data.path().to_str().unwrap()];
    rejects(copy.path(), &[&key(journals.path())], &told);
    let copied_journals = copy_of(journals.path());
    check(&[&key(copied_journals.path())], copy.path());
    check(&[&key(journals.path())], data.path());
}

#[test]
fn a_killed_directory_keeps_its_journals_when_it_is_renamed_or_replaces_its_original() {
    let ((data, journals), other) = (killed(), directory());
    let renamed = other.path().join("renamed");
    std::fs::rename(data.path(), &renamed).unwrap();
    check(&[&key(journals.path())], &renamed);

    let (data, journals) = killed();
    let (copy, owner) = (
        copy_of(data.path()),
        entries(journals.path())[0].join("owner"),
    );
    let settings = [&*key(journals.path())];
    rejects(copy.path(), &settings, &[owner.to_str().unwrap()]);
    std::fs::remove_file(owner).unwrap();
    check(&settings, copy.path());
}

#[test]
fn a_copy_of_a_stopped_directory_does_not_share_the_folder() {
    let (data, journals) = killed();
    let key = key(journals.path());
    check(&[&key], data.path());
    let copy = copy_of(data.path());
    let mut broker = BrokerProcess::start(data.path(), &[&key]);
    rejects(copy.path(), &[&key], &["its own shard.journal.dir"]);
    broker.kill();
    rejects(copy.path(), &[&key], &["its own shard.journal.dir"]);
    check(&[&key], data.path());
}

#[test]
fn the_key_waits_for_a_clean_shutdown_and_needs_a_directory() {
    let (data, journals) = (directory(), directory());
    fill(data.path(), &[]);
    check(&[&key(journals.path())], data.path());
    let absent = journals.path().join("absent");
    rejects(data.path(), &[&key(&absent)], &["does not exist"]);
    rejects(
        data.path(),
        &[&key(Path::new("journals"))],
        &["not absolute"],
    );
    let inside = data.path().join("journals");
    rejects(data.path(), &[&key(&inside)], &["within a log directory"]);
}

/// A broker that was killed with [`VALUES`] in `t`.
struct Copied {
    data: TempDir,
    journals: TempDir,
    /// A copy of `journals` with only the first value.
    older: TempDir,
}

impl Copied {
    /// With `is_recorded`, the log directory shows that the copy is older.
    fn new(is_recorded: bool) -> Copied {
        let (data, journals) = (directory(), directory());
        let settings = [&key(journals.path()), "shards=1", "shard.journal.route=all"];
        let mut broker = BrokerProcess::start(data.path(), &settings);
        let wire = &mut broker.connect();
        let topic = create(wire, "t", 1, &[("retention.ms", "-1")]);
        produce(wire, &topic, 0, &batch(&[VALUES[0]]));
        let (older, path) = (copy_of(journals.path()), data.path().join(RING_ENDS));
        // The first change may have been on its way before the copy.
        for value in &VALUES[1..] {
            let before = std::fs::read(&path).ok();
            produce(wire, &topic, 0, &batch(&[value]));
            let has_changed = || !is_recorded || std::fs::read(&path).ok() != before;
            wait_for("the ends to be recorded", || has_changed().then_some(()));
        }
        broker.kill();
        if !is_recorded {
            let _ = std::fs::remove_file(path);
        }
        Copied {
            data,
            journals,
            older,
        }
    }
}

/// Starts a broker, reads `t`, and stops the broker cleanly.
fn read(data: &Path, settings: &[&str]) -> Vec<String> {
    let mut broker = BrokerProcess::start(data, settings);
    let wire = &mut broker.connect();
    let topic = topic(wire, "t", 1);
    let found = values(wire, &topic, 0);
    broker.signal(Signal::SIGTERM);
    assert!(broker.wait().success());
    found
}

#[test]
fn an_older_copy_of_the_folder_is_rejected_while_the_original_exists() {
    let node = Copied::new(false);
    let (data, original) = (node.data.path(), &entries(node.journals.path())[0]);
    let told = ["are older than those in", original.to_str().unwrap()];
    rejects(data, &[&key(node.older.path())], &told);
    let current = copy_of(node.journals.path());
    assert_eq!(read(data, &[&key(current.path())]), VALUES);
}

#[test]
fn an_older_journal_in_place_is_rejected_and_the_newer_one_is_kept_when_it_returns() {
    let node = Copied::new(true);
    let (data, folder) = (node.data.path(), &entries(node.journals.path())[0]);
    let (newer, settings) = (copy_of(folder), [&*key(node.journals.path())]);
    std::fs::remove_dir_all(folder).unwrap();
    copy(node.older.path(), node.journals.path());
    rejects(data, &settings, &["is an older copy", RING_ENDS]);
    let ran = log("verify", &[], data);
    assert!(ran.code == Some(1) && ran.stdout.contains(RING_ENDS));

    std::fs::remove_file(data.join(RING_ENDS)).unwrap();
    // A checkpoint may have stored more than the first value.
    let served = read(data, &settings);
    for ring in ["cached", "direct"] {
        let from = newer.path().join(format!("ringlog-journal-0.{ring}"));
        std::fs::copy(from, data.join(format!("ringlog-journal-7.{ring}"))).unwrap();
    }
    for _ in 0..2 {
        assert_eq!(read(data, &settings), served);
        let is_unclaimed = |it: &PathBuf| it.to_str().unwrap().contains("ringlog-unclaimed");
        let saved = entries(data).into_iter().find(is_unclaimed);
        let kept = saved.map_or(served.clone(), |it| dumped_values(&it));
        assert_eq!(kept, VALUES);
    }
}

#[test]
fn a_shortened_ring_is_rejected_until_it_is_restored() {
    let node = Copied::new(true);
    let ring = entries(node.journals.path())[0].join("ringlog-journal-0.direct");
    let (whole, settings) = (std::fs::read(&ring).unwrap(), [&*key(node.journals.path())]);
    for size in [8192, 12288, 16384] {
        std::fs::write(&ring, &whole[..size]).unwrap();
        rejects(node.data.path(), &settings, &["is shortened"]);
    }
    std::fs::write(&ring, whole).unwrap();
    assert_eq!(read(node.data.path(), &settings), VALUES);
}

#[test]
fn a_broker_whose_journal_is_removed_or_replaced_stores_its_records_and_exits() {
    type Change = fn(&Path);
    let changes: [(bool, Change); 3] = [
        (true, |folder| std::fs::remove_dir_all(folder).unwrap()),
        (true, |folder| {
            std::fs::rename(folder, folder.with_extension("old")).unwrap();
            copy(&folder.with_extension("old"), folder);
        }),
        (false, |data| {
            for ring in ["cached", "direct"] {
                std::fs::remove_file(data.join(format!("ringlog-journal-1.{ring}"))).unwrap();
            }
        }),
    ];
    for (has_folder, change) in changes {
        let (data, journals) = (directory(), directory());
        let (key, logged) = (key(journals.path()), journals.path().with_extension("log"));
        let settings = &["shards=2", &key][..1 + usize::from(has_folder)];
        let mut broker = BrokerProcess::start_logged(data.path(), settings, &logged);
        let wire = &mut broker.connect();
        for (name, mode) in [("power-safe", "true"), ("kill-safe", "false")] {
            let topic = create(wire, name, 2, &[("flush.before.ack", mode)]);
            for (value, index) in VALUES.iter().flat_map(|it| [(it, 0), (it, 1)]) {
                produce(wire, &topic, index, &batch(&[value]));
            }
        }
        let folder = entries(journals.path()).pop();
        let folder = folder.as_deref().unwrap_or(data.path());
        change(folder);
        assert!(!broker.wait().success());
        let text = std::fs::read_to_string(&logged).unwrap();
        std::fs::remove_file(logged).unwrap();
        assert!(text.contains("removed or replaced"), "{text}");
        std::fs::create_dir_all(folder).unwrap();
        check(settings, data.path());
    }
}

#[test]
fn the_key_can_be_removed_while_an_offline_partition_has_saved_batches() {
    let node = Copied::new(false);
    let (data, aside) = (node.data.path(), node.older.path().join("aside"));
    let metadata = data.join("t-0/partition.metadata");
    std::fs::rename(&metadata, &aside).unwrap();
    let mut broker = BrokerProcess::start(data, &[&key(node.journals.path())]);
    broker.signal(Signal::SIGTERM);
    assert!(broker.wait().success());
    assert!(data.join("t-0/ringlog-unreplayed").exists());
    assert!(properties(data).contains("ringlog.format=4\n"));
    assert_eq!(entries(node.journals.path()), [] as [PathBuf; 0]);
    std::fs::rename(aside, metadata).unwrap();
    assert_eq!(read(data, &[]), VALUES);
}

//! Records that only a journal has: after a kill, in `ringlog log`, in a backup and in the sample.

use std::path::Path;

use nix::sys::signal::Signal;

use crate::broker::directory;
use crate::commands::log_files::log;
use crate::process::BrokerProcess;
use crate::program::ringlog;
use crate::records::batch;
use crate::storage::formats::{copy, copy_of, topic};
use crate::topics::{create, produce, values};

const FORMAT_4: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/data/format-4");
const LARGE_FRAME: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/data/format-4-large");

/// Topics and their `flush.before.ack`.
const TOPICS: [(&str, &str); 2] = [("power-safe", "true"), ("kill-safe", "false")];
const PARTITION_COUNT: i32 = 2;
pub(super) const VALUES: [&str; 3] = ["first", "second", "third"];

/// Kills a broker with two shards directly after it has acknowledged [`VALUES`] everywhere.
pub(super) fn fill(directory: &Path, more: &[&str]) {
    let settings = [&["shards=2", "shard.journal.bytes=1048576"], more].concat();
    let mut broker = BrokerProcess::start(directory, &settings);
    let mut wire = broker.connect();
    let topics = TOPICS.map(|(name, mode)| {
        let configs = [("flush.before.ack", mode), ("retention.ms", "-1")];
        create(&mut wire, name, PARTITION_COUNT, &configs)
    });
    for topic in &topics {
        for partition in 0..PARTITION_COUNT {
            for value in VALUES {
                produce(&mut wire, topic, partition, &batch(&[value]));
            }
        }
    }
    broker.kill();
}

/// Starts a broker, reads everything back, and stops the broker cleanly.
pub(super) fn check(settings: &[&str], directory: &Path) {
    let mut broker = BrokerProcess::start(directory, settings);
    let mut wire = broker.connect();
    for (name, _) in TOPICS {
        let topic = topic(&mut wire, name, PARTITION_COUNT);
        for partition in 0..PARTITION_COUNT {
            assert_eq!(values(&mut wire, &topic, partition), VALUES, "{name}");
        }
    }
    broker.signal(Signal::SIGTERM);
    assert!(broker.wait().success());
}

pub(super) fn properties(directory: &Path) -> String {
    std::fs::read_to_string(directory.join("meta.properties")).unwrap()
}

pub(super) fn dumped_values(partition: &Path) -> Vec<String> {
    let ran = log("dump", &["--json", "--records"], partition);
    assert_eq!(ran.code, Some(0), "{}", ran.stdout);
    let lines = ran.stdout.lines();
    let lines = lines.map(|line| serde_json::from_str::<serde_json::Value>(line).unwrap());
    let payloads = lines.filter_map(|line| Some(line["payload"].as_str()?.to_owned()));
    payloads.collect()
}

/// `RINGLOG_SAMPLE` keeps a copy.
#[test]
fn a_backup_of_a_killed_broker_opens_with_any_shard_count_and_journal_setting() {
    let directory = directory();
    fill(directory.path(), &[]);
    if let Some(to) = std::env::var_os("RINGLOG_SAMPLE") {
        copy(directory.path(), Path::new(&to));
    }
    for setting in ["shards=1", "shards=3", "shard.journal.bytes=0"] {
        check(&[setting], copy_of(directory.path()).path());
    }
}

#[test]
fn records_survive_a_kill_without_the_cached_ring() {
    let directory = directory();
    fill(directory.path(), &["shard.journal.cached.enable=false"]);
    assert!(directory.path().join("ringlog-journal-0.direct").exists());
    assert!(!directory.path().join("ringlog-journal-0.cached").exists());
    check(&[], directory.path());
}

#[test]
fn older_releases_are_rejected_until_a_clean_shutdown_has_emptied_the_journals() {
    let directory = copy_of(Path::new(FORMAT_4));
    let path = directory.path();
    assert!(properties(path).contains("ringlog.format=4\n"));
    check(&[], path);
    assert!(properties(path).contains("ringlog.format=1\n"));
    let names = std::fs::read_dir(path).unwrap();
    let names: Vec<_> = names.map(|it| it.unwrap().file_name()).collect();
    assert!(!format!("{names:?}").contains("journal"), "{names:?}");
    let segment = path.join("kill-safe-1/00000000000000000000.log");
    assert_eq!(dumped_values(&segment), VALUES);
}

#[test]
fn a_large_batch_in_a_journal_of_release_0_5_is_replayed() {
    let directory = copy_of(Path::new(LARGE_FRAME));
    let ran = log("verify", &["--deep"], directory.path());
    assert!(
        ran.stdout.contains("offsets 0 to 2 are in the journal"),
        "{}",
        ran.stdout
    );
    let broker = BrokerProcess::start(directory.path(), &[]);
    let wire = &mut broker.connect();
    let topic = topic(wire, "t", 1);
    assert!(values(wire, &topic, 0) == ["a", &"b".repeat(100_000), "c"]);
}

#[test]
fn the_log_command_shows_the_records_in_a_journal() {
    let partition = Path::new(FORMAT_4).join("kill-safe-1");
    let segment = partition.join("00000000000000000000.log");
    assert_eq!(std::fs::metadata(&segment).unwrap().len(), 0);
    assert_eq!(dumped_values(&partition), VALUES);
    assert_eq!(dumped_values(&segment), VALUES);
    for path in [Path::new(FORMAT_4), &partition] {
        let ran = log("verify", &["--deep"], path);
        assert_eq!(ran.code, Some(0), "{}", ran.stdout);
        let note = "offsets 0 to 2 are in the journal";
        assert!(ran.stdout.contains(note), "{}", ran.stdout);
    }
}

#[test]
fn a_partition_that_is_moved_by_hand_after_a_kill_keeps_its_records() {
    let (first, second) = (copy_of(Path::new(FORMAT_4)), directory());
    let (from, to) = (first.path(), second.path());
    let log_dirs = format!("log.dirs={},{}", from.display(), to.display());
    let mut format = ringlog();
    let formatted = format.args(["format", "-o", &log_dirs]).output().unwrap();
    assert!(formatted.status.success(), "{formatted:?}");
    std::fs::rename(from.join("power-safe-0"), to.join("power-safe-0")).unwrap();
    check(&[&log_dirs], from);
}

#[test]
fn a_partition_of_the_previous_release_that_is_absent_at_the_upgrade_keeps_its_records() {
    let (sample, aside) = (copy_of(Path::new(FORMAT_4)), directory());
    let (partition, aside) = (sample.path().join("power-safe-0"), aside.path().join("0"));
    std::fs::rename(&partition, &aside).unwrap();
    for _ in 0..2 {
        let mut broker = BrokerProcess::start(sample.path(), &[]);
        broker.signal(Signal::SIGTERM);
        assert!(broker.wait().success());
    }
    assert!(!partition.exists());
    std::fs::rename(&aside, &partition).unwrap();
    check(&[], sample.path());
}

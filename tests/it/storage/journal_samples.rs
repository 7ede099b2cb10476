//! The journals of killed brokers of release 0.7.0: grown rings, and journals on another disk.
//! `tests/data/README.md` describes the samples.

use std::path::Path;

use nix::sys::signal::Signal;

use super::formats::{contents, copy_of, topic};
use super::journal::{dumped_values, properties};
use crate::commands::log_files::log;
use crate::process::{BrokerProcess, start_in_vain};
use crate::records::batch;
use crate::topics::{produce, values};

const GROWN: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/data/format-4-grown");
const FOLDERS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/data/format-5-0.7");

const TOPICS: [&str; 2] = ["power-safe", "kill-safe"];
const PARTITION_COUNT: i32 = 5;

/// Returns the values of a partition, such as `kill-safe-3`. Only a journal has the last one.
fn acknowledged(partition: &str) -> Vec<String> {
    let ends = ["first", "second", &"x".repeat(5000), "third"];
    Vec::from(ends.map(|end| format!("{partition} {end}")))
}

fn check_only_journals_have_the_last_records(sample: &Path) {
    for (path, bytes) in contents(sample) {
        let has_last = bytes.windows(5).any(|it| it == b"third");
        let name = path.file_name().unwrap().to_string_lossy();
        assert!(
            !has_last || name.starts_with("ringlog-journal-"),
            "{path:?}"
        );
    }
}

/// Starts a broker, checks that each partition has the sample's records and `added`, and appends
/// `next`.
fn check_and_append(
    log_dir: &Path,
    settings: &[&str],
    added: &[&str],
    next: &str,
) -> BrokerProcess {
    let broker = BrokerProcess::start(log_dir, settings);
    let wire = &mut broker.connect();
    for name in TOPICS {
        let topic = topic(wire, name, PARTITION_COUNT);
        for index in 0..PARTITION_COUNT {
            let mut expected = acknowledged(&format!("{name}-{index}"));
            expected.extend(added.iter().map(|&it| it.to_owned()));
            let found = values(wire, &topic, index);
            assert!(found == expected, "{name}-{index} with {settings:?}");
            produce(wire, &topic, index, &batch(&[next]));
        }
    }
    broker
}

/// The replayed records must also survive a second kill, before any clean shutdown.
fn check_recovery(log_dir: &Path, settings: &[&str]) {
    check_and_append(log_dir, settings, &[], "fourth").kill();
    let mut broker = check_and_append(log_dir, settings, &["fourth"], "fifth");
    broker.signal(Signal::SIGTERM);
    assert!(broker.wait().success());
    assert!(properties(log_dir).contains("ringlog.format=1\n"));
}

#[test]
fn the_log_command_reads_grown_rings_of_release_0_7() {
    check_only_journals_have_the_last_records(Path::new(GROWN));
    let ran = log("verify", &["--deep"], Path::new(GROWN));
    assert_eq!(ran.code, Some(0), "{}", ran.stdout);
    for topic in TOPICS {
        for index in 0..PARTITION_COUNT {
            let name = format!("{topic}-{index}");
            let found = dumped_values(&Path::new(GROWN).join(&name));
            assert!(found == acknowledged(&name), "{name}");
        }
    }
}

#[test]
fn grown_rings_of_release_0_7_are_replayed() {
    for setting in ["shard.journal.bytes=1048576", "shard.journal.bytes=0"] {
        check_recovery(copy_of(Path::new(GROWN)).path(), &[setting]);
    }
}

#[test]
fn journals_of_release_0_7_on_another_disk_are_needed_and_replayed() {
    check_only_journals_have_the_last_records(Path::new(FOLDERS));
    let copy = copy_of(Path::new(FOLDERS));
    let [a, b, journals] = ["a", "b", "journals"].map(|it| copy.path().join(it));
    let log_dirs = format!("log.dirs={},{}", a.display(), b.display());
    let failed = start_in_vain(&a, &[&log_dirs], || Ok(()));
    assert_eq!(failed.code, Some(1));
    assert!(failed.stderr.contains("/mnt/disk2/journals"), "{failed:?}");

    let key = format!("shard.journal.dir={}", journals.display());
    check_recovery(&a, &[&log_dirs, &key, "shards=3"]);
    assert!(contents(&journals).is_empty());
}

//! Journals in `shard.journal.dir`, and what operators do with the two disks after a kill.

use std::path::{Path, PathBuf};

use tempfile::TempDir;

use super::journal::{VALUES, check, dumped_values, fill, properties};
use crate::broker::directory;
use crate::commands::log_files::log;
use crate::process::{BrokerProcess, start_in_vain};
use crate::storage::formats::{copy, copy_of};

const FORMAT_5: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/data/format-5");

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
    let topic = crate::storage::formats::topic(wire, "kill-safe", 2);
    crate::topics::produce(wire, &topic, 1, &crate::records::batch(&["next"]));
    assert_eq!(crate::topics::values(wire, &topic, 1), ["next"]);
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

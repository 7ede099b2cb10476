#![allow(clippy::disallowed_methods, reason = "the tests read the audit file")]

use super::*;

const START: Timestamp = 1_798_277_698_000;

fn open(path: &Path) -> Result<Audit, String> {
    let setting = format!("{FILE_KEY}={}", path.display());
    Audit::open(&BrokerConfig::load(None, &[setting]).unwrap())
}

/// Returns the entries that `record` leaves in a new audit log.
fn entries(record: impl FnOnce(&Audit)) -> Vec<Value> {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("audit.log");
    record(&open(&path).unwrap());
    let text = std::fs::read_to_string(path).unwrap();
    let lines = text.lines().map(|line| serde_json::from_str(line).unwrap());
    lines.collect()
}

fn peer() -> SocketAddr {
    "[::ffff:127.0.0.9]:5000".parse().unwrap()
}

#[test]
fn a_flood_of_denials_is_counted_and_hides_no_other_kind() {
    let entries = entries(|audit| {
        for _ in 0..250 {
            audit.cluster_action_denied(START, "User:a", peer());
        }
        audit.authentication_failed(START, peer(), "CLIENT", None, "wrong password");
        for _ in 0..101 {
            audit.cluster_action_denied(START + 1000, "User:a", peer());
        }
    });
    let runs = entries.chunk_by(|a, b| a["event"] == b["event"]);
    let runs: Vec<_> = runs
        .map(|run| (run[0]["event"].as_str().unwrap(), run.len()))
        .collect();
    let expected = [
        ("denied", 100),
        ("dropped", 1),
        ("authentication_failed", 1),
        ("denied", 100),
        ("dropped", 1),
    ];
    assert_eq!(runs, expected);
    assert_eq!(entries[100]["details"]["count"], 150);
    assert_eq!(entries[202]["details"]["count"], 1);
    assert_eq!(entries[0]["time"], "2026-12-26T09:34:58.000Z");
    assert_eq!(entries[0]["address"], "127.0.0.9");
}

#[test]
fn a_name_from_a_client_stays_on_one_bounded_line() {
    let user = format!("a\n{{\"event\":\"change\"}}\r\n{}", "é".repeat(5000));
    let entries = entries(|audit| audit.authentication_failed(START, peer(), "L", Some(&user), ""));
    assert_eq!(entries.len(), 1);
    let logged = entries[0]["details"]["user"].as_str().unwrap();
    assert!(user.starts_with(logged));
    assert!((TEXT_SIZE_MAX - 1..=TEXT_SIZE_MAX).contains(&logged.len()));
}

#[test]
fn a_rotated_file_is_created_again() {
    let directory = tempfile::tempdir().unwrap();
    let [path, rotated] = ["audit.log", "audit.log.1"].map(|name| directory.path().join(name));
    let audit = open(&path).unwrap();
    std::fs::rename(&path, &rotated).unwrap();
    audit.cluster_action_denied(START, "User:a", peer());
    drop(audit);
    let line_count = |path| std::fs::read_to_string(path).unwrap().lines().count();
    assert_eq!([line_count(&path), line_count(&rotated)], [1, 0]);
}

#[test]
fn a_file_that_cannot_be_opened_is_an_error() {
    let directory = tempfile::tempdir().unwrap();
    let error = open(&directory.path().join("absent/audit.log"))
        .err()
        .unwrap();
    assert!(
        error.contains(FILE_KEY) && error.contains("absent"),
        "{error}"
    );
}

//! A log directory of a killed broker of release 0.6.0, in which a value imitates the write mark of
//! a recycled file.

use std::path::Path;

use nix::sys::signal::Signal;

use crate::commands::log_files::log;
use crate::process::BrokerProcess;
use crate::storage::formats::{copy_of, topic};
use crate::topics::values;

const SAMPLE: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/tests/data/format-4-imitated-mark"
);

/// The position of the segment's last unit, which begins with the imitated mark.
const MARK_POSITION: usize = 43 * 4096;

/// Returns the two values that were produced, decoded as [`values`] decodes them.
fn produced_values() -> [String; 2] {
    let segment = std::fs::read(Path::new(SAMPLE).join("t-0/00000000000000000000.log")).unwrap();
    assert_eq!(segment.len(), MARK_POSITION + 4096);
    let mark = &segment[MARK_POSITION..][..36];
    assert!(mark.starts_with(b"RINGLOGW"));
    let second = [&[b'b'; 75_985][..], mark, &[b'b'; 4059]].concat();
    let second = String::from_utf8_lossy(&second).into_owned();
    ["a".repeat(100_000), second]
}

#[test]
fn recovery_keeps_the_records_around_an_imitated_write_mark() {
    let data = copy_of(Path::new(SAMPLE));
    for ending in [Signal::SIGKILL, Signal::SIGTERM, Signal::SIGKILL] {
        let mut broker = BrokerProcess::start(data.path(), &[]);
        let wire = &mut broker.connect();
        let topic = topic(wire, "t", 1);
        let found = values(wire, &topic, 0);
        assert_eq!(found.len(), 2, "the number of records");
        assert!(found == produced_values(), "the values have changed");
        broker.signal(ending);
        assert_eq!(broker.wait().success(), ending == Signal::SIGTERM);
    }
}

#[test]
fn log_verify_does_not_believe_an_imitated_write_mark() {
    let data = copy_of(Path::new(SAMPLE));
    let ran = log("verify", &["--deep"], data.path());
    assert_eq!(ran.code, Some(0), "{}", ran.stdout);
    assert!(ran.stdout.contains(" problems: 0 "), "{}", ran.stdout);
    assert!(!ran.stdout.contains("recycled file"), "{}", ran.stdout);
}

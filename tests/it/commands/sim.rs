//! `ringlog sim`, as its users run it.

use std::process::Stdio;

use crate::program::ringlog;

/// `ringlog sim ... | head` ends as any command does, and blames no seed.
#[test]
fn an_output_that_nobody_reads_is_no_failure_of_the_broker() {
    let (reading, writing) = std::io::pipe().unwrap();
    drop(reading);
    let output = ringlog()
        .args(["sim", "--seed", "1", "--steps", "10"])
        .stdout(writing)
        .stderr(Stdio::piped())
        .output()
        .expect("the binary can be run");
    let told = String::from_utf8_lossy(&output.stderr);
    assert_eq!((output.status.code(), &*told), (Some(0), ""));
}

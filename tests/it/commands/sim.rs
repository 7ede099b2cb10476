//! `ringlog sim`, as its users run it.

use std::process::{Command, Stdio};

/// `ringlog sim ... | head` ends as any command does, and blames no seed.
#[test]
fn an_output_that_nobody_reads_is_no_failure_of_the_broker() {
    let (reading, writing) = std::io::pipe().unwrap();
    drop(reading);
    let output = Command::new(env!("CARGO_BIN_EXE_ringlog"))
        .args(["sim", "--seed", "1", "--steps", "10"])
        .stdout(writing)
        .stderr(Stdio::piped())
        .output()
        .expect("the binary can be run");
    let told = String::from_utf8_lossy(&output.stderr);
    assert_eq!((output.status.code(), &*told), (Some(0), ""));
}

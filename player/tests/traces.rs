//! The player against the same simulation on the system's allocator.

use std::process::{Command, Output};

use ringlog::sim::{SeedOptions, run_seed};

fn player(arguments: &[&str]) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_player"));
    command.args(arguments).output().expect("it can be run")
}

#[test]
fn a_seed_has_the_trace_that_it_has_elsewhere() {
    for seed in 0..3 {
        let expected = run_seed(&SeedOptions::new(seed));
        let output = player(&["sim", "--seed", &seed.to_string(), "--no-shrink"]);
        let told = String::from_utf8_lossy(&output.stdout);
        assert!(output.status.success(), "{output:?}");
        assert!(told.starts_with(&expected.tally.to_string()), "{told}");
        let hash = format!("trace hash {:016x}\n", expected.trace_hash);
        assert!(told.ends_with(&hash), "{told}");
    }
}

#[test]
fn it_is_no_broker() {
    let output = player(&["start", "--help"]);
    assert_eq!(output.status.code(), Some(2));
    assert!(String::from_utf8_lossy(&output.stderr).contains("player sim --seed N"));
}

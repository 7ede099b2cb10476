//! Runs the `ringlog` program.

use std::process::{Command, Output};

use serde_json::Value;

use crate::broker::TestBroker;

/// Returns a command for the program under test, without arguments.
pub(crate) fn ringlog() -> Command {
    super::watchdog::watch();
    Command::new(env!("CARGO_BIN_EXE_ringlog"))
}

/// The exit code and the output of a command.
pub(crate) struct Ran {
    pub(crate) code: Option<i32>,
    pub(crate) stdout: String,
    pub(crate) stderr: String,
}

impl From<Output> for Ran {
    fn from(output: Output) -> Ran {
        Ran {
            code: output.status.code(),
            stdout: String::from_utf8(output.stdout).unwrap(),
            stderr: String::from_utf8(output.stderr).unwrap(),
        }
    }
}

impl Ran {
    pub(crate) fn done(self) -> String {
        assert_eq!(self.code, Some(0), "{}", self.stderr);
        self.stdout
    }

    pub(crate) fn objects(&self) -> Vec<Value> {
        let lines = self.stdout.lines();
        lines.map(|it| serde_json::from_str(it).unwrap()).collect()
    }

    pub(crate) fn failed(&self, message: &str) {
        assert_eq!(self.code, Some(1), "{}", self.stderr);
        assert!(self.stderr.contains(message), "{}", self.stderr);
    }
}

/// Runs `ringlog` with the arguments in `line`, which are separated by spaces.
pub(crate) fn run_against(broker: &TestBroker, line: &str) -> Ran {
    let output = ringlog()
        .args(line.split(' '))
        .args(["--bootstrap-server", &broker.address().to_string()])
        .output()
        .expect("the binary can be run");
    output.into()
}

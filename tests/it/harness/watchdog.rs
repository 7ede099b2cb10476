//! Ends the run if a test hangs. Many tests wait for a process without a deadline of their own.

use std::cell::OnceCell;
use std::io::Write;
use std::process::Command;
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::time::Duration;

/// Ten times as long as the slowest test.
const TEST_TIME_MAX: Duration = Duration::from_mins(10);

thread_local! {
    /// Dropped when the test's thread ends.
    static RUNNING: OnceCell<Sender<()>> = const { OnceCell::new() };
}

/// Starts to watch the calling test, unless it is watched already.
pub(crate) fn watch() {
    let thread = std::thread::current();
    // Without parallelism, all tests run on the main thread.
    let Some(name) = thread.name().filter(|it| *it != "main") else {
        return;
    };
    RUNNING.with(|running| {
        running.get_or_init(|| start(name.to_owned()));
    });
}

fn start(name: String) -> Sender<()> {
    let (sender, receiver) = mpsc::channel();
    std::thread::spawn(move || {
        if receiver.recv_timeout(TEST_TIME_MAX) == Err(RecvTimeoutError::Timeout) {
            // `eprintln!` would be captured, and never shown.
            let _ = writeln!(
                std::io::stderr(),
                "test {name} ... FAILED: it hangs beside these:"
            );
            let _ = Command::new("ps")
                .args(["-o", "pid,etimes,stat,wchan,args", "--ppid"])
                .arg(std::process::id().to_string())
                .status();
            std::process::exit(101);
        }
    });
    sender
}

//! Asks for confirmation on the terminal.

use std::io::Write;
use std::os::fd::AsFd;

use anyhow::{Result, bail};
use nix::poll::{PollFd, PollFlags, poll};

use super::log_output::LogOutput;
use super::signals::FirstSignal;

/// How often the prompt checks for a signal.
const PROMPT_POLL_MS: u16 = 100;

/// Returns an error unless the user answers yes.
pub fn ask_to_proceed(signal: &FirstSignal) -> Result<()> {
    let _ = LogOutput.write_all(b"Proceed? [y/N] ");
    wait_for_input(signal)?;
    let mut response = [0; 16];
    let size = nix::unistd::read(std::io::stdin(), &mut response).unwrap_or(0);
    match response[..size]
        .trim_ascii()
        .to_ascii_lowercase()
        .as_slice()
    {
        b"y" | b"yes" => Ok(()),
        _ => bail!("not confirmed, so nothing was changed; answer y or pass --yes"),
    }
}

/// Waits until standard input can be read, and fails after a signal. A blocking read would outlast
/// Ctrl-C, because the signal handler only sets a flag.
pub(super) fn wait_for_input(signal: &FirstSignal) -> Result<()> {
    let stdin = std::io::stdin();
    loop {
        if let Some(stopped) = signal.stopped("nothing was changed".to_owned()) {
            return Err(stopped.into());
        }
        match poll(
            &mut [PollFd::new(stdin.as_fd(), PollFlags::POLLIN)],
            PROMPT_POLL_MS,
        ) {
            Ok(0) | Err(nix::errno::Errno::EINTR) => {}
            _ => return Ok(()),
        }
    }
}

//! Reads a password from a file, standard input or the terminal.

use std::fs::File;
use std::io::{IsTerminal, Read, Write};
use std::mem::MaybeUninit;
use std::path::Path;

use anyhow::{Context, Result, anyhow, bail, ensure};
use nix::errno::Errno;
use nix::libc;
use ringlog_config::decode_properties;

use super::log_output::LogOutput;
use super::prompt::wait_for_input;
use super::signals::FirstSignal;

/// The limit for a password's file or line, in bytes. It is also the kernel's limit for a line on a
/// terminal.
const SIZE_MAX: usize = 4096;

/// Reads the password from `file`, or from standard input if that is `None` or `-`. Returns `None`
/// if the input is a terminal, which needs [`ask`].
pub fn read(file: Option<&Path>) -> Result<Option<String>> {
    let stdin = std::io::stdin();
    let password = match file.filter(|path| *path != Path::new("-")) {
        Some(path) => (File::open(path)
            .map_err(anyhow::Error::from)
            .and_then(parse))
        .with_context(|| format!("cannot read a password from {}", path.display())),
        None if stdin.is_terminal() => return Ok(None),
        None => parse(stdin).context("cannot read a password from standard input"),
    };
    password.map(Some)
}

/// Accepts one line in any encoding that properties files may have.
fn parse(input: impl Read) -> Result<String> {
    let mut bytes = Vec::new();
    input.take(SIZE_MAX as u64 + 1).read_to_end(&mut bytes)?;
    ensure!(
        bytes.len() <= SIZE_MAX,
        "the input is larger than {SIZE_MAX} bytes; supply only the password"
    );
    let text = decode_properties(&bytes).map_err(|reason| anyhow!(reason))?;
    let lines = text.split(['\r', '\n']);
    let mut lines = lines.filter(|line| !line.trim().is_empty());
    let (Some(password), second) = (lines.next(), lines.next()) else {
        bail!("the input is empty; supply the password as one line");
    };
    ensure!(
        second.is_none(),
        "the input has several lines; supply only the password"
    );
    ensure!(
        password.trim() == password,
        "the password begins or ends with white space; remove it, or type the password at the \
         prompt"
    );
    Ok(password.to_owned())
}

/// Asks for a new password twice, without echo.
pub fn ask(signal: &FirstSignal) -> Result<String> {
    let _hidden = HiddenInput::start().context("cannot turn off the terminal's echo")?;
    let password = ask_once("New password: ", signal)?;
    ensure!(
        !password.is_empty(),
        "the password is empty, so nothing was changed"
    );
    ensure!(
        password == ask_once("Repeat the password: ", signal)?,
        "the passwords differ, so nothing was changed"
    );
    Ok(password)
}

fn ask_once(prompt: &str, signal: &FirstSignal) -> Result<String> {
    let _ = LogOutput.write_all(prompt.as_bytes());
    let waited = wait_for_input(signal);
    let _ = LogOutput.write_all(b"\n");
    waited?;
    let mut line = [0; SIZE_MAX];
    let size =
        nix::unistd::read(std::io::stdin(), &mut line).context("cannot read the terminal")?;
    let line = str::from_utf8(&line[..size])
        .map_err(|_| anyhow!("the password is not valid UTF-8; check the terminal's encoding"))?;
    Ok(line.trim_end_matches(['\r', '\n']).to_owned())
}

/// Keeps the terminal on standard input from echoing until it is dropped.
struct HiddenInput {
    original: libc::termios,
}

impl HiddenInput {
    fn start() -> nix::Result<HiddenInput> {
        let mut original = MaybeUninit::uninit();
        // SAFETY: `tcgetattr` initialises the structure if it succeeds.
        let original = unsafe {
            Errno::result(libc::tcgetattr(libc::STDIN_FILENO, original.as_mut_ptr()))?;
            original.assume_init()
        };
        let mut hidden = original;
        hidden.c_lflag = (hidden.c_lflag | libc::ICANON) & !(libc::ECHO | libc::ECHONL);
        set_terminal(&hidden)?;
        Ok(HiddenInput { original })
    }
}

impl Drop for HiddenInput {
    fn drop(&mut self) {
        // The terminal may have hung up.
        let _ = set_terminal(&self.original);
    }
}

/// Also discards unread input, so that part of a password cannot reach the shell.
fn set_terminal(settings: &libc::termios) -> nix::Result<()> {
    // SAFETY: `tcsetattr` only reads the structure.
    let result = unsafe { libc::tcsetattr(libc::STDIN_FILENO, libc::TCSAFLUSH, settings) };
    Errno::result(result).map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn line_ends_and_encodings_are_not_part_of_the_password() {
        let utf16 = "\u{feff}p ä=#\\s\r\n".encode_utf16();
        let utf16: Vec<u8> = utf16.flat_map(u16::to_le_bytes).collect();
        let texts = ["p ä=#\\s", "p ä=#\\s\n\n", "\u{feff}p ä=#\\s\r\n"];
        for input in texts.map(str::as_bytes).into_iter().chain([&utf16[..]]) {
            assert_eq!(parse(input).unwrap(), "p ä=#\\s");
        }
    }

    #[test]
    fn ambiguous_input_is_rejected_without_quoting_it() {
        let long = "hunter2".repeat(SIZE_MAX);
        for (input, expected) in [
            ("\r\n", "empty"),
            ("alice\nhunter2\n", "several lines"),
            ("hunter2 \r\n", "white space"),
            (&long, "larger than"),
        ] {
            let error = parse(input.as_bytes()).unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
            assert!(!error.contains("hunter2"), "{error}");
        }
    }
}

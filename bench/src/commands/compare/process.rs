//! Child processes that cannot outlive the comparison.

use std::fs::{self, File};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use nix::libc;
use nix::sys::signal::{Signal, kill};
use nix::unistd::{AccessFlags, Pid, access, getpid, getppid};

use crate::base::interrupt::Interrupt;

const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// How long a process gets to end after SIGTERM. A run deletes its topic in that time.
const STOP_TIME_MAX: Duration = Duration::from_secs(40);
/// How much of a failed process's output an error message quotes.
const QUOTED_LINE_COUNT: usize = 3;
const QUOTED_LINE_LENGTH: usize = 400;

/// A child whose output goes to files. Dropping it kills the process, and so does the end of the
/// thread that started it.
pub(super) struct Process {
    child: Child,
    stdout: PathBuf,
    stderr: PathBuf,
}

impl Process {
    /// Starts `command`, with its output in `stdout` and `stderr` in `directory`.
    pub(super) fn spawn(mut command: Command, directory: &Path) -> Result<Process> {
        let (stdout, stderr) = (directory.join("stdout"), directory.join("stderr"));
        let create = |path: &Path| {
            File::create(path).with_context(|| format!("cannot create {}", path.display()))
        };
        command.stdout(create(&stdout)?).stderr(create(&stderr)?);
        // In its own process group, the child gets Ctrl-C only through this process.
        command.stdin(Stdio::null()).process_group(0);
        let parent = getpid();
        let die_with_parent = move || {
            nix::sys::prctl::set_pdeathsig(Signal::SIGKILL)?;
            let is_orphan = getppid() != parent;
            (!is_orphan).then_some(()).ok_or(nix::Error::ESRCH.into())
        };
        // SAFETY: the closure makes two system calls, and neither allocates nor locks.
        unsafe { command.pre_exec(die_with_parent) };
        let child = command.spawn();
        let program = command.get_program().display();
        Ok(Process {
            child: child.with_context(|| format!("cannot run {program}"))?,
            stdout,
            stderr,
        })
    }

    pub(super) fn id(&self) -> u32 {
        self.child.id()
    }

    pub(super) fn stdout(&self) -> String {
        read_text(&self.stdout)
    }

    pub(super) fn stderr(&self) -> String {
        read_text(&self.stderr)
    }

    /// Fails with the end of the process's output if it has ended.
    pub(super) fn check_running(&mut self) -> Result<()> {
        match self.child.try_wait()? {
            Some(status) => bail!("{}", self.failure(status)),
            None => Ok(()),
        }
    }

    /// Waits until the process has ended successfully.
    pub(super) fn finish(&mut self, time_max: Duration, interrupt: &Interrupt) -> Result<()> {
        let ended = wait_for(time_max, interrupt, || Ok(self.child.try_wait()?));
        let status = ended.inspect_err(|_| self.terminate())?;
        ensure!(status.success(), "{}", self.failure(status));
        Ok(())
    }

    /// Sends SIGTERM, and waits for a limited time until the process has ended.
    pub(super) fn terminate(&mut self) {
        if !matches!(self.child.try_wait(), Ok(None)) {
            return;
        }
        // A child that has not been waited for keeps its ID.
        let _ = kill(Pid::from_raw(self.id().cast_signed()), Signal::SIGTERM);
        let deadline = Instant::now() + STOP_TIME_MAX;
        while matches!(self.child.try_wait(), Ok(None)) && Instant::now() < deadline {
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    /// Quotes the first errors of a Java program, whose output ends in stack traces and advice, or
    /// else the last lines.
    fn failure(&self, status: ExitStatus) -> String {
        let (stdout, stderr) = (self.stdout(), self.stderr());
        let lines = stdout.lines().chain(stderr.lines());
        let lines: Vec<&str> = lines.filter(|line| !line.trim().is_empty()).collect();
        let is_error = |line: &&str| {
            let marks = ["[ERROR] ", "] ERROR ", "Exception: ", "Error: "];
            marks.iter().any(|mark| line.contains(mark))
        };
        let mut quoted: Vec<&str> = lines.iter().copied().filter(is_error).collect();
        if quoted.is_empty() {
            quoted = lines[lines.len().saturating_sub(QUOTED_LINE_COUNT)..].to_vec();
        }
        let shorten = |line: &&str| line.trim().chars().take(QUOTED_LINE_LENGTH).collect();
        let quoted: Vec<String> = quoted.iter().take(QUOTED_LINE_COUNT).map(shorten).collect();
        format!("it ended ({status}): {}", quoted.join("; "))
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // A broker's data is deleted next, so it needs no clean shutdown.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

fn read_text(path: &Path) -> String {
    String::from_utf8_lossy(&fs::read(path).unwrap_or_default()).into_owned()
}

/// Calls `poll` until it returns a value. Fails after `time_max` and on Ctrl-C.
pub(super) fn wait_for<T>(
    time_max: Duration,
    interrupt: &Interrupt,
    mut poll: impl FnMut() -> Result<Option<T>>,
) -> Result<T> {
    let deadline = Instant::now() + time_max;
    loop {
        ensure!(!interrupt.is_set(), "interrupted");
        if let Some(value) = poll()? {
            return Ok(value);
        }
        let seconds = time_max.as_secs();
        ensure!(Instant::now() < deadline, "timed out after {seconds} s");
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// Sleeps for `duration`. Fails on Ctrl-C.
pub(super) fn pause(duration: Duration, interrupt: &Interrupt) -> Result<()> {
    let end = Instant::now() + duration;
    let is_over = || Ok((Instant::now() >= end).then_some(()));
    wait_for(duration + STOP_TIME_MAX, interrupt, is_over)
}

/// Returns the absolute path of the first program of this name in `first` or on PATH.
pub(super) fn find_program(name: &Path, first: Option<PathBuf>) -> Option<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let directories = first.into_iter().chain(std::env::split_paths(&path));
    let mut candidates = directories.map(|directory| directory.join(name));
    let found = candidates.find(|it| it.is_file() && access(it, AccessFlags::X_OK).is_ok())?;
    std::path::absolute(found).ok()
}

/// Returns the sum of the processes' CPU times, or `None` if there is none or one has ended.
pub(super) fn total_cpu_time(process_ids: &[u32]) -> Option<Duration> {
    let times = process_ids.iter().map(|id| cpu_time(*id));
    times.reduce(|sum, time| Some(sum? + time?))?
}

/// Returns the CPU time of a process. The ticks in `/proc` are too coarse for an idle broker.
pub(super) fn cpu_time(process_id: u32) -> Option<Duration> {
    let mut clock = 0;
    let mut time = libc::timespec {
        tv_sec: 0,
        tv_nsec: 0,
    };
    // SAFETY: each call writes only to the local variable that it is given.
    let is_read = unsafe {
        libc::clock_getcpuclockid(process_id.cast_signed(), &raw mut clock) == 0
            && libc::clock_gettime(clock, &raw mut time) == 0
    };
    is_read.then(|| Duration::new(time.tv_sec as u64, time.tv_nsec as u32))
}

//! A broker as a process: the `ringlog` binary.

use std::io::{BufRead, BufReader, Read};
use std::net::SocketAddr;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, ChildStdout, Command, ExitStatus, Stdio};

use nix::libc;
use nix::sys::signal::{Signal, kill};
use nix::unistd::{Pid, SysconfVar, sysconf};

use crate::broker::settings;
use crate::eventually;
use crate::program::ringlog;
use crate::wire::Wire;

/// The limit that a broker may raise its own to.
const HARD_DESCRIPTORS_MAX: u64 = 4096;

/// A running broker process; killed when dropped.
pub(crate) struct BrokerProcess {
    child: Child,
    address: SocketAddr,
    /// Open as long as the process may write.
    stdout: BufReader<ChildStdout>,
}

/// How a process ended that should not have started.
#[derive(Debug)]
pub(crate) struct Failed {
    pub(crate) code: Option<i32>,
    pub(crate) stderr: String,
}

impl Failed {
    /// It failed with one sentence, and that says all of `told`.
    pub(crate) fn check(&self, told: &[&str]) {
        let Failed { code, stderr } = self;
        assert_eq!(*code, Some(1), "{stderr}");
        let lines: Vec<&str> = stderr.lines().collect();
        assert_eq!(lines.len(), 1, "not one sentence: {stderr}");
        for told in told {
            assert!(stderr.contains(told), "nothing about {told:?}: {stderr}");
        }
    }
}

pub(crate) fn command(directory: &Path, more: &[&str]) -> Command {
    let mut command = ringlog();
    command.arg("start").stdin(Stdio::null());
    for setting in settings(directory, more) {
        command.arg("-o").arg(setting);
    }
    command
}

impl BrokerProcess {
    /// Starts one and waits for its banner.
    pub(crate) fn start(directory: &Path, more: &[&str]) -> BrokerProcess {
        BrokerProcess::start_with(directory, more, "error", Stdio::inherit())
    }

    /// As [`BrokerProcess::start`]; what it says of errors goes to a file.
    pub(crate) fn start_logged(directory: &Path, more: &[&str], log: &Path) -> BrokerProcess {
        let log = std::fs::File::create(log).unwrap();
        BrokerProcess::start_with(directory, more, "error", Stdio::from(log))
    }

    /// Starts a broker and runs `before` in the child process just before the binary.
    pub(crate) fn start_after(
        directory: &Path,
        more: &[&str],
        before: impl FnMut() -> std::io::Result<()> + Send + Sync + 'static,
    ) -> BrokerProcess {
        let mut command = command(directory, more);
        // SAFETY: the tests make only plain system calls there.
        unsafe { command.pre_exec(before) };
        BrokerProcess::spawn(command, "error", Stdio::inherit())
    }

    /// Starts one by another program with its arguments, which becomes it.
    pub(crate) fn start_by(program: &[&str], directory: &Path) -> BrokerProcess {
        let ringlog = command(directory, &[]);
        let mut command = Command::new(program[0]);
        command
            .args(&program[1..])
            .arg(ringlog.get_program())
            .args(ringlog.get_args())
            .stdin(Stdio::null());
        BrokerProcess::spawn(command, "error", Stdio::inherit())
    }

    /// Starts one that says `level` of what it does, on its standard error.
    pub(crate) fn start_with(
        directory: &Path,
        more: &[&str],
        level: &str,
        stderr: Stdio,
    ) -> BrokerProcess {
        BrokerProcess::spawn(command(directory, more), level, stderr)
    }

    pub(crate) fn spawn(mut command: Command, level: &str, stderr: Stdio) -> BrokerProcess {
        let mut child = command
            .env("RINGLOG_LOG", level)
            .env("NO_COLOR", "1")
            .stderr(stderr)
            .stdout(Stdio::piped())
            .spawn()
            .expect("the binary can be run");
        let mut stdout = BufReader::new(child.stdout.take().expect("it is piped"));
        let mut banner = String::new();
        stdout.read_line(&mut banner).unwrap();
        let address = banner.trim().rsplit(' ').next().unwrap_or_default();
        let address = address
            .parse()
            .unwrap_or_else(|_| panic!("no address in the banner: {banner:?}"));
        BrokerProcess {
            child,
            address,
            stdout,
        }
    }

    pub(crate) fn address(&self) -> SocketAddr {
        self.address
    }

    /// Reads the banner up to the line that contains `text`, and returns that line.
    pub(crate) fn banner_line(&mut self, text: &str) -> String {
        let mut lines = (&mut self.stdout).lines().map(Result::unwrap);
        lines.find(|it| it.contains(text)).expect(text)
    }

    pub(crate) fn pid(&self) -> u32 {
        self.child.id()
    }

    pub(crate) fn connect(&self) -> Wire {
        Wire::connect(self.address)
    }

    pub(crate) fn signal(&self, signal: Signal) {
        let pid = Pid::from_raw(i32::try_from(self.child.id()).unwrap());
        kill(pid, signal).expect("it is our child");
    }

    /// Waits for its end.
    pub(crate) fn wait(&mut self) -> ExitStatus {
        let child = &mut self.child;
        eventually("the process ends", || child.try_wait().unwrap())
    }

    /// kill -9, and its end.
    pub(crate) fn kill(&mut self) {
        self.signal(Signal::SIGKILL);
        self.wait();
    }

    pub(crate) fn is_running(&mut self) -> bool {
        self.child.try_wait().unwrap().is_none()
    }

    /// Descriptors that it has open.
    pub(crate) fn descriptor_count(&self) -> u64 {
        let open = std::fs::read_dir(format!("/proc/{}/fd", self.child.id())).unwrap();
        open.count() as u64
    }

    /// Sets how many descriptors it may have, from now on.
    pub(crate) fn limit_descriptors(&self, count: u64) {
        self.limit(libc::RLIMIT_NOFILE, count, HARD_DESCRIPTORS_MAX);
    }

    /// Sets how large its files may become, in bytes, from now on.
    pub(crate) fn limit_file_size(&self, size: u64) {
        self.limit(libc::RLIMIT_FSIZE, size, libc::RLIM_INFINITY);
    }

    fn limit(&self, resource: libc::__rlimit_resource_t, soft: u64, hard: u64) {
        let limit = libc::rlimit {
            rlim_cur: soft,
            rlim_max: hard,
        };
        let pid = i32::try_from(self.child.id()).unwrap();
        // SAFETY: the new limit is read, the old one is not asked for.
        let done = unsafe { libc::prlimit(pid, resource, &limit, std::ptr::null_mut()) };
        assert_eq!(done, 0, "{}", std::io::Error::last_os_error());
    }

    /// The most memory that it ever had resident, bytes.
    pub(crate) fn peak_resident_size(&self) -> usize {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.child.id())).unwrap();
        let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:"));
        let peak = peak.and_then(|peak| peak.trim().strip_suffix(" kB"));
        peak.expect("a size in kB").parse::<usize>().unwrap() << 10
    }

    /// Memory that it has resident, bytes.
    pub(crate) fn resident_size(&self) -> usize {
        let statm = std::fs::read_to_string(format!("/proc/{}/statm", self.child.id())).unwrap();
        let pages: usize = statm.split(' ').nth(1).unwrap().parse().unwrap();
        pages * sysconf(SysconfVar::PAGE_SIZE).unwrap().unwrap() as usize
    }
}

impl Drop for BrokerProcess {
    fn drop(&mut self) {
        // It may have ended.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Runs a broker that must not start; `before` runs in the child just before the binary.
pub(crate) fn start_in_vain(
    directory: &Path,
    more: &[&str],
    before: impl FnMut() -> std::io::Result<()> + Send + Sync + 'static,
) -> Failed {
    let mut command = command(directory, more);
    command
        .env("RINGLOG_LOG", "off")
        .stdout(Stdio::null())
        .stderr(Stdio::piped());
    // SAFETY: what the tests run there are single system calls.
    unsafe { command.pre_exec(before) };
    let mut child = command.spawn().expect("the binary can be run");
    let ended = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
        eventually("the start fails", || child.try_wait().unwrap())
    }));
    let Ok(status) = ended else {
        let _ = child.kill();
        let _ = child.wait();
        panic!("the broker started");
    };
    let mut stderr = String::new();
    let mut pipe = child.stderr.take().expect("it is piped");
    pipe.read_to_string(&mut stderr).unwrap();
    Failed {
        code: status.code(),
        stderr,
    }
}

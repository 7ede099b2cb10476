//! The processes of a local cluster.

use std::ffi::OsString;
use std::fs::{File, OpenOptions};
use std::io::{Read, Seek, SeekFrom};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use nix::sys::signal::{Signal, kill};
use nix::unistd::{Pid, getpid, getppid};

use super::local_files::{LocalOptions, NodeFiles};

pub const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Covers an election and the recovery of the logs.
const START_TIME_MAX: Duration = Duration::from_secs(300);

/// Covers a controlled shutdown and the final flush. After it, a node is killed.
const STOP_TIME_MAX: Duration = Duration::from_secs(60);

/// How much of the end of a node's log is searched.
const LOG_TAIL_SIZE: u64 = 1 << 20;

/// Nodes that run as child processes of this program. Dropping it stops them, and so does the end
/// of the thread that started them.
///
/// The program must act as `ringlog` when it is run under [`LocalCluster::PROGRAM_NAME`].
pub struct LocalCluster {
    pub cluster_id: String,
    pub nodes: Vec<LocalNode>,
    /// The client properties file of a secure cluster.
    pub client_file: Option<PathBuf>,
}

pub struct LocalNode {
    pub files: NodeFiles,
    child: Child,
    has_ended: bool,
    /// The size of the log file before this process started.
    log_start: u64,
}

impl LocalCluster {
    /// The first argument of the child processes.
    pub const PROGRAM_NAME: &str = "ringlog";

    /// Sets up and formats what is missing, starts every node, and waits until all are ready.
    pub fn start(options: &LocalOptions, is_cancelled: impl Fn() -> bool) -> Result<LocalCluster> {
        let (cluster_id, nodes) = options.open()?;
        let credentials = options.credentials_file(&nodes);
        // This also fails if a node of this directory is still running.
        (nodes.iter()).try_for_each(|node| format(node, &cluster_id, credentials.as_deref()))?;
        options.store_overrides(&nodes)?;
        let mut cluster = LocalCluster {
            cluster_id,
            nodes: Vec::new(),
            client_file: options.client_file(&nodes),
        };
        for files in nodes {
            cluster.nodes.push(LocalNode::spawn(files)?);
        }
        let deadline = Instant::now() + START_TIME_MAX;
        while let Some(node) = cluster.first_unready()? {
            if is_cancelled() || Instant::now() > deadline {
                let (node_id, log) = (node.node_id, node.log.display());
                bail!("node {node_id} did not become ready; see {log}");
            }
            std::thread::sleep(POLL_INTERVAL);
        }
        Ok(cluster)
    }

    /// Fails if a node has ended.
    fn first_unready(&mut self) -> Result<Option<&NodeFiles>> {
        for node in &mut self.nodes {
            if let Some(status) = node.take_exit()? {
                let text = node.log_text();
                let cause = text.lines().next_back().unwrap_or_default();
                let cause = cause.trim_start_matches("ringlog: ");
                let (node_id, log) = (node.files.node_id, node.files.log.display());
                bail!("node {node_id} did not start ({status}): {cause} (see {log})");
            }
        }
        let unready = self.nodes.iter().find(|node| !node.is_ready());
        Ok(unready.map(|node| &node.files))
    }

    /// Returns the nodes' client addresses, separated by commas.
    pub fn bootstrap_servers(&self) -> String {
        let addresses = self.nodes.iter().map(|node| node.files.address.as_str());
        addresses.collect::<Vec<_>>().join(",")
    }

    /// Returns the URLs of the nodes' metrics listeners.
    pub fn metrics_urls(&self) -> Vec<String> {
        self.nodes
            .iter()
            .filter_map(LocalNode::metrics_url)
            .collect()
    }

    /// Returns the IDs of the processes that are not known to have ended.
    pub fn process_ids(&self) -> Vec<u32> {
        let running = self.nodes.iter().filter(|node| !node.has_ended);
        running.map(LocalNode::process_id).collect()
    }

    /// Stops the nodes and waits for them. Fails if one of them does not stop cleanly.
    pub fn stop(&mut self) -> Result<()> {
        let signal_all = |cluster: &LocalCluster, signal| {
            for id in cluster.process_ids() {
                // A child that has not been waited for keeps its ID.
                let _ = kill(Pid::from_raw(id.cast_signed()), signal);
            }
        };
        signal_all(self, Signal::SIGTERM);
        signal_all(self, Signal::SIGCONT);
        let deadline = Instant::now() + STOP_TIME_MAX;
        let mut failure = None;
        while !self.process_ids().is_empty() {
            if Instant::now() > deadline {
                signal_all(self, Signal::SIGKILL);
            }
            std::thread::sleep(POLL_INTERVAL);
            for node in &mut self.nodes {
                if let Some(status) = node.take_exit()?.filter(|it| !it.success()) {
                    let (node_id, log) = (node.files.node_id, node.files.log.display());
                    let text = format!("node {node_id} did not stop cleanly ({status}); see {log}");
                    failure = failure.or(Some(text));
                }
            }
        }
        failure.map_or(Ok(()), |text| bail!(text))
    }
}

impl Drop for LocalCluster {
    fn drop(&mut self) {
        // The caller is already reporting another error.
        let _ = self.stop();
    }
}

/// Returns a command that runs this program as `ringlog`, with a node's file.
fn ringlog(subcommand: &str, files: &NodeFiles) -> Result<Command> {
    let program = std::env::current_exe().context("cannot find this program's executable")?;
    let mut command = Command::new(program);
    command.arg0(LocalCluster::PROGRAM_NAME);
    command.args([subcommand, "-c"]).arg(&files.properties);
    command.env_remove(crate::systemd::NOTIFY_SOCKET);
    // In its own process group, a node gets Ctrl-C only through its parent.
    command.stdin(Stdio::null()).process_group(0);
    Ok(command)
}

fn format(files: &NodeFiles, cluster_id: &str, credentials: Option<&Path>) -> Result<()> {
    let mut command = ringlog("format", files)?;
    command.args(["--cluster-id", cluster_id]);
    if let Some(file) = credentials {
        let mut argument = OsString::from("--add-scram=@");
        argument.push(file);
        command.arg(argument);
    }
    let output = command.env("RINGLOG_LOG", "off").output();
    let output = output.context("cannot run `ringlog format`")?;
    if !output.status.success() {
        let text = String::from_utf8_lossy(&output.stderr);
        let cause = text.trim().trim_start_matches("ringlog: ");
        bail!("node {}: {cause}", files.node_id);
    }
    Ok(())
}

impl LocalNode {
    fn spawn(files: NodeFiles) -> Result<LocalNode> {
        let log = OpenOptions::new()
            .create(true)
            .append(true)
            .open(&files.log);
        let log = log.with_context(|| format!("cannot open {}", files.log.display()))?;
        let log_start = log.metadata()?.len();
        let mut command = ringlog("start", &files)?;
        command.stdout(log.try_clone()?).stderr(log);
        let parent = getpid();
        let end_with_parent = move || {
            nix::sys::prctl::set_pdeathsig(Signal::SIGTERM)?;
            if getppid() == parent {
                Ok(())
            } else {
                Err(nix::errno::Errno::ESRCH.into())
            }
        };
        // SAFETY: the closure makes two system calls, and neither allocates nor locks.
        unsafe { command.pre_exec(end_with_parent) };
        let child = command.spawn();
        Ok(LocalNode {
            child: child.with_context(|| format!("cannot start node {}", files.node_id))?,
            files,
            has_ended: false,
            log_start,
        })
    }

    pub fn process_id(&self) -> u32 {
        self.child.id()
    }

    /// Returns the exit status once, after the process has ended.
    pub fn take_exit(&mut self) -> Result<Option<ExitStatus>> {
        if self.has_ended {
            return Ok(None);
        }
        let status = self.child.try_wait()?;
        self.has_ended = status.is_some();
        Ok(status)
    }

    fn is_ready(&self) -> bool {
        let is_banner = |line: &str| line.starts_with("Ringlog ") && line.contains(" listens on ");
        self.log_text().lines().any(is_banner)
    }

    pub fn metrics_url(&self) -> Option<String> {
        let text = self.log_text();
        let (_, rest) = text.split_once("\n  metrics at ")?;
        Some(rest.split_once(',')?.0.to_owned())
    }

    /// Returns the end of what this process has logged, or nothing if the file is unreadable.
    fn log_text(&self) -> String {
        let mut bytes = Vec::new();
        let _ = File::open(&self.files.log).and_then(|mut file| {
            let tail_start = file.metadata()?.len().saturating_sub(LOG_TAIL_SIZE);
            file.seek(SeekFrom::Start(self.log_start.max(tail_start)))?;
            file.take(LOG_TAIL_SIZE).read_to_end(&mut bytes)
        });
        String::from_utf8_lossy(&bytes).into_owned()
    }
}

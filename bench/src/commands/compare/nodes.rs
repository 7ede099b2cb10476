//! The processes of one started broker: a single node, or a cluster of combined nodes.

use std::fs::{self, File};
use std::net::{IpAddr, SocketAddr};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use nix::fcntl::{PosixFadviseAdvice, posix_fadvise};
use ringlog_node_cli::LocalCluster;

use super::brokers::merge;
use super::kafka::{self, Kafka};
use super::process::{Process, wait_for};
use super::setup::Setup;
use crate::base::interrupt::Interrupt;
use crate::environment::ports::free_addresses;
use crate::environment::relay::Relay;
use crate::measurement::counts;
use crate::options::ignored;

pub(super) const START_TIME_MAX: Duration = Duration::from_secs(180);
/// A node's log directory, relative to its working directory.
const DATA: &str = "data";
/// Any valid ID will do, because the clusters never meet.
const CLUSTER_ID: &str = "cmluZ2xvZy1iZW5jaC0wMQ";
/// Follows the version in the first line that Ringlog prints.
const BANNER_INFIX: &str = " listens on ";

#[derive(Clone)]
pub(super) enum Program {
    Ringlog(PathBuf),
    Kafka(Kafka),
}

/// Dropping it kills the nodes and removes their data.
pub(super) struct Nodes {
    program: Program,
    nodes: Vec<Node>,
    /// One for each node of [`Setup::Relayed`].
    pub(super) relays: Vec<Relay>,
}

struct Node {
    directory: PathBuf,
    address: String,
    settings: Vec<String>,
    process: Option<Process>,
}

impl Drop for Nodes {
    fn drop(&mut self) {
        // A program with the compiler's counters writes them only when it exits.
        if std::env::var_os("LLVM_PROFILE_FILE").is_some() {
            let _ = self.stop();
        }
        for node in &mut self.nodes {
            node.process = None;
            // The workspace removes whatever remains.
            let _ = fs::remove_dir_all(&node.directory);
        }
    }
}

impl Nodes {
    /// Formats and starts the nodes in subdirectories of `directory`. They serve clients on
    /// `host`, and their other listeners stay on loopback.
    pub(super) fn start(
        program: &Program,
        directory: &Path,
        host: IpAddr,
        setup: Setup,
        settings: &[String],
        interrupt: &Interrupt,
    ) -> Result<Nodes> {
        let addresses = free_addresses(3 * setup.node_count())?;
        let (clients, others) = addresses.split_at(setup.node_count());
        let (controllers, relayed) = others.split_at(setup.node_count());
        let mut started = Nodes {
            program: program.clone(),
            nodes: Vec::new(),
            relays: Vec::new(),
        };
        let has_quorum = started.is_kafka() || clients.len() > 1;
        for (index, address) in clients.iter().enumerate() {
            let address = SocketAddr::new(host, address.parse::<SocketAddr>()?.port());
            let mut node = Node {
                directory: directory.join(format!("node-{}", index + 1)),
                address: address.to_string(),
                settings: vec![format!("log.dirs={DATA}")],
                process: None,
            };
            fs::create_dir(&node.directory)?;
            let listeners = format!("{}://{address}", setup.listener());
            if has_quorum {
                let listeners = format!("{listeners},CONTROLLER://{}", controllers[index]);
                node.settings.push(format!("listeners={listeners}"));
                (node.settings).extend(quorum_settings(setup, index, controllers));
                if setup == Setup::Relayed {
                    let relay = Relay::start(&relayed[index])?;
                    let direct = Vec::from_iter(node.settings.iter().map(String::as_str));
                    node.settings = merge(&direct, &relay.broker_settings(&listeners));
                    started.relays.push(relay);
                }
                let mut format = started.spawn_format(&node, setup)?;
                let formatted = format.finish(START_TIME_MAX, interrupt);
                formatted.context("cannot format its log directory")?;
            } else {
                node.settings.push(format!("listeners={listeners}"));
            }
            node.settings.extend_from_slice(settings);
            // This follows `-o shards`, which would otherwise defeat the comparison.
            if let Some(count) = setup.compared_shards() {
                node.settings.push(format!("shards={count}"));
            }
            started.nodes.push(node);
        }
        started.launch()?;
        started.wait_until_ready(interrupt)?;
        Ok(started)
    }

    pub(super) fn is_kafka(&self) -> bool {
        matches!(self.program, Program::Kafka(_))
    }

    fn spawn_format(&self, node: &Node, setup: Setup) -> Result<Process> {
        let directory = &node.directory;
        fs::write(
            directory.join("server.properties"),
            node.settings.join("\n"),
        )?;
        let mut command = match &self.program {
            Program::Ringlog(program) => ringlog(program, directory),
            Program::Kafka(kafka) => kafka.command(directory, "kafka.tools.StorageTool")?,
        };
        command.args(["format", "--cluster-id", CLUSTER_ID]);
        command.args(["-c", "server.properties"]);
        if self.is_kafka() && setup.has_share_groups() {
            // Kafka 4.1 has them off by default.
            command.args(["--feature", "share.version=1"]);
        }
        Process::spawn(command, directory)
    }

    /// Starts the processes of the nodes that are down.
    pub(super) fn launch(&mut self) -> Result<()> {
        for node in self.nodes.iter_mut().filter(|it| it.process.is_none()) {
            let (mut command, first, option) = match &self.program {
                Program::Ringlog(program) => {
                    let first = "start -o metrics.listener=127.0.0.1:0";
                    (ringlog(program, &node.directory), first, "-o")
                }
                Program::Kafka(kafka) => {
                    let command = kafka.command(&node.directory, "kafka.Kafka")?;
                    (command, "server.properties", "--override")
                }
            };
            command.args(first.split(' '));
            command.args(node.settings.iter().flat_map(|it| [option, it]));
            node.process = Some(Process::spawn(command, &node.directory)?);
        }
        Ok(())
    }

    pub(super) fn wait_until_ready(&mut self, interrupt: &Interrupt) -> Result<()> {
        let mark = match self.program {
            Program::Ringlog(_) => BANNER_INFIX,
            Program::Kafka(_) => kafka::STARTED,
        };
        wait_for(START_TIME_MAX, interrupt, || {
            self.check_running()?;
            let is_ready = self.processes().all(|it| it.stdout().contains(mark));
            Ok(is_ready.then_some(()))
        })
    }

    /// Ends one node with SIGKILL.
    pub(super) fn kill(&mut self, index: usize) {
        self.nodes[index].process = None;
    }

    /// Stops all nodes cleanly.
    pub(super) fn stop(&mut self) -> Result<()> {
        for mut process in self.nodes.iter_mut().filter_map(|it| it.process.take()) {
            process.terminate();
            let has_ended = process.check_running().is_err();
            ensure!(has_ended, "a node did not stop after SIGTERM");
        }
        Ok(())
    }

    /// Fails if a node has ended by itself.
    pub(super) fn check_running(&mut self) -> Result<()> {
        let mut processes = self.nodes.iter_mut().flat_map(|it| &mut it.process);
        processes.try_for_each(Process::check_running)
    }

    fn processes(&self) -> impl Iterator<Item = &Process> {
        self.nodes.iter().flat_map(|it| &it.process)
    }

    pub(super) fn process_ids(&self) -> Vec<u32> {
        self.processes().map(Process::id).collect()
    }

    pub(super) fn bootstrap_servers(&self) -> String {
        Vec::from_iter(self.nodes.iter().map(|it| it.address.as_str())).join(",")
    }

    /// Returns warnings about the `settings` that have no effect.
    pub(super) fn ignored(&self, settings: &[String]) -> Vec<String> {
        match self.processes().next().filter(|_| self.is_kafka()) {
            Some(process) => kafka::ignored(settings, &process.stdout()),
            None => ignored::of_broker_settings(settings),
        }
    }

    /// Returns the name and version in Ringlog's banner.
    pub(super) fn ringlog_version(&self) -> String {
        let banner = self.processes().next().map(Process::stdout);
        let parts = banner.as_ref().and_then(|it| it.split_once(BANNER_INFIX));
        parts.unwrap_or_default().0.to_owned()
    }

    /// Returns the response of a Ringlog node to `GET /metrics`.
    pub(super) fn scrape(&self, index: usize) -> Result<String> {
        let banner = self.nodes[index].process.as_ref().map(Process::stdout);
        let url = banner
            .as_ref()
            .and_then(|it| it.split_once("metrics at http://"));
        let parts = url.and_then(|(_, rest)| rest.split_once('/'));
        let (address, _) = parts.context("the node has no plaintext metrics listener")?;
        counts::scrape(address)
    }

    /// Returns the partition directories of all nodes whose names start with `prefix`.
    pub(super) fn partitions(&self, prefix: &str) -> Result<Vec<PathBuf>> {
        let mut found = Vec::new();
        for data in self.nodes.iter().map(|it| it.directory.join(DATA)) {
            let entries = fs::read_dir(&data);
            let entries = entries.with_context(|| format!("cannot read {}", data.display()))?;
            let matches = |it: &fs::DirEntry| it.file_name().to_string_lossy().starts_with(prefix);
            found.extend(entries.flatten().filter(matches).map(|it| it.path()));
        }
        found.retain(|path| path.is_dir());
        Ok(found)
    }

    /// Evicts the files of these partitions from the page cache.
    pub(super) fn evict(&self, prefix: &str) -> Result<()> {
        nix::unistd::sync();
        for partition in self.partitions(prefix)? {
            // A running broker may remove a file at any time.
            let entries = fs::read_dir(partition)?.flatten();
            for file in entries.flat_map(|entry| File::open(entry.path())) {
                posix_fadvise(&file, 0, 0, PosixFadviseAdvice::POSIX_FADV_DONTNEED)?;
            }
        }
        Ok(())
    }
}

fn ringlog(program: &Path, directory: &Path) -> Command {
    let mut command = Command::new(program);
    command.arg0(LocalCluster::PROGRAM_NAME);
    command.current_dir(directory);
    command
}

fn quorum_settings(setup: Setup, index: usize, controllers: &[String]) -> Vec<String> {
    let voters = (1..).zip(controllers).map(|(id, at)| format!("{id}@{at}"));
    let (id, name) = (index + 1, setup.listener());
    let settings = format!(
        "process.roles=broker,controller node.id={id} controller.listener.names=CONTROLLER \
         controller.quorum.voters={} inter.broker.listener.name={name} \
         listener.security.protocol.map={name}:{name},CONTROLLER:PLAINTEXT",
        Vec::from_iter(voters).join(",")
    );
    settings.split(' ').map(str::to_owned).collect()
}

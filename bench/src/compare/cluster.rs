//! Three nodes of any Ringlog program, run by its `cluster local` command.

use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;

use anyhow::{Result, bail};
use ringlog::cli::LocalCluster;

use super::brokers::START_TIME_MAX;
use super::process::{Process, wait_for};
use crate::interrupt::Interrupt;

/// The parent process of the nodes. Dropping it stops them.
pub(super) struct Cluster(Process);

pub(super) struct Nodes {
    /// The bootstrap servers.
    pub(super) address: String,
    pub(super) process_ids: Vec<u32>,
}

impl Cluster {
    /// Starts the nodes in `directory`, and waits until they are ready.
    pub(super) fn start(
        program: &Path,
        directory: &Path,
        settings: &[String],
        interrupt: &Interrupt,
    ) -> Result<(Cluster, Nodes)> {
        let mut command = Command::new(program);
        command.arg0(LocalCluster::PROGRAM_NAME);
        command.args("cluster local --nodes 3 --port 0 --dir .".split(' '));
        command.args(settings.iter().flat_map(|it| ["-o", it]));
        command.current_dir(directory);
        let mut cluster = Cluster(Process::spawn(command, directory)?);
        let nodes = wait_for(START_TIME_MAX, interrupt, || {
            cluster.check_running()?;
            Ok(parse_summary(&cluster.0.stdout()))
        })?;
        Ok((cluster, nodes))
    }

    /// Fails if the parent or a node has ended.
    pub(super) fn check_running(&mut self) -> Result<()> {
        self.0.check_running()?;
        if let Some((node, _)) = self.0.stdout().split_once("; restart it with") {
            bail!("{}", node.lines().next_back().unwrap_or_default());
        }
        Ok(())
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        // If the parent were killed, its nodes would still write while their data is removed.
        self.0.terminate();
    }
}

/// Reads the output of `ringlog cluster local`. Returns `None` until it lists every node.
pub(super) fn parse_summary(output: &str) -> Option<Nodes> {
    let (summary, _) = output.split_once("\nCtrl-C")?;
    let after = |label| {
        summary
            .lines()
            .filter_map(move |it| Some(it.split_once(label)?.1))
    };
    let process_ids = after(": pid ").map(|it| it.split(',').next()?.parse().ok());
    Some(Nodes {
        address: after("bootstrap servers: ").next()?.to_owned(),
        process_ids: process_ids.collect::<Option<_>>()?,
    })
}

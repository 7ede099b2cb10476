//! One run of a workload on one broker.

use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};

use super::admin;
use super::brokers::{Broker, TOPIC_PREFIX};
use super::nodes::{Nodes, START_TIME_MAX};
use super::options::CompareArgs;
use super::process::{Process, pause, total_cpu_time, wait_for};
use super::shaped;
use super::validity::{COMPILER_PERCENT, CompilerMeter};
use super::workloads::{Load, Workload};
use crate::base::interrupt::Interrupt;
use crate::clients;
use crate::load::retention::FILL_TIME_MAX;

/// A run fails after this many times its length, plus the time to create and delete its topic.
const RUN_TIME_FACTOR: f64 = 50.0;
pub(super) const TOPIC_TIME_MAX: Duration = Duration::from_secs(180);

pub(super) struct Runner<'a> {
    pub(super) args: &'a CompareArgs,
    pub(super) interrupt: &'a Interrupt,
    pub(super) broker: &'a mut Broker,
    /// Holds the brokers' data and the client's output.
    pub(super) directory: &'a Path,
    pub(super) bytes_max: u64,
    pub(super) can_count_disk_bytes: bool,
    /// The length of a timed run. A run with a fixed amount of work derives the amount from it.
    pub(super) seconds: f64,
    /// Whether a fill precedes the run.
    pub(super) is_steady: bool,
}

impl Runner<'_> {
    /// Returns the run's JSON report.
    pub(super) fn run(&mut self, workload: &Workload) -> Result<Value> {
        if let Load::Scenario(scenario) = workload.load {
            return self.run_scenario(scenario, workload.options);
        }
        let Some(arguments) = workload.command(self.seconds) else {
            return Ok(json!({ "broker_cpu_percent": self.idle_cpu_percent()? }));
        };
        let mut command = self.command(&arguments);
        if workload.shape.is_some() {
            let copy = self.directory.join(shaped::COPY_NAME);
            command.arg("--shape").arg(copy);
        }
        if !matches!(workload.load, Load::Commits | Load::Compaction) {
            let process_ids = self.broker.process_ids().into_iter();
            command.args(process_ids.map(|id| format!("--broker-pid={id}")));
        }
        if let Some(file) = &self.args.secret_file
            && workload.runs_on_agents()
        {
            command.arg(format!("--agents={}", self.args.agents.join(",")));
            command.arg("--secret-file").arg(file);
        }
        if workload.has_disk_bytes() && self.broker.facts.is_started && self.can_count_disk_bytes {
            command.arg("--disk-bytes").arg(self.directory);
            command.arg(format!("--drain-seconds={}", self.args.drain_seconds));
        }
        if (workload.has_counts || workload.steady.is_some()) && self.broker.facts.is_started {
            command.arg("--broker-dir").arg(self.directory);
        }
        // `bench latency` cannot keep its topic. `bench replay` checks the ISR itself.
        let is_replicated = self.broker.setup.node_count() > 1
            && !matches!(workload.load, Load::Latency | Load::Replay);
        command.args(is_replicated.then_some("--keep"));
        let compiler = CompilerMeter::start(self.broker.process_ids());
        let mut report = self.finish(Process::spawn(command, self.directory)?)?;
        // The other runs measure the memory of a new process.
        if !workload.setup.is_new_for_each_run() {
            report[COMPILER_PERCENT] = json!(compiler.percent());
        }
        if matches!(workload.load, Load::Commits | Load::Compaction) {
            report["mode"] = json!(self.default_mode()?);
        }
        if is_replicated {
            // A smaller ISR would have made the run faster. A warm-up has no figures.
            let is_valid = workload.figures.is_empty() || admin::is_in_sync(&self.broker.address)?;
            ensure!(is_valid, "a replica is out of sync after the run");
            self.wait_until_in_sync()?;
            self.delete_topic(&report)?;
        }
        Ok(report)
    }

    /// Returns the mode of the topics that set none, which include the internal ones.
    fn default_mode(&self) -> Result<Option<&'static str>> {
        let properties = admin::properties(&self.broker.address);
        let name = format!("{TOPIC_PREFIX}-mode");
        let created = clients::create_topic(&properties, &name, 1, None)?;
        clients::delete_topic_after(Ok(created.mode_name()), &properties, &name)
    }

    /// Returns the command that runs `bench` with these arguments against the broker.
    fn command(&self, arguments: &str) -> Command {
        // This path stays valid if a new build replaces the program during the comparison.
        let mut command = Command::new("/proc/self/exe");
        // `bench groups` takes the connection's options before its workload.
        let mut words = arguments.split_whitespace();
        let subcommand = words.next().unwrap_or_default();
        command.arg(subcommand);
        command.arg(format!("--bootstrap-server={}", self.broker.address));
        command.args(&self.broker.client_arguments);
        command.args(self.args.properties.iter().flat_map(|it| ["-X", it]));
        command.args(words);
        let jars = self
            .args
            .kafka_jars
            .iter()
            .filter(|_| arguments.starts_with("client java"));
        match subcommand {
            "client" => command.args(jars.flat_map(|it| ["--kafka-jars".as_ref(), it.as_os_str()])),
            "groups" => command.arg("--json"),
            "replay" => command.args(["--json", "--no-profile"]),
            // A profile would cost only Ringlog.
            _ => command.args(["--json", "--no-profile", "--raw-seconds", "0"]),
        };
        let has_own_limit = arguments.contains("--max-bytes")
            || (arguments.contains("--steady") && self.args.max_bytes.is_none());
        if !matches!(subcommand, "latency" | "groups") && !has_own_limit {
            let bytes_max = self.bytes_max / self.broker.setup.node_count() as u64;
            command.arg(format!("--max-bytes={bytes_max}"));
        }
        command
    }

    pub(super) fn spawn(&self, arguments: &str) -> Result<Process> {
        Process::spawn(self.command(arguments), self.directory)
    }

    /// Waits for a `bench` process, and returns its report.
    pub(super) fn finish(&mut self, mut process: Process) -> Result<Value> {
        let seconds_max = self.seconds * RUN_TIME_FACTOR + self.args.drain_seconds;
        let fill_time = FILL_TIME_MAX * u32::from(self.is_steady);
        let time_max = Duration::from_secs_f64(seconds_max) + TOPIC_TIME_MAX + fill_time;
        let finished = process.finish(time_max, self.interrupt);
        // If the broker has crashed, its last words explain more than the client's.
        self.broker.check_running()?;
        finished?;
        serde_json::from_str(&process.stdout()).context("its report is not JSON")
    }

    pub(super) fn bench(&mut self, arguments: &str) -> Result<Value> {
        self.finish(self.spawn(arguments)?)
    }

    pub(super) fn nodes(&mut self) -> Result<&mut Nodes> {
        (self.broker.nodes.as_mut()).context("bench did not start this broker")
    }

    pub(super) fn wait_until_in_sync(&mut self) -> Result<()> {
        let waited = wait_for(START_TIME_MAX, self.interrupt, || {
            self.broker.check_running()?;
            Ok(admin::is_in_sync(&self.broker.address)?.then_some(()))
        });
        waited.context("the replicas did not get in sync")
    }

    /// Deletes the topics of a run with `--keep`.
    pub(super) fn delete_topic(&self, report: &Value) -> Result<()> {
        let properties = admin::properties(&self.broker.address);
        let delete = |name| clients::delete_topic_after(Ok(()), &properties, name);
        kept_topic(report)?.split(", ").try_for_each(delete)
    }

    /// Waits for the length of a run, and returns the CPU time of all nodes as a share of a core.
    pub(super) fn idle_cpu_percent(&self) -> Result<Option<f64>> {
        let process_ids = self.broker.process_ids();
        let (before, started) = (total_cpu_time(&process_ids), Instant::now());
        pause(Duration::from_secs_f64(self.seconds), self.interrupt)?;
        let times = total_cpu_time(&process_ids).zip(before);
        let used = times.map(|(after, before)| after.saturating_sub(before));
        Ok(used.map(|used| 100.0 * used.div_duration_f64(started.elapsed())))
    }
}

/// Returns the name of a run's topic or, for a shape, the names separated by commas.
pub(super) fn kept_topic(report: &Value) -> Result<&str> {
    let kept = report["kept"].as_str().unwrap_or_default();
    let names = kept.strip_prefix("topic ").or(kept.strip_prefix("topics "));
    names.context("the report names no topic")
}

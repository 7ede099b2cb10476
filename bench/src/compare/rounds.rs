//! The measurement: the warm-up, then rounds in which the brokers alternate.

use std::collections::BTreeSet;
use std::process::Command;
use std::time::{Duration, Instant, SystemTime};

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};

use super::brokers::{self, Broker, Candidate};
use super::options::CompareArgs;
use super::process::{Process, pause, total_cpu_time, wait_for};
use super::results::{BrokerFacts, Comparison, FORMAT_VERSION, WorkloadResult};
use super::setup::Setup;
use super::statistics::rounded;
use super::workloads::{self, Load, Workload};
use crate::appends::{AppendPlan, Appends};
use crate::disk_bytes;
use crate::host;
use crate::interrupt::Interrupt;
use crate::options::AckClass;
use crate::report::sections::SENSITIVE;
use crate::workspace::{Base, Workspace};

/// The default limit of one run. Each run's data is removed before the next one starts.
const RUN_BYTES_MAX: u64 = 8 << 30;
/// A run fails after this many times its length, plus the time to create and delete its topic.
const RUN_TIME_FACTOR: f64 = 50.0;
const TOPIC_TIME_MAX: Duration = Duration::from_secs(180);
const DISK_FILE_COUNT: usize = 16;
/// A broker is quiet once it uses less than this share of a core for one window.
const QUIET_CPU_SHARE: f64 = 0.2;
const QUIET_WINDOW: Duration = Duration::from_millis(200);
const QUIET_WINDOW_COUNT_MAX: usize = 25;
/// A run gets a warning above this share of steal time.
const STEAL_PERCENT_MAX: f64 = 5.0;

/// Returns the order of the brokers in a round. Each round starts with the next broker.
pub(super) fn order(broker_count: usize, round: usize) -> impl Iterator<Item = usize> {
    (0..broker_count).map(move |position| (round + position) % broker_count)
}

/// Starts the brokers, measures, and removes the brokers and their data again.
pub(super) fn measure(
    args: &CompareArgs,
    workloads: &[Workload],
    interrupt: &Interrupt,
) -> Result<Comparison> {
    let started_at = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    let mut session = Session::start(args, workloads, interrupt)?;
    let results = workloads.iter().map(|it| empty_result(it, args.seconds));
    let mut comparison = Comparison {
        format_version: FORMAT_VERSION,
        bench_version: env!("CARGO_PKG_VERSION").to_owned(),
        started_at_unix_s: started_at.as_secs().try_into().unwrap_or(u32::MAX),
        host: host::facts(Some(session.workspace.path())),
        client_properties: without_credentials(&args.properties),
        brokers: session.facts.iter().map(published_facts).collect(),
        baseline: brokers::names(args)?.1,
        workloads: results.collect(),
        ..Comparison::default()
    };
    session.warm_up(workloads)?;
    for round in 0..args.rounds {
        session.measure_disk(workloads, &mut comparison)?;
        for (workload, result) in workloads.iter().zip(&mut comparison.workloads) {
            session.alternate(workload, round, result)?;
        }
    }
    comparison.warnings = session.warnings;
    Ok(comparison)
}

fn published_facts(facts: &BrokerFacts) -> BrokerFacts {
    BrokerFacts {
        settings: without_credentials(&facts.settings),
        ..facts.clone()
    }
}

/// Results get shared, so they omit the values that may hold a credential.
pub(super) fn without_credentials(settings: &[String]) -> Vec<String> {
    let published = |setting: &String| {
        let is_sensitive = SENSITIVE
            .iter()
            .any(|it| setting.to_lowercase().contains(it));
        match setting.split_once('=') {
            Some((key, _)) if is_sensitive => format!("{key}=[hidden]"),
            _ => setting.clone(),
        }
    };
    settings.iter().map(published).collect()
}

fn empty_result(workload: &Workload, seconds: f64) -> WorkloadResult {
    let mode = workload.class.name();
    WorkloadResult {
        name: workload.name.to_owned(),
        title: workload.title.to_owned(),
        command: workload.command(seconds),
        seconds,
        disk_mode: workload.is_at_full_speed().then(|| mode.to_owned()),
        reference: workload.reference.map(str::to_owned),
        difference: (workload.setup == Setup::Acls).then(|| "ACLs".to_owned()),
        figures: workload.figures.to_vec(),
        ..WorkloadResult::default()
    }
}

struct Session<'a> {
    args: &'a CompareArgs,
    interrupt: &'a Interrupt,
    candidates: Vec<Candidate>,
    /// One entry for each column of the result.
    facts: Vec<BrokerFacts>,
    /// One broker for each column and setup. Declared before `workspace`, so that
    /// the brokers end before their data is removed.
    brokers: Vec<Broker>,
    workspace: Workspace,
    run_bytes_max: u64,
    can_count_disk_bytes: bool,
    warnings: Vec<String>,
}

impl<'a> Session<'a> {
    fn start(
        args: &'a CompareArgs,
        workloads: &[Workload],
        interrupt: &'a Interrupt,
    ) -> Result<Session<'a>> {
        let candidates = brokers::candidates(args, interrupt)?;
        let base = Base::create(args.dir.as_deref())?;
        let default_bytes_max = RUN_BYTES_MAX.min(base.free_size()? / 2);
        let run_bytes_max = args.max_bytes.unwrap_or(default_bytes_max);
        let workspace = Workspace::create(base.path(), run_bytes_max)?;
        let disk_error = disk_bytes::written_bytes(workspace.path()).err();
        let mut session = Session {
            args,
            interrupt,
            candidates: Vec::new(),
            facts: Vec::new(),
            brokers: Vec::new(),
            warnings: workspace.durability_warning().into_iter().collect(),
            workspace,
            run_bytes_max,
            can_count_disk_bytes: disk_error.is_none(),
        };
        if let Some(error) = disk_error.filter(|_| workloads.iter().any(Workload::has_disk_bytes)) {
            session.warn(error.to_string());
        }
        if cfg!(debug_assertions) {
            session.warn("bench is a debug build, so the client limits every figure".to_owned());
        }
        let needed: BTreeSet<Setup> = workloads.iter().map(|it| it.setup).collect();
        for candidate in candidates {
            let mut facts = candidate.facts.clone();
            for &setup in &needed {
                if let Some(reason) = candidate.skip_reason(setup) {
                    let (name, with) = (&facts.name, setup.suffix());
                    session.warn(format!("{name} skips the workloads{with}, {reason}"));
                    continue;
                }
                let directory = format!("broker-{}", session.brokers.len());
                let directory = session.workspace.path().join(directory);
                let broker = candidate.start(&directory, setup, interrupt)?;
                facts = broker.facts.clone();
                session.brokers.push(broker);
            }
            session.facts.push(facts);
            session.candidates.push(candidate);
        }
        Ok(session)
    }

    fn warn(&mut self, warning: String) {
        if !self.warnings.contains(&warning) {
            self.warnings.push(warning);
        }
    }

    fn warm_up(&mut self, workloads: &[Workload]) -> Result<()> {
        for index in 0..self.brokers.len() {
            let Broker { facts, setup, .. } = &self.brokers[index];
            let name = format!("{}{}", facts.name, setup.suffix());
            let own = workloads.iter().filter(|it| it.setup == *setup);
            let steps = workloads::warm_up(&Vec::from_iter(own.copied()), facts.warmup_s);
            if !steps.is_empty() {
                eprintln!("warming up {name}");
            }
            for (workload, seconds) in steps {
                let ran = self.run(index, &workload, seconds);
                ran.with_context(|| format!("cannot warm up {name}"))?;
            }
        }
        Ok(())
    }

    /// Measures the disk limit in each mode that a workload runs in at full speed.
    fn measure_disk(&mut self, workloads: &[Workload], comparison: &mut Comparison) -> Result<()> {
        let is_used = self.brokers.iter().any(|broker| broker.facts.is_started);
        let is_disk = self.workspace.durability_warning().is_none();
        if self.args.raw_seconds <= 0.0 || !is_used || !is_disk {
            return Ok(());
        }
        let duration = Duration::from_secs_f64(self.args.raw_seconds);
        for class in [AckClass::P, AckClass::K] {
            let needs_limit = |it: &Workload| it.class == class && it.is_at_full_speed();
            if !workloads.iter().any(needs_limit) {
                continue;
            }
            let plan = AppendPlan::new(class, DISK_FILE_COUNT, duration, self.run_bytes_max);
            let Some(plan) = plan else {
                self.warn("--max-bytes is too small to measure the disk limit".to_owned());
                continue;
            };
            self.settle()?;
            let appends = Appends::measure(self.workspace.path().join("appends"), plan)?;
            let rates = comparison.disk_mb_per_s.entry(class.name().to_owned());
            rates.or_default().push(appends.mb_per_s());
        }
        Ok(())
    }

    /// Runs a workload once on each broker.
    fn alternate(
        &mut self,
        workload: &Workload,
        round: usize,
        result: &mut WorkloadResult,
    ) -> Result<()> {
        let is_suitable = |index: &usize| self.brokers[*index].setup == workload.setup;
        let suitable: Vec<usize> = (0..self.brokers.len()).filter(is_suitable).collect();
        for index in order(suitable.len(), round).map(|position| suitable[position]) {
            let name = self.brokers[index].facts.name.clone();
            let run = format!("{} on {name}", workload.name);
            if workload.setup == Setup::IdleQueues && round > 0 {
                self.replace_broker(index, round)?;
            }
            let report = self.run(index, workload, self.args.seconds);
            let report = report.with_context(|| format!("cannot run {run}"))?;
            let mut figures = Vec::new();
            for figure in workload.figures {
                let (label, value) = (figure.label(), figure.read(&report));
                ensure!(
                    value.is_some() || figure.is_optional(),
                    "the report of {run} lacks the figure `{label}`"
                );
                figures.extend(value.map(|value| format!("; {label} {}", rounded(value, value))));
            }
            let (number, count) = (round + 1, self.args.rounds);
            eprintln!("round {number}/{count}: {run}{}", figures.concat());
            for doubt in doubts(&report) {
                self.warn(format!("{run}: {doubt}"));
            }
            result.reports.entry(name).or_default().push(report);
        }
        Ok(())
    }

    /// Replaces a started broker by a new process with an empty directory.
    fn replace_broker(&mut self, index: usize, round: usize) -> Result<()> {
        let Broker { facts, setup, .. } = &self.brokers[index];
        let candidate = self
            .candidates
            .iter()
            .find(|it| it.facts.name == facts.name);
        let candidate = candidate.context("the broker is not part of this comparison")?;
        let directory = self
            .workspace
            .path()
            .join(format!("broker-{index}-{round}"));
        let broker = candidate.start(&directory, *setup, self.interrupt)?;
        self.brokers[index] = broker;
        Ok(())
    }

    /// Runs a workload on one broker, and returns its JSON report.
    fn run(&mut self, index: usize, workload: &Workload, seconds: f64) -> Result<Value> {
        self.settle()?;
        let broker = &self.brokers[index];
        let Some(arguments) = workload.command(seconds) else {
            let share = self.cpu_shares(Duration::from_secs_f64(seconds))?[index];
            return Ok(json!({ "broker_cpu_percent": share.map(|share| 100.0 * share) }));
        };
        // This path stays valid if a new build replaces the program during the comparison.
        let mut command = Command::new("/proc/self/exe");
        // `bench groups` takes the connection's options before its workload.
        let mut words = arguments.split(' ');
        command.args(words.next());
        command.arg(format!("--bootstrap-server={}", broker.address));
        command.args(&broker.client_arguments);
        command.args(self.args.properties.iter().flat_map(|it| ["-X", it]));
        command.args(words);
        let process_ids = broker.process_ids.iter();
        command.args(process_ids.map(|id| format!("--broker-pid={id}")));
        if workload.has_foreign_client() {
            let jars = self.args.kafka_jars.iter();
            command.args(jars.flat_map(|it| ["--kafka-jars".as_ref(), it.as_os_str()]));
        } else if workload.load == Load::IdleWorkers {
            command.arg("--json");
        } else {
            command.args(["--json", "--raw-seconds", "0"]);
        }
        if !matches!(workload.load, Load::Latency | Load::IdleWorkers) {
            let bytes_max = self.run_bytes_max / broker.setup.node_count();
            command.arg(format!("--max-bytes={bytes_max}"));
        }
        if workload.has_disk_bytes() && broker.facts.is_started && self.can_count_disk_bytes {
            command.arg("--disk-bytes").arg(self.workspace.path());
            command.arg(format!("--drain-seconds={}", self.args.drain_seconds));
        }
        let seconds_max = seconds * RUN_TIME_FACTOR + self.args.drain_seconds;
        let time_max = Duration::from_secs_f64(seconds_max) + TOPIC_TIME_MAX;
        let mut process = Process::spawn(command, self.workspace.path())?;
        let finished = process.finish(time_max, self.interrupt);
        // If the broker has crashed, its last words explain more than the client's.
        self.brokers[index].check_running()?;
        finished?;
        serde_json::from_str(&process.stdout()).context("its report is not JSON")
    }

    /// Waits until the previous run can no longer affect the next one: its files are removed, dirty
    /// pages are written, and the brokers' background work, such as compilation, has ended.
    fn settle(&mut self) -> Result<()> {
        for broker in &mut self.brokers {
            let name = broker.facts.name.clone();
            let removed = wait_for(TOPIC_TIME_MAX, self.interrupt, || {
                broker.check_running()?;
                Ok((!broker.has_topic_files()?).then_some(()))
            });
            removed.with_context(|| format!("{name} did not remove the previous run's topic"))?;
        }
        nix::unistd::sync();
        for _ in 0..QUIET_WINDOW_COUNT_MAX {
            let shares = self.cpu_shares(QUIET_WINDOW)?;
            if shares.iter().flatten().all(|it| *it < QUIET_CPU_SHARE) {
                return Ok(());
            }
        }
        self.warn("a broker stayed busy between runs, which may have slowed the others".to_owned());
        Ok(())
    }

    /// Waits for `duration`, and returns the share of a core that each broker used meanwhile.
    fn cpu_shares(&self, duration: Duration) -> Result<Vec<Option<f64>>> {
        let read = |broker: &Broker| total_cpu_time(&broker.process_ids);
        let before: Vec<_> = self.brokers.iter().map(read).collect();
        let started = Instant::now();
        pause(duration, self.interrupt)?;
        let elapsed = started.elapsed();
        let share = |(broker, before): (&Broker, Option<Duration>)| {
            let used = read(broker)?.saturating_sub(before?);
            Some(used.div_duration_f64(elapsed))
        };
        Ok(self.brokers.iter().zip(before).map(share).collect())
    }
}

/// Returns the reasons to distrust the figures of a run.
pub(super) fn doubts(report: &Value) -> Vec<String> {
    let number = |pointer| report.pointer(pointer).and_then(Value::as_f64);
    let warnings = report["warnings"].as_array().into_iter().flatten();
    let mut doubts: Vec<String> = warnings.filter_map(Value::as_str).map(From::from).collect();
    if let Some(reason) = report["ended_by"].as_str() {
        doubts.push(format!("a run was ended early by {reason}"));
    }
    if number("/cpu/steal_percent").or(number("/steal_percent")) > Some(STEAL_PERCENT_MAX) {
        doubts.push(format!("a run had over {STEAL_PERCENT_MAX} % steal time"));
    }
    doubts
}

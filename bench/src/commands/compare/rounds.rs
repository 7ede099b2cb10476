//! The measurement: for each broker setup a warm-up, then rounds in which the brokers alternate.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant, SystemTime};

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};

use super::admin;
use super::brokers::{self, Broker, Candidate};
use super::forecast::Forecast;
use super::memory;
use super::options::CompareArgs;
use super::process::{pause, total_cpu_time, wait_for};
use super::results::{BrokerFacts, Comparison, FORMAT_VERSION, WorkloadResult};
use super::runner::{Runner, TOPIC_TIME_MAX};
use super::setup::Setup;
use super::shaped;
use super::validity::{self, IS_EXCLUDED};
use super::warnings;
use super::workloads::{self, Workload};
use crate::base::console::note;
use crate::base::interrupt::Interrupt;
use crate::environment::host::{self, HostFacts};
use crate::environment::target::inspect_host;
use crate::environment::workspace::{Base, Workspace};
use crate::limits::appends::{AppendPlan, Appends};
use crate::measurement::disk_bytes;
use crate::measurement::statistics::rounded;
use crate::options::AckClass;
use crate::output::report::sections::SENSITIVE;

/// The default limit of one run. Each run's data is removed before the next one starts.
const RUN_BYTES_MAX: u64 = 8 << 30;
/// A run that was too short is repeated with enough records for this many times `--seconds`.
const LENGTH_MARGIN: f64 = 1.3;
/// Bounds that growth, because `--max-bytes` can keep a run short.
const LENGTH_FACTOR_MAX: f64 = 100.0;
const DISK_FILE_COUNT: usize = 16;
/// A broker is quiet once it uses less than this share of a core for one window.
const QUIET_CPU_SHARE: f64 = 0.2;
const QUIET_WINDOW: Duration = Duration::from_millis(200);
const QUIET_WINDOW_COUNT_MAX: usize = 25;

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
        host: session.inspect_host(workloads),
        client_properties: without_credentials(&args.properties),
        baseline: brokers::names(args)?.1,
        workloads: results.collect(),
        ..Comparison::default()
    };
    let phases = BTreeSet::from_iter(workloads.iter().map(|it| it.setup.phase()));
    let started = Instant::now();
    for (index, &phase) in phases.iter().enumerate() {
        let own = workloads.iter().filter(|it| it.setup.phase() == phase);
        let share = (index + 1) as f64 / phases.len() as f64;
        let deadline = (args.seconds_max).map(|it| started + Duration::from_secs_f64(it * share));
        session.run_phase(&Vec::from_iter(own.copied()), deadline, &mut comparison)?;
    }
    let facts = session.candidates.iter().map(|it| &it.facts);
    comparison.brokers = facts.map(published_facts).collect();
    comparison.warnings = [session.warnings, session.invalid.clone()].concat();
    comparison.exclusions = session.repeated;
    if args.strict.is_some() {
        comparison.exclusions.extend_from_slice(&session.invalid);
    }
    comparison.invalid = session.invalid;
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

pub(super) fn empty_result(workload: &Workload, seconds: f64) -> WorkloadResult {
    let mode = workload.class.name();
    WorkloadResult {
        name: workload.name.to_owned(),
        title: workload.full_title(),
        command: workload.shown_command(seconds),
        steps: workload.steps(),
        replication_factor: Some(workload.setup.node_count()).filter(|count| *count > 1),
        seconds,
        uses_default_mode: workload.uses_default_mode,
        disk_mode: workload.is_at_full_speed().then(|| mode.to_owned()),
        reference: workload.reference.map(str::to_owned),
        difference: workload.difference().map(str::to_owned),
        shards: workload.setup.compared_shards(),
        broker_rtt_ms: workload.broker_rtt_ms,
        figures: workload.figures.to_vec(),
        ..WorkloadResult::default()
    }
}

struct Session<'a> {
    args: &'a CompareArgs,
    interrupt: &'a Interrupt,
    /// One for each column of the result.
    candidates: Vec<Candidate>,
    started_count: usize,
    /// The raised `seconds` of runs that were too short, by workload and column.
    lengths: BTreeMap<(&'static str, usize), f64>,
    /// The brokers of the current phase. Declared before `workspace`, so that the brokers end
    /// before their data is removed.
    brokers: Vec<Broker>,
    workspace: Workspace,
    run_bytes_max: u64,
    can_count_disk_bytes: bool,
    warnings: Vec<String>,
    invalid: Vec<String>,
    /// The flaws for which a round was repeated.
    repeated: Vec<String>,
    forecast: Forecast,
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
        if let Some(file) = &args.shape {
            shaped::write_copy(file, workspace.path())?;
        }
        let disk_error = disk_bytes::written_bytes(workspace.path()).err();
        let phases = BTreeSet::from_iter(workloads.iter().map(|it| it.setup.phase()));
        let names = workloads.iter().map(|it| it.name);
        let mut session = Session {
            forecast: Forecast::new(names, args.rounds, phases.len()),
            args,
            interrupt,
            candidates,
            started_count: 0,
            lengths: BTreeMap::new(),
            brokers: Vec::new(),
            invalid: Vec::new(),
            repeated: Vec::new(),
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
        Ok(session)
    }

    /// Returns the host's facts, and warns if a started broker may not be power-safe on it.
    fn inspect_host(&mut self, workloads: &[Workload]) -> HostFacts {
        if !self.candidates.iter().any(|it| it.facts.is_started) {
            return host::facts(Some(self.workspace.path()));
        }
        let mode = workloads
            .iter()
            .find(|it| it.class == AckClass::P)
            .map(|it| it.class.name());
        let (host, warnings) = inspect_host(&[], self.workspace.path(), mode);
        self.warnings.extend(warnings);
        host
    }

    fn warn(&mut self, warning: String) {
        warnings::add(&mut self.warnings, warning);
    }

    /// Runs all rounds of workloads whose brokers are up at the same time.
    fn run_phase(
        &mut self,
        workloads: &[Workload],
        deadline: Option<Instant>,
        comparison: &mut Comparison,
    ) -> Result<()> {
        let began = Instant::now();
        let setups = BTreeSet::from_iter(workloads.iter().map(|it| it.setup));
        for setup in setups.into_iter().filter(|it| !it.is_new_for_each_run()) {
            for column in self.columns(setup) {
                self.broker_index(column, setup)?;
            }
        }
        self.warm_up(workloads)?;
        self.forecast.add_preparation(began.elapsed());
        for round in 0..self.args.rounds {
            let started = Instant::now();
            self.measure_disk(workloads, comparison)?;
            for result in &mut comparison.workloads {
                if let Some(workload) = workloads.iter().find(|it| it.name == result.name) {
                    let began = Instant::now();
                    self.alternate(workload, round, result)?;
                    let left = self.forecast.add_round(workload.name, began.elapsed());
                    left.into_iter().for_each(note);
                }
            }
            let (count, next_end) = (round + 1, Instant::now() + started.elapsed());
            if count < self.args.rounds && deadline.is_some_and(|it| next_end > it) {
                let names = Vec::from_iter(workloads.iter().map(|it| it.name)).join(", ");
                self.warn(format!("--seconds-max ended {names} after round {count}"));
                workloads.iter().for_each(|it| self.forecast.end(it.name));
                break;
            }
        }
        self.brokers.clear();
        Ok(())
    }

    /// Returns the columns whose brokers can have this setup, and warns of the others.
    fn columns(&mut self, setup: Setup) -> Vec<usize> {
        let is_suitable = |column: &usize| self.candidates[*column].supports(setup);
        let started = if setup.needs_ringlog() {
            "Ringlog"
        } else {
            "a broker"
        };
        let (suitable, others): (Vec<_>, _) = (0..self.candidates.len()).partition(is_suitable);
        for column in others {
            let (name, with) = (&self.candidates[column].facts.name, setup.suffix());
            self.warn(format!(
                "{name} skips the workloads{with}, which start {started}"
            ));
        }
        suitable
    }

    /// Returns the index of a column's broker with this setup, after starting it if necessary.
    fn broker_index(&mut self, column: usize, setup: Setup) -> Result<usize> {
        let candidate = &mut self.candidates[column];
        let name = &candidate.facts.name;
        let is_wanted = |it: &Broker| it.setup == setup && it.facts.name == *name;
        if let Some(index) = self.brokers.iter().position(is_wanted) {
            return Ok(index);
        }
        self.started_count += 1;
        let directory = (self.workspace.path()).join(format!("broker-{}", self.started_count));
        let broker = candidate.start(&directory, setup, self.interrupt);
        let broker = broker.with_context(|| format!("cannot start {name}{}", setup.suffix()))?;
        for text in broker
            .nodes
            .iter()
            .flat_map(|it| it.ignored(&broker.facts.settings))
        {
            warnings::add(&mut self.warnings, format!("{name}: {text}"));
        }
        candidate.facts = broker.facts.clone();
        self.brokers.push(broker);
        Ok(self.brokers.len() - 1)
    }

    fn warm_up(&mut self, workloads: &[Workload]) -> Result<()> {
        for index in 0..self.brokers.len() {
            let Broker { facts, setup, .. } = &self.brokers[index];
            let name = format!("{}{}", facts.name, setup.suffix());
            let own = workloads.iter().filter(|it| it.setup == *setup);
            let steps = workloads::warm_up(&Vec::from_iter(own.copied()), facts.warmup_s);
            if !steps.is_empty() {
                note(format!("warming up {name}"));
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
            let rates = comparison
                .disk_overwrite_mb_per_s
                .entry(class.name().to_owned());
            rates.or_default().push(appends.overwrite_mb_per_s());
            if let Some(warning) = appends.warning() {
                self.warn(warning);
            }
        }
        Ok(())
    }

    /// Runs a workload once on each broker. With `--strict`, a flaw in any run discards the runs of
    /// all brokers, so that none gets more attempts than another.
    fn alternate(
        &mut self,
        workload: &Workload,
        round: usize,
        result: &mut WorkloadResult,
    ) -> Result<()> {
        let (columns, deadline) = (self.columns(workload.setup), self.args.repeat_deadline());
        let (mut reports, mut flaws) = (BTreeMap::new(), Vec::new());
        for attempt in 1..=self.args.attempts {
            for column in order(columns.len(), round).map(|position| columns[position]) {
                let name = self.candidates[column].facts.name.clone();
                let run = format!("{} on {name}", workload.name);
                let report = self.run_column(column, workload);
                let report = report.with_context(|| format!("cannot run {run}"))?;
                let figures = figures_text(workload, &run, &report)?;
                note(format!(
                    "round {}/{}: {run}{figures}",
                    round + 1,
                    self.args.rounds
                ));
                flaws.extend(
                    validity::flaws(&report)
                        .iter()
                        .map(|it| format!("{run}: {it}")),
                );
                reports.insert(name, report);
            }
            if flaws.is_empty() || attempt == self.args.attempts || Instant::now() >= deadline {
                break;
            }
            for flaw in flaws.drain(..) {
                let text = with_effect(&flaw, "a round was repeated");
                note(&text);
                warnings::add(&mut self.repeated, text);
            }
        }
        let is_strict = self.args.strict.is_some();
        for (name, mut report) in reports {
            let run = format!("{} on {name}", workload.name);
            for doubt in doubts(&report) {
                self.warn(format!("{run}: {doubt}"));
            }
            if !is_strict {
                self.judge(&run, &mut report);
            } else if !flaws.is_empty() {
                report[IS_EXCLUDED] = json!(true);
            }
            result.reports.entry(name).or_default().push(report);
        }
        for flaw in flaws.iter().filter(|_| is_strict) {
            let effect = format!("round {} is left out", round + 1);
            warnings::add(&mut self.invalid, with_effect(flaw, &effect));
        }
        Ok(())
    }

    /// Leaves an invalid run out of the figures, and warns of a short or cold one.
    fn judge(&mut self, run: &str, report: &mut Value) {
        for weakness in validity::weaknesses(report) {
            self.warn(format!("{run}: {weakness}"));
        }
        for reason in validity::invalid_reasons(report) {
            report[IS_EXCLUDED] = json!(true);
            let text = format!("{run}: left out because {reason}");
            warnings::add(&mut self.invalid, text);
        }
    }

    /// Runs a workload on a column's broker. With `--strict`, a run that had too few records gives
    /// the next one more.
    fn run_column(&mut self, column: usize, workload: &Workload) -> Result<Value> {
        let (key, wanted) = ((workload.name, column), self.args.seconds);
        let seconds = self.lengths.get(&key).copied().unwrap_or(wanted);
        let index = self.broker_index(column, workload.setup)?;
        let report = self.run(index, workload, seconds)?;
        if workload.setup.is_new_for_each_run() {
            self.brokers.remove(index);
        }
        let longer = validity::short_seconds(&report)
            .filter(|_| self.args.strict.is_some() && workload.has_fixed_amount())
            .map(|measured| seconds * wanted / measured * LENGTH_MARGIN)
            .filter(|longer| *longer <= wanted * LENGTH_FACTOR_MAX);
        self.lengths.extend(longer.map(|longer| (key, longer)));
        Ok(report)
    }

    /// Runs a workload on one broker, and returns its JSON report.
    fn run(&mut self, index: usize, workload: &Workload, seconds: f64) -> Result<Value> {
        let broker = &self.brokers[index];
        if let Some(nodes) = &broker.nodes
            && broker.setup.follows_mode_of_run()
        {
            admin::set_mode(&broker.address, nodes.is_kafka(), workload.class)?;
        }
        for relay in broker.nodes.iter().flat_map(|it| &it.relays) {
            relay.set_rtt_ms(workload.broker_rtt_ms.unwrap_or(0));
        }
        self.settle()?;
        // A warm-up has no figures.
        if let Some(size) = self.args.warm_memory
            && !workload.figures.is_empty()
        {
            memory::warm(size)?;
        }
        let mut runner = Runner {
            args: self.args,
            interrupt: self.interrupt,
            broker: &mut self.brokers[index],
            directory: self.workspace.path(),
            bytes_max: self.run_bytes_max,
            can_count_disk_bytes: self.can_count_disk_bytes,
            seconds,
            is_steady: workload.steady.is_some(),
        };
        runner.run(workload)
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
        let read = |broker: &Broker| total_cpu_time(&broker.process_ids());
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

/// Replaces the advice after a flaw's semicolon with what `--strict` did about the flaw.
fn with_effect(flaw: &str, effect: &str) -> String {
    let cause = flaw.rsplit_once("; ").map_or(flaw, |(cause, _)| cause);
    format!("{cause}, so {effect}")
}

/// Returns a run's figures for the progress line. Fails if a required one is missing.
fn figures_text(workload: &Workload, run: &str, report: &Value) -> Result<String> {
    let mut text = String::new();
    for figure in workload.figures {
        let (label, value) = (figure.label(), figure.read(report));
        ensure!(
            value.is_some() || figure.is_optional(),
            "the report of {run} lacks the figure `{label}`"
        );
        text.extend(value.map(|value| format!("; {label} {}", rounded(value, value))));
    }
    Ok(text)
}

/// Returns the reasons to distrust the figures of a valid run.
pub(super) fn doubts(report: &Value) -> Vec<String> {
    let warnings = report["warnings"].as_array().into_iter().flatten();
    let mut doubts: Vec<String> = warnings.filter_map(Value::as_str).map(From::from).collect();
    if let Some(reason) = report["ended_by"].as_str() {
        doubts.push(format!("a run was ended early by {reason}"));
    }
    let flaws = validity::flaws(report);
    doubts.retain(|it| !flaws.contains(it));
    doubts
}

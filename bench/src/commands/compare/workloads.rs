//! A workload's command, and the selection and warm-up of workloads.

mod catalog;

use anyhow::{Result, bail, ensure};

pub(super) use self::catalog::{BASIC_WORKLOADS, JAVA, POWER_SAFE, WORKLOADS};
use self::catalog::{
    COMMITS, DEFAULT_BASIC_COUNT, END_TO_END, FETCH, IN_STEADY_STATE, KILL_SAFE, MANY_TRANSACTIONS,
    ONE_RECORD, QUEUE, SMALL_BATCHES, TRANSACTIONS,
};
use super::client::Client;
use super::figures::Figure;
use super::options::CompareArgs;
use super::scenarios::Scenario;
use super::setup::Setup;
use super::shaped::{self, Replayed};
use crate::options::AckClass;

/// `bench latency` counts records, not time. It gets this many for each second of a run.
const SINGLE_RECORDS_PER_SECOND: f64 = 1000.0;
/// A fetch workload reads this many records for each second of a run, so that every broker serves
/// the same amount.
const FETCHED_RECORDS_PER_SECOND: f64 = 500_000.0;
const QUEUED_RECORDS_PER_SECOND: f64 = 200_000.0;
/// Writing the records to fetch ends after this many times the length of a run.
const FILL_TIME_FACTOR: f64 = 10.0;
/// A run at the retention limit must span many retention checks.
const RETENTION_SECONDS_MIN: f64 = 60.0;
/// The fill already precedes a steady run.
const STEADY_RAMP_SECONDS_MAX: f64 = 1.0;

/// What loads the broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Load {
    Produce,
    Replay,
    Fetch,
    Queue,
    IdleWorkers,
    EndToEnd,
    Latency,
    Idle,
    /// Another client than `bench` produces.
    Client(Client),
    /// librdkafka produces, and kcat reads twice.
    Backlog,
    Transactions,
    Commits,
    Members,
    Compaction,
    Scenario(Scenario),
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Workload {
    pub(super) name: &'static str,
    pub(super) title: &'static str,
    pub(super) load: Load,
    pub(super) class: AckClass,
    /// Whether each broker keeps its own mode. `class` then only selects the disk limit.
    pub(super) uses_default_mode: bool,
    pub(super) setup: Setup,
    pub(super) options: &'static str,
    /// The unmeasured start of each run, as a share of the measured time.
    pub(super) ramp_share: f64,
    pub(super) figures: &'static [Figure],
    /// The workload whose figures on the same broker this one's are also divided by.
    pub(super) reference: Option<&'static str>,
    pub(super) is_default: bool,
    /// The round-trip time that the relays of [`Setup::Relayed`] add.
    pub(super) broker_rtt_ms: Option<u64>,
    pub(super) idle_partitions: Option<usize>,
    /// The value of `--steady`.
    pub(super) steady: Option<Option<u64>>,
    pub(super) has_counts: bool,
    pub(super) shape: Option<Replayed>,
}

impl Workload {
    /// Returns the title, followed by the conditions that options can change.
    pub(super) fn full_title(&self) -> String {
        let mut parts = vec![self.title];
        if self.has_mode() {
            let mode = if self.uses_default_mode {
                "default mode"
            } else {
                self.class.name()
            };
            parts.extend((!self.options.contains("--class")).then_some(mode));
            parts.extend((self.setup.node_count() > 1).then_some("three replicas"));
        }
        parts.extend(match self.load {
            Load::Client(Client::Java) => Some("Java client"),
            Load::Client(Client::Librdkafka) | Load::Backlog => Some("librdkafka"),
            _ => None,
        });
        let conditions = [
            self.broker_rtt_ms.map(|it| format!("{it} ms round trip")),
            (self.idle_partitions).map(|it| format!("{it} idle partitions")),
            (self.shape).map(|it| format!("{} at scale {}", it.file_name, it.scale)),
        ];
        parts.extend(conditions.iter().flatten().map(String::as_str));
        parts.extend(self.steady.map(|_| "steady state"));
        parts.join(", ")
    }

    /// Returns whether `class` and `uses_default_mode` select the mode of its runs.
    pub(super) fn has_mode(&self) -> bool {
        !matches!(
            self.load,
            Load::Idle | Load::IdleWorkers | Load::Members | Load::Scenario(_)
        )
    }

    /// Returns the feature that the reference lacks.
    pub(super) fn difference(&self) -> Option<&'static str> {
        ((self.setup == Setup::Acls).then_some("ACLs"))
            .or(self.broker_rtt_ms.and(Some("delay")))
            .or(self.idle_partitions.and(Some("idle partitions")))
    }

    pub(super) fn is_at_full_speed(&self) -> bool {
        self.figures.contains(&Figure::MbPerS)
    }

    /// Returns whether `--agents` can run all its clients. They lack the certificate of a started
    /// broker, and do not fill a topic.
    pub(super) fn runs_on_agents(&self) -> bool {
        matches!(
            self.load,
            Load::Produce | Load::EndToEnd | Load::Transactions
        ) && self.setup != Setup::Tls
            && self.steady.is_none()
    }

    pub(super) fn has_foreign_client(&self) -> bool {
        matches!(
            self.load,
            Load::Client(_) | Load::Backlog | Load::Scenario(Scenario::ColdBacklog)
        )
    }

    /// Returns whether a run moves a number of records, however long that takes.
    pub(super) fn has_fixed_amount(&self) -> bool {
        matches!(
            self.load,
            Load::Fetch | Load::Queue | Load::Latency | Load::Backlog
        ) || self.load == Load::Scenario(Scenario::ColdBacklog)
    }

    /// Describes a run that has several steps.
    pub(super) fn steps(&self) -> Option<String> {
        match self.load {
            Load::Scenario(scenario) => Some(format!("{}: {}", scenario.describe(), self.options)),
            _ => None,
        }
    }

    pub(super) fn has_disk_bytes(&self) -> bool {
        self.figures.contains(&Figure::DiskBytesPerByte)
    }

    /// As [`Workload::command`], with the name of the shape file.
    pub(super) fn shown_command(&self, seconds: f64) -> Option<String> {
        let file = self.shape.map(|it| format!(" --shape {}", it.file_name));
        Some(self.command(seconds)? + &file.unwrap_or_default())
    }

    /// Returns the arguments of `bench` for a run of `seconds`, if the run is one command.
    pub(super) fn command(&self, seconds: f64) -> Option<String> {
        let rounded = |seconds: f64| (seconds * 1e3).round() / 1e3;
        let (ramp, seconds) = (rounded(seconds * self.ramp_share), rounded(seconds));
        let ramp = self
            .steady
            .map_or(ramp, |_| ramp.min(STEADY_RAMP_SECONDS_MAX));
        let seconds = if self.setup == Setup::Retention {
            seconds.max(RETENTION_SECONDS_MIN)
        } else {
            seconds
        };
        let timed = format!("--seconds {seconds} --warmup-seconds {ramp}");
        let filled = |records_per_second: f64| {
            let records = (seconds * records_per_second).round().max(1.0);
            let time_max = rounded(seconds * FILL_TIME_FACTOR);
            format!("--records {records} --seconds {time_max} --warmup-seconds 0")
        };
        let (class, options) = (self.class.name(), self.options);
        let (subcommand, length) = match self.load {
            Load::Produce | Load::Transactions => ("produce", timed),
            Load::Replay => ("replay", timed),
            Load::Fetch => ("produce --verify hot", filled(FETCHED_RECORDS_PER_SECOND)),
            Load::Queue => ("produce --verify queue", filled(QUEUED_RECORDS_PER_SECOND)),
            Load::IdleWorkers => return Some(format!("groups workers {options}").trim().into()),
            Load::Members => return Some(format!("groups members {options}")),
            Load::Commits => return Some(format!("groups commits {options} {timed}")),
            Load::Compaction => return Some(format!("groups compaction {options} {timed}")),
            Load::Client(Client::Java) => ("client java", timed),
            Load::Client(Client::Librdkafka) => ("client librdkafka", timed),
            Load::Backlog => (
                "client librdkafka --read-twice",
                filled(FETCHED_RECORDS_PER_SECOND),
            ),
            Load::EndToEnd => ("e2e", timed),
            Load::Latency => {
                let count = |seconds: f64| (seconds * SINGLE_RECORDS_PER_SECOND).round();
                let (records, ramp) = (count(seconds).max(1.0), count(ramp));
                let length = format!("--records {records} --warmup-records {ramp}");
                ("latency", length)
            }
            Load::Idle | Load::Scenario(_) => return None,
        };
        let mut words = vec![subcommand.to_owned()];
        words.extend((!self.uses_default_mode).then(|| format!("--class {class}")));
        words.extend([options.to_owned(), length]);
        words.extend(
            self.idle_partitions
                .map(|it| format!("--idle-partitions {it}")),
        );
        words.extend(self.steady.map(|_| "--steady".to_owned()));
        words.extend(self.steady.flatten().map(|size| size.to_string()));
        words.extend(self.has_counts.then(|| "--counts".to_owned()));
        words.extend(self.shape.map(|it| format!("--scale {}", it.scale)));
        words.retain(|it| !it.is_empty());
        Some(words.join(" "))
    }
}

/// Returns the workloads from which `--workloads` chooses.
pub(super) fn available(args: &CompareArgs) -> Vec<Workload> {
    match &args.shape {
        Some(file) => shaped::catalog(file, args.scale.unwrap_or(1.0)),
        None => {
            let is_new = |it: &&Workload| WORKLOADS.iter().all(|other| other.name != it.name);
            Vec::from_iter(
                BASIC_WORKLOADS
                    .iter()
                    .filter(is_new)
                    .chain(WORKLOADS)
                    .copied(),
            )
        }
    }
}

/// Returns the names of `--workloads`, with those that `all` or the lack of any stands for.
fn requested_names(args: &CompareArgs) -> Vec<String> {
    let names = args.workloads.iter().map(|it| it.trim().to_owned());
    let mut names = Vec::from_iter(names.filter(|it| !it.is_empty()));
    let is_all = names.iter().any(|it| it == "all") || (names.is_empty() && args.update.is_some());
    names.retain(|it| it != "all");
    if is_all || names.is_empty() {
        let mut implied = match &args.shape {
            Some(_) => available(args),
            None if args.variants.is_empty() => WORKLOADS.to_vec(),
            None => BASIC_WORKLOADS.to_vec(),
        };
        if !is_all && args.variants.is_empty() {
            implied.retain(|it| it.is_default);
        } else if !is_all {
            implied.truncate(DEFAULT_BASIC_COUNT);
        }
        names.extend(implied.iter().map(|it| it.name.to_owned()));
    }
    names
}

/// Returns the workloads of `--workloads` and those they refer to, in the order of the list.
pub(super) fn select(args: &CompareArgs) -> Result<Vec<Workload>> {
    let available = available(args);
    let names = requested_names(args);
    let known: Vec<&str> = available.iter().map(|workload| workload.name).collect();
    if let Some(name) = names.iter().find(|it| !known.contains(&it.as_str())) {
        let known = known.join(", ");
        bail!("unknown workload `{name}`; choose `all` or from {known}");
    }
    let is_named = |workload: &Workload| names.iter().any(|it| it == workload.name);
    let is_needed = |workload: &Workload| {
        let refers = |other: &Workload| other.reference == Some(workload.name) && is_named(other);
        is_named(workload) || available.iter().any(refers)
    };
    Ok(available.iter().copied().filter(is_needed).collect())
}

/// Applies the values of `--options`. A workload that several of them name runs once for each.
pub(super) fn with_options(selected: &[Workload], values: &[String]) -> Result<Vec<Workload>> {
    let values = values.iter().filter_map(|it| it.split_once('='));
    for (name, _) in values.clone() {
        let is_selected = selected.iter().any(|it| it.name == name);
        ensure!(is_selected, "--options: add `{name}` to --workloads");
    }
    let mut workloads = Vec::new();
    for workload in selected {
        let own = values.clone().filter(|(name, _)| *name == workload.name);
        if own.clone().next().is_none() {
            workloads.push(*workload);
        }
        // The texts are needed until the program ends.
        workloads.extend(own.zip(1..).map(|((name, options), number)| Workload {
            name: match number {
                1 => workload.name,
                _ => &*format!("{name}#{number}").leak(),
            },
            title: format!("{name} {options}").leak(),
            options: options.to_owned().leak(),
            ..*workload
        }));
    }
    Ok(workloads)
}

/// Applies the options that concern only some workloads.
pub(super) fn set_conditions(selected: &mut [Workload], args: &CompareArgs) -> Result<()> {
    ensure!(
        args.broker_rtt_ms.is_none() || selected.iter().any(|it| it.broker_rtt_ms.is_some()),
        "--broker-rtt-ms: add `relayed-delay` or `relayed-bulk-delay` to --workloads"
    );
    ensure!(
        args.idle_partitions.is_none() || selected.iter().any(|it| it.idle_partitions.is_some()),
        "--idle-partitions: add `replicated-light-idle` to --workloads"
    );
    let can_fill = |it: &Workload| it.load == Load::Produce && it.is_at_full_speed();
    let can_count =
        |it: &Workload| matches!(it.load, Load::Produce | Load::EndToEnd | Load::Transactions);
    ensure!(
        args.steady.is_none() || selected.iter().any(can_fill),
        "--steady: add a full-speed workload, such as `defaults`, to --workloads"
    );
    ensure!(
        !args.counts || selected.iter().any(can_count),
        "--counts: add a workload of `bench produce` or `bench e2e` to --workloads"
    );
    for workload in selected {
        workload.has_counts = args.counts && can_count(workload);
        if args.steady.is_some() && can_fill(workload) {
            (workload.steady, workload.figures) = (args.steady, IN_STEADY_STATE);
        }
        let (rtt_ms, idle_count) = (workload.broker_rtt_ms, workload.idle_partitions);
        workload.broker_rtt_ms = rtt_ms.map(|it| args.broker_rtt_ms.unwrap_or(it));
        workload.idle_partitions = idle_count.map(|it| args.idle_partitions.unwrap_or(it));
    }
    Ok(())
}

/// Returns the unmeasured runs that warm up a broker for `selected`, with the seconds of each.
///
/// Small batches come first, because a JIT compiler counts calls and not bytes. The fetch path and
/// the group coordinator get extra time if a selected workload uses them.
pub(super) fn warm_up(selected: &[Workload], seconds: f64) -> Vec<(Workload, f64)> {
    let uses = |load| selected.iter().any(|workload| workload.load == load);
    let mut steps = vec![(SMALL_BATCHES, 0.5), (POWER_SAFE, 0.25), (KILL_SAFE, 0.25)];
    if uses(Load::Latency) || uses(Load::EndToEnd) {
        steps.push((ONE_RECORD, 1.0));
    }
    if uses(Load::Queue) {
        steps.extend([(QUEUE, 0.125); 2]);
    }
    if uses(Load::Fetch) || uses(Load::Backlog) {
        steps.extend([(FETCH, 0.125); 2]);
    }
    if uses(Load::EndToEnd) {
        steps.push((END_TO_END, 0.25));
    }
    if uses(Load::Commits) {
        steps.push((COMMITS, 0.5));
    }
    if uses(Load::Transactions) {
        // Many producers without flushes give the compiler the most transactions in the time.
        steps.extend([(TRANSACTIONS, 0.25), (MANY_TRANSACTIONS, 4.0)]);
    }
    let replays = selected.iter().filter(|it| it.load == Load::Replay);
    steps.extend(replays.map(|it| (*it, 0.25)));
    steps.extend(
        selected
            .iter()
            .find(|it| it.shape.is_some())
            .map(|it| (*it, 1.0)),
    );
    let step = |(mut workload, share): (Workload, f64)| {
        workload.ramp_share = 0.0;
        workload.figures = &[];
        (workload, share * seconds)
    };
    let steps = steps.into_iter().map(step);
    steps.filter(|(_, seconds)| *seconds > 0.0).collect()
}

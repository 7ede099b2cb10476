//! The brokers of a comparison: which ones the options name, and how they start.

use std::fs;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use ringlog::cli::{LocalCluster, escape_control};

use super::cluster::Cluster;
use super::kafka::{self, Kafka};
use super::options::{CompareArgs, Named, RinglogOption};
use super::process::{Process, cpu_time, find_program, wait_for};
use super::results::{BrokerFacts, check_names};
use super::setup::{Setup, create_acls};
use crate::interrupt::Interrupt;

pub(super) const START_TIME_MAX: Duration = Duration::from_secs(180);
/// A started broker's log directory, relative to its working directory.
pub(super) const DATA: &str = "data";
/// How the names of the runs' topics begin.
pub(super) const TOPIC_PREFIX: &str = "ringlog-bench";
/// Separates the version from the address in the first line that Ringlog prints.
const BANNER_INFIX: &str = " listens on ";
const KAFKA_NAME: &str = "Kafka";
/// Ringlog has no JIT compiler to warm up.
const RINGLOG_WARMUP_SECONDS_MAX: f64 = 2.0;
const RINGLOG_SETTINGS: [&str; 2] = [
    "log.segment.delete.delay.ms=0",
    "group.initial.rebalance.delay.ms=0",
];

/// A broker that has not been started or contacted yet.
pub(super) struct Candidate {
    pub(super) facts: BrokerFacts,
    source: Source,
}

enum Source {
    Ringlog(PathBuf),
    Kafka(Kafka),
    Running {
        address: String,
        process_id: Option<u32>,
        client_file: Option<String>,
    },
}

/// A broker that accepts connections. Dropping it kills the process, if `bench` started one.
pub(super) struct Broker {
    pub(super) facts: BrokerFacts,
    pub(super) setup: Setup,
    pub(super) address: String,
    /// The arguments with which a run connects securely.
    pub(super) client_arguments: Vec<String>,
    /// One for each node. Empty if they are unknown.
    pub(super) process_ids: Vec<u32>,
    started: Option<Started>,
    /// The log directories of the started nodes.
    log_directories: Vec<PathBuf>,
}

enum Started {
    Node(Process),
    Cluster(Cluster),
}

/// Returns the brokers' names in the order of the columns, and the name of the baseline.
pub(super) fn names(args: &CompareArgs) -> Result<(Vec<String>, String)> {
    let ringlogs = ringlog_options(args);
    let name = |(index, option): (usize, &RinglogOption)| match &option.name {
        Some(name) => name.clone(),
        None if ringlogs.len() == 1 => "Ringlog".to_owned(),
        None => format!("Ringlog {}", index + 1),
    };
    let mut names: Vec<String> = ringlogs.iter().enumerate().map(name).collect();
    names.extend(args.broker.iter().map(|broker| broker.name.clone()));
    let has_kafka = args.kafka.is_some() || args.kafka_jars.is_some();
    let kafka = has_kafka.then(|| KAFKA_NAME.to_owned());
    names.extend(kafka.clone());
    let running = args.broker.first().map(|broker| broker.name.clone());
    let baseline = args.baseline.clone().or(kafka).or(running);
    let baseline = baseline.or(names.first().cloned()).unwrap_or_default();
    check_names(&Vec::from_iter(names.iter().map(String::as_str)), &baseline)?;
    Ok((names, baseline))
}

fn ringlog_options(args: &CompareArgs) -> Vec<RinglogOption> {
    match args.ringlog.is_empty() && !args.no_ringlog {
        true => vec![RinglogOption::default()],
        false => args.ringlog.clone(),
    }
}

/// Finds the programs of all brokers, in the order of [`names`]. This may download Kafka.
pub(super) fn candidates(args: &CompareArgs, interrupt: &Interrupt) -> Result<Vec<Candidate>> {
    let mut sources = Vec::new();
    for option in ringlog_options(args) {
        let program = ringlog_program(option.program.as_deref())?;
        let overrides = [args.overrides.clone(), option.overrides].concat();
        let settings = merge(&RINGLOG_SETTINGS, &overrides);
        sources.push((Source::Ringlog(program), settings));
    }
    for pid in &args.broker_pid {
        let (name, id) = (&pid.name, pid.value);
        let is_known = args.broker.iter().any(|broker| broker.name == *name);
        ensure!(is_known, "--broker-pid: no --broker is named `{name}`");
        let exists = id > 0 && cpu_time(id).is_some();
        ensure!(exists, "--broker-pid {name}={id}: no such process");
    }
    for Named { name, .. } in &args.broker_config {
        let is_known = args.broker.iter().any(|broker| broker.name == *name);
        ensure!(is_known, "--broker-config: no --broker is named `{name}`");
    }
    for broker in &args.broker {
        let file = args.broker_config.iter().find(|it| it.name == broker.name);
        let pid = args.broker_pid.iter().find(|pid| pid.name == broker.name);
        let source = Source::Running {
            address: broker.value.clone(),
            process_id: pid.map(|pid| pid.value),
            client_file: file.map(|file| file.value.clone()),
        };
        sources.push((source, Vec::new()));
    }
    let kafka = match (&args.kafka_jars, &args.kafka) {
        (Some(directory), _) => Some(Kafka::installed(directory)?),
        (None, Some(version)) => Some(Kafka::from_maven(version, interrupt)?),
        (None, None) => None,
    };
    let settings = merge(&kafka::SETTINGS, &args.kafka_overrides);
    sources.extend(kafka.map(|kafka| (Source::Kafka(kafka), settings)));
    let candidate = |(name, (source, settings)): (String, (Source, Vec<String>))| {
        let facts = BrokerFacts {
            name,
            description: match &source {
                Source::Running { address, .. } => format!("already running at {address}"),
                _ => String::new(),
            },
            settings,
            is_started: !matches!(source, Source::Running { .. }),
            warmup_s: match source {
                Source::Ringlog(_) => args.warmup_seconds.min(RINGLOG_WARMUP_SECONDS_MAX),
                _ => args.warmup_seconds,
            },
        };
        Candidate { facts, source }
    };
    let (names, _) = names(args)?;
    Ok(names.into_iter().zip(sources).map(candidate).collect())
}

/// Returns `defaults` and `overrides`, with only the last setting of each key.
pub(super) fn merge(defaults: &[&str], overrides: &[String]) -> Vec<String> {
    let mut settings: Vec<String> = Vec::new();
    let overrides = overrides.iter().map(String::as_str);
    for setting in defaults.iter().copied().chain(overrides) {
        settings.retain(|earlier| earlier.split('=').next() != setting.split('=').next());
        settings.push(setting.to_owned());
    }
    settings
}

/// Without a `ringlog` program, this one acts as the broker, as it does for `--brokers`.
fn ringlog_program(chosen: Option<&Path>) -> Result<PathBuf> {
    let own = std::env::current_exe().context("cannot find this program's executable")?;
    let beside = own.parent().map(Path::to_owned);
    let Some(chosen) = chosen else {
        return Ok(find_program(Path::new("ringlog"), beside).unwrap_or(own));
    };
    let found = match chosen.components().count() {
        1 => find_program(chosen, beside),
        _ => find_program(&std::path::absolute(chosen)?, None),
    };
    found.with_context(|| {
        format!(
            "--ringlog: `{}` is not a program; expected '[NAME=][PROGRAM] [-o KEY=VALUE]...'",
            chosen.display()
        )
    })
}

impl Candidate {
    /// Returns why the broker cannot have this configuration, as a clause about the workloads.
    pub(super) fn skip_reason(&self, setup: Setup) -> Option<&'static str> {
        match (&self.source, setup) {
            (Source::Ringlog(_), _) | (_, Setup::Open) => None,
            (Source::Kafka(_), Setup::Cluster) => Some("which start only Ringlog"),
            (Source::Kafka(_), _) => None,
            (Source::Running { .. }, _) => Some("which start a broker"),
        }
    }

    /// Starts the broker in the new `directory`, unless it is already running.
    pub(super) fn start(
        &self,
        directory: &Path,
        setup: Setup,
        interrupt: &Interrupt,
    ) -> Result<Broker> {
        let mut facts = self.facts.clone();
        let name = format!("{}{}", facts.name, setup.suffix());
        let context = || format!("cannot start {name}");
        fs::create_dir(directory).with_context(context)?;
        let is_kafka = matches!(self.source, Source::Kafka(_));
        let mut settings = setup.prepare(directory, is_kafka).with_context(context)?;
        settings.extend_from_slice(&facts.settings);
        let (started, description) = match &self.source {
            Source::Running {
                address,
                process_id,
                client_file,
            } => {
                let file = client_file.iter();
                return Ok(Broker {
                    facts,
                    setup,
                    address: address.clone(),
                    client_arguments: file.map(|it| format!("--command-config={it}")).collect(),
                    process_ids: Vec::from_iter(*process_id),
                    started: None,
                    log_directories: Vec::new(),
                });
            }
            Source::Ringlog(program) => {
                let path = escape_control(&program.display().to_string());
                eprintln!("starting {name} from {path}");
                if setup == Setup::Cluster {
                    let started = start_cluster(program, directory, facts, interrupt);
                    return started.with_context(context);
                }
                let listener = setup.listener();
                let started = start_ringlog(program, directory, listener, &settings, interrupt);
                started.with_context(context)?
            }
            Source::Kafka(kafka) => {
                let description = kafka.describe(directory, interrupt)?;
                eprintln!("starting {name}: {}", escape_control(&description));
                let started = kafka.start(directory, setup, &settings, interrupt);
                (started.with_context(context)?, description)
            }
        };
        let (process, address) = started;
        if setup == Setup::Acls {
            create_acls(&address).with_context(context)?;
        }
        facts.description = description;
        Ok(Broker {
            facts,
            setup,
            address,
            client_arguments: setup.client_arguments(directory),
            process_ids: vec![process.id()],
            started: Some(Started::Node(process)),
            log_directories: vec![directory.join(DATA)],
        })
    }
}

fn start_cluster(
    program: &Path,
    directory: &Path,
    mut facts: BrokerFacts,
    interrupt: &Interrupt,
) -> Result<Broker> {
    let (cluster, nodes) = Cluster::start(program, directory, &facts.settings, interrupt)?;
    let node_directory = |id| directory.join(format!("node-{id}"));
    let log = fs::read_to_string(node_directory(1).join("server.log"))?;
    let banner = log.lines().find_map(|line| line.split_once(BANNER_INFIX));
    facts.description = banner.unwrap_or_default().0.to_owned();
    let node_ids = 1..=nodes.process_ids.len();
    Ok(Broker {
        facts,
        setup: Setup::Cluster,
        address: nodes.address,
        client_arguments: Vec::new(),
        process_ids: nodes.process_ids,
        started: Some(Started::Cluster(cluster)),
        log_directories: node_ids.map(|id| node_directory(id).join(DATA)).collect(),
    })
}

/// Returns the process with its address, and the version.
fn start_ringlog(
    program: &Path,
    directory: &Path,
    listener: &str,
    settings: &[String],
    interrupt: &Interrupt,
) -> Result<((Process, String), String)> {
    let mut command = Command::new(program);
    command.arg0(LocalCluster::PROGRAM_NAME).arg("start");
    command.args(["-o", &format!("listeners={listener}://127.0.0.1:0")]);
    command.args(["-o", "metrics.listener=127.0.0.1:0"]);
    command.args(["-o", &format!("log.dirs={DATA}")]);
    command.args(settings.iter().flat_map(|it| ["-o", it]));
    command.current_dir(directory);
    let mut process = Process::spawn(command, directory)?;
    let (version, address) = wait_for(START_TIME_MAX, interrupt, || {
        process.check_running()?;
        let banner = process.stdout();
        let first_line = banner.split_once('\n').map(|(line, _)| line);
        let parts = first_line.and_then(|line| line.split_once(BANNER_INFIX));
        Ok(parts.map(|(version, address)| (version.to_owned(), address.to_owned())))
    })?;
    Ok(((process, address), version))
}

impl Broker {
    /// Fails if `bench` started the broker and it has ended.
    pub(super) fn check_running(&mut self) -> Result<()> {
        let running = match &mut self.started {
            Some(Started::Node(process)) => process.check_running(),
            Some(Started::Cluster(cluster)) => cluster.check_running(),
            None => Ok(()),
        };
        running.with_context(|| format!("{} is no longer running", self.facts.name))
    }

    /// Returns whether a started broker still has files of a run's topic.
    pub(super) fn has_topic_files(&self) -> Result<bool> {
        for data in &self.log_directories {
            let entries = fs::read_dir(data);
            let entries = entries.with_context(|| format!("cannot read {}", data.display()))?;
            let mut names = entries.flatten().map(|entry| entry.file_name());
            if names.any(|name| name.to_string_lossy().starts_with(TOPIC_PREFIX)) {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

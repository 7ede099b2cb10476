//! The brokers of a comparison: which ones the options name, and how they start.

use std::fs;
use std::net::{IpAddr, Ipv4Addr};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use ringlog_node_cli::escape_control;

use super::admin;
use super::kafka::{self, Kafka};
use super::nodes::{Nodes, Program, START_TIME_MAX};
use super::options::{CompareArgs, Named, RinglogOption};
use super::process::{cpu_time, find_program, wait_for};
use super::results::{BrokerFacts, check_names};
use super::setup::{Setup, create_acls};
use crate::base::console::note;
use crate::base::interrupt::Interrupt;
use crate::load::retention::CHECK_SETTING;

/// How the names of the runs' topics begin.
pub(super) const TOPIC_PREFIX: &str = "ringlog-bench";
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
    /// The address on which a started broker serves clients.
    host: IpAddr,
}

enum Source {
    Started(Program),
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
    /// `None` if the broker was already running.
    pub(super) nodes: Option<Nodes>,
    /// The value of `--broker-pid`.
    process_id: Option<u32>,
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
    if args.ringlog.is_empty() && !args.no_ringlog {
        vec![RinglogOption::default()]
    } else {
        args.ringlog.clone()
    }
}

/// Returns the address of the started brokers, which is loopback unless `--listen` names another.
pub(super) fn listen_address(args: &CompareArgs) -> Result<IpAddr> {
    let starts_any = !args.no_ringlog || args.kafka.is_some() || args.kafka_jars.is_some();
    ensure!(
        args.agents.is_empty() || !starts_any || args.listen.is_some(),
        "--agents must reach the started brokers; specify --listen with an address of this \
         machine, or use only --broker with --no-ringlog"
    );
    ensure!(
        starts_any || args.listen.is_none(),
        "--listen applies only to started brokers; omit it"
    );
    Ok(args.listen.unwrap_or(Ipv4Addr::LOCALHOST.into()))
}

/// Finds the programs of all brokers, in the order of [`names`]. This may download Kafka.
pub(super) fn candidates(args: &CompareArgs, interrupt: &Interrupt) -> Result<Vec<Candidate>> {
    let host = listen_address(args)?;
    let mut sources = Vec::new();
    let steady = args.steady.and(Some(CHECK_SETTING));
    for option in ringlog_options(args) {
        let program = ringlog_program(option.program.as_deref())?;
        let overrides = [args.overrides.clone(), option.overrides].concat();
        let settings = merge(&[&RINGLOG_SETTINGS, steady.as_slice()].concat(), &overrides);
        sources.push((Source::Started(Program::Ringlog(program)), settings));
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
    let settings = merge(
        &[&kafka::SETTINGS, steady.as_slice()].concat(),
        &args.kafka_overrides,
    );
    sources.extend(kafka.map(|kafka| (Source::Started(Program::Kafka(kafka)), settings)));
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
                Source::Started(Program::Ringlog(_)) => {
                    args.warmup_seconds.min(RINGLOG_WARMUP_SECONDS_MAX)
                }
                _ => args.warmup_seconds,
            },
        };
        Candidate {
            facts,
            source,
            host,
        }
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

/// Names a program's directory, which Cargo names after the build profile.
fn origin(program: &Path) -> String {
    let name = program.parent().and_then(Path::file_name);
    name.map(|it| format!(" from {}/", it.display()))
        .unwrap_or_default()
}

impl Candidate {
    pub(super) fn supports(&self, setup: Setup) -> bool {
        match self.source {
            Source::Started(Program::Ringlog(_)) => true,
            Source::Started(Program::Kafka(_)) => !setup.needs_ringlog(),
            Source::Running { .. } => setup == Setup::Open,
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
        let program = match &self.source {
            Source::Started(program) => program,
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
                    nodes: None,
                    process_id: *process_id,
                });
            }
        };
        fs::create_dir(directory)?;
        let name = format!("{}{}", facts.name, setup.suffix());
        match program {
            Program::Ringlog(path) => {
                let path = escape_control(&path.display().to_string());
                note(format!("starting {name} from {path}"));
            }
            Program::Kafka(kafka) => {
                facts.description = kafka.describe(directory, interrupt)?;
                note(format!(
                    "starting {name}: {}",
                    escape_control(&facts.description)
                ));
            }
        }
        let is_kafka = matches!(program, Program::Kafka(_));
        let settings = setup.prepare(directory, is_kafka)?;
        let settings = merge(
            &Vec::from_iter(settings.split_whitespace()),
            &facts.settings,
        );
        let nodes = Nodes::start(program, directory, self.host, setup, &settings, interrupt)?;
        let address = nodes.bootstrap_servers();
        if let Program::Ringlog(path) = program {
            facts.description = nodes.ringlog_version() + &origin(path);
        }
        if setup == Setup::Acls {
            create_acls(&address)?;
        }
        if setup.node_count() > 1 {
            let is_complete = || Ok(admin::is_in_sync(&address)?.then_some(()));
            wait_for(START_TIME_MAX, interrupt, is_complete)?;
        }
        Ok(Broker {
            facts,
            setup,
            address,
            client_arguments: setup.client_arguments(directory),
            nodes: Some(nodes),
            process_id: None,
        })
    }
}

impl Broker {
    /// Returns one ID for each running node, or none if they are unknown.
    pub(super) fn process_ids(&self) -> Vec<u32> {
        let started = self.nodes.iter().flat_map(Nodes::process_ids);
        started.chain(self.process_id).collect()
    }

    /// Fails if `bench` started the broker and it has ended.
    pub(super) fn check_running(&mut self) -> Result<()> {
        let running = self.nodes.iter_mut().try_for_each(Nodes::check_running);
        running.with_context(|| format!("{} is no longer running", self.facts.name))
    }

    /// Returns whether a started broker still has files of a run's topic.
    pub(super) fn has_topic_files(&self) -> Result<bool> {
        let partitions = self.nodes.as_ref().map(|it| it.partitions(TOPIC_PREFIX));
        Ok(partitions.transpose()?.is_some_and(|it| !it.is_empty()))
    }
}

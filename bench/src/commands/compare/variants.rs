//! `--class`, `--replicas` and `--client`, which derive variants from the selected workloads.

use anyhow::{Result, anyhow, bail, ensure};
use clap::builder::{PossibleValuesParser, TypedValueParser};
use clap::error::{ContextKind, ErrorKind};
use clap::{Args, ValueEnum};

use super::client::{Client, ClientArgs};
use super::figures::Figure;
use super::setup::Setup;
use super::workloads::{JAVA, Load, Workload};
use crate::options::AckClass;

/// The defaults of the producer in `bench`, which the other clients get too.
const PRODUCER_DEFAULTS: &str = "-X batch.size=131072 -X linger.ms=5";

#[derive(Args, Clone, Debug)]
pub(super) struct VariantArgs {
    /// Run each workload in these durability modes, separated by commas [default: the workload's]
    #[arg(long, value_name = "MODE", value_enum, value_delimiter = ',')]
    #[arg(conflicts_with = "shape", help_heading = "Load")]
    class: Vec<Mode>,
    /// Run each workload on this many nodes, with a replica on each, separated by commas [default:
    /// the workload's]
    #[arg(long, value_name = "N", value_delimiter = ',')]
    #[arg(value_parser = PossibleValuesParser::new(["1", "3"]).try_map(|it| it.parse::<usize>()))]
    #[arg(conflicts_with = "shape", help_heading = "Load")]
    replicas: Vec<usize>,
    /// Run each workload with these clients, separated by commas [default: the workload's]
    #[arg(long, value_name = "CLIENT", value_enum, value_delimiter = ',')]
    #[arg(conflicts_with = "shape", help_heading = "Load")]
    client: Vec<ClientChoice>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Mode {
    PowerSafe,
    KillSafe,
    /// Each broker's own
    Default,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum ClientChoice {
    Bench,
    Java,
    Librdkafka,
}

/// One value of one of the options.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Choice {
    Mode(Mode),
    Replicas(usize),
    Client(ClientChoice),
}

/// One value of each option that is set.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Variant(Vec<Choice>);

impl VariantArgs {
    pub(super) fn is_empty(&self) -> bool {
        self.class.is_empty() && self.replicas.is_empty() && self.client.is_empty()
    }

    /// Returns every combination. Without options, that is one variant that changes nothing.
    pub(super) fn all(&self) -> Vec<Variant> {
        let lists = [
            Vec::from_iter(self.class.iter().copied().map(Choice::Mode)),
            Vec::from_iter(self.replicas.iter().copied().map(Choice::Replicas)),
            Vec::from_iter(self.client.iter().copied().map(Choice::Client)),
        ];
        let mut variants = vec![Variant::default()];
        for choices in lists.iter().filter(|it| !it.is_empty()) {
            for Variant(earlier) in std::mem::take(&mut variants) {
                for choice in choices {
                    let variant = Variant([&earlier[..], &[*choice]].concat());
                    if !variants.contains(&variant) {
                        variants.push(variant);
                    }
                }
            }
        }
        variants
    }
}

impl Variant {
    /// Returns the name of a workload in this variant, such as `produce/kill-safe/3-replicas`.
    pub(super) fn name(&self, workload: &str) -> String {
        let parts = self.0.iter().map(|choice| match choice {
            Choice::Mode(mode) => value_name(mode),
            Choice::Replicas(1) => "1-replica".to_owned(),
            Choice::Replicas(count) => format!("{count}-replicas"),
            Choice::Client(client) => value_name(client),
        });
        parts.fold(workload.to_owned(), |name, part| name + "/" + &part)
    }

    /// Fails if the workload has no such variant.
    pub(super) fn apply(&self, mut workload: Workload) -> Result<Workload> {
        for choice in &self.0 {
            match *choice {
                Choice::Mode(mode) => set_mode(&mut workload, mode)?,
                Choice::Replicas(count) => set_replicas(&mut workload, count)?,
                Choice::Client(client) => set_client(&mut workload, client)?,
            }
        }
        workload.is_default &= self.0.is_empty();
        // The names are needed until the program ends.
        workload.name = self.name(workload.name).leak();
        workload.reference = workload.reference.map(|it| &*self.name(it).leak());
        Ok(workload)
    }
}

fn value_name(value: &impl ValueEnum) -> String {
    let value = value.to_possible_value();
    value.map_or_else(String::new, |it| it.get_name().to_owned())
}

fn set_mode(workload: &mut Workload, mode: Mode) -> Result<()> {
    ensure!(workload.has_mode(), "it has no choice of --class");
    workload.uses_default_mode = mode == Mode::Default;
    workload.class = match mode {
        Mode::KillSafe => AckClass::K,
        Mode::PowerSafe | Mode::Default => AckClass::P,
    };
    workload.setup = match (workload.load, mode) {
        (Load::Queue | Load::Transactions | Load::Commits | Load::Compaction, Mode::Default) => {
            bail!("it sets the mode of the whole broker; choose power-safe or kill-safe")
        }
        (Load::Queue, Mode::KillSafe) => Setup::Queues,
        (Load::Queue, Mode::PowerSafe) => Setup::PowerSafeQueues,
        // Other runs change the default of that cluster.
        (_, Mode::Default) if workload.setup == Setup::Cluster => Setup::EmptyCluster,
        _ => workload.setup,
    };
    Ok(())
}

fn set_replicas(workload: &mut Workload, count: usize) -> Result<()> {
    if workload.setup.node_count() == count {
        return Ok(());
    }
    workload.setup = match (workload.setup, workload.load) {
        (Setup::Coordinators, Load::Transactions) => Setup::Cluster,
        (Setup::Cluster, Load::Transactions) => Setup::Coordinators,
        (Setup::Open, Load::EndToEnd) => Setup::GroupCluster,
        (Setup::Open, _) if workload.has_mode() => Setup::EmptyCluster,
        (Setup::Cluster | Setup::EmptyCluster | Setup::GroupCluster, _) => Setup::Open,
        _ => bail!("it has no choice of --replicas"),
    };
    Ok(())
}

fn set_client(workload: &mut Workload, choice: ClientChoice) -> Result<()> {
    let client = match choice {
        ClientChoice::Bench if !workload.has_foreign_client() => return Ok(()),
        ClientChoice::Bench => bail!("it has a client of its own"),
        ClientChoice::Java => Client::Java,
        ClientChoice::Librdkafka => Client::Librdkafka,
    };
    let options = (workload.options)
        .replace("--batch-size ", "-X batch.size=")
        .replace("--linger-ms ", "-X linger.ms=");
    let options = match workload.load {
        Load::Client(_) => options,
        Load::Produce if workload.setup != Setup::Tls => format!("{PRODUCER_DEFAULTS} {options}"),
        Load::EndToEnd => format!("{PRODUCER_DEFAULTS} {options} --tail"),
        _ => bail!("it has no choice of --client"),
    };
    workload.figures = match client {
        // The consumers of `--tail` measure no latency.
        _ if options.contains("--tail") => &[Figure::CpuMsPerMb],
        Client::Java => JAVA.figures,
        Client::Librdkafka if options.contains("--rate") => {
            &[Figure::CpuMsPerMb, Figure::DiskBytesPerByte]
        }
        Client::Librdkafka => &[Figure::MbPerS, Figure::CpuMsPerMb, Figure::DiskBytesPerByte],
    };
    if client == Client::Java {
        workload.ramp_share = JAVA.ramp_share;
    }
    workload.load = Load::Client(client);
    workload.options = options.leak();
    check_client_options(workload, &value_name(&choice))
}

/// Fails unless `bench client` accepts the workload's command.
fn check_client_options(workload: &Workload, client: &str) -> Result<()> {
    let command = workload.command(1.0).unwrap_or_default() + " -b host:1";
    let parser = ClientArgs::augment_args(clap::Command::new("client"));
    let Err(error) = parser.try_get_matches_from(command.split_whitespace()) else {
        return Ok(());
    };
    let option = error.get(ContextKind::InvalidArg).map(ToString::to_string);
    let option = option.unwrap_or_default();
    Err(match error.kind() {
        ErrorKind::MissingRequiredArgument => anyhow!("{client} needs {option}"),
        _ => anyhow!("{client} cannot apply its {option}"),
    })
}

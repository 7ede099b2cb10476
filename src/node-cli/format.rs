//! `ringlog format`: prepares empty log directories for a single node or a cluster member.
//!
//! It takes the options of `kafka-storage format`. Each one takes effect or is reported.

mod features;
mod scram;

use std::io::{Read, Write};

use anyhow::{Context, Result, anyhow, bail, ensure};
use clap::Args;
use ringlog_broker::shard::{Formatted, Shard};
use ringlog_config::{BrokerConfig, InitialVoters};
use ringlog_io::{self as io, ReactorOptions};
use ringlog_log_state::FirstQuorum;
use ringlog_protocol::types::{Release, TopicId};

pub use self::features::{FeatureLevel, level_name};
use self::scram::ScramArgument;
use super::ownership::OwnerGuard;
use super::start::ConfigArgs;
use super::terminal::escapes::escape_control;
use super::terminal::output::Output;

const CLUSTER_ID_SIZE_MAX: usize = 1024;

/// The letters of this command's short options.
const SHORT_OPTIONS: [char; 11] = ['c', 'f', 'g', 'h', 'I', 'N', 'o', 'r', 's', 'S', 't'];

// Kafka's parser accepts abbreviated options, and the last of a repeated one.
#[derive(Args, Clone, Debug)]
#[command(infer_long_args = true, args_override_self = true)]
pub struct FormatArgs {
    #[command(flatten)]
    config: ConfigArgs,
    /// ID of the cluster, the same on every node; `ringlog cluster random-uuid` generates one
    /// [default: cluster.id, or a new ID for a single node]
    #[arg(short = 't', long, value_name = "ID", value_parser = parse_cluster_id)]
    #[arg(allow_hyphen_values = true)]
    cluster_id: Option<String>,
    /// Make this controller the first voter of a dynamic quorum
    #[arg(short, long, group = "quorum")]
    standalone: bool,
    /// The first voters of a dynamic quorum, as ID@HOST:PORT:DIRECTORY_ID separated by commas; pass
    /// the same on every controller [default with --env: KAFKA_INITIAL_CONTROLLERS]
    #[arg(short = 'I', long, value_name = "LIST", group = "quorum")]
    #[arg(value_parser = InitialVoters::parse)]
    initial_controllers: Option<InitialVoters>,
    /// Format a node that joins an existing dynamic quorum
    #[arg(short = 'N', long, group = "quorum")]
    no_initial_controllers: bool,
    /// Create a SCRAM credential with the first metadata, as in
    /// 'SCRAM-SHA-256=[name=alice,password=secret]', or as @FILE with one on each line. Repeatable;
    /// pass the same on every controller
    #[arg(short = 'S', long, value_name = "CREDENTIAL")]
    #[allow(
        rustdoc::broken_intra_doc_links,
        reason = "the brackets are part of the value"
    )]
    add_scram: Vec<ScramArgument>,
    /// Also skip a single node's directory that Kafka formatted. Ringlog's own are always skipped
    #[arg(short = 'g', long)]
    ignore_formatted: bool,
    /// Kafka release whose feature levels the first metadata gets. Up to 4.1, Ringlog 0.2.0 can
    /// read it; pass the same on every controller [default: 4.4]
    #[arg(short, long, value_name = "VERSION", value_parser = FeatureLevel::parse_release)]
    release_version: Option<FeatureLevel>,
    /// Set metadata.version like --release-version, set ringlog.version (with 5, Ringlog 0.8.0 can
    /// read the metadata; each lower level, down to 0, adds the release before), or check the level
    /// of another feature (repeatable)
    #[arg(short, long, value_name = "FEATURE=LEVEL", value_parser = FeatureLevel::parse)]
    feature: Vec<FeatureLevel>,
}

/// Accepts any text, as Kafka does, except for an option that follows a missing ID.
pub fn parse_cluster_id(text: &str) -> Result<String, String> {
    if !(1..=CLUSTER_ID_SIZE_MAX).contains(&text.len()) {
        return Err(format!(
            "expected 1 to {CLUSTER_ID_SIZE_MAX} bytes, such as the output of `ringlog cluster \
             random-uuid`"
        ));
    }
    let name = text.strip_prefix('-').unwrap_or_default();
    let is_option = name.starts_with('-') || name.starts_with(SHORT_OPTIONS);
    if is_option && TopicId::parse(text.trim_end_matches('=')).is_none() {
        return Err("the ID seems to be missing; if this is it, pass -o cluster.id=ID".to_owned());
    }
    Ok(text.to_owned())
}

/// Generates an ID in Kafka's form that does not look like an option.
pub fn random_cluster_id() -> Result<String> {
    let mut bytes = [0; 16];
    std::fs::File::open("/dev/urandom")
        .and_then(|mut file| file.read_exact(&mut bytes))
        .context("cannot read /dev/urandom")?;
    // The first six bits choose the first character, and 62 is `-`.
    bytes[0] &= 0x7f;
    Ok(TopicId(bytes).to_string())
}

impl FormatArgs {
    /// Returns the arguments of a command that has no option besides its configuration.
    pub fn new(config: ConfigArgs) -> FormatArgs {
        FormatArgs {
            config,
            cluster_id: None,
            standalone: false,
            initial_controllers: None,
            no_initial_controllers: false,
            add_scram: Vec::new(),
            ignore_formatted: false,
            release_version: None,
            feature: Vec::new(),
        }
    }

    fn load_config(&self) -> Result<BrokerConfig> {
        let mut config = self.config.load()?;
        if let Some(id) = &self.cluster_id
            && let Some(configured) = config.cluster_id.replace(id.clone())
            && configured != *id
        {
            bail!("--cluster-id is {id}, but cluster.id is {configured}; correct or remove one");
        }
        Ok(config)
    }

    /// Returns the list of `--initial-controllers`, or else of Bitnami's variable.
    fn initial_voters(&self, config: &BrokerConfig) -> Result<Option<InitialVoters>> {
        const VARIABLE: &str = "KAFKA_INITIAL_CONTROLLERS";
        let (Some(list), cluster) = (config.initial_controllers(), config.cluster()) else {
            return Ok(self.initial_controllers.clone());
        };
        let reason =
            if self.initial_controllers.is_some() || self.standalone || self.no_initial_controllers
            {
                "an option selects the quorum"
            } else if !cluster.voters.is_empty() {
                "controller.quorum.voters defines a static quorum"
            } else if !cluster.is_controller {
                "this node is not a controller"
            } else {
                let voters = InitialVoters::parse(list);
                return Ok(Some(
                    voters.map_err(|cause| anyhow!("{VARIABLE}: {cause}"))?,
                ));
            };
        logging::warn!("{VARIABLE} has no effect, because {reason}");
        Ok(self.initial_controllers.clone())
    }

    /// Returns the quorum of a node that the options make a cluster member.
    fn member_of(&self, config: &BrokerConfig) -> Result<Option<FirstQuorum>> {
        let cluster = config.cluster();
        let has_voters = !cluster.voters.is_empty();
        let first_quorum = match self.initial_voters(config)? {
            Some(voters) => FirstQuorum::Listed(voters),
            None if self.standalone => FirstQuorum::Standalone,
            None if self.no_initial_controllers || (has_voters && self.cluster_id.is_some()) => {
                FirstQuorum::Configured
            }
            None => return Ok(None),
        };
        let option = option_name(&first_quorum);
        ensure!(
            !has_voters || first_quorum == FirstQuorum::Configured,
            "{option} starts a dynamic quorum, but controller.quorum.voters defines a static one; \
             omit {option}, or use controller.quorum.bootstrap.servers instead"
        );
        ensure!(
            cluster.is_controller || !self.standalone,
            "--standalone needs the controller role; omit it on a broker-only node"
        );
        ensure!(
            cluster.is_controller || first_quorum.listed_voter(config.node_id).is_none(),
            "{option} lists node {}, which is not a controller; add the controller role, or use a \
             node.id that no voter has",
            config.node_id
        );
        config.check_cluster()?;
        if let FirstQuorum::Listed(voters) = &first_quorum {
            config.check_initial_voters(voters)?;
        }
        Ok(Some(first_quorum))
    }

    /// Returns `None` if it skipped a directory of Kafka's.
    fn format(
        &self,
        config: &BrokerConfig,
        member_of: Option<&FirstQuorum>,
    ) -> Result<Option<Formatted>> {
        let credentials = scram::parse_all(&self.add_scram)?;
        io::preflight_client()?;
        let driver = io::DriverOptions::of_tool(config.io_driver());
        let _owner = OwnerGuard::new(&config.log_dirs);
        let options = ReactorOptions {
            name: "format".to_owned(),
            ..ReactorOptions::default()
        };
        let inputs = (config.clone(), member_of.cloned(), credentials);
        let levels = self.release_version.iter().chain(&self.feature);
        let release = levels
            .map(|it| it.release())
            .fold(Release::CURRENT, Release::min);
        let skips_kafkas = self.ignore_formatted;
        let shards = io::start_with_driver(options, driver, move |reactor| {
            let (config, member_of, credentials) = inputs.clone();
            async move {
                if skips_kafkas && Shard::is_formatted_by_kafka(&reactor, &config).await? {
                    return Ok(None);
                }
                let outcome =
                    Shard::format_as(&reactor, &config, member_of.as_ref(), &credentials, release);
                outcome.await.map(Some)
            }
        })?;
        let result = shards.join().into_iter().next();
        Ok(result.context("cannot format the log directories: no shard thread started")???)
    }
}

fn option_name(first_quorum: &FirstQuorum) -> &'static str {
    match first_quorum {
        FirstQuorum::Configured => "--no-initial-controllers",
        FirstQuorum::Standalone => "--standalone",
        FirstQuorum::Listed(_) => "--initial-controllers",
    }
}

/// Formats the configured directories. A directory that is already formatted is not changed.
pub fn run(args: &FormatArgs) -> Result<()> {
    ensure!(
        args.release_version.is_none() || !args.feature.iter().any(|it| it.is_metadata_version()),
        "--release-version and --feature both set metadata.version; omit one"
    );
    let config = args.load_config()?;
    let member_of = args.member_of(&config)?;
    let lines = match args.format(&config, member_of.as_ref())? {
        Some(outcome) => report(args, &config, member_of.as_ref(), &outcome),
        None => vec![format!(
            "{} is already formatted by Apache Kafka, so no option has an effect; `ringlog start` \
             imports it",
            config.log_dirs[0].display()
        )],
    };
    let mut out = Output::new();
    for line in lines {
        writeln!(out, "{}", escape_control(&line))?;
    }
    Ok(out.flush()?)
}

fn report(
    args: &FormatArgs,
    config: &BrokerConfig,
    member_of: Option<&FirstQuorum>,
    outcome: &Formatted,
) -> Vec<String> {
    let (mut lines, cluster_id) = (Vec::new(), &outcome.cluster_id);
    for (path, was_there) in &outcome.directories {
        let path = path.display();
        lines.push(if *was_there {
            format!("{path} is already formatted for cluster {cluster_id}")
        } else {
            format!("formatted {path} for cluster {cluster_id}")
        });
    }
    lines.extend(quorum_notes(config, member_of, outcome));
    let writes_metadata = !outcome.is_member || config.cluster().is_controller;
    if !args.add_scram.is_empty() {
        lines.push(credentials_note(outcome.has_started, writes_metadata).to_owned());
    }
    let release = args
        .release_version
        .iter()
        .map(|it| ("--release-version", it));
    for (option, level) in release.chain(args.feature.iter().map(|it| ("--feature", it))) {
        lines.push(if outcome.has_started || !writes_metadata {
            format!(
                "{option} has no effect, because this node does not create the metadata; \
                 `ringlog cluster features` shows the levels"
            )
        } else {
            level.report(option, outcome.first_release)
        });
    }
    lines
}

/// Says what the node will do at startup, where that may differ from what the options ask for.
fn quorum_notes(
    config: &BrokerConfig,
    member_of: Option<&FirstQuorum>,
    outcome: &Formatted,
) -> Vec<String> {
    let (cluster, stored) = (config.cluster(), &outcome.first_quorum);
    let mut notes = Vec::new();
    if let Some(wanted) = member_of.filter(|wanted| *wanted != stored && cluster.voters.is_empty())
    {
        let option = option_name(wanted);
        notes.push(format!(
            "{option} has no effect, because this node was first formatted differently"
        ));
    }
    let mut directories = outcome.directories.iter();
    let is_new = directories.all(|(_, was_there)| !was_there);
    let is_new_controller = is_new && cluster.is_controller && cluster.voters.is_empty();
    let own_port = cluster.controller_address.map_or(0, |(_, port)| port);
    let listed = stored.listed_voter(config.node_id);
    notes.extend(match (stored, listed.map(|voter| voter.endpoint.port)) {
        _ if !outcome.is_member && cluster.names_other_nodes => Some(
            "this single node keeps its data, and founds the cluster when it next starts".into(),
        ),
        _ if !outcome.is_member => member_of.map(|_| {
            "this node remains a single node until its configuration names other nodes".into()
        }),
        _ if !is_new_controller => None,
        (FirstQuorum::Configured, _) => Some(
            "this controller joins an existing quorum; a new one needs --standalone or \
             --initial-controllers"
                .into(),
        ),
        (FirstQuorum::Listed(_), None) => Some(
            "--initial-controllers does not list this controller, so it starts as an observer"
                .into(),
        ),
        (_, Some(port)) if port != own_port => Some(format!(
            "--initial-controllers lists this controller with port {port}, but it advertises port \
             {own_port}; other nodes must be able to reach both"
        )),
        _ => None,
    });
    notes
}

fn credentials_note(has_started: bool, is_used: bool) -> &'static str {
    match (has_started, is_used) {
        (_, false) => "--add-scram has no effect on a broker; pass it on every controller",
        (true, true) => {
            "this node has started before, and --add-scram has no effect once it has metadata; \
             use `ringlog user` then"
        }
        (false, true) => "the SCRAM credentials are created with the first metadata",
    }
}

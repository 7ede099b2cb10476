//! The image's default command, which formats a new cluster node as Kafka's image does.
//!
//! An empty directory may be a lost or unmounted volume, so these rules protect the data:
//!
//! - A node is formatted only if all of its directories are empty, and none is below a mount point
//!   that is listed but not mounted.
//! - The default cluster ID is used only for that, and is never compared with stored data.

use std::fs;
use std::io::{ErrorKind, Write};
use std::path::Path;

use anyhow::{Context, Result, anyhow, bail};
use clap::Args;
use ringlog_config::{BrokerConfig, Source};
use ringlog_io::check_mounted;
use ringlog_node_cli::format::{self, FormatArgs};
use ringlog_node_cli::start::{self, ConfigArgs};
use ringlog_storage::log::is_foreign_entry;

use super::volumes;

/// The ID that `apache/kafka` uses without `CLUSTER_ID`.
const DEFAULT_CLUSTER_ID: &str = "5L6g3nShT-eMCtK--X86sw";

#[derive(Args, Clone, Debug)]
pub(crate) struct NodeArgs {
    #[command(flatten)]
    config: ConfigArgs,
    /// Set one key unless the configuration sets it (repeatable)
    #[arg(long = "default", value_name = "KEY=VALUE")]
    defaults: Vec<String>,
}

impl NodeArgs {
    fn with_defaults(&self) -> Result<ConfigArgs> {
        let (given, mut args) = (self.config.load_silently()?, self.config.clone());
        for setting in &self.defaults {
            let (key, _) = setting
                .split_once('=')
                .context("--default needs KEY=VALUE")?;
            let current = given.settings.get(key);
            if current.is_none_or(|it| it.source == Source::Default) {
                args.add_override(setting);
            }
        }
        Ok(args)
    }
}

pub(super) fn run(args: &NodeArgs) -> Result<()> {
    let args = args.with_defaults()?;
    let config = args.load_silently()?;
    volumes::warn_of_unused(&config);
    format_and_start(&args, &config).map_err(|error| match volumes::denied_access(&config) {
        Some(explanation) => anyhow!("{error:#}. {explanation}"),
        None => error,
    })
}

fn format_and_start(args: &ConfigArgs, config: &BrokerConfig) -> Result<()> {
    // A single node formats itself at startup.
    if config.cluster().names_other_nodes && config.log_dirs.iter().all(|it| is_empty(it)) {
        for path in &config.log_dirs {
            if let Err(absent) = check_mounted(path) {
                let path = path.display();
                bail!("log directory {path}: is not formatted, and {absent}; mount it");
            }
        }
        let mut args = args.clone();
        if config.cluster_id.is_none() {
            logging::warn!(
                "CLUSTER_ID is not set, so this node gets the default ID {DEFAULT_CLUSTER_ID}, \
                 which does not keep it out of other clusters with that ID"
            );
            args.add_override(&format!("cluster.id={DEFAULT_CLUSTER_ID}"));
        }
        format::run(&FormatArgs::new(args))?;
    }
    start::run_and_announce(args, &|| {
        // A closed pipe must not stop the broker.
        let _ = writeln!(
            std::io::stdout(),
            "Ready. For tools that wait for Kafka's log lines: [KafkaServer id={}] started; Kafka \
             Server started; Transitioning from RECOVERY to RUNNING",
            config.node_id
        );
    })
}

/// Returns whether a directory is missing, or shows no use by a broker. An unreadable directory is
/// not empty.
fn is_empty(directory: &Path) -> bool {
    let is_ignored = |name: &str| match name {
        // Left by an interrupted format.
        "meta.properties.tmp" => true,
        ".kafka_cleanshutdown" => false,
        _ => is_foreign_entry(name),
    };
    match fs::read_dir(directory) {
        Ok(mut entries) => {
            entries.all(|entry| entry.is_ok_and(|it| is_ignored(&it.file_name().to_string_lossy())))
        }
        Err(error) => error.kind() == ErrorKind::NotFound,
    }
}

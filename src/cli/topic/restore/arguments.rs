//! The options of `ringlog topic restore`, and the store that they name.

use std::path::PathBuf;

use anyhow::{Context, Result, anyhow};
use clap::Args;
use ringlog_config::{STORE_URL, StoreLocation, StoreSettings};
use ringlog_node_cli::start::ConfigArgs;
use ringlog_protocol::types::TopicId;

use crate::topic::topic_id;

#[derive(Args, Clone, Debug, Default)]
pub(crate) struct RestoreArgs {
    /// Name of the stored topic [default: list the topics of the store]
    pub(super) topic: Option<String>,
    /// The store: s3://BUCKET/PREFIX or file:///DIRECTORY
    #[arg(long)]
    pub(super) url: Option<String>,
    /// Read the store's URL, endpoint and credentials from a broker's server.properties file
    #[arg(long, value_name = "FILE")]
    pub(super) broker_config: Option<PathBuf>,
    /// Read the broker's settings from KAFKA_* and KAFKA_CFG_* environment variables
    #[arg(long)]
    pub(super) env: bool,
    /// Set one broker key, such as remote.log.storage.s3.endpoint (repeatable)
    #[arg(short = 'o', value_name = "KEY=VALUE")]
    pub(super) overrides: Vec<String>,
    /// ID of the stored topic, if several have the name
    #[arg(long, value_parser = topic_id, requires = "topic", allow_hyphen_values = true)]
    pub(super) topic_id: Option<TopicId>,
    /// Name of the new topic [default: the stored name]
    #[arg(long = "as", value_name = "NEW_NAME", requires = "topic")]
    pub(super) new_name: Option<String>,
    /// Number of replicas [default: the broker's default.replication.factor]
    #[arg(short, long, value_parser = clap::value_parser!(i16).range(1..), requires = "topic")]
    pub(super) replication_factor: Option<i16>,
    /// Topic configuration that replaces the stored value; a time may have a unit (repeatable)
    #[arg(short, long = "config", value_name = "KEY=VALUE", requires = "topic")]
    pub(super) configs: Vec<String>,
    /// Own the stored objects, so that retention and topic deletion remove them, and stop the old
    /// cluster's uploads for good [default: only read them]
    #[arg(long, requires = "topic")]
    pub(super) take_over: bool,
    /// Restore without checking that the store has all objects
    #[arg(long, requires = "topic")]
    pub(super) skip_object_check: bool,
    /// Restore even if the retention then deletes stored records at once
    #[arg(long, requires = "topic")]
    pub(super) allow_expiry: bool,
    /// Restore even if the brokers name the store differently, such as by another mount point
    #[arg(long, requires = "topic")]
    pub(super) skip_store_check: bool,
    /// Check the restore and show it without creating the topic
    #[arg(long, requires = "topic")]
    pub(super) dry_run: bool,
    /// Print one JSON object per line
    #[arg(long)]
    pub(super) json: bool,
}

impl RestoreArgs {
    pub(super) fn store_settings(&self) -> Result<StoreSettings> {
        let mut overrides = self.overrides.clone();
        if let Some(url) = &self.url {
            // Not a parser of clap's, whose error would repeat credentials in the URL.
            let location = url.trim().parse::<StoreLocation>();
            location.map_err(|reason| anyhow!("invalid --url: {reason}"))?;
            overrides.push(format!("{STORE_URL}={url}"));
        }
        let sources = ConfigArgs::new(self.broker_config.clone(), self.env, overrides);
        StoreSettings::of(&sources.load_silently()?.settings).with_context(|| {
            format!("no store is named; pass --url, or --broker-config with `{STORE_URL}` set")
        })
    }
}

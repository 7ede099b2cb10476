//! `kafka-console-producer.sh`, with Kafka's default line reader.

use anyhow::{Result, bail, ensure};
use clap::Args;
use ringlog_client::client::ClientRole;

use super::command::{BROKER_WAIT_MAX, is_true, parse_property};
use crate::client::properties::{PropertyArgs, PropertyOption};
use crate::client::session::{self, ServerArgs};
use crate::produce::{Layout, produce};

#[derive(Args, Clone, Debug)]
#[command(infer_long_args = true)]
pub(crate) struct ProducerArgs {
    #[command(flatten)]
    server: ServerArgs,
    /// The name of --bootstrap-server before Kafka 4.0
    #[arg(long, value_name = "HOST:PORT", conflicts_with = "bootstrap_server")]
    broker_list: Option<String>,
    /// Topic to produce to
    #[arg(long)]
    topic: String,
    /// parse.key, key.separator, ignore.error or null.marker (repeatable)
    #[arg(long, alias = "reader-property", value_name = "KEY=VALUE")]
    #[arg(value_parser = parse_property)]
    property: Vec<(String, String)>,
    /// none, gzip, snappy, lz4 or zstd
    #[arg(long, value_name = "CODEC", num_args = 0..=1, default_missing_value = "gzip")]
    compression_codec: Option<String>,
    /// 0, 1 or all
    #[arg(long, value_name = "ACKS", allow_negative_numbers = true)]
    request_required_acks: Option<String>,
    /// Size of a full batch
    #[arg(long, value_name = "BYTES")]
    batch_size: Option<u32>,
    /// Time that a batch waits for more records
    #[arg(long, value_name = "MILLISECONDS")]
    timeout: Option<u32>,
    /// Has no effect: records always keep their order, and a failure always ends the command
    #[arg(long)]
    sync: bool,
}

pub(super) fn run(args: &ProducerArgs) -> Result<()> {
    let layout = layout(&args.property)?;
    let (codec, acks) = (&args.compression_codec, &args.request_required_acks);
    let options = [
        PropertyOption::new(
            "--broker-list",
            "bootstrap.servers",
            args.broker_list.as_ref(),
        ),
        PropertyOption::new("--compression-codec", "compression.type", codec.as_ref()),
        PropertyOption::new("--request-required-acks", "acks", acks.as_ref()),
        PropertyOption::new("--batch-size", "batch.size", args.batch_size),
        PropertyOption::new("--timeout", "linger.ms", args.timeout),
    ];
    let properties = args.server.load(&PropertyArgs::default(), &options)?;
    let (topic, own, role) = (args.topic.clone(), properties.clone(), ClientRole::Producer);
    session::run_when_reachable(&properties, role, BROKER_WAIT_MAX, move |session| {
        let (topic, properties, layout) = (topic.clone(), own.clone(), layout.clone());
        async move { produce(&session, &topic, &properties, layout).await }
    })
}

fn layout(properties: &[(String, String)]) -> Result<Layout> {
    let mut layout = Layout::lines();
    let (mut parses_key, mut ignores_errors, mut separator) = (false, false, "\t");
    for (key, value) in properties {
        match key.as_str() {
            "parse.key" => parses_key = is_true(key, value)?,
            "ignore.error" => ignores_errors = is_true(key, value)?,
            "key.separator" => separator = value,
            "null.marker" => layout.null_marker = Some(value.clone().into_bytes()),
            _ => bail!(
                "--property {key} is not supported; use parse.key, key.separator, ignore.error or \
                 null.marker, and --command-property for the producer's settings"
            ),
        }
    }
    ensure!(!separator.is_empty(), "key.separator must not be empty");
    layout.key_delimiter = parses_key.then(|| separator.into());
    layout.requires_key = !ignores_errors;
    Ok(layout)
}

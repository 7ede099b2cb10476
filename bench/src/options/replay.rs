//! The command line of `bench replay`.

use std::path::PathBuf;

use anyhow::{Result, ensure};
use clap::Args;
use ringlog_client::client::ClientProperties;

use super::topic::TopicArgs;
use super::{BrokerArgs, THREAD_COUNT_MAX, quantity, seconds};

const PARTITION_COUNT_MAX: u64 = 100_000;
const IN_FLIGHT_MAX: u64 = 1000;
/// The limit of a value, a batch and a request.
const SIZE_MAX: u64 = 64 << 20;

#[derive(Args, Clone, Debug)]
pub(crate) struct ReplayArgs {
    #[command(flatten)]
    pub(crate) broker: BrokerArgs,
    /// Parent directory for the embedded broker's data [default: target/bench-data if ./target
    /// exists, otherwise bench-data]
    #[arg(long, value_name = "DIR", conflicts_with = "bootstrap_server")]
    pub(crate) dir: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) topic: TopicArgs,
    #[command(flatten)]
    pub(crate) load: ReplayLoad,
    /// Length of the measurement: seconds, or a duration such as 5m
    #[arg(long, value_name = "TIME", default_value_t = 5.0, value_parser = seconds)]
    pub(crate) seconds: f64,
    /// Length of the warm-up, which is not measured
    #[arg(long, value_name = "TIME", default_value_t = 1.0, value_parser = seconds)]
    pub(crate) warmup_seconds: f64,
    /// Stop after this many bytes of requests [default: half of the free space; 8 GiB on an
    /// external broker]
    #[arg(long, value_name = "BYTES", value_parser = quantity::positive::<u64>)]
    pub(crate) max_bytes: Option<u64>,
    /// Print the report as JSON
    #[arg(long)]
    pub(crate) json: bool,
}

/// The shape of the requests, and how many are outstanding.
#[derive(Args, Clone, Copy, Debug, serde::Serialize)]
pub(crate) struct ReplayLoad {
    /// Number of partitions
    #[arg(long, value_name = "N", default_value_t = 16)]
    #[arg(value_parser = up_to::<PARTITION_COUNT_MAX>)]
    pub(crate) partitions: usize,
    /// Size of each record's value
    #[arg(long, value_name = "BYTES", default_value_t = 1024, value_parser = up_to::<SIZE_MAX>)]
    pub(crate) record_size: usize,
    /// A batch has as many records as fit in this size, and at least one
    #[arg(long, value_name = "BYTES", default_value_t = 128 << 10)]
    #[arg(value_parser = up_to::<SIZE_MAX>)]
    pub(crate) batch_size: usize,
    /// A request has one batch for each of as many partitions as fit in this size, and at least one
    #[arg(long, value_name = "BYTES", default_value_t = 1 << 20)]
    #[arg(value_parser = up_to::<SIZE_MAX>)]
    pub(crate) request_size: usize,
    /// Number of connections to each leader
    #[arg(long, value_name = "N", default_value_t = 2, value_parser = connection_count)]
    pub(crate) connections: usize,
    /// Requests in flight on each connection
    #[arg(long, value_name = "N", default_value_t = 5, value_parser = up_to::<IN_FLIGHT_MAX>)]
    pub(crate) in_flight: usize,
}

fn up_to<const MAX: u64>(text: &str) -> Result<usize, String> {
    quantity::within(text, 1..=MAX)
}

fn connection_count(text: &str) -> Result<usize, String> {
    quantity::within(text, 1..=THREAD_COUNT_MAX as u64)
}

impl ReplayArgs {
    /// Loads the client properties, and rejects the options that prepared requests cannot honour.
    pub(crate) fn properties(&self) -> Result<ClientProperties> {
        let properties = self.broker.load(self.topic.properties()?, &[])?;
        let protocol = properties.get("security.protocol");
        ensure!(
            protocol.is_none_or(|it| it.eq_ignore_ascii_case("PLAINTEXT")),
            "`bench replay` needs a PLAINTEXT listener; use `bench produce` for TLS and SASL"
        );
        ensure!(
            self.broker.metrics_url.is_empty(),
            "`bench replay` takes no profile; omit --metrics-url"
        );
        ensure!(self.seconds > 0.0, "--seconds must be more than 0");
        Ok(properties)
    }
}

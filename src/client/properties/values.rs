//! Parses the value of each client property into the option that it controls.

use std::ops::RangeInclusive;
use std::time::Duration;

use ringlog_protocol::batch::Codec;
use ringlog_protocol::types::{Timestamp, parse_duration};

use super::ClientRole;
use crate::cluster_view::BrokerAddress;
use crate::fetcher::{FetchOptions, Isolation, OffsetReset, StartOffset};
use crate::options::ClientOptions;
use crate::producer::{Acks, ProducerOptions};
use crate::{canonical_names, security};

/// Longer times are shortened to this, ten years. Files use `Long.MAX_VALUE` to mean "no limit".
const TIME_MAX: Duration = Duration::from_secs(10 * 365 * 86_400);

const INT_MAX: i64 = i32::MAX as i64;

/// Everything that properties can set.
#[derive(Default)]
pub(super) struct Options {
    pub(super) client: ClientOptions,
    pub(super) producer: ProducerOptions,
    pub(super) retries: Option<u32>,
    pub(super) ignores_keys: bool,
    pub(super) transaction_timeout: Option<Duration>,
    pub(super) fetch: FetchOptions,
}

/// The error is the reason why a value is invalid.
type Parsed<T> = Result<T, String>;

impl Options {
    /// Applies one property. Validates the value even if `role` does not use it.
    pub(super) fn apply(&mut self, role: ClientRole, key: &str, value: &str) -> Parsed<()> {
        reject_unsupported(key, value)?;
        apply_to_client(&mut self.client, role, key, value)?;
        apply_to_producer(self, key, value)?;
        apply_to_fetcher(&mut self.fetch, key, value)
    }
}

/// Rejects the properties that would be unsafe to ignore.
fn reject_unsupported(key: &str, value: &str) -> Parsed<()> {
    if key == "bootstrap.controllers" && !value.is_empty() {
        let reason = "this client cannot connect to controllers; use bootstrap.servers instead";
        return Err(reason.to_owned());
    }
    Ok(())
}

fn apply_to_client(
    client: &mut ClientOptions,
    role: ClientRole,
    key: &str,
    value: &str,
) -> Parsed<()> {
    let is_producer = role == ClientRole::Producer;
    match key {
        "bootstrap.servers" => client.bootstrap_servers = servers(value)?,
        "security.protocol" => _ = security::protocol(value)?,
        canonical_names::KEY => _ = canonical_names::is_selected(value)?,
        "client.id" if !value.is_empty() => value.clone_into(&mut client.client_id),
        "request.timeout.ms" => client.request_timeout = time(value)?,
        "socket.connection.setup.timeout.ms" => client.connect_timeout = time(value)?,
        "metadata.max.age.ms" => client.metadata_max_age = time(value)?,
        "retry.backoff.ms" => client.retry_backoff = time(value)?,
        "retry.backoff.max.ms" => client.retry_backoff_max = time(value)?,
        "reconnect.backoff.ms" => client.reconnect_backoff = time(value)?,
        "reconnect.backoff.max.ms" => client.reconnect_backoff_max = time(value)?,
        "max.block.ms" => set_if(is_producer, &mut client.api_timeout, time(value)?),
        "default.api.timeout.ms" => set_if(!is_producer, &mut client.api_timeout, time(value)?),
        "max.in.flight.requests.per.connection" => {
            set_if(
                is_producer,
                &mut client.in_flight_max,
                number(value, 1..=INT_MAX)?,
            );
        }
        "allow.auto.create.topics" => {
            let applies = role != ClientRole::Admin;
            set_if(
                applies,
                &mut client.allow_auto_create_topics,
                boolean(value)?,
            );
        }
        _ => {}
    }
    Ok(())
}

fn apply_to_producer(options: &mut Options, key: &str, value: &str) -> Parsed<()> {
    let producer = &mut options.producer;
    match key {
        "acks" => {
            producer.acks = match value.to_ascii_lowercase().as_str() {
                "0" => Acks::None,
                "1" => Acks::Leader,
                "all" | "-1" => Acks::All,
                _ => return Err("expected 0, 1, all or -1".to_owned()),
            };
        }
        // In Kafka, 0 disables batching. Here 1 does.
        "batch.size" => producer.batch_size = number::<usize>(value, 0..=INT_MAX)?.max(1),
        "buffer.memory" => producer.buffer_memory = number(value, 1..=i64::MAX)?,
        "compression.type" => {
            let codec = Codec::from_name(&value.to_ascii_lowercase());
            producer.compression.codec = codec.ok_or("expected none, gzip, snappy, lz4 or zstd")?;
        }
        // The level is applied once the codec is known.
        "compression.gzip.level" => _ = number::<i32>(value, -1..=9)?,
        "compression.lz4.level" => _ = number::<i32>(value, 1..=17)?,
        "compression.zstd.level" => _ = number::<i32>(value, -131_072..=22)?,
        // In librdkafka, 0 means no limit. Java's producer rejects it.
        "delivery.timeout.ms" if value == "0" => producer.delivery_timeout = TIME_MAX,
        "delivery.timeout.ms" => producer.delivery_timeout = time(value)?,
        "enable.idempotence" => producer.is_idempotent = boolean(value)?,
        "linger.ms" => producer.linger = time(value)?,
        "max.request.size" => producer.request_size_max = number(value, 1..=INT_MAX)?,
        "partitioner.adaptive.partitioning.enable" => producer.is_adaptive = boolean(value)?,
        "partitioner.availability.timeout.ms" => producer.availability_timeout = time(value)?,
        "partitioner.ignore.keys" => options.ignores_keys = boolean(value)?,
        "retries" => options.retries = Some(number(value, 0..=INT_MAX)?),
        "transaction.timeout.ms" => options.transaction_timeout = Some(time(value)?),
        _ => {}
    }
    Ok(())
}

fn apply_to_fetcher(fetch: &mut FetchOptions, key: &str, value: &str) -> Parsed<()> {
    match key {
        "auto.offset.reset" => {
            fetch.reset = match start_offset(value, 0) {
                Some(StartOffset::Earliest) => OffsetReset::Earliest,
                Some(StartOffset::Latest) => OffsetReset::Latest,
                Some(_) => OffsetReset::Nearest,
                None if reset_policy(value) == "none" => OffsetReset::Error,
                None => return Err("expected earliest, latest, none or by_duration:PT1H".into()),
            };
        }
        "check.crcs" => fetch.check_crcs = boolean(value)?,
        "fetch.max.bytes" => fetch.max_bytes = number(value, 0..=INT_MAX)?,
        "fetch.max.wait.ms" => fetch.max_wait = time(value)?,
        "fetch.min.bytes" => fetch.min_bytes = number(value, 0..=INT_MAX)?,
        "isolation.level" => {
            fetch.isolation = match value.to_ascii_lowercase().as_str() {
                "read_committed" => Isolation::ReadCommitted,
                "read_uncommitted" => Isolation::ReadUncommitted,
                _ => return Err("expected read_committed or read_uncommitted".to_owned()),
            };
        }
        "max.partition.fetch.bytes" => fetch.partition_max_bytes = number(value, 0..=INT_MAX)?,
        _ => {}
    }
    Ok(())
}

/// Returns a value of `auto.offset.reset` in lowercase, with Java's word for one of librdkafka's.
pub(super) fn reset_policy(value: &str) -> String {
    let value = value.to_ascii_lowercase();
    match value.as_str() {
        "smallest" | "beginning" => "earliest".to_owned(),
        "largest" | "end" => "latest".to_owned(),
        "error" => "none".to_owned(),
        _ => value,
    }
}

/// Returns the position that a value of `auto.offset.reset` selects.
pub(super) fn start_offset(value: &str, now: Timestamp) -> Option<StartOffset> {
    match reset_policy(value).as_str() {
        "earliest" => Some(StartOffset::Earliest),
        "latest" => Some(StartOffset::Latest),
        other => {
            let age = parse_duration(other.strip_prefix("by_duration:")?)?;
            let age_ms = i64::try_from(age.as_millis()).unwrap_or(i64::MAX);
            Some(StartOffset::Timestamp(now.saturating_sub(age_ms).max(0)))
        }
    }
}

fn set_if<T>(applies: bool, option: &mut T, value: T) {
    if applies {
        *option = value;
    }
}

fn servers(value: &str) -> Parsed<Vec<String>> {
    let servers = ClientOptions::new(value).bootstrap_servers;
    for server in &servers {
        BrokerAddress::parse(server).map_err(|error| error.to_string())?;
    }
    if servers.is_empty() {
        Err("expected at least one HOST:PORT".to_owned())
    } else {
        Ok(servers)
    }
}

pub(super) fn number<T: TryFrom<i64>>(value: &str, range: RangeInclusive<i64>) -> Parsed<T> {
    let number = value.parse().ok().filter(|number| range.contains(number));
    let number = number.and_then(|number| T::try_from(number).ok());
    number.ok_or_else(|| {
        format!(
            "expected an integer from {} to {}",
            range.start(),
            range.end()
        )
    })
}

pub(super) fn time(value: &str) -> Parsed<Duration> {
    let time = value.parse().ok().map(Duration::from_millis);
    // librdkafka's `linger.ms` takes a fraction.
    let fraction = || Duration::try_from_secs_f64(value.parse::<f64>().ok()? / 1000.0).ok();
    let time = time.or_else(|| parse_duration(value)).or_else(fraction);
    let time = time.ok_or("expected milliseconds, or a duration such as 30s")?;
    Ok(time.min(TIME_MAX))
}

/// Parses Java's words and librdkafka's.
pub(crate) fn boolean(value: &str) -> Parsed<bool> {
    match value.to_ascii_lowercase().as_str() {
        "true" | "t" | "1" => Ok(true),
        "false" | "f" | "0" => Ok(false),
        _ => Err("expected true or false".to_owned()),
    }
}

//! The broker's typed configuration, validated as a whole.

pub(super) mod connection_rate;
pub(super) mod cordon;
pub(super) mod dynamic;
pub(super) mod fetch_path;
pub(super) mod ineffective;
pub(super) mod io_budgets;
pub(super) mod io_driver;
pub(super) mod listener;
mod localhost;
pub(super) mod memory;
mod profiling;
pub(super) mod shard_cpus;
pub(super) mod together;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use ringlog_protocol::types::NodeId;

use self::cordon::CORDONED_LOG_DIRS;
use self::listener::{HostPort, Listener};
use super::cluster::ClusterConfig;
use super::cluster::host_share::HostShare;
use super::coordinators::assignors;
use super::error::ConfigErrors;
use super::settings::{Settings, Source};
use super::sources::inputs::Inputs;
use super::sources::loader;
use super::topic::TopicConfig;
use super::{ScramUser, cluster, security_keys, tiering};

/// `metrics.listener`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MetricsListener {
    pub address: HostPort,
    /// The listener was configured explicitly, so startup fails if it cannot be bound. The default
    /// is bound only if it is free, so that several brokers can start on one machine.
    pub is_required: bool,
}

/// The broker's settings. They are plain data, built once at startup and copied to each shard.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct BrokerConfig {
    pub node_id: NodeId,
    /// If set, `meta.properties` must have this cluster ID.
    pub cluster_id: Option<String>,
    /// The listeners for clients; names and ports differ. Empty only on a controller-only node.
    pub listeners: Vec<Listener>,
    /// The same names as `listeners`, not necessarily all. A host that is empty stands for the
    /// machine's host name, port 0 for the port that the listener of that name was bound to.
    pub advertised_listeners: Vec<Listener>,
    /// The address of the broker's monitoring pages; `None` disables them.
    pub metrics_listener: Option<MetricsListener>,
    /// At least one.
    pub log_dirs: Vec<PathBuf>,

    pub num_partitions: i32,
    pub default_replication_factor: i16,
    pub auto_create_topics_enable: bool,
    pub delete_topic_enable: bool,
    pub max_request_partition_size_limit: usize,

    pub socket_request_max_bytes: usize,
    /// `None`: idle connections stay open.
    pub connections_max_idle: Option<Duration>,
    /// Host names or addresses that have their own connection limit.
    pub max_connections_per_ip_overrides: Vec<(String, usize)>,
    /// `None`: the kernel adapts it.
    pub socket_send_buffer_bytes: Option<usize>,
    /// `None`: the kernel adapts it.
    pub socket_receive_buffer_bytes: Option<usize>,
    /// For the whole broker; `None`: no limit beside `shard_request_memory_bytes`.
    pub queued_max_request_bytes: Option<usize>,

    pub fetch_max_bytes: usize,
    pub max_incremental_fetch_session_cache_slots: usize,

    pub producer_id_expiration_check_interval: Duration,
    pub log_unflushed_bytes_max: u64,
    /// The largest segment size, overriding a topic's `segment.bytes`, which is at least 1 MiB. It
    /// has no key, and exists for simulations, whose logs never grow that large.
    pub log_segment_size_limit: u64,
    pub log_retention_check_interval: Duration,
    /// The rate for the whole broker; `None` disables the verification of sealed segments.
    pub log_verify_bytes_per_second: Option<u64>,
    pub log_verify_interval: Duration,
    /// How long the directories of deleted partitions stay on disk.
    pub log_segment_delete_delay: Duration,

    /// `None`: one for each usable CPU.
    pub shards: Option<usize>,
    pub shard_request_memory_bytes: usize,
    pub shard_response_memory_bytes: usize,
    pub shard_tail_cache_bytes: usize,
    /// `None`: chosen automatically.
    pub shard_spin_before_park: Option<Duration>,

    /// The settings of a topic without overrides.
    pub topic_defaults: TopicConfig,
    /// The source of the other fields, for DescribeConfigs and [`TopicConfig::resolve`].
    pub settings: Settings,
}

impl Default for BrokerConfig {
    fn default() -> BrokerConfig {
        match BrokerConfig::load(None, &[]) {
            Ok(config) => config,
            Err(errors) => panic!("the table's defaults do not go together: {errors}"),
        }
    }
}

impl BrokerConfig {
    /// Reads a properties file, given as its name and text, then the `key=value` overrides.
    /// [`Settings::warnings`] of `settings` are to be logged by the caller.
    pub fn load(
        file: Option<(&str, &str)>,
        overrides: &[String],
    ) -> Result<BrokerConfig, ConfigErrors> {
        BrokerConfig::from_inputs(Inputs {
            file,
            host: None,
            overrides,
        })
    }

    /// Like [`BrokerConfig::load`], with the environment and config providers.
    #[doc(hidden)]
    pub fn from_inputs(inputs: Inputs<'_>) -> Result<BrokerConfig, ConfigErrors> {
        let mut settings = loader::load(inputs)?;
        together::follow_size_keys(&mut settings);
        assignors::normalize(&mut settings);
        let log_dirs = log_dirs(&settings)?;
        check_journal_dir(&settings, &log_dirs)?;
        tiering::check_on_load(&mut settings, &log_dirs)?;
        check_together(&settings)?;
        localhost::check(&settings)?;
        settings.shard_cpus()?;
        let node_id = int(&settings, "node.id");
        let cluster = ClusterConfig::read(&settings, node_id);
        cluster::check::check_on_load(&mut settings, node_id, &cluster)?;
        let (listeners, advertised_listeners) = client_listeners(&settings, &cluster)?;
        security_keys::check::check_on_load(&mut settings)?;
        Ok(BrokerConfig {
            node_id,
            cluster_id: settings.text_if_set("cluster.id").map(str::to_owned),
            advertised_listeners,
            listeners,
            metrics_listener: metrics_listener(&settings, HostShare::of(&cluster))?,
            log_dirs,
            num_partitions: int(&settings, "num.partitions"),
            default_replication_factor: int(&settings, "default.replication.factor"),
            auto_create_topics_enable: settings.boolean("auto.create.topics.enable"),
            delete_topic_enable: settings.boolean("delete.topic.enable"),
            max_request_partition_size_limit: int(&settings, "max.request.partition.size.limit"),
            socket_request_max_bytes: int(&settings, "socket.request.max.bytes"),
            connections_max_idle: u64::try_from(settings.number("connections.max.idle.ms"))
                .ok()
                .map(Duration::from_millis),
            max_connections_per_ip_overrides: per_ip_overrides(&settings)?,
            socket_send_buffer_bytes: positive(&settings, "socket.send.buffer.bytes"),
            socket_receive_buffer_bytes: positive(&settings, "socket.receive.buffer.bytes"),
            queued_max_request_bytes: positive(&settings, "queued.max.request.bytes"),
            fetch_max_bytes: int(&settings, "fetch.max.bytes"),
            max_incremental_fetch_session_cache_slots: int(
                &settings,
                "max.incremental.fetch.session.cache.slots",
            ),
            producer_id_expiration_check_interval: Duration::from_millis(int(
                &settings,
                "producer.id.expiration.check.interval.ms",
            )),
            log_unflushed_bytes_max: int(&settings, "log.unflushed.bytes.max"),
            log_segment_size_limit: u64::MAX,
            log_retention_check_interval: Duration::from_millis(int(
                &settings,
                "log.retention.check.interval.ms",
            )),
            log_verify_bytes_per_second: positive(&settings, "log.verify.bytes.per.second")
                .map(|rate| rate as u64),
            log_verify_interval: Duration::from_millis(int(&settings, "log.verify.interval.ms")),
            log_segment_delete_delay: Duration::from_millis(int(
                &settings,
                "log.segment.delete.delay.ms",
            )),
            shards: Some(int(&settings, "shards")).filter(|&count| count > 0),
            shard_request_memory_bytes: int(&settings, "shard.request.memory.bytes"),
            shard_response_memory_bytes: int(&settings, "shard.response.memory.bytes"),
            shard_tail_cache_bytes: int(&settings, "shard.tail.cache.bytes"),
            shard_spin_before_park: u64::try_from(settings.number("shard.spin.before.park.us"))
                .ok()
                .map(Duration::from_micros),
            topic_defaults: topic_defaults(&settings)?,
            settings,
        })
    }

    /// Returns `KAFKA_INITIAL_CONTROLLERS`, if the environment was read.
    #[doc(hidden)]
    pub fn initial_controllers(&self) -> Option<&str> {
        (self.settings.first_metadata().initial_controllers).as_deref()
    }

    /// Returns the users in Bitnami's variables that get SCRAM credentials in the first metadata.
    #[doc(hidden)]
    pub fn first_scram_users(&self) -> &[ScramUser] {
        &self.settings.first_metadata().scram_users
    }

    /// Returns `shard.journal.dir`, if it is set.
    pub fn journal_dir(&self) -> Option<&Path> {
        journal_dir(&self.settings).map(Path::new)
    }
}

/// Returns a number in the field's type. The table keeps it in range.
fn int<T: TryFrom<i64>>(settings: &Settings, name: &str) -> T {
    let value = settings.number(name);
    T::try_from(value)
        .unwrap_or_else(|_| panic!("the table lets {name} be {value}, which its field cannot hold"))
}

/// Returns a number, or `None` if it is not positive, which means "not set".
fn positive(settings: &Settings, name: &str) -> Option<usize> {
    let value = usize::try_from(settings.number(name)).ok();
    value.filter(|&value| value > 0)
}

fn per_ip_overrides(settings: &Settings) -> Result<Vec<(String, usize)>, ConfigErrors> {
    let name = "max.connections.per.ip.overrides";
    let text = settings.text(name);
    let entries = text.split(',').map(str::trim).filter(|e| !e.is_empty());
    let mut overrides = Vec::new();
    for (number, entry) in (1..).zip(entries) {
        let parsed = entry.rsplit_once(':').and_then(|(host, count)| {
            let host = host.trim().trim_start_matches('[').trim_end_matches(']');
            let count = count.trim().parse::<u32>().ok()?;
            (!host.is_empty()).then(|| (host.to_owned(), count as usize))
        });
        let parsed = parsed.ok_or_else(|| {
            let reason = format!("entry {number} is not of the form host:count");
            settings.mistake(name, reason, "write, for example, 127.0.0.1:200")
        })?;
        overrides.push(parsed);
    }
    Ok(overrides)
}

fn check_together(settings: &Settings) -> Result<(), ConfigErrors> {
    match together::first_mistake(settings) {
        Some(mistake) => Err(settings.mistake(mistake.name, mistake.reason, mistake.advice)),
        None => Ok(()),
    }
}

/// Returns the bound and the advertised listeners.
fn client_listeners(
    settings: &Settings,
    cluster: &ClusterConfig,
) -> Result<(Vec<Listener>, Vec<Listener>), ConfigErrors> {
    if cluster.names_other_nodes && !cluster.is_broker {
        return Ok((Vec::new(), Vec::new()));
    }
    let listeners = for_clients(settings, "listeners", settings.list("listeners"), false)?;
    let advertised = advertised(settings, &listeners)?;
    Ok((listeners, advertised))
}

/// The listeners of a key without those of the controller.
fn for_clients(
    settings: &Settings,
    name: &str,
    entries: &[String],
    shared_ports: bool,
) -> Result<Vec<Listener>, ConfigErrors> {
    let mut listeners = listener::parse(entries, shared_ports)
        .map_err(|(reason, advice)| settings.mistake(name, reason, advice))?;
    let controllers = settings.list("controller.listener.names");
    listeners.retain(|l| {
        !controllers
            .iter()
            .any(|name| name.eq_ignore_ascii_case(&l.name))
    });
    if listeners.is_empty() {
        let reason = "every listener is in `controller.listener.names`".to_owned();
        return Err(settings.mistake(name, reason, "add a listener for clients"));
    }
    Ok(listeners)
}

fn advertised(settings: &Settings, listeners: &[Listener]) -> Result<Vec<Listener>, ConfigErrors> {
    let name = "advertised.listeners";
    let Some(entries) = settings.list_if_set(name) else {
        return match listeners
            .iter()
            .find(|l| l.is_wildcard() && !l.host.is_empty())
        {
            Some(wildcard) => Err(settings.mistake(
                "listeners",
                format!("clients cannot connect to the wildcard address {wildcard}"),
                "set `advertised.listeners` to an address that they can reach",
            )),
            None => Ok(listeners.to_vec()),
        };
    };
    let advertised = for_clients(settings, name, entries, true)?;
    for listener in &advertised {
        if listener.is_wildcard() && !listener.host.is_empty() {
            let reason = format!("clients cannot connect to the wildcard address {listener}");
            return Err(settings.mistake(name, reason, "use an address that they can reach"));
        }
        if !listeners.iter().any(|bound| bound.name == listener.name) {
            let reason = format!("`listeners` has no listener called {}", listener.name);
            return Err(settings.mistake(name, reason, "use the same names in both keys"));
        }
    }
    Ok(advertised)
}

fn metrics_listener(
    settings: &Settings,
    share: HostShare,
) -> Result<Option<MetricsListener>, ConfigErrors> {
    let name = "metrics.listener";
    let address = listener::parse_host_port(settings.text(name))
        .map_err(|(reason, advice)| settings.mistake(name, reason, advice))?;
    let is_required = settings
        .get(name)
        .is_some_and(|setting| setting.source != Source::Default);
    Ok(address.map(|mut address| {
        if !is_required {
            address.port = share.metrics_port(address.port);
        }
        MetricsListener {
            address,
            is_required,
        }
    }))
}

fn log_dirs(settings: &Settings) -> Result<Vec<PathBuf>, ConfigErrors> {
    let (name, dirs, other) = match settings.list_if_set("log.dirs") {
        Some(dirs) => ("log.dirs", dirs, "`log.dir`"),
        None => ("log.dir", settings.list("log.dir"), "the default"),
    };
    // Records would otherwise go to a directory that the operator did not choose.
    if dirs.is_empty() {
        let advice = format!("add one, or remove the key to use {other}");
        return Err(settings.mistake(name, "the value names no directory".to_owned(), &advice));
    }
    let dirs: Vec<PathBuf> = dirs.iter().map(PathBuf::from).collect();
    cordon::check(settings.list(CORDONED_LOG_DIRS), &dirs).map_err(|reason| {
        settings.mistake(CORDONED_LOG_DIRS, reason, "list log directories, or only *")
    })?;
    Ok(dirs)
}

const JOURNAL_DIR: &str = "shard.journal.dir";

fn journal_dir(settings: &Settings) -> Option<&str> {
    let path = settings.text_if_set(JOURNAL_DIR);
    path.filter(|it| !it.is_empty())
}

/// `meta.properties` stores the path without escapes, for tools that run in any directory.
fn check_journal_dir(settings: &Settings, log_dirs: &[PathBuf]) -> Result<(), ConfigErrors> {
    let Some(path) = journal_dir(settings) else {
        return Ok(());
    };
    let reason = if !path.starts_with('/') {
        "the path is not absolute"
    } else if path.contains(|it: char| it.is_control() || it == '\\') {
        "the path has a backslash or a control character"
    } else if log_dirs.iter().any(|it| Path::new(path).starts_with(it)) {
        "the path is within a log directory"
    } else {
        return Ok(());
    };
    let advice = "name a directory on another disk, or remove the key";
    Err(settings.mistake(JOURNAL_DIR, reason.to_owned(), advice))
}

fn topic_defaults(settings: &Settings) -> Result<TopicConfig, ConfigErrors> {
    TopicConfig::resolve(settings, &BTreeMap::new())
        .map_err(|error| settings.mistake("message.max.bytes", error.to_string(), "lower it"))
}

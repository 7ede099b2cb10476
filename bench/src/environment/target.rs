//! The broker that a run loads: one in this process, a local cluster, or any Kafka.

use std::net::ToSocketAddrs;
use std::path::Path;
use std::sync::OnceLock;

use anyhow::{Context, Result, ensure};
use ringlog_broker::server::Broker;
use ringlog_client::client::ClientProperties;
use ringlog_config::{self as config, BrokerConfig};
use ringlog_io::{StopSignal, available_cpus};
use ringlog_node_cli::escape_control;
use ringlog_protocol::metrics::Snapshot;

use crate::environment::host::{self, BrokerCpu, HostFacts};
use crate::environment::listeners::{self, Listeners};
use crate::environment::local_cluster::Cluster;
use crate::environment::tuning;
use crate::options::{AckClass, BrokerArgs, load_config};

/// A broker that can be connected to.
pub(crate) enum Target {
    Embedded(Box<Embedded>),
    Cluster(Box<Cluster>),
    External {
        properties: ClientProperties,
        cpu: BrokerCpu,
        /// Those of `--metrics-url`, or else found on first use.
        listeners: OnceLock<Listeners>,
    },
}

/// The product's broker, in this process: the same code, on shard threads of its own, reached over
/// loopback TCP.
pub(crate) struct Embedded {
    broker: Broker,
    properties: ClientProperties,
    config: Vec<String>,
    class: AckClass,
}

impl Target {
    /// Returns the cluster in `bootstrap.servers`, or `None` to use an embedded broker. Options of
    /// the embedded broker, `dir` included, take precedence over that property.
    pub(crate) fn external(
        args: &BrokerArgs,
        dir: Option<&Path>,
        properties: &ClientProperties,
    ) -> Result<Option<Target>> {
        let is_embedded = properties.get("bootstrap.servers").is_none()
            || dir.is_some()
            || args.shards.is_some()
            || !args.overrides.is_empty();
        ensure!(
            args.metrics_url.is_empty() || !is_embedded,
            "--metrics-url applies to an external broker; specify --bootstrap-server"
        );
        ensure!(
            args.broker_pid.is_empty() || !is_embedded,
            "--broker-pid applies to an external broker; specify --bootstrap-server"
        );
        if is_embedded {
            return Ok(None);
        }
        let cpu = BrokerCpu::of_processes(&args.broker_pid)?;
        args.metrics_url
            .iter()
            .try_for_each(|url| listeners::check_url(url))?;
        let listeners = OnceLock::new();
        if args.no_profile || !args.metrics_url.is_empty() {
            listeners.get_or_init(|| args.metrics_url.iter().cloned().map(Ok).collect());
        }
        Ok(Some(Target::External {
            properties: properties.clone(),
            cpu,
            listeners,
        }))
    }

    /// Starts the embedded broker on a directory; `client_count` threads will share the cores.
    pub(crate) fn embedded(
        args: &BrokerArgs,
        properties: &ClientProperties,
        data: &Path,
        client_count: usize,
    ) -> Result<Target> {
        let embedded = Embedded::start(args, properties.clone(), data, client_count)?;
        Ok(Target::Embedded(Box::new(embedded)))
    }

    /// Returns the client properties, with this broker as `bootstrap.servers`.
    pub(crate) fn properties(&self) -> &ClientProperties {
        match self {
            Target::Embedded(embedded) => &embedded.properties,
            Target::Cluster(cluster) => &cluster.properties,
            Target::External { properties, .. } => properties,
        }
    }

    /// Returns the durability mode of a topic created with `requested`, if it is known.
    pub(crate) fn class(&self, requested: Option<AckClass>) -> Option<AckClass> {
        match self {
            Target::Embedded(embedded) => requested.or(Some(embedded.class)),
            Target::Cluster(cluster) => requested.or(Some(cluster.class)),
            Target::External { .. } => requested,
        }
    }

    pub(crate) fn cpu(&self) -> BrokerCpu {
        match self {
            Target::Embedded(_) => BrokerCpu::Embedded,
            Target::Cluster(cluster) => BrokerCpu::Processes(cluster.nodes.process_ids()),
            Target::External { cpu, .. } => cpu.clone(),
        }
    }

    /// In words, for the report.
    pub(crate) fn describe(&self) -> String {
        match self {
            Target::Embedded(embedded) => {
                let shard_count = embedded.broker.info().shard_count;
                let config = embedded.config.join(" ");
                let log_dirs = match embedded.broker.info().log_dirs.len() {
                    0 | 1 => String::new(),
                    count => format!(", {count} log directories"),
                };
                let driver = embedded.broker.io_driver();
                format!("embedded, {shard_count} shards{log_dirs} on {driver} {config}")
                    .trim_end()
                    .to_owned()
            }
            Target::Cluster(cluster) => cluster.description.clone(),
            Target::External { properties, .. } => {
                let servers = properties.get("bootstrap.servers");
                servers.unwrap_or_default().to_owned()
            }
        }
    }

    pub(crate) fn embedded_broker(&self) -> Option<&Broker> {
        match self {
            Target::Embedded(embedded) => Some(&embedded.broker),
            Target::Cluster(_) | Target::External { .. } => None,
        }
    }

    /// The metrics of an embedded broker.
    pub(crate) fn snapshot(&self) -> Option<Snapshot> {
        self.embedded_broker()?.snapshot()
    }

    /// Returns the metrics listeners that can be reached.
    pub(crate) fn metrics_urls(&self) -> Vec<String> {
        self.listeners().into_iter().flatten().collect()
    }

    pub(crate) fn listeners(&self) -> Listeners {
        match self {
            Target::Embedded(embedded) => {
                let address = embedded.broker.info().metrics_address;
                Vec::from_iter(address.map(|it| Ok(format!("http://{it}"))))
            }
            Target::Cluster(cluster) => cluster.nodes.metrics_urls().into_iter().map(Ok).collect(),
            Target::External {
                listeners,
                properties,
                ..
            } => listeners
                .get_or_init(|| listeners::discover(properties))
                .clone(),
        }
    }

    /// Returns whether the broker is known to run on this machine.
    pub(crate) fn is_local(&self) -> bool {
        let servers = self
            .properties()
            .get("bootstrap.servers")
            .unwrap_or_default();
        let is_loopback = |server: &str| {
            let address = server.rsplit("://").next().unwrap_or_default().trim();
            let found = address
                .to_socket_addrs()
                .or_else(|_| (address, 0).to_socket_addrs());
            found.into_iter().flatten().any(|it| it.ip().is_loopback())
        };
        self.cpu() != BrokerCpu::Unknown || servers.split(',').any(is_loopback)
    }

    pub(crate) fn is_embedded(&self) -> bool {
        matches!(self, Target::Embedded(_))
    }

    /// Stops an embedded broker or a local cluster, and waits for it.
    pub(crate) fn stop(self) -> Result<()> {
        match self {
            Target::Embedded(embedded) => embedded
                .broker
                .stop()
                .context("the embedded broker did not shut down cleanly"),
            Target::Cluster(mut cluster) => cluster.nodes.stop(),
            Target::External { .. } => Ok(()),
        }
    }
}

impl Embedded {
    fn start(
        args: &BrokerArgs,
        mut properties: ClientProperties,
        data: &Path,
        client_count: usize,
    ) -> Result<Embedded> {
        let mut config = Vec::new();
        let core_count = available_cpus().len();
        if args.shards.unwrap_or(core_count) + client_count > core_count {
            // Shards and clients share cores: a shard that polls keeps a client from running.
            config.push("shard.spin.before.park.us=0".to_owned());
        }
        config.extend(args.overrides.iter().cloned());
        let mut overrides = vec![
            "listeners=PLAINTEXT://127.0.0.1:0".to_owned(),
            "metrics.listener=".to_owned(),
            format!("log.dirs={}", data.display()),
        ];
        if let Some(shard_count) = args.shards {
            overrides.push(format!("shards={shard_count}"));
        }
        overrides.extend(config.iter().cloned());
        let loaded = load_config(&overrides)?;
        let class = default_class(&loaded);
        let started = Broker::start(loaded, StopSignal::new());
        let broker = started.context("cannot start the embedded broker")?;
        properties.set(
            "the embedded broker",
            "bootstrap.servers",
            broker.info().address,
        );
        Ok(Embedded {
            broker,
            properties,
            config,
            class,
        })
    }
}

/// Returns the facts of the host on which a broker stored its data in `directory`, and the
/// warnings that they call for in a run of that `mode`.
pub(crate) fn inspect_host(
    overrides: &[String],
    directory: &Path,
    mode: Option<&str>,
) -> (HostFacts, Vec<String>) {
    let mut host = host::facts(Some(directory));
    let chosen = overrides
        .iter()
        .rev()
        .find_map(|it| it.strip_prefix("io.driver="));
    if chosen == Some("epoll") && host.io_driver.as_deref() != chosen {
        host.io_driver = Some("epoll for the brokers, io_uring for the clients".to_owned());
    }
    let own = [
        "listeners=PLAINTEXT://127.0.0.1:0".to_owned(),
        format!(
            "log.dirs={}",
            directory.parent().unwrap_or(directory).display()
        ),
    ];
    match tuning::check(&[&own[..], overrides].concat()) {
        Ok(findings) => host.tune_findings = findings,
        Err(error) => {
            let warning = escape_control(&format!("cannot run `tune check`: {error:#}"));
            return (host, vec![warning]);
        }
    }
    let warnings = host.tune_findings.iter().filter_map(|it| it.warning(mode));
    let warnings = warnings.collect();
    (host, warnings)
}

pub(crate) fn default_class(config: &BrokerConfig) -> AckClass {
    match config.topic_defaults.ack_class() {
        config::AckClass::PowerSafe => AckClass::P,
        config::AckClass::KillSafe => AckClass::K,
    }
}

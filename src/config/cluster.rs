//! The settings of a cluster node, and the decision whether a configuration describes one.
//!
//! Reading never fails: entries that cannot be parsed are skipped. `cluster_check` reports them.

pub(super) mod balance;
pub(super) mod check;
pub(super) mod degradation;
pub(super) mod host_share;
pub(super) mod initial_voters;
pub(super) mod replication;

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use ringlog_protocol::types::NodeId;

use super::broker::listener::{self, Listener};
use super::security_keys::check::INTER_BROKER_PROTOCOL;
use super::settings::Settings;
use super::{BrokerConfig, table};

pub(super) const ROLES: &str = "process.roles";
pub(super) const VOTERS: &str = "controller.quorum.voters";
pub(super) const BOOTSTRAP_SERVERS: &str = "controller.quorum.bootstrap.servers";
pub(super) const AUTO_JOIN: &str = "controller.quorum.auto.join.enable";
pub(super) const CONTROLLER_NAMES: &str = "controller.listener.names";
pub(super) const INTER_BROKER_NAME: &str = "inter.broker.listener.name";

/// Stands for "never". Longer times are lowered to it, so that adding one to a clock is safe.
const TIME_MAX: Duration = Duration::from_secs(10 * 365 * 24 * 3600);

/// An entry of `controller.quorum.voters`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct QuorumVoter {
    pub node_id: NodeId,
    pub host: String,
    pub port: u16,
}

/// The values of the keys in `table/cluster.rs`.
#[derive(Clone, Debug)]
pub struct ClusterConfig {
    pub is_broker: bool,
    pub is_controller: bool,
    pub voters: Vec<QuorumVoter>,
    pub bootstrap_servers: Vec<(String, u16)>,
    /// Whether this controller asks to become a voter although no list of voters names it.
    pub auto_join: bool,
    /// Whether a new quorum needs every listed voter, instead of a majority.
    pub waits_for_all_voters: bool,
    /// Whether the configuration alone selects cluster mode. False for Kafka's single-node files.
    pub names_other_nodes: bool,
    /// The address to bind. `None` on a broker-only node.
    pub controller_listener: Option<Listener>,
    /// The address at which other nodes reach the controller listener. An empty host stands for
    /// the host name, until [`ClusterConfig::with_host_name`].
    pub controller_address: Option<(String, u16)>,
    pub controller_listener_name: String,
    pub inter_broker_listener: String,
    pub rack: Option<String>,
    pub election_timeout: Duration,
    pub heartbeat_interval: Duration,
    pub session_timeout: Duration,
    pub snapshot_bytes: u64,
    pub snapshot_interval: Duration,
    pub replica_lag_time_max: Duration,
    pub replica_fetch_wait_max: Duration,
    pub replica_fetch_backoff: Duration,
    pub replica_socket_timeout: Duration,
    pub replica_fetch_size_max: i32,
    pub is_replica_fetch_size_set: bool,
    pub replica_fetch_response_size_max: i32,
    pub is_replica_fetch_response_size_set: bool,
    pub high_watermark_checkpoint_interval: Duration,
    pub controlled_shutdown: bool,
    pub auto_leader_rebalance: bool,
    pub leader_imbalance_check_interval: Duration,
    /// Whether consumers may be sent to a follower in their rack.
    pub fetches_by_rack: bool,
    /// Whether this node opens and accepts replication streams.
    pub pushes: bool,
    /// Whether streams may become quiet, lease their windows and move between shards.
    pub has_adaptive_streams: bool,
    /// The most unstored bytes on one stream to this node.
    pub push_window_size_max: i32,
}

impl BrokerConfig {
    /// Returns the cluster settings. It parses them, so keep the result off hot paths.
    #[doc(hidden)]
    pub fn cluster(&self) -> ClusterConfig {
        ClusterConfig::read(&self.settings, self.node_id)
    }

    /// Returns the host of the only bootstrap server if it may be this node or another one: its
    /// port is that of the controller listener, but no listener has its name.
    #[doc(hidden)]
    pub fn ambiguous_bootstrap_host(&self) -> Option<String> {
        let (cluster, own) = (self.cluster(), OwnListeners::read(&self.settings));
        if cluster.names_other_nodes || !cluster.voters.is_empty() {
            return None;
        }
        let (host, _) = cluster.bootstrap_servers.into_iter().next()?;
        let controllers = own.controller.iter().chain(&own.advertised_controller);
        let mut listeners = controllers.chain(&own.for_clients).chain(&own.advertised);
        let is_own = is_loopback(&host) || listeners.any(|it| is_same_host(&it.host, &host));
        (!is_own).then_some(host)
    }

    /// Returns the cluster keys that are set. Release 0.1.0 accepted them without effect.
    #[doc(hidden)]
    pub fn cluster_keys_in_effect(&self) -> Vec<&'static str> {
        let names = table::CLUSTER_KEYS.iter().map(|key| key.name);
        let names = names.chain(["unclean.leader.election.enable"]);
        names.filter(|name| self.settings.is_set(name)).collect()
    }
}

impl ClusterConfig {
    pub(super) fn of(settings: &Settings) -> ClusterConfig {
        let node_id = NodeId::try_from(settings.number("node.id")).expect("the key is an int");
        ClusterConfig::read(settings, node_id)
    }

    /// Puts the machine's name in place of an empty host in the controller's address, because other
    /// nodes and clients connect to the address that this node announces.
    pub fn with_host_name(mut self, host_name: &str) -> ClusterConfig {
        if let Some((host, _)) = &mut self.controller_address
            && host.is_empty()
        {
            host_name.clone_into(host);
        }
        self
    }

    pub(super) fn read(settings: &Settings, node_id: NodeId) -> ClusterConfig {
        let voters = settings.list(VOTERS).iter().filter_map(|it| voter(it));
        let voters: Vec<_> = voters.collect();
        let servers = settings.list(BOOTSTRAP_SERVERS).iter();
        let bootstrap_servers: Vec<_> = servers.filter_map(|it| address(it)).collect();
        let own = OwnListeners::read(settings);
        let own_voter = voters.iter().find(|voter| voter.node_id == node_id);
        let has_role = |role: &str| settings.list(ROLES).iter().any(|it| it == role);
        let has_quorum = !voters.is_empty() || !bootstrap_servers.is_empty();
        let (is_broker, is_controller) = if settings.list(ROLES).is_empty() {
            (
                true,
                own_voter.is_some() || own.controller.is_some() || !has_quorum,
            )
        } else {
            (has_role("broker"), has_role("controller"))
        };
        let controller_listener = own.controller.clone().filter(|_| is_controller);
        let own_address = own_voter.map(|voter| (voter.host.clone(), voter.port));
        let controller_address = own_address.or_else(|| own.controller_address());
        let controller_name = settings.list(CONTROLLER_NAMES).first();
        let number = |name| settings.number(name).unsigned_abs();
        let time = |name| Duration::from_millis(number(name)).min(TIME_MAX);
        let size = |name| i32::try_from(settings.number(name)).expect("the key is an int");
        let snapshot_interval = Some(time("metadata.log.max.snapshot.interval.ms"));
        let imbalance_seconds = number("leader.imbalance.check.interval.seconds");
        ClusterConfig {
            is_broker,
            is_controller,
            names_other_nodes: lists_other_voter(settings, node_id)
                || (own_voter.is_none() && lists_other_server(settings, &own))
                || (!is_broker && own.for_clients.is_empty()),
            voters,
            bootstrap_servers,
            auto_join: settings.boolean(AUTO_JOIN),
            waits_for_all_voters: settings.boolean("controller.quorum.wait.for.all.voters.enable"),
            controller_listener,
            controller_address: controller_address.filter(|_| is_controller),
            controller_listener_name: controller_name
                .map_or("CONTROLLER".to_owned(), |name| name.to_ascii_uppercase()),
            inter_broker_listener: own.inter_broker_name(settings),
            rack: settings.text_if_set("broker.rack").map(str::to_owned),
            election_timeout: time("controller.quorum.election.timeout.ms"),
            heartbeat_interval: time("broker.heartbeat.interval.ms"),
            session_timeout: time("broker.session.timeout.ms"),
            snapshot_bytes: number("metadata.log.max.record.bytes.between.snapshots"),
            snapshot_interval: (snapshot_interval.filter(|it| !it.is_zero())).unwrap_or(TIME_MAX),
            replica_lag_time_max: time("replica.lag.time.max.ms"),
            replica_fetch_wait_max: time("replica.fetch.wait.max.ms"),
            replica_fetch_backoff: time("replica.fetch.backoff.ms"),
            replica_socket_timeout: time("replica.socket.timeout.ms"),
            replica_fetch_size_max: size("replica.fetch.max.bytes"),
            is_replica_fetch_size_set: settings.is_set("replica.fetch.max.bytes"),
            replica_fetch_response_size_max: size("replica.fetch.response.max.bytes"),
            is_replica_fetch_response_size_set: settings.is_set("replica.fetch.response.max.bytes"),
            high_watermark_checkpoint_interval: time(
                "replica.high.watermark.checkpoint.interval.ms",
            ),
            pushes: settings.boolean("replica.push.enable"),
            has_adaptive_streams: settings.boolean("replica.push.adaptive.enable"),
            push_window_size_max: size("replica.push.window.max.bytes"),
            controlled_shutdown: settings.boolean("controlled.shutdown.enable"),
            auto_leader_rebalance: settings.boolean("auto.leader.rebalance.enable"),
            leader_imbalance_check_interval: Duration::from_secs(imbalance_seconds).min(TIME_MAX),
            fetches_by_rack: settings.text_if_set("replica.selector.class").is_some(),
        }
    }

    /// Returns whether the configuration says where the metadata quorum is.
    pub fn has_quorum(&self) -> bool {
        !self.voters.is_empty() || !self.bootstrap_servers.is_empty()
    }
}

/// The entries of `listeners` and `advertised.listeners`, divided by role.
pub(super) struct OwnListeners {
    pub(super) controller: Option<Listener>,
    pub(super) advertised_controller: Option<Listener>,
    pub(super) for_clients: Vec<Listener>,
    /// The same as `for_clients` if `advertised.listeners` is not set.
    pub(super) advertised: Vec<Listener>,
}

impl OwnListeners {
    pub(super) fn read(settings: &Settings) -> OwnListeners {
        let names = settings.list(CONTROLLER_NAMES);
        let divide = |entries: &[String]| {
            let mut listeners = listener::parse(entries, true).unwrap_or_default();
            let is_named = |it: &Listener, name: &String| name.eq_ignore_ascii_case(&it.name);
            let controller = (names.iter())
                .find_map(|name| listeners.iter().find(|it| is_named(it, name)).cloned());
            listeners.retain(|it| !names.iter().any(|name| is_named(it, name)));
            (controller, listeners)
        };
        let (controller, for_clients) = divide(settings.list("listeners"));
        let (advertised_controller, advertised) = settings
            .list_if_set("advertised.listeners")
            .map_or_else(|| (None, for_clients.clone()), divide);
        OwnListeners {
            controller,
            advertised_controller,
            for_clients,
            advertised,
        }
    }

    fn controller_address(&self) -> Option<(String, u16)> {
        let bound = self.controller.as_ref()?;
        Some(match &self.advertised_controller {
            Some(advertised) if advertised.port == 0 => (advertised.host.clone(), bound.port),
            Some(advertised) => (advertised.host.clone(), advertised.port),
            None if bound.is_wildcard() => (String::new(), bound.port),
            None => (bound.host.clone(), bound.port),
        })
    }

    fn inter_broker_name(&self, settings: &Settings) -> String {
        if let Some(name) = settings.text_if_set(INTER_BROKER_NAME) {
            return name.to_ascii_uppercase();
        }
        let protocol = settings.text(INTER_BROKER_PROTOCOL).to_ascii_uppercase();
        if !["", "PLAINTEXT"].contains(&protocol.as_str()) {
            return protocol;
        }
        let plaintext = self.advertised.iter().find(|it| it.name == "PLAINTEXT");
        let chosen = plaintext.or(self.advertised.first());
        chosen.map_or("PLAINTEXT".to_owned(), |it| it.name.clone())
    }

    /// Returns whether `host:port` may be this node's controller listener. A listener on all
    /// interfaces that advertises no host may be reached under any name.
    fn may_be_controller(&self, host: &str, port: u16) -> bool {
        let (Some(bound), Some(own)) = (&self.controller, self.controller_address()) else {
            return false;
        };
        let is_bound =
            is_same_host(host, &bound.host) || (bound.is_wildcard() && is_loopback(host));
        (port == own.1 && (own.0.is_empty() || is_same_host(host, &own.0)))
            || (port == bound.port && is_bound)
    }
}

/// Malformed entries count too, so that a typo in a cluster's file cannot start a single node.
fn lists_other_voter(settings: &Settings, node_id: NodeId) -> bool {
    let entries = distinct_entries(settings, VOTERS);
    let id_of = |entry: &str| entry.split_once('@')?.0.trim().parse::<NodeId>().ok();
    let mut ids = entries.iter().filter_map(|entry| id_of(entry));
    entries.len() > 1 || ids.any(|id| id != node_id)
}

fn lists_other_server(settings: &Settings, own: &OwnListeners) -> bool {
    let entries = distinct_entries(settings, BOOTSTRAP_SERVERS);
    let mut servers = entries.iter().filter_map(|entry| address(entry));
    entries.len() > 1 || servers.any(|(host, port)| !own.may_be_controller(&host, port))
}

/// Returns whatever looks like an address, also between wrong separators.
fn distinct_entries<'a>(settings: &'a Settings, name: &str) -> BTreeSet<&'a str> {
    let entries = settings.list(name).iter();
    let words = entries.flat_map(|entry| entry.split([' ', '\t', ';']));
    let has_port = |word: &str| {
        let port = word.rsplit_once(':');
        port.is_some_and(|(_, port)| port.starts_with(|c: char| c.is_ascii_digit()))
    };
    words
        .filter(|it| it.contains('@') || has_port(it))
        .collect()
}

/// Parses `id@host:port`.
pub(super) fn voter(entry: &str) -> Option<QuorumVoter> {
    let (id, rest) = entry.split_once('@')?;
    let node_id = id.trim().parse::<NodeId>().ok().filter(|id| *id >= 0)?;
    let (host, port) = address(rest)?;
    Some(QuorumVoter {
        node_id,
        host,
        port,
    })
}

/// Parses `host:port`. As in Kafka, a prefix such as `CONTROLLER://` is ignored.
pub(super) fn address(entry: &str) -> Option<(String, u16)> {
    let entry = entry.split_once("://").map_or(entry, |(_, rest)| rest);
    let parsed = listener::parse_host_port(entry).ok()??;
    Some((parsed.host, parsed.port))
}

pub(super) fn is_loopback(host: &str) -> bool {
    host.eq_ignore_ascii_case("localhost") || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
}

/// Compares names without resolving them.
pub(super) fn is_same_host(one: &str, other: &str) -> bool {
    one.eq_ignore_ascii_case(other) || (is_loopback(one) && is_loopback(other))
}

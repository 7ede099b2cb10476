//! Validation of the cluster keys.
//!
//! Release 0.1.0 ignored these keys, and its single-node files must still start. A violated rule
//! is therefore an error only in cluster mode.

use std::net::IpAddr;

use ringlog_protocol::types::NodeId;

use super::initial_voters::InitialVoters;
use super::{
    AUTO_JOIN, BOOTSTRAP_SERVERS, CONTROLLER_NAMES, ClusterConfig, INTER_BROKER_NAME, OwnListeners,
    ROLES, VOTERS, address, is_loopback, is_same_host, voter,
};
use crate::BrokerConfig;
use crate::broker::listener;
use crate::error::ConfigErrors;
use crate::security_keys::check::{self as security_check, INTER_BROKER_PROTOCOL};
use crate::settings::Settings;

type Checked = Result<(), ConfigErrors>;

impl BrokerConfig {
    /// Validates the cluster keys. Loading does this only if the configuration names other nodes,
    /// so call it when a log directory or a command selects cluster mode.
    #[doc(hidden)]
    pub fn check_cluster(&self) -> Checked {
        check(&self.settings, self.node_id, &self.cluster())
    }

    /// Checks that the other initial voters can reach this node's listeners.
    #[doc(hidden)]
    pub fn check_initial_voters(&self, voters: &InitialVoters) -> Checked {
        let voters = voters.as_slice().iter().map(|it| it.endpoint.clone());
        let cluster = ClusterConfig {
            voters: voters.collect(),
            ..self.cluster()
        };
        let rules = Rules {
            settings: &self.settings,
            node_id: self.node_id,
            cluster: &cluster,
            own: OwnListeners::read(&self.settings),
        };
        rules.controller_address()?;
        rules.inter_broker_listener()
    }
}

/// Validates a cluster node's keys, or adds a warning for each that a single node ignores.
pub(crate) fn check_on_load(
    settings: &mut Settings,
    node_id: NodeId,
    cluster: &ClusterConfig,
) -> Checked {
    if cluster.names_other_nodes {
        return check(settings, node_id, cluster);
    }
    let mut errors = settings.invalid_cluster_values().to_vec();
    if let Err(ConfigErrors(malformed)) = check_syntax(settings) {
        errors.extend(malformed);
    }
    if settings.list(ROLES).len() == 1 {
        let reason = "the configuration names no other node to take the other role".to_owned();
        let advice = format!("to join a cluster, list its controllers in `{VOTERS}`");
        errors.extend(settings.mistake(ROLES, reason, &advice).0);
    }
    for error in errors {
        settings.warn(format!("{error} (ignored on a single node)"));
    }
    Ok(())
}

fn check(settings: &Settings, node_id: NodeId, cluster: &ClusterConfig) -> Checked {
    if !settings.invalid_cluster_values().is_empty() {
        return Err(ConfigErrors(settings.invalid_cluster_values().to_vec()));
    }
    check_syntax(settings)?;
    listener::parse(settings.list("listeners"), false)
        .map_err(|(reason, advice)| settings.mistake("listeners", reason, advice))?;
    if let Some(entries) = settings.list_if_set("advertised.listeners") {
        listener::parse(entries, true)
            .map_err(|(reason, advice)| settings.mistake("advertised.listeners", reason, advice))?;
    }
    let rules = Rules {
        settings,
        node_id,
        cluster,
        own: OwnListeners::read(settings),
    };
    rules.voters()?;
    rules.membership()?;
    rules.listeners_of_roles()?;
    rules.controller_address()?;
    rules.inter_broker_listener()?;
    security_check::check_cluster(settings, cluster)?;
    rules.timeouts()
}

fn check_syntax(settings: &Settings) -> Checked {
    let check = |name, is_valid: fn(&str) -> bool, form: &str, advice| {
        let mut entries = (1..).zip(settings.list(name));
        match entries.find(|(_, entry)| !entry.is_empty() && !is_valid(entry)) {
            Some((number, _)) => {
                let reason = format!("entry {number} is not of the form {form}");
                Err(settings.mistake(name, reason, advice))
            }
            None => Ok(()),
        }
    };
    let advice = "write, for example, 1@host1:9093,2@host2:9093,3@host3:9093";
    check(VOTERS, |it| voter(it).is_some(), "id@host:port", advice)?;
    let advice = "write, for example, host1:9093,host2:9093";
    check(
        BOOTSTRAP_SERVERS,
        |it| address(it).is_some(),
        "host:port",
        advice,
    )
}

pub(super) fn is_unroutable(host: &str, port: u16) -> bool {
    port == 0 || host.parse().is_ok_and(|ip: IpAddr| ip.is_unspecified())
}

struct Rules<'a> {
    settings: &'a Settings,
    node_id: NodeId,
    cluster: &'a ClusterConfig,
    own: OwnListeners,
}

impl Rules<'_> {
    fn fail(&self, name: &str, reason: impl Into<String>, advice: &str) -> Checked {
        Err(self.settings.mistake(name, reason.into(), advice))
    }

    fn voters(&self) -> Checked {
        const UNROUTABLE: &str = "other nodes cannot connect to a wildcard address or to port 0";
        const USE_ROUTABLE: &str = "use addresses that every node can reach";
        if !self.cluster.has_quorum() {
            let advice = format!("list the controllers here, or in `{BOOTSTRAP_SERVERS}`");
            return self.fail(VOTERS, "a cluster node needs a metadata quorum", &advice);
        }
        let voters = &self.cluster.voters;
        for (index, voter) in voters.iter().enumerate() {
            if is_unroutable(&voter.host, voter.port) {
                return self.fail(VOTERS, UNROUTABLE, USE_ROUTABLE);
            }
            for other in &voters[..index] {
                let (id, other_id) = (voter.node_id, other.node_id);
                if id == other_id {
                    let reason = format!("voter ID {id} is listed twice");
                    return self.fail(VOTERS, reason, "give each node its own `node.id`");
                }
                if voter.port == other.port && voter.host.eq_ignore_ascii_case(&other.host) {
                    let reason = format!("voters {other_id} and {id} have the same address");
                    return self.fail(VOTERS, reason, "give each its own host or port");
                }
            }
        }
        let mut servers = self.cluster.bootstrap_servers.iter();
        if servers.any(|(host, port)| is_unroutable(host, *port)) {
            return self.fail(BOOTSTRAP_SERVERS, UNROUTABLE, USE_ROUTABLE);
        }
        Ok(())
    }

    fn membership(&self) -> Checked {
        let (id, voters) = (self.node_id, &self.cluster.voters);
        let is_voter = voters.iter().any(|voter| voter.node_id == id);
        if self.cluster.is_controller && !is_voter && !voters.is_empty() {
            let reason = format!("this node (node.id={id}) is a controller but is not listed");
            let advice = "add it to the list on every node, correct `node.id`, or set \
                          process.roles=broker";
            return self.fail(VOTERS, reason, advice);
        }
        if !self.cluster.is_controller && self.cluster.auto_join {
            let advice = format!("add the controller role to `{ROLES}`, or remove the key");
            return self.fail(AUTO_JOIN, "only a controller can join the voters", &advice);
        }
        if !self.cluster.is_controller && is_voter {
            let reason = format!("node.id={id} is listed in `{VOTERS}` but is not a controller");
            let advice = "add the controller role, or use a `node.id` that no voter has";
            return self.fail(ROLES, reason, advice);
        }
        Ok(())
    }

    fn listeners_of_roles(&self) -> Checked {
        let name = &self.cluster.controller_listener_name;
        match (self.cluster.is_controller, &self.own.controller) {
            (true, None) => {
                let address = self.cluster.controller_address.as_ref();
                let port = address.map_or(9093, |(_, port)| *port);
                let advice = format!(
                    "add {name}://:{port} to `listeners`, and set {CONTROLLER_NAMES}={name}"
                );
                let reason = "this node is a controller but has no controller listener";
                return self.fail("listeners", reason, &advice);
            }
            (false, Some(listener)) => {
                let reason = format!("{} is a controller listener on a broker", listener.name);
                let advice = "remove the listener, or set process.roles=broker,controller";
                return self.fail("listeners", reason, advice);
            }
            _ => {}
        }
        if let (false, Some(listener)) = (self.cluster.is_broker, self.own.for_clients.first()) {
            let reason = format!("{} is a client listener on a controller", listener.name);
            let advice = "remove the listener, or set process.roles=broker,controller";
            return self.fail("listeners", reason, advice);
        }
        Ok(())
    }

    fn controller_address(&self) -> Checked {
        let cluster = self.cluster;
        let (Some(bound), Some((host, port))) =
            (&cluster.controller_listener, &cluster.controller_address)
        else {
            return Ok(());
        };
        if bound.port == 0 {
            let reason = "other nodes cannot find a controller listener on port 0";
            return self.fail("listeners", reason, "give it a fixed port");
        }
        if is_unroutable(host, *port) {
            let reason = "other nodes cannot connect to the controller's wildcard address";
            let advice = "use an address that they can reach";
            return self.fail("advertised.listeners", reason, advice);
        }
        if is_loopback(&bound.host) && self.has_voter_on_other_host() {
            let reason = "the controller listens on loopback, but other voters are on other hosts";
            let advice = "leave its host empty to listen on all interfaces";
            return self.fail("listeners", reason, advice);
        }
        Ok(())
    }

    /// Returns whether this node is a voter, and another one has a different, non-loopback host.
    fn has_voter_on_other_host(&self) -> bool {
        let voters = &self.cluster.voters;
        let own = voters.iter().find(|voter| voter.node_id == self.node_id);
        own.is_some_and(|own| {
            let mut hosts = voters.iter().map(|voter| &voter.host);
            hosts.any(|host| !is_loopback(host) && !is_same_host(host, &own.host))
        })
    }

    fn inter_broker_listener(&self) -> Checked {
        // A broker without a client listener is reported with the listeners.
        if !self.cluster.is_broker || self.own.advertised.is_empty() {
            return Ok(());
        }
        let name = &self.cluster.inter_broker_listener;
        let Some(listener) = self.own.advertised.iter().find(|it| it.name == *name) else {
            let reason = "the broker advertises no client listener with this name";
            let advice = "use a name from `advertised.listeners` other than the controller's";
            let key = if self.settings.is_set(INTER_BROKER_NAME) {
                INTER_BROKER_NAME
            } else {
                INTER_BROKER_PROTOCOL
            };
            return self.fail(key, reason, advice);
        };
        if is_loopback(&listener.host) && self.has_voter_on_other_host() {
            let key = match self.settings.list_if_set("advertised.listeners") {
                Some(_) => "advertised.listeners",
                None => "listeners",
            };
            let reason = format!(
                "brokers on other hosts cannot reach the loopback address of the inter-broker \
                 listener {name}"
            );
            let advice = format!(
                "advertise an address that they can reach, or name another listener in \
                 `{INTER_BROKER_NAME}`"
            );
            return self.fail(key, reason, &advice);
        }
        Ok(())
    }

    fn timeouts(&self) -> Checked {
        const WAIT: &str = "replica.fetch.wait.max.ms";
        const HEARTBEAT: &str = "broker.heartbeat.interval.ms";
        const ADVICE: &str = "lower it, or raise the other key";
        let number = |name| self.settings.number(name);
        for other in ["replica.lag.time.max.ms", "replica.socket.timeout.ms"] {
            if number(WAIT) > number(other) {
                let reason = format!("the value is greater than `{other}` ({})", number(other));
                return self.fail(WAIT, reason, ADVICE);
            }
        }
        let session = number("broker.session.timeout.ms");
        if self.cluster.is_broker && number(HEARTBEAT) >= session {
            let reason =
                format!("the value is not less than `broker.session.timeout.ms` ({session})");
            return self.fail(HEARTBEAT, reason, ADVICE);
        }
        Ok(())
    }
}

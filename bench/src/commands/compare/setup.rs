//! The broker configurations that workloads need. Each runs in a separate broker process.

use std::fs;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use ringlog_client::client::{
    AclBinding, AclFilter, AclOperation, AclPatternType, AclPermission, AclResource,
    AclResourceType, Admin, ClientRole,
};
use ringlog_config::security::tls::generate::{Authority, Subject, Validity};

use super::admin;
use super::brokers::TOPIC_PREFIX;
use crate::clients;
use crate::load::retention;

/// The number of shards with which larger numbers are compared.
pub(super) const FEW_SHARD_COUNT: u8 = 8;
const ACL_COUNT: usize = 10_000;
/// How many of the ACLs are on the prefix of the runs' topics.
const MATCHING_ACL_COUNT: usize = 100;
const ACL_WAIT_INTERVAL: Duration = Duration::from_millis(100);
const KAFKA_SHARE_SETTINGS: &str = "share.coordinator.state.topic.replication.factor=1 \
    share.coordinator.state.topic.min.isr=1";
/// By default, Kafka waits 20 ms if a transaction starts before the previous one's markers are
/// written, and back-to-back transactions would measure only that timer.
const KAFKA_TRANSACTION_SETTINGS: &str = "add.partitions.to.txn.retry.backoff.ms=1";
const TRANSACTION_LOG_SETTINGS: &str =
    "transaction.state.log.replication.factor=1 transaction.state.log.min.isr=1";
const CLEANER_SETTING: &str = "log.cleaner.backoff.ms=100";
const CLUSTER_SETTINGS: &str = "default.replication.factor=3 min.insync.replicas=2 \
    transaction.state.log.replication.factor=3 transaction.state.log.min.isr=2";
const AUTHORITY_FILE: &str = "ca.pem";
const KEYSTORE_FILE: &str = "keystore.pem";

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Setup {
    /// Plaintext without an authorizer, or the configuration of a running broker.
    Open,
    /// Frequent retention checks.
    Retention,
    /// TLS without client authentication.
    Tls,
    /// Plaintext, with the authorizer and [`ACL_COUNT`] ACLs.
    Acls,
    /// Share groups whose state is kill-safe.
    Queues,
    /// Share groups whose state is power-safe.
    PowerSafeQueues,
    /// Share groups in a new process for each run, because freed memory would hide the growth.
    IdleQueues,
    /// Internal topics in the mode of each run, and a cleaner that starts promptly.
    Coordinators,
    /// A new process with an empty directory for each run.
    New,
    /// Three nodes with three replicas of each partition, and internal topics in the run's mode.
    Cluster,
    /// A cluster whose nodes are killed, which would leave the JVMs cold for other workloads.
    Failover,
    /// A new cluster for each run.
    NewCluster,
    /// A cluster without internal topics, whose partitions would count as idle ones.
    EmptyCluster,
    /// A cluster for consumer groups, whose internal topic would slow other workloads.
    GroupCluster,
    /// A cluster whose brokers reach each other through relays.
    Relayed,
    /// One Ringlog node with this many shards.
    Shards(u8),
    /// A new Ringlog cluster for each run, by default with three shards on each node.
    ShardedCluster,
}

impl Setup {
    /// Returns the words that follow a broker's name in messages.
    pub(super) fn suffix(self) -> &'static str {
        match self {
            Setup::Open => "",
            Setup::Retention => " with frequent retention checks",
            Setup::Tls => " with TLS",
            Setup::Acls => " with ACLs",
            Setup::Queues => " with kill-safe queues",
            Setup::PowerSafeQueues => " with power-safe queues",
            Setup::IdleQueues => " with idle queues",
            Setup::Coordinators => " with coordinators",
            Setup::New => " with a new directory",
            Setup::Cluster
            | Setup::Failover
            | Setup::NewCluster
            | Setup::EmptyCluster
            | Setup::GroupCluster
            | Setup::Relayed => " with three nodes",
            Setup::Shards(_) | Setup::ShardedCluster => " with several shards",
        }
    }

    pub(super) fn node_count(self) -> usize {
        match self {
            Setup::Cluster
            | Setup::Failover
            | Setup::NewCluster
            | Setup::EmptyCluster
            | Setup::GroupCluster
            | Setup::Relayed
            | Setup::ShardedCluster => 3,
            _ => 1,
        }
    }

    pub(super) fn is_new_for_each_run(self) -> bool {
        matches!(
            self,
            Setup::IdleQueues | Setup::New | Setup::NewCluster | Setup::ShardedCluster
        )
    }

    pub(super) fn follows_mode_of_run(self) -> bool {
        matches!(self, Setup::Coordinators | Setup::Cluster)
    }

    /// Returns the setup in whose rounds this one runs. Only their brokers are up meanwhile.
    pub(super) fn phase(self) -> Setup {
        // A workload is divided by its reference of the same round.
        match self {
            Setup::Acls => Setup::Open,
            Setup::Shards(_) => Setup::Shards(FEW_SHARD_COUNT),
            _ => self,
        }
    }

    pub(super) fn needs_ringlog(self) -> bool {
        matches!(self, Setup::Shards(_) | Setup::ShardedCluster)
    }

    /// Returns the number of shards, if it is what the workloads compare.
    pub(super) fn compared_shards(self) -> Option<u8> {
        match self {
            Setup::Shards(count) => Some(count),
            _ => None,
        }
    }

    /// Returns the name of the clients' listener.
    pub(super) fn listener(self) -> &'static str {
        match self {
            Setup::Tls => "SSL",
            _ => "PLAINTEXT",
        }
    }

    pub(super) fn has_share_groups(self) -> bool {
        matches!(
            self,
            Setup::Queues | Setup::PowerSafeQueues | Setup::IdleQueues
        )
    }

    /// Writes the files for the nodes below `directory`. Returns their space-separated settings.
    pub(super) fn prepare(self, directory: &Path, is_kafka: bool) -> Result<String> {
        Ok(match self {
            // A shape can have transactions.
            Setup::Open if is_kafka => TRANSACTION_LOG_SETTINGS.to_owned(),
            Setup::Coordinators if is_kafka => {
                format!("{CLEANER_SETTING} {TRANSACTION_LOG_SETTINGS} {KAFKA_TRANSACTION_SETTINGS}")
            }
            Setup::Retention => retention::CHECK_SETTING.to_owned(),
            Setup::Coordinators => format!("{CLEANER_SETTING} {TRANSACTION_LOG_SETTINGS}"),
            Setup::Cluster if is_kafka => {
                format!("{CLUSTER_SETTINGS} {KAFKA_TRANSACTION_SETTINGS}")
            }
            Setup::Cluster
            | Setup::Failover
            | Setup::NewCluster
            | Setup::EmptyCluster
            | Setup::GroupCluster
            | Setup::Relayed => CLUSTER_SETTINGS.to_owned(),
            Setup::ShardedCluster => format!("{CLUSTER_SETTINGS} shards=3"),
            Setup::Queues | Setup::IdleQueues if is_kafka => KAFKA_SHARE_SETTINGS.to_owned(),
            Setup::PowerSafeQueues if is_kafka => {
                format!("{KAFKA_SHARE_SETTINGS} log.flush.interval.messages=1")
            }
            Setup::Queues => "log.flush.before.ack=false".to_owned(),
            Setup::Open
            | Setup::PowerSafeQueues
            | Setup::IdleQueues
            | Setup::New
            | Setup::Shards(_) => String::new(),
            Setup::Tls => {
                write_certificates(directory).context("cannot create its certificate")?;
                format!(
                    "ssl.keystore.type=PEM ssl.keystore.location=../{KEYSTORE_FILE} \
                     ssl.truststore.type=PEM ssl.truststore.location=../{AUTHORITY_FILE}"
                )
            }
            // The client is not a super user. The cluster has no ACL, so anyone may add ACLs.
            Setup::Acls => "allow.everyone.if.no.acl.found=true authorizer.class.name=\
                               org.apache.kafka.metadata.authorizer.StandardAuthorizer"
                .to_owned(),
        })
    }

    /// Returns the arguments with which a run connects to the broker in `directory`.
    pub(super) fn client_arguments(self, directory: &Path) -> Vec<String> {
        let authority = directory.join(AUTHORITY_FILE);
        match self {
            Setup::Tls => vec![
                "-Xsecurity.protocol=SSL".to_owned(),
                "-Xssl.truststore.type=PEM".to_owned(),
                format!("-Xssl.truststore.location={}", authority.display()),
            ],
            _ => Vec::new(),
        }
    }
}

fn write_certificates(directory: &Path) -> Result<()> {
    let authority = Authority::new("bench")?;
    let issued = authority.issue(&Subject {
        common_name: "broker",
        hosts: &["127.0.0.1"],
        validity: Validity::Days(30),
    })?;
    fs::write(directory.join(AUTHORITY_FILE), authority.certificate_pem())?;
    let keystore = issued.key_store_pem();
    Ok(fs::write(directory.join(KEYSTORE_FILE), keystore)?)
}

/// Returns the ACLs. One lets the client use the runs' topics; the rest are for other users.
fn acls() -> Vec<AclBinding> {
    let acl = |index: usize| {
        // The other names sort before and after those of the runs' topics.
        let other = format!("{}-{index}", ["orders", "sales"][index / 2 % 2]);
        let (name, pattern_type) = match index {
            ..MATCHING_ACL_COUNT => (TOPIC_PREFIX.to_owned(), AclPatternType::Prefixed),
            _ if index.is_multiple_of(2) => (other, AclPatternType::Literal),
            _ => (other, AclPatternType::Prefixed),
        };
        let (principal, operation) = match index {
            0 => ("User:ANONYMOUS".to_owned(), AclOperation::All),
            _ => (format!("User:app-{}", index % 1000), AclOperation::Write),
        };
        let resource = AclResource::new(AclResourceType::Topic, name, pattern_type);
        AclBinding::new(resource, principal, operation, AclPermission::Allow)
    };
    (0..ACL_COUNT).map(acl).collect()
}

/// Creates the ACLs, and waits until the broker has all of them.
pub(super) fn create_acls(address: &str) -> Result<()> {
    let properties = admin::properties(address);
    clients::run(move |reactor| {
        let properties = properties.clone();
        async move {
            let client = clients::connect(&reactor, &properties, ClientRole::Admin).await?;
            let admin = Admin::new(&client);
            for created in admin.create_acls(&acls()).await? {
                created?;
            }
            let deadline = reactor.now() + client.options().api_timeout;
            loop {
                let count = admin.describe_acls(&AclFilter::default()).await?.len();
                if count == ACL_COUNT {
                    return Ok(());
                }
                let is_early = reactor.now() < deadline;
                ensure!(is_early, "it has {count} ACLs instead of {ACL_COUNT}");
                reactor.sleep(ACL_WAIT_INTERVAL).await;
            }
        }
    })
}

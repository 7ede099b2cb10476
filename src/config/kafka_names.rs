//! Kafka's broker keys that are not in the table, including those that Kafka has removed, grouped
//! by the reason why they have no effect in Ringlog.

use super::security_keys::per_listener;

/// How a Kafka key that is not in the table is treated.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Rest {
    /// Ringlog has nothing that the key could tune.
    NotNeeded,
    /// The feature is not built.
    NotBuilt,
    /// Ignoring the key would remove a protection that the user relies on.
    Refused,
}

/// Keys that are missing for one reason.
#[derive(Debug)]
pub struct Group {
    pub title: &'static str,
    pub rest: Rest,
    /// A clause that says why the keys have no effect.
    pub reason: &'static str,
    pub names: &'static [&'static str],
}

/// Looks up a key that is not in the table; `None`: Kafka does not know it either.
pub fn group_of(name: &str) -> Option<&'static Group> {
    let listed = |name: &str| GROUPS.iter().find(|group| group.names.contains(&name));
    match split_listener(name) {
        Some((_, "max.connections")) => GROUPS.iter().find(|group| group.title == QUOTAS),
        Some(_) => per_listener::possible_keys(name).find_map(listed),
        None => listed(name),
    }
}

/// Splits `listener.name.<listener>.<key>` into the listener and the key.
pub(super) fn split_listener(name: &str) -> Option<(&str, &str)> {
    name.strip_prefix(per_listener::PREFIX)?.split_once('.')
}

/// Returns whether an attempt to set this key dynamically gets Kafka's response for a read-only
/// key. Security keys and removed keys get an explanation instead. The caller has already ruled out
/// Kafka's dynamic keys.
pub(super) fn is_read_only(name: &str) -> bool {
    let explained = [
        TLS_ENGINE,
        TLS_PROVIDERS,
        KERBEROS,
        SASL_LOGIN,
        REMOVED,
        OLD_ADDRESSES,
        OLD_TIMESTAMPS,
    ];
    group_of(name).is_some_and(|group| !explained.contains(&group.title))
}

/// Every name of the groups, for suggestions.
pub fn names() -> impl Iterator<Item = &'static str> {
    GROUPS.iter().flat_map(|group| group.names).copied()
}

const TLS_ENGINE: &str = "TLS engine";
const TLS_PROVIDERS: &str = "Java's TLS options";
const KERBEROS: &str = "Kerberos";
const SASL_LOGIN: &str = "SASL login options";
const QUOTAS: &str = "Other quotas";
const REMOVED: &str = "Removed from Kafka";
const OLD_ADDRESSES: &str = "Legacy addresses";
const OLD_TIMESTAMPS: &str = "Legacy timestamp limit";

/// In the order in which documents show them.
pub static GROUPS: &[Group] = &[
    Group {
        title: "Threads and queues",
        rest: Rest::NotNeeded,
        reason: "each shard is one thread with its own event loop, so set `shards` instead",
        names: &[
            "background.threads",
            "group.coordinator.background.threads",
            "group.coordinator.threads",
            "num.io.threads",
            "num.network.threads",
            "num.recovery.threads.per.data.dir",
            "queued.max.requests",
            "share.coordinator.threads",
        ],
    },
    Group {
        title: "Purgatory",
        rest: Rest::NotNeeded,
        reason: "a delayed request is removed as soon as it completes",
        names: &[
            "delete.records.purgatory.purge.interval.requests",
            "fetch.purgatory.purge.interval.requests",
            "producer.purgatory.purge.interval.requests",
            "share.fetch.purgatory.purge.interval.requests",
        ],
    },
    Group {
        title: "Checkpoints and directory failures",
        rest: Rest::NotNeeded,
        reason: "Ringlog schedules its own checkpoints and takes a failed directory offline \
                 immediately",
        names: &[
            "log.dir.failure.timeout.ms",
            "log.flush.offset.checkpoint.interval.ms",
            "log.flush.scheduler.interval.ms",
            "log.flush.start.offset.checkpoint.interval.ms",
            "log.initial.task.delay.ms",
        ],
    },
    Group {
        title: "Metrics reporters",
        rest: Rest::NotNeeded,
        reason: "Ringlog serves Prometheus metrics at `metrics.listener`",
        names: &[
            "auto.include.jmx.reporter",
            "kafka.metrics.polling.interval.secs",
            "kafka.metrics.reporters",
            "metric.reporters",
            "metrics.num.samples",
            "metrics.recording.level",
            "metrics.sample.window.ms",
        ],
    },
    Group {
        title: "Controller internals",
        rest: Rest::NotNeeded,
        reason: "Ringlog stores metadata in the first log directory and manages its own startup \
                 and connection timeouts",
        names: &[
            "controller.performance.always.log.threshold.ms",
            "controller.performance.sample.period.ms",
            "early.start.listeners",
            "initial.broker.registration.timeout.ms",
            "metadata.log.dir",
            "server.max.startup.time.ms",
            "socket.connection.setup.timeout.max.ms",
            "socket.connection.setup.timeout.ms",
        ],
    },
    Group {
        title: REMOVED,
        rest: Rest::NotNeeded,
        reason: "Kafka itself no longer supports it",
        names: &[
            "broker.id.generation.enable",
            "control.plane.listener.name",
            "controlled.shutdown.max.retries",
            "controlled.shutdown.retry.backoff.ms",
            "controller.message.queue.size",
            "delegation.token.master.key",
            "inter.broker.protocol.version",
            "leader.imbalance.per.broker.percentage",
            "log.cleanup.interval.mins",
            "log.message.downconversion.enable",
            "log.message.format.version",
            "offsets.commit.required.acks",
            "password.encoder.old.secret",
            "password.encoder.secret",
            "quota.consumer.default",
            "quota.producer.default",
            "replica.lag.max.messages",
            "reserved.broker.max.id",
            "zookeeper.connect",
            "zookeeper.connection.timeout.ms",
            "zookeeper.max.in.flight.requests",
            "zookeeper.metadata.migration.enable",
            "zookeeper.session.timeout.ms",
            "zookeeper.set.acl",
            "zookeeper.sync.time.ms",
        ],
    },
    Group {
        title: OLD_ADDRESSES,
        rest: Rest::NotNeeded,
        reason: "Kafka 3.0 replaced it with `listeners` and `advertised.listeners`",
        names: &[
            "advertised.host.name",
            "advertised.port",
            "host.name",
            "port",
        ],
    },
    Group {
        title: "Unstable features",
        rest: Rest::NotNeeded,
        reason: "Ringlog has no unstable API or feature versions",
        names: &[
            "unstable.api.versions.enable",
            "unstable.feature.versions.enable",
        ],
    },
    Group {
        title: OLD_TIMESTAMPS,
        rest: Rest::NotBuilt,
        reason: "Kafka 4.0 replaced it with `log.message.timestamp.before.max.ms` and \
                 `log.message.timestamp.after.max.ms`",
        names: &["log.message.timestamp.difference.max.ms"],
    },
    Group {
        title: TLS_ENGINE,
        rest: Rest::Refused,
        reason: "Ringlog cannot load Java classes, so their TLS checks would not apply",
        names: &["ssl.engine.factory.class"],
    },
    Group {
        title: TLS_PROVIDERS,
        rest: Rest::NotNeeded,
        reason: "Ringlog uses rustls, and accepts any valid certificate on reload",
        names: &[
            "security.providers",
            "ssl.allow.dn.changes",
            "ssl.allow.san.changes",
            "ssl.keymanager.algorithm",
            "ssl.protocol",
            "ssl.provider",
            "ssl.secure.random.implementation",
            "ssl.trustmanager.algorithm",
        ],
    },
    Group {
        title: KERBEROS,
        rest: Rest::NotNeeded,
        reason: "a Kerberos ticket is renewed after 80 % of its lifetime, without kinit",
        names: &[
            "sasl.kerberos.kinit.cmd",
            "sasl.kerberos.min.time.before.relogin",
            "sasl.kerberos.ticket.renew.jitter",
            "sasl.kerberos.ticket.renew.window.factor",
        ],
    },
    Group {
        title: SASL_LOGIN,
        rest: Rest::NotBuilt,
        reason: "a node logs in only with a password, Kerberos or OAuth client credentials, and \
                 schedules its own retries and refreshes",
        names: &[
            "sasl.client.callback.handler.class",
            "sasl.login.class",
            "sasl.login.connect.timeout.ms",
            "sasl.login.read.timeout.ms",
            "sasl.login.refresh.buffer.seconds",
            "sasl.login.refresh.min.period.seconds",
            "sasl.login.refresh.window.factor",
            "sasl.login.refresh.window.jitter",
            "sasl.login.retry.backoff.max.ms",
            "sasl.login.retry.backoff.ms",
            "sasl.oauthbearer.assertion.algorithm",
            "sasl.oauthbearer.assertion.claim.aud",
            "sasl.oauthbearer.assertion.claim.exp.seconds",
            "sasl.oauthbearer.assertion.claim.iss",
            "sasl.oauthbearer.assertion.claim.jti.include",
            "sasl.oauthbearer.assertion.claim.nbf.seconds",
            "sasl.oauthbearer.assertion.claim.sub",
            "sasl.oauthbearer.assertion.file",
            "sasl.oauthbearer.assertion.private.key.file",
            "sasl.oauthbearer.assertion.private.key.passphrase",
            "sasl.oauthbearer.assertion.template.file",
            "sasl.oauthbearer.jwks.endpoint.retry.backoff.max.ms",
            "sasl.oauthbearer.jwks.endpoint.retry.backoff.ms",
            "sasl.oauthbearer.jwt.retriever.class",
            "sasl.oauthbearer.scope.claim.name",
        ],
    },
    Group {
        title: "Unverified tokens",
        rest: Rest::NotBuilt,
        reason: "the issuer and audience of an OAuth token are always verified",
        names: &[
            "sasl.oauthbearer.allow.unverified.audience",
            "sasl.oauthbearer.allow.unverified.issuer",
        ],
    },
    Group {
        title: "Coordinator batching",
        rest: Rest::NotNeeded,
        reason: "group commit batches the coordinator's writes without a fixed delay",
        names: &[
            "group.coordinator.append.linger.ms",
            "group.coordinator.cached.buffer.max.bytes",
            "share.coordinator.cached.buffer.max.bytes",
            "share.coordinator.append.linger.ms",
        ],
    },
    Group {
        title: "Assignor offloading",
        rest: Rest::NotNeeded,
        reason: "`group.assignment.inline.max.size` decides where an assignment is computed",
        names: &[
            "group.consumer.assignor.offload.enable",
            "group.share.assignor.offload.enable",
        ],
    },
    Group {
        title: "Regular expression refresh",
        rest: Rest::NotNeeded,
        reason: "regular expressions are resolved again whenever topics are created or deleted",
        names: &["group.consumer.regex.refresh.interval.ms"],
    },
    Group {
        title: "Rebalance protocols",
        rest: Rest::NotBuilt,
        reason: "the classic, consumer, share and streams protocols cannot be turned off",
        names: &["group.coordinator.rebalance.protocols"],
    },
    Group {
        title: "Compression of internal topics",
        rest: Rest::NotBuilt,
        reason: "the coordinator writes uncompressed batches",
        names: &[
            "offsets.topic.compression.codec",
            "share.coordinator.state.topic.compression.codec",
        ],
    },
    Group {
        title: "Share group switches",
        rest: Rest::NotBuilt,
        reason: "share groups are always enabled, with the `simple` assignor and stored state",
        names: &[
            "group.share.assignors",
            "group.share.dlq.manager.class.name",
            "group.share.enable",
            "group.share.initialize.retry.interval.ms",
            "group.share.persister.class.name",
        ],
    },
    Group {
        title: "Streams group extensions",
        rest: Rest::NotBuilt,
        reason: "streams groups use the `sticky` assignor, without warm-up tasks or plugins",
        names: &[
            "group.streams.acceptable.recovery.lag",
            "group.streams.assignor.offload.enable",
            "group.streams.assignors",
            "group.streams.max.warmup.replicas",
            "group.streams.min.task.offset.interval.ms",
            "group.streams.num.warmup.replicas",
            "group.streams.task.offset.interval.ms",
            "group.streams.topology.description.plugin.class",
        ],
    },
    Group {
        title: "Transaction retries",
        rest: Rest::NotNeeded,
        reason: "the coordinator holds a request until the previous transaction has ended",
        names: &[
            "add.partitions.to.txn.retry.backoff.max.ms",
            "add.partitions.to.txn.retry.backoff.ms",
        ],
    },
    Group {
        title: "Two-phase commit",
        rest: Rest::NotBuilt,
        reason: "two-phase commit (KIP-939) is not implemented",
        names: &["transaction.two.phase.commit.enable"],
    },
    Group {
        title: "Replication internals",
        rest: Rest::NotNeeded,
        reason: "Ringlog schedules its own replica fetchers, quorum requests and elections",
        names: &[
            "controller.quorum.append.linger.ms",
            "controller.quorum.election.backoff.max.ms",
            "controller.quorum.fetch.max.bytes",
            "controller.quorum.fetch.snapshot.max.bytes",
            "controller.quorum.fetch.timeout.ms",
            "controller.quorum.request.timeout.ms",
            "controller.quorum.retry.backoff.ms",
            "controller.socket.timeout.ms",
            "num.replica.alter.log.dirs.threads",
            "num.replica.fetchers",
            "replica.fetch.min.bytes",
            "replica.socket.receive.buffer.bytes",
            "request.timeout.ms",
            "unclean.leader.election.interval.ms",
        ],
    },
    Group {
        title: QUOTAS,
        rest: Rest::NotBuilt,
        reason: "quota plugins, controller quotas, throttle windows and connection limits for a \
                 listener are not implemented",
        names: &[
            "alter.log.dirs.replication.quota.window.num",
            "alter.log.dirs.replication.quota.window.size.seconds",
            "client.quota.callback.class",
            "controller.quota.window.num",
            "controller.quota.window.size.seconds",
            "replication.quota.window.num",
            "replication.quota.window.size.seconds",
        ],
    },
    Group {
        title: "Policies",
        rest: Rest::NotBuilt,
        reason: "Ringlog cannot load Java classes, so the policy is not enforced",
        names: &[
            "alter.config.policy.class.name",
            "create.topic.policy.class.name",
        ],
    },
    Group {
        title: "Cleaner buffers",
        rest: Rest::NotNeeded,
        reason: "the cleaner sizes its own I/O buffers and hash tables",
        names: &[
            "log.cleaner.io.buffer.load.factor",
            "log.cleaner.io.buffer.size",
        ],
    },
    Group {
        title: "Tiered storage plugins",
        rest: Rest::NotNeeded,
        reason: "Ringlog cannot load Java classes, and `remote.log.storage.url` selects its \
                 built-in store",
        names: &[
            "remote.log.metadata.custom.metadata.max.bytes",
            "remote.log.metadata.manager.class.name",
            "remote.log.metadata.manager.class.path",
            "remote.log.metadata.manager.impl.prefix",
            "remote.log.metadata.manager.listener.name",
            "remote.log.storage.manager.class.name",
            "remote.log.storage.manager.class.path",
            "remote.log.storage.manager.impl.prefix",
        ],
    },
    Group {
        title: "Tiered storage tuning",
        rest: Rest::NotNeeded,
        reason: "a remote fetch waits like any long poll, indexes are cached only in memory, and \
                 a new replica starts at the leader's local log start offset",
        names: &[
            "follower.fetch.last.tiered.offset.enable",
            "remote.fetch.max.wait.ms",
            "remote.log.index.file.cache.total.size.bytes",
            "remote.log.index.file.cache.ttl.ms",
        ],
    },
    Group {
        title: "Tiered storage scheduling",
        rest: Rest::NotNeeded,
        reason: "Ringlog schedules its requests to the store and smooths their rates by itself",
        names: &[
            "remote.log.manager.copy.quota.window.num",
            "remote.log.manager.copy.quota.window.size.seconds",
            "remote.log.manager.fetch.quota.window.num",
            "remote.log.manager.fetch.quota.window.size.seconds",
            "remote.log.manager.follower.thread.pool.size",
            "remote.log.manager.task.retry.jitter",
            "remote.log.manager.thread.pool.size",
            "remote.log.reader.max.pending.tasks",
        ],
    },
    Group {
        title: "Metadata log size",
        rest: Rest::NotNeeded,
        reason: "a node trims its metadata log after each snapshot",
        names: &[
            "internal.metadata.delete.delay.millis",
            "internal.metadata.log.segment.bytes",
            "internal.metadata.max.batch.size.in.bytes",
            "internal.metadata.max.fetch.size.in.bytes",
            "metadata.log.segment.bytes",
            "metadata.log.segment.ms",
            "metadata.max.idle.interval.ms",
            "metadata.max.retention.bytes",
            "metadata.max.retention.ms",
        ],
    },
    Group {
        title: "Listening",
        rest: Rest::NotBuilt,
        reason: "the kernel's limit (`net.core.somaxconn`) is used",
        names: &["socket.listen.backlog.size"],
    },
];

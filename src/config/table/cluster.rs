//! The metadata quorum and replication. A single node ignores an invalid value of these keys.

use super::super::key::{Key, Kind, Valid};

const UNLIMITED: &str = "9223372036854775807";

const fn at_least(name: &'static str, kind: Kind, default: &'static str, low: i64) -> Key {
    Key::broker(name, kind)
        .default(default)
        .valid(Valid::AtLeast(low))
}

const fn rate(name: &'static str) -> Key {
    at_least(name, Kind::Long, UNLIMITED, 0).dynamic()
}

const fn balance(name: &'static str, kind: Kind, default: &'static str) -> Key {
    at_least(name, kind, default, 1).own().dynamic()
}

const RACK_AWARE_SELECTOR: &str = "org.apache.kafka.common.replica.RackAwareReplicaSelector";

pub(crate) const KEYS: &[Key] = &[
    Key::broker("process.roles", Kind::List)
        .valid(Valid::ListOf(&["broker", "controller"]))
        .doc(
            "The roles of this node. If not set, the node is a broker, and also a controller if \
             it is a voter or has a controller listener.",
        ),
    Key::broker("controller.quorum.voters", Kind::List)
        .default("")
        .doc(
            "The controllers that form the metadata quorum, as `id@host:port`. Use the same list \
             on every node. A list that names another node selects cluster mode.",
        ),
    Key::broker("controller.quorum.bootstrap.servers", Kind::List)
        .default("")
        .doc(
            "The `host:port` of controllers through which a node finds a dynamic quorum. An \
             address other than the node's own selects cluster mode.",
        ),
    Key::broker("controller.quorum.auto.join.enable", Kind::Boolean)
        .default("false")
        .doc(
            "Whether this controller adds itself to the voters of a dynamic quorum once it has \
             caught up. A voter that was removed stays an observer.",
        ),
    Key::broker(
        "controller.quorum.wait.for.all.voters.enable",
        Kind::Boolean,
    )
    .default("true")
    .own()
    .doc(
        "Whether a new quorum forms only with every listed voter present. With `false` a majority \
         suffices, so voters with empty directories can form a second cluster. It has no effect \
         on an existing quorum.",
    ),
    at_least(
        "controller.quorum.election.timeout.ms",
        Kind::Int,
        "1000",
        1,
    )
    .doc("The minimum time without a leader after which a voter starts an election."),
    at_least("broker.heartbeat.interval.ms", Kind::Int, "2000", 1)
        .doc("How often a broker sends a heartbeat to the active controller."),
    at_least("broker.session.timeout.ms", Kind::Int, "9000", 1).doc(
        "The time without a heartbeat after which a broker is fenced. A broker that refuses \
         connections is fenced immediately.",
    ),
    Key::broker("broker.rack", Kind::String)
        .doc("The rack of this broker. The replicas of a partition are spread across racks."),
    Key::broker("inter.broker.listener.name", Kind::String).doc(
        "The listener on which followers fetch. If not set, it is the one that \
         `security.inter.broker.protocol` names, else `PLAINTEXT`, else the first advertised one.",
    ),
    at_least(
        "metadata.log.max.record.bytes.between.snapshots",
        Kind::Long,
        "20971520",
        1,
    )
    .doc("The number of metadata bytes after which a node writes a snapshot and trims its log."),
    at_least(
        "metadata.log.max.snapshot.interval.ms",
        Kind::Long,
        "3600000",
        0,
    )
    .doc("The maximum time that cluster metadata waits for a snapshot. 0 disables this limit."),
    at_least("replica.lag.time.max.ms", Kind::Long, "30000", 1)
        .doc("The time after which a follower that has not caught up is removed from the ISR."),
    at_least("replica.fetch.wait.max.ms", Kind::Int, "500", 0).doc(
        "The maximum time that a follower's fetch waits for records. It must not exceed \
         `replica.lag.time.max.ms` or `replica.socket.timeout.ms`.",
    ),
    at_least("replica.fetch.backoff.ms", Kind::Int, "100", 0)
        .doc("The time that a follower waits after a failed fetch. Kafka's default is 1000."),
    at_least("replica.socket.timeout.ms", Kind::Int, "30000", 1)
        .doc("The time without a byte of a fetch response after which a follower reconnects."),
    Key::broker("replica.push.enable", Kind::Boolean)
        .own()
        .default("true")
        .doc(
            "Whether leaders push batches to in-sync followers. If it is off on either broker, the \
         follower fetches them.",
        ),
    Key::broker("replica.push.adaptive.enable", Kind::Boolean)
        .own()
        .default("true")
        .doc(
            "Whether this broker's replication streams adapt to their load. If it is off, they \
         have fixed windows and heartbeats, and stay on the shard that accepted them.",
        ),
    at_least("replica.push.window.max.bytes", Kind::Int, "67108864", 1024)
        .own()
        .doc(
            "The maximum number of bytes that one shard of a leader may have pushed to this broker \
         before they are stored. One partition uses at most half. The memory budget may lower it.",
        ),
    at_least("replica.fetch.max.bytes", Kind::Int, "1048576", 0).doc(
        "The maximum number of bytes that a follower fetches from one partition in one request. \
         The first batch is returned even if it is larger. Unless it is set, replicas that are \
         catching up divide `replica.fetch.response.max.bytes` among them.",
    ),
    at_least("replica.fetch.response.max.bytes", Kind::Int, "10485760", 0).doc(
        "The maximum size of the records in one response to a follower. The first batch is \
         returned even if it is larger. Unless it is set, replicas that are catching up get up \
         to 48 MiB.",
    ),
    at_least(
        "replica.high.watermark.checkpoint.interval.ms",
        Kind::Long,
        "5000",
        1,
    )
    .doc("How often high watermarks are written to `replication-offset-checkpoint`."),
    Key::broker("replica.selector.class", Kind::String)
        .valid(Valid::OneOf(&[RACK_AWARE_SELECTOR]))
        .doc(
            "If set, a consumer whose `client.rack` matches the rack of an in-sync follower \
             fetches from that follower.",
        ),
    Key::broker("controlled.shutdown.enable", Kind::Boolean)
        .default("true")
        .doc("Whether a broker hands over its partition leaderships before it stops."),
    Key::broker("auto.leader.rebalance.enable", Kind::Boolean)
        .default("true")
        .doc("Whether the controller periodically returns leadership to preferred replicas."),
    at_least(
        "leader.imbalance.check.interval.seconds",
        Kind::Long,
        "300",
        1,
    )
    .doc("How often the controller looks for partitions without their preferred leader."),
    rate("leader.replication.throttled.rate").doc(
        "The bytes per second that a broker sends to out-of-sync followers of the replicas in \
         `leader.replication.throttled.replicas`.",
    ),
    rate("follower.replication.throttled.rate").doc(
        "The bytes per second that a broker fetches for its out-of-sync replicas in \
         `follower.replication.throttled.replicas`.",
    ),
    rate("replica.alter.log.dirs.io.max.bytes.per.second")
        .doc("The bytes per second that a broker copies between its log directories."),
    Key::broker("cluster.degradation.enable", Kind::Boolean)
        .own()
        .dynamic()
        .default("true")
        .doc(
            "Whether the controller takes a broker that is much slower than the others out of the \
             ISRs that can do without it.",
        ),
    balance("cluster.degradation.probation.ms", Kind::Long, "30000").doc(
        "How long a degraded broker must keep up before it returns. The time doubles with each \
         relapse within an hour, up to 32 times this value.",
    ),
    balance("cluster.balance.mode", Kind::String, "advise")
        .valid(Valid::OneOf(&["off", "advise", "auto"]))
        .doc(
            "Whether the controller plans moves between brokers (`advise`), and also makes them \
             (`auto`). Drains and maintenance work in every mode.",
        ),
    balance("cluster.balance.interval.ms", Kind::Long, "30000")
        .doc("How often brokers report their load, and the controller plans."),
    balance("cluster.balance.window.ms", Kind::Long, "600000").doc(
        "The time over which traffic is averaged, and for which the load must be uneven before \
         partitions move.",
    ),
    balance(
        "cluster.balance.dead.broker.timeout.ms",
        Kind::Long,
        "1800000",
    )
    .doc("The time after which the replicas of a failed broker or disk are rebuilt."),
    balance("cluster.balance.tolerance.percent", Kind::Int, "10")
        .doc("How far a broker's bytes or traffic may be from the mean."),
    balance("cluster.balance.tolerance.bytes", Kind::Long, "1073741824").doc(
        "The distance from the mean that is always tolerated, in stored bytes and in bytes of \
         traffic per window.",
    ),
    balance("cluster.balance.disk.max.percent", Kind::Int, "85")
        .valid(Valid::Between(10, 100))
        .doc("The disk usage that no move may exceed, and above which replicas move away."),
    balance("cluster.balance.max.moves.per.broker", Kind::Int, "8")
        .doc("The number of copies to and from a broker at which no further move starts."),
    balance(
        "cluster.balance.max.bytes.per.second",
        Kind::Long,
        "33554432",
    )
    .doc(
        "The highest rate at which a broker copies replicas for the balancer, beyond the rate at \
         which they are written.",
    ),
    balance(
        "cluster.balance.rack.sharing.enable",
        Kind::Boolean,
        "false",
    )
    .valid(Valid::Any)
    .doc("Whether drains and repairs may put replicas into one rack instead of waiting."),
    balance("cluster.balance.excluded.topics", Kind::List, "")
        .valid(Valid::Any)
        .doc("Topics whose replicas move only off brokers that are draining or dead."),
];

/// Returns whether `name` is one of the keys in this file.
pub(crate) fn is_cluster_key(name: &str) -> bool {
    KEYS.iter().any(|key| key.name == name)
}

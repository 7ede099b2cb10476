//! Creating and deleting topics, and replication.

use super::super::key::{Key, Kind, Valid, same};

const MIN_INSYNC_DOC: &str = "The minimum number of in-sync replicas for a write with acks=all. \
    With fewer, the write fails with NOT_ENOUGH_REPLICAS. Unless it is set, it is 1 for a \
    partition with fewer than three replicas.";

const UNCLEAN_DOC: &str = "Whether an out-of-sync replica may become leader when no in-sync or \
    eligible replica is available. Such an election can lose acknowledged records.";

pub(super) const KEYS: &[Key] = &[
    Key::broker("num.partitions", Kind::Int)
        .default("1")
        .valid(Valid::AtLeast(1))
        .doc("The default number of partitions of a new topic."),
    Key::broker("default.replication.factor", Kind::Int)
        .default("3")
        .valid(Valid::Between(1, i16::MAX as i64))
        .doc(
            "The default replication factor of a new topic. Unless it is set, it is capped at the \
             number of brokers.",
        ),
    Key::broker("auto.create.topics.enable", Kind::Boolean)
        .default("true")
        .doc("Whether a Metadata request for an unknown topic may create it."),
    Key::broker("delete.topic.enable", Kind::Boolean)
        .default("true")
        .doc("Whether topics can be deleted."),
    Key::broker("max.request.partition.size.limit", Kind::Int)
        .default("2000")
        .valid(Valid::AtLeast(1))
        .doc("The maximum number of partitions in one DescribeTopicPartitions response."),
    Key::broker("min.insync.replicas", Kind::Int)
        .dynamic()
        .default("2")
        .valid(Valid::AtLeast(1))
        .doc(MIN_INSYNC_DOC),
    Key::topic(
        "min.insync.replicas",
        Kind::Int,
        &[same("min.insync.replicas")],
    )
    .default("2")
    .valid(Valid::AtLeast(1))
    .doc(MIN_INSYNC_DOC),
    Key::broker("unclean.leader.election.enable", Kind::Boolean)
        .dynamic()
        .default("false")
        .doc(UNCLEAN_DOC),
    Key::topic(
        "unclean.leader.election.enable",
        Kind::Boolean,
        &[same("unclean.leader.election.enable")],
    )
    .default("false")
    .doc(UNCLEAN_DOC),
    Key::topic("leader.replication.throttled.replicas", Kind::List, &[])
        .default("")
        .valid(Valid::ReplicaList)
        .doc("The replicas that `leader.replication.throttled.rate` limits while they lead."),
    Key::topic("follower.replication.throttled.replicas", Kind::List, &[])
        .default("")
        .valid(Valid::ReplicaList)
        .doc("The replicas that `follower.replication.throttled.rate` limits while they follow."),
];

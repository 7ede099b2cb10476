//! Share groups and the share coordinator.

use super::super::key::{Key, Kind, Valid};

const fn positive(name: &'static str, default: &'static str) -> Key {
    Key::broker(name, Kind::Int)
        .default(default)
        .valid(Valid::AtLeast(1))
}

const fn between(name: &'static str, default: &'static str, low: i64, high: i64) -> Key {
    positive(name, default).valid(Valid::Between(low, high))
}

const fn positive_short(name: &'static str, default: &'static str) -> Key {
    Key::broker(name, Kind::Short)
        .default(default)
        .valid(Valid::AtLeast(1))
}

pub(crate) const KEYS: &[Key] = &[
    positive("group.share.session.timeout.ms", "45000")
        .doc("The session timeout of share group members."),
    positive("group.share.min.session.timeout.ms", "45000")
        .doc("The lower bound of a share group's session timeout."),
    positive("group.share.max.session.timeout.ms", "60000")
        .doc("The upper bound of a share group's session timeout."),
    positive("group.share.heartbeat.interval.ms", "5000").doc(
        "The heartbeat interval of share group members. It must be less than the session timeout.",
    ),
    positive("group.share.min.heartbeat.interval.ms", "5000")
        .doc("The lower bound of a share group's heartbeat interval."),
    positive("group.share.max.heartbeat.interval.ms", "15000")
        .doc("The upper bound of a share group's heartbeat interval."),
    positive("group.share.assignment.interval.ms", "1000")
        .valid(Valid::AtLeast(0))
        .dynamic()
        .doc("The shortest time between two target assignments of a large share group."),
    positive("group.share.min.assignment.interval.ms", "0")
        .valid(Valid::AtLeast(0))
        .doc("The lower bound of a share group's assignment interval."),
    positive("group.share.max.assignment.interval.ms", "15000")
        .valid(Valid::AtLeast(0))
        .doc("The upper bound of a share group's assignment interval."),
    between("group.share.max.size", "200", 1, 1000)
        .doc("The maximum number of members of a share group."),
    between("group.share.delivery.count.limit", "5", 2, 10)
        .doc("How often a record is delivered to a share group before it is archived."),
    between("group.share.min.delivery.count.limit", "2", 2, 5)
        .doc("The lower bound of a share group's delivery count limit."),
    between("group.share.max.delivery.count.limit", "10", 5, 25)
        .doc("The upper bound of a share group's delivery count limit."),
    between(
        "group.share.record.lock.duration.ms",
        "30000",
        1000,
        3600000,
    )
    .doc("How long a member holds an acquired record before it can be delivered again."),
    between(
        "group.share.min.record.lock.duration.ms",
        "15000",
        1000,
        30000,
    )
    .doc("The lower bound of a share group's record lock duration."),
    between(
        "group.share.max.record.lock.duration.ms",
        "60000",
        30000,
        3600000,
    )
    .doc("The upper bound of a share group's record lock duration."),
    between("group.share.partition.max.record.locks", "2000", 100, 10000)
        .doc("The maximum number of in-flight records of one share group in one partition."),
    between(
        "group.share.min.partition.max.record.locks",
        "100",
        100,
        2000,
    )
    .doc("The lower bound of a share group's record lock limit."),
    between(
        "group.share.max.partition.max.record.locks",
        "4000",
        2000,
        10000,
    )
    .doc("The upper bound of a share group's record lock limit."),
    positive("group.share.max.share.sessions", "2000")
        .doc("The maximum number of share sessions on the broker."),
    Key::broker("share.coordinator.memory.bytes", Kind::Long)
        .dynamic()
        .own()
        .default("268435456")
        .valid(Valid::AtLeast(1 << 20))
        .doc(
            "The memory that the stored state of share partitions may take on the whole broker. \
             At the limit, no further share partitions are initialized.",
        ),
    positive("share.coordinator.write.timeout.ms", "5000")
        .doc("How long a share state request waits for its records to be committed."),
    positive("share.coordinator.load.buffer.size", "5242880")
        .doc("The size of each read while a share coordinator loads its partition."),
    positive(
        "share.coordinator.snapshot.update.records.per.snapshot",
        "500",
    )
    .valid(Valid::AtLeast(0))
    .doc("The number of update records of a share partition between two snapshots."),
    positive(
        "share.coordinator.cold.partition.snapshot.interval.ms",
        "300000",
    )
    .doc(
        "The age at which the snapshot of a share partition is written again if it prevents \
         pruning.",
    ),
    positive("share.coordinator.state.topic.prune.interval.ms", "300000")
        .doc("How often the share coordinator deletes the records that snapshots have replaced."),
    positive("share.coordinator.state.topic.num.partitions", "50")
        .doc("The number of partitions with which `__share_group_state` is created."),
    positive_short("share.coordinator.state.topic.replication.factor", "3").doc(
        "The replication factor with which `__share_group_state` is created. It is capped like \
         `offsets.topic.replication.factor`.",
    ),
    positive_short("share.coordinator.state.topic.min.isr", "2").doc(
        "The `min.insync.replicas` with which `__share_group_state` is created. A partition with \
         fewer replicas needs all of them.",
    ),
    positive("share.coordinator.state.topic.segment.bytes", "104857600").doc(
        "The `segment.bytes` with which `__share_group_state` is created. Values below 1 MiB are \
         raised to 1 MiB.",
    ),
];

pub(super) const DEAD_LETTER_KEYS: &[Key] = &[
    Key::broker("errors.deadletterqueue.topic.name.prefix", Kind::String)
        .dynamic()
        .default("dlq.")
        .doc("The prefix that the name of a dead-letter topic must have. Empty allows any name."),
    Key::broker(
        "errors.deadletterqueue.auto.create.topics.enable",
        Kind::Boolean,
    )
    .dynamic()
    .default("false")
    .doc("Whether the broker creates a share group's dead-letter topic if it is missing."),
    Key::topic("errors.deadletterqueue.group.enable", Kind::Boolean, &[])
        .default("false")
        .doc("Whether share groups may use this topic as their dead-letter topic."),
];

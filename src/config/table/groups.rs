//! Consumer groups and their committed offsets.

use super::super::key::{Key, Kind, Valid};

const INT_MAX: &str = "2147483647";

const fn int(name: &'static str, default: &'static str) -> Key {
    Key::broker(name, Kind::Int).default(default)
}

const fn positive(name: &'static str, default: &'static str) -> Key {
    int(name, default).valid(Valid::AtLeast(1))
}

pub(crate) const KEYS: &[Key] = &[
    int("group.min.session.timeout.ms", "6000")
        .doc("The shortest session timeout that a member of a classic group may request."),
    int("group.max.session.timeout.ms", "1800000")
        .doc("The longest session timeout that a member of a classic group may request."),
    int("group.initial.rebalance.delay.ms", "3000")
        .doc("How long an empty classic group waits for more members before its first rebalance."),
    positive("group.max.size", INT_MAX).doc("The maximum number of members of a classic group."),
    positive("group.consumer.session.timeout.ms", "45000")
        .doc("The session timeout of groups that use the consumer protocol (KIP-848)."),
    positive("group.consumer.min.session.timeout.ms", "45000")
        .doc("The lower bound of the consumer protocol's session timeout."),
    positive("group.consumer.max.session.timeout.ms", "60000")
        .doc("The upper bound of the consumer protocol's session timeout."),
    positive("group.consumer.heartbeat.interval.ms", "5000").doc(
        "The heartbeat interval of groups that use the consumer protocol. It must be less than \
         the session timeout.",
    ),
    positive("group.consumer.min.heartbeat.interval.ms", "5000")
        .doc("The lower bound of the consumer protocol's heartbeat interval."),
    positive("group.consumer.max.heartbeat.interval.ms", "15000")
        .doc("The upper bound of the consumer protocol's heartbeat interval."),
    positive("group.consumer.max.size", INT_MAX)
        .doc("The maximum number of members of a group that uses the consumer protocol."),
    int("group.consumer.assignment.interval.ms", "1000")
        .valid(Valid::AtLeast(0))
        .dynamic()
        .doc("The shortest time between two target assignments of a large consumer group."),
    int("group.consumer.min.assignment.interval.ms", "0")
        .valid(Valid::AtLeast(0))
        .doc("The lower bound of a consumer group's assignment interval."),
    int("group.consumer.max.assignment.interval.ms", "15000")
        .valid(Valid::AtLeast(0))
        .doc("The upper bound of a consumer group's assignment interval."),
    int("group.assignment.inline.max.size", "8192")
        .own()
        .dynamic()
        .valid(Valid::AtLeast(0))
        .doc(
            "The largest assignment that is computed within a heartbeat, counted as members plus \
             each member's topics plus partitions or tasks. A larger one waits for the assignment \
             interval, and is computed on a worker thread.",
        ),
    Key::broker("group.consumer.assignors", Kind::List)
        .default("uniform,range")
        .doc(
            "The server-side assignors that members may select: `uniform`, `range`, or the names \
             of their Kafka classes. The first is the default. Other classes are ignored with a \
             warning.",
        ),
    Key::broker("group.consumer.migration.policy", Kind::String)
        .default("bidirectional")
        .valid(Valid::OneOf(&[
            "disabled",
            "downgrade",
            "upgrade",
            "bidirectional",
        ]))
        .doc(
            "Whether a group with members may change from the classic to the consumer protocol \
             (upgrade) and back (downgrade). The value is case-insensitive.",
        ),
    Key::broker("group.coordinator.memory.bytes", Kind::Long)
        .own()
        .dynamic()
        .default("629145600")
        .valid(Valid::AtLeast(1 << 20))
        .doc(
            "The memory that groups, members and committed offsets may take on the whole broker. \
             An eighth is reserved for existing groups. The default rises to a sixth of the \
             node's memory.",
        ),
    int("offset.metadata.max.bytes", "4096")
        .doc("The maximum size of the metadata string of a committed offset."),
    positive("offsets.retention.minutes", "10080")
        .dynamic()
        .doc(
            "How long committed offsets are kept after their group becomes empty. For a topic that \
         the group does not subscribe to, the time counts from the last commit.",
        ),
    Key::broker("offsets.retention.check.interval.ms", Kind::Long)
        .dynamic()
        .default("600000")
        .valid(Valid::AtLeast(1))
        .doc("How often the coordinator looks for expired offsets."),
    positive("offsets.commit.timeout.ms", "5000")
        .doc("How long a group request waits for its records to be committed."),
    positive("offsets.load.buffer.size", "5242880")
        .doc("The size of each read while a coordinator loads its partition."),
    positive("offsets.topic.num.partitions", "50")
        .doc("The number of partitions with which `__consumer_offsets` is created."),
    Key::broker("offsets.topic.replication.factor", Kind::Short)
        .default("3")
        .valid(Valid::AtLeast(1))
        .doc(
            "The replication factor with which `__consumer_offsets` is created. Unlike in Kafka, \
             it is capped at the number of brokers, unless it is set explicitly in a cluster. \
             An explicit `default.replication.factor` counts as that many brokers.",
        ),
    positive("offsets.topic.segment.bytes", "104857600").doc(
        "The `segment.bytes` with which `__consumer_offsets` is created. Values below 1 MiB are \
         raised to 1 MiB.",
    ),
];

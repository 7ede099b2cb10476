//! The fields of each type of coordinator record.

use Type::*;

pub(super) type Field = (&'static str, Type);

pub(super) enum Type {
    I8,
    I16,
    U16,
    I32,
    I64,
    Uuid,
    Text,
    Bytes,
    Array(&'static Type),
    Struct(&'static [Field]),
    Nullable(&'static Type),
    /// Present from a version on.
    Since(i16, &'static Type),
    /// Present in one version.
    Only(i16, &'static Type),
    Tagged(u64, &'static Type),
    /// The text that names a classic group's protocol type.
    Protocol,
    /// Bytes, which have a version and these fields if the protocol type is `consumer`.
    Consumer(&'static [Field]),
}

pub(super) struct Layout {
    pub(super) name: &'static str,
    pub(super) key: &'static [Field],
    pub(super) value: &'static [Field],
    pub(super) version_max: i16,
}

pub(super) fn find(record_type: i16) -> Option<Layout> {
    let (name, key, value) = match record_type {
        0 | 1 => ("OffsetCommit", OFFSET_KEY, OFFSET),
        2 => ("GroupMetadata", GROUP_KEY, CLASSIC_GROUP),
        3 => ("ConsumerGroupMetadata", GROUP_KEY, CONSUMER_GROUP),
        4 => ("ConsumerGroupPartitionMetadata", GROUP_KEY, TOPICS),
        5 => ("ConsumerGroupMemberMetadata", MEMBER_KEY, CONSUMER_MEMBER),
        6 => ("ConsumerGroupTargetAssignmentMetadata", GROUP_KEY, EPOCH),
        7 => ("ConsumerGroupTargetAssignmentMember", MEMBER_KEY, TARGET),
        8 => (
            "ConsumerGroupCurrentMemberAssignment",
            MEMBER_KEY,
            CONSUMER_CURRENT,
        ),
        10 => ("ShareGroupMemberMetadata", MEMBER_KEY, SHARE_MEMBER),
        11 => ("ShareGroupMetadata", GROUP_KEY, SHARE_GROUP),
        12 => ("ShareGroupTargetAssignmentMetadata", GROUP_KEY, EPOCH),
        13 => ("ShareGroupTargetAssignmentMember", MEMBER_KEY, TARGET),
        14 => (
            "ShareGroupCurrentMemberAssignment",
            MEMBER_KEY,
            SHARE_CURRENT,
        ),
        15 => ("ShareGroupStatePartitionMetadata", GROUP_KEY, SHARE_STATE),
        16 => ("ConsumerGroupRegularExpression", REGEX_KEY, REGEX),
        17 => ("StreamsGroupMetadata", GROUP_KEY, STREAMS_GROUP),
        19 => ("StreamsGroupMemberMetadata", MEMBER_KEY, STREAMS_MEMBER),
        20 => ("StreamsGroupTargetAssignmentMetadata", GROUP_KEY, EPOCH),
        21 => (
            "StreamsGroupTargetAssignmentMember",
            MEMBER_KEY,
            STREAMS_TARGET,
        ),
        22 => (
            "StreamsGroupCurrentMemberAssignment",
            MEMBER_KEY,
            STREAMS_CURRENT,
        ),
        23 => ("StreamsGroupTopology", GROUP_KEY, TOPOLOGY),
        _ => return None,
    };
    let version_max = if record_type <= 2 { 4 } else { 0 };
    Some(Layout {
        name,
        key,
        value,
        version_max,
    })
}

const GROUP_KEY: &[Field] = &[("group", Text)];
const MEMBER_KEY: &[Field] = &[("group", Text), ("member_id", Text)];
const OFFSET_KEY: &[Field] = &[("group", Text), ("topic", Text), ("partition", I32)];
const REGEX_KEY: &[Field] = &[("group", Text), ("regular_expression", Text)];

const OFFSET: &[Field] = &[
    ("offset", I64),
    ("leader_epoch", Since(3, &I32)),
    ("metadata", Text),
    ("commit_timestamp", I64),
    ("expire_timestamp", Only(1, &I64)),
    ("topic_id", Tagged(0, &Uuid)),
];
const CLASSIC_GROUP: &[Field] = &[
    ("protocol_type", Protocol),
    ("generation", I32),
    ("protocol", Text),
    ("leader", Text),
    ("current_state_timestamp", Since(2, &I64)),
    ("members", Array(&Struct(CLASSIC_MEMBER))),
];
const CLASSIC_MEMBER: &[Field] = &[
    ("member_id", Text),
    ("group_instance_id", Since(3, &Text)),
    ("client_id", Text),
    ("client_host", Text),
    ("rebalance_timeout", Since(1, &I32)),
    ("session_timeout", I32),
    ("subscription", Consumer(SUBSCRIPTION)),
    ("assignment", Consumer(ASSIGNMENT)),
];
const SUBSCRIPTION: &[Field] = &[
    ("topics", Array(&Text)),
    ("user_data", Bytes),
    (
        "owned_partitions",
        Since(1, &Array(&Struct(NAMED_PARTITIONS))),
    ),
    ("generation_id", Since(2, &I32)),
    ("rack_id", Since(3, &Text)),
];
const ASSIGNMENT: &[Field] = &[
    ("assigned_partitions", Array(&Struct(NAMED_PARTITIONS))),
    ("user_data", Bytes),
];
const NAMED_PARTITIONS: &[Field] = &[("topic", Text), ("partitions", Array(&I32))];

const CONSUMER_GROUP: &[Field] = &[("epoch", I32), ("metadata_hash", Tagged(0, &I64))];
const TOPICS: &[Field] = &[("topics", Array(&Struct(TOPIC)))];
const TOPIC: &[Field] = &[
    ("topic_id", Uuid),
    ("topic_name", Text),
    ("num_partitions", I32),
    ("partition_metadata", Array(&Struct(RACKS))),
];
const RACKS: &[Field] = &[("partition", I32), ("racks", Array(&Text))];
const CONSUMER_MEMBER: &[Field] = &[
    ("instance_id", Text),
    ("rack_id", Text),
    ("client_id", Text),
    ("client_host", Text),
    ("subscribed_topic_names", Array(&Text)),
    ("subscribed_topic_regex", Text),
    ("rebalance_timeout_ms", I32),
    ("server_assignor", Text),
    (
        "classic_member_metadata",
        Tagged(0, &Nullable(&Struct(PROTOCOLS))),
    ),
];
const PROTOCOLS: &[Field] = &[
    ("session_timeout_ms", I32),
    ("supported_protocols", Array(&Struct(PROTOCOL))),
];
const PROTOCOL: &[Field] = &[("name", Text), ("metadata", Bytes)];
const EPOCH: &[Field] = &[
    ("assignment_epoch", I32),
    ("assignment_timestamp", Tagged(0, &I64)),
];
const TARGET: &[Field] = &[("topic_partitions", Array(&Struct(PARTITIONS)))];
const PARTITIONS: &[Field] = &[
    ("topic_id", Uuid),
    ("partitions", Array(&I32)),
    ("assignment_epochs", Tagged(0, &Array(&I32))),
];
const CONSUMER_CURRENT: &[Field] = &[
    ("member_epoch", I32),
    ("previous_member_epoch", I32),
    ("state", I8),
    ("assigned_partitions", Array(&Struct(PARTITIONS))),
    ("partitions_pending_revocation", Array(&Struct(PARTITIONS))),
];
const REGEX: &[Field] = &[
    ("topics", Array(&Text)),
    ("version", I64),
    ("timestamp", I64),
];

const SHARE_MEMBER: &[Field] = &[
    ("rack_id", Text),
    ("client_id", Text),
    ("client_host", Text),
    ("subscribed_topic_names", Array(&Text)),
];
const SHARE_GROUP: &[Field] = &[("epoch", I32), ("metadata_hash", I64)];
const SHARE_CURRENT: &[Field] = &[
    ("member_epoch", I32),
    ("previous_member_epoch", I32),
    ("state", I8),
    ("assigned_partitions", Array(&Struct(PARTITIONS))),
];
const SHARE_STATE: &[Field] = &[
    ("initializing_topics", Array(&Struct(SHARE_PARTITIONS))),
    ("initialized_topics", Array(&Struct(SHARE_PARTITIONS))),
    ("deleting_topics", Array(&Struct(SHARE_TOPIC))),
];
const SHARE_PARTITIONS: &[Field] = &[
    ("topic_id", Uuid),
    ("topic_name", Text),
    ("partitions", Array(&I32)),
];
const SHARE_TOPIC: &[Field] = &[("topic_id", Uuid), ("topic_name", Text)];

const STREAMS_GROUP: &[Field] = &[
    ("epoch", I32),
    ("metadata_hash", I64),
    ("validated_topology_epoch", Tagged(0, &I32)),
    ("last_assignment_configs", Tagged(1, &Array(&Struct(PAIR)))),
    ("stored_description_topology_epoch", Tagged(2, &I32)),
    ("failed_description_topology_epoch", Tagged(3, &I32)),
];
const PAIR: &[Field] = &[("key", Text), ("value", Text)];
const STREAMS_MEMBER: &[Field] = &[
    ("instance_id", Text),
    ("rack_id", Text),
    ("client_id", Text),
    ("client_host", Text),
    ("rebalance_timeout_ms", I32),
    ("topology_epoch", I32),
    ("process_id", Text),
    ("user_endpoint", Nullable(&Struct(ENDPOINT))),
    ("client_tags", Array(&Struct(PAIR))),
];
const ENDPOINT: &[Field] = &[("host", Text), ("port", U16)];
const STREAMS_TARGET: &[Field] = &[
    ("active_tasks", Array(&Struct(TASKS))),
    ("standby_tasks", Array(&Struct(TASKS))),
    ("warmup_tasks", Array(&Struct(TASKS))),
];
const TASKS: &[Field] = &[
    ("subtopology_id", Text),
    ("partitions", Array(&I32)),
    ("assignment_epochs", Tagged(0, &Array(&I32))),
];
const STREAMS_CURRENT: &[Field] = &[
    ("member_epoch", I32),
    ("previous_member_epoch", I32),
    ("state", I8),
    ("active_tasks", Array(&Struct(TASKS))),
    ("standby_tasks", Array(&Struct(TASKS))),
    ("warmup_tasks", Array(&Struct(TASKS))),
    ("active_tasks_pending_revocation", Array(&Struct(TASKS))),
    ("standby_tasks_pending_revocation", Array(&Struct(TASKS))),
    ("warmup_tasks_pending_revocation", Array(&Struct(TASKS))),
];
const TOPOLOGY: &[Field] = &[
    ("epoch", I32),
    ("subtopologies", Array(&Struct(SUBTOPOLOGY))),
];
const SUBTOPOLOGY: &[Field] = &[
    ("subtopology_id", Text),
    ("source_topics", Array(&Text)),
    ("source_topic_regex", Array(&Text)),
    ("state_changelog_topics", Array(&Struct(INTERNAL_TOPIC))),
    ("repartition_sink_topics", Array(&Text)),
    ("repartition_source_topics", Array(&Struct(INTERNAL_TOPIC))),
    ("copartition_groups", Array(&Struct(COPARTITION_GROUP))),
];
const INTERNAL_TOPIC: &[Field] = &[
    ("name", Text),
    ("partitions", I32),
    ("replication_factor", I16),
    ("topic_configs", Array(&Struct(PAIR))),
];
const COPARTITION_GROUP: &[Field] = &[
    ("source_topics", Array(&I16)),
    ("source_topic_regex", Array(&I16)),
    ("repartition_source_topics", Array(&I16)),
];

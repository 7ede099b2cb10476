//! The group keys of streams groups.

use super::{GroupKey, UNBOUNDED, positive};
use crate::STREAMS_ASSIGNOR;
use crate::key::{Key, Kind, Valid};

pub(super) static HEARTBEAT: GroupKey = GroupKey {
    key: positive(
        "streams.heartbeat.interval.ms",
        "The heartbeat interval of this streams group's members.",
    ),
    default: "group.streams.heartbeat.interval.ms",
    min: "group.streams.min.heartbeat.interval.ms",
    max: "group.streams.max.heartbeat.interval.ms",
};

pub(super) static SESSION: GroupKey = GroupKey {
    key: positive(
        "streams.session.timeout.ms",
        "The session timeout of this streams group's members.",
    ),
    default: "group.streams.session.timeout.ms",
    min: "group.streams.min.session.timeout.ms",
    max: "group.streams.max.session.timeout.ms",
};

static STANDBYS: GroupKey = GroupKey {
    key: positive(
        "streams.num.standby.replicas",
        "The number of standby copies of each stateful task.",
    )
    .valid(Valid::AtLeast(0)),
    default: "group.streams.num.standby.replicas",
    min: UNBOUNDED,
    max: "group.streams.max.standby.replicas",
};

static DELAY: GroupKey = GroupKey {
    key: positive(
        "streams.initial.rebalance.delay.ms",
        "How long this streams group waits for more members before it first assigns tasks.",
    )
    .valid(Valid::AtLeast(0)),
    default: "group.streams.initial.rebalance.delay.ms",
    min: UNBOUNDED,
    max: UNBOUNDED,
};

static INTERVAL: GroupKey = GroupKey {
    key: positive(
        "streams.assignment.interval.ms",
        "The shortest time between two target assignments of this streams group.",
    )
    .valid(Valid::AtLeast(0)),
    default: "group.streams.assignment.interval.ms",
    min: "group.streams.min.assignment.interval.ms",
    max: "group.streams.max.assignment.interval.ms",
};

pub(super) static KEYS: [&GroupKey; 5] = [&HEARTBEAT, &SESSION, &STANDBYS, &DELAY, &INTERVAL];

pub(super) const TAGS: &str = "streams.rack.aware.assignment.tags";

pub(super) static TEXT_KEYS: [Key; 2] = [
    Key::broker("streams.assignor.name", Kind::String)
        .dynamic()
        .valid(Valid::OneOf(&[STREAMS_ASSIGNOR]))
        .doc("The task assignor of this streams group."),
    Key::broker(TAGS, Kind::List)
        .dynamic()
        .doc("The client tags that this streams group's members should have."),
];

/// Kafka's internal keys, for warm-up tasks and background assignment.
pub(super) const UNSUPPORTED: [&str; 4] = [
    "streams.acceptable.recovery.lag",
    "streams.assignor.offload.enable",
    "streams.num.warmup.replicas",
    "streams.task.offset.interval.ms",
];

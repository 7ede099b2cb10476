//! Streams groups (KIP-1071).

use super::super::key::{Key, Kind, Valid};

const fn at_least(min: i64, name: &'static str, default: &'static str) -> Key {
    Key::broker(name, Kind::Int)
        .default(default)
        .valid(Valid::AtLeast(min))
}

pub(crate) const KEYS: &[Key] = &[
    at_least(1, "group.streams.session.timeout.ms", "45000")
        .doc("How long a member of a streams group keeps its tasks without a heartbeat."),
    at_least(1, "group.streams.min.session.timeout.ms", "45000")
        .doc("The lower bound of a streams group's session timeout."),
    at_least(1, "group.streams.max.session.timeout.ms", "60000")
        .doc("The upper bound of a streams group's session timeout."),
    at_least(1, "group.streams.heartbeat.interval.ms", "5000")
        .doc("The heartbeat interval of streams groups. It must be less than the session timeout."),
    at_least(1, "group.streams.min.heartbeat.interval.ms", "5000")
        .doc("The lower bound of a streams group's heartbeat interval."),
    at_least(1, "group.streams.max.heartbeat.interval.ms", "15000")
        .doc("The upper bound of a streams group's heartbeat interval."),
    at_least(1, "group.streams.max.size", "2147483647")
        .doc("The maximum number of members of a streams group."),
    at_least(0, "group.streams.num.standby.replicas", "0")
        .doc("The number of standby copies of each stateful task."),
    at_least(0, "group.streams.max.standby.replicas", "2")
        .doc("The upper bound of a streams group's standby copies."),
    at_least(0, "group.streams.initial.rebalance.delay.ms", "3000")
        .doc("How long an empty streams group waits for more members before it assigns tasks."),
    at_least(0, "group.streams.assignment.interval.ms", "1000")
        .dynamic()
        .doc("The shortest time between two target assignments of a streams group."),
    at_least(0, "group.streams.min.assignment.interval.ms", "0")
        .doc("The lower bound of a streams group's assignment interval."),
    at_least(0, "group.streams.max.assignment.interval.ms", "15000")
        .doc("The upper bound of a streams group's assignment interval."),
    Key::broker("group.streams.rack.aware.assignment.tags", Kind::List)
        .default("")
        .doc(
            "The client tags that members should have. A member without them gets a warning \
             status. As in Kafka, the sticky assignor does not place tasks by them.",
        ),
];

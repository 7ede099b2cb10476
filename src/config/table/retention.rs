//! The keys for retention.

use super::super::key::{Key, Kind, Valid, same, times};

const POLICIES: Valid = Valid::ListOf(&["compact", "delete"]);

const POLICY_DOC: &str = "`delete` removes segments according to the retention settings. \
    `compact` keeps only the latest record of each key.";
const BYTES_DOC: &str =
    "The partition size above which the oldest segments are deleted. -1 means unlimited.";
const DELETE_DELAY_DOC: &str =
    "The time between deleting a segment from the log and removing its files from disk.";

pub(super) const KEYS: &[Key] = &[
    Key::broker("log.cleanup.policy", Kind::List)
        .dynamic()
        .default("delete")
        .valid(POLICIES)
        .doc(POLICY_DOC),
    Key::topic("cleanup.policy", Kind::List, &[same("log.cleanup.policy")])
        .default("delete")
        .valid(POLICIES)
        .doc(POLICY_DOC),
    Key::broker("log.retention.ms", Kind::Long).dynamic().doc(
        "The age at which a segment is deleted. A negative value means unlimited. If not set, \
             `log.retention.minutes` applies.",
    ),
    Key::broker("log.retention.minutes", Kind::Int).doc(
        "The age at which a segment is deleted. A negative value means unlimited. If not set, \
             `log.retention.hours` applies.",
    ),
    Key::broker("log.retention.hours", Kind::Int)
        .default("168")
        .doc("The age at which a segment is deleted. A negative value means unlimited."),
    Key::topic(
        "retention.ms",
        Kind::Long,
        &[
            same("log.retention.ms"),
            times("log.retention.minutes", 60_000),
            times("log.retention.hours", 3_600_000),
        ],
    )
    .default("604800000")
    .valid(Valid::AtLeast(-1))
    .doc(
        "The age at which a segment is deleted, measured by its newest timestamp. -1 means \
             unlimited.",
    ),
    Key::broker("log.retention.bytes", Kind::Long)
        .dynamic()
        .default("-1")
        .doc(BYTES_DOC),
    Key::topic(
        "retention.bytes",
        Kind::Long,
        &[same("log.retention.bytes")],
    )
    .default("-1")
    .doc(BYTES_DOC),
    Key::broker("log.retention.check.interval.ms", Kind::Long)
        .default("300000")
        .valid(Valid::AtLeast(1))
        .doc("How often the broker checks for segments to delete."),
    Key::broker("log.retention.clock.check.enable", Kind::Boolean)
        .own()
        .dynamic()
        .default("true")
        .doc(
            "Pauses all deletion by time while this node's clock is over an hour ahead of most \
             voters' clocks, after it has jumped forward by that much, or after a stop of over \
             five days. `false` ends a pause.",
        ),
    Key::broker("log.retention.clock.jump.pause.ms", Kind::Long)
        .own()
        .dynamic()
        .default("86400000")
        .valid(Valid::AtLeast(0))
        .doc(
            "How long deletion by time pauses after a forward jump of the clock that the other \
             voters do not confirm, as on a single node. Only running time counts, summed over \
             restarts.",
        ),
    Key::broker("log.disk.reserve.bytes", Kind::Long)
        .own()
        .default("-1")
        .valid(Valid::AtLeast(-1))
        .doc(
            "Free space that produce requests must leave on the disk of each log directory, so \
             that retention and deletions keep working. A reserve file holds half as much again, \
             up to 64 MiB. -1: 2% of the file system, between 8 MiB and 256 MiB.",
        ),
    Key::broker("log.segment.delete.step.max.bytes", Kind::Long)
        .own()
        .default("67108864")
        .valid(Valid::AtLeast(1 << 20))
        .doc(
            "The most that one step frees of a deleted file. Steps grow from 1 MiB while removal \
             falls behind or space is low, and larger ones delay flushes for longer.",
        ),
    Key::broker("log.segment.delete.delay.ms", Kind::Long)
        .dynamic()
        .default("60000")
        .valid(Valid::AtLeast(0))
        .doc(DELETE_DELAY_DOC),
    Key::topic(
        "file.delete.delay.ms",
        Kind::Long,
        &[same("log.segment.delete.delay.ms")],
    )
    .default("60000")
    .valid(Valid::AtLeast(0))
    .doc(DELETE_DELAY_DOC),
];

//! Keys of compaction.

use super::super::key::{Key, Kind, Valid, same};

const DELETE_RETENTION_DOC: &str = "How long a compacted topic retains tombstones.";
const DIRTY_RATIO_DOC: &str =
    "The fraction of a log that must be uncompacted before it is eligible for compaction.";
const MIN_LAG_DOC: &str = "The minimum time that a record stays uncompacted.";
const MAX_LAG_DOC: &str = "The maximum time before a record becomes eligible for compaction.";

pub(super) const KEYS: &[Key] = &[
    Key::broker("log.cleaner.enable", Kind::Boolean)
        .default("true")
        .doc(
            "Whether compacted topics are cleaned. Without it they grow, including \
              `__consumer_offsets`. Kafka 4.1 deprecates this key.",
        ),
    Key::broker("log.cleaner.threads", Kind::Int)
        .dynamic()
        .default("1")
        .valid(Valid::AtLeast(0))
        .doc(
            "0 pauses compaction. All other values are equivalent, because each shard cleans its \
              own partitions.",
        ),
    Key::broker("log.cleaner.backoff.ms", Kind::Long)
        .dynamic()
        .default("15000")
        .valid(Valid::AtLeast(0))
        .doc("The time between checks for logs that are due for compaction; at least 10 ms."),
    Key::broker("log.cleaner.dedupe.buffer.size", Kind::Long)
        .dynamic()
        .default("134217728")
        .doc(
            "The maximum memory for the cleaner's key maps on all shards together, allocated as \
              needed. A key takes about 27 bytes; more keys than fit take several passes.",
        ),
    Key::broker("log.cleaner.io.max.bytes.per.second", Kind::Double)
        .dynamic()
        .default("1.7976931348623157E308")
        .doc(
            "The limit on the cleaner's reads and writes, on all shards together. 0 or less \
              means unlimited.",
        ),
    Key::broker("log.cleaner.delete.retention.ms", Kind::Long)
        .dynamic()
        .default("86400000")
        .valid(Valid::AtLeast(0))
        .doc(DELETE_RETENTION_DOC),
    Key::topic(
        "delete.retention.ms",
        Kind::Long,
        &[same("log.cleaner.delete.retention.ms")],
    )
    .default("86400000")
    .valid(Valid::AtLeast(0))
    .doc(DELETE_RETENTION_DOC),
    Key::broker("log.cleaner.min.cleanable.ratio", Kind::Double)
        .dynamic()
        .default("0.5")
        .valid(Valid::Between(0, 1))
        .doc(DIRTY_RATIO_DOC),
    Key::topic(
        "min.cleanable.dirty.ratio",
        Kind::Double,
        &[same("log.cleaner.min.cleanable.ratio")],
    )
    .default("0.5")
    .valid(Valid::Between(0, 1))
    .doc(DIRTY_RATIO_DOC),
    Key::broker("log.cleaner.min.compaction.lag.ms", Kind::Long)
        .dynamic()
        .default("0")
        .valid(Valid::AtLeast(0))
        .doc(MIN_LAG_DOC),
    Key::topic(
        "min.compaction.lag.ms",
        Kind::Long,
        &[same("log.cleaner.min.compaction.lag.ms")],
    )
    .default("0")
    .valid(Valid::AtLeast(0))
    .doc(MIN_LAG_DOC),
    Key::broker("log.cleaner.max.compaction.lag.ms", Kind::Long)
        .dynamic()
        .default("9223372036854775807")
        .valid(Valid::AtLeast(1))
        .doc(MAX_LAG_DOC),
    Key::topic(
        "max.compaction.lag.ms",
        Kind::Long,
        &[same("log.cleaner.max.compaction.lag.ms")],
    )
    .default("9223372036854775807")
    .valid(Valid::AtLeast(1))
    .doc(MAX_LAG_DOC),
];

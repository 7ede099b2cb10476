//! Segments, batches, flushing.

use super::super::key::{Key, Kind, Support, Valid, same, times};

const MS_PER_HOUR: i64 = 3_600_000;
const NEVER: &str = "9223372036854775807";

const TIMESTAMP_TYPES: Valid = Valid::OneOf(&["CreateTime", "LogAppendTime"]);
const COMPRESSION_TYPES: Valid =
    Valid::OneOf(&["uncompressed", "zstd", "lz4", "snappy", "gzip", "producer"]);
const JITTER: Support = Support::Stored("segments are rolled without jitter");
const LZ4_LEVEL: Support = Support::Stored("the broker always uses the fast lz4 level");
const PREPARED: Support = Support::Stored("Ringlog manages preallocation itself");

const SEGMENT_BYTES_DOC: &str = "The maximum size of a segment file.";
const INDEX_INTERVAL_DOC: &str =
    "The number of log bytes between two entries of the offset and time indexes.";
const INDEX_SIZE_DOC: &str =
    "The maximum size of an index. A segment is rolled when its index is full.";
const PREALLOCATE_DOC: &str = "Whether Kafka preallocates new segment files.";
const FLUSH_BEFORE_ACK_DOC: &str = "With `true` (power-safe), acks=all is acknowledged after the \
    records are flushed to the device, so they survive power loss. With `false` (kill-safe), it \
    is acknowledged after a copy into the page cache or a completed write, so they survive a \
    broker crash but not power loss.";
const FLUSH_MESSAGES_DOC: &str = "The number of records between two flushes of a kill-safe \
    partition. 1 makes the topic power-safe.";
const FLUSH_MS_DOC: &str =
    "The maximum time that a record in a kill-safe partition stays unflushed.";
const MAX_DECOMPRESSED_DOC: &str =
    "The largest record that a producer may send in a compressed batch, after decompression.";
const MAX_MESSAGE_DOC: &str = "The maximum size of a record batch, after compression. A batch \
    never exceeds 1 GiB, whatever the value.";
const TIMESTAMP_TYPE_DOC: &str = "`CreateTime` keeps the producer's timestamps. `LogAppendTime` \
    replaces them with the broker's time.";
const TIMESTAMP_BEFORE_DOC: &str =
    "How far a record's CreateTime may be earlier than the broker's clock.";
const TIMESTAMP_AFTER_DOC: &str =
    "How far a record's CreateTime may be later than the broker's clock.";
const COMPRESSION_DOC: &str = "The codec of stored batches. `producer` keeps the producer's \
    codec. With any other value, batches that arrive in a different codec are recompressed.";
const GZIP_LEVEL_DOC: &str =
    "The compression level when `compression.type` is `gzip`. -1 selects gzip's default.";
const LZ4_LEVEL_DOC: &str = "The compression level when `compression.type` is `lz4`.";
const ZSTD_LEVEL_DOC: &str = "The compression level when `compression.type` is `zstd`.";

pub(super) const KEYS: &[Key] = &[
    Key::broker("log.segment.bytes", Kind::Int)
        .dynamic()
        .default("1073741824")
        .valid(Valid::AtLeast(1_048_576))
        .doc(SEGMENT_BYTES_DOC),
    Key::topic("segment.bytes", Kind::Int, &[same("log.segment.bytes")])
        .default("1073741824")
        .valid(Valid::AtLeast(1_048_576))
        .doc(SEGMENT_BYTES_DOC),
    Key::broker("log.roll.ms", Kind::Long)
        .dynamic()
        .valid(Valid::AtLeast(1))
        .doc("The age at which a segment is rolled. If not set, `log.roll.hours` applies."),
    Key::broker("log.roll.hours", Kind::Int)
        .default("168")
        .valid(Valid::AtLeast(1))
        .doc("The age at which a segment is rolled, if `log.roll.ms` is not set."),
    Key::topic(
        "segment.ms",
        Kind::Long,
        &[same("log.roll.ms"), times("log.roll.hours", MS_PER_HOUR)],
    )
    .default("604800000")
    .valid(Valid::AtLeast(1))
    .doc("The age at which a segment is rolled, measured by the timestamps of its records."),
    Key::broker("log.roll.jitter.ms", Kind::Long)
        .dynamic()
        .valid(Valid::AtLeast(0))
        .support(JITTER)
        .doc(
            "The maximum random time subtracted from the roll time. If not set, \
             `log.roll.jitter.hours` applies.",
        ),
    Key::broker("log.roll.jitter.hours", Kind::Int)
        .default("0")
        .valid(Valid::AtLeast(0))
        .support(JITTER)
        .doc(
            "The maximum random time subtracted from the roll time, if `log.roll.jitter.ms` is \
             not set.",
        ),
    Key::topic(
        "segment.jitter.ms",
        Kind::Long,
        &[
            same("log.roll.jitter.ms"),
            times("log.roll.jitter.hours", MS_PER_HOUR),
        ],
    )
    .default("0")
    .valid(Valid::AtLeast(0))
    .support(JITTER)
    .doc("The maximum random time subtracted from `segment.ms`."),
    Key::broker("log.index.interval.bytes", Kind::Int)
        .dynamic()
        .default("4096")
        .valid(Valid::AtLeast(0))
        .doc(INDEX_INTERVAL_DOC),
    Key::topic(
        "index.interval.bytes",
        Kind::Int,
        &[same("log.index.interval.bytes")],
    )
    .default("4096")
    .valid(Valid::AtLeast(0))
    .doc(INDEX_INTERVAL_DOC),
    Key::broker("log.index.size.max.bytes", Kind::Int)
        .dynamic()
        .default("10485760")
        .valid(Valid::AtLeast(4))
        .doc(INDEX_SIZE_DOC),
    Key::topic(
        "segment.index.bytes",
        Kind::Int,
        &[same("log.index.size.max.bytes")],
    )
    .default("10485760")
    .valid(Valid::AtLeast(4))
    .doc(INDEX_SIZE_DOC),
    Key::broker("log.preallocate", Kind::Boolean)
        .dynamic()
        .default("false")
        .support(PREPARED)
        .doc(PREALLOCATE_DOC),
    Key::topic("preallocate", Kind::Boolean, &[same("log.preallocate")])
        .default("false")
        .support(PREPARED)
        .doc(PREALLOCATE_DOC),
    Key::broker("log.flush.before.ack", Kind::Boolean)
        .dynamic()
        .own()
        .default("true")
        .doc(FLUSH_BEFORE_ACK_DOC),
    Key::topic(
        "flush.before.ack",
        Kind::Boolean,
        &[same("log.flush.before.ack")],
    )
    .own()
    .default("true")
    .doc(FLUSH_BEFORE_ACK_DOC),
    Key::broker("log.flush.interval.messages", Kind::Long)
        .dynamic()
        .default(NEVER)
        .valid(Valid::AtLeast(1))
        .doc(FLUSH_MESSAGES_DOC),
    Key::topic(
        "flush.messages",
        Kind::Long,
        &[same("log.flush.interval.messages")],
    )
    .default(NEVER)
    .valid(Valid::AtLeast(1))
    .doc(FLUSH_MESSAGES_DOC),
    Key::broker("log.flush.interval.ms", Kind::Long)
        .dynamic()
        .valid(Valid::AtLeast(0))
        .doc(
            "The maximum time that a record in a kill-safe partition stays unflushed. If not set, \
             there is no limit.",
        ),
    Key::topic("flush.ms", Kind::Long, &[same("log.flush.interval.ms")])
        .default(NEVER)
        .valid(Valid::AtLeast(0))
        .doc(FLUSH_MS_DOC),
    Key::broker("log.unflushed.bytes.max", Kind::Long)
        .own()
        .default("16777216")
        .valid(Valid::AtLeast(1_048_576))
        .doc(
            "The maximum number of bytes that a power-safe partition has written but not flushed. \
             Recovery uses it to distinguish a torn write from corruption. The default does not \
             limit batch size, because a larger batch is flushed in several steps. An explicit \
             value is also the upper limit of `message.max.bytes` and `max.message.bytes`.",
        ),
    Key::broker("log.verify.bytes.per.second", Kind::Long)
        .own()
        .default("1048576")
        .valid(Valid::AtLeast(0))
        .doc(
            "The rate at which the broker rereads closed segments and verifies every batch, to \
             find corruption before a consumer does. All shards and log directories share it. 0 \
             disables verification.",
        ),
    Key::broker("log.verify.interval.ms", Kind::Long)
        .own()
        .default("604800000")
        .valid(Valid::AtLeast(1))
        .doc(
            "The minimum time between the starts of two verification passes over a log directory. \
             Within ten minutes of startup, the broker resumes an interrupted pass or starts one.",
        ),
    Key::broker("message.max.bytes", Kind::Int)
        .dynamic()
        .default("1048588")
        .valid(Valid::AtLeast(0))
        .doc(MAX_MESSAGE_DOC),
    Key::topic("max.message.bytes", Kind::Int, &[same("message.max.bytes")])
        .default("1048588")
        .valid(Valid::AtLeast(0))
        .doc(MAX_MESSAGE_DOC),
    Key::broker("max.decompressed.message.bytes", Kind::Int)
        .dynamic()
        .default("2147483639")
        .valid(Valid::Between(1, 2_147_483_639))
        .doc(MAX_DECOMPRESSED_DOC),
    Key::topic(
        "max.decompressed.message.bytes",
        Kind::Int,
        &[same("max.decompressed.message.bytes")],
    )
    .default("2147483639")
    .valid(Valid::Between(1, 2_147_483_639))
    .doc(MAX_DECOMPRESSED_DOC),
    Key::broker("log.message.timestamp.type", Kind::String)
        .dynamic()
        .default("CreateTime")
        .valid(TIMESTAMP_TYPES)
        .doc(TIMESTAMP_TYPE_DOC),
    Key::topic(
        "message.timestamp.type",
        Kind::String,
        &[same("log.message.timestamp.type")],
    )
    .default("CreateTime")
    .valid(TIMESTAMP_TYPES)
    .doc(TIMESTAMP_TYPE_DOC),
    Key::broker("log.message.timestamp.before.max.ms", Kind::Long)
        .dynamic()
        .default(NEVER)
        .valid(Valid::AtLeast(0))
        .doc(TIMESTAMP_BEFORE_DOC),
    Key::topic(
        "message.timestamp.before.max.ms",
        Kind::Long,
        &[same("log.message.timestamp.before.max.ms")],
    )
    .default(NEVER)
    .valid(Valid::AtLeast(0))
    .doc(TIMESTAMP_BEFORE_DOC),
    Key::broker("log.message.timestamp.after.max.ms", Kind::Long)
        .dynamic()
        .default("3600000")
        .valid(Valid::AtLeast(0))
        .doc(TIMESTAMP_AFTER_DOC),
    Key::topic(
        "message.timestamp.after.max.ms",
        Kind::Long,
        &[same("log.message.timestamp.after.max.ms")],
    )
    .default("3600000")
    .valid(Valid::AtLeast(0))
    .doc(TIMESTAMP_AFTER_DOC),
    Key::broker("compression.type", Kind::String)
        .dynamic()
        .default("producer")
        .valid(COMPRESSION_TYPES)
        .doc(COMPRESSION_DOC),
    Key::topic(
        "compression.type",
        Kind::String,
        &[same("compression.type")],
    )
    .default("producer")
    .valid(COMPRESSION_TYPES)
    .doc(COMPRESSION_DOC),
    Key::broker("compression.gzip.level", Kind::Int)
        .dynamic()
        .default("-1")
        .valid(Valid::BetweenOr(1, 9, -1))
        .doc(GZIP_LEVEL_DOC),
    Key::topic(
        "compression.gzip.level",
        Kind::Int,
        &[same("compression.gzip.level")],
    )
    .default("-1")
    .valid(Valid::BetweenOr(1, 9, -1))
    .doc(GZIP_LEVEL_DOC),
    Key::broker("compression.lz4.level", Kind::Int)
        .dynamic()
        .default("9")
        .valid(Valid::Between(1, 17))
        .support(LZ4_LEVEL)
        .doc(LZ4_LEVEL_DOC),
    Key::topic(
        "compression.lz4.level",
        Kind::Int,
        &[same("compression.lz4.level")],
    )
    .default("9")
    .valid(Valid::Between(1, 17))
    .support(LZ4_LEVEL)
    .doc(LZ4_LEVEL_DOC),
    Key::broker("compression.zstd.level", Kind::Int)
        .dynamic()
        .default("3")
        .valid(Valid::Between(-131_072, 22))
        .doc(ZSTD_LEVEL_DOC),
    Key::topic(
        "compression.zstd.level",
        Kind::Int,
        &[same("compression.zstd.level")],
    )
    .default("3")
    .valid(Valid::Between(-131_072, 22))
    .doc(ZSTD_LEVEL_DOC),
    Key::broker("producer.id.expiration.ms", Kind::Int)
        .dynamic()
        .default("86400000")
        .valid(Valid::AtLeast(1))
        .doc(
            "The idle time after which a partition discards an idempotent producer's state. Both \
             the producer's last timestamp and its last request must be this old. Keep it at or \
             above the producers' `delivery.timeout.ms`.",
        ),
    Key::broker("producer.id.expiration.check.interval.ms", Kind::Int)
        .default("600000")
        .valid(Valid::AtLeast(1))
        .doc("How often the broker checks for expired producer IDs."),
    Key::broker("producer.state.max.bytes", Kind::Long)
        .own()
        .dynamic()
        .default("0")
        .valid(Valid::AtLeast(0))
        .doc(
            "The node's memory budget for the state of idempotent producers. Above it, idle \
             producers are evicted, and the clients that create the most are slowed. 0 means the \
             request memory of all shards, and at least 256 MiB.",
        ),
    Key::broker("producer.state.eviction.idle.ms", Kind::Int)
        .own()
        .dynamic()
        .default("900000")
        .valid(Valid::AtLeast(1000))
        .doc(
            "The idle time after which a producer without an open transaction is evicted, while \
             the state exceeds `producer.state.max.bytes`. Keep it above the producers' \
             `delivery.timeout.ms`.",
        ),
];

//! Kafka's dynamic broker keys that have no effect in Ringlog.
//!
//! Administration tools set them as a matter of routine, such as the sizes of thread pools.
//! They are validated as in Kafka 4.4, stored and described. Security keys are not among them: a
//! successful response would claim a protection that does not exist.

use crate::kafka_names;
use crate::key::{Key, Kind, Valid};

const INT_MAX: &str = "2147483647";

/// Only the per-listener form of this key has no effect.
static LISTENER_CONNECTIONS: Key = at_least("max.connections", Kind::Int, INT_MAX, 0);

/// Finds the row of a key or of its per-listener form.
pub(crate) fn key(name: &str) -> Option<&'static Key> {
    let name = match kafka_names::split_listener(name) {
        Some((_, "max.connections")) => return Some(&LISTENER_CONNECTIONS),
        Some((_, name @ "num.network.threads")) => name,
        _ => name,
    };
    KEYS.iter().find(|key| key.name == name)
}

const fn any(name: &'static str, kind: Kind, default: &'static str) -> Key {
    Key::broker(name, kind)
        .dynamic()
        .default(default)
        .doc("Stored for compatibility with Kafka. It has no effect in Ringlog.")
}

const fn at_least(name: &'static str, kind: Kind, default: &'static str, low: i64) -> Key {
    any(name, kind, default).valid(Valid::AtLeast(low))
}

pub(crate) static KEYS: &[Key] = &[
    at_least("background.threads", Kind::Int, "10", 1),
    any(
        "follower.fetch.last.tiered.offset.enable",
        Kind::Boolean,
        "false",
    ),
    at_least(
        "group.coordinator.cached.buffer.max.bytes",
        Kind::Int,
        "1048588",
        524_288,
    ),
    any("log.cleaner.io.buffer.load.factor", Kind::Double, "0.9"),
    at_least("log.cleaner.io.buffer.size", Kind::Int, "524288", 0),
    any(
        "metric.reporters",
        Kind::List,
        "org.apache.kafka.common.metrics.JmxReporter",
    ),
    at_least("num.io.threads", Kind::Int, "8", 1),
    at_least("num.network.threads", Kind::Int, "3", 1),
    at_least("num.recovery.threads.per.data.dir", Kind::Int, "2", 1),
    any("num.replica.fetchers", Kind::Int, "1"),
    at_least("remote.fetch.max.wait.ms", Kind::Int, "500", 1),
    at_least(
        "remote.log.index.file.cache.total.size.bytes",
        Kind::Long,
        "1073741824",
        1,
    ),
    at_least(
        "share.coordinator.cached.buffer.max.bytes",
        Kind::Int,
        "1048588",
        524_288,
    ),
    at_least(
        "remote.log.manager.follower.thread.pool.size",
        Kind::Int,
        "2",
        1,
    ),
];

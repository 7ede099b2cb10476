//! Rules between broker keys.

use std::cmp::Ordering;

use super::settings::{Setting, Settings};
use super::value::Value;

/// A violated rule.
pub(super) struct Mistake {
    /// The key that is reported.
    pub(super) name: &'static str,
    /// The conflicting key. For a rule about a single key, the same as `name`.
    pub(super) other: &'static str,
    pub(super) reason: String,
    pub(super) advice: &'static str,
}

/// Raises the default of the request budget, so that the largest permitted request fits.
///
/// `log.unflushed.bytes.max` keeps its default however large batches may be. The log writes and
/// flushes a larger batch in several steps, and a higher limit would widen the range in which
/// recovery cannot distinguish corruption from a torn write.
pub(super) fn follow_size_keys(settings: &mut Settings) {
    let name = "shard.request.memory.bytes";
    let needed = settings.number("socket.request.max.bytes");
    if !settings.is_set(name)
        && settings.number(name) < needed
        && let Some(setting) = settings.get(name).cloned()
    {
        let value = Some(Value::Number(needed));
        settings.put(Setting { value, ..setting });
    }
}

/// Returns the first rule that is violated.
pub(super) fn first_mistake(settings: &Settings) -> Option<Mistake> {
    zero_retention(settings)
        .or_else(|| too_small(settings))
        .or_else(|| compaction_lags(settings))
        .or_else(|| nobody_let_in(settings))
        .or_else(|| consumer_timeouts(settings))
}

/// Checks only the key that takes effect, as Kafka does.
fn zero_retention(settings: &Settings) -> Option<Mistake> {
    let names = [
        "log.retention.ms",
        "log.retention.minutes",
        "log.retention.hours",
    ];
    let name = names
        .into_iter()
        .find(|name| settings.number_if_set(name).is_some())?;
    (settings.number(name) == 0).then(|| Mistake {
        name,
        other: name,
        reason: "the retention time cannot be 0".to_owned(),
        advice: "use -1 for unlimited retention, or at least 1",
    })
}

/// Ringlog's own limits restrict Kafka's size keys only if they are set explicitly.
fn too_small(settings: &Settings) -> Option<Mistake> {
    let not_below = [
        ("log.unflushed.bytes.max", "message.max.bytes"),
        ("shard.request.memory.bytes", "socket.request.max.bytes"),
    ];
    let (name, other) = not_below.into_iter().find(|(large, small)| {
        settings.is_set(large) && settings.number(large) < settings.number(small)
    })?;
    let limit = settings.number(other);
    Some(Mistake {
        name,
        other,
        reason: format!("the value is less than `{other}` ({limit})"),
        advice: "raise it, or remove it to use the default",
    })
}

fn compaction_lags(settings: &Settings) -> Option<Mistake> {
    let (name, other) = (
        "log.cleaner.min.compaction.lag.ms",
        "log.cleaner.max.compaction.lag.ms",
    );
    let limit = settings.number(other);
    (settings.number(name) > limit).then(|| Mistake {
        name,
        other,
        reason: format!("the value is greater than `{other}` ({limit})"),
        advice: "lower the minimum or raise the maximum",
    })
}

fn nobody_let_in(settings: &Settings) -> Option<Mistake> {
    let (name, other) = ("max.connections.per.ip", "max.connections.per.ip.overrides");
    let names_nobody = settings.text(other).split(',').all(|e| e.trim().is_empty());
    (settings.number(name) == 0 && names_nobody).then(|| Mistake {
        name,
        other,
        reason: format!("no client could connect, because `{other}` is empty"),
        advice: "raise the limit or add an override",
    })
}

/// The rules of Kafka's `GroupCoordinatorConfig`.
fn consumer_timeouts(settings: &Settings) -> Option<Mistake> {
    const SESSION: &str = "group.consumer.session.timeout.ms";
    const SESSION_MIN: &str = "group.consumer.min.session.timeout.ms";
    const SESSION_MAX: &str = "group.consumer.max.session.timeout.ms";
    const HEARTBEAT: &str = "group.consumer.heartbeat.interval.ms";
    const HEARTBEAT_MIN: &str = "group.consumer.min.heartbeat.interval.ms";
    const HEARTBEAT_MAX: &str = "group.consumer.max.heartbeat.interval.ms";
    let rules = [
        (HEARTBEAT_MAX, Ordering::Less, HEARTBEAT_MIN),
        (HEARTBEAT, Ordering::Less, HEARTBEAT_MIN),
        (HEARTBEAT, Ordering::Greater, HEARTBEAT_MAX),
        (SESSION_MAX, Ordering::Less, SESSION_MIN),
        (SESSION, Ordering::Less, SESSION_MIN),
        (SESSION, Ordering::Greater, SESSION_MAX),
        (HEARTBEAT, Ordering::Greater, SESSION),
        (HEARTBEAT, Ordering::Equal, SESSION),
    ];
    let (name, wrong, other) = rules.into_iter().find(|(name, wrong, other)| {
        settings.number(name).cmp(&settings.number(other)) == *wrong
    })?;
    let (relation, advice) = match wrong {
        Ordering::Less => ("less than", "raise it, or lower the other key"),
        Ordering::Equal => ("equal to", "lower it, or raise the other key"),
        Ordering::Greater => ("greater than", "lower it, or raise the other key"),
    };
    let limit = settings.number(other);
    Some(Mistake {
        name,
        other,
        reason: format!("the value is {relation} `{other}` ({limit})"),
        advice,
    })
}

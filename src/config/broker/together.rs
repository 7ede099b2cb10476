//! Rules between broker keys.

use std::cmp::Ordering;

use crate::settings::{Setting, Settings};
use crate::tiering;
use crate::value::Value;

/// A violated rule.
pub(crate) struct Mistake {
    /// The key that is reported.
    pub(crate) name: &'static str,
    /// The conflicting key. For a rule about a single key, the same as `name`.
    pub(crate) other: &'static str,
    pub(crate) reason: String,
    pub(crate) advice: &'static str,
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
        .or_else(|| group_timeouts(settings))
        .or_else(|| tiering::local_retention_mistake(settings))
}

/// Returns the key of the retention time that takes effect.
pub(crate) fn retention_time_key(settings: &Settings) -> Option<&'static str> {
    let names = [
        "log.retention.ms",
        "log.retention.minutes",
        "log.retention.hours",
    ];
    names
        .into_iter()
        .find(|name| settings.number_if_set(name).is_some())
}

/// Checks only the key that takes effect, as Kafka does.
fn zero_retention(settings: &Settings) -> Option<Mistake> {
    let name = retention_time_key(settings)?;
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

/// A key, and the keys of its lower and upper bound.
type Bounded = [&'static str; 3];

macro_rules! bounded {
    ($prefix:literal, $suffix:literal) => {
        [
            concat!($prefix, ".", $suffix),
            concat!($prefix, ".min.", $suffix),
            concat!($prefix, ".max.", $suffix),
        ]
    };
}

/// A key, its forbidden relation to another key, and that key.
type Rule = (&'static str, Ordering, &'static str);

fn bound_rules([name, min, max]: Bounded) -> Vec<Rule> {
    vec![
        (max, Ordering::Less, min),
        (name, Ordering::Less, min),
        (name, Ordering::Greater, max),
    ]
}

fn timing_rules(heartbeat: Bounded, session: Bounded) -> Vec<Rule> {
    let order = vec![
        (heartbeat[0], Ordering::Greater, session[0]),
        (heartbeat[0], Ordering::Equal, session[0]),
    ];
    [bound_rules(heartbeat), bound_rules(session), order].concat()
}

/// The rules of Kafka's `GroupCoordinatorConfig` and `ShareGroupConfig`.
fn group_timeouts(settings: &Settings) -> Option<Mistake> {
    // Release 0.2.0 accepted values above the default of this upper bound.
    let mut lock_rules = bound_rules(bounded!("group.share", "partition.max.record.locks"));
    lock_rules.retain(|(name, _, other)| settings.is_set(name) && settings.is_set(other));
    let rules = [
        timing_rules(
            bounded!("group.consumer", "heartbeat.interval.ms"),
            bounded!("group.consumer", "session.timeout.ms"),
        ),
        timing_rules(
            bounded!("group.streams", "heartbeat.interval.ms"),
            bounded!("group.streams", "session.timeout.ms"),
        ),
        bound_rules(bounded!("group.consumer", "assignment.interval.ms")),
        bound_rules(bounded!("group.share", "assignment.interval.ms")),
        bound_rules(bounded!("group.streams", "assignment.interval.ms")),
        vec![(
            "group.streams.num.standby.replicas",
            Ordering::Greater,
            "group.streams.max.standby.replicas",
        )],
        timing_rules(
            bounded!("group.share", "heartbeat.interval.ms"),
            bounded!("group.share", "session.timeout.ms"),
        ),
        bound_rules(bounded!("group.share", "record.lock.duration.ms")),
        bound_rules(bounded!("group.share", "delivery.count.limit")),
        lock_rules,
    ];
    let (name, wrong, other) = rules.into_iter().flatten().find(|(name, wrong, other)| {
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

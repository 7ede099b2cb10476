//! The settings of a single group (config resource type 32), which override broker keys.

mod streams;

use super::share::{DeadLetterTopic, ShareOffsetReset};
use crate::broker::dynamic::Overrides;
use crate::describe::{ConfigSource, Described, DescribedSynonym};
use crate::key::{Key, Kind, Valid};
use crate::settings::Settings;
use crate::value::Value;

/// Stands for the broker key of a bound that does not exist.
const UNBOUNDED: &str = "";

/// A group key, and the broker keys that give its default and its bounds.
struct GroupKey {
    key: Key,
    default: &'static str,
    min: &'static str,
    max: &'static str,
}

const fn positive(name: &'static str, doc: &'static str) -> Key {
    let key = Key::broker(name, Kind::Int).dynamic();
    key.valid(Valid::AtLeast(1)).doc(doc)
}

static HEARTBEAT: GroupKey = GroupKey {
    key: positive(
        "consumer.heartbeat.interval.ms",
        "The heartbeat interval of this group's members under the consumer protocol.",
    ),
    default: "group.consumer.heartbeat.interval.ms",
    min: "group.consumer.min.heartbeat.interval.ms",
    max: "group.consumer.max.heartbeat.interval.ms",
};

static SESSION: GroupKey = GroupKey {
    key: positive(
        "consumer.session.timeout.ms",
        "The session timeout of this group's members under the consumer protocol.",
    ),
    default: "group.consumer.session.timeout.ms",
    min: "group.consumer.min.session.timeout.ms",
    max: "group.consumer.max.session.timeout.ms",
};

static SHARE_HEARTBEAT: GroupKey = GroupKey {
    key: positive(
        "share.heartbeat.interval.ms",
        "The heartbeat interval of this share group's members.",
    ),
    default: "group.share.heartbeat.interval.ms",
    min: "group.share.min.heartbeat.interval.ms",
    max: "group.share.max.heartbeat.interval.ms",
};

static SHARE_SESSION: GroupKey = GroupKey {
    key: positive(
        "share.session.timeout.ms",
        "The session timeout of this share group's members.",
    ),
    default: "group.share.session.timeout.ms",
    min: "group.share.min.session.timeout.ms",
    max: "group.share.max.session.timeout.ms",
};

static SHARE_LOCK: GroupKey = GroupKey {
    key: positive(
        "share.record.lock.duration.ms",
        "How long a member of this share group holds an acquired record.",
    )
    .valid(Valid::AtLeast(1000)),
    default: "group.share.record.lock.duration.ms",
    min: "group.share.min.record.lock.duration.ms",
    max: "group.share.max.record.lock.duration.ms",
};

static SHARE_DELIVERIES: GroupKey = GroupKey {
    key: positive(
        "share.delivery.count.limit",
        "How often a record is delivered to this share group before it is archived.",
    )
    .valid(Valid::AtLeast(2)),
    default: "group.share.delivery.count.limit",
    min: "group.share.min.delivery.count.limit",
    max: "group.share.max.delivery.count.limit",
};

static SHARE_RECORD_LOCKS: GroupKey = GroupKey {
    key: positive(
        "share.partition.max.record.locks",
        "The maximum number of in-flight records of this share group in one partition.",
    )
    .valid(Valid::AtLeast(100)),
    default: "group.share.partition.max.record.locks",
    min: "group.share.min.partition.max.record.locks",
    max: "group.share.max.partition.max.record.locks",
};

static INTERVAL: GroupKey = GroupKey {
    key: positive(
        "consumer.assignment.interval.ms",
        "The shortest time between two target assignments of this consumer group, if it is large.",
    )
    .valid(Valid::AtLeast(0)),
    default: "group.consumer.assignment.interval.ms",
    min: "group.consumer.min.assignment.interval.ms",
    max: "group.consumer.max.assignment.interval.ms",
};

static SHARE_INTERVAL: GroupKey = GroupKey {
    key: positive(
        "share.assignment.interval.ms",
        "The shortest time between two target assignments of this share group, if it is large.",
    )
    .valid(Valid::AtLeast(0)),
    default: "group.share.assignment.interval.ms",
    min: "group.share.min.assignment.interval.ms",
    max: "group.share.max.assignment.interval.ms",
};

static KEYS: [&GroupKey; 9] = [
    &HEARTBEAT,
    &SESSION,
    &SHARE_HEARTBEAT,
    &SHARE_SESSION,
    &SHARE_LOCK,
    &SHARE_DELIVERIES,
    &SHARE_RECORD_LOCKS,
    &INTERVAL,
    &SHARE_INTERVAL,
];

const OFFSET_RESET: &str = "share.auto.offset.reset";

/// The keys that have no broker key.
static TEXT_KEYS: [Key; 5] = [
    Key::broker(OFFSET_RESET, Kind::String)
        .dynamic()
        .default("latest")
        .doc(
            "Where this share group starts in a partition for which it has no start offset: \
             `latest`, `earliest` or `by_duration:PnDTnHnMn.nS`.",
        ),
    Key::broker("share.isolation.level", Kind::String)
        .dynamic()
        .default("read_uncommitted")
        .valid(Valid::OneOf(&["read_committed", "read_uncommitted"]))
        .doc("Whether this share group receives the records of open and aborted transactions."),
    Key::broker("share.renew.acknowledge.enable", Kind::Boolean)
        .dynamic()
        .default("true")
        .doc("Whether the members of this share group may renew their locks."),
    Key::broker(DeadLetterTopic::KEY, Kind::String)
        .dynamic()
        .default("")
        .doc("The dead-letter topic of this share group. Empty means none."),
    Key::broker("errors.deadletterqueue.copy.record.enable", Kind::Boolean)
        .dynamic()
        .default("false")
        .doc("Whether a dead letter has the key, value and headers of its record."),
];

impl GroupKey {
    fn own_value(&self, overrides: &Overrides) -> Option<i64> {
        overrides.get(self.key.name)?.parse().ok()
    }

    fn value(&self, broker: &Settings, overrides: &Overrides) -> i64 {
        let own = self.own_value(overrides);
        own.unwrap_or_else(|| broker.number(self.default))
    }
}

fn number_keys() -> impl Iterator<Item = &'static GroupKey> {
    KEYS.into_iter().chain(streams::KEYS)
}

fn text_keys() -> impl Iterator<Item = &'static Key> {
    TEXT_KEYS.iter().chain(&streams::TEXT_KEYS)
}

pub(crate) fn keys() -> impl Iterator<Item = &'static Key> {
    number_keys().map(|row| &row.key).chain(text_keys())
}

pub fn key(name: &str) -> Option<&'static Key> {
    keys().find(|key| key.name == name)
}

/// Checks one setting by itself and returns its value as it is stored: trimmed text, or a plain
/// decimal number.
pub fn normalize(name: &str, text: &str) -> Result<String, String> {
    if let Some(("consumer" | "share", "assignor.offload.enable")) = name.split_once('.') {
        return Err(format!(
            "Unsupported group config name: {name}; use group.assignment.inline.max.size"
        ));
    }
    let Some(key) = key(name) else {
        return Err(if streams::UNSUPPORTED.contains(&name) {
            format!("Unsupported group config name: {name}; it is internal to Kafka")
        } else {
            format!("Unknown group config name: {name}")
        });
    };
    let invalid = |reason: &str| format!("Invalid value {text} for configuration {name}: {reason}");
    let value = Value::parse(key, text).map_err(|reason| invalid(&reason))?;
    let value = value.to_string();
    if name == OFFSET_RESET && ShareOffsetReset::parse(&value).is_none() {
        return Err(invalid(&format!(
            "Invalid value `{value}` for configuration {name}. The value must be either \
             'earliest', 'latest' or of the format 'by_duration:<PnDTnHnMn.nS.>'."
        )));
    }
    if name == DeadLetterTopic::KEY && value.starts_with("__") {
        return Err(format!("{name}: DLQ topic name must not start with '__'"));
    }
    Ok(value)
}

/// Checks all settings of a group against the broker's bounds, with Kafka's messages, and returns
/// them as they are stored.
pub fn validate(broker: &Settings, wanted: &Overrides) -> Result<Overrides, String> {
    let mut overrides = Overrides::new();
    for (name, text) in wanted {
        overrides.insert(name.clone(), normalize(name, text)?);
    }
    for row in number_keys() {
        let (name, Some(value)) = (row.key.name, row.own_value(&overrides)) else {
            continue;
        };
        if row.min != UNBOUNDED && value < broker.number(row.min) {
            return Err(format!(
                "{name} must be greater than or equal to {}",
                row.min
            ));
        }
        if row.max != UNBOUNDED && value > broker.number(row.max) {
            return Err(format!("{name} must be less than or equal to {}", row.max));
        }
    }
    for (session, heartbeat) in [
        (&SESSION, &HEARTBEAT),
        (&SHARE_SESSION, &SHARE_HEARTBEAT),
        (&streams::SESSION, &streams::HEARTBEAT),
    ] {
        if session.value(broker, &overrides) <= heartbeat.value(broker, &overrides) {
            let (session, heartbeat) = (session.key.name, heartbeat.key.name);
            return Err(format!("{session} must be greater than {heartbeat}"));
        }
    }
    Ok(overrides)
}

/// Describes every key, with the broker key that it overrides among its synonyms.
pub fn describe(broker: &Settings, overrides: &Overrides) -> Vec<Described> {
    const BROKER_TAGS: &str = "group.streams.rack.aware.assignment.tags";
    let numbers = number_keys().map(|row| {
        let value = broker.number(row.default).to_string();
        (&row.key, Some((row.default, value)))
    });
    let tags = || (BROKER_TAGS, broker.list(BROKER_TAGS).join(","));
    let texts = text_keys().map(|key| (key, (key.name == streams::TAGS).then(tags)));
    let described = numbers.chain(texts).map(|(key, inherited)| {
        let mut synonyms = Vec::new();
        let mut add = |name, value, source| {
            synonyms.push(DescribedSynonym {
                name,
                value,
                source,
            })
        };
        if let Some(own) = overrides.get(key.name) {
            add(key.name, Some(own.clone()), ConfigSource::Group);
        }
        if let Some((name, value)) = inherited {
            add(name, Some(value), ConfigSource::Default);
        }
        let (value, source) = match synonyms.first() {
            Some(first) => (first.value.clone(), first.source),
            None => (key.default.map(str::to_owned), ConfigSource::Default),
        };
        Described {
            key,
            value,
            source,
            synonyms,
        }
    });
    described.collect()
}

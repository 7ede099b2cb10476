//! Changes settings while clients write and read. Guarantees that a change weakens are recorded
//! before it is sent, and those that it adds when it is acknowledged. A change with an unknown
//! outcome may be applied at any time, to whichever topic then has the name.

use ringlog_client::client::{Admin, ClientError, ConfigEdit, ConfigTarget};
use ringlog_protocol::types::KafkaErrorCode;

use super::cast::Cast;
use crate::checker::Invariant;
use crate::ledger::Ledger;
use crate::scenario::{RETENTION_BYTES_MIN, RETENTION_MS_MIN};
use crate::tally::State;
use crate::tiering::TieringEvent;

const CODECS: [&str; 6] = ["producer", "uncompressed", "gzip", "snappy", "lz4", "zstd"];
const TIMESTAMP_TYPES: [&str; 2] = ["CreateTime", "LogAppendTime"];

/// The effect of a change that clients can observe.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Touches {
    Nothing,
    /// Changes which batches are accepted.
    Limits,
    /// Changes which records are retained.
    Retention,
    /// Enters or leaves power-safe mode.
    Class {
        is_power_safe: bool,
    },
}

/// Changes one setting of a topic.
pub(super) async fn change_topic(cast: &Cast, admin: &Admin, name: &str) {
    let ledger = &cast.ledger;
    let (key, edit, touches) = draw_for_topic(ledger);
    match touches {
        Touches::Nothing => {}
        Touches::Limits => ledger.may_reject.set(true),
        Touches::Retention => ledger.topics.borrow_mut().retention_begins(name),
        Touches::Class { .. } => ledger.topics.borrow_mut().class_changed(name, false),
    }
    let target = ConfigTarget::Topic(name.to_owned());
    let is_acknowledged = alter(cast, admin, &target, (key, edit)).await;
    let Touches::Class { is_power_safe } = touches else {
        return;
    };
    let mut topics = ledger.topics.borrow_mut();
    match (is_acknowledged, is_power_safe) {
        (true, true) => {
            topics.class_changed(name, true);
            ledger.reached(State::ClassEntered);
        }
        (true, false) => ledger.reached(State::ClassLeft),
        (false, true) => {}
        (false, false) => topics.class_change_strayed(name),
    }
}

/// Enables tiering, or less often disables it, which deletes the records that are only remote.
pub(super) async fn switch_tiering(cast: &Cast, admin: &Admin, name: &str) {
    let ledger = &cast.ledger;
    let (is_enabled, event) = match ledger.below(4) {
        0 => (false, TieringEvent::Disabled),
        _ => (true, TieringEvent::Enabled),
    };
    if !is_enabled {
        ledger.topics.borrow_mut().retention_begins(name);
    }
    let target = ConfigTarget::Topic(name.to_owned());
    let edit = ConfigEdit::Set(is_enabled.to_string());
    if alter(cast, admin, &target, ("remote.storage.enable", edit)).await
        && let Some(store) = &ledger.store
    {
        store.count(event);
    }
}

/// Changes one cluster-wide setting. The default durability mode of topics stays the same.
pub(super) async fn change_brokers(cast: &Cast, admin: &Admin) {
    let ledger = &cast.ledger;
    let (key, value, touches) = match ledger.below(5) {
        0 => (
            "compression.type",
            one_of(ledger, &CODECS),
            Touches::Nothing,
        ),
        1 => (
            "log.message.timestamp.type",
            one_of(ledger, &TIMESTAMP_TYPES),
            Touches::Nothing,
        ),
        2 => (
            "message.max.bytes",
            between(ledger, 400, 8_000),
            Touches::Limits,
        ),
        3 => (
            "log.index.interval.bytes",
            between(ledger, 64, 4_000),
            Touches::Nothing,
        ),
        _ => (
            "log.flush.interval.messages",
            between(ledger, 2, 60),
            Touches::Nothing,
        ),
    };
    if touches == Touches::Limits {
        ledger.may_reject.set(true);
    }
    let edit = set_or_delete(ledger, value);
    alter(cast, admin, &ConfigTarget::AllBrokers, (key, edit)).await;
}

fn draw_for_topic(ledger: &Ledger) -> (&'static str, ConfigEdit, Touches) {
    let (key, value, touches) = match ledger.below(10) {
        0 | 1 => {
            let is_power_safe = ledger.one_in(2);
            let edit = ConfigEdit::Set(is_power_safe.to_string());
            return ("flush.before.ack", edit, Touches::Class { is_power_safe });
        }
        2 => (
            "retention.ms",
            between(ledger, RETENTION_MS_MIN, 3_000),
            Touches::Retention,
        ),
        3 => (
            "retention.bytes",
            between(ledger, RETENTION_BYTES_MIN, 40_000),
            Touches::Retention,
        ),
        4 => (
            "compression.type",
            one_of(ledger, &CODECS),
            Touches::Nothing,
        ),
        5 => (
            "max.message.bytes",
            between(ledger, 400, 8_000),
            Touches::Limits,
        ),
        6 => (
            "message.timestamp.type",
            one_of(ledger, &TIMESTAMP_TYPES),
            Touches::Nothing,
        ),
        7 => (
            "message.timestamp.before.max.ms",
            between(ledger, 1, 2_000),
            Touches::Limits,
        ),
        8 => ("segment.ms", between(ledger, 20, 2_000), Touches::Nothing),
        _ => (
            "segment.index.bytes",
            between(ledger, 36, 400),
            Touches::Nothing,
        ),
    };
    (key, set_or_delete(ledger, value), touches)
}

fn set_or_delete(ledger: &Ledger, value: String) -> ConfigEdit {
    if ledger.one_in(3) {
        ConfigEdit::Delete
    } else {
        ConfigEdit::Set(value)
    }
}

fn one_of(ledger: &Ledger, words: &[&str]) -> String {
    words[ledger.below(words.len() as u64) as usize].to_owned()
}

fn between(ledger: &Ledger, low: u64, high: u64) -> String {
    (low + ledger.below(high - low + 1)).to_string()
}

/// Applies a change and returns whether it was acknowledged. If so, checks that DescribeConfigs
/// shows it.
pub(super) async fn alter(
    cast: &Cast,
    admin: &Admin,
    target: &ConfigTarget,
    (key, edit): (&str, ConfigEdit),
) -> bool {
    let ledger = &cast.ledger;
    let edits = [(key.to_owned(), edit.clone())];
    let altered = admin.alter_configs(target, &edits, false).await;
    cast.note(|| format!("sets {key} of {target} to {edit:?}: {altered:?}"));
    let code = altered.as_ref().err().and_then(ClientError::broker_code);
    if code == Some(KafkaErrorCode::INVALID_CONFIG) {
        let text = format!("cannot apply {edit:?} to {key} of {target}: {altered:?}");
        ledger.violated(Invariant::NotRefused.broken(text));
    }
    if altered.is_err() {
        ledger.has_stray_settings.set(true);
        ledger.reached(State::SettingsUnknown);
        return false;
    }
    ledger.reached(State::SettingsChanged);
    let described = admin.describe_configs(target, Some(&[key])).await;
    if let (ConfigEdit::Set(value), Ok(entries)) = (&edit, described)
        && !ledger.has_stray_settings.get()
    {
        let shown = entries.first().and_then(|entry| entry.value.as_ref());
        if shown != Some(value) {
            let text = format!("{key} of {target} was set to {value}, but is {shown:?}");
            ledger.violated(Invariant::Settings.broken(text));
        }
    }
    true
}

//! What the pages about a cluster have in common.

use std::borrow::Borrow;
use std::fmt::Display;
use std::sync::Arc;

use axum::http::StatusCode;

use crate::cluster::{Broker, CatchUp, Group, KafkaError, Rate, Snapshot, Topic};
use crate::decode::Codecs;
use crate::records::{Reader, Renderer};
use crate::web::format::{self, Number};
use crate::web::{Context, Error, Result};

impl Number for Rate {
    fn value(&self) -> Option<f64> {
        self.get()
    }
}

/// Returns the error for something that the snapshot lacks, which an outage may explain.
pub(super) fn missing(snapshot: &Snapshot, name: impl Display) -> Error {
    match &snapshot.error {
        Some(cause) => Error::unreachable(cause),
        None if snapshot.taken_at == 0 => {
            Error::new(StatusCode::SERVICE_UNAVAILABLE, "cluster.no_data")
        }
        None => Error::not_found(name),
    }
}

pub(super) fn topic<'a>(snapshot: &'a Snapshot, name: &str) -> Result<&'a Topic> {
    let topic = snapshot.topics.get(name);
    topic.ok_or_else(|| missing(snapshot, name))
}

/// Returns the results of a change to several partitions. If one has failed, the error also says
/// how many were changed.
pub(super) fn all_changed<T, E: Into<KafkaError>>(
    results: impl IntoIterator<Item = Result<T, E>>,
) -> Result<Vec<T>> {
    let mut changed = Vec::new();
    let mut errors = Vec::<KafkaError>::new();
    for result in results {
        match result {
            Ok(value) => changed.push(value),
            Err(error) => errors.push(error.into()),
        }
    }
    let total = changed.len() + errors.len();
    match errors.into_iter().next() {
        None => Ok(changed),
        Some(error) if changed.is_empty() => Err(error.into()),
        Some(error) => {
            let partial = Error::new(Error::from(error.clone()).status, "cluster.partly_changed");
            Err(partial.with(changed.len()).with(total).with(error))
        }
    }
}

/// Returns the names that a topic selector offers, with internal topics last.
pub(super) fn topic_names(snapshot: &Snapshot) -> Vec<&str> {
    let mut topics: Vec<&Topic> = snapshot.topics.values().collect();
    topics.sort_by_key(|topic| topic.is_internal);
    topics.into_iter().map(|topic| &*topic.name).collect()
}

/// Formats sorted numbers with ranges, as in `0–3, 7`.
pub(super) fn ranges(numbers: &[i32]) -> String {
    let runs = numbers.chunk_by(|a, b| a.checked_add(1) == Some(*b));
    let runs = runs.map(|run| match run {
        [first, _, .., last] => format!("{first}–{last}"),
        _ => list(run),
    });
    runs.collect::<Vec<_>>().join(", ")
}

pub(super) fn list(numbers: &[i32]) -> String {
    let numbers: Vec<String> = numbers.iter().map(i32::to_string).collect();
    numbers.join(", ")
}

/// Returns the tone of a disk that is this full.
pub(super) fn disk_tone(percent: impl Number) -> &'static str {
    match percent.value() {
        Some(95.0..) => "bad",
        Some(90.0..) => "warn",
        _ => "",
    }
}

/// A translated label with its tone.
pub(super) struct Label {
    pub(super) text: String,
    pub(super) tone: &'static str,
}

impl Context {
    pub(super) fn codecs(&self) -> &Arc<Codecs> {
        &self.app.codecs[self.cluster.name()]
    }

    /// Another Protobuf type would give masked fields other names.
    pub(super) fn can_override_format(&self, topic: &str) -> bool {
        self.can_change() && self.cluster.rights.mask(topic).is_none()
    }

    /// Opens a topic's records for this user. Pages have no other way to read records.
    pub(super) fn reader(&self, topic: &Topic, is_committed_only: bool) -> Reader {
        let renderer = Renderer::new(self.codecs(), &topic.name, &self.cluster.rights);
        Reader::new(&self.cluster, topic, is_committed_only, renderer)
    }

    /// Returns `key`, unless a list is empty only because the cluster has never responded.
    pub(super) fn empty_key(&self, key: &'static str) -> &'static str {
        match self.cluster.snapshot().taken_at {
            0 => "cluster.no_data",
            _ => key,
        }
    }

    /// As [`Context::empty_key`], for a list that needs more than the metadata.
    pub(super) fn empty_key_if(
        &self,
        is_known: impl Borrow<bool>,
        key: &'static str,
    ) -> &'static str {
        self.empty_key(if *is_known.borrow() {
            key
        } else {
            "cluster.unknown"
        })
    }

    /// During an outage, the snapshot's states are those of the past.
    fn is_current(&self) -> bool {
        self.cluster.snapshot().error.is_none()
    }

    pub(super) fn broker_state(&self, broker: &Broker) -> Label {
        let (key, tone) = match broker {
            _ if !self.is_current() => ("cluster.unknown", ""),
            Broker { is_up: false, .. } => ("cluster.down", "bad"),
            Broker {
                is_degraded: true, ..
            } => ("cluster.degraded", "warn"),
            _ => ("cluster.up", "ok"),
        };
        let text = self.t(key);
        Label { text, tone }
    }

    pub(super) fn broker_link(&self, id: impl Display) -> String {
        self.link(format!("/brokers/{id}"))
    }

    pub(super) fn messages_link(&self, topic: impl AsRef<str>) -> String {
        self.link(format!("/messages?topic={}", crate::web::encode(topic)))
    }

    pub(super) fn catch_up(&self, group: &Group) -> Label {
        let (text, tone) = match group.catch_up {
            _ if !self.is_current() => (self.t("cluster.unknown"), ""),
            CatchUp::Unknown if group.lag <= Some(0) || !group.is_measured() => {
                (self.t("consumers.lag_unknown"), "")
            }
            CatchUp::UpToDate => (self.t("consumers.up_to_date"), "ok"),
            CatchUp::KeepingPace => (self.t("consumers.keeping_pace"), "ok"),
            CatchUp::Unknown => (self.t("consumers.measuring"), ""),
            CatchUp::FallingBehind => (self.t("consumers.falling_behind"), "warn"),
            CatchUp::NotConsuming => (self.t("consumers.not_consuming"), "bad"),
            CatchUp::CatchingUp(seconds) => {
                let time = format::duration(seconds.ceil());
                (self.t1("consumers.catching_up", time), "info")
            }
        };
        Label { text, tone }
    }

    /// Kafka's names of group states are not translated.
    pub(super) fn group_state(&self, group: &Group) -> Label {
        let tone = match group.state.as_str() {
            _ if group.is_stale || !self.is_current() => "",
            "Stable" => "ok",
            "Empty" | "Dead" => "",
            _ => "warn",
        };
        let text = group.state.clone();
        Label { text, tone }
    }
}

#[cfg(test)]
mod tests {
    use crate::cluster::KafkaError;
    use crate::web::Language;

    #[test]
    fn a_change_that_partly_fails_says_how_much_was_changed() {
        let results = [
            Ok(1),
            Err(KafkaError::Unavailable("t-1: down".into())),
            Ok(2),
        ];
        let error = super::all_changed(results).unwrap_err();
        let expected = "Only 2 of 3 partitions were changed: t-1: down";
        assert_eq!(error.message(Language::English), expected);
        assert_eq!(error.status, 503);
    }

    #[test]
    fn runs_of_three_or_more_become_ranges() {
        let numbers = [0, 1, 2, 3, 5, 7, 8, i32::MAX];
        assert_eq!(super::ranges(&numbers), "0–3, 5, 7, 8, 2147483647");
    }
}

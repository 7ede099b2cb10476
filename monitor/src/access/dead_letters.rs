//! Finds the masks that a dead letter inherits from the topic that it was copied from.

use std::collections::BTreeSet;

use super::{ClusterRights, Mask};

/// The headers that name the source topic: those of share groups (KIP-1191), Kafka Connect, Kafka
/// Streams, Spring Kafka's dead-letter and retry topics, and Spring Cloud Stream.
const SOURCE_HEADERS: [&[u8]; 6] = [
    b"__dlq.errors.topic",
    b"__connect.errors.topic",
    b"__streams.errors.topic",
    b"kafka_dlt-original-topic",
    b"kafka_original-topic",
    b"x-original-topic",
];
/// The broker's default prefix. When it copies a dead letter again, the first source is lost.
const TOPIC_PREFIX: &str = "dlq.";
/// Bounds the pattern matching for one record.
const SOURCE_COUNT_MAX: usize = 16;

pub(crate) struct InheritedMask<'a> {
    /// Includes the masks of the dead-letter topic, so a forged header can only hide more.
    pub(crate) mask: Mask,
    /// A masked source topic, if one is known.
    pub(crate) source: Option<&'a str>,
}

impl ClusterRights {
    /// Returns `None` unless the record can be a copy from a masked topic. If its sources are not
    /// all known, every mask of the cluster applies.
    pub(crate) fn inherited_mask<'a>(
        &self,
        topic: &str,
        headers: &'a [(Vec<u8>, Option<Vec<u8>>)],
    ) -> Option<InheritedMask<'a>> {
        let named = headers
            .iter()
            .filter(|it| SOURCE_HEADERS.contains(&it.0.as_slice()));
        let sources: BTreeSet<&str> = named
            .filter_map(|it| str::from_utf8(it.1.as_ref()?).ok())
            .collect();
        let is_unknown = sources.len() > SOURCE_COUNT_MAX
            || sources.iter().any(|it| it.starts_with(TOPIC_PREFIX));
        let source = sources
            .iter()
            .copied()
            .take(SOURCE_COUNT_MAX)
            .find(|it| self.mask(it).is_some());
        if source.is_none() && !is_unknown {
            return None;
        }
        let mask = self.mask_where(|names| {
            is_unknown || names.matches(topic) || sources.iter().any(|it| names.matches(it))
        })?;
        Some(InheritedMask { mask, source })
    }
}

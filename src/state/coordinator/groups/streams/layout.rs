//! Derives the tasks and the partition counts of internal topics from the source topics.

use std::collections::{BTreeMap, BTreeSet};

use ringlog_protocol::StrBytes;
use ringlog_protocol::messages::streams_group_heartbeat_request::{
    CopartitionGroup, Subtopology, Topology,
};
use ringlog_protocol::types::KafkaErrorCode;

use super::response::StatusCode;
use super::topology::{inputs, internal_topics};
use crate::coordinator::groups::limits::INPUT_PARTITIONS_MAX;
use crate::coordinator::machine::Failure;
use crate::metadata::MetadataImage;

/// The topics that a status names before it only counts them.
const NAMED_TOPICS_MAX: usize = 3;

type Counts = BTreeMap<StrBytes, i32>;

#[derive(Default, Debug)]
pub(super) struct Layout {
    /// By subtopology ID. Empty while there is a `problem`.
    pub(super) task_counts: Counts,
    /// The partitions that each internal topic must have.
    pub(super) partition_counts: Counts,
    /// Why the topology cannot run.
    pub(super) problem: Option<(StatusCode, String)>,
}

pub(super) fn partition_count(image: &MetadataImage, topic: &str) -> Option<i32> {
    Some(image.topic_by_name(topic)?.partitions.len() as i32)
}

/// Lists the topics that do not exist, if there are any.
fn missing<'a>(image: &MetadataImage, topics: impl Iterator<Item = &'a str>) -> Option<String> {
    let missing: BTreeSet<_> = topics
        .filter(|it| image.topic_by_name(it).is_none())
        .collect();
    let named: Vec<_> = missing.iter().copied().take(NAMED_TOPICS_MAX).collect();
    match missing.len() - named.len() {
        _ if named.is_empty() => None,
        0 => Some(named.join(", ")),
        rest => Some(format!("{} and {rest} additional topics", named.join(", "))),
    }
}

impl Layout {
    /// Fails if no change of topics could make the topology run. The messages are Kafka's.
    pub(super) fn new(image: &MetadataImage, topology: &Topology) -> Result<Layout, Failure> {
        let mut layout = Layout::default();
        // IDs are numbers, and upstream subtopologies usually have the lower ones.
        let mut all: Vec<_> = topology.subtopologies.iter().collect();
        all.sort_by_key(|it| it.subtopology_id.len());
        let sources = all.iter().flat_map(|it| &it.source_topics);
        if let Some(names) = missing(image, sources.map(|it| it.as_str())) {
            let detail = format!("Source topics {names} are missing.");
            layout.problem = Some((StatusCode::MissingSourceTopics, detail));
            return Ok(layout);
        }
        layout.partition_counts = repartition_counts(image, &all)?;
        let internal = all.iter().copied().flat_map(internal_topics);
        match (
            layout.count_tasks(image, &all),
            missing(image, internal.map(|it| it.name.as_str())),
        ) {
            (Err(detail), _) => layout.problem = Some((StatusCode::IncorrectlyPartitioned, detail)),
            (Ok(_), Some(names)) => {
                let detail = format!("Internal topics are missing: {names}");
                layout.problem = Some((StatusCode::MissingInternalTopics, detail));
            }
            (Ok(task_counts), None) => layout.task_counts = task_counts,
        }
        Ok(layout)
    }

    /// Returns the partitions that an input topic has, or will be created with.
    fn count(&self, image: &MetadataImage, topic: &StrBytes) -> i32 {
        partition_count(image, topic).unwrap_or_else(|| self.partition_counts[topic])
    }

    /// Completes `partition_counts`, and checks the existing topics against them.
    fn count_tasks(
        &mut self,
        image: &MetadataImage,
        all: &[&Subtopology],
    ) -> Result<Counts, String> {
        for subtopology in all {
            for group in &subtopology.copartition_groups {
                self.copartition(image, subtopology, group)?;
            }
        }
        let (mut task_counts, mut total) = (Counts::new(), 0);
        for subtopology in all {
            let counts: Vec<_> = inputs(subtopology)
                .map(|it| self.count(image, it))
                .collect();
            total += counts
                .iter()
                .map(|it| it.unsigned_abs() as usize)
                .sum::<usize>();
            let task_count = counts.into_iter().max().unwrap_or(0);
            task_counts.insert(subtopology.subtopology_id.clone(), task_count);
            for topic in &subtopology.state_changelog_topics {
                self.partition_counts
                    .insert(topic.name.0.clone(), task_count);
            }
        }
        if total > INPUT_PARTITIONS_MAX {
            return Err(format!(
                "The topology reads {total} partitions, but the limit is {INPUT_PARTITIONS_MAX}."
            ));
        }
        for topic in all.iter().copied().flat_map(internal_topics) {
            let name = &topic.name.0;
            let expected = match topic.partitions {
                0 => self.partition_counts[name],
                fixed => fixed,
            };
            if let Some(found) = partition_count(image, name).filter(|it| *it != expected) {
                return Err(format!(
                    "Existing topic {name} has different number of partitions: expected \
                     {expected}, found {found}"
                ));
            }
        }
        Ok(task_counts)
    }

    /// Gives the topics of a join one partition count: that of its source topics, or else of its
    /// repartition topics with a fixed count, or else the highest.
    fn copartition(
        &mut self,
        image: &MetadataImage,
        subtopology: &Subtopology,
        group: &CopartitionGroup,
    ) -> Result<(), String> {
        let counted = |name: &StrBytes| (name.clone(), self.count(image, name));
        let sources = at_indexes(&subtopology.source_topics, &group.source_topics);
        let sources: Counts = sources.iter().map(|it| counted(&it.0)).collect();
        let topics = at_indexes(
            &subtopology.repartition_source_topics,
            &group.repartition_source_topics,
        );
        let internal: Counts = topics.iter().map(|it| counted(&it.name.0)).collect();
        let fixed = topics.iter().filter(|it| it.partitions != 0);
        let fixed: Counts = fixed.map(|it| counted(&it.name.0)).collect();
        let deciding = if sources.is_empty() { &fixed } else { &sources };
        let Some(&count) = deciding.values().next().or(internal.values().max()) else {
            return Ok(());
        };
        if deciding.values().any(|it| *it != count) {
            let listed: Vec<_> = deciding
                .iter()
                .map(|(name, it)| format!("{name}={it}"))
                .collect();
            return Err(format!(
                "Following topics do not have the same number of partitions: [{{{}}}]",
                listed.join(", ")
            ));
        }
        if let Some((name, own)) = fixed.iter().find(|(_, it)| **it != count) {
            return Err(format!(
                "Number of partitions [{own}] of repartition topic [{name}] doesn't match number \
                 of partitions [{count}] of the source topic."
            ));
        }
        self.partition_counts
            .extend(internal.into_keys().map(|name| (name, count)));
        Ok(())
    }
}

fn at_indexes<'a, T>(all: &'a [T], indexes: &[i16]) -> Vec<&'a T> {
    indexes
        .iter()
        .filter_map(|&index| all.get(usize::try_from(index).ok()?))
        .collect()
}

/// Gives each repartition topic without a fixed count as many partitions as its writer reads.
fn repartition_counts(image: &MetadataImage, all: &[&Subtopology]) -> Result<Counts, Failure> {
    let mut counts = Counts::new();
    let mut readers = BTreeMap::<&StrBytes, Vec<usize>>::new();
    for (index, subtopology) in all.iter().enumerate() {
        for topic in &subtopology.repartition_source_topics {
            readers.entry(&topic.name.0).or_default().push(index);
            if topic.partitions != 0 {
                counts.insert(topic.name.0.clone(), topic.partitions);
            }
        }
    }
    let (mut pending, mut blocked) = (BTreeSet::from_iter(0..all.len()), BTreeSet::new());
    while let Some(index) = pending.pop_first() {
        let sources = all[index]
            .source_topics
            .iter()
            .map(|it| partition_count(image, it));
        let repartitioned = all[index].repartition_source_topics.iter();
        let known = repartitioned.map(|it| counts.get(&it.name.0).copied());
        let Some(count) = sources.chain(known).flatten().max() else {
            blocked.insert(index);
            continue;
        };
        for sink in &all[index].repartition_sink_topics {
            counts.entry(sink.0.clone()).or_insert(count);
            let readers = readers.remove(&sink.0).into_iter().flatten();
            pending.extend(readers.filter(|it| blocked.remove(it)));
        }
    }
    let mut sinks = all.iter().flat_map(|it| &it.repartition_sink_topics);
    let reason = if !sinks.all(|it| counts.contains_key(&it.0)) {
        ". There may be loops in the topology that cannot be resolved."
    } else if !readers.into_keys().all(|it| counts.contains_key(it)) {
        ", because a repartition source topic is never used as a sink topic."
    } else {
        return Ok(counts);
    };
    let message =
        format!("Failed to compute number of partitions for all repartition topics{reason}");
    Err(Failure::new(
        KafkaErrorCode::STREAMS_INVALID_TOPOLOGY,
        message,
    ))
}

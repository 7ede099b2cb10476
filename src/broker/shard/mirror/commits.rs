//! Finds the source's commits that producers can repeat here, as Flink does from a savepoint.
//!
//! **Invariant:** a commit is repeatable only if its coordinator has completed it, and every
//! partition that has its marker is copied. End offsets are therefore read after the transactions.
//!
//! # Non-obvious
//! - A coordinator forgets the partitions of a completed transaction, so every topic that the
//!   mirror may read is asked for its producers.
//! - The transactional IDs are not imported. A new producer would inherit the source's producer
//!   ID, and any other epoch would get PRODUCER_FENCED, which Flink only logs.
//! - Before `transaction.version=2`, a producer's transactions share an epoch, so one that it
//!   begins at the source after the promotion looks like the recorded one. Flink never reuses an
//!   epoch.

use std::collections::BTreeMap;

use ringlog_controller::MirrorRejection;
use ringlog_protocol::messages::DescribeProducersRequest;
use ringlog_protocol::messages::describe_producers_response::ProducerState;
use ringlog_protocol::messages::describe_transactions_response::TransactionState;
use ringlog_protocol::types::{
    CopyState, CopyStatus, Offset, ProducerEpoch, ProducerId, Release, SourceCommit, Timestamp,
    TopicId, TopicIdPartition, TopicPartition,
};
use ringlog_state::metadata::MetadataImage;

use super::commands::CHECK_TIME_MAX;
use super::listing::Lookup;
use super::round::{REPORTED_MAX, Round};
use super::source::SourceError;
use crate::shard::kernel::core::Shard;

/// The latest commits that one promotion records, and the bytes of each transactional ID.
const COMMITS_MAX: usize = 5000;
const ID_SIZE_MAX: usize = 255;

/// The transactional producers in a mirror's topics.
const PRODUCERS_MAX: usize = 1_000_000;

const NOT_FINALIZED: &str = "The upgrade to release 0.5.0 is not finalized, so the promotion adds \
    a control record to each partition, and none of the source's commits can be repeated here.";

const NOT_DESCRIBED: &str =
    "The source does not describe its producers, so none of its commits can be repeated here.";

#[derive(Default)]
pub(super) struct Commits {
    /// Oldest first.
    pub(super) repeatable: Vec<SourceCommit>,
    /// Sentences about the others, latest first.
    warnings: Vec<String>,
}

/// What the source's partitions have of a producer's latest epoch.
struct Writer {
    epoch: i32,
    /// One of the mirror's partitions.
    partition: TopicPartition,
    written_at: Timestamp,
    has_batches: bool,
    /// A partition whose marker may be missing here.
    uncopied: Option<TopicPartition>,
}

impl Writer {
    fn new(partition: &TopicPartition, state: &ProducerState) -> Writer {
        Writer {
            epoch: state.producer_epoch,
            partition: partition.clone(),
            written_at: state.last_timestamp,
            has_batches: false,
            uncopied: None,
        }
    }

    fn add(&mut self, partition: &TopicPartition, state: &ProducerState, is_copied: bool) {
        if state.producer_epoch < self.epoch {
            return;
        }
        self.has_batches |= state.last_sequence >= 0;
        // A later epoch hides whether the partition had a marker of this one.
        if !is_copied || state.producer_epoch > self.epoch || state.current_txn_start_offset >= 0 {
            self.uncopied = Some(partition.clone());
        }
    }

    /// Returns the epoch in which the producer has committed its latest transaction.
    fn committed_epoch(&self, state: &TransactionState) -> Option<ProducerEpoch> {
        let is_committed = &*state.transaction_state == "CompleteCommit"
            && i32::from(state.producer_epoch) == self.epoch;
        // With `transaction.version=2`, the markers have the epoch after that of the batches.
        let epoch = state
            .producer_epoch
            .saturating_sub((!self.has_batches).into());
        (is_committed && epoch >= 0).then_some(epoch)
    }
}

impl Commits {
    fn with_warning(warning: &str) -> Commits {
        Commits {
            repeatable: Vec::new(),
            warnings: vec![warning.to_owned()],
        }
    }

    fn add(&mut self, producer_id: ProducerId, writer: &Writer, state: Option<&TransactionState>) {
        let Some(state) = state else {
            return self.warnings.push(format!(
                "The source does not show the transactional ID of producer {producer_id} in {}, so \
                 its commit cannot be repeated here. That needs Kafka 3.0, and Describe on the ID.",
                writer.partition
            ));
        };
        let Some(producer_epoch) = writer.committed_epoch(state) else {
            return;
        };
        let id = state.transactional_id.as_str();
        let obstacle = if let Some(partition) = &writer.uncopied {
            format!("its marker in {partition} may not be copied")
        } else if id.len() > ID_SIZE_MAX {
            format!("the ID exceeds {ID_SIZE_MAX} bytes")
        } else {
            return self.repeatable.push(SourceCommit {
                producer_id,
                producer_epoch,
                transactional_id: id.to_owned(),
            });
        };
        self.warnings.push(format!(
            "The commit of transactional ID `{id:.249}` cannot be repeated here: {obstacle}."
        ));
    }
}

impl Shard {
    /// Returns sentences about the commits that an unforced promotion would not record.
    pub(crate) async fn name_unrepeatable_commits(
        &self,
        cluster_id: &str,
        name: &str,
    ) -> Result<Vec<String>, MirrorRejection> {
        let followed = self.followed(cluster_id, name)?;
        let found = Box::pin(async {
            let source = followed.connect().await?;
            Round::begin(&followed, &source).await?.find_commits().await
        });
        let found = self.core.reactor().timeout(CHECK_TIME_MAX, found).await;
        let mut warnings = found.ok_or(SourceError::TimedOut)??.warnings;
        if let count @ 1.. = warnings.len().saturating_sub(REPORTED_MAX) {
            warnings.truncate(REPORTED_MAX);
            warnings.push(format!("{count} more cannot be repeated."));
        }
        Ok(warnings)
    }
}

impl Round<'_> {
    /// The result holds if the mirror's partitions end where the source's do, before and after.
    pub(super) async fn find_commits(&self) -> Result<Commits, SourceError> {
        if self.followed.shard.image().finalized_release() < Release::V0_5 {
            return Ok(Commits::with_warning(NOT_FINALIZED));
        }
        let connection = self.source.connection(self.node).await?;
        if connection
            .version_of::<DescribeProducersRequest>(0)
            .is_err()
        {
            return Ok(Commits::with_warning(NOT_DESCRIBED));
        }
        let (mut writers, mut commits) = (self.own_writers().await?, Commits::default());
        if writers.is_empty() {
            return Ok(commits);
        }
        let mut ids = Vec::from_iter(writers.keys().copied());
        ids.sort_by_cached_key(|id| std::cmp::Reverse(writers[id].written_at));
        if ids.len() > COMMITS_MAX {
            ids.truncate(COMMITS_MAX);
            commits.warnings.push(format!(
                "Only the latest {COMMITS_MAX} transactional producers can repeat their commits."
            ));
        }
        let states = self.source.transactions(&ids).await?;
        if let Some(state) = states
            .values()
            .find(|it| &*it.transaction_state == "PrepareCommit")
        {
            return Err(SourceError::Committing(state.transactional_id.to_string()));
        }
        if states
            .values()
            .any(|it| &*it.transaction_state == "CompleteCommit")
        {
            self.add_other_topics(&mut writers).await?;
        }
        for id in ids {
            commits.add(id, &writers[&id], states.get(&id));
        }
        commits.repeatable.reverse();
        Ok(commits)
    }

    async fn own_writers(&self) -> Result<BTreeMap<ProducerId, Writer>, SourceError> {
        let (image, mut writers) = (self.followed.shard.image(), BTreeMap::new());
        let mut visit = |key: &TopicPartition, state: &ProducerState| {
            let new = || Writer::new(key, state);
            let writer = writers.entry(state.producer_id.0).or_insert_with(new);
            if writer.epoch < state.producer_epoch {
                *writer = new();
            }
            writer.add(key, state, !precedes_copy(&image, key, state));
            (writers.len() <= PRODUCERS_MAX)
                .then_some(())
                .ok_or(SourceError::TooManyProducers)
        };
        self.source
            .visit_producers(&self.listing, &mut visit)
            .await?;
        Ok(writers)
    }

    /// Adds what these producers have written outside the mirror.
    async fn add_other_topics(
        &self,
        writers: &mut BTreeMap<ProducerId, Writer>,
    ) -> Result<(), SourceError> {
        let is_other = |topic: &str| !self.listing.topics.contains_key(topic);
        let (_, others) = self.source.list(&is_other).await?;
        let mut complete = self.source.offsets(&others, Lookup::LogEnd).await?;
        let statuses = self.followed.shard.gather_mirror_reports().await.partitions;
        let image = self.followed.shard.image();
        let copied = copied_ends(&image, &statuses);
        complete.retain(|key, end| {
            let topic_id = others
                .topics
                .get(&*key.topic)
                .map_or(TopicId::ZERO, |it| it.topic_id);
            let of = TopicIdPartition {
                topic_id,
                partition: key.partition,
            };
            topic_id != TopicId::ZERO && copied.get(&of).is_some_and(|it| *it >= *end)
        });
        let mut visit = |key: &TopicPartition, state: &ProducerState| {
            if let Some(writer) = writers.get_mut(&state.producer_id.0) {
                let is_copied = complete.contains_key(key) && !precedes_copy(&image, key, state);
                writer.add(key, state, is_copied);
            }
            Ok(())
        };
        self.source.visit_producers(&others, &mut visit).await
    }
}

/// Returns whether `--start-at` may have left out a producer's last marker.
fn precedes_copy(image: &MetadataImage, key: &TopicPartition, state: &ProducerState) -> bool {
    let topic = image.topic_by_name(&key.topic);
    let copy = topic.and_then(|it| {
        image
            .mirrored_topic(it.topic_id)
            .zip(image.mirror_of(it.topic_id))
    });
    copy.is_some_and(|(topic, mirror)| {
        mirror.start_offset(topic.source_topic_id, key.partition) > 0
            && state.last_timestamp <= topic.created_at
    })
}

/// Returns the offsets up to which this cluster has exact copies, by the source's topic ID. A
/// promotion's abort marker can have the offset of the source's commit marker, so a copy that may
/// have one is omitted.
fn copied_ends(
    image: &MetadataImage,
    statuses: &BTreeMap<TopicIdPartition, CopyStatus>,
) -> BTreeMap<TopicIdPartition, Offset> {
    let mut ends = BTreeMap::new();
    let mut add = |topic_id, partition, end| {
        ends.insert(
            TopicIdPartition {
                topic_id,
                partition,
            },
            end,
        )
    };
    for topic in image
        .topics()
        .filter_map(|it| image.promoted_topic(it.topic_id))
    {
        for (partition, &end) in (0..).zip(&*topic.ends) {
            add(topic.exact_copy_of, partition, end);
        }
    }
    for mirror in image.mirrors().filter(|it| !it.is_restored) {
        let all = || {
            image
                .partitions_of_mirror(&mirror.name)
                .map(|(_, of)| (of, statuses.get(&of)))
        };
        let is_exact = all().all(|(_, it)| {
            it.is_some_and(|it| matches!(it.state, CopyState::Sealing | CopyState::Sealed))
        }) && mirror.has_verified_ends(all().filter_map(|(_, it)| Some(it?.end)));
        for (of, status) in all() {
            let status = status.filter(|it| is_exact || it.state == CopyState::Copying);
            if let Some((status, topic)) = status.zip(image.mirrored_topic(of.topic_id)) {
                add(topic.source_topic_id, of.partition, status.end);
            }
        }
    }
    ends
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_commit_is_repeatable_only_in_its_epoch_and_with_all_markers() {
        // Each partition has an epoch, a last sequence, and whether it is copied.
        for (name, epoch, partitions, expected) in [
            ("CompleteCommit", 3, &[(3, 0, true)][..], Some(3)),
            ("CompleteCommit", 3, &[(3, -1, true)], Some(2)),
            ("CompleteCommit", 3, &[(3, -1, true), (3, 9, true)], Some(3)),
            (
                "CompleteCommit",
                3,
                &[(3, -1, true), (2, 9, false)],
                Some(2),
            ),
            ("CompleteCommit", 3, &[(3, 0, true), (3, 0, false)], None),
            ("CompleteCommit", 3, &[(3, 0, true), (4, 0, true)], None),
            ("CompleteCommit", 4, &[(3, 0, true)], None),
            ("CompleteCommit", 0, &[(0, -1, true)], None),
            ("CompleteAbort", 3, &[(3, 0, true)], None),
            ("Ongoing", 3, &[(3, 0, true)], None),
            ("Empty", 3, &[(3, 0, true)], None),
        ] {
            let (key, mut writer) = (TopicPartition::new("t", 0), None);
            for &(epoch, sequence, is_copied) in partitions {
                let state = ProducerState::default()
                    .with_producer_epoch(epoch)
                    .with_last_sequence(sequence);
                writer
                    .get_or_insert_with(|| Writer::new(&key, &state))
                    .add(&key, &state, is_copied);
            }
            let state = TransactionState::default()
                .with_transaction_state(name.into())
                .with_producer_epoch(epoch);
            let mut commits = Commits::default();
            commits.add(7, &writer.unwrap(), Some(&state));
            let found = commits.repeatable.pop().map(|it| it.producer_epoch);
            assert_eq!(found, expected, "{name} {epoch} {partitions:?}");
        }
    }
}

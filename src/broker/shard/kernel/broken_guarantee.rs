//! Deliberate violations of the broker's guarantees, which prove that the simulation's checkers
//! detect them.

use bytes::Bytes;
use ringlog_log_state::SequenceVerdict;
use ringlog_protocol::batch::BatchHeader;
use ringlog_protocol::types::KafkaErrorCode;
use ringlog_state::partition::{BatchSummary, ProduceResult};
use ringlog_storage::log::{BrokenCleaning, BrokenJournal, BrokenRule, Log};

use super::core::Core;
use super::fetch::query::PartitionRead;
use super::replication::BrokenReplication;

/// A bug injected into a shard. Only tests and the simulator set one, through
/// [`crate::shard::ShardPlan::instrumented`]; no setting or command can.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum BrokenGuarantee {
    /// Startup silently removes the last batch of each log, although it is durable.
    LosesTheEnd,
    /// A retried batch is appended again.
    RepeatsDuplicates,
    /// A retried batch is acknowledged with the wrong offset.
    MovesDuplicates,
    /// A batch is accepted despite a gap in its producer's sequence.
    AcceptsGaps,
    /// Some acknowledgements have an offset that is one too high.
    MiscountsOffsets,
    /// Some acknowledgements have no offset.
    NamesNoOffset,
    /// Some valid batches are rejected.
    RefusesAtRandom,
    /// ListOffsets returns a latest offset that is too low.
    TellsOldEnds,
    /// Some fetches return a high watermark that is too low.
    FetchesOldEnds,
    /// A deletion of records is acknowledged but not applied.
    KeepsDeletedRecords,
    /// A topic deletion is acknowledged but not applied.
    KeepsDeletedTopics,
    /// A configuration change is acknowledged but not applied.
    ForgetsSettings,
    /// An unknown topic ID is resolved to another topic.
    ServesUnknownIds,
    /// A fetch of several batches leaves out the first.
    SkipsBatches,
    /// A fetch of several batches returns a copy of the first instead of the second.
    RepeatsBatches,
    /// Some fetched records have a flipped bit.
    FlipsBits,
    /// Reads from disk never complete.
    NeverReadsCold,
    /// The broker treats a deletion of records as a fatal error.
    EndsByItself,
    /// Truncation during recovery is not reported.
    HidesCuts,
    /// Corruption is not reported.
    HidesDamage,
}

impl BrokenGuarantee {
    /// All variants.
    pub const ALL: [BrokenGuarantee; 20] = [
        BrokenGuarantee::LosesTheEnd,
        BrokenGuarantee::RepeatsDuplicates,
        BrokenGuarantee::MovesDuplicates,
        BrokenGuarantee::AcceptsGaps,
        BrokenGuarantee::MiscountsOffsets,
        BrokenGuarantee::NamesNoOffset,
        BrokenGuarantee::RefusesAtRandom,
        BrokenGuarantee::TellsOldEnds,
        BrokenGuarantee::FetchesOldEnds,
        BrokenGuarantee::KeepsDeletedRecords,
        BrokenGuarantee::KeepsDeletedTopics,
        BrokenGuarantee::ForgetsSettings,
        BrokenGuarantee::ServesUnknownIds,
        BrokenGuarantee::SkipsBatches,
        BrokenGuarantee::RepeatsBatches,
        BrokenGuarantee::FlipsBits,
        BrokenGuarantee::NeverReadsCold,
        BrokenGuarantee::EndsByItself,
        BrokenGuarantee::HidesCuts,
        BrokenGuarantee::HidesDamage,
    ];
}

/// The bugs injected into a simulated broker, if any.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct Broken {
    pub rule: Option<BrokenRule>,
    pub guarantee: Option<BrokenGuarantee>,
    pub cleaning: Option<BrokenCleaning>,
    pub journal: Option<BrokenJournal>,
    pub replication: Option<BrokenReplication>,
}

/// Applies the injected bug to a log that has just been opened.
pub(in crate::shard) async fn at_open(core: &Core, log: &Log) {
    if core.breaks(BrokenGuarantee::LosesTheEnd) {
        let last_offset = log.state().log_end_offset - 1;
        // An empty log has nothing to lose, and a failed directory reports its own error.
        drop(log.truncate_to(last_offset).await);
    }
}

/// Applies the injected bug to a produced batch. Returns an immediate result, or `None` if the
/// leader should process the batch with the possibly modified `summary`.
pub(in crate::shard) fn at_produce(
    core: &Core,
    log: &Log,
    summary: &mut BatchSummary,
) -> Option<ProduceResult> {
    if core.breaks_one_in(BrokenGuarantee::RefusesAtRandom, 64) {
        return Some(ProduceResult::failed(KafkaErrorCode::INVALID_RECORD, None));
    }
    let state = log.state();
    match state.producers.check_sequence(summary.producer.as_ref()?) {
        SequenceVerdict::New => {}
        SequenceVerdict::Duplicate(_) => {
            if core.breaks(BrokenGuarantee::MovesDuplicates) {
                return Some(ProduceResult {
                    base_offset: state.log_end_offset,
                    ..ProduceResult::failed(KafkaErrorCode::NONE, None)
                });
            }
            if core.breaks(BrokenGuarantee::RepeatsDuplicates) {
                summary.producer = None;
            }
        }
        SequenceVerdict::Refused(_) => {
            if core.breaks(BrokenGuarantee::AcceptsGaps) {
                summary.producer = None;
            }
        }
    }
    None
}

/// Applies the injected bug to an acknowledgement.
pub(in crate::shard) fn at_acknowledgement(core: &Core, outcome: &mut ProduceResult) {
    if outcome.error.is_error() {
        return;
    }
    if core.breaks_one_in(BrokenGuarantee::MiscountsOffsets, 64) {
        outcome.base_offset += 1;
    }
    if core.breaks_one_in(BrokenGuarantee::NamesNoOffset, 64) {
        outcome.base_offset = -1;
    }
}

/// Applies the injected bug to the result of a fetch.
pub(in crate::shard) fn at_fetch(core: &Core, outcome: &mut PartitionRead) {
    if core.breaks_one_in(BrokenGuarantee::FetchesOldEnds, 2) {
        outcome.high_watermark -= 1;
    }
    let Some(first) = outcome.records.first_mut() else {
        return;
    };
    if core.breaks(BrokenGuarantee::SkipsBatches) {
        let header = BatchHeader::parse(first).ok();
        let size = header.map_or(first.len(), |header| header.size_in_bytes());
        if size < first.len() {
            *first = first.slice(size..);
        }
    }
    if core.breaks(BrokenGuarantee::RepeatsBatches) {
        *first = with_first_repeated(first).unwrap_or_else(|| first.clone());
    }
    if core.breaks_one_in(BrokenGuarantee::FlipsBits, 16) {
        let mut flipped = first.to_vec();
        if let Some(last) = flipped.last_mut() {
            *last ^= 1;
        }
        *first = flipped.into();
    }
}

/// Replaces the second batch with a copy of the first, which stays valid because the checksum does
/// not cover the base offset. Returns `None` without a second batch of equal record count.
fn with_first_repeated(batches: &Bytes) -> Option<Bytes> {
    let first = BatchHeader::parse(batches).ok()?;
    let (first_bytes, behind) = batches.split_at_checked(first.size_in_bytes())?;
    let second = BatchHeader::parse(behind).ok()?;
    let rest = behind.get(second.size_in_bytes()..)?;
    let offset = second.base_offset.to_be_bytes();
    let repeated = [first_bytes, &offset, &first_bytes[offset.len()..], rest];
    (first.last_offset_delta == second.last_offset_delta).then(|| repeated.concat().into())
}

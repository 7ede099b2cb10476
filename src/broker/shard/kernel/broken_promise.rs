//! Promises of the broker broken on purpose, so that the checkers of its simulation can be seen to
//! find them.

use bytes::Bytes;
use ringlog_base::batch::BatchHeader;
use ringlog_base::types::KafkaErrorCode;
use ringlog_formats::log_state::SequenceVerdict;
use ringlog_machines::partition::{BatchSummary, ProduceResult};
use ringlog_storage::log::{BrokenRule, Log};

use super::core::Core;
use super::fetch::query::PartitionRead;

/// What a shard does wrong. Handed in by [`crate::shard::ShardPlan::instrumented`] by tests
/// and the simulator alone: no configuration and no command leads here.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum BrokenPromise {
    /// A start takes back the last batch of each log, which is durable, and says nothing.
    LosesTheEnd,
    /// A batch that is sent again is appended again.
    RepeatsDuplicates,
    /// A batch that is sent again is told another offset than it has.
    MovesDuplicates,
    /// A batch is taken although one before it is missing.
    AcceptsGaps,
    /// Acknowledgements name the offset behind the right one, now and then.
    MiscountsOffsets,
    /// Acknowledgements name no offset, now and then.
    NamesNoOffset,
    /// Batches are refused for nothing, now and then.
    RefusesAtRandom,
    /// Latest offsets are told that are behind.
    TellsOldEnds,
    /// Fetches are told a high watermark that is behind, now and then.
    FetchesOldEnds,
    /// Records whose deletion was acknowledged stay.
    KeepsDeletedRecords,
    /// A deletion of a topic is acknowledged and forgotten.
    KeepsDeletedTopics,
    /// A change of settings is acknowledged and forgotten.
    ForgetsSettings,
    /// An id that no topic has is taken for another topic's.
    ServesUnknownIds,
    /// A fetch of several batches leaves out the first.
    SkipsBatches,
    /// A fetch of several batches has the first in the place of the second, too.
    RepeatsBatches,
    /// Bits of a record change on the way.
    FlipsBits,
    /// What has to be read from disk is never answered.
    NeverReadsCold,
    /// The broker takes a deletion of records for a failure of its own.
    EndsByItself,
    /// What recovery has cut is told to nobody.
    HidesCuts,
    /// What is damaged is told to nobody.
    HidesDamage,
}

impl BrokenPromise {
    /// All of them.
    pub const ALL: [BrokenPromise; 20] = [
        BrokenPromise::LosesTheEnd,
        BrokenPromise::RepeatsDuplicates,
        BrokenPromise::MovesDuplicates,
        BrokenPromise::AcceptsGaps,
        BrokenPromise::MiscountsOffsets,
        BrokenPromise::NamesNoOffset,
        BrokenPromise::RefusesAtRandom,
        BrokenPromise::TellsOldEnds,
        BrokenPromise::FetchesOldEnds,
        BrokenPromise::KeepsDeletedRecords,
        BrokenPromise::KeepsDeletedTopics,
        BrokenPromise::ForgetsSettings,
        BrokenPromise::ServesUnknownIds,
        BrokenPromise::SkipsBatches,
        BrokenPromise::RepeatsBatches,
        BrokenPromise::FlipsBits,
        BrokenPromise::NeverReadsCold,
        BrokenPromise::EndsByItself,
        BrokenPromise::HidesCuts,
        BrokenPromise::HidesDamage,
    ];
}

/// What a simulated broker does wrong, if anything.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct Broken {
    pub rule: Option<BrokenRule>,
    pub promise: Option<BrokenPromise>,
}

/// What a broken shard makes of a log that it has opened.
pub(in crate::shard) async fn at_open(core: &Core, log: &Log) {
    if core.breaks(BrokenPromise::LosesTheEnd) {
        let last_offset = log.state().log_end_offset - 1;
        // An empty log has nothing to lose, and a directory that fails speaks for itself.
        drop(log.truncate_to(last_offset).await);
    }
}

/// What a broken shard answers to a batch at once; otherwise the batch is stepped with what is left
/// in its summary.
pub(in crate::shard) fn at_produce(
    core: &Core,
    log: &Log,
    summary: &mut BatchSummary,
) -> Option<ProduceResult> {
    if core.breaks_one_in(BrokenPromise::RefusesAtRandom, 64) {
        return Some(ProduceResult::failed(KafkaErrorCode::INVALID_RECORD, None));
    }
    let state = log.state();
    match state.producers.check_sequence(summary.producer.as_ref()?) {
        SequenceVerdict::New => {}
        SequenceVerdict::Duplicate(_) => {
            if core.breaks(BrokenPromise::MovesDuplicates) {
                return Some(ProduceResult {
                    base_offset: state.log_end_offset,
                    ..ProduceResult::failed(KafkaErrorCode::NONE, None)
                });
            }
            if core.breaks(BrokenPromise::RepeatsDuplicates) {
                summary.producer = None;
            }
        }
        SequenceVerdict::Refused(_) => {
            if core.breaks(BrokenPromise::AcceptsGaps) {
                summary.producer = None;
            }
        }
    }
    None
}

/// What a broken shard makes of an acknowledgement.
pub(in crate::shard) fn at_acknowledgement(core: &Core, outcome: &mut ProduceResult) {
    if outcome.error.is_error() {
        return;
    }
    if core.breaks_one_in(BrokenPromise::MiscountsOffsets, 64) {
        outcome.base_offset += 1;
    }
    if core.breaks_one_in(BrokenPromise::NamesNoOffset, 64) {
        outcome.base_offset = -1;
    }
}

/// What a broken shard makes of batches that a fetch has read.
pub(in crate::shard) fn at_fetch(core: &Core, outcome: &mut PartitionRead) {
    if core.breaks_one_in(BrokenPromise::FetchesOldEnds, 2) {
        outcome.high_watermark -= 1;
    }
    let Some(first) = outcome.records.first_mut() else {
        return;
    };
    if core.breaks(BrokenPromise::SkipsBatches) {
        let header = BatchHeader::parse(first).ok();
        let size = header.map_or(first.len(), |header| header.size_in_bytes());
        if size < first.len() {
            *first = first.slice(size..);
        }
    }
    if core.breaks(BrokenPromise::RepeatsBatches) {
        *first = with_first_repeated(first).unwrap_or_else(|| first.clone());
    }
    if core.breaks_one_in(BrokenPromise::FlipsBits, 16) {
        let mut flipped = first.to_vec();
        if let Some(last) = flipped.last_mut() {
            *last ^= 1;
        }
        *first = flipped.into();
    }
}

/// `None` if there is no second batch with as many records. No checksum has a batch's offset.
fn with_first_repeated(batches: &Bytes) -> Option<Bytes> {
    let first = BatchHeader::parse(batches).ok()?;
    let (first_bytes, behind) = batches.split_at_checked(first.size_in_bytes())?;
    let second = BatchHeader::parse(behind).ok()?;
    let rest = behind.get(second.size_in_bytes()..)?;
    let offset = second.base_offset.to_be_bytes();
    let repeated = [first_bytes, &offset, &first_bytes[offset.len()..], rest];
    (first.last_offset_delta == second.last_offset_delta).then(|| repeated.concat().into())
}

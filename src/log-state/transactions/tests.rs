//! The last stable offset, and its place in a checkpoint.

use ringlog_protocol::types::KafkaErrorCode;

use super::*;
use crate::{LogState, ProducerBatch, RecoveryCheckpoint, SequenceVerdict};

fn batch(producer_id: ProducerId, producer_epoch: i16, base_sequence: i32) -> ProducerBatch {
    ProducerBatch {
        producer_id,
        producer_epoch,
        base_sequence,
        last_offset_delta: 0,
        is_transactional: true,
    }
}

fn write(state: &mut LogState, id: ProducerId) {
    let offset = state.log_end_offset;
    state.producers.apply(&batch(id, 0, 0), offset, 0, 0);
    state.log_end_offset += 1;
}

fn end(state: &mut LogState, id: ProducerId, epoch: i16) -> Option<AbortedTransaction> {
    let offset = state.log_end_offset;
    state.log_end_offset += 1;
    state.producers.end_transaction((id, epoch), 3, offset, 0)
}

fn stable_offsets(state: &LogState) -> Vec<Offset> {
    let high_watermarks = 0..=state.log_end_offset;
    (high_watermarks.map(|it| state.last_stable_offset(it))).collect()
}

#[test]
fn a_transaction_is_unstable_until_the_high_watermark_passes_its_marker() {
    let mut state = LogState::default();
    write(&mut state, 1);
    write(&mut state, 2);
    assert_eq!(end(&mut state, 1, 0).unwrap().last_stable_offset, 1);
    assert_eq!(end(&mut state, 2, 0).unwrap().last_stable_offset, 4);
    assert_eq!(end(&mut state, 2, 0), None, "a repeated marker");
    write(&mut state, 3);
    assert_eq!(stable_offsets(&state), [0, 0, 0, 1, 4, 5, 5]);
    state.producers.transactions.summaries = vec![AbortSummary::unknown(0)];
    let checkpoint = RecoveryCheckpoint {
        state: state.clone(),
        ..RecoveryCheckpoint::default()
    };
    let decoded = RecoveryCheckpoint::decode(&checkpoint.encode()).unwrap();
    assert_eq!(stable_offsets(&decoded.state), stable_offsets(&state));
    let found = &decoded.state.producers.transactions;
    assert_eq!(found.summaries, [AbortSummary::unknown(0)]);
    assert_eq!(found.end_offset, 6);
    state.raise_log_start(2);
    assert_eq!(state.last_stable_offset(3), 2);
}

#[test]
fn a_log_without_transactions_keeps_the_first_checkpoint_version() {
    let mut checkpoint = RecoveryCheckpoint::default();
    assert_eq!(checkpoint.encode()[9], 1);
    write(&mut checkpoint.state, 1);
    assert_eq!(checkpoint.encode()[9], 3);
}

#[test]
fn merged_transactions_stay_unstable_across_a_truncation() {
    let mut state = LogState::default();
    for _ in 0..ENDED_COUNT_MAX + 2 {
        write(&mut state, 1);
        end(&mut state, 1, 0);
    }
    assert_eq!(state.producers.transactions.ended.len(), ENDED_COUNT_MAX);
    assert_eq!(stable_offsets(&state)[..9], [0, 0, 0, 0, 0, 0, 6, 6, 8]);
    let later = state.producers.transactions.clone();
    state.producers.transactions.rewind_from(&later, 4);
    assert_eq!(stable_offsets(&state)[..5], [0, 0, 0, 0, 4]);
    state.producers.transactions.stabilize(4);
    assert!(state.producers.transactions.ended.is_empty());
}

#[test]
fn a_marker_with_a_new_epoch_resets_the_sequence() {
    let mut state = LogState::default();
    write(&mut state, 1);
    end(&mut state, 1, 1);
    let check = |epoch, sequence| state.producers.check_sequence(&batch(1, epoch, sequence));
    let refused = SequenceVerdict::Refused;
    assert_eq!(check(0, 1), refused(KafkaErrorCode::INVALID_PRODUCER_EPOCH));
    assert_eq!(
        check(1, 1),
        refused(KafkaErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER)
    );
    assert_eq!(check(1, 0), SequenceVerdict::New);
    assert_eq!(state.producers.get(1).unwrap().coordinator_epoch, 3);
}

#[test]
fn a_batch_without_a_sequence_opens_a_transaction_and_is_never_a_duplicate() {
    let mut state = LogState::default();
    state.producers.apply(&batch(1, 0, -1), 7, 0, 0);
    let entry = state.producers.get(1).unwrap();
    assert_eq!(entry.current_txn_first_offset, Some(7));
    assert_eq!(entry.last_sequence(), -1);
}

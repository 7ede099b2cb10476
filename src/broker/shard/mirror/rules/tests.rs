use ringlog_log_state::ProducerBatch;
use ringlog_protocol::batch::{BatchIter, CrcCheck};
use ringlog_protocol::types::{CopyState, TopicId};

use super::*;

fn ends(ends: &[Offset]) -> Ends {
    let keys = (0..).map(|it| TopicPartition::new("t", it));
    keys.zip(ends.iter().copied()).collect()
}

fn copies(copied: &[Offset]) -> Statuses {
    let status = |(key, end): (TopicPartition, Offset)| {
        let of = TopicIdPartition {
            topic_id: TopicId([1; 16]),
            partition: key.partition,
        };
        let status = CopyStatus {
            state: CopyState::Copying,
            end,
            source_end: None,
            source_epoch: 0,
            lag_ms: 0,
            open_transaction_count: 0,
            open_producer_ids: Vec::new(),
        };
        (key, (of, status))
    };
    ends(copied).into_iter().map(status).collect()
}

/// A log that ends at 10, with open transactions of the first producers.
fn log(open_count: i64) -> LogState {
    let mut log = LogState {
        log_end_offset: 10,
        ..LogState::default()
    };
    for producer_id in 0..open_count {
        let batch = ProducerBatch {
            producer_id,
            producer_epoch: 0,
            base_sequence: 0,
            last_offset_delta: 0,
            is_transactional: true,
        };
        log.producers.apply(&batch, producer_id, 0, 0);
    }
    log
}

/// The offset and the producer ID of each batch.
fn batches((records, _): (Bytes, BatchHeader)) -> Vec<(Offset, i64)> {
    let all = BatchIter::new(&records, CrcCheck::Skip);
    all.map(|it| (it.base_offset, it.producer_id)).collect()
}

#[test]
fn the_start_follows_the_source_up_to_the_high_watermark() {
    for (source_start, expected) in [(5, None), (10, None), (15, Some(15)), (25, Some(20))] {
        assert_eq!(next_start(source_start, 10, 20), expected);
    }
}

#[test]
fn a_promotion_begins_at_equal_ends_and_finishes_if_nothing_is_missing() {
    for (copied, may_begin, may_finish) in [
        (&[5, 7][..], true, true),
        (&[5, 8], false, true),
        (&[5, 6], false, false),
        (&[7, 5], false, false),
        (&[5], false, false),
        (&[5, 7, 0], false, false),
    ] {
        let (source, copies) = (ends(&[5, 7]), copies(copied));
        let found = (
            check_complete(&source, &copies).is_ok(),
            covers(&source, &copies),
        );
        assert_eq!(found, (may_begin, may_finish), "{copied:?}");
    }
}

#[test]
fn a_skip_aborts_each_transaction_at_a_skipped_offset() {
    for (open_count, next, expected) in [
        (0, 11, Ok(vec![(10, -1)])),
        (2, 20, Ok(vec![(10, 0), (11, 1), (19, -1)])),
        (2, 12, Ok(vec![(10, 0), (11, 1)])),
        (2, 11, Err(12)),
    ] {
        assert_eq!(skip(&log(open_count), 10, next, 0).map(batches), expected);
    }
}

#[test]
fn a_seal_aborts_each_transaction_before_any_reset() {
    for (open_count, has_reset, expected) in [
        (0, true, vec![(10, -1)]),
        (1, true, vec![(10, 0), (11, -1)]),
        (2, false, vec![(10, 0), (11, 1)]),
    ] {
        assert_eq!(batches(seal(&log(open_count), has_reset, 0)), expected);
    }
}

use std::time::Duration;

use proptest::prelude::*;
use ringlog_protocol::types::KafkaErrorCode;

use super::*;

fn batch(producer_epoch: ProducerEpoch, base_sequence: i32, count: i32) -> ProducerBatch {
    ProducerBatch {
        producer_id: 7,
        producer_epoch,
        base_sequence,
        last_offset_delta: count - 1,
        is_transactional: false,
    }
}

/// Seven batches of ten records in epoch 3, sequences 0 to 69, offsets from 100.
fn seven_batches() -> ProducerState {
    let mut state = ProducerState::default();
    for index in 0..7 {
        let next = batch(3, index * 10, 10);
        assert_eq!(state.check_sequence(&next), SequenceVerdict::New);
        state.apply(
            &next,
            100 + i64::from(index) * 10,
            1000 + i64::from(index),
            0,
        );
    }
    state
}

#[test]
fn sequences_are_judged_as_kafka_judges_them() {
    let state = seven_batches();
    let refused = SequenceVerdict::Refused;
    let cases = [
        ("next in sequence", batch(3, 70, 5), SequenceVerdict::New),
        (
            "gap",
            batch(3, 71, 5),
            refused(KafkaErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER),
        ),
        (
            "older than five",
            batch(3, 10, 10),
            refused(KafkaErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER),
        ),
        (
            "retry cut otherwise",
            batch(3, 60, 9),
            refused(KafkaErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER),
        ),
        (
            "old epoch",
            batch(2, 70, 1),
            refused(KafkaErrorCode::INVALID_PRODUCER_EPOCH),
        ),
        ("new epoch from 0", batch(4, 0, 1), SequenceVerdict::New),
        (
            "new epoch not from 0",
            batch(4, 70, 1),
            refused(KafkaErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER),
        ),
        (
            "unknown producer with any sequence",
            ProducerBatch {
                producer_id: 8,
                ..batch(0, 55, 1)
            },
            SequenceVerdict::New,
        ),
    ];
    for (what, batch, expected) in cases {
        assert_eq!(state.check_sequence(&batch), expected, "{what}");
    }
}

#[test]
fn each_of_the_last_five_batches_is_recognised_with_its_offsets() {
    let state = seven_batches();
    for index in 2..7 {
        let SequenceVerdict::Duplicate(found) = state.check_sequence(&batch(3, index * 10, 10))
        else {
            panic!("batch {index} was not recognised");
        };
        assert_eq!(found.base_offset(), 100 + i64::from(index) * 10);
        assert_eq!(found.last_offset, 109 + i64::from(index) * 10);
        assert_eq!(found.timestamp, 1000 + i64::from(index));
    }
}

#[test]
fn a_sequence_wraps_after_its_largest_value() {
    let mut state = ProducerState::default();
    let first = batch(0, i32::MAX - 4, 5);
    state.apply(&first, 0, 0, 0);
    assert_eq!(state.get(7).unwrap().last_sequence(), i32::MAX);
    assert_eq!(state.check_sequence(&batch(0, 0, 3)), SequenceVerdict::New);

    let across = batch(1, i32::MAX - 1, 5);
    assert_eq!(across.last_sequence(), 2);
    state.apply(&across, 5, 0, 0);
    assert_eq!(state.check_sequence(&batch(1, 3, 1)), SequenceVerdict::New);
    assert!(matches!(
        state.check_sequence(&across),
        SequenceVerdict::Duplicate(_)
    ));
}

#[test]
fn a_marker_ends_the_transaction_and_keeps_the_sequence_of_its_epoch() {
    let mut state = ProducerState::default();
    let transactional = ProducerBatch {
        is_transactional: true,
        ..batch(0, 0, 10)
    };
    state.apply(&transactional, 40, 1, 0);
    assert_eq!(state.get(7).unwrap().current_txn_first_offset, Some(40));
    state.apply_marker(7, 0, 2, 3);
    assert_eq!(state.get(7).unwrap().current_txn_first_offset, None);
    assert_eq!(state.check_sequence(&batch(0, 10, 1)), SequenceVerdict::New);
    state.apply_marker(7, 1, 2, 3);
    assert_eq!(state.check_sequence(&batch(1, 0, 1)), SequenceVerdict::New);
}

#[test]
fn silent_producers_expire_but_not_with_an_open_transaction() {
    let mut state = seven_batches();
    let transactional = ProducerBatch {
        producer_id: 9,
        is_transactional: true,
        ..batch(0, 0, 1)
    };
    state.apply(&transactional, 170, 1000, 0);
    let expiration = Duration::from_millis(500);
    assert_eq!(state.expire(at(0), 1000, expiration), 0);
    assert_eq!(state.expire(at(500), 1006 + 499, expiration), 0);
    assert_eq!(state.expire(at(501), 1006 + 500, expiration), 1);
    assert_eq!(state.iter().map(|e| e.producer_id).collect::<Vec<_>>(), [9]);
}

/// A time of the process' own clock, milliseconds.
fn at(ms: u64) -> Monotonic {
    Monotonic(ms * 1_000_000)
}

#[test]
fn a_producer_that_was_heard_stays_whatever_its_timestamps_say() {
    let expiration = Duration::from_millis(500);
    let mut state = seven_batches();
    // Its records are a year old, or the wall clock has jumped.
    let year_later = 1006 + 365 * 24 * 3_600_000;
    assert_eq!(state.expire(at(0), year_later, expiration), 0);
    assert_eq!(state.expire(at(499), year_later, expiration), 0);
    state.apply(&batch(0, 70, 10), 200, 1007, 0);
    assert_eq!(state.expire(at(600), year_later, expiration), 0);
    assert_eq!(state.expire(at(1099), year_later, expiration), 0);
    // A producer that is loaded at startup counts as active at that time.
    let mut read = ProducerState::decode_snapshot(&state.encode_snapshot()).unwrap();
    assert_eq!(read.expire(at(9000), year_later, expiration), 0);
    assert_eq!(read.expire(at(9499), year_later, expiration), 0);
    assert_eq!(read.expire(at(9500), year_later, expiration), 1);
    assert_eq!(state.expire(at(1100), year_later, expiration), 1);
    assert!(state.is_empty() && read.is_empty());
}

/// `00000000000000000060.snapshot` of Kafka 4.1.1: one producer, epoch 0, 60 records.
const KAFKAS_SNAPSHOT: [u8; 56] = [
    0x00, 0x01, 0x2f, 0xbc, 0x5f, 0x2e, 0x00, 0x00, 0x00, 0x01, 0x00, 0x00, 0x00, 0x00, 0x00, 0x00,
    0x00, 0x05, 0x00, 0x00, 0x00, 0x00, 0x00, 0x3b, 0x00, 0x00, 0x00, 0x00, 0x00, 0x00, 0x00, 0x3b,
    0x00, 0x00, 0x00, 0x01, 0x00, 0x00, 0x01, 0xa2, 0x05, 0x53, 0x82, 0xe4, 0xff, 0xff, 0xff, 0xff,
    0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff,
];

#[test]
fn kafkas_snapshot_is_read_and_written_to_the_byte() {
    let state = ProducerState::decode_snapshot(&KAFKAS_SNAPSHOT).unwrap();
    let entry = state.get(5).unwrap();
    assert_eq!(entry.last_sequence(), 59);
    assert_eq!(entry.batches()[0].base_offset(), 58);
    assert_eq!(state.encode_snapshot(), KAFKAS_SNAPSHOT);
}

#[test]
fn every_damaged_byte_of_a_snapshot_is_noticed() {
    for index in 0..KAFKAS_SNAPSHOT.len() {
        let mut bytes = KAFKAS_SNAPSHOT;
        bytes[index] ^= 0x40;
        assert!(ProducerState::decode_snapshot(&bytes).is_err(), "{index}");
        let cut = &KAFKAS_SNAPSHOT[..index];
        assert!(ProducerState::decode_snapshot(cut).is_err(), "{index}");
    }
}

proptest! {
    /// A snapshot gives back what it keeps: the last batch of each producer.
    #[test]
    fn a_snapshot_keeps_the_last_batch_of_each_producer(
        appends in prop::collection::vec((0i64..6, 0i16..3, 1i32..20), 0..60)
    ) {
        let mut state = ProducerState::default();
        let mut offset = 0;
        for (producer_id, producer_epoch, count) in appends {
            let base_sequence = state
                .get(producer_id)
                .filter(|entry| entry.producer_epoch == producer_epoch)
                .map_or(0, |entry| next_sequence(entry.last_sequence()));
            let next = ProducerBatch { producer_id, ..batch(producer_epoch, base_sequence, count) };
            if state.check_sequence(&next) == SequenceVerdict::New {
                state.apply(&next, offset, offset, 0);
                offset += i64::from(count);
            }
        }
        let read = ProducerState::decode_snapshot(&state.encode_snapshot()).unwrap();
        prop_assert_eq!(read.len(), state.len());
        for (before, after) in state.iter().zip(read.iter()) {
            prop_assert_eq!(after.batches(), &before.batches()[before.batches().len() - 1..]);
            prop_assert_eq!(after.producer_epoch, before.producer_epoch);
        }
    }
}

/// A client may send any id.
#[test]
fn an_id_that_nobody_gave_out_leaves_ids_to_others() {
    let mut state = ProducerState::default();
    assert_eq!(state.next_id(), 0);
    for (id, next) in [(4, 5), (2, 5), (i64::MAX, 5), (1007, 1008)] {
        state.insert(ProducerEntry::new(id, 0));
        assert_eq!(state.next_id(), next);
    }
}

#[test]
fn the_limit_evicts_the_least_recent_producers_without_a_transaction() {
    let (mut state, limit) = (ProducerState::default(), PRODUCERS_MAX as ProducerId);
    for (producer_id, offset) in (0..limit).chain([1, limit]).zip(0..) {
        let batch = ProducerBatch {
            producer_id,
            is_transactional: producer_id == 0,
            ..batch(0, 0, 1)
        };
        state.apply(&batch, offset, limit - offset, 0);
    }
    let kept = [0, 1]
        .into_iter()
        .chain(EVICTION_COUNT as ProducerId + 2..=limit);
    assert!(state.iter().map(|it| it.producer_id).eq(kept));
    assert!(state.is_near_limit());
}

/// One-record batches whose sequences are their offsets, in leader epochs of these lengths.
fn across_leaders(lengths: &[i32]) -> ProducerState {
    let (mut state, mut start) = (ProducerState::default(), 0);
    for length in lengths {
        for sequence in start..start + length {
            state.apply(&batch(0, sequence, 1), sequence.into(), 0, start.into());
        }
        start += length;
    }
    state
}

fn recognized(state: &ProducerState) -> Vec<i32> {
    let is_known = |sequence: &i32| match state.check_sequence(&batch(0, *sequence, 1)) {
        SequenceVerdict::Duplicate(found) => {
            assert_eq!(found.base_offset(), i64::from(*sequence));
            true
        }
        _ => false,
    };
    (0..200).filter(is_known).collect()
}

proptest! {
    #[test]
    fn the_last_five_batches_of_each_leader_survive_a_checkpoint_and_a_truncation(
        lengths in proptest::collection::vec(1..20_i32, 1..=5),
        cut in any::<proptest::sample::Index>(),
    ) {
        let (mut expected, mut end) = (Vec::<i32>::new(), 0_i32);
        for length in &lengths {
            end += length;
            expected.extend(end - *length.min(&5)..end);
        }
        let mut checkpoint = crate::RecoveryCheckpoint::default();
        checkpoint.state.producers = across_leaders(&lengths);
        prop_assert_eq!(&recognized(&checkpoint.state.producers), &expected);
        let decoded = crate::RecoveryCheckpoint::decode(&checkpoint.encode());
        let before = decoded.unwrap().state.producers;
        prop_assert_eq!(&recognized(&before), &expected);

        let (mut state, cut) = (before.clone(), cut.index(end as usize) as i32);
        let ids = state.truncate_to(cut.into());
        state.restore(&ids, &across_leaders(&[cut]));
        state.extend_history(&before);
        expected.retain(|it| *it < cut - 5);
        expected.extend((cut - 5).max(0)..cut);
        prop_assert_eq!(recognized(&state), expected);
    }
}

#[test]
fn earlier_batches_are_limited_by_count_time_and_producer_epoch() {
    let mut state = across_leaders(&[10; 8]);
    let mut bumped = state.clone();
    bumped.apply(&batch(1, 0, 1), 80, 0, 0);
    assert!(matches!(
        bumped.check_sequence(&batch(1, 69, 1)),
        SequenceVerdict::Refused(_)
    ));
    for (minutes, count) in [(0, 25), (14, 25), (15, 5)] {
        let now = Monotonic(0) + Duration::from_mins(minutes);
        state.expire(now, 0, Duration::from_hours(24));
        assert_eq!(recognized(&state).len(), count);
    }
}

#[test]
fn a_sequence_that_has_wrapped_around_is_no_retry_of_an_earlier_batch() {
    let mut state = across_leaders(&[5, 10]);
    state.apply(&batch(0, 15, i32::MAX - 14), 15, 0, 5);
    assert_eq!(state.check_sequence(&batch(0, 0, 1)), SequenceVerdict::New);
    assert!(matches!(
        state.check_sequence(&batch(0, 1, 1)),
        SequenceVerdict::Refused(_)
    ));
}

#[test]
fn only_a_snapshot_with_history_recognizes_retries_of_the_last_five_batches() {
    let batch = |base_sequence| ProducerBatch {
        producer_id: 7,
        producer_epoch: 0,
        base_sequence,
        last_offset_delta: 0,
        is_transactional: false,
    };
    let mut state = ProducerState::default();
    (0..7).for_each(|it| state.apply(&batch(it), it.into(), it.into(), 0));
    for (bytes, expected) in [
        (state.encode_snapshot(), 6..7),
        (state.encode_snapshot_with_history(), 2..7),
    ] {
        let read = ProducerState::decode_snapshot(&bytes).unwrap();
        let known = (0..7).filter(|&it| {
            matches!(
                read.check_sequence(&batch(it)),
                SequenceVerdict::Duplicate(_)
            )
        });
        assert!(known.eq(expected));
    }
}

#[test]
fn eviction_spares_recent_producers_and_open_transactions() {
    let (mut state, idle_time) = (ProducerState::default(), Duration::from_mins(15));
    for (producer_id, is_transactional) in [(5, true), (6, false), (7, false)] {
        let first = ProducerBatch {
            producer_id,
            is_transactional,
            ..batch(0, 0, 1)
        };
        state.apply(&first, producer_id, Timestamp::MAX, 0);
    }
    let first_check = Monotonic(0) + idle_time;
    assert_eq!(state.evict_idle(first_check, idle_time), 0);
    state.apply(&batch(0, 1, 1), 8, 0, 0);
    assert_eq!(state.evict_idle(first_check + idle_time, idle_time), 1);
    assert_eq!(
        Vec::from_iter(state.iter().map(|it| it.producer_id)),
        [5, 7]
    );
}

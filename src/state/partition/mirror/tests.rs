use ringlog_protocol::batch::{BatchBuilder, BatchOptions, gap_batch};

use super::*;

const TRUNCATED: CopyFault = CopyFault::Stop(MirrorStop::Truncated);

/// One record for each byte of `values`, at time 1,000.
fn batch(base_offset: Offset, values: &str) -> Vec<u8> {
    let mut builder = BatchBuilder::new(BatchOptions::default(), 256);
    for value in values.bytes() {
        builder.append(1000, Some(b"key"), Some(&[value]), &[]);
    }
    let mut bytes = builder.close().to_vec();
    bytes[..8].copy_from_slice(&base_offset.to_be_bytes());
    bytes
}

fn header(bytes: &[u8]) -> BatchHeader {
    BatchHeader::parse(bytes).unwrap()
}

fn response(records: &[u8], high_watermark: Offset) -> SourceFetch<'_> {
    SourceFetch {
        records,
        high_watermark,
        log_start_offset: 0,
        diverging_end: None,
    }
}

fn new_leader_at_10() -> MirrorCursor {
    MirrorCursor::new(10, Some(header(&batch(8, "ab"))), 500, 2000)
}

#[test]
fn a_new_leader_continues_only_after_the_same_last_batch() {
    let (same, next) = (batch(8, "ab"), batch(10, "c"));
    let records = [&same[..], &next, &next[..30]].concat();
    let mut cursor = new_leader_at_10();
    assert_eq!(cursor.position(), (9, -1));
    assert_eq!(
        cursor.fetched(response(&[], 12), None),
        Ok(CopyStep::FetchAgain)
    );
    assert_eq!(cursor.start_to_follow(), None);
    let expected = CopyStep::Append(same.len()..same.len() + next.len(), header(&next));
    assert_eq!(cursor.fetched(response(&records, 12), None), Ok(expected));
    for other in [batch(8, "xy"), batch(9, "b"), batch(8, "abc")] {
        assert_eq!(
            new_leader_at_10().fetched(response(&other, 12), None),
            Err(TRUNCATED)
        );
    }
}

#[test]
fn a_compacted_last_batch_is_accepted_unless_the_source_was_shorter() {
    for records in [batch(11, "c"), gap_batch(8..10, 0).to_vec()] {
        assert!(
            new_leader_at_10()
                .fetched(response(&records, 12), None)
                .is_ok()
        );
        let mut cursor = new_leader_at_10();
        assert_eq!(
            cursor.out_of_range(0, Monotonic(0)),
            Err(CopyFault::Shorter)
        );
        assert_eq!(cursor.fetched(response(&records, 12), None), Err(TRUNCATED));
    }
}

#[test]
fn a_shorter_source_stops_the_copy_only_if_it_stays_shorter() {
    let (mut cursor, later) = (new_leader_at_10(), Monotonic(0) + SHORTER_TIME_MAX);
    assert_eq!(
        cursor.out_of_range(0, Monotonic(0)),
        Err(CopyFault::Shorter)
    );
    assert!(cursor.fetched(response(&batch(8, "ab"), 10), None).is_ok());
    assert_eq!(cursor.out_of_range(0, later), Err(CopyFault::Shorter));
    assert_eq!(
        cursor.out_of_range(0, later + SHORTER_TIME_MAX),
        Err(TRUNCATED)
    );
    let diverged = SourceFetch {
        diverging_end: Some(9),
        ..response(&[], 20)
    };
    assert_eq!(new_leader_at_10().fetched(diverged, None), Err(TRUNCATED));
}

#[test]
fn only_a_new_copy_skips_expired_records() {
    let expired = Err(MirrorStop::RecordsExpired.into());
    assert_eq!(new_leader_at_10().out_of_range(11, Monotonic(0)), expired);
    let mut cursor = new_leader_at_10();
    assert_eq!(cursor.out_of_range(10, Monotonic(0)), Ok(()));
    assert_eq!(cursor.position().0, 10);
    let mut cursor = MirrorCursor::new(0, None, 0, 0);
    assert_eq!(cursor.out_of_range(11, Monotonic(0)), Ok(()));
    assert_eq!(
        cursor.fetched(response(&[], 11), None),
        Ok(CopyStep::SkipTo(11))
    );
    assert_eq!(cursor.start_to_follow(), None);
}

#[test]
fn a_gap_stops_a_copy_that_is_older_than_the_tombstones() {
    let is_stopped = |next, confirmed_at, expired_before, accepted_at| {
        let mut cursor = new_leader_at_10();
        cursor.fetched(response(&batch(8, "ab"), 10), None).unwrap();
        cursor.confirmed(confirmed_at);
        let gaps = GapPolicy {
            expired_before,
            accepted_at,
        };
        let step = cursor.fetched(response(&batch(next, "c"), 20), Some(gaps));
        step == Err(MirrorStop::TombstonesExpired.into())
    };
    assert!(is_stopped(11, 3000, 4000, 0));
    assert!(is_stopped(11, 3000, 4000, 2000));
    assert!(!is_stopped(10, 3000, 4000, 0));
    assert!(!is_stopped(11, 5000, 4000, 0));
    assert!(!is_stopped(11, 3000, 4000, 3500));
}

#[test]
fn an_old_message_format_stops_the_copy() {
    let mut old = batch(0, "a");
    old[16] = 1;
    let step = MirrorCursor::new(0, None, 0, 0).fetched(response(&old, 1), None);
    assert_eq!(step, Err(MirrorStop::OldFormat.into()));
}

#[test]
fn the_loss_of_one_record_is_told_from_a_lagging_high_watermark() {
    let probing = || {
        let mut cursor = new_leader_at_10();
        assert_eq!(
            cursor.fetched(response(&[], 9), None),
            Err(CopyFault::Shorter)
        );
        cursor.reconnected();
        assert_eq!(cursor.position().0, 10);
        cursor
    };
    let mut lost = probing();
    assert_eq!(lost.out_of_range(0, Monotonic(0)), Err(CopyFault::Shorter));
    assert_eq!(
        lost.out_of_range(0, Monotonic(0) + SHORTER_TIME_MAX),
        Err(TRUNCATED)
    );
    let mut lagged = probing();
    assert_eq!(
        lagged.fetched(response(&batch(10, "c"), 11), None),
        Ok(CopyStep::FetchAgain)
    );
    assert_eq!(lagged.position().0, 9);
}

#[test]
fn after_a_restore_only_an_identical_last_batch_continues_the_copy() {
    let unconfirmed = CopyFault::Stop(MirrorStop::Unconfirmed);
    let restored = || {
        let mut cursor = new_leader_at_10();
        cursor.set_needs_proof(true);
        cursor
    };
    for records in [batch(11, "c"), gap_batch(8..10, 0).to_vec(), batch(8, "xy")] {
        let mut cursor = restored();
        assert_eq!(
            cursor.fetched(response(&records, 12), None),
            Err(unconfirmed)
        );
        assert_eq!(cursor.start_to_follow(), None);
    }
    assert_eq!(restored().out_of_range(11, Monotonic(0)), Err(unconfirmed));
    let mut cursor = restored();
    assert!(cursor.fetched(response(&batch(8, "ab"), 12), None).is_ok());
    cursor.reconnected();
    assert!(cursor.fetched(response(&batch(11, "c"), 12), None).is_ok());
}

#[test]
fn a_skip_restarts_the_log_before_the_sources_first_batch() {
    let adjacent = batch(10, "abcdef");
    for (records, high_watermark, expected) in [
        (batch(15, "a"), 20, Ok(CopyStep::Restart(15))),
        (batch(13, "abc"), 20, Ok(CopyStep::Restart(13))),
        (batch(17, "a"), 20, Ok(CopyStep::Restart(15))),
        (Vec::new(), 15, Ok(CopyStep::Restart(15))),
        (Vec::new(), 20, Ok(CopyStep::FetchAgain)),
        (
            adjacent.clone(),
            20,
            Ok(CopyStep::Append(0..adjacent.len(), header(&adjacent))),
        ),
        (batch(9, "abcdefg"), 20, Err(TRUNCATED)),
    ] {
        let mut cursor = new_leader_at_10();
        cursor.skip_to_start(15);
        assert_eq!(cursor.position(), (15, -1));
        assert_eq!(
            cursor.fetched(response(&records, high_watermark), None),
            expected
        );
        assert!(!cursor.has_caught_up(10));
        cursor.reconnected();
        assert_eq!(cursor.position().0, 9);
    }
}

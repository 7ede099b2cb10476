use ringlog_storage::remote::SegmentId;

use super::*;

/// Segments of ten offsets and 100 bytes, all of leader epoch 1.
fn manifest(offsets: Range<Offset>) -> Manifest {
    let mut manifest = Manifest::empty(offsets.start);
    for base_offset in offsets.step_by(10) {
        let segment = RemoteSegment {
            id: SegmentId {
                base_offset,
                term: Term::default(),
                number: 0,
            },
            end_offset: base_offset + 10,
            size: 100,
            max_timestamp: 5,
            uploaded_at: 5,
            index_crc: 0,
            snapshot_size: 0,
        };
        manifest.push(segment, &log(0..0).epochs);
    }
    manifest
}

fn log(offsets: Range<Offset>) -> LogState {
    let mut log = LogState {
        log_start_offset: offsets.start,
        log_end_offset: offsets.end,
        ..LogState::default()
    };
    log.epochs.assign(1, 0);
    log
}

fn offsets(manifest: &Manifest) -> Range<Offset> {
    manifest.start_offset()..manifest.end_offset()
}

#[test]
fn total_retention_removes_remote_segments_before_local_ones() {
    for (stored, expired_end, local_start, expected) in [
        (0..30, None, 20, (false, None)),
        (0..30, Some(20), 30, (false, Some(20))),
        (0..30, Some(30), 20, (true, Some(30))),
        (10..10, None, 10, (true, None)),
        (10..10, None, 25, (true, Some(25))),
    ] {
        let manifest = manifest(stored.clone());
        let found = (
            may_expire_locally(&manifest, expired_end),
            next_start(&manifest, expired_end, local_start),
        );
        assert_eq!(found, expected, "{stored:?} {expired_end:?} {local_start}");
    }
}

#[test]
fn only_committed_records_that_are_stored_or_deleted_leave_the_disk() {
    for (case, stored, offsets, size_max, keeps_last_batch, expected) in [
        ("all stored", 0..30, 0..50, Some(0), false, Some(30)),
        ("within the limit", 0..30, 0..50, Some(300), false, None),
        ("above the limit", 0..30, 0..50, Some(250), false, Some(10)),
        ("uncommitted", 0..30, 0..29, Some(0), false, Some(20)),
        ("to the end", 0..30, 0..30, Some(0), false, Some(30)),
        ("mirrored", 0..30, 0..30, Some(0), true, Some(20)),
        ("paused", 0..30, 0..50, None, false, None),
        ("deleted", 10..30, 0..50, None, false, Some(10)),
        ("deleted ahead", 40..40, 0..30, Some(0), false, None),
        ("released", 0..30, 30..50, Some(0), false, None),
    ] {
        let log = LocalLog {
            offsets,
            uncopied_size: 50,
            keeps_last_batch,
        };
        let limits = size_max.map(|size| Limits {
            age: None,
            size: Some(size),
        });
        let found = next_local_start(&manifest(stored), &log, limits, Some(0));
        assert_eq!(found, expected, "{case}");
    }
}

#[test]
fn a_log_that_does_not_continue_the_store_needs_consent_or_a_hold() {
    // Agreed, skips records, needs quarantine.
    for (local, is_foreign, kept, expected) in [
        (10..40, false, 0..30, [true, false, false]),
        (10..25, false, 0..20, [false, false, true]),
        (0..0, false, 0..0, [false, false, true]),
        (5..5, false, 5..5, [false, true, true]),
        (35..40, false, 0..30, [true, true, false]),
        (20..40, true, 0..20, [false, false, true]),
    ] {
        let it = Inheritance::new(manifest(0..30), is_foreign, false, &log(local.clone()));
        let found = [
            it.is_agreed(false, false),
            it.skips_records(false, local.start),
            it.needs_quarantine(false),
        ];
        assert_eq!((offsets(&it.kept), found), (kept, expected), "{local:?}");
    }
}

#[test]
fn switching_tiering_off_gives_up_the_history_but_ends_no_dispute() {
    for (is_purging, was_disabled, kept, is_off) in [
        (false, false, 0..30, false),
        (false, true, 20..30, true),
        (true, false, 20..20, true),
    ] {
        let mut it = Inheritance::new(manifest(0..30), false, was_disabled, &log(20..40));
        assert!(it.is_agreed(false, is_purging));
        assert_eq!(it.is_agreed(true, is_purging), !is_off);
        assert_eq!(it.skips_records(is_purging, 20), is_off);
        it.apply_switch(is_purging, &log(20..40));
        assert_eq!(offsets(&it.kept), kept);
        assert!(!it.needs_quarantine(is_purging));
    }
}

#[test]
fn a_hold_protects_local_records_from_the_stored_start() {
    for (stored, is_held, expected) in [
        (20..30, false, Trust::Full),
        (10..30, true, Trust::Full),
        (20..30, true, Trust::IfMarked),
        (20..20, true, Trust::None),
    ] {
        let mut expired = manifest(0..stored.end);
        expired.raise_start(stored.start, &log(0..40).epochs);
        let mut it = Inheritance::new(expired, false, false, &log(10..40));
        assert_eq!(it.trust_in_start(is_held, 10), expected, "{stored:?}");
        it.start_again(10);
        assert!(it.is_redundant && it.needs_quarantine(false));
        assert_eq!(offsets(&it.kept), 10..10);
    }
}

#[test]
fn a_restore_or_a_deletion_fences_a_leader_for_good() {
    let term = |generation, leader_epoch, claim| Term {
        generation,
        leader_epoch,
        claim,
    };
    for (latest, expected) in [
        (term(1, 5, 9), Rival::None),
        (term(0, LeaderEpoch::MAX, 0), Rival::None),
        (term(1, 6, 0), Rival::LaterEpoch),
        (term(1, LeaderEpoch::MAX, 0), Rival::Final),
        (term(2, 0, 0), Rival::Final),
    ] {
        assert_eq!(rival(term(1, 5, 0), latest), expected, "{latest:?}");
    }
}

#[test]
fn a_stray_segment_counts_unless_it_is_listed_or_deleted() {
    let stray = manifest(0..30);
    for (current, gap, expected) in [
        (0..30, 0..0, vec![]),
        (10..20, 0..0, vec![30]),
        (10..30, 0..10, vec![10]),
        (15..35, 0..0, vec![20, 30]),
    ] {
        let current = manifest(current);
        let found = unlisted(&stray, &current, |it| gap.contains(&it));
        assert_eq!(Vec::from_iter(found.map(|it| it.end_offset)), expected);
    }
}

#[test]
fn the_store_must_have_the_segment_that_the_mark_names() {
    let stored = manifest(0..20);
    assert_eq!(mark_of(&stored.segments()[1]), "20 100 5\n");
    for (end, mark, is_short) in [
        (20, "20 100 5\n", false),
        (20, "", false),
        (20, "10 999 5\n", false),
        (20, "20 999 5\n", true),
        (21, "", true),
    ] {
        let found = shortfall(&stored, end, mark.as_bytes());
        assert_eq!(found.is_some(), is_short, "{end} {mark}");
    }
}

#[test]
fn a_leader_waits_for_a_store_that_lacks_what_its_log_expects() {
    use Origin::{Claimed, Elsewhere, Unclaimed};
    for (case, is_marked, restored_end, stored_end, origin, expected) in [
        ("new to tiering", false, None, None, Elsewhere, None),
        ("wrong store", true, None, None, Elsewhere, Some(30)),
        ("complete", true, None, Some(30), Claimed, None),
        ("behind", true, None, Some(20), Claimed, Some(30)),
        ("partly copied", true, None, Some(30), Unclaimed, Some(30)),
        ("lost mark", false, None, Some(20), Claimed, Some(30)),
        ("was off", false, None, Some(20), Claimed, None),
        ("nothing uploaded", false, None, Some(0), Claimed, None),
        ("restored", false, Some(20), None, Elsewhere, Some(20)),
        ("borrowed", false, Some(30), Some(30), Elsewhere, None),
        ("own lost", true, Some(30), Some(30), Elsewhere, Some(30)),
    ] {
        let expectation = Expectation {
            mark: is_marked.then_some(&[]),
            local_start: 30,
            restored_end,
            may_have_been_off: case == "was off",
        };
        let stored = stored_end.map(|end| manifest(0..end));
        let found = expectation.fault(stored.as_ref(), origin);
        assert_eq!(found.map(|it| it.0), expected, "{case}");
    }
}

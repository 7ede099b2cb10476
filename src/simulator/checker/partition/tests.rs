//! Each invariant, kept and broken.

use super::*;

fn record(number: u64) -> Record {
    Record {
        producer: 3,
        number,
        regular_size: 0,
        imitation: None,
    }
}

/// Records 0 to 4 at offsets 10 to 14, acknowledged with the given durability.
fn filled(survives: Survives) -> PartitionChecker {
    let mut partition = PartitionChecker::default();
    for number in 0..5 {
        see(&mut partition, 10 + number as Offset, number, survives).unwrap();
    }
    partition
}

fn see(
    partition: &mut PartitionChecker,
    offset: Offset,
    number: u64,
    survives: Survives,
) -> Result<(), Violation> {
    partition.observe(
        offset,
        record(number),
        Guarantee::OnceInOrder,
        survives,
        true,
    )
}

#[track_caller]
fn red(result: Result<(), Violation>, part: &str) {
    let fault = result.expect_err("a broken invariant is found");
    assert!(fault.text.contains(part), "{fault}");
}

#[test]
fn an_offset_keeps_its_value() {
    let mut partition = filled(Survives::Kill);
    see(&mut partition, 12, 2, Survives::Kill).unwrap();
    red(see(&mut partition, 12, 7, Survives::Kill), "changed from");
}

#[test]
fn nothing_is_there_twice_and_order_is_kept() {
    let mut partition = filled(Survives::Kill);
    red(see(&mut partition, 20, 2, Survives::Kill), "is duplicated");
    see(&mut partition, 30, 9, Survives::Kill).unwrap();
    red(see(&mut partition, 31, 8, Survives::Kill), "out of order");
    red(see(&mut partition, 9, 6, Survives::Kill), "out of order");
    see(&mut partition, 29, 8, Survives::Kill).unwrap();
    let mut any = filled(Survives::Kill);
    for offset in [20, 18] {
        any.observe(offset, record(2), Guarantee::Any, Survives::Kill, true)
            .unwrap();
    }
    let mut once = PartitionChecker::default();
    let mut see_once = |offset, number| {
        once.observe(
            offset,
            record(number),
            Guarantee::AtMostOnce,
            Survives::Kill,
            true,
        )
    };
    see_once(3, 2).unwrap();
    see_once(4, 1).unwrap();
    red(see_once(5, 1), "is duplicated");
}

#[test]
fn the_high_watermark_does_not_go_back() {
    let mut partition = filled(Survives::Kill);
    assert_eq!(partition.end_floor(), 15);
    red(
        partition.observe_end(14, 15, Survives::Kill),
        "high watermark",
    );
    partition.observe_end(20, 15, Survives::Kill).unwrap();
    assert_eq!(partition.end_floor(), 20);
    partition.power_cut();
    assert_eq!(partition.end_floor(), 0);
    let mut partition = filled(Survives::PowerCut);
    partition.observe_end(20, 15, Survives::PowerCut).unwrap();
    partition.power_cut();
    assert_eq!(partition.end_floor(), 20);
}

#[test]
fn what_is_not_visible_is_no_floor() {
    let mut partition = PartitionChecker::default();
    partition
        .observe(7, record(0), Guarantee::OnceInOrder, Survives::Kill, false)
        .unwrap();
    assert_eq!(partition.end_floor(), 0);
    red(partition.check_end(7), "is lost");
}

#[test]
fn what_must_survive_a_power_cut_does() {
    let mut partition = filled(Survives::PowerCut);
    partition.power_cut();
    red(see(&mut partition, 12, 7, Survives::Kill), "changed from");
    red(partition.check_end(14), "is lost");
    partition.check_end(15).unwrap();
}

#[test]
fn a_power_cut_may_take_the_rest_from_one_place_on() {
    let mut partition = filled(Survives::Kill);
    // All records before a surviving fact survive too.
    see(&mut partition, 11, 1, Survives::PowerCut).unwrap();
    partition.power_cut();
    assert_eq!(partition.doubtful_count(), 3);
    partition.check_end(12).unwrap();
    red(partition.check_end(11), "is lost");
    // Seen again: it is there, and certain.
    see(&mut partition, 12, 2, Survives::Kill).unwrap();
    assert_eq!(partition.doubtful_count(), 2);
    red(see(&mut partition, 12, 7, Survives::Kill), "changed from");
    // Another record at its offset: it and the later ones are lost, and may reappear elsewhere.
    see(&mut partition, 13, 5, Survives::Kill).unwrap();
    assert_eq!(partition.doubtful_count(), 0);
    see(&mut partition, 15, 6, Survives::Kill).unwrap();
}

#[test]
fn what_was_written_after_a_cut_says_nothing_of_what_was_before() {
    let mut partition = filled(Survives::Kill);
    partition.power_cut();
    // The log was truncated at 11. Offsets 11 to 13 were written again, and no client has seen
    // them.
    see(&mut partition, 14, 8, Survives::Kill).unwrap();
    partition.power_cut();
    see(&mut partition, 14, 8, Survives::Kill).unwrap();
    see(&mut partition, 12, 6, Survives::Kill).unwrap();
    see(&mut partition, 13, 7, Survives::Kill).unwrap();
    partition.check_end(15).unwrap();
}

#[test]
fn a_lost_record_may_come_again_elsewhere() {
    let mut partition = filled(Survives::Kill);
    partition.power_cut();
    see(&mut partition, 11, 3, Survives::Kill).unwrap();
    see(&mut partition, 12, 4, Survives::Kill).unwrap();
    assert_eq!(partition.doubtful_count(), 1);
    red(see(&mut partition, 13, 4, Survives::Kill), "is duplicated");
}

#[test]
fn what_a_start_has_found_is_durable() {
    let mut partition = filled(Survives::Kill);
    partition.opened();
    partition.power_cut();
    assert_eq!(partition.doubtful_count(), 0);
    red(partition.check_end(12), "is lost");
}

#[test]
fn so_is_what_was_doubtful_at_one_start_and_seen_again_before_the_next() {
    let mut partition = filled(Survives::Kill);
    partition.power_cut();
    partition.opened();
    see(&mut partition, 11, 1, Survives::Kill).unwrap();
    partition.opened();
    partition.power_cut();
    red(partition.check_end(11), "is lost");
    assert_eq!(partition.check_end(12), Ok(()));
}

fn known_start(start: Offset) -> KnownBounds {
    KnownBounds {
        start,
        ..KnownBounds::default()
    }
}

#[test]
fn deleted_records_stay_away_and_others_do_not_go() {
    let mut log = PartitionChecker::default();
    assert!(!log.may_be_deleted());
    assert_eq!(log.observe_start(0, known_start(0)), Ok(()));
    assert!(
        log.observe_start(1, known_start(0)).is_err(),
        "nobody has asked for that"
    );
    log.deleting(5);
    // Not acknowledged yet, so the old start, the new one and anything between are possible.
    for start in [0, 3, 5] {
        assert_eq!(log.observe_start(start, known_start(0)), Ok(()));
    }
    assert!(
        log.deleted(5, 4, known_start(0)).is_err(),
        "it was acknowledged, and not done"
    );
    assert!(
        log.observe_start(3, log.known_bounds()).is_err(),
        "it was 5"
    );
    assert_eq!(log.deleted(5, 5, known_start(0)), Ok(()));
    log.power_cut();
    assert!(
        log.observe_start(4, log.known_bounds()).is_err(),
        "they are back"
    );
    assert!(
        log.observe_start(6, log.known_bounds()).is_err(),
        "too much is gone"
    );
    // A smaller one changes nothing.
    log.deleting(2);
    assert_eq!(log.deleted(2, 5, known_start(5)), Ok(()));
    assert_eq!(log.known_bounds().start, 5);
    // Retention continues, and a reader sees that before the response to a deletion arrives.
    log.deleting(9);
    assert_eq!(log.observe_start(9, known_start(5)), Ok(()));
    assert_eq!(log.deleted(2, 7, known_start(5)), Ok(()));
    assert!(log.deleted(2, 7, known_start(9)).is_err(), "it was 9");
    // The same can happen during the final read, which began at the older start.
    assert_eq!(log.observe_all(7..20, known_start(5)), Ok(()));
    assert!(
        log.observe_all(7..20, known_start(9)).is_err(),
        "it was 9 before"
    );
}

/// Seed 861985 of 2,000 steps.
#[test]
fn a_response_from_before_damage_does_not_say_where_the_log_starts_now() {
    let mut log = PartitionChecker::default();
    log.deleting(5);
    assert_eq!(log.deleted(5, 5, known_start(0)), Ok(()));
    let asked = log.known_bounds();
    log.corrupted(Corruption::of_checkpoint());
    assert_eq!(log.observe_start(5, asked), Ok(()));
    assert_eq!(log.observe_start(3, log.known_bounds()), Ok(()));
    // A later request does.
    assert_eq!(log.observe_start(5, log.known_bounds()), Ok(()));
    assert!(
        log.observe_start(3, log.known_bounds()).is_err(),
        "it was 5"
    );
}

/// Seed 919508 of 365 steps.
#[test]
fn nor_does_a_response_from_between_two_damages() {
    let mut log = PartitionChecker::default();
    log.deleting(48);
    log.corrupted(Corruption::of_checkpoint());
    let asked = log.known_bounds();
    log.corrupted(Corruption::of_checkpoint());
    assert!(log.observe_start(49, asked).is_err(), "too much is gone");
    assert_eq!(log.observe_start(48, asked), Ok(()));
    assert_eq!(log.observe_start(34, log.known_bounds()), Ok(()));
    let asked = log.known_bounds();
    assert!(log.observe_start(33, asked).is_err(), "it was 34");
}

#[test]
fn what_is_appended_behind_a_cut_may_be_found_only_through_the_damage_of_its_segment() {
    let mut partition = filled(Survives::PowerCut);
    let corruption = Corruption {
        unreadable: 10..12,
        silent_from: Offset::MAX,
        is_newest: false,
    };
    partition.corrupted(corruption);
    assert!(!partition.judge_corruption(None));
    assert_eq!(partition.readable_after(11), Some(12));
    assert_eq!(partition.readable_after(12), None);
    assert!(partition.judge_corruption(Some(11)));
    assert_eq!(partition.readable_after(12), Some(Offset::MAX));
}

#[test]
fn a_deleted_partition_stays_a_corrupt_one() {
    let mut partition = filled(Survives::PowerCut);
    partition.corrupted(Corruption {
        unreadable: 10..12,
        silent_from: Offset::MAX,
        is_newest: false,
    });
    partition.forget_facts();
    assert!(partition.is_corrupt());
    assert_eq!(partition.check_end(0), Ok(()));
}

#[test]
fn zeros_at_the_end_of_a_segment_show_nothing_once_the_one_behind_it_is_all_zeros() {
    // The segments begin at offsets 10 and 13.
    for (lost_from, may_end_at) in [(13, 12), (14, 14)] {
        let mut partition = filled(Survives::Kill);
        partition.corrupted(Corruption {
            unreadable: 11..13,
            silent_from: 12,
            is_newest: false,
        });
        partition.corrupted(Corruption {
            unreadable: lost_from..Offset::MAX,
            silent_from: lost_from,
            is_newest: true,
        });
        assert!(partition.judge_corruption(None));
        assert!(partition.check_end(may_end_at).is_ok());
        assert!(partition.check_end(may_end_at - 1).is_err());
    }
}

#[test]
fn what_was_stored_again_behind_damage_is_worth_what_was_said_of_that() {
    let mut partition = filled(Survives::PowerCut);
    partition.corrupted(Corruption {
        unreadable: 12..Offset::MAX,
        silent_from: 12,
        is_newest: true,
    });
    assert!(partition.judge_corruption(None));
    see(&mut partition, 12, 2, Survives::Kill).unwrap();
    partition.power_cut();
    see(&mut partition, 12, 9, Survives::Kill).unwrap();
    red(see(&mut partition, 11, 8, Survives::Kill), "changed from");
}

/// Offsets 13 and 14 are zeros, and a broker that knows of them by its checkpoint has served.
fn with_a_lost_end_below_the_recovery_point() -> PartitionChecker {
    let mut partition = filled(Survives::PowerCut);
    partition.corrupted(Corruption {
        unreadable: 13..Offset::MAX,
        silent_from: 13,
        is_newest: true,
    });
    partition.judge_corruption(None);
    partition.observe_end(15, 13, Survives::PowerCut).unwrap();
    partition
}

/// Seed 877472.
#[test]
fn a_lost_end_that_only_a_checkpoint_knew_of_goes_with_it() {
    let mut partition = with_a_lost_end_below_the_recovery_point();
    partition.corrupted(Corruption::of_checkpoint());
    partition.judge_corruption(None);
    assert_eq!(partition.end_floor(), 13);
    red(partition.check_end(12), "was not reported");
}

#[test]
fn what_was_appended_behind_a_lost_end_does_not_go_with_a_checkpoint() {
    let mut partition = with_a_lost_end_below_the_recovery_point();
    see(&mut partition, 15, 5, Survives::PowerCut).unwrap();
    partition.corrupted(Corruption::of_checkpoint());
    partition.judge_corruption(None);
    red(partition.check_end(13), "was not reported");
}

//! The decision, for every combination of voters and for sequences of jumps.

use std::time::Duration;

use ringlog_controller::quorum::VoterClocks;
use ringlog_protocol::types::{ClockReading, Monotonic};

use super::file::{decode, encode};
use super::rules::{ClockCheck, ClockSettings, SavedClock, SavedPause, Verdict};

const HOUR_MS: i64 = 3_600_000;
const DAY_MS: i64 = 24 * HOUR_MS;
const YEAR_MS: i64 = 365 * DAY_MS;
const PAUSE: Duration = Duration::from_hours(24);
const SETTINGS: ClockSettings = ClockSettings {
    is_enabled: true,
    jump_pause: PAUSE,
};

const RIGHT: Option<i64> = Some(0);
const WRONG: Option<i64> = Some(YEAR_MS);
const UNKNOWN: Option<i64> = None;

/// Reads a clock that is `error_ms` ahead, `hours` after startup.
fn reading(hours: u32, error_ms: i64) -> ClockReading {
    ClockReading {
        wall: (50 * YEAR_MS + i64::from(hours) * HOUR_MS).saturating_add(error_ms),
        at: Monotonic(0) + Duration::from_hours(hours.into()),
    }
}

/// `others` has the errors of the other voters' clocks.
fn check(is_voter: bool, others: &[Option<i64>]) -> ClockCheck {
    let mut check = ClockCheck::default();
    check.settings = Some(SETTINGS);
    let others = others.iter().map(|it| Some(reading(0, (*it)?)));
    check.voters = VoterClocks {
        others: others.collect(),
        is_voter,
        is_complete: true,
    };
    check
}

fn jumped(lead_ms: i64, hours_left: u64) -> Verdict {
    let left = Duration::from_hours(hours_left);
    Verdict::Jumped { lead_ms, left }
}

#[test]
fn a_clock_that_is_a_year_ahead_is_judged_by_most_voters() {
    let (trusted, jump) = (Verdict::Trusted, jumped(YEAR_MS, 24));
    let ahead = Verdict::Ahead { lead_ms: YEAR_MS };
    for (is_voter, others, if_wrong_at_startup, if_jumped) in [
        (false, &[][..], trusted, jump),
        (true, &[], trusted, jump),
        (true, &[RIGHT], trusted, jump),
        (true, &[WRONG], trusted, trusted),
        (true, &[RIGHT, RIGHT], ahead, ahead),
        (true, &[RIGHT, Some(-YEAR_MS)], ahead, ahead),
        (true, &[RIGHT, WRONG], trusted, trusted),
        (true, &[RIGHT, UNKNOWN], trusted, jump),
        (true, &[UNKNOWN, UNKNOWN], trusted, jump),
        (true, &[RIGHT, RIGHT, RIGHT, UNKNOWN], ahead, ahead),
        (true, &[RIGHT, RIGHT, WRONG, UNKNOWN], trusted, jump),
        (false, &[RIGHT], ahead, ahead),
        (false, &[WRONG], trusted, trusted),
        (false, &[RIGHT, RIGHT, WRONG], ahead, ahead),
        (false, &[RIGHT, WRONG, WRONG], trusted, trusted),
        (false, &[RIGHT, UNKNOWN, UNKNOWN], trusted, jump),
    ] {
        let case = format!("{is_voter} {others:?}");
        let verdict = check(is_voter, others).decide(reading(0, YEAR_MS));
        assert_eq!(verdict, if_wrong_at_startup, "{case}");
        let mut running = check(is_voter, others);
        assert_eq!(running.decide(reading(0, 0)), trusted, "{case}");
        assert_eq!(running.decide(reading(1, YEAR_MS)), if_jumped, "{case}");
    }
}

#[test]
fn a_clock_may_be_behind_or_one_hour_ahead_of_the_voters() {
    let mut check = check(true, &[RIGHT, RIGHT]);
    for error_ms in [-YEAR_MS, i64::MIN, HOUR_MS] {
        assert_eq!(check.decide(reading(5, error_ms)), Verdict::Trusted);
    }
    let lead_ms = HOUR_MS + 1;
    assert_eq!(
        check.decide(reading(5, lead_ms)),
        Verdict::Ahead { lead_ms }
    );
    assert_eq!(
        check.decide(reading(500, lead_ms)),
        Verdict::Ahead { lead_ms }
    );
    assert_ne!(check.decide(reading(500, i64::MAX)), Verdict::Trusted);
}

#[test]
fn startup_waits_for_the_voters_only_while_they_could_object() {
    for (others, expected) in [
        ([UNKNOWN, UNKNOWN], Verdict::Unchecked),
        ([Some(-YEAR_MS), UNKNOWN], Verdict::Unchecked),
        ([RIGHT, UNKNOWN], Verdict::Trusted),
    ] {
        let mut check = check(true, &others);
        check.voters.is_complete = false;
        assert_eq!(check.decide(reading(0, 0)), expected, "{others:?}");
    }
}

#[test]
fn a_single_node_pauses_after_each_forward_jump() {
    let mut check = check(false, &[]);
    let step_ms = HOUR_MS * 3 / 4;
    for (hours, error_ms, expected) in [
        (0, 0, Verdict::Trusted),
        // A correction ends the pause.
        (1, YEAR_MS, jumped(YEAR_MS, 24)),
        (2, 0, Verdict::Trusted),
        // A second jump begins it again.
        (3, YEAR_MS, jumped(YEAR_MS, 24)),
        (13, YEAR_MS, jumped(YEAR_MS, 14)),
        (14, 2 * YEAR_MS, jumped(2 * YEAR_MS, 24)),
        (37, 2 * YEAR_MS, jumped(2 * YEAR_MS, 1)),
        (38, 2 * YEAR_MS, Verdict::Trusted),
        (39, 0, Verdict::Trusted),
        // Small steps add up, but only within a day.
        (40, step_ms, Verdict::Trusted),
        (41, 2 * step_ms, jumped(2 * step_ms, 24)),
        (70, step_ms, Verdict::Trusted),
        (71, 2 * step_ms, Verdict::Trusted),
    ] {
        assert_eq!(check.decide(reading(hours, error_ms)), expected, "{hours}");
    }
}

/// Starts a single node whose clock is `stop_ms` after the saved one. Returns its reading too.
fn restart(saved: SavedClock, stop_ms: i64) -> (ClockCheck, ClockReading) {
    let now = ClockReading {
        wall: saved.wall + stop_ms,
        at: Monotonic(0),
    };
    let mut check = ClockCheck::default();
    check.voters.is_complete = true;
    check.restore(saved, now);
    assert_eq!(check.decide(now), Verdict::Unchecked);
    check.settings = Some(SETTINGS);
    (check, now)
}

fn saved_after(check: &mut ClockCheck, readings: &[ClockReading]) -> SavedClock {
    for now in readings {
        check.decide(*now);
    }
    check.to_save(*readings.last().unwrap())
}

#[test]
fn only_an_implausibly_long_stop_starts_a_pause() {
    let saved = saved_after(&mut check(false, &[]), &[reading(0, 0)]);
    for (stop_ms, expected) in [
        (-YEAR_MS, Verdict::Trusted),
        (0, Verdict::Trusted),
        (3 * DAY_MS, Verdict::Trusted),
        (5 * DAY_MS, Verdict::Trusted),
        (6 * DAY_MS, jumped(DAY_MS, 24)),
    ] {
        let (mut check, now) = restart(saved, stop_ms);
        assert_eq!(check.decide(now), expected, "{stop_ms}");
    }
    // The stop has really lasted for a weekend.
    let (mut check, now) = restart(saved, YEAR_MS);
    assert_ne!(check.decide(now), Verdict::Trusted);
    assert_eq!(check.decide(reading(1, 3 * DAY_MS)), Verdict::Trusted);
}

#[test]
fn a_restart_continues_a_pause_unless_the_clock_was_corrected() {
    let readings = [reading(0, 0), reading(1, YEAR_MS), reading(11, YEAR_MS)];
    let saved = saved_after(&mut check(false, &[]), &readings);
    for (stop_ms, expected) in [
        (0, jumped(YEAR_MS, 14)),
        (3 * DAY_MS, jumped(YEAR_MS, 14)),
        (6 * DAY_MS, jumped(YEAR_MS + DAY_MS, 24)),
        (-DAY_MS, jumped(YEAR_MS - DAY_MS, 14)),
        (HOUR_MS - YEAR_MS, Verdict::Trusted),
    ] {
        let (mut check, now) = restart(saved, stop_ms);
        assert_eq!(check.decide(now), expected, "{stop_ms}");
    }
    let (mut check, now) = restart(saved, 3 * DAY_MS);
    let corrected = ClockReading {
        wall: now.wall - YEAR_MS,
        ..now
    };
    assert_eq!(saved_after(&mut check, &[now, corrected]).pause, None);
}

#[test]
fn a_long_stop_starts_no_pause_if_the_voters_confirm_the_clock() {
    let (mut check, now) = restart(SavedClock::UNKNOWN, YEAR_MS);
    check.voters = VoterClocks {
        others: vec![None, None],
        is_voter: true,
        is_complete: false,
    };
    assert_eq!(check.decide(now), Verdict::Unchecked);
    check.voters.others[0] = Some(now);
    assert_eq!(check.decide(now), Verdict::Trusted);
}

#[test]
fn a_node_that_was_ahead_of_the_voters_pauses_after_a_restart_without_them() {
    let readings = [reading(0, YEAR_MS), reading(500, YEAR_MS)];
    let saved = saved_after(&mut check(true, &[RIGHT, RIGHT]), &readings);
    let (mut check, now) = restart(saved, 0);
    assert_eq!(check.decide(now), jumped(YEAR_MS, 24));
}

#[test]
fn the_file_is_stable_and_any_change_is_detected() {
    let pause = SavedPause {
        lead_ms: 8 * DAY_MS,
        elapsed: Duration::from_secs(90),
    };
    for (pause, text) in [
        (None, "1767225600000\n2516647b\n"),
        (Some(pause), "1767225600000 691200000 90000\n74d94cae\n"),
    ] {
        let wall = 1_767_225_600_000;
        let saved = SavedClock { wall, pause };
        assert_eq!((&*encode(saved), decode(text)), (text, Some(saved)));
        for position in 0..text.len() {
            let mut changed = text.as_bytes().to_vec();
            changed[position] ^= 1;
            assert_eq!(decode(&String::from_utf8_lossy(&changed)), None);
            assert_eq!(decode(&text[..position]), None);
        }
    }
}

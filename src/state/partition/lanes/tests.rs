//! Drives lanes over logs whose batches have one offset and one byte each.

use super::*;

const WINDOW_SIZE: usize = 20;
const START: Monotonic = Monotonic(0);

fn accepted(count: usize) -> Lanes<usize> {
    let mut lanes = Lanes::new();
    lanes.grant(WINDOW_SIZE);
    for index in 0..count {
        let id = lanes.offer(index);
        lanes.accept(id, 0).unwrap();
    }
    lanes
}

/// Sends up to five batches of the next lane, and returns its index.
fn send(lanes: &mut Lanes<usize>, ends: &[Offset]) -> Option<usize> {
    let (permit, &index) = lanes.next_to_send()?;
    let size = permit
        .size_max
        .min(5)
        .min((ends[index] - permit.sent.from) as usize);
    let from = permit.sent.from + size as Offset;
    lanes.sent(
        START,
        permit.lane,
        PushedOffsets {
            from,
            ..permit.sent
        },
        size,
    );
    if from < ends[index] {
        lanes.mark(permit.lane);
    }
    Some(index)
}

fn store(lanes: &mut Lanes<usize>, id: LaneId, end: Offset) -> Result<(), LaneViolation> {
    lanes.stored(
        START,
        id,
        StoredOffsets {
            end,
            log_start_offset: 0,
        },
    )
}

#[test]
fn every_batch_is_sent_within_the_window() {
    for seed in 0..200 {
        let mut random = fastrand::Rng::with_seed(seed);
        let (mut lanes, mut ends) = (accepted(4), [0; 4]);
        let ids = lanes.ids();
        for step in 0..1500 {
            let index = random.usize(..4);
            let sent = lanes.get(ids[index]).unwrap().sent.unwrap().from;
            match random.u8(..3) {
                0 if step < 100 => {
                    ends[index] += random.i64(1..15);
                    lanes.mark(ids[index]);
                }
                1 => store(&mut lanes, ids[index], sent).unwrap(),
                _ => _ = send(&mut lanes, &ends),
            }
            lanes.check_invariants();
            assert!(lanes.unstored_size <= WINDOW_SIZE);
        }
        let sent = ids
            .iter()
            .map(|id| lanes.get(*id).unwrap().sent.unwrap().from);
        assert_eq!(Vec::from_iter(sent), ends, "seed {seed}");
    }
}

#[test]
fn lanes_take_turns_and_stalled_ones_make_room() {
    let mut lanes = accepted(3);
    let ids = lanes.ids();
    let order: Vec<_> = std::iter::from_fn(|| send(&mut lanes, &[99, 99, 0])).collect();
    assert_eq!(order, [0, 1, 2, 0, 1]);
    lanes.mark(ids[2]);
    assert!(!lanes.can_send() && lanes.stalled(START).is_empty());
    assert_eq!(lanes.stalled(START + STALL_TIME_MAX), ids[..2]);
    lanes.close(ids[0]);
    assert_eq!(
        send(&mut lanes, &[99, 99, 1]),
        Some(2),
        "lane 1 has used its half"
    );
}

#[test]
fn a_follower_cannot_acknowledge_more_than_it_was_sent() {
    let mut lanes = accepted(0);
    let id = lanes.offer(0);
    assert_eq!(store(&mut lanes, id, 0), Err(LaneViolation::StoredUnsent));
    lanes.accept(id, 7).unwrap();
    assert_eq!(store(&mut lanes, id, 7), Ok(()));
    assert_eq!(store(&mut lanes, id, 8), Err(LaneViolation::StoredUnsent));
    assert_eq!(lanes.accept(id, 8), Err(LaneViolation::AcceptedTwice));
}

#[test]
fn heartbeats_refresh_idle_lanes_in_turn() {
    let mut lanes = accepted(3);
    for (id, from) in [(1, 0), (2, 0), (3, 5)] {
        lanes.sent(
            START,
            id,
            PushedOffsets {
                from,
                high_watermark: 0,
                log_start_offset: 0,
            },
            0,
        );
    }
    assert_eq!(
        [(); 3].map(|()| lanes.due_at_heartbeat(2)),
        [[1, 3], [2, 3], [1, 3]]
    );
}

#[test]
fn a_larger_window_resumes_a_lane_that_has_used_its_half() {
    let mut lanes = accepted(1);
    while send(&mut lanes, &[99]).is_some() {}
    lanes.grant(2 * WINDOW_SIZE);
    lanes.check_invariants();
    while send(&mut lanes, &[99]).is_some() {}
    assert_eq!(lanes.unstored_size(), WINDOW_SIZE);
}

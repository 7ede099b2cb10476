//! Consumer groups whose assignments are batched, and computed by the driver.

use ringlog_protocol::messages::TopicName;
use ringlog_protocol::types::{KafkaErrorCode, TopicId};

use super::harness::*;
use crate::coordinator::StateMachine;
use crate::coordinator::groups::GroupCall;
use crate::coordinator::groups::group::Membership;

const ALL: [i32; 4] = [0, 1, 2, 3];

fn names(names: impl IntoIterator<Item = impl ToString>) -> Option<Vec<TopicName>> {
    Some(
        names
            .into_iter()
            .map(|it| TopicName(text(&it.to_string())))
            .collect(),
    )
}

#[test]
fn joins_share_one_subscription_and_one_assignment_once_the_group_is_large() {
    let mut it = Harness::new(&["group.coordinator.memory.bytes=1048576"]);
    let mut epochs = Vec::new();
    for number in 0..20 {
        let join = beat(&number.to_string(), 0, &[]).with_subscribed_topic_names(names(0..1000));
        epochs.push(it.beat(join).unwrap().0);
    }
    assert_eq!(
        epochs[..8],
        [2, 3, 4, 5, 6, 7, 8, 9],
        "a small group waits for nothing"
    );
    assert_eq!(epochs[8..], [9; 12]);
    it.pass(999);
    assert!(it.due.is_empty());
    it.pass(1);
    assert_eq!(it.due.len(), 1);
    it.finish_assignments();
    assert_eq!(it.beat(beat("19", 9, &[])), Ok((21, None)));
    for _ in 0..2 {
        let Membership::Consumer(group) = &it.group().unwrap().membership else {
            panic!("not a consumer group");
        };
        let lists: Vec<_> = group
            .members
            .values()
            .map(|it| it.metadata.topics.as_ptr())
            .collect();
        assert_eq!(lists, [lists[0]; 20]);
        it.restart();
    }
}

#[test]
fn a_new_coordinator_repeats_an_unfinished_assignment() {
    let mut it = Harness::new(&[OFFLOADED]);
    assert_eq!(it.beat(beat("a", 0, &[])), Ok((1, Some(vec![]))));
    it.step_assignment();
    it.restart();
    it.coordinator.check_invariants();
    assert_eq!(it.beat(beat("a", 1, &[])), Ok((1, None)));
    it.finish_assignments();
    assert_eq!(it.beat(beat("a", 1, &[])), Ok((2, Some(ALL.to_vec()))));
}

#[test]
fn a_static_member_that_restarts_during_an_assignment_gets_its_result() {
    let mut it = Harness::new(&[OFFLOADED]);
    let of_i = |id, epoch| beat(id, epoch, &[]).with_instance_id(Some(text("i")));
    it.beat(of_i("a", 0)).unwrap();
    it.step_assignment();
    it.beat(of_i("a", -2)).unwrap();
    it.beat(of_i("b", 0)).unwrap();
    it.finish_assignments();
    assert_eq!(it.beat(of_i("b", 1)), Ok((2, Some(ALL.to_vec()))));
}

#[test]
fn a_recreated_group_ignores_its_predecessors_assignment() {
    let mut it = Harness::new(&[OFFLOADED]);
    it.beat(beat("a", 0, &[])).unwrap();
    it.beat(beat("b", 0, &[])).unwrap();
    it.step_assignment();
    it.pass(45_000);
    assert_eq!(it.call(GroupCall::Delete), Ok(()));
    it.beat(beat("a", 0, &[])).unwrap();
    it.finish_assignments();
    assert_eq!(it.beat(beat("a", 1, &[])), Ok((2, Some(ALL.to_vec()))));
}

#[test]
fn an_outdated_assignment_has_no_topic_that_the_member_has_left() {
    let leave_t = |epoch, owned: &[i32]| {
        beat("a", epoch, owned).with_subscribed_topic_names(names(["other"]))
    };
    let mut it = Harness::new(&[OFFLOADED]);
    it.beat(beat("a", 0, &[])).unwrap();
    it.step_assignment();
    it.beat(leave_t(1, &[])).unwrap();
    it.finish_assignments();
    assert_eq!(it.beat(beat("a", 1, &[])), Ok((2, None)));

    let mut it = Harness::new(&[OFFLOADED]);
    it.beat(beat("a", 0, &[])).unwrap();
    it.finish_assignments();
    it.beat(beat("a", 1, &[])).unwrap();
    assert_eq!(it.beat(leave_t(2, &ALL)), Ok((2, Some(vec![]))));
}

#[test]
fn a_classic_member_rejoins_only_when_the_assignment_is_ready() {
    let mut it = Harness::new(&[OFFLOADED]);
    let old = it.stable_classic();
    it.beat(beat("new", 0, &[])).unwrap();
    assert_eq!(it.heartbeat(&old, 1), Ok(()));
    it.finish_assignments();
    assert_eq!(
        it.heartbeat(&old, 1),
        Err(KafkaErrorCode::REBALANCE_IN_PROGRESS)
    );
}

#[test]
fn many_regular_expressions_are_matched_over_several_heartbeats() {
    let mut it = Harness::new(&[]);
    let join = |number: usize| {
        let regex = text(&format!("new|x{number}"));
        beat(&number.to_string(), 0, &[]).with_subscribed_topic_regex(Some(regex))
    };
    for number in 0..60 {
        it.beat(join(number)).unwrap();
    }
    for number in 2..200 {
        it.create_topic(&number.to_string(), TopicId([number; 16]), 1);
    }
    it.create_topic("new", TopicId([200; 16]), 1);
    let mut matched_counts = Vec::new();
    for _ in 0..3 {
        let before = it.log.len();
        it.beat(join(0)).unwrap();
        let records = it.log[before..].iter();
        matched_counts.push(records.filter(|record| record.key.contains(&b'|')).count());
    }
    assert_eq!(matched_counts, [41, 19, 0]);
}

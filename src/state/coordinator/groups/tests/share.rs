//! Share groups: membership, assignment, and the tasks that manage their state.

use std::collections::BTreeSet;

use fastrand::Rng;
use ringlog_protocol::messages::{
    GroupId, ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse, TopicName,
};
use ringlog_protocol::types::{KafkaErrorCode, TopicId, TopicIdPartition};

use super::harness::*;
use crate::coordinator::StateMachine;
use crate::coordinator::groups::group::Membership;
use crate::coordinator::groups::share::ShareGroup;
use crate::coordinator::groups::{GroupCall, GroupCoordinator, ShareFailures};
use crate::coordinator::share::ShareStateCall;

const U: TopicId = TopicId([2; 16]);

fn of_t(partition: i32) -> TopicIdPartition {
    TopicIdPartition {
        topic_id: T,
        partition,
    }
}

fn heartbeat(id: &str, epoch: i32, topics: &[&str]) -> GroupCall {
    let topics: Vec<_> = topics.iter().map(|name| TopicName(text(name))).collect();
    let request = ShareGroupHeartbeatRequest::default()
        .with_group_id(GroupId(text("g")))
        .with_member_id(text(id))
        .with_member_epoch(epoch);
    let topics = Some(topics).filter(|it| !it.is_empty());
    GroupCall::ShareHeartbeat(request.with_subscribed_topic_names(topics))
}

/// Sends a heartbeat, which subscribes to `t` if it joins. Returns the epoch and the assignment.
fn share(it: &mut Harness, id: &str, epoch: i32) -> Outcome<(i32, Option<Vec<i32>>)> {
    let topics: &[&str] = if epoch == 0 { &["t"] } else { &[] };
    let response: ShareGroupHeartbeatResponse = it.call(heartbeat(id, epoch, topics))?;
    let topics = response.assignment.map(|it| it.topic_partitions);
    let partitions = topics.map(|it| it.into_iter().flat_map(|it| it.partitions).collect());
    Ok((response.member_epoch, partitions))
}

fn calls(it: &Harness) -> Vec<(i32, ShareStateCall)> {
    let calls = it.task.iter().flat_map(|task| &task.calls);
    calls
        .map(|(of, call)| (of.partition, call.clone()))
        .collect()
}

fn initialize(state_epoch: i32, start_offset: i64) -> ShareStateCall {
    ShareStateCall::Initialize {
        state_epoch,
        start_offset,
    }
}

fn for_all(call: &ShareStateCall) -> Vec<(i32, ShareStateCall)> {
    (0..4).map(|partition| (partition, call.clone())).collect()
}

fn failing(partition: i32, error: KafkaErrorCode) -> ShareFailures {
    [(of_t(partition), error.into())].into()
}

/// Returns an empty group of epoch 3 whose partitions of `t` are initialized.
fn used_group() -> Harness {
    let mut it = Harness::new(&[]);
    share(&mut it, "a", 0).unwrap();
    it.finish_task(ShareFailures::new());
    share(&mut it, "a", -1).unwrap();
    it
}

#[test]
fn partitions_are_assigned_after_their_state_is_initialized() {
    let mut it = Harness::new(&[]);
    let interval = |it: &mut Harness, epoch| {
        let response: Outcome<ShareGroupHeartbeatResponse> = it.call(heartbeat("a", epoch, &[]));
        response.unwrap().heartbeat_interval_ms
    };
    assert_eq!(share(&mut it, "a", 0), Ok((2, Some(vec![]))));
    assert_eq!(
        (calls(&it), interval(&mut it, 2)),
        (for_all(&initialize(2, -1)), 250)
    );
    it.restart();
    assert_eq!(
        calls(&it),
        for_all(&initialize(2, -1)),
        "the next leader repeats the task"
    );
    it.finish_task(failing(2, KafkaErrorCode::COORDINATOR_NOT_AVAILABLE));
    assert_eq!(share(&mut it, "a", 2), Ok((3, Some(vec![0, 1, 3]))));
    assert_eq!((calls(&it), interval(&mut it, 3)), (vec![], 5000));
    it.pass(2100);
    assert_eq!(calls(&it), [(2, initialize(3, -1))]);
    it.finish_task(failing(2, KafkaErrorCode::FENCED_STATE_EPOCH));
    assert_eq!(share(&mut it, "a", 3), Ok((4, Some(vec![0, 1, 2, 3]))));
    assert_eq!(share(&mut it, "a", 4), Ok((4, None)));
    assert_eq!(it.state(), "share Stable");
}

#[test]
fn an_added_partition_starts_at_its_first_record_also_after_a_failover() {
    let mut it = used_group();
    share(&mut it, "a", 0).unwrap();
    it.change_metadata([new_partition(T, 4)]);
    assert_eq!(share(&mut it, "a", 4), Ok((4, None)));
    assert_eq!(calls(&it), [(4, initialize(4, 0))]);
    it.restart();
    assert_eq!(calls(&it), [(4, initialize(4, 0))]);
    it.finish_task(ShareFailures::new());
    assert_eq!(share(&mut it, "a", 4), Ok((5, Some(vec![0, 1, 2, 3, 4]))));
}

#[test]
fn an_empty_group_initializes_partitions_that_are_added_with_or_without_a_coordinator() {
    let mut it = used_group();
    it.change_metadata([new_partition(T, 4)]);
    assert_eq!(calls(&it), [(4, initialize(3, 0))]);
    it.finish_task(ShareFailures::new());
    let unseen = new_partition(T, 5);
    it.image.apply(&unseen, &mut Default::default()).unwrap();
    it.restart();
    assert_eq!(calls(&it), [(5, initialize(3, 0))]);
}

#[test]
fn a_failover_tells_unfinished_first_partitions_from_added_ones() {
    let mut it = Harness::new(&[]);
    share(&mut it, "a", 0).unwrap();
    it.change_metadata([new_partition(T, 4)]);
    it.finish_task(failing(3, KafkaErrorCode::COORDINATOR_NOT_AVAILABLE));
    it.restart();
    assert_eq!(calls(&it), [(3, initialize(2, -1)), (4, initialize(2, 0))]);
}

#[test]
fn resetting_one_partition_does_not_replay_the_others() {
    let mut it = Harness::new(&[]);
    it.send(GroupCall::AlterShareOffsets([(of_t(1), 7)].into()));
    it.finish_task(ShareFailures::new());
    it.restart();
    assert_eq!(calls(&it), []);
    share(&mut it, "a", 0).unwrap();
    assert_eq!(calls(&it), [0, 2, 3].map(|it| (it, initialize(3, -1))));
}

#[test]
fn a_topic_that_is_created_under_a_subscriber_starts_at_its_first_record() {
    for has_failover in [false, true] {
        let mut it = Harness::new(&[]);
        let joined: ShareGroupHeartbeatResponse = it.call(heartbeat("a", 0, &["u"])).unwrap();
        let mut epoch = joined.member_epoch;
        for topic_id in [U, TopicId([3; 16])] {
            it.create_topic("u", topic_id, 1);
            if has_failover {
                it.restart();
            }
            (epoch, _) = share(&mut it, "a", epoch).unwrap();
            assert_eq!(calls(&it), [(0, initialize(epoch, 0))]);
            it.finish_task(ShareFailures::new());
            it.delete_topic(topic_id);
            it.pass(1);
        }
    }
}

#[test]
fn a_large_assignment_is_computed_by_the_driver_after_the_interval() {
    let mut it = Harness::new(&[OFFLOADED]);
    assert_eq!(share(&mut it, "a", 0), Ok((1, Some(vec![]))));
    // The partitions become ready during the first job.
    it.step_assignment();
    it.finish_task(ShareFailures::new());
    it.finish_assignments();
    assert_eq!(share(&mut it, "a", 1), Ok((2, None)));
    it.pass(1000);
    // A member joins during the second.
    it.step_assignment();
    assert_eq!(share(&mut it, "b", 0), Ok((2, Some(vec![]))));
    it.finish_assignments();
    it.pass(1000);
    it.finish_assignments();
    assert_eq!(share(&mut it, "a", 2), Ok((3, Some(vec![0, 1]))));
    assert_eq!(share(&mut it, "b", 2), Ok((3, Some(vec![2, 3]))));
    let moved: ShareGroupHeartbeatResponse = it.call(heartbeat("b", 3, &["other"])).unwrap();
    assert!(moved.assignment.unwrap().topic_partitions.is_empty());
    it.restart();
    it.coordinator.check_invariants();
    assert_eq!(share(&mut it, "a", 3), Ok((3, None)));
    it.finish_assignments();
    assert_eq!(share(&mut it, "a", 3), Ok((4, Some(vec![0, 1, 2, 3]))));
}

#[test]
fn equal_subscriptions_are_charged_once() {
    let mut it = Harness::new(&["group.coordinator.memory.bytes=1048576"]);
    let names: Vec<_> = (0..500).map(|number| format!("{number:0100}")).collect();
    let names: Vec<_> = names.iter().map(String::as_str).collect();
    for number in 0..20 {
        it.call::<ShareGroupHeartbeatResponse>(heartbeat(&number.to_string(), 0, &names))
            .unwrap();
    }
    let size = it.coordinator.memory_size();
    it.restart();
    assert_eq!(it.coordinator.memory_size(), size);
}

#[test]
fn members_share_partitions_and_are_fenced_by_epoch_and_timeout() {
    let mut it = used_group();
    assert_eq!(share(&mut it, "a", 0), Ok((4, Some(vec![0, 1, 2, 3]))));
    assert_eq!(share(&mut it, "b", 0), Ok((5, Some(vec![2, 3]))));
    assert_eq!(share(&mut it, "a", 4), Ok((5, Some(vec![0, 1]))));
    assert_eq!(
        share(&mut it, "a", 4),
        Ok((5, Some(vec![0, 1]))),
        "the response was lost"
    );
    assert_eq!(
        share(&mut it, "a", 3),
        Err(KafkaErrorCode::FENCED_MEMBER_EPOCH)
    );
    assert_eq!(
        share(&mut it, "a", 6),
        Err(KafkaErrorCode::FENCED_MEMBER_EPOCH)
    );
    assert_eq!(share(&mut it, "a", 0), Ok((5, Some(vec![0, 1]))));
    assert_eq!(
        share(&mut it, "x", 5),
        Err(KafkaErrorCode::UNKNOWN_MEMBER_ID)
    );
    assert_eq!(
        share(&mut it, "x", -1),
        Err(KafkaErrorCode::UNKNOWN_MEMBER_ID)
    );
    for id in ["c", "d", "e", "f", "g", "h"] {
        share(&mut it, id, 0).unwrap();
    }
    assert_eq!(share(&mut it, "a", 5), Ok((11, Some(vec![0]))));
    assert_eq!(share(&mut it, "b", 5), Ok((11, Some(vec![0]))));
    it.restart();
    it.pass(44_000);
    assert_eq!(share(&mut it, "a", 11), Ok((11, None)));
    it.pass(2000);
    assert_eq!(share(&mut it, "a", 11), Ok((12, Some(vec![0, 1, 2, 3]))));
    it.pass(46_000);
    assert_eq!(it.state(), "share Empty");
    it.pass(700_000);
    assert_eq!(it.state(), "share Empty", "a share group does not expire");
}

#[test]
fn invalid_heartbeats_and_full_groups_are_rejected() {
    let mut it = Harness::new(&[
        "group.share.max.size=1",
        "group.coordinator.memory.bytes=1048576",
    ]);
    let names: Vec<_> = (0..20_000).map(|n| n.to_string()).collect();
    let names: Vec<_> = names.iter().map(String::as_str).collect();
    for (call, error) in [
        (heartbeat(" ", 0, &["t"]), KafkaErrorCode::INVALID_REQUEST),
        (heartbeat("a", 0, &[]), KafkaErrorCode::INVALID_REQUEST),
        (heartbeat("a", -2, &[]), KafkaErrorCode::INVALID_REQUEST),
        (heartbeat("a", 1, &[]), KafkaErrorCode::GROUP_ID_NOT_FOUND),
        (
            heartbeat("a", 0, &names),
            KafkaErrorCode::GROUP_MAX_SIZE_REACHED,
        ),
    ] {
        assert_eq!(
            it.call::<ShareGroupHeartbeatResponse>(call).err(),
            Some(error)
        );
    }
    assert_eq!((it.state(), it.log.len()), ("absent".to_owned(), 0));
    share(&mut it, "a", 0).unwrap();
    assert_eq!(
        share(&mut it, "b", 0),
        Err(KafkaErrorCode::GROUP_MAX_SIZE_REACHED)
    );
    share(&mut it, "a", 0).unwrap();
}

#[test]
fn a_group_id_belongs_to_one_type() {
    let mut it = used_group();
    for (call, error) in [
        (
            GroupCall::Join(join("", &[])),
            KafkaErrorCode::INCONSISTENT_GROUP_PROTOCOL,
        ),
        (sync("a", 1, &[]), KafkaErrorCode::UNKNOWN_MEMBER_ID),
        (leave("a"), KafkaErrorCode::UNKNOWN_MEMBER_ID),
        (
            GroupCall::ConsumerHeartbeat(beat("a", 0, &[])),
            KafkaErrorCode::GROUP_ID_NOT_FOUND,
        ),
        (
            GroupCall::CommitOffsets(commit("", -1, "t", 1)),
            KafkaErrorCode::GROUP_ID_NOT_FOUND,
        ),
        (
            GroupCall::DescribeClassic,
            KafkaErrorCode::GROUP_ID_NOT_FOUND,
        ),
        (
            GroupCall::DescribeConsumer,
            KafkaErrorCode::GROUP_ID_NOT_FOUND,
        ),
    ] {
        assert_eq!(it.call::<()>(call), Err(error));
    }
    let mut it = Harness::new(&[]);
    it.commit(commit("", -1, "t", 1)).unwrap();
    assert_eq!(
        share(&mut it, "a", 0),
        Err(KafkaErrorCode::GROUP_ID_NOT_FOUND)
    );
    assert_eq!(
        it.call::<()>(GroupCall::DescribeShare),
        Err(KafkaErrorCode::GROUP_ID_NOT_FOUND)
    );
}

#[test]
fn offsets_are_altered_in_an_empty_group_with_a_new_epoch() {
    let mut it = used_group();
    let alter = || GroupCall::AlterShareOffsets([(of_t(1), 7), (of_t(9), 7)].into());
    let (first, second) = (it.send(alter()), it.send(alter()));
    assert_eq!(calls(&it), [(1, initialize(4, 7))]);
    assert_eq!(
        share(&mut it, "a", 0),
        Err(KafkaErrorCode::COORDINATOR_LOAD_IN_PROGRESS)
    );
    assert!(it.responses.is_empty());
    it.finish_task(ShareFailures::new());
    let failures: ShareFailures = it.response(first).unwrap().unwrap();
    assert!(failures.keys().eq(&[of_t(9)]));
    assert_eq!(calls(&it), [(1, initialize(5, 7))]);
    it.finish_task(failing(1, KafkaErrorCode::FENCED_STATE_EPOCH));
    let failures: ShareFailures = it.response(second).unwrap().unwrap();
    assert_eq!(failures[&of_t(1)].error, KafkaErrorCode::FENCED_STATE_EPOCH);
    share(&mut it, "a", 0).unwrap();
    for call in [
        alter(),
        GroupCall::DeleteShareOffsets([T].into()),
        GroupCall::Delete,
    ] {
        assert_eq!(it.call::<()>(call), Err(KafkaErrorCode::NON_EMPTY_GROUP));
    }
}

#[test]
fn altering_offsets_creates_a_group() {
    let mut it = Harness::new(&[]);
    it.send(GroupCall::AlterShareOffsets([(of_t(1), 7)].into()));
    assert_eq!(calls(&it), [(1, initialize(2, 7))]);
    it.finish_task(ShareFailures::new());
    it.restart();
    assert_eq!(it.state(), "share Empty");
    assert_eq!(share(&mut it, "a", 0), Ok((3, Some(vec![1]))));
}

#[test]
fn a_deletion_that_fails_is_finished_before_the_topic_is_used_again() {
    let mut it = used_group();
    let token = it.send(GroupCall::DeleteShareOffsets([T, U].into()));
    assert_eq!(calls(&it), for_all(&ShareStateCall::Delete));
    it.finish_task(failing(3, KafkaErrorCode::COORDINATOR_NOT_AVAILABLE));
    let failures: ShareFailures = it.response(token).unwrap().unwrap();
    let errors = failures.values().map(|it| it.error);
    assert!(errors.eq([
        KafkaErrorCode::COORDINATOR_NOT_AVAILABLE,
        KafkaErrorCode::UNKNOWN_TOPIC_OR_PARTITION
    ]));
    assert_eq!(share(&mut it, "a", 0), Ok((4, Some(vec![]))));
    it.restart();
    assert_eq!(calls(&it), for_all(&ShareStateCall::Delete));
    it.finish_task(ShareFailures::new());
    share(&mut it, "a", 4).unwrap();
    assert_eq!(calls(&it), for_all(&initialize(4, -1)));
}

#[test]
fn a_group_is_deleted_after_its_state() {
    let mut it = used_group();
    let token = it.send(GroupCall::Delete);
    it.finish_task(failing(0, KafkaErrorCode::COORDINATOR_NOT_AVAILABLE));
    assert_eq!(
        it.response::<()>(token),
        Some(Err(KafkaErrorCode::COORDINATOR_NOT_AVAILABLE))
    );
    assert_eq!(it.state(), "share Empty");
    let (first, second) = (it.send(GroupCall::Delete), it.send(GroupCall::Delete));
    assert_eq!(calls(&it), for_all(&ShareStateCall::Delete));
    it.finish_task(failing(0, KafkaErrorCode::UNKNOWN_TOPIC_OR_PARTITION));
    assert_eq!(it.response::<()>(first), Some(Ok(())));
    assert_eq!(
        it.response::<()>(second),
        Some(Err(KafkaErrorCode::GROUP_ID_NOT_FOUND))
    );
    assert_eq!(it.coordinator.memory_size(), 0);
    it.restart();
    assert_eq!(it.state(), "absent");
}

#[test]
fn a_recreated_group_gets_a_new_state_epoch_also_after_a_failover() {
    for has_failover in [false, true] {
        let mut it = used_group();
        it.send(GroupCall::Delete);
        it.finish_task(ShareFailures::new());
        if has_failover {
            it.coordinator = it.load(|| true).0;
        }
        assert_eq!(share(&mut it, "a", 0), Ok((4, Some(vec![]))));
        assert_eq!(calls(&it), for_all(&initialize(4, -1)));
    }
}

fn share_group(coordinator: &GroupCoordinator) -> Option<&ShareGroup> {
    match &coordinator.groups.values().next()?.group.membership {
        Membership::Share(group) => Some(&**group),
        other => panic!("{other:?}"),
    }
}

/// What the log must hold.
fn stored(coordinator: &GroupCoordinator) -> Option<String> {
    let group = share_group(coordinator)?;
    let members = group.members.iter();
    let members = members.map(|(id, it)| (id, &it.subscription, &it.target, &it.assigned));
    let (epochs, members) = (
        (group.epoch, group.target_epoch),
        members.collect::<Vec<_>>(),
    );
    Some(format!("{epochs:?} {members:?} {:?}", group.topics))
}

/// Carries out a task on `states`, the share partitions that have state. A call may take effect
/// although it fails.
fn run_task(
    it: &mut Harness,
    states: &mut BTreeSet<TopicIdPartition>,
    mut fails: impl FnMut() -> bool,
) {
    let Some(task) = &it.task else { return };
    let mut failures = ShareFailures::new();
    for (partition, call) in &task.calls {
        let has_failed = fails();
        if has_failed {
            failures.insert(*partition, KafkaErrorCode::COORDINATOR_NOT_AVAILABLE.into());
        }
        if has_failed && fails() {
            continue;
        } else if *call == ShareStateCall::Delete {
            states.remove(partition);
        } else if it.image.partition(*partition).is_some() {
            states.insert(*partition);
        }
    }
    it.finish_task(failures);
}

fn act(it: &mut Harness, random: &mut Rng, states: &mut BTreeSet<TopicIdPartition>) {
    let id = format!("m{}", random.u8(..2));
    let member = share_group(&it.coordinator).and_then(|it| it.members.get(id.as_bytes()));
    let epoch = member.map_or(1, |member| member.assigned.epoch);
    let topics: [&[&str]; 3] = [&["t"], &["u"], &["t", "u", "none"]];
    let call = match random.u8(..24) {
        0..=2 => heartbeat(&id, 0, topics[random.usize(..3)]),
        3..=6 => heartbeat(&id, epoch, &[]),
        7..=11 => heartbeat(&id, -1, &[]),
        12 => GroupCall::AlterShareOffsets([(of_t(random.i32(0..5)), 1)].into()),
        13 => GroupCall::DeleteShareOffsets([T].into()),
        14 => GroupCall::Delete,
        15..=16 => return it.pass(random.i32(0..30_000)),
        17 => {
            return match it.image.topic_by_name("u").map(|topic| topic.topic_id) {
                Some(topic_id) => {
                    states.retain(|it| it.topic_id != topic_id);
                    it.delete_topic(topic_id);
                }
                None => it.create_topic("u", TopicId(random.u128(..).to_be_bytes()), 3),
            };
        }
        _ => return run_task(it, states, || random.u8(..8) == 0),
    };
    it.send(call);
}

#[test]
fn any_requests_leave_a_loadable_log_and_assign_only_partitions_with_state() {
    let mut assigned_count = 0;
    for seed in 0..60 {
        let (mut it, mut random) = (Harness::new(&[]), Rng::with_seed(seed));
        let (mut states, mut first_token) = (BTreeSet::new(), 1);
        for step in 0..300 {
            act(&mut it, &mut random, &mut states);
            if step % 10 == 0 {
                let (loaded, _) = it.load(|| random.bool());
                assert_eq!(
                    stored(&loaded),
                    stored(&it.coordinator),
                    "seed {seed}, step {step}"
                );
            }
            if random.u8(..40) == 0 {
                it.restart();
                first_token = it.next_token + 1;
            }
            let members = share_group(&it.coordinator)
                .into_iter()
                .flat_map(|it| &it.members);
            for (topic_id, partition) in members.flat_map(|(_, it)| it.target.iter()) {
                let has_state = states.contains(&TopicIdPartition {
                    topic_id,
                    partition,
                });
                assert!(
                    has_state || it.image.topic(topic_id).is_none(),
                    "seed {seed}"
                );
                assigned_count += 1;
            }
        }
        it.pass(50_000);
        it.send(GroupCall::Delete);
        (0..20).for_each(|_| run_task(&mut it, &mut states, || false));
        let mut tokens = first_token..=it.next_token;
        assert!(
            tokens.all(|token| it.responses.contains_key(&token)),
            "seed {seed}"
        );
        assert_eq!(
            (it.state(), states.len()),
            ("absent".to_owned(), 0),
            "seed {seed}"
        );
    }
    assert!(assigned_count > 1000, "{assigned_count}");
}

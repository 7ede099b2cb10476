//! Classic groups: rebalances, timeouts, static members and limits.

use ringlog_protocol::messages::{JoinGroupResponse, LeaveGroupResponse, SyncGroupResponse};
use ringlog_protocol::types::KafkaErrorCode;

use super::harness::*;
use crate::coordinator::StateMachine;
use crate::coordinator::groups::GroupCall;

#[test]
fn a_second_member_causes_a_rebalance_that_survives_a_restart() {
    let mut it = Harness::new(&[]);
    let a = it.stable_classic();
    let (b, b_join) = it.start_join();
    assert_eq!(
        it.heartbeat(&a, 1),
        Err(KafkaErrorCode::REBALANCE_IN_PROGRESS)
    );
    assert_eq!(it.commit(commit(&a, 1, "t", 5)), Ok(()));
    let a_join = it.send(GroupCall::Join(join(&a, &[])));
    let (leader, follower) = (it.joined(a_join), it.joined(b_join));
    assert_eq!((leader.generation_id, &leader.leader), (2, &a));
    assert_eq!((leader.members.len(), follower.members.len()), (2, 0));
    assert_eq!(
        it.commit(commit(&a, 2, "t", 6)),
        Err(KafkaErrorCode::REBALANCE_IN_PROGRESS)
    );
    let b_sync = it.send(sync(&b, 2, &[]));
    assert!(it.response::<SyncGroupResponse>(b_sync).is_none());
    it.call::<SyncGroupResponse>(sync(&a, 2, &[(&a, &[0, 1]), (&b, &[2, 3])]))
        .unwrap();
    let synced: SyncGroupResponse = it.response(b_sync).unwrap().unwrap();
    assert_eq!(assigned(&synced.assignment), [2, 3]);
    it.restart();
    assert_eq!(it.heartbeat(&b, 2), Ok(()));
    assert_eq!(
        it.commit(commit(&a, 1, "t", 7)),
        Err(KafkaErrorCode::ILLEGAL_GENERATION)
    );
    assert_eq!(
        it.commit(commit("", -1, "t", 7)),
        Err(KafkaErrorCode::UNKNOWN_MEMBER_ID)
    );
    assert_eq!(it.offset("t"), Some(5));
}

#[test]
fn the_first_rebalance_waits_while_members_arrive() {
    let mut it = Harness::new(&["group.initial.rebalance.delay.ms=3000"]);
    let (_, first) = it.start_join();
    it.pass(2000);
    it.start_join();
    it.pass(3999);
    assert_eq!(it.state(), "classic PreparingRebalance");
    it.pass(1);
    assert_eq!(it.joined(first).members.len(), 2);
}

#[test]
fn a_session_ends_one_timeout_after_the_last_heartbeat() {
    let mut it = Harness::new(&[]);
    let a = it.stable_classic();
    it.pass(SESSION_MS - 1);
    assert_eq!(it.heartbeat(&a, 1), Ok(()));
    it.pass(SESSION_MS - 1);
    assert_eq!(it.state(), "classic Stable");
    it.pass(1);
    assert_eq!(it.state(), "classic Empty");
    assert_eq!(it.heartbeat(&a, 1), Err(KafkaErrorCode::UNKNOWN_MEMBER_ID));
}

#[test]
fn members_that_only_send_heartbeats_do_not_block_a_rebalance() {
    let mut it = Harness::new(&[]);
    let a = it.stable_classic();
    let (b, token) = it.start_join();
    for _ in 0..6 {
        assert_eq!(
            it.heartbeat(&a, 1),
            Err(KafkaErrorCode::REBALANCE_IN_PROGRESS)
        );
        it.pass(REBALANCE_MS / 6);
    }
    assert_eq!(it.joined(token).leader, b);
    for _ in 0..6 {
        assert_eq!(it.heartbeat(&b, 2), Ok(()));
        it.pass(REBALANCE_MS / 6);
    }
    assert_eq!(
        it.state(),
        "classic Empty",
        "the leader never sent SyncGroup"
    );
}

#[test]
fn a_restarted_static_member_keeps_its_assignment_and_fences_the_old_one() {
    let mut it = Harness::new(&[]);
    let joining = |id: &str| GroupCall::Join(join(id, &[]).with_group_instance_id(Some(text("i"))));
    let old = it.call::<JoinGroupResponse>(joining("")).unwrap().member_id;
    it.call::<SyncGroupResponse>(sync(&old, 1, &[(&old, &[0, 1])]))
        .unwrap();
    let new: JoinGroupResponse = it.call(joining("")).unwrap();
    assert_eq!((new.generation_id, new.skip_assignment), (1, true));
    it.restart();
    let synced: SyncGroupResponse = it.call(sync(&new.member_id, 1, &[])).unwrap();
    assert_eq!(assigned(&synced.assignment), [0, 1]);
    assert_eq!(
        it.call::<JoinGroupResponse>(joining(&old)),
        Err(KafkaErrorCode::FENCED_INSTANCE_ID)
    );
    it.api_version = 5;
    let older: JoinGroupResponse = it.call(joining("")).unwrap();
    assert_eq!((older.leader, older.members.len()), (new.member_id, 0));
}

#[test]
fn invalid_joins_are_rejected_and_change_nothing() {
    let mut it = Harness::new(&["group.max.size=2"]);
    let a = it.stable_classic();
    let mut many = join("", &[]);
    many.protocols = vec![many.protocols[0].clone(); 65];
    let mut large = join(&a, &[]);
    large.protocols[0].metadata = vec![0; 32 << 20].into();
    for (request, error) in [
        (
            join("", &[]).with_session_timeout_ms(1),
            KafkaErrorCode::INVALID_SESSION_TIMEOUT,
        ),
        (
            join("", &[]).with_protocols(Vec::new()),
            KafkaErrorCode::INCONSISTENT_GROUP_PROTOCOL,
        ),
        (
            join("", &[]).with_protocol_type(text("connect")),
            KafkaErrorCode::INCONSISTENT_GROUP_PROTOCOL,
        ),
        (join("stranger", &[]), KafkaErrorCode::UNKNOWN_MEMBER_ID),
        (many, KafkaErrorCode::INVALID_REQUEST),
        (large, KafkaErrorCode::GROUP_MAX_SIZE_REACHED),
    ] {
        assert_eq!(
            it.call::<JoinGroupResponse>(GroupCall::Join(request)),
            Err(error)
        );
        assert_eq!(it.heartbeat(&a, 1), Ok(()));
    }
    it.start_join();
    it.send(GroupCall::Join(join(&a, &[])));
    let third = GroupCall::Join(join("", &[]));
    assert_eq!(
        it.call::<JoinGroupResponse>(third),
        Err(KafkaErrorCode::GROUP_MAX_SIZE_REACHED)
    );
}

#[test]
fn memory_is_bounded_and_returned() {
    let mut it = Harness::new(&["group.coordinator.memory.bytes=1048576"]);
    let a = it.stable_classic();
    let before = it.coordinator.memory_size();
    let mut asking =
        (0..20_000).map(|_| it.call::<JoinGroupResponse>(GroupCall::Join(join("", &[]))));
    assert_eq!(
        asking.find_map(Result::err),
        Some(KafkaErrorCode::GROUP_MAX_SIZE_REACHED)
    );
    assert!(it.coordinator.memory_size() <= 1 << 20);
    for _ in 0..2 {
        assert_eq!(it.heartbeat(&a, 1), Ok(()));
        it.pass(SESSION_MS / 2);
    }
    assert_eq!(
        it.coordinator.memory_size(),
        before,
        "unused member IDs expire"
    );
    assert_eq!(
        it.call::<()>(GroupCall::Delete),
        Err(KafkaErrorCode::NON_EMPTY_GROUP)
    );
    it.call::<LeaveGroupResponse>(leave(&a)).unwrap();
    assert_eq!(it.call(GroupCall::Delete), Ok(()));
    assert_eq!(it.coordinator.memory_size(), 0);
    it.restart();
    assert_eq!(it.state(), "absent");
}

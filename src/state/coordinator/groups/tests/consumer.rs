//! KIP-848 groups, and migration between the protocols.

use ringlog_protocol::messages::{JoinGroupResponse, SyncGroupResponse};
use ringlog_protocol::types::{KafkaErrorCode, TopicId};

use super::harness::*;
use crate::coordinator::groups::GroupCall;

const ALL: [i32; 4] = [0, 1, 2, 3];
const SESSION_MS: i32 = 45_000;

/// Member `a` has been told to keep the returned partitions, and `b` waits for the others.
fn revoking() -> (Harness, Vec<i32>) {
    let mut it = Harness::new(&[]);
    assert_eq!(it.beat(beat("a", 0, &[])), Ok((2, Some(ALL.to_vec()))));
    assert_eq!(it.beat(beat("b", 0, &[])), Ok((3, Some(vec![]))));
    let (epoch, kept) = it.beat(beat("a", 2, &ALL)).unwrap();
    assert_eq!((epoch, kept.as_ref().map(Vec::len)), (2, Some(2)));
    (it, kept.unwrap())
}

#[test]
fn partitions_move_only_after_they_are_revoked() {
    let (mut it, kept) = revoking();
    it.restart();
    assert_eq!(it.beat(beat("a", 2, &ALL)), Ok((2, None)));
    assert_eq!(it.beat(beat("b", 3, &[])), Ok((3, None)));
    assert_eq!(it.state(), "consumer Reconciling");
    assert_eq!(it.beat(beat("a", 2, &kept)), Ok((3, None)));
    let moved = ALL.into_iter().filter(|it| !kept.contains(it)).collect();
    assert_eq!(it.beat(beat("b", 3, &[])), Ok((3, Some(moved))));
    assert_eq!(it.state(), "consumer Stable");
    assert_eq!(
        it.beat(beat("a", 2, &kept)),
        Ok((3, None)),
        "a lost response"
    );
    assert_eq!(
        it.beat(beat("a", 2, &ALL)),
        Err(KafkaErrorCode::FENCED_MEMBER_EPOCH)
    );
    assert_eq!(
        it.beat(beat("a", 4, &kept)),
        Err(KafkaErrorCode::FENCED_MEMBER_EPOCH)
    );
    assert_eq!(
        it.commit(commit("a", 1, "t", 1)),
        Err(KafkaErrorCode::STALE_MEMBER_EPOCH)
    );
    assert_eq!(it.commit(commit("a", 3, "t", 1)), Ok(()));
    assert_eq!(
        it.beat(beat("a", 0, &[])),
        Ok((3, Some(kept))),
        "a fenced member rejoins"
    );
}

#[test]
fn an_earlier_epoch_commits_only_partitions_held_since_then() {
    let (mut it, kept) = revoking();
    let moved = ALL.into_iter().find(|it| !kept.contains(it)).unwrap();
    let of = |epoch, partition| {
        let mut request = commit("a", epoch, "t", 1);
        request.topics[0].partitions[0].partition_index = partition;
        request
    };
    assert_eq!(it.beat(beat("a", 2, &kept)), Ok((3, None)));
    assert_eq!(it.commit(of(2, kept[0])), Ok(()));
    assert_eq!(
        it.commit(of(2, moved)),
        Err(KafkaErrorCode::STALE_MEMBER_EPOCH)
    );
    it.beat(beat("b", -1, &[])).unwrap();
    assert_eq!(it.beat(beat("a", 3, &kept)), Ok((4, Some(ALL.to_vec()))));
    assert_eq!(it.commit(of(2, kept[0])), Ok(()));
    assert_eq!(
        it.commit(of(3, moved)),
        Err(KafkaErrorCode::STALE_MEMBER_EPOCH)
    );
    it.restart();
    assert_eq!(
        it.commit(of(3, moved)),
        Err(KafkaErrorCode::STALE_MEMBER_EPOCH)
    );
    assert_eq!(it.commit(of(4, moved)), Ok(()));
}

#[test]
fn a_member_that_does_not_revoke_is_removed() {
    let (mut it, kept) = revoking();
    it.pass(REBALANCE_MS - 1);
    assert_eq!(it.beat(beat("a", 2, &ALL)), Ok((2, Some(kept))));
    it.pass(1);
    assert_eq!(
        it.beat(beat("a", 2, &ALL)),
        Err(KafkaErrorCode::UNKNOWN_MEMBER_ID)
    );
    assert_eq!(it.beat(beat("b", 3, &[])), Ok((4, Some(ALL.to_vec()))));
    it.pass(SESSION_MS);
    assert_eq!(it.state(), "consumer Empty");
}

#[test]
fn an_assignment_is_repeated_until_the_member_reports_it() {
    let (mut it, kept) = revoking();
    let retry = |epoch| beat("a", epoch, &[]).with_topic_partitions(None);
    it.pass(9_999);
    assert_eq!(it.beat(retry(2)), Ok((2, None)));
    it.pass(1);
    assert_eq!(it.beat(retry(2)), Ok((2, Some(kept.clone()))));
    assert_eq!(it.beat(beat("a", 2, &kept)), Ok((3, None)));
    assert_eq!(it.beat(retry(3)), Ok((3, None)));
}

#[test]
fn a_static_member_returns_without_a_rebalance() {
    let mut it = Harness::new(&[]);
    let of_i = |id, epoch| beat(id, epoch, &[]).with_instance_id(Some(text("i")));
    it.beat(of_i("a", 0)).unwrap();
    assert_eq!(
        it.beat(of_i("b", 0)),
        Err(KafkaErrorCode::UNRELEASED_INSTANCE_ID)
    );
    assert_eq!(it.beat(of_i("a", -2)), Ok((-2, None)));
    it.restart();
    assert_eq!(it.beat(of_i("b", 0)), Ok((2, Some(ALL.to_vec()))));
    assert_eq!(
        it.beat(of_i("a", 2)),
        Err(KafkaErrorCode::FENCED_INSTANCE_ID)
    );
}

#[test]
fn a_static_member_does_not_inherit_its_predecessors_subscription() {
    let mut it = Harness::new(&[]);
    it.create_topic("other", TopicId([2; 16]), 1);
    let of_i = |id, epoch| beat(id, epoch, &[]).with_instance_id(Some(text("i")));
    let with_regex = of_i("a", 0).with_subscribed_topic_regex(Some(text("oth.*")));
    assert_eq!(it.beat(with_regex), Ok((2, Some(vec![0, 1, 2, 3, 0]))));
    it.beat(of_i("a", -2)).unwrap();
    assert_eq!(it.beat(of_i("b", 0)), Ok((3, Some(ALL.to_vec()))));
}

#[test]
fn a_regex_matches_whole_names_and_follows_the_topics() {
    let mut it = Harness::new(&[]);
    let with = |regex| {
        let request = beat("a", 0, &[]).with_subscribed_topic_names(None);
        request.with_subscribed_topic_regex(Some(text(regex)))
    };
    for invalid in ["(", "a)|(b", "(a{1000}){1000}"] {
        assert_eq!(
            it.beat(with(invalid)),
            Err(KafkaErrorCode::INVALID_REGULAR_EXPRESSION)
        );
    }
    assert_eq!(it.beat(with("ba|x")), Ok((2, Some(vec![]))));
    it.create_topic("bad", TopicId([2; 16]), 3);
    assert_eq!(it.beat(beat("a", 2, &[])), Ok((2, None)));
    it.create_topic("ba", TopicId([3; 16]), 2);
    assert_eq!(it.beat(beat("a", 2, &[])), Ok((3, Some(vec![0, 1]))));
    it.delete_topic(TopicId([3; 16]));
    assert_eq!(it.beat(beat("a", 3, &[])), Ok((4, Some(vec![]))));
}

#[test]
fn a_regex_may_list_many_names_but_not_be_slow_to_match() {
    let join = |regex: &str| {
        let mut it = Harness::new(&[]);
        it.create_topic("shop.public.table_149", TopicId([2; 16]), 1);
        let request = beat("a", 0, &[]).with_subscribed_topic_names(None);
        it.beat(request.with_subscribed_topic_regex(Some(text(regex))))
    };
    let list = |count: usize, form: &str| {
        let names = (0..count).map(|number| form.replace('#', &number.to_string()));
        names.collect::<Vec<_>>().join("|")
    };
    for regex in [
        list(1000, r"shop\.public\.table_#"),
        list(1000, "^(shop.public.table_#)$"),
        list(400, r"shop\.public\.table_#.*"),
        format!(r".*\.({})", list(400, "table_#")),
    ] {
        assert_eq!(join(&regex), Ok((2, Some(vec![0]))), "{}", &regex[..30]);
    }
    for regex in ["(.?.?.?.?.?.?.?.?){1000}".to_owned(), ".*".repeat(10_000)] {
        assert_eq!(
            join(&regex),
            Err(KafkaErrorCode::INVALID_REGULAR_EXPRESSION)
        );
    }
}

#[test]
fn a_group_migrates_in_both_directions() {
    let mut it = Harness::new(&[]);
    let old = it.stable_classic();
    assert_eq!(it.beat(beat("new", 0, &[])), Ok((2, Some(vec![]))));
    it.restart();
    assert_eq!(
        it.heartbeat(&old, 1),
        Err(KafkaErrorCode::REBALANCE_IN_PROGRESS)
    );
    assert_eq!(it.commit(commit(&old, 1, "t", 9)), Ok(()));
    let joined: JoinGroupResponse = it.call(GroupCall::Join(join(&old, &[]))).unwrap();
    assert_eq!((joined.generation_id, &*joined.leader), (2, ""));
    let synced: SyncGroupResponse = it.call(sync(&old, 2, &[])).unwrap();
    let moved = it.beat(beat("new", 2, &[])).unwrap().1.unwrap();
    let mut all = [assigned(&synced.assignment), moved].concat();
    all.sort();
    assert_eq!(
        (all, it.state()),
        (ALL.to_vec(), "consumer Stable".to_owned())
    );
    it.beat(beat("new", -1, &[])).unwrap();
    it.restart();
    assert_eq!(
        it.state(),
        "classic PreparingRebalance",
        "the leaver's partitions need an owner"
    );
    let joined: JoinGroupResponse = it.call(GroupCall::Join(join(&old, &[]))).unwrap();
    assert_eq!((joined.generation_id, joined.leader), (3, old));
    assert_eq!(it.offset("t"), Some(9));
}

#[test]
fn an_upgrade_does_not_hand_out_partitions_that_a_cooperative_member_is_revoking() {
    let mut it = Harness::new(&[]);
    let old = it.stable_classic();
    it.call::<JoinGroupResponse>(GroupCall::Join(join(&old, &ALL)))
        .unwrap();
    it.call::<SyncGroupResponse>(sync(&old, 2, &[(&old, &[0, 1])]))
        .unwrap();
    assert_eq!(it.beat(beat("new", 0, &[])), Ok((3, Some(vec![]))));
    it.call::<JoinGroupResponse>(GroupCall::Join(join(&old, &[0, 1])))
        .unwrap();
    assert_eq!(it.beat(beat("new", 3, &[])), Ok((3, Some(vec![2, 3]))));
}

#[test]
fn the_policy_and_the_size_limit_reject_members() {
    let mut it = Harness::new(&["group.consumer.migration.policy=disabled"]);
    it.stable_classic();
    assert_eq!(
        it.beat(beat("new", 0, &[])),
        Err(KafkaErrorCode::GROUP_ID_NOT_FOUND)
    );
    let mut it = Harness::new(&["group.consumer.max.size=1"]);
    it.stable_classic();
    assert_eq!(
        it.beat(beat("new", 0, &[])),
        Err(KafkaErrorCode::GROUP_MAX_SIZE_REACHED)
    );
    assert!(it.state().starts_with("classic"));
}

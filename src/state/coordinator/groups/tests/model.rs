//! Random requests, valid or not, against the invariants that hold after any of them.

use std::collections::BTreeSet;

use fastrand::Rng;
use ringlog_protocol::StrBytes;
use ringlog_protocol::messages::HeartbeatRequest;

use super::harness::*;
use crate::coordinator::StateMachine;
use crate::coordinator::groups::group::Membership;
use crate::coordinator::groups::{GroupCall, GroupCoordinator};

/// The IDs, generations and instance IDs of the members, and one that is not a member.
fn members(it: &Harness, random: &mut Rng) -> Vec<(StrBytes, i32, Option<StrBytes>)> {
    let instance_id = random.bool().then(|| text(["i", "j"][random.usize(..2)]));
    let mut all = vec![(text(&format!("m{}", random.u8(..4))), 0, instance_id)];
    match it.group().map(|group| &group.membership) {
        None | Some(Membership::Share(_) | Membership::Streams(_)) => {}
        Some(Membership::Classic(group)) => {
            let members = group.members.iter();
            all.extend(
                members.map(|(id, it)| (id.clone(), group.generation, it.instance_id.clone())),
            );
            all.extend(group.pending.keys().map(|id| (id.clone(), 0, None)));
        }
        Some(Membership::Consumer(group)) => {
            let members = group.members.iter();
            all.extend(members.map(|(id, it)| {
                (
                    id.clone(),
                    it.current.epoch,
                    it.metadata.instance_id.clone(),
                )
            }));
        }
    }
    all
}

fn act(it: &mut Harness, random: &mut Rng) {
    let all = members(it, random);
    let (id, epoch, instance_id) = random.choice(&all).unwrap().clone();
    let epoch = epoch - i32::from(random.u8(..10) == 0);
    let some: Vec<i32> = (0..4).filter(|_| random.bool()).collect();
    let of_member = |epoch| beat(&id, epoch, &some).with_instance_id(instance_id.clone());
    let call = match random.u8(..20) {
        0..=1 => GroupCall::Join(join("", &[]).with_group_instance_id(instance_id)),
        2..=6 => GroupCall::Join(join(&id, &some).with_group_instance_id(instance_id)),
        7..=9 => sync(
            &id,
            epoch,
            &all.iter()
                .map(|(id, ..)| (id.as_str(), &some[..]))
                .collect::<Vec<_>>(),
        ),
        10 => leave(&id),
        11 => {
            let regex = random.choice(["", "t", "x.*"]).map(text);
            GroupCall::ConsumerHeartbeat(of_member(0).with_subscribed_topic_regex(regex))
        }
        12..=14 if epoch > 0 => GroupCall::ConsumerHeartbeat(of_member(epoch)),
        15 => GroupCall::ConsumerHeartbeat(of_member(random.i32(-2..0))),
        16 => GroupCall::CommitOffsets(commit(&id, epoch, "t", random.i64(..))),
        17 => GroupCall::Delete,
        18 => return it.pass(random.i32(0..20_000)),
        _ => GroupCall::Heartbeat(
            HeartbeatRequest::default()
                .with_member_id(id)
                .with_generation_id(epoch),
        ),
    };
    it.api_version = [3, 9, 9][random.usize(..3)];
    it.send(call);
}

/// What the log must hold. A classic group's changes during a rebalance are not stored.
fn stored(coordinator: &GroupCoordinator) -> String {
    let Some(entry) = coordinator.groups.values().next() else {
        return String::new();
    };
    let offset = entry
        .group
        .offsets
        .get("t", 0)
        .map(|it| format!("{it:?}"))
        .unwrap_or_default();
    let Membership::Consumer(group) = &entry.group.membership else {
        return offset;
    };
    let members = group
        .members
        .iter()
        .map(|(id, it)| (id, &it.metadata, &it.target, &it.current));
    let (members, topics) = (members.collect::<Vec<_>>(), group.subscribed_topics());
    format!(
        "{offset} {} {} {members:?} {topics:?}",
        group.epoch, group.target_epoch
    )
}

fn assert_one_owner(it: &Harness) {
    let Some(Membership::Consumer(group)) = it.group().map(|group| &group.membership) else {
        return;
    };
    let mut held = BTreeSet::new();
    for member in group.members.values() {
        let mut partitions = member
            .current
            .assigned
            .iter()
            .chain(member.current.revoking.iter());
        assert!(
            partitions.all(|partition| held.insert(partition)),
            "{group:?}"
        );
    }
}

#[test]
fn any_requests_leave_one_owner_a_loadable_log_and_no_request_waiting() {
    let mut states = BTreeSet::new();
    for seed in 0..90 {
        let options: &[&str] = match seed {
            0..60 => &["group.max.size=4"],
            60..75 => &["group.max.size=4", OFFLOADED],
            // The group is large from its second or third member on.
            _ => &["group.max.size=4", "group.assignment.inline.max.size=8"],
        };
        let (mut it, mut random) = (Harness::new(options), Rng::with_seed(seed));
        let mut unanswered = BTreeSet::new();
        for step in 0..300 {
            let before = it.next_token;
            act(&mut it, &mut random);
            unanswered.extend((before < it.next_token).then_some(it.next_token));
            if step % 3 == 0 {
                it.step_assignment();
            }
            it.coordinator.check_invariants();
            states.insert(it.state());
            assert_one_owner(&it);
            if step % 20 == 0 {
                let (loaded, _) = it.load(|| random.bool());
                assert_eq!(
                    stored(&loaded),
                    stored(&it.coordinator),
                    "seed {seed}, step {step}"
                );
            }
        }
        it.pass(300_000);
        assert!(
            it.group().is_none_or(|group| group.membership.is_empty()),
            "seed {seed}"
        );
        unanswered.retain(|token| !it.responses.contains_key(token));
        assert_eq!(unanswered, BTreeSet::new(), "seed {seed}");
    }
    assert_eq!(
        states.len(),
        9,
        "every state of both types, and none: {states:?}"
    );
}

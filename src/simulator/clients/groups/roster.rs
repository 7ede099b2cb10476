//! Starts the members of every group, restarts them when they end, and holds what they share.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;

use super::link::Link;
use super::member::{Member, MemberView};
use super::{admin, classic, consumer, settle};
use crate::clients::cast::Cast;
use crate::group_plan::{Protocols, SESSION_TIMEOUT_MS};

/// What the members and the administrator of one group share.
#[derive(Default)]
pub(super) struct Roster {
    /// The running members, by slot.
    pub(super) members: RefCell<BTreeMap<usize, MemberView>>,
    /// Set while the administrator wants the group to be empty.
    pub(super) is_closed: Cell<bool>,
    /// Set once the group has been checked after the last fault.
    pub(super) is_finished: Cell<bool>,
}

/// Runs all groups until they have been checked after the last fault.
pub(in crate::clients) async fn run(cast: Cast) {
    let mut tasks = vec![cast.reactor.spawn(admin::configure(Link::new(&cast, 0)))];
    for (group, plan) in cast.ledger.scenario.groups.groups.iter().enumerate() {
        let roster = Rc::new(Roster::default());
        for slot in 0..plan.slot_count {
            let members = run_slot(Link::new(&cast, group), Rc::clone(&roster), slot);
            tasks.push(cast.reactor.spawn(members));
        }
        let mut link = Link::new(&cast, group);
        tasks.push(cast.reactor.spawn(async move {
            admin::run(&mut link, &roster).await;
            settle::await_stable(&mut link, &roster).await;
            roster.is_finished.set(true);
        }));
    }
    for task in tasks {
        task.await;
    }
}

/// Runs one member after another. A slot that is vacant when faults stop stays vacant, because a
/// new member would cause a rebalance and hide a group that is stuck.
async fn run_slot(link: Link, roster: Rc<Roster>, slot: usize) {
    let instance_id = link.one_in(3).then(|| format!("instance-{slot}"));
    let mut predecessor = None;
    loop {
        let own_link = Link::new(&link.cast, link.group);
        let mut member = Member::new(own_link, Rc::clone(&roster), slot, instance_id.clone());
        member.predecessor = predecessor.take();
        let is_classic = match link.plan().protocols {
            Protocols::Classic => true,
            Protocols::Consumer => false,
            Protocols::Mixed => !link.one_in(3),
        };
        if is_classic {
            classic::run(&mut member).await
        } else {
            consumer::run(&mut member).await
        }
        roster.members.borrow_mut().remove(&slot);
        predecessor = member.into_predecessor();
        loop {
            let pause_ms = if link.one_in(2) {
                10
            } else {
                SESSION_TIMEOUT_MS
            };
            link.sleep_about(pause_ms).await;
            link.cast.pause(1).await;
            if link.cast.is_over() {
                return;
            }
            if !roster.is_closed.get() {
                break;
            }
        }
    }
}

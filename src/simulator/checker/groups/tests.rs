//! Each group check fails on a wrong history and passes on the nearest correct one.

use ringlog_protocol::from_uuid;
use ringlog_protocol::types::{Offset, TopicId};
use uuid::Uuid;

use super::{Fate, GroupHistory, Lease, Membership, TopicIds, Window, check_fenced_commit};
use crate::checker::Invariant;

fn topic() -> TopicId {
    from_uuid(Uuid::from_u128(7))
}

/// One group with one partition, whose requests do not overlap.
#[derive(Default)]
struct Group {
    history: GroupHistory,
    is_topic_deleted: bool,
}

impl Group {
    fn window(&mut self) -> Window {
        Window {
            sent: self.history.tick(),
            received: self.history.tick(),
        }
    }

    fn write(&mut self, offset: Option<Offset>, fate: Fate) {
        let (key, window) = (("t".to_owned(), 0), self.window());
        let offsets = &mut self.history.group(0).offsets;
        offsets.writing(&key, offset, Some(topic()), window.sent);
        offsets.written(&key, fate, Some(topic()), window).unwrap();
    }

    fn fetch_in(&mut self, offset: Option<Offset>, window: Window) -> Option<Invariant> {
        let ids = TopicIds {
            alive: (!self.is_topic_deleted).then(topic),
            deleted: &[topic()][..usize::from(self.is_topic_deleted)],
        };
        let offsets = &mut self.history.group(0).offsets;
        let fetched = offsets.fetched(&("t".to_owned(), 0), offset, ids, window);
        fetched.err().map(|violation| violation.invariant)
    }

    fn fetch(&mut self, offset: Option<Offset>) -> Option<Invariant> {
        let window = self.window();
        self.fetch_in(offset, window)
    }

    fn assign(&mut self, member: &str, window: Window) -> Lease {
        let owners = &mut self.history.group(0).owners;
        owners.assigned((topic(), 0), member.to_owned(), window)
    }

    fn may_accept(&mut self, lease: Lease) -> bool {
        let sent = self.history.tick();
        self.history.group(0).owners.accepted(lease, sent).is_ok()
    }

    fn may_have_epoch(&mut self, epoch: i32) -> bool {
        let window = self.window();
        let epochs = &mut self.history.group(0).epochs;
        epochs.observed(epoch, true, window).is_ok()
    }

    fn delete(&mut self, fate: Fate) {
        let window = self.window();
        self.history.group(0).epochs.deleting(window.sent);
        self.history.group(0).epochs.deleted(fate, window);
    }
}

#[test]
fn acknowledged_commit_must_not_be_lost_or_rolled_back() {
    let mut group = Group::default();
    group.write(Some(1), Fate::Acknowledged);
    let earlier = group.window();
    group.write(Some(2), Fate::Acknowledged);
    group.write(None, Fate::Rejected);
    assert_eq!(group.fetch(None), Some(Invariant::Kept));
    assert_eq!(group.fetch(Some(1)), Some(Invariant::Kept));
    assert_eq!(group.fetch_in(Some(1), earlier), None);
    assert_eq!(group.fetch(Some(2)), None);
}

#[test]
fn fetched_offset_must_have_been_committed() {
    let mut group = Group::default();
    group.write(Some(1), Fate::Rejected);
    assert_eq!(group.fetch(Some(1)), Some(Invariant::Sent));
    assert_eq!(group.fetch(Some(2)), Some(Invariant::Sent));
    assert_eq!(group.fetch(None), None);
}

#[test]
fn unanswered_commit_may_take_effect_until_the_broker_restarts() {
    for restarts in [false, true] {
        let mut group = Group::default();
        group.write(Some(1), Fate::Unknown);
        if restarts {
            group.history.broker_starts();
        }
        group.write(Some(2), Fate::Acknowledged);
        assert_eq!(group.fetch(Some(1)), restarts.then_some(Invariant::Kept));
    }
}

#[test]
fn fetched_result_of_an_unanswered_write_must_last() {
    for unanswered in [Some(2), None] {
        let mut group = Group::default();
        group.write(Some(1), Fate::Acknowledged);
        group.write(unanswered, Fate::Unknown);
        assert_eq!(group.fetch(Some(1)), None);
        assert_eq!(group.fetch(unanswered), None);
        assert_eq!(group.fetch(Some(1)), Some(Invariant::Kept));
    }
}

#[test]
fn deleted_offset_must_not_return() {
    let mut group = Group::default();
    group.write(Some(1), Fate::Acknowledged);
    group.write(None, Fate::Acknowledged);
    assert_eq!(group.fetch(Some(1)), Some(Invariant::Kept));
    assert_eq!(group.fetch(None), None);
}

#[test]
fn offset_must_go_with_its_topic() {
    let mut group = Group::default();
    group.write(Some(1), Fate::Acknowledged);
    group.is_topic_deleted = true;
    assert_eq!(group.fetch(Some(1)), Some(Invariant::Topics));
    assert_eq!(group.fetch(None), None);
}

#[test]
fn allowed_rollback_excuses_only_earlier_commits() {
    let mut group = Group::default();
    group.write(Some(1), Fate::Acknowledged);
    group.write(Some(2), Fate::Acknowledged);
    group.history.may_roll_back();
    assert_eq!(group.fetch(Some(1)), None);
    assert_eq!(group.fetch(Some(9)), Some(Invariant::Sent));
    group.write(Some(3), Fate::Acknowledged);
    assert_eq!(group.fetch(Some(2)), Some(Invariant::Kept));
}

#[test]
fn previous_owner_must_be_fenced() {
    let mut group = Group::default();
    let window = group.window();
    let first = group.assign("a", window);
    assert!(group.may_accept(first));
    let window = group.window();
    let second = group.assign("b", window);
    assert!(group.may_accept(second));
    assert!(!group.may_accept(first));
}

#[test]
fn delayed_assignment_conflicts_only_if_both_members_are_accepted() {
    let mut group = Group::default();
    let sent = group.history.tick();
    let window = group.window();
    let current = group.assign("b", window);
    let received = group.history.tick();
    let delayed = group.assign("a", Window { sent, received });
    assert!(group.may_accept(current));
    assert!(!group.may_accept(delayed));
}

#[test]
fn group_epoch_may_go_back_only_after_a_deletion() {
    let mut group = Group::default();
    assert!(group.may_have_epoch(5));
    group.delete(Fate::Rejected);
    assert!(!group.may_have_epoch(4));
    group.delete(Fate::Acknowledged);
    assert!(group.may_have_epoch(2));
    assert!(!group.may_have_epoch(1));
    group.delete(Fate::Unknown);
    assert!(group.may_have_epoch(3) && group.may_have_epoch(1));
    group.history.broker_starts();
    assert!(group.may_have_epoch(2));
    assert!(!group.may_have_epoch(1));
}

#[test]
fn member_epoch_must_not_go_back() {
    let mut member = Membership::default();
    assert!(member.advance(3).is_ok() && member.advance(3).is_ok());
    assert!(member.advance(2).is_err());
}

#[test]
fn fenced_member_must_not_commit() {
    let member = Membership::default();
    assert!(check_fenced_commit(&member, Fate::Rejected).is_ok());
    assert!(check_fenced_commit(&member, Fate::Acknowledged).is_err());
}

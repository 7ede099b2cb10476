//! The rules of replication on the leader (node 7, with followers 8 and 9) and on a follower.

use std::time::Duration;

use super::*;

const LAG_MAX: Duration = Duration::from_secs(30);

fn at(seconds: u64) -> Monotonic {
    Monotonic(0) + Duration::from_secs(seconds)
}

fn assignment(partition_epoch: i32, isr: &[i32]) -> Assignment<'_> {
    Assignment {
        partition_epoch,
        replicas: &[7, 8, 9],
        isr,
        replication_factor: 3,
        has_eligible_leaders: false,
    }
}

fn fetch(node_id: i32, offset: i64) -> FollowerFetch {
    FollowerFetch {
        node_id,
        broker_epoch: 10,
        offset,
        log_start_offset: 0,
        is_eligible: true,
    }
}

impl Driven {
    fn replicated(min_insync_replicas: u32, isr: &[i32]) -> Driven {
        let mut driven = Driven::idle(AckClass::PowerSafe);
        driven.step(Event::PolicyChanged(LeaderPolicy {
            ack_class: AckClass::PowerSafe,
            min_insync_replicas: Some(min_insync_replicas),
        }));
        driven.assign(0, assignment(0, isr));
        driven
    }

    fn assign(&mut self, leader_epoch: i32, assignment: Assignment<'_>) -> Vec<LeaderEffect> {
        let (log, mut effects) = (&mut self.log, Vec::new());
        self.leader
            .assign(at(0), leader_epoch, assignment, log, &mut effects);
        effects
    }

    /// Appends records and flushes them on the leader.
    fn store(&mut self, count: i32) {
        self.produce(batch(count), Acks::All);
        let end = self.log.log_end_offset;
        self.step(written(end, end));
    }

    /// Returns the high watermark after a fetch.
    fn fetched(&mut self, seconds: u64, fetch: FollowerFetch) -> i64 {
        self.leader
            .follower_fetched(at(seconds), fetch, &self.log, &mut Vec::new());
        self.leader.high_watermark()
    }

    fn check(&mut self, seconds: u64) -> Option<Vec<i32>> {
        self.leader
            .check_followers(at(seconds), LAG_MAX, &self.log, &mut Vec::new());
        self.proposed()
    }

    fn proposed(&self) -> Option<Vec<i32>> {
        self.leader.isr_proposal().map(|it| it.isr.clone())
    }
}

#[test]
fn an_acknowledgement_needs_the_leaders_flush_and_every_in_sync_follower() {
    let mut driven = Driven::replicated(2, &[7, 8, 9]);
    driven.produce(batch(5), Acks::All);
    driven.step(written(5, 0));
    assert_eq!(driven.leader.read_bound(Isolation::LogEnd), 5);
    assert_eq!(driven.fetched(0, fetch(8, 5)), 0);
    assert_eq!(driven.fetched(0, fetch(9, 5)), 0);
    assert_eq!(
        driven.completed(written(5, 5)),
        [(1, KafkaErrorCode::NONE, 0)]
    );
    driven.store(5);
    assert_eq!(driven.fetched(0, fetch(8, 10)), 5);
    assert_eq!(driven.fetched(0, fetch(9, 10)), 10);
}

#[test]
fn a_lagging_follower_counts_until_the_controller_has_removed_it() {
    let mut driven = Driven::replicated(2, &[7, 8, 9]);
    driven.fetched(0, fetch(9, 0));
    driven.store(5);
    driven.fetched(29, fetch(8, 5));
    assert_eq!(driven.check(30), None);
    assert_eq!(driven.check(31), Some(vec![7, 8]));
    assert_eq!(driven.leader.high_watermark(), 0);
    let effects = driven.assign(0, assignment(1, &[7, 8]));
    assert_eq!(completed(&effects), [(1, KafkaErrorCode::NONE, 0)]);
    assert_eq!(driven.proposed(), None);
}

#[test]
fn followers_stay_in_sync_while_idle_and_while_they_keep_up() {
    let mut driven = Driven::replicated(2, &[7, 8, 9]);
    driven.fetched(0, fetch(8, 0));
    driven.fetched(0, fetch(9, 0));
    assert_eq!(driven.check(1000), None);
    // Each fetch finds new records, so no follower is ever at the log end.
    for second in 1000..1100 {
        let previous_end = driven.log.log_end_offset;
        driven.store(1);
        driven.fetched(second, fetch(8, previous_end));
        driven.fetched(second, fetch(9, previous_end));
        assert!(second == 1000 || driven.check(second).is_none());
    }
}

#[test]
fn a_follower_stays_in_sync_with_appends_in_flight_unless_it_falls_further_behind() {
    let mut driven = Driven::replicated(2, &[7, 8, 9]);
    driven.store(5);
    let proposal = (0..100).find_map(|second| {
        driven.store(1);
        driven.fetched(second, fetch(8, second as i64));
        driven.fetched(second, fetch(9, second as i64 / 2));
        driven.check(second)
    });
    assert_eq!(proposal, Some(vec![7, 8]));
}

#[test]
fn a_proposed_member_counts_until_the_partition_epoch_moves() {
    let mut driven = Driven::replicated(1, &[7]);
    driven.store(5);
    driven.fetched(0, fetch(8, 5));
    assert_eq!(driven.leader.isr_proposal().unwrap().added, [(8, 10)]);
    driven.store(5);
    assert_eq!(driven.check(100), Some(vec![7, 8]));
    assert_eq!(driven.leader.high_watermark(), 5);
    // The controller rejected it.
    driven.assign(0, assignment(1, &[7]));
    assert_eq!(driven.leader.high_watermark(), 10);
}

#[test]
fn a_follower_joins_under_constant_load_and_a_dead_one_holds_nothing_back() {
    let mut driven = Driven::replicated(1, &[7]);
    driven.store(5);
    driven.fetched(0, fetch(8, 0));
    driven.store(5);
    assert_eq!(driven.fetched(0, fetch(8, 5)), 10);
    driven.store(5);
    assert_eq!(
        (driven.leader.high_watermark(), driven.proposed()),
        (10, None)
    );
    driven.check(2);
    assert_eq!(driven.leader.high_watermark(), 15);
    driven.fetched(2, fetch(8, 10));
    driven.store(5);
    driven.fetched(2, fetch(8, 15));
    driven.store(5);
    driven.fetched(2, fetch(8, 20));
    assert_eq!(driven.proposed(), Some(vec![7, 8]));
}

#[test]
fn only_an_eligible_follower_with_everything_of_earlier_epochs_joins() {
    let mut driven = Driven::replicated(1, &[7, 9]);
    driven.store(5);
    driven.assign(1, assignment(1, &[7, 9]));
    // The high watermark is 0, but the previous leader may have committed all five (KAFKA-7128).
    driven.fetched(0, fetch(8, 3));
    assert_eq!(driven.proposed(), None);
    let is_eligible = false;
    driven.fetched(
        0,
        FollowerFetch {
            is_eligible,
            ..fetch(8, 5)
        },
    );
    assert_eq!(driven.proposed(), None);
    driven.log.log_start_offset = 2;
    driven.fetched(0, fetch(8, 5));
    assert_eq!(driven.proposed(), None);
    let log_start_offset = 2;
    driven.fetched(
        0,
        FollowerFetch {
            log_start_offset,
            ..fetch(8, 5)
        },
    );
    assert_eq!(driven.proposed(), Some(vec![7, 8, 9]));
}

#[test]
fn progress_from_before_a_restart_or_an_election_is_forgotten() {
    let mut driven = Driven::replicated(1, &[7, 8, 9]);
    driven.store(5);
    driven.fetched(0, fetch(8, 5));
    let broker_epoch = 11;
    driven.fetched(
        0,
        FollowerFetch {
            broker_epoch,
            ..fetch(8, 0)
        },
    );
    driven.fetched(0, fetch(8, 5));
    assert_eq!(driven.fetched(0, fetch(9, 5)), 0);
    driven.assign(1, assignment(1, &[7, 9]));
    assert_eq!(driven.leader.high_watermark(), 0);
    assert_eq!(driven.fetched(0, fetch(9, 5)), 5);
}

#[test]
fn nothing_is_committed_below_the_minimum_or_while_others_can_be_elected() {
    let mut driven = Driven::replicated(2, &[7, 8]);
    driven.store(5);
    driven.assign(0, assignment(1, &[7]));
    assert!(driven.leader.is_under_min_isr());
    assert_eq!(driven.leader.high_watermark(), 0);
    // The controller's minimum is higher than this broker's.
    let mut driven = Driven::replicated(1, &[7, 8]);
    driven.store(5);
    let has_eligible_leaders = true;
    driven.assign(
        0,
        Assignment {
            has_eligible_leaders,
            ..assignment(1, &[7])
        },
    );
    assert_eq!(driven.leader.high_watermark(), 0);
    let rejected = completed(&driven.produce(batch(1), Acks::All));
    assert_eq!(rejected, [(2, KafkaErrorCode::NOT_ENOUGH_REPLICAS, -1)]);
}

#[test]
fn a_deletion_is_not_confirmed_below_the_minimum_isr() {
    let mut driven = Driven::replicated(2, &[7, 8]);
    driven.store(5);
    let deleted = FollowerFetch {
        log_start_offset: 3,
        ..fetch(8, 5)
    };
    driven.fetched(0, deleted);
    assert!(driven.leader.have_followers_deleted(3));
    assert!(!driven.leader.have_followers_deleted(4));
    // Broker 8 stays eligible, and its election would bring offset 3 back.
    driven.assign(0, assignment(1, &[7]));
    assert!(!driven.leader.have_followers_deleted(4));
}

#[test]
fn a_follower_truncates_to_the_earlier_end_of_the_shared_epoch() {
    let mut log = LogState::default();
    for (epoch, start) in [(1, 0), (3, 10), (5, 20)] {
        log.epochs.assign(epoch, start);
    }
    log.log_end_offset = 30;
    for (epoch, leader_end, expected) in [(5, 25, 25), (3, 25, 20), (3, 15, 15), (2, 15, 10)] {
        assert_eq!(truncation_point(&log, epoch, leader_end), expected);
    }
    assert_eq!(truncation_point(&log, 0, 4), 0);
}

#[test]
fn a_follower_does_not_apply_an_old_leaders_high_watermark_to_new_records() {
    let mut follower = Follower::new(0);
    follower.assign(Some(7), 1);
    follower.confirmed(10);
    assert!(follower.advance(4));
    follower.assign(Some(8), 2);
    assert!(!follower.advance(10));
    assert_eq!(follower.high_watermark(), 4);
}

#[test]
fn replicas_are_known_to_end_alike_only_after_they_fetch_in_the_new_epoch() {
    let mut driven = Driven::replicated(2, &[7, 8]);
    driven.store(3);
    assert_eq!(driven.fetched(0, fetch(8, 3)), 3);
    driven.assign(2, assignment(2, &[7, 8]));
    // The follower may have records of epoch 1.
    assert!(!driven.leader.do_all_end_at(3));
    driven.fetched(0, fetch(8, 3));
    assert!(driven.leader.do_all_end_at(3));
    driven.assign(3, assignment(3, &[7]));
    assert!(!driven.leader.do_all_end_at(3));
}

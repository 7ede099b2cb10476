//! The replication factor and min ISR of topics for which nothing sets them.

use ringlog_protocol::balance::WithdrawalChange;

use super::*;

impl Cluster {
    /// Starts brokers that do not set `min.insync.replicas`.
    fn unconfigured(count: NodeId, release: Release) -> Cluster {
        let mut cluster = Cluster::around(Controller::for_cluster(config(&[])));
        cluster.controller.set_first_release(release);
        cluster.send(ClusterRequest::Tick);
        (1..=count).for_each(|id| cluster.start_with_min_isr(id, 0));
        cluster
    }

    fn start_with_min_isr(&mut self, id: NodeId, min_isr: u32) {
        let mut registration = self.registration(id);
        registration.min_insync_replicas = min_isr;
        self.start(registration);
    }

    fn default_factor(&mut self) -> Result<i16, KafkaErrorCode> {
        let result = self.create("default", |_| ());
        self.delete("default");
        KafkaErrorCode::error_of(result.error.code()).map_or(Ok(result.replication_factor), Err)
    }

    fn min_isr(&self, of: TopicIdPartition) -> usize {
        let image = self.image();
        let leader = self.state(of).leader;
        image.min_isr_on(leader, of.topic_id, image.replication_factor(of))
    }

    fn finalize(&mut self, validate_only: bool) -> ClusterReply {
        let ids = self.image().brokers().map(|it| it.node_id);
        let releases = ids.map(|id| (id, Some(Release::CURRENT))).collect();
        self.controller.set_node_releases(releases);
        self.send(ClusterRequest::FinalizeRelease {
            release: Release::CURRENT,
            validate_only,
        })
    }
}

#[test]
fn a_topic_gets_three_replicas_or_one_for_each_broker() {
    for (broker_count, factor) in [(1, 1), (2, 2), (3, 3), (5, 3)] {
        assert_eq!(Cluster::of(broker_count).default_factor(), Ok(factor));
    }
    let explicit = |count, value| Cluster::with(count, &[value]).default_factor();
    assert_eq!(explicit(3, "default.replication.factor=1"), Ok(1));
    let too_few = Err(KafkaErrorCode::INVALID_REPLICATION_FACTOR);
    assert_eq!(explicit(2, "default.replication.factor=3"), too_few);
}

#[test]
fn brokers_count_while_they_stop_or_are_down_but_not_while_they_drain() {
    let mut cluster = Cluster::of(3);
    cluster.beat(3, |it| it.wants_shutdown = true);
    assert_eq!(cluster.default_factor(), Ok(3));
    cluster.kill(2);
    assert_eq!(cluster.default_factor(), Ok(3));

    let mut cluster = Cluster::of(3);
    cluster.send(ClusterRequest::Withdraw(WithdrawalChange {
        node_id: 3,
        withdrawal: Withdrawal::Drain,
        is_cancelled: false,
    }));
    assert_eq!(cluster.default_factor(), Ok(2));
}

#[test]
fn a_combined_voter_counts_before_it_has_registered() {
    let mut cluster = Cluster::of(2);
    cluster.controller.set_combined_voters(vec![1, 2, 3]);
    let too_few = Err(KafkaErrorCode::INVALID_REPLICATION_FACTOR);
    assert_eq!(cluster.default_factor(), too_few);
    cluster.restart(3, &[]);
    assert_eq!(cluster.default_factor(), Ok(3));
}

#[test]
fn a_topic_that_precedes_other_brokers_is_reported() {
    let mut cluster = Cluster::of(1);
    cluster.create("early", |_| ());
    for (id, factor) in [(2, Some(2)), (2, None), (3, Some(3)), (4, None)] {
        let registration = cluster.registration(id);
        cluster.send(ClusterRequest::Register(registration));
        let notices = cluster.notices.concat();
        let remedy = factor.map(|it| format!("--replication-factor {it}`"));
        assert_eq!(notices.contains("early"), remedy.is_some(), "{notices}");
        assert!(remedy.is_none_or(|it| notices.contains(&it)), "{notices}");
    }
}

#[test]
fn min_isr_is_2_from_three_replicas_on_unless_it_is_set() {
    for (replicas, min_isr) in [(&[1][..], 1), (&[1, 2], 1), (&[1, 2, 3], 2)] {
        let mut cluster = Cluster::unconfigured(3, Release::CURRENT);
        let of = cluster.partition_on(replicas);
        assert_eq!(cluster.min_isr(of), min_isr);
    }
    for resource in [(2, "t"), (4, "1"), (4, "")] {
        let mut cluster = Cluster::unconfigured(3, Release::CURRENT);
        let of = cluster.partition_on(&[1, 2, 3]);
        cluster.configure(resource, MIN_ISR_KEY, "1");
        assert_eq!(cluster.min_isr(of), 1);
    }
}

#[test]
fn the_second_last_member_of_an_isr_stays_eligible() {
    for (release, expected) in [
        (Release::V0_8, "leader 1 isr [1]"),
        (Release::CURRENT, "leader 1 isr [1] elr [2]"),
    ] {
        let mut cluster = Cluster::unconfigured(3, release);
        let of = cluster.partition_on(&[1, 2, 3]);
        cluster.kill(3);
        cluster.kill(2);
        assert_eq!(cluster.show(of), expected);
    }
}

#[test]
fn replicas_that_a_move_adds_do_not_raise_min_isr() {
    let mut cluster = Cluster::unconfigured(4, Release::CURRENT);
    let of = cluster.partition_on(&[1, 2]);
    cluster.reassign(Some(&[1, 3, 4]));
    cluster.kill(2);
    let expected = "leader 1 isr [1] adding [3, 4] removing [2]";
    assert_eq!((&*cluster.show(of), cluster.min_isr(of)), (expected, 1));
    cluster.set_isr(of, &[1, 3, 4]);
    assert_eq!(cluster.min_isr(of), 2);
}

#[test]
fn finalizing_raises_min_isr_once_no_partition_would_fall_below_it() {
    // An older controller has stored 1 for brokers that do not set the key.
    let mut cluster = Cluster::unconfigured(0, Release::V0_8);
    for id in 1..=3 {
        cluster.start_with_min_isr(id, 1);
        cluster.beat(id, |it| it.is_min_isr_unset = true);
    }
    let of = cluster.partition_on(&[1, 2, 3]);
    cluster.set_isr(of, &[1]);
    for validate_only in [true, false] {
        let reply = format!("{:?}", cluster.finalize(validate_only));
        assert!(reply.contains("1 partition(s), such as t-0"), "{reply}");
    }
    cluster.set_isr(of, &[1, 2]);
    assert_eq!(cluster.finalize(true), ClusterReply::Done);
    assert_eq!(cluster.min_isr(of), 1);
    assert_eq!(cluster.finalize(false), ClusterReply::Done);
    cluster.fail_over();
    assert_eq!(cluster.min_isr(of), 2);
}

#[test]
fn an_explicit_min_isr_of_1_survives_finalization() {
    let mut cluster = Cluster::unconfigured(0, Release::V0_8);
    (1..=3).for_each(|id| cluster.start_with_min_isr(id, 1));
    let of = cluster.partition_on(&[1, 2, 3]);
    cluster.set_isr(of, &[1]);
    assert_eq!(cluster.finalize(false), ClusterReply::Done);
    assert_eq!(cluster.min_isr(of), 1);
    // The report may reach a new controller only now.
    cluster.beat(1, |it| it.is_min_isr_unset = true);
    assert_eq!(cluster.min_isr(of), 2);
}

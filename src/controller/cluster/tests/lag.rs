//! The time that a broker needs to catch up.

use super::*;

impl Cluster {
    fn report_lag(&mut self, leader: NodeId, bytes: u64, bytes_per_second: u64) {
        let lag = BrokerLag {
            replica_count: 1,
            bytes,
            bytes_per_second,
        };
        self.beat(leader, |it| it.health.lags = [(3, lag)].into());
    }

    fn catch_up_seconds(&self) -> Option<u64> {
        self.controller.catch_up_times()[&3].map(|it| it.as_secs())
    }
}

#[test]
fn the_time_to_catch_up_adds_up_all_leaders_and_is_unknown_until_all_have_reported() {
    let mut cluster = Cluster::of(3);
    cluster.create("t", |topic| {
        let replicas = [vec![1, 2, 3], vec![2, 1, 3]];
        let assignments = (0..)
            .zip(replicas)
            .map(|(partition, broker_ids)| ManualAssignment {
                partition,
                broker_ids,
            });
        topic.assignments.extend(assignments);
    });
    assert_eq!(cluster.catch_up_seconds(), Some(0));
    cluster.send(ClusterRequest::Degrade {
        node_id: 3,
        is_cancelled: false,
    });
    assert_eq!(cluster.catch_up_seconds(), None);
    cluster.report_lag(1, 0, 0);
    assert_eq!(cluster.catch_up_seconds(), None);
    cluster.report_lag(2, 600, 0);
    assert_eq!(cluster.catch_up_seconds(), None);
    cluster.report_lag(1, 0, 20);
    cluster.report_lag(2, 600, 10);
    assert_eq!(cluster.catch_up_seconds(), Some(20));

    cluster.send(ClusterRequest::Degrade {
        node_id: 3,
        is_cancelled: true,
    });
    assert_eq!(cluster.catch_up_seconds(), Some(20));
    cluster.kill(2);
    assert_eq!(cluster.catch_up_seconds(), None);
}

//! Shows that the checks fail when replication is broken.

use std::time::Duration;

use ringlog_broker::shard::BrokenReplication;
use ringlog_io::sim::{DiskFault, PortFault};
use ringlog_protocol::types::NodeId;

use super::nodes::{Cluster, Ending};
use super::plan::Plan;
use super::run::run_script;
use super::tests::wait_for_topics;
use super::{ClusterOptions, run_cluster_seed};
use crate::directed::assert_detects;

/// The producer sends a batch within this time.
const WRITE_TIME: Duration = Duration::from_millis(600);

/// No script's fault lasts long enough to shrink the ISR, and leaders stay where they are.
const SETTINGS: [&str; 6] = [
    "cluster.degradation.enable=false",
    "replica.lag.time.max.ms=20000",
    "broker.session.timeout.ms=3000",
    "broker.heartbeat.interval.ms=200",
    "auto.leader.rebalance.enable=false",
    "replica.push.window.max.bytes=262144",
];

/// Runs the script of a flag, after which an ISR member must lack committed records.
fn assert_caught(flag: BrokenReplication) {
    let script = match flag {
        BrokenReplication::TruncatesToHighWatermark => change_leader_before_the_commit_is_known,
        BrokenReplication::AcknowledgesBeforeIsr | BrokenReplication::CountsPushedAsStored => {
            pause_a_follower
        }
        BrokenReplication::ReportsBeforeFlush => cut_power_during_a_flush,
        BrokenReplication::MirrorTrustsSource => unreachable!("the mirror's tests have its script"),
    };
    let adjust = |plan: &mut Plan| {
        plan.simplify(3);
        plan.settings.extend(SETTINGS.map(str::to_owned));
        if flag == BrokenReplication::ReportsBeforeFlush {
            // The write must complete before its flush, and must not wait for a round's.
            let settings = [
                "shard.journal.bytes=0",
                "shard.write.dsync.enable=false",
                "shard.journal.route=small",
            ];
            plan.settings.extend(settings.map(str::to_owned));
        }
    };
    assert_detects(flag, "can become leader, but its log", |seed, broken| {
        let options = ClusterOptions {
            broken,
            ..ClusterOptions::new(seed)
        };
        let outcome = run_script(&options, adjust, |cluster| {
            wait_for_topics(cluster);
            cluster.run_for(WRITE_TIME);
            script(cluster);
            cluster.check_candidates();
        });
        outcome.violation
    });
}

/// Returns the leader of the topic's partition, and then its followers in the order of election.
fn replicas(cluster: &Cluster) -> [NodeId; 3] {
    let metadata = cluster.shared.metadata();
    let (_, history) = metadata.live().find(|it| it.1.name == "plain-0").unwrap();
    let mut replicas = history.latest.replicas.clone();
    replicas.sort_by_key(|id| *id != history.latest.leader);
    replicas.try_into().unwrap()
}

fn pause_a_follower(cluster: &mut Cluster) {
    let [_, follower, _] = replicas(cluster);
    cluster.pause(follower, 2 * WRITE_TIME);
    cluster.run_for(WRITE_TIME);
}

fn cut_power_during_a_flush(cluster: &mut Cluster) {
    let [_, follower, _] = replicas(cluster);
    let machine = cluster.machine(follower);
    cluster.sim.lose_all_unflushed_data();
    (cluster.sim).delay_disk(machine, DiskFault::Flush, 2 * WRITE_TIME);
    cluster.run_for(WRITE_TIME);
    cluster.sim.end_disk_delays(machine);
    cluster.end(follower, Ending::PowerLoss);
    cluster.restart_after(follower, Duration::ZERO);
}

/// The last follower stores a batch, but never learns that it is committed (KIP-101).
fn change_leader_before_the_commit_is_known(cluster: &mut Cluster) {
    let [leader, successor, last] = replicas(cluster);
    let set_isolation = |cluster: &Cluster, fault| {
        for other in [leader, successor] {
            for (from, to) in [(last, other), (other, last)] {
                let address = cluster.shared.plan.address(to);
                (cluster.sim).set_port_fault(cluster.machine(from), address, fault);
            }
        }
    };
    cluster.pause(successor, 2 * WRITE_TIME);
    cluster.run_for(WRITE_TIME);
    set_isolation(cluster, Some(PortFault::Blocked));
    cluster.run_for(2 * WRITE_TIME);
    cluster.end(leader, Ending::Kill);
    cluster.eventually(|it| {
        let has_changed = replicas(it)[0] == successor;
        has_changed.then_some(()).ok_or("no new leader".to_owned())
    });
    cluster.run_for(WRITE_TIME);
    set_isolation(cluster, None);
    cluster.restart_after(leader, Duration::ZERO);
}

#[test]
fn truncating_to_the_high_watermark_is_caught() {
    assert_caught(BrokenReplication::TruncatesToHighWatermark);
}

#[test]
fn acknowledging_before_the_isr_is_caught() {
    assert_caught(BrokenReplication::AcknowledgesBeforeIsr);
}

#[test]
fn reporting_before_the_flush_is_caught() {
    assert_caught(BrokenReplication::ReportsBeforeFlush);
}

#[test]
fn counting_pushed_records_as_stored_is_caught() {
    assert_caught(BrokenReplication::CountsPushedAsStored);
}

#[test]
#[ignore = "searches seeds"]
fn search_finds_every_broken_rule() {
    for flag in [
        BrokenReplication::TruncatesToHighWatermark,
        BrokenReplication::AcknowledgesBeforeIsr,
        BrokenReplication::ReportsBeforeFlush,
        BrokenReplication::CountsPushedAsStored,
    ] {
        let violation = |seed, broken| {
            let options = ClusterOptions {
                broken,
                ..ClusterOptions::new(seed)
            };
            run_cluster_seed(&options).violation
        };
        // A producer may notice lost records first, through its sequence numbers.
        let is_about_records = |text: String| {
            (["committed", "went back", "differ"].iter()).any(|it| text.contains(it))
        };
        let seed = (0..200).find(|&it| violation(it, Some(flag)).is_some_and(is_about_records));
        let seed = seed.unwrap_or_else(|| panic!("no check of the records noticed {flag:?}"));
        assert_eq!(violation(seed, None), None, "{flag:?}, seed {seed}");
    }
}

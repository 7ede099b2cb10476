//! Scripted faults of a cluster, and the checks of its records.

use std::path::Path;
use std::time::Duration;

use ringlog_protocol::messages::BrokerId;
use ringlog_protocol::types::{NodeId, TopicIdPartition};

use super::checker::{PartitionRecords, SentRecord};
use super::clients::reassign;
use super::event::Event;
use super::nodes::{Cluster, Ending};
use super::plan::{LOG_DIRECTORY, Plan, SECOND_DIRECTORY};
use super::run::run_script;
use super::{ClusterOptions, run_cluster_seed};

pub(super) fn wait_for_topics(cluster: &mut Cluster) {
    cluster.eventually(|it| {
        let has_topics = it.shared.count_of(Event::CommitAcknowledged) > 0;
        has_topics.then_some(()).ok_or("no commit")?;
        it.check_in_sync()
    });
}

/// Takes a node's replicas away or gives them back, one after the other.
fn reassign_all(cluster: &mut Cluster, id: NodeId, all: &[TopicIdPartition], is_wanted: bool) {
    for of in all {
        let (topic, mut target) = {
            let history = &cluster.shared.metadata().partitions[of];
            (history.topic.clone(), history.latest.replicas.clone())
        };
        target.retain(|it| *it != id);
        target.extend(is_wanted.then_some(id));
        cluster.run_client(Duration::from_millis(200), |mut link| {
            let target = target.iter().copied().map(BrokerId).collect();
            let (topic, index) = (topic.clone(), of.partition);
            async move { reassign(&mut link, &topic, index, Some(target)).await }
        });
    }
}

/// Reassigns a node's replicas away and back while its second disk hangs.
fn reassign_away_and_back(seed: u64, pause: Duration) {
    let adjust = |plan: &mut Plan| plan.directories = &[LOG_DIRECTORY, SECOND_DIRECTORY];
    let script = |cluster: &mut Cluster| {
        wait_for_topics(cluster);
        let id = *cluster.shared.plan.brokers().last().unwrap();
        let metadata = cluster.shared.metadata();
        let own = metadata
            .live()
            .filter(|(_, it)| it.latest.replicas.contains(&id));
        let mut own: Vec<_> = own.collect();
        // The first deletion hangs, and the node applies the other changes together.
        own.sort_by_key(|(_, it)| cluster.replica_directory(id, it).starts_with(LOG_DIRECTORY));
        let mut own: Vec<_> = own.into_iter().map(|(of, _)| of).collect();
        drop(metadata);
        let (machine, hang) = (cluster.machine(id), pause + Duration::from_secs(8));
        cluster
            .sim
            .hang_disk(machine, Path::new(SECOND_DIRECTORY), hang);
        reassign_all(cluster, id, &own, false);
        cluster.run_for(pause);
        own.rotate_left(1);
        reassign_all(cluster, id, &own, true);
        cluster.run_for(hang - pause);
    };
    let outcome = run_script(&ClusterOptions::new(seed), adjust, script);
    assert_eq!(outcome.violation, None, "seed {seed}");
}

#[test]
fn a_replica_that_is_given_back_at_once_has_its_directory_recorded() {
    reassign_away_and_back(0, Duration::ZERO);
}

#[test]
fn a_replica_that_is_given_back_during_its_deletion_is_copied_again() {
    reassign_away_and_back(1, Duration::from_secs(6));
}

#[test]
fn a_broker_starts_with_second_copies_of_its_replicas() {
    let adjust = |plan: &mut Plan| plan.directories = &[LOG_DIRECTORY, SECOND_DIRECTORY];
    let script = |cluster: &mut Cluster| {
        wait_for_topics(cluster);
        let id = cluster
            .shared
            .metadata()
            .live()
            .next()
            .unwrap()
            .1
            .latest
            .leader;
        cluster.end_and_wait(id, Ending::Stop);
        for (_, history) in cluster.shared.metadata().live() {
            let own = cluster.replica_directory(id, history);
            let other = cluster
                .shared
                .plan
                .directories
                .iter()
                .find(|it| !own.starts_with(it));
            let copy = Path::new(other.unwrap()).join(&history.name);
            for (path, bytes) in cluster.read_tree(id, &own) {
                let path = copy.join(path.file_name().unwrap());
                cluster
                    .sim
                    .put_file(cluster.machine(id), &path, &bytes)
                    .unwrap();
            }
        }
        cluster.start(id);
        assert!(!cluster.nodes[&id].second_copies.is_empty());
    };
    assert_eq!(
        run_script(&ClusterOptions::new(0), adjust, script).violation,
        None
    );
}

#[test]
fn full_replication_returns_while_a_broker_stays_down() {
    let script = |cluster: &mut Cluster| {
        wait_for_topics(cluster);
        let id = cluster
            .shared
            .metadata()
            .live()
            .next()
            .unwrap()
            .1
            .latest
            .leader;
        cluster.end_and_wait(id, Ending::PowerLoss);
        cluster.eventually(|it| {
            let metadata = it.shared.metadata();
            let mut states = metadata.live().map(|(_, it)| &it.latest);
            let lacking = states.find(|it| it.replicas.contains(&id) || !it.is_in_sync());
            lacking.map_or(Ok(()), |it| Err(format!("{it:?} lacks a replica")))
        });
        assert!(cluster.shared.count_of(Event::MoveCompleted) > 0);
        cluster.start(id);
    };
    let options = ClusterOptions {
        has_balancer: true,
        ..ClusterOptions::new(0)
    };
    // The balancer leaves an operator's reassignment to the dead broker alone.
    // It also waits for a rack whose only broker is down.
    let adjust = |plan: &mut Plan| (plan.may_reassign, plan.rack_count) = (false, 0);
    assert_eq!(run_script(&options, adjust, script).violation, None);
}

#[test]
fn a_reassigned_replica_that_cannot_be_listed_may_stay() {
    let options = ClusterOptions {
        has_balancer: true,
        ..ClusterOptions::new(1_000_000_019)
    };
    assert_eq!(run_cluster_seed(&options).violation, None);
}

#[test]
fn a_single_node_that_never_served_forms_a_new_cluster() {
    let options = ClusterOptions {
        steps: 1,
        ..ClusterOptions::new(431)
    };
    assert_eq!(run_cluster_seed(&options).violation, None);
}

/// Records 0 to 2 of one producer, with the keys 0, 1 and 0. Record 1 is committed at offset 5.
fn three_records() -> PartitionRecords {
    let mut records = PartitionRecords::default();
    for key in [0, 1, 0] {
        records.send(SentRecord {
            producer: Some(7),
            key,
            is_tombstone: false,
        });
    }
    records.commit(5, 1).unwrap();
    records
}

#[test]
fn changed_duplicated_and_reordered_records_are_caught() {
    for (offset, id, expected) in [
        (5, 2, "replaced"),
        (6, 1, "duplicated"),
        (4, 2, "reordered"),
        (6, 0, "reordered"),
    ] {
        let violation = three_records().commit(offset, id).unwrap_err();
        assert!(violation.contains(expected), "{violation}");
    }
}

#[test]
fn compaction_may_remove_only_replaced_records() {
    let mut records = three_records();
    records.commit(4, 0).unwrap();
    assert_eq!(records.compacted(0..5), Ok(()));
    assert!(records.compacted(0..6).is_err());
}

#[test]
fn an_epoch_and_an_offset_identify_one_record() {
    let mut records = three_records();
    records.written_in(3, 5, 1).unwrap();
    assert_eq!(records.written_in(4, 5, 2), Ok(()));
    assert!(records.written_in(3, 5, 2).is_err());
}

#[test]
fn a_lookup_by_time_must_find_the_first_record_that_is_kept() {
    let mut records = three_records();
    records.timestamps.extend([(4, 20), (5, 10), (6, 30)]);
    assert_eq!(records.found_by_time(20, 4, 0), Ok(()));
    assert_eq!(records.found_by_time(20, 6, 5), Ok(()));
    for (found, start) in [(6, 0), (-1, 0), (5, 5)] {
        assert!(records.found_by_time(20, found, start).is_err());
    }
}

#[test]
fn a_majority_elects_leaders_after_all_nodes_have_crashed() {
    let mut led_count = 0;
    for seed in 0..3 {
        let script = |cluster: &mut Cluster| {
            for ending in [Ending::Kill, Ending::PowerLoss, Ending::PowerLoss] {
                wait_for_topics(cluster);
                cluster.return_without(3, ending);
            }
            led_count += cluster.shared.count_of(Event::LedByMajority);
        };
        // A random plan may have no partition that can elect a leader without node 3.
        let adjust = |plan: &mut Plan| {
            if seed == 0 {
                plan.simplify(3);
            }
        };
        let outcome = run_script(&ClusterOptions::new(seed), adjust, script);
        assert_eq!(outcome.violation, None, "seed {seed}");
    }
    assert!(led_count > 0);
}

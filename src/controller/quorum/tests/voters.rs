//! AddVoter and RemoveVoter.

use ringlog_protocol::types::DirectoryId;

use super::cluster::{Cluster, PORT, SECOND};
use crate::quorum::{QuorumReply, QuorumRequest};

fn add(cluster: &Cluster, node: usize) -> QuorumRequest {
    QuorumRequest::AddVoter {
        node_id: node as i32,
        directory_id: cluster.members[node].options.directory_id,
        host: cluster.host(node),
        port: PORT,
    }
}

fn remove(cluster: &Cluster, node: usize) -> QuorumRequest {
    QuorumRequest::RemoveVoter {
        node_id: node as i32,
        directory_id: cluster.members[node].options.directory_id,
    }
}

/// Sends a request through a node, and returns Kafka's error code.
fn code(cluster: &Cluster, node: usize, request: QuorumRequest) -> i16 {
    match cluster.admin(node, request) {
        QuorumReply::Changed => 0,
        QuorumReply::Rejected { code, .. } => code,
        other => panic!("{other:?}"),
    }
}

#[test]
fn an_unlisted_controller_votes_only_after_it_is_added() {
    let mut cluster = Cluster::started(1, 3);
    let node = cluster.add(true);
    assert_eq!(code(&cluster, 0, add(&cluster, node)), 7);
    cluster.start(node);
    cluster.converge();
    cluster.sim.run_for(SECOND);
    assert_eq!(cluster.file(node), None);
    assert_eq!(code(&cluster, node, add(&cluster, node)), 0);
    assert_eq!(code(&cluster, 1, add(&cluster, node)), 126);
    cluster.await_voters(&[0, 1, 2, 3]);
    assert_eq!(cluster.describe(0).observers, []);
    cluster.kill(0);
    cluster.converge();
}

#[test]
fn controllers_with_auto_join_become_voters_until_they_are_removed() {
    for seed in 0..4 {
        let mut cluster = Cluster::started(seed, 3);
        for node in [cluster.add(true), cluster.add(true)] {
            cluster.members[node].options.config.auto_join = true;
            cluster.start(node);
        }
        cluster.await_voters(&[0, 1, 2, 3, 4]);
        cluster.converge();
        assert_eq!(code(&cluster, 0, remove(&cluster, 4)), 0);
        cluster.kill(4);
        cluster.start(4);
        cluster.converge();
        cluster.sim.run_for(SECOND * 3);
        cluster.await_voters(&[0, 1, 2, 3]);
    }
}

#[test]
fn removed_voters_stay_observers_and_the_last_one_remains() {
    for seed in 0..6 {
        let mut cluster = Cluster::started(seed, 3);
        let mut voters = vec![0, 1, 2];
        for _ in 0..2 {
            let leader = cluster.leader();
            assert_eq!(
                code(&cluster, seed as usize % 3, remove(&cluster, leader)),
                0
            );
            voters.retain(|node| *node != leader);
            cluster.await_voters(&voters);
            cluster.converge();
        }
        (0..3).for_each(|node| cluster.kill(node));
        cluster.start_all();
        cluster.converge();
        cluster.sim.run_for(SECOND * 3);
        cluster.await_voters(&voters);
        for node in 0..3 {
            assert_eq!(code(&cluster, 0, remove(&cluster, node)), 127);
        }
        for node in (0..3).filter(|node| !voters.contains(node)) {
            assert_eq!(code(&cluster, 0, add(&cluster, node)), 0);
        }
        cluster.await_voters(&[0, 1, 2]);
    }
}

#[test]
fn a_removal_needs_the_directory_id_and_must_leave_a_running_majority() {
    let mut cluster = Cluster::started(1, 3);
    let leader = cluster.leader();
    let (down, up) = ((leader + 1) % 3, (leader + 2) % 3);
    let wrong = QuorumRequest::RemoveVoter {
        node_id: up as i32,
        directory_id: DirectoryId([9; 16]),
    };
    assert_eq!(code(&cluster, up, wrong), 127);
    cluster.kill(down);
    cluster.sim.run_for(SECOND / 10);
    assert_eq!(code(&cluster, up, remove(&cluster, up)), 7);
    assert_eq!(code(&cluster, up, remove(&cluster, down)), 0);
    cluster.start(down);
    cluster.converge();
    cluster.sim.run_for(SECOND * 2);
    assert_eq!(cluster.describe(down).observers[0].node_id, down as i32);
}

#[test]
fn a_stopped_controller_can_be_unregistered_unless_it_is_a_voter() {
    let mut cluster = Cluster::started(1, 3);
    let (controller, broker) = (cluster.add(true), cluster.add(false));
    cluster.start(controller);
    cluster.start(broker);
    cluster.converge();
    cluster.kill(controller);
    cluster.sim.run_for(SECOND);
    assert_eq!(cluster.describe(0).observers.len(), 2);
    let unregister = |node_id| code(&cluster, 0, QuorumRequest::Unregister { node_id });
    assert_eq!([1, 3, 3, 4].map(unregister), [42, 0, 136, 136]);
    assert_eq!(cluster.describe(0).observers.len(), 1);
}

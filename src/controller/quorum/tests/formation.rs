//! First starts, conversion of a single node, and nodes with the wrong identity.

use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use ringlog_config::InitialVoters;
use ringlog_log_state::FirstQuorum;
use ringlog_protocol::types::DirectoryId;

use super::cluster::{Cluster, PORT, SECOND, encode};
use crate::quorum::error::NodeError;
use crate::quorum::{Quorum, QuorumReply, QuorumRequest};

fn check_founding(cluster: &Cluster, node: usize) -> Result<(), NodeError> {
    let (member, options) = (
        &cluster.members[node],
        cluster.members[node].options.clone(),
    );
    let check = |reactor| async move { Quorum::check_founding(&reactor, &options).await };
    cluster.sim.run(member.machine, check)
}

fn found(cluster: &Cluster, node: usize) {
    let (member, options) = (
        &cluster.members[node],
        cluster.members[node].options.clone(),
    );
    let entry = (5, Bytes::from_static(b"converted"));
    member.history.borrow_mut().acknowledged.push(entry.clone());
    let found =
        |reactor| async move { Quorum::found(&reactor, &options, 9, encode(&[entry])).await };
    cluster.sim.run(member.machine, found).unwrap();
}

#[test]
fn voters_that_start_together_elect_a_leader_at_once() {
    for count in [1, 2, 3, 5] {
        let mut cluster = Cluster::new(count as u64, count);
        cluster.start_all();
        cluster.leader();
        assert!(
            cluster.sim.now().0 < 600_000_000,
            "{count}: {:?}",
            cluster.sim.now()
        );
        cluster.await_voters(&Vec::from_iter(0..count));
        cluster.converge();
    }
}

#[test]
fn if_a_majority_suffices_a_minority_waits_and_a_late_voter_joins() {
    let mut cluster = Cluster::new(1, 3);
    cluster.configure(|options| options.config.waits_for_all_voters = false);
    cluster.start(1);
    cluster.sim.run_for(SECOND * 15);
    let reason = cluster.quorum(1).unwrap().waiting_reason();
    assert!(reason.contains("node 2 at 10.0.0.4:9093: "), "{reason}");
    assert_eq!((cluster.active(), cluster.file(1)), (None, None));
    cluster.start(2);
    cluster.write(2, 3, 8);
    cluster.start(0);
    cluster.await_voters(&[0, 1, 2]);
    cluster.kill(1);
    cluster.converge();
}

#[test]
fn waiting_for_all_voters_delays_only_the_first_election() {
    let mut cluster = Cluster::new(1, 3);
    cluster.start(0);
    cluster.start(1);
    cluster.sim.run_for(SECOND * 15);
    assert_eq!(cluster.active(), None);
    cluster.start(2);
    cluster.await_voters(&[0, 1, 2]);
    cluster.replace_disk(0);
    cluster.start(0);
    cluster.await_voters(&[0, 1, 2]);
    (0..3).for_each(|node| cluster.kill(node));
    cluster.start(0);
    cluster.start(1);
    cluster.converge();
}

#[test]
fn two_empty_voters_never_replace_the_quorum() {
    for survivor in 0..3 {
        let mut cluster = Cluster::started(survivor as u64, 3);
        cluster.converge();
        cluster.kill(survivor);
        let lost = [(survivor + 1) % 3, (survivor + 2) % 3];
        for node in lost {
            cluster.replace_disk(node);
            cluster.start(node);
        }
        let assert_waiting = |cluster: &Cluster, expected: &str| {
            cluster.sim.run_for(SECOND * 15);
            assert_eq!(cluster.active(), None);
            for node in lost {
                assert_eq!(cluster.file(node), None);
                let reason = cluster.quorum(node).unwrap().waiting_reason();
                assert!(reason.contains(expected), "{reason}");
            }
        };
        assert_waiting(&cluster, "needs 3 of its 3 voters");
        cluster.start(survivor);
        assert_waiting(&cluster, "ringlog cluster recover");
        cluster.isolate(survivor);
        for node in lost {
            cluster.kill(node);
            cluster.start(node);
        }
        assert_waiting(&cluster, "needs 3 of its 3 voters");
    }
}

#[test]
fn formation_survives_power_loss_at_any_time() {
    for seed in 0..50 {
        let mut cluster = Cluster::new(seed, 3);
        cluster.configure(|options| options.config.waits_for_all_voters = seed >= 20);
        let mut random = cluster.sim.random("cuts");
        for _ in 0..4 {
            for node in 0..3 {
                if !cluster.is_running(node) && random.chance(0.8) {
                    cluster.start(node);
                }
            }
            let deadline = cluster.sim.now() + SECOND * 4;
            let has_file = || (0..3).any(|node| cluster.file(node).is_some());
            cluster
                .sim
                .run_until(|sim| has_file() || sim.now() > deadline || !sim.step());
            let micros = random.below(400_000) >> random.below(10);
            cluster.sim.run_for(Duration::from_micros(micros));
            for member in cluster.members.iter().filter(|_| random.coin()) {
                cluster.sim.power_cut(member.machine);
            }
        }
        cluster.start_all();
        cluster.await_voters(&[0, 1, 2]);
        cluster.converge();
    }
}

#[test]
fn a_converted_node_grows_to_three_voters_despite_power_loss() {
    for seed in 0..20 {
        let mut cluster = Cluster::new(seed, 3);
        let mut random = cluster.sim.random("cuts");
        cluster.start(0);
        cluster.start(2);
        cluster.sim.run_for(SECOND * 5);
        check_founding(&cluster, 1).unwrap();
        found(&cluster, 1);
        for _ in 0..seed % 5 {
            cluster.start_all();
            cluster
                .sim
                .run_for(Duration::from_millis(random.below(200)));
            cluster
                .sim
                .power_cut(cluster.members[random.below(3) as usize].machine);
        }
        cluster.start_all();
        cluster.await_voters(&[0, 1, 2]);
        cluster.kill(1);
        cluster.converge();
    }
}

#[test]
fn a_node_may_not_found_a_quorum_beside_another() {
    let mut cluster = Cluster::started(1, 3);
    cluster.replace_disk(0);
    let reason = check_founding(&cluster, 0).unwrap_err().to_string();
    assert!(
        reason.contains("already belongs to a metadata quorum"),
        "{reason}"
    );
    cluster.members[0].options.cluster_id = "second".to_owned();
    assert!(
        check_founding(&cluster, 0)
            .unwrap_err()
            .to_string()
            .contains("has cluster ID")
    );
    cluster.members[0].options.cluster_id = "first".to_owned();
    cluster.members[0].options.first_quorum = FirstQuorum::Standalone;
    cluster.start(0);
    cluster.await_voters(&[0, 1, 2]);
}

#[test]
fn quorums_with_the_same_cluster_id_do_not_mix() {
    let mut cluster = Cluster::started(1, 3);
    cluster.write(0, 10, 8);
    cluster.replace_disk(0);
    cluster.members[0].history = Rc::default();
    found(&cluster, 0);
    cluster.start(0);
    cluster.sim.run_for(SECOND * 5);
    cluster.write(1, 1, 8);
    assert_eq!(cluster.describe(0).voters.len(), 1);
    assert_eq!(cluster.members[0].recorder.entries.borrow().len(), 1);
    let reason = cluster.quorum(1).unwrap().waiting_reason();
    assert!(reason.contains("different quorums"), "{reason}");
}

#[test]
fn only_the_node_with_the_wrong_cluster_id_stops() {
    for starts_late in [false, true] {
        let mut cluster = Cluster::new(1, 3);
        let observer = cluster.add(false);
        cluster.start(1);
        cluster.start(2);
        if starts_late {
            cluster.start(0);
            cluster.await_voters(&[0, 1, 2]);
            cluster.replace_disk(0);
        }
        for node in [0, observer] {
            cluster.members[node].options.cluster_id = "second".to_owned();
            cluster.start(node);
            let reason = cluster.await_failure(node);
            assert!(reason.contains("cluster ID second") && reason.contains("cluster ID first"));
            assert_eq!(cluster.file(node), None);
        }
        cluster.members[0].options.cluster_id = "first".to_owned();
        cluster.start(0);
        cluster.converge();
        assert!(cluster.is_running(1) && cluster.is_running(2));
    }
}

#[test]
fn a_duplicate_node_id_stops_the_newcomer() {
    let mut cluster = Cluster::started(1, 3);
    for node_id in 0..3 {
        let copy = cluster.add(true);
        cluster.members[copy].options.node_id = node_id;
        cluster.start(copy);
        let reason = cluster.await_failure(copy);
        assert!(
            reason.contains(&format!("node ID {node_id} is already used")),
            "{reason}"
        );
        assert_eq!(cluster.file(copy), None);
        assert_eq!(cluster.members[copy].recorder.restored_index.get(), None);
    }
    cluster.await_voters(&[0, 1, 2]);
}

#[test]
fn a_replaced_disk_does_not_vote_until_it_has_joined() {
    let mut cluster = Cluster::started(1, 3);
    cluster.kill(2);
    cluster.write(0, 1, 8);
    cluster.kill(0);
    cluster.replace_disk(1);
    cluster.start(1);
    cluster.start(2);
    cluster.sim.run_for(SECOND * 10);
    assert_eq!(
        cluster.active(),
        None,
        "the acknowledged entry would be lost"
    );
    cluster.start(0);
    cluster.await_voters(&[0, 1, 2]);
    cluster.converge();
}

#[test]
fn an_observer_finds_the_leader_through_one_bootstrap_server() {
    let mut cluster = Cluster::started(1, 3);
    let (observer, entry_point) = (cluster.add(false), (cluster.leader() + 1) % 3);
    let address = (cluster.host(entry_point), PORT);
    let config = &mut cluster.members[observer].options.config;
    (config.voters, config.bootstrap_servers) = (Vec::new(), vec![address]);
    cluster.start(observer);
    cluster.write(observer, 2, 8);
    cluster.converge();
    cluster.sim.run_for(SECOND);
    let quorum = cluster.describe(observer);
    let [state] = &quorum.observers[..] else {
        panic!("{quorum:?}");
    };
    assert_eq!(
        (state.node_id, state.directory_id),
        (3, DirectoryId([4; 16]))
    );
    assert_eq!(state.log_end_offset, quorum.high_watermark);
    assert!(state.last_caught_up > 0 && state.last_caught_up == state.last_fetch);
    cluster.isolate(cluster.leader());
    cluster.write(observer, 1, 8);
}

#[test]
fn initial_voters_form_a_quorum_and_may_then_move_or_leave() {
    let mut cluster = Cluster::new(1, 3);
    let entries = (0..3).map(|node| {
        let directory_id = cluster.members[node].options.directory_id;
        format!("{node}@{}:{PORT}:{directory_id},", cluster.host(node))
    });
    let voters = InitialVoters::parse(&entries.collect::<String>()).unwrap();
    cluster.configure(|options| {
        options.config.voters.clear();
        options.first_quorum = FirstQuorum::Listed(voters.clone());
    });
    cluster.start(0);
    cluster.sim.run_for(SECOND * 10);
    let reason = cluster.quorum(0).unwrap().waiting_reason();
    assert!(reason.contains("needs 3 of its 3 voters"), "{reason}");
    cluster.kill(0);
    cluster.configure(|options| options.config.waits_for_all_voters = false);
    cluster.start(0);
    cluster.start(1);
    cluster.write(cluster.leader(), 3, 8);
    let absent = cluster.describe(0).voters.remove(2);
    assert_eq!(absent.directory_id, cluster.members[2].options.directory_id);

    // Node 2 first starts on another machine than the listed one.
    let spare = cluster.add(true);
    let spare = cluster.members.remove(spare);
    cluster.members[2].machine = spare.machine;
    cluster.members[2].options.config = spare.options.config;
    cluster.start(2);
    cluster.await_voters(&[0, 1, 2]);

    let (node_id, directory_id) = (2, absent.directory_id);
    let request = QuorumRequest::RemoveVoter {
        node_id,
        directory_id,
    };
    assert_eq!(cluster.admin(0, request), QuorumReply::Changed);
    cluster.kill(2);
    cluster.start(2);
    cluster.converge();
    cluster.await_voters(&[0, 1]);
}

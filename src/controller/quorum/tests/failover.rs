//! Elections after crashes, partitions and shutdowns, and the outcome of requests during them.

use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use ringlog_io::sim::DiskFault;

use super::cluster::{Cluster, SECOND};
use crate::quorum::QuorumError;

#[test]
fn a_killed_leader_is_replaced_within_300_ms() {
    for seed in 0..8 {
        let mut cluster = Cluster::started(seed, [3, 5][seed as usize % 2]);
        let observer = cluster.add(false);
        cluster.start(observer);
        cluster.converge();
        let killed_at = cluster.sim.now();
        cluster.kill(cluster.leader());
        let leader = cluster.leader() as i32;
        let elapsed = cluster.sim.now().since(killed_at);
        assert!(
            elapsed < Duration::from_millis(300),
            "seed {seed}: {elapsed:?}"
        );
        cluster.sim.run_for(SECOND / 4);
        assert_eq!(cluster.quorum(observer).unwrap().leader_id(), Some(leader));
        cluster.converge();
    }
}

#[test]
fn an_isolated_leader_steps_down_and_rejoins() {
    for seed in 0..4 {
        let cluster = Cluster::started(seed, 3);
        let old = cluster.leader();
        cluster.isolate(old);
        let term = cluster.active().unwrap().0;
        let propose = |entry: &'static [u8]| {
            let entry = Bytes::from_static(entry);
            cluster.on(
                old,
                |quorum| async move { quorum.propose(term, entry).await },
            )
        };
        assert!(matches!(propose(b""), Err(QuorumError::Refused(_))));
        assert_eq!(propose(b"lost"), Err(QuorumError::TimedOut));
        assert_eq!(propose(b"late"), Err(QuorumError::NotLeader));
        let call = cluster.on(old, |quorum| async move {
            quorum.call(Bytes::new(), SECOND).await
        });
        assert_eq!(call, Err(QuorumError::NotLeader));
        cluster.write((old + 1) % 3, 2, 8);
        cluster.sim.run_for(SECOND * 5);
        let reason = cluster.quorum(old).unwrap().waiting_reason();
        assert!(reason.contains("needs 2 of its 3 voters"), "{reason}");
        let active = cluster.active();
        cluster.heal();
        cluster.converge();
        assert_eq!(
            cluster.active(),
            active,
            "the returning voter caused an election"
        );
        let entries = cluster.members[old].recorder.entries.borrow();
        assert!(entries.iter().all(|(_, entry)| entry != "lost"));
    }
}

#[test]
fn a_stopping_leader_hands_over_and_releases_the_application() {
    for seed in 0..4 {
        let cluster = Cluster::started(seed, 3);
        let (old, asked_at) = (cluster.leader(), cluster.sim.now());
        cluster.on(old, |quorum| async move { quorum.stop().await });
        assert_ne!(cluster.leader(), old);
        assert!(cluster.sim.now().since(asked_at) < SECOND / 4);
        // The cluster and the process body hold the remaining references.
        assert_eq!(Rc::strong_count(&cluster.members[old].recorder), 2);
        let call = cluster.on(old, |quorum| async move {
            quorum.call(Bytes::new(), SECOND).await
        });
        assert_eq!(call, Err(QuorumError::Stopped));
        cluster.kill(old);
        cluster.converge();
    }
}

#[test]
fn a_leader_whose_disk_hangs_hands_over() {
    for seed in 0..3 {
        let cluster = Cluster::started(seed, 3);
        let old = cluster.leader();
        let began = cluster.sim.now();
        cluster
            .sim
            .hang_disk(cluster.members[old].machine, "/".as_ref(), SECOND * 15);
        cluster.write((old + 1) % 3, 3, 8);
        assert!(cluster.sim.now().since(began) < SECOND * 5, "seed {seed}");
        assert_ne!(cluster.leader(), old);
        cluster.converge();
    }
}

#[test]
fn a_follower_whose_disk_hangs_applies_what_the_others_have_committed() {
    for seed in 0..3 {
        let mut cluster = Cluster::started(seed, 3);
        let leader = cluster.leader();
        let follower = (cluster.leader() + 1) % 3;
        let machine = cluster.members[follower].machine;
        cluster.sim.hang_disk(machine, "/".as_ref(), SECOND * 15);
        cluster.write(leader, 5, 8);
        cluster.sim.run_for(SECOND / 10);
        assert_eq!(cluster.members[follower].recorder.entries.borrow().len(), 5);
        // It gets them again after it has lost them.
        cluster.sim.power_cut(machine);
        cluster.start(follower);
        cluster.converge();
    }
}

#[test]
fn slow_flushes_cause_no_election() {
    let cluster = Cluster::started(1, 3);
    let active = cluster.active();
    for member in &cluster.members {
        cluster
            .sim
            .delay_disk(member.machine, DiskFault::Flush, SECOND * 4);
    }
    cluster.write(0, 2, 8);
    assert_eq!(cluster.active(), active);
}

#[test]
fn an_election_waits_for_a_vote_that_is_slow_to_write() {
    for (seed, step) in (0..4).flat_map(|it| [(it, 1), (it, 2)]) {
        let cluster = Cluster::started(seed, 3);
        cluster.sim.run_for(SECOND);
        let (old, began) = (cluster.leader(), cluster.sim.now());
        let slow = cluster.members[(old + step) % 3].machine;
        cluster.sim.delay_disk(slow, DiskFault::Flush, SECOND * 3);
        cluster.kill(old);
        assert_ne!(cluster.leader(), old);
        // The slow voter writes its vote, and then the term's first entry.
        let elapsed = cluster.sim.now().since(began);
        assert!(elapsed < SECOND * 8, "seed {seed}, {step}: {elapsed:?}");
    }
}

#[test]
fn lagging_nodes_catch_up_from_a_large_snapshot() {
    let mut cluster = Cluster::new(2, 3);
    cluster.configure(|options| options.config.snapshot_bytes = 1 << 20);
    cluster.start_all();
    cluster.await_voters(&[0, 1, 2]);
    let (active, leader) = (cluster.active(), cluster.leader());
    let (follower, observer) = ((leader + 1) % 3, cluster.add(false));
    cluster.kill(follower);
    cluster.write(leader, 3, 3 << 20);
    cluster.start_all();
    cluster.converge();
    for node in [follower, observer] {
        assert!(cluster.members[node].recorder.restored_index.get() > Some(3));
    }
    assert_eq!((cluster.active(), cluster.file(observer)), (active, None));
}

#[test]
fn an_idle_quorum_writes_nothing_and_takes_few_steps() {
    let cluster = Cluster::started(3, 3);
    cluster.sim.run_for(SECOND);
    let (active, file, steps) = (cluster.active(), cluster.file(0), cluster.sim.step_count());
    cluster.sim.run_for(SECOND * 100);
    let per_node_and_second = (cluster.sim.step_count() - steps) / 300;
    assert!(per_node_and_second < 150, "{per_node_and_second}");
    assert!(cluster.active() == active && cluster.file(0) == file);
}

//! Random mixes of faults under load.

use std::time::Duration;

use ringlog_io::sim::{FaultPlan, Random};

use super::cluster::Cluster;

fn disturb(cluster: &mut Cluster, random: &mut Random) {
    let count = cluster.members.len() as u64;
    let (node, other) = (random.below(count) as usize, random.below(count) as usize);
    let node = match cluster.active() {
        Some((_, leader)) if random.coin() => leader,
        _ => node,
    };
    let (a, b) = (
        cluster.members[node].machine,
        cluster.members[other].machine,
    );
    let process = cluster.members[node].process;
    match (
        random.below(12),
        process.filter(|_| cluster.is_running(node)),
    ) {
        (0, _) => cluster.kill(node),
        (1, _) => cluster.sim.power_cut(a),
        (2, _) => cluster.isolate(node),
        (3, _) if a != b => cluster.sim.partition_one_way(a, b),
        (4, Some(process)) => cluster.sim.pause(process),
        (5, Some(process)) => cluster.sim.reset_connections(process),
        (6, _) if random.coin() => {
            for member in &cluster.members {
                cluster.sim.power_cut(member.machine);
            }
        }
        (7, _) => cluster.heal(),
        _ => recover(cluster),
    }
}

/// Resumes and restarts all nodes. Only disk errors may have stopped one.
fn recover(cluster: &mut Cluster) {
    for node in 0..cluster.members.len() {
        if let Some(reason) = cluster.failure(node) {
            let seed = cluster.sim.seed();
            assert!(
                reason.starts_with("cannot write the"),
                "seed {seed}: {reason}"
            );
        }
        if cluster.is_running(node) {
            cluster.sim.resume(cluster.members[node].process.unwrap());
        }
    }
    cluster.start_all();
}

/// Runs one seed and returns the hash of its trace.
fn run(seed: u64) -> u64 {
    let voter_count = [3, 5][seed as usize % 2];
    let mut cluster = Cluster::new(seed, voter_count);
    cluster.add(false);
    let mut random = cluster.sim.random("faults");
    let snapshot_bytes = 4096 << random.below(7);
    cluster.configure(|options| options.config.snapshot_bytes = snapshot_bytes);
    let voters = Vec::from_iter(0..voter_count);
    cluster.start_all();
    for round in 0..2 {
        cluster.sim.set_faults(FaultPlan {
            read_error: 0.0,
            name_error: 0.0,
            stuck_disk: 0.0,
            ..FaultPlan::swarm(&mut random)
        });
        for _ in 0..20 {
            for _ in 0..random.below(4) {
                let size = if random.chance(0.1) { 70_000 } else { 8 };
                cluster.submit(random.below(voter_count as u64 + 1) as usize, size);
            }
            let micros = random.below(2_000_000) >> random.below(10);
            cluster.sim.run_for(Duration::from_micros(micros));
            disturb(&mut cluster, &mut random);
        }
        cluster.sim.set_faults(FaultPlan::none());
        cluster.heal();
        for _ in 0..2 {
            recover(&mut cluster);
            cluster.sim.run_for(Duration::from_secs(2));
        }
        cluster.await_voters(&voters);
        cluster.converge();
        if round == 0 {
            cluster.replace_disk(random.below(voter_count as u64) as usize);
        }
    }
    assert!((0..=voter_count).all(|node| cluster.is_running(node)));
    cluster.sim.trace_hash()
}

#[test]
fn nodes_agree_and_recover_under_random_faults() {
    for seed in 0..12 {
        run(seed);
    }
}

#[test]
#[ignore = "takes minutes"]
fn nodes_agree_and_recover_for_many_seeds() {
    for seed in 12..1000 {
        run(seed);
    }
}

#[test]
fn a_seed_determines_the_run() {
    assert_eq!(run(1001), run(1001));
}

//! Host names that are stale or have several addresses.

use super::cluster::{Cluster, PORT, SECOND};

#[test]
fn the_quorum_forms_after_swapped_names_are_corrected() {
    let mut cluster = Cluster::new(1, 3);
    cluster.configure(|options| {
        for voter in &mut options.config.voters {
            voter.host = format!("node-{}", voter.node_id);
        }
    });
    let shift_names = |cluster: &Cluster, shift: usize| {
        for node in 0..3 {
            let machine = cluster.members[(node + shift) % 3].machine;
            cluster.sim.set_host(&format!("node-{node}"), &[machine]);
        }
    };
    shift_names(&cluster, 0);
    cluster.start_all();
    cluster.await_voters(&[0, 1, 2]);
    (0..3).for_each(|node| cluster.kill(node));
    shift_names(&cluster, 1);
    cluster.start_all();
    cluster.sim.run_for(SECOND * 4);
    let reason = cluster.quorum(0).unwrap().waiting_reason();
    shift_names(&cluster, 0);
    cluster.converge();
    assert!(
        reason.contains("node 2 responded instead of node 1"),
        "{reason}"
    );
}

#[test]
fn every_address_of_a_bootstrap_name_is_tried() {
    for seed in 0..3 {
        let mut cluster = Cluster::started(seed, 1);
        let joining = [cluster.add(true), cluster.add(true)];
        let machines = [2, 1, 0].map(|node| cluster.members[node].machine);
        cluster.sim.set_host("all", &machines);
        for node in joining {
            let config = &mut cluster.members[node].options.config;
            config.voters.clear();
            config.bootstrap_servers = vec![("all".to_owned(), PORT)];
        }
        cluster.start_all();
        cluster.converge();
        cluster.write(joining[1], 1, 8);
    }
}

//! The allowance of other brokers beyond the connection limits.

use ringlog_io::sim::{MachineId, ProcessId};
use ringlog_protocol::messages::ApiVersionsRequest;

use super::rig::{Rig, SECOND, connect};

/// Keeps `count` connections to node 1 open until the process is killed.
fn occupy(rig: &Rig, from: MachineId, count: usize) -> ProcessId {
    let address = rig.address(1);
    let process = rig.sim.start(from, 1, |reactor| async move {
        let mut wires = Vec::new();
        for _ in 0..count {
            wires.push(connect(&reactor, address).await);
        }
        std::future::pending().await
    });
    rig.sim.run_for(3 * SECOND);
    process
}

/// Starts a client of node 1 that ends when it has a response.
fn call(rig: &Rig) -> ProcessId {
    let address = rig.address(1);
    rig.sim.start(MachineId::FIRST, 1, |reactor| async move {
        let mut wire = connect(&reactor, address).await;
        wire.call(0, &ApiVersionsRequest::default())
            .await
            .unwrap()
            .unwrap();
    })
}

#[test]
fn only_brokers_exceed_the_limit_of_an_address_and_only_by_their_allowance() {
    let rig = Rig::start(0, 3, &["max.connections.per.ip=2"]);
    rig.create("t", 2, &[1, 2, 3]);
    rig.sim.run_for(2 * SECOND);
    assert_eq!(rig.produce(1, "t", 0), Some(0));
    assert_eq!(rig.metric("pushed_replicas"), 4.0);
    let before = rig.metric("connections_refused_total");
    let refused = || rig.metric("connections_refused_total") - before;
    occupy(&rig, MachineId::FIRST, 3);
    assert_eq!(refused(), 1.0);
    occupy(&rig, rig.node(2).machine, 1_026);
    // The broker itself has six connections, and one more if it is the active controller.
    assert!((7.0..=8.0).contains(&refused()), "{}", refused());
}

#[test]
fn a_restarted_broker_passes_the_clients_that_wait_at_a_full_listener() {
    let settings = ["max.connections=3"];
    let mut rig = Rig::start(0, 3, &settings);
    rig.create("t", 2, &[1, 2, 3]);
    let occupant = occupy(&rig, MachineId::FIRST, 3);
    let waiting = call(&rig);
    rig.sim.kill(rig.node(3).process);
    rig.restart(&settings);
    rig.sim.run_for(5 * SECOND);
    assert_eq!(rig.metric("pushed_replicas"), 4.0);
    assert!(!rig.sim.has_finished(waiting));
    rig.sim.kill(occupant);
    rig.within(SECOND, || rig.sim.has_finished(waiting));
}

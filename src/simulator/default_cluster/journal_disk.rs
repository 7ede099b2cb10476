//! A node whose journals are on a disk of their own.

use std::path::Path;

use super::rig::{Rig, SECOND};

#[test]
fn a_leader_whose_journal_disk_hangs_is_replaced() {
    let mut rig = Rig::start(0, 3, &[]);
    let (machine, journals) = (rig.node(2).machine, Path::new("/journals"));
    rig.node(2).stop.set();
    rig.sim.run_until(|it| !it.is_running(rig.node(2).process));
    rig.sim.mount(machine, journals);
    rig.sim.run(machine, move |reactor| async move {
        reactor.disk().create_dir_all(journals).await.unwrap();
    });
    rig.restart(&["shard.journal.dir=/journals"]);
    rig.create("t", 1, &[2, 1, 3]);
    rig.within(5 * SECOND, || rig.produce(2, "t", 0).is_some());

    rig.sim.hang_disk(machine, journals, 600 * SECOND);
    rig.within(15 * SECOND, || rig.leader("t") == Some(1));
    rig.within(5 * SECOND, || rig.produce(1, "t", 0).is_some());
    assert_eq!(rig.metric("node_impaired"), 1.0);
}

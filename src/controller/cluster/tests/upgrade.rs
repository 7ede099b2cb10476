//! Finalization of an upgrade.

use super::*;

#[test]
fn every_broker_voter_and_observer_must_run_this_release() {
    let mut cluster = Cluster::around(Controller::for_cluster(config(&[])));
    cluster.controller.set_first_level(27);
    cluster.send(ClusterRequest::Tick);
    (1..=2).for_each(|id| cluster.restart(id, &[]));
    let finalize = |cluster: &mut Cluster, levels: &[Option<i16>], validate_only| {
        let levels = (1..).zip(levels.iter().copied()).collect();
        cluster.controller.set_node_levels(levels);
        format!(
            "{:?}",
            cluster.send(ClusterRequest::FinalizeUpgrade { validate_only })
        )
    };
    let (old, new) = (Some(27), Some(33));
    for (levels, reason) in [
        (&[new, old][..], "node 2 runs an older release"),
        (&[new], "node 2 is not running"),
        (&[new, new, old], "node 3 runs an older release"),
        (&[new, new, None], "node 3 is not running"),
    ] {
        let reply = finalize(&mut cluster, levels, false);
        assert!(reply.contains(reason), "{reply}");
    }
    cluster.kill(2);
    assert!(finalize(&mut cluster, &[new, new], false).contains("node 2 is not running"));
    cluster.restart(2, &[]);
    assert_eq!(finalize(&mut cluster, &[new, new], true), "Done");
    assert!(!cluster.image().is_upgrade_finalized());
    assert_eq!(finalize(&mut cluster, &[new, new], false), "Done");
    cluster.fail_over();
    assert!(cluster.image().is_upgrade_finalized());
}

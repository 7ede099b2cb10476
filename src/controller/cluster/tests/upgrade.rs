//! Finalization of an upgrade.

use ringlog_protocol::types::Release;

use super::*;

#[test]
fn every_broker_voter_and_observer_must_run_this_release() {
    check_upgrade(Release::V0_2, Release::V0_3);
    check_upgrade(Release::V0_2, Release::V0_4);
    check_upgrade(Release::V0_3, Release::V0_4);
    check_upgrade(Release::V0_3, Release::V0_5);
    check_upgrade(Release::V0_4, Release::V0_5);
    check_upgrade(Release::V0_4, Release::V0_6);
    check_upgrade(Release::V0_5, Release::V0_6);
    check_upgrade(Release::V0_5, Release::V0_7);
    check_upgrade(Release::V0_6, Release::V0_7);
    check_upgrade(Release::V0_6, Release::V0_8);
    check_upgrade(Release::V0_7, Release::V0_8);
    check_upgrade(Release::V0_7, Release::V0_9);
    check_upgrade(Release::V0_8, Release::V0_9);
}

#[test]
fn a_topic_borrows_segments_only_if_every_node_runs_this_release() {
    let mut cluster = Cluster::around(Controller::for_cluster(config(&[])));
    cluster.controller.set_first_release(Release::V0_3);
    cluster.send(ClusterRequest::Tick);
    cluster.restart(1, &[]);
    let id = TopicId([1; 16]);
    let configs = ringlog_config::Overrides::from([
        ("remote.storage.enable".to_owned(), "true".to_owned()),
        (
            ringlog_config::RESTORED_FROM.to_owned(),
            format!("u.{id}:1:5:t.{id}@1"),
        ),
    ]);
    let mut check = |release: Release| {
        cluster
            .controller
            .set_node_releases([(1, Some(release))].into());
        cluster.controller.check_restore(&configs, 1, &[])
    };
    let error = check(Release::V0_3).unwrap_err();
    assert!(error.contains("node 1 runs an older release"), "{error}");
    assert_eq!(check(Release::V0_4), Ok(()));
}

fn check_upgrade(from: Release, release: Release) {
    let mut cluster = Cluster::around(Controller::for_cluster(config(&[])));
    cluster.controller.set_first_release(from);
    cluster.send(ClusterRequest::Tick);
    (1..=2).for_each(|id| cluster.restart(id, &[]));
    let finalize = |cluster: &mut Cluster, releases: &[Option<Release>], validate_only| {
        let releases = (1..).zip(releases.iter().copied()).collect();
        cluster.controller.set_node_releases(releases);
        format!(
            "{:?}",
            cluster.send(ClusterRequest::FinalizeRelease {
                release,
                validate_only
            })
        )
    };
    let (old, new) = (Some(from), Some(release));
    for (releases, reason) in [
        (&[new, old][..], "node 2 runs an older release"),
        (&[new], "node 2 is not running"),
        (&[new, new, old], "node 3 runs an older release"),
        (&[new, new, None], "node 3 is not running"),
    ] {
        let reply = finalize(&mut cluster, releases, false);
        assert!(reply.contains(reason), "{reply}");
    }
    cluster.kill(2);
    assert!(finalize(&mut cluster, &[new, new], false).contains("node 2 is not running"));
    cluster.restart(2, &[]);
    assert_eq!(finalize(&mut cluster, &[new, new], true), "Done");
    assert_eq!(cluster.image().finalized_release(), from);
    assert_eq!(finalize(&mut cluster, &[new, new], false), "Done");
    cluster.fail_over();
    assert_eq!(cluster.image().finalized_release(), release);
}

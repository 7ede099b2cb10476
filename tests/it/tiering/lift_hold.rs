//! How an operator sees a copy hold, and lifts it.

use std::fs;

use crate::cluster::push::metric;
use crate::cluster_harness::{CLUSTER_ID, wait_for};
use crate::commands::cluster::{finish, spawn};
use crate::program::ringlog;
use crate::tiering::copies::delete_when_claimed;
use crate::tiering::failures::tiered_cluster;
use crate::tiering::single_node::{TestStore, fill, wait_for_local_start};

const REMEDY: &str = "run `ringlog cluster lift-hold`";

#[test]
fn a_hold_is_shown_until_one_command_lifts_it_on_all_brokers() {
    let store = TestStore::new();
    let hold = store
        .path()
        .join("ringlog-leases")
        .join(CLUSTER_ID)
        .join("copied");
    fs::create_dir_all(hold.parent().unwrap()).unwrap();
    fs::write(&hold, "").unwrap();
    let (cluster, topic) = tiered_cluster(&store, &[2]);
    let mut wire = cluster.leader(&topic, 0);
    fill(&mut wire, &topic, 0, 0..4);
    wait_for_local_start(&mut wire, &topic, 0, 3);
    let run = |arguments, code| finish(spawn(cluster.address(1), arguments, ""), code);
    let gauge = |id| metric(&cluster, id, "remote_copy_hold");
    wait_for("the hold", || (gauge(1) + gauge(2) == 2.0).then_some(()));
    assert!(run("status", 0).contains(REMEDY));
    let deletion = "topic delete-records --topic t --partition 0 --before 2 -b".split(' ');
    let output = ringlog()
        .args(deletion)
        .arg(cluster.address(1).to_string())
        .output()
        .unwrap();
    assert!(
        !output.status.success() && String::from_utf8_lossy(&output.stderr).contains(REMEDY),
        "{output:?}"
    );

    assert!(run("lift-hold", 1).contains("not confirmed") && hold.exists());
    assert!(run("lift-hold --yes", 0).contains("Lifted the copy hold."));
    assert_eq!((delete_when_claimed(&mut wire, 2), gauge(2)), (0, 0.0));
    assert!(!run("status", 0).contains(REMEDY));
    assert!(run("lift-hold", 0).contains("No broker reports a copy hold."));
}

//! Automatic formatting by the image's default command. `tests/image/run` tests the image itself.

use std::fs;

use crate::cluster::format::{THREE, meta_properties};
use crate::cluster_harness::{CLUSTER_ID, TestCluster, wait_for};
use crate::program::Ran;
use crate::records::batch;
use crate::topics::values;

const RUN: &str = "image run";
const QUORUM_FILE: &str = "__cluster_metadata-0/quorum";
const READY: &str = "Transitioning from RECOVERY to RUNNING";
const WAITING: &str = "a new quorum needs 3 of its 3 voters";

fn start(cluster: &mut TestCluster, ids: &[i32], expected: &str) {
    ids.iter().for_each(|&id| cluster.spawn_as(id, RUN));
    ids.iter()
        .for_each(|&id| cluster.wait_for_log(id, expected));
}

fn assert_rejected(cluster: &mut TestCluster, expected: &str) {
    cluster.spawn_as(1, RUN);
    assert_eq!(cluster.wait_for_exit(1).code(), Some(1));
    assert!(cluster.log(1).contains(expected), "{expected}");
}

#[test]
fn two_lost_volumes_form_no_cluster_while_the_third_node_is_down() {
    let mut cluster = TestCluster::new(&THREE, &[]);
    start(&mut cluster, &[1, 2, 3], READY);
    cluster.wait_for_brokers(1, &[1, 2, 3]);
    wait_for("node 3 to store the metadata", || {
        fs::metadata(cluster.data(3).join(QUORUM_FILE)).ok()
    });
    let topic = cluster.create_topic("t", &[&[3]], &[]);
    cluster.produce(&topic, 0, &batch(&[b"kept"]));
    let written = values(&mut cluster.leader(&topic, 0), &topic, 0);
    assert_eq!(written[0], "kept");
    cluster.stop(3);
    for id in [1, 2] {
        cluster.kill(id);
        cluster.wipe(id);
    }

    start(&mut cluster, &[1, 2], WAITING);
    (1..=2).for_each(|id| cluster.kill(id));
    cluster.spawn_as(3, RUN);
    start(&mut cluster, &[1, 2], "ringlog cluster recover");
    for id in [1, 2] {
        assert!(!cluster.log(id).contains(READY));
        assert!(!cluster.data(id).join(QUORUM_FILE).exists());
    }

    (1..=3).for_each(|id| cluster.kill(id));
    let recovered = cluster.command(3, "cluster recover --yes").output();
    Ran::from(recovered.unwrap()).done();
    start(&mut cluster, &[1, 2, 3], READY);
    wait_for("the records", || {
        let read = values(&mut cluster.leader(&topic, 0), &topic, 0);
        (read == written).then_some(())
    });
}

#[test]
fn a_node_is_formatted_only_if_all_its_directories_are_empty() {
    let mut cluster = TestCluster::new(&THREE, &[]);
    let (first, second) = (cluster.data(1), cluster.data(1).with_extension("more"));
    cluster.configure(
        1,
        &format!("log.dirs={},{}", first.display(), second.display()),
    );
    fs::create_dir_all(second.join("lost+found")).unwrap();
    for name in ["t-0", ".t-0", ".kafka_cleanshutdown", "meta.properties"] {
        fs::write(second.join(name), "").unwrap();
        assert_rejected(&mut cluster, "is not formatted");
        assert!(!first.exists(), "{name}");
        fs::remove_file(second.join(name)).unwrap();
    }

    fs::write(second.join("meta.properties.tmp"), "").unwrap();
    start(&mut cluster, &[1], WAITING);
    cluster.kill(1);
    for directory in [&first, &second] {
        assert!(meta_properties(directory).contains("cluster.id=5L6g3nShT-eMCtK--X86sw\n"));
    }

    fs::remove_dir_all(&second).unwrap();
    assert_rejected(&mut cluster, "is its disk mounted?");
    assert!(!second.join("meta.properties").exists());
}

#[test]
fn a_formatted_node_keeps_its_cluster_id_and_waits_for_all_voters() {
    let mut cluster = TestCluster::new(&THREE, &[]);
    cluster.format(1, CLUSTER_ID);
    cluster.configure(2, &format!("cluster.id={CLUSTER_ID}"));
    start(&mut cluster, &[1, 2], WAITING);
    for id in [1, 2] {
        cluster.kill(id);
        assert!(meta_properties(&cluster.data(id)).contains(CLUSTER_ID));
    }
    cluster.configure(1, "controller.quorum.wait.for.all.voters.enable=false");
    start(&mut cluster, &[1], "a new quorum needs 2 of its 3 voters");
}

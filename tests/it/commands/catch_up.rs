//! The commands that show how long a degraded broker needs to catch up.

use serde_json::{Value, json};

use super::cluster::{finish, spawn};
use crate::cluster_harness::{TestCluster, wait_for};

#[test]
fn status_and_maintenance_show_whether_a_degraded_broker_has_caught_up() {
    let mut cluster = TestCluster::start(3, &[]);
    let address = cluster.address(1);
    let run = |arguments: &str, code: i32| finish(spawn(address, arguments, ""), code);
    let catch_up_ms = || {
        let status: Value = serde_json::from_str(&run("status --json", 0)).unwrap();
        status["brokers"][2]["catch_up_ms"].clone()
    };
    let expect_in_both = |sentence: &str| {
        for text in [run("status", 0), run("maintenance 2 --check", 1)] {
            assert!(text.contains(sentence), "{text}");
        }
    };
    let topic = cluster.create_topic("t", &[&[1, 2, 3]], &[("min.insync.replicas", "2")]);
    run("degrade 3", 0);
    cluster.wait_for_isr(&topic, 0, &[1, 2]);
    wait_for("the leader's report", || {
        (catch_up_ms() == json!(0)).then_some(())
    });
    expect_in_both("Broker 3 has caught up.");

    cluster.stop(3);
    cluster.wait_for_brokers(1, &[1, 2]);
    assert_eq!(catch_up_ms(), Value::Null);
    expect_in_both("The time that broker 3 needs to catch up is unknown.");
}

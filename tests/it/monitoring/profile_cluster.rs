//! `ringlog profile` and `ringlog top` with the address of one broker of a cluster.

use serde_json::Value;

use crate::cluster_harness::{TestCluster, wait_for};
use crate::program::ringlog;
use crate::records::batch;

#[test]
fn one_address_finds_every_broker_and_names_the_one_that_is_down() {
    let mut cluster = TestCluster::start(3, &["metrics.listener=127.0.0.1:0"]);
    cluster.wait_for_brokers(1, &[1, 2, 3]);
    let (address, directory) = (cluster.address(1).to_string(), crate::broker::directory());
    let run = |arguments: &str, code| {
        let mut command = ringlog();
        command.args(arguments.split(' ')).args(["-b", &address]);
        let output = command.current_dir(directory.path()).output().unwrap();
        assert_eq!(output.status.code(), Some(code), "{output:?}");
        String::from_utf8(output.stdout).unwrap()
    };
    let topic = cluster.create_topic("t", &[&[2, 1, 3]], &[]);
    cluster.produce(&topic, 0, &batch(&["a"]));
    let text = wait_for("the request to be listed", || {
        let text = run("profile --api produce --topic t --timeline t.json", 0);
        text.contains("1. Produce on node 2 took").then_some(text)
    });
    assert!(text.contains("of nodes 1, 2, 3 "), "{text}");
    let trace = std::fs::read(directory.path().join("t.json")).unwrap();
    let trace: Value = serde_json::from_slice(&trace).unwrap();
    let events = trace["traceEvents"].as_array().unwrap().iter();
    let slices = events.filter(|it| it["ph"] == "X" && it["tid"] == 1);
    let times: Vec<u64> = slices.map(|it| it["dur"].as_u64().unwrap()).collect();
    assert_eq!(times[0], times[1..].iter().sum::<u64>());

    cluster.stop(3);
    cluster.wait_for_brokers(1, &[1, 2]);
    let report: Value = serde_json::from_str(&run("profile --seconds 0.01 --json", 1)).unwrap();
    assert_eq!(report["nodes"].as_array().unwrap().len(), 2);
    assert_eq!(report["failures"][0]["node"], "node 3");
    let text = run("top", 1);
    for expected in ["node 1  live", "node 2   version", "Cannot read node 3: "] {
        assert!(text.contains(expected), "{text}");
    }
}

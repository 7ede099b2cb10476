//! `ringlog cluster verify`, and the repair in "Replicas that differ" of `docs/operations.md`.

use std::fs;
use std::io::{BufRead, BufReader};

use bytes::Bytes;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use ringlog_protocol::batch::{BatchBuilder, BatchIter, BatchOptions, CrcCheck, HEAD_SIZE};
use serde_json::{Value, json};

use crate::broker::directory;
use crate::cluster::admin::{elect, reassign};
use crate::cluster_harness::{Roles, TestCluster, wait_for};
use crate::commands::cluster::{finish, spawn};
use crate::program::{Ran, ringlog};
use crate::records::now;
use crate::tiering::single_node::{TIERED, TestStore, fetch_some, fill, wait_for_local_start};
use crate::topics::{Topic, produce, read_from, values};

const ALL: &[i32] = &[1, 2, 3];
const DIFFERENT: i32 = 3;
const INCOMPLETE: i32 = 4;

fn run(cluster: &TestCluster, line: &str) -> Ran {
    let servers = [1, 2, 3]
        .map(|id| cluster.address(id).to_string())
        .join(",");
    let output = ringlog()
        .args(line.split(' '))
        .args(["-b", &servers])
        .output();
    output.unwrap().into()
}

/// Returns the result for a topic with one partition.
#[track_caller]
fn verify(cluster: &TestCluster, topic: &str, code: i32) -> Value {
    let ran = run(cluster, &format!("cluster verify --json -t {topic}"));
    assert_eq!(ran.code, Some(code), "{}{}", ran.stdout, ran.stderr);
    serde_json::from_str(&ran.stdout).unwrap()
}

fn columns(list: &Value, fields: &[&str]) -> Value {
    let row = |row: &Value| Value::from_iter(fields.iter().map(|it| row[*it].clone()));
    list.as_array().unwrap().iter().map(row).collect()
}

fn skipped(result: &Value) -> Value {
    columns(
        &result["not_compared"],
        &["reason", "broker", "first_offset", "last_offset"],
    )
}

fn record(timestamp: i64, value: &str) -> Bytes {
    let mut builder = BatchBuilder::new(BatchOptions::default(), 0);
    builder.append(timestamp, Some(b"key"), Some(value.as_bytes()), &[]);
    builder.close()
}

/// Changes a batch in the first segment of a broker's `t-0`.
fn edit(cluster: &TestCluster, id: i32, offset: i64, change: impl FnOnce(&mut [u8])) {
    let path = cluster.data(id).join("t-0/00000000000000000000.log");
    let mut bytes = fs::read(&path).unwrap();
    let mut batches = BatchIter::new(&bytes, CrcCheck::Verify);
    let batch = batches.find(|it| it.base_offset == offset).unwrap();
    let range = batches.position() - batch.size_in_bytes()..batches.position();
    change(&mut bytes[range]);
    fs::write(path, bytes).unwrap();
}

/// Makes the first of `replicas` the leader.
fn lead(cluster: &TestCluster, topic: &Topic, replicas: &[i32]) {
    let wire = &mut cluster.connect(replicas[0]);
    wait_for("the new leader", || {
        reassign(wire, &topic.name, 0, Some(replicas));
        elect(wire, 2, &topic.name, 0);
        (cluster.wait_for_leader(topic, 0) == replicas[0]).then_some(())
    });
}

/// Fills the first segment of `t-0` with offsets 0 to 103, and writes one more record. Then starts
/// a run that would take a minute, and suspends it during `change`.
fn verify_across(
    cluster: &mut TestCluster,
    topic: &Topic,
    code: i32,
    change: impl FnOnce(&mut TestCluster),
) -> Value {
    let (wire, large) = (&mut cluster.leader(topic, 0), "x".repeat(10_000));
    for _ in 0..=104 {
        produce(wire, topic, 0, &record(now(), &large));
    }
    let mut child = spawn(cluster.address(3), "verify -t t --json --throttle 50K", "");
    let mut progress = BufReader::new(child.stderr.take().unwrap()).lines();
    let line = progress.find(|it| !it.as_ref().unwrap().contains(" 0%"));
    assert!(line.unwrap().unwrap().starts_with("Comparing t-0 (1 of 1)"));
    let pid = Pid::from_raw(child.id().cast_signed());
    kill(pid, Signal::SIGSTOP).unwrap();
    change(cluster);
    kill(pid, Signal::SIGCONT).unwrap();
    serde_json::from_str(&finish(child, code)).unwrap()
}

#[test]
fn a_replaced_batch_is_found_on_a_follower_and_a_leader_and_can_be_repaired() {
    let mut cluster = TestCluster::start(3, &[]);
    let (topic, time) = (cluster.create_topic("t", &[ALL], &[]), now());
    for offset in 0..5 {
        cluster.produce(&topic, 0, &record(time + offset, "secret-new"));
    }
    assert_eq!(verify(&cluster, "t", 0)["compared_offset_count"], 5);

    cluster.stop(3);
    cluster.wait_for_isr(&topic, 0, &[1, 2]);
    cluster.wait_for_brokers(1, &[1, 2]);
    cluster.wait_for_brokers(2, &[1, 2]);
    let result = verify(&cluster, "t", INCOMPLETE);
    assert_eq!(skipped(&result), json!([["broker_down", 3, 0, 4]]));
    assert_eq!(result["compared_offset_count"], 5);

    let old = record(time - 9000, "secret-old");
    edit(&cluster, 3, 2, |it| {
        it[HEAD_SIZE..].copy_from_slice(&old[HEAD_SIZE..])
    });
    cluster.start_nodes(&[3]);
    cluster.wait_for_isr(&topic, 0, ALL);
    for replicas in [[1, 2, 3], [3, 1, 2]] {
        lead(&cluster, &topic, &replicas);
        let before = cluster.metadata(1).topics;
        let differences = &verify(&cluster, "t", DIFFERENT)["differences"];
        assert_eq!(
            columns(differences, &["first_offset", "last_offset", "fields"]),
            json!([[2, 2, ["timestamp", "value"]]])
        );
        assert_eq!(
            columns(&differences[0]["copies"], &["brokers", "timestamp"]),
            json!([[[1, 2], time + 2], [[3], time - 9000]])
        );
        run(&cluster, "cluster verify -t absent").failed("UNKNOWN_TOPIC_OR_PARTITION");
        assert_eq!(cluster.metadata(1).topics, before);
    }
    let text = run(&cluster, "cluster verify").stdout;
    let expected = "t-0: differs at 1 offset (leader 3, replicas 3,1,2)\n  offset 2: different";
    assert!(
        text.starts_with(expected) && !text.contains("secret"),
        "{text}"
    );

    lead(&cluster, &topic, ALL);
    cluster.stop(3);
    cluster.wait_for_isr(&topic, 0, &[1, 2]);
    let kept = directory();
    fs::rename(cluster.data(3).join("t-0"), kept.path().join("t-0")).unwrap();
    cluster.start_nodes(&[3]);
    cluster.wait_for_isr(&topic, 0, ALL);
    assert_eq!(skipped(&verify(&cluster, "t", 0)), json!([]));
    assert_eq!(
        values(&mut cluster.connect(3), &topic, 0),
        ["secret-new"; 5]
    );
}

#[test]
fn a_run_continues_after_a_leader_change_deleted_records_and_a_killed_broker() {
    let mut cluster = TestCluster::start(3, &[]);
    let topic = cluster.create_topic("t", &[ALL], &[]);
    let result = verify_across(&mut cluster, &topic, INCOMPLETE, |cluster| {
        run(
            cluster,
            "topic delete-records --topic t --partition 0 --before 104",
        )
        .done();
        lead(cluster, &topic, &[2, 1, 3]);
        cluster.kill(3);
        cluster.wait_for_isr(&topic, 0, &[1, 2]);
    });
    let ends = columns(
        &result["not_compared"],
        &["reason", "broker", "last_offset"],
    );
    assert_eq!(ends[0], json!(["broker_down", 3, 104]), "{result}");
    assert_eq!(ends[1], json!(["deleted", 1, 103]), "{result}");
    assert!(
        ends.as_array().unwrap()[1..].iter().all(|it| it[2] == 103),
        "{result}"
    );
    assert_eq!(result["leader"], 2);
}

#[test]
fn uneven_compaction_and_tiering_during_a_run_are_no_difference() {
    let store = TestStore::new();
    let nodes = [1, 2, 3].map(|id| (id, Roles::Combined));
    let mut cluster = TestCluster::new(&nodes, &store.settings(&["log.cleaner.backoff.ms=10"]));
    cluster.configure(3, "log.cleaner.threads=0");
    cluster.format_and_start(ALL);

    let topic = cluster.create_topic("c", &[&[1, 3]], &[("cleanup.policy", "compact")]);
    for _ in 0..4 {
        cluster.produce(&topic, 0, &record(now(), &"x".repeat(300_000)));
    }
    wait_for("compaction", || {
        (read_from(&mut cluster.connect(1), &topic, 0, 0).len() == 2).then_some(())
    });
    for policy in ["compact", "delete"] {
        run(
            &cluster,
            &format!("topic alter c -s cleanup.policy={policy}"),
        )
        .done();
        assert_eq!(
            skipped(&verify(&cluster, "c", 0)),
            json!([["compacted", 1, 0, 1]])
        );
    }

    let topic = cluster.create_topic("t", &[ALL], &TIERED[..1]);
    let result = verify_across(&mut cluster, &topic, 0, |cluster| {
        run(cluster, "topic alter t -s local.retention.bytes=0").done();
        wait_for_local_start(&mut cluster.connect(1), &topic, 0, 104);
        wait_for("the followers to delete the segment", || {
            let mut ids = [2, 3].into_iter();
            ids.all(|id| fetch_some(&mut cluster.connect(id), &topic, (0, 0)).error_code != 0)
                .then_some(())
        });
    });
    let ends = columns(&result["not_compared"], &["reason", "last_offset"]);
    assert_eq!(
        ends,
        json!([["deleted", 103], ["deleted", 103], ["only_copy", 103]])
    );
    let result = verify(&cluster, "t", 0);
    assert_eq!(skipped(&result), json!([["remote", null, 0, 103]]));
    assert_eq!(result["compared_offset_count"], 1);
}

#[test]
fn partitions_that_cannot_be_compared_are_listed_with_the_reason() {
    let settings = [
        "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "allow.everyone.if.no.acl.found=true",
        "super.users=User:node",
        "listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:SASL_PLAINTEXT",
        "sasl.enabled.mechanisms=PLAIN",
        "sasl.mechanism.controller.protocol=PLAIN",
        "listener.name.controller.plain.sasl.jaas.config=\
         org.apache.kafka.common.security.plain.PlainLoginModule required \
         username=node password=secret user_node=secret;",
        "log.verify.bytes.per.second=0",
    ];
    let mut cluster = TestCluster::start(3, &settings);
    let topics = [("t", ALL), ("single", &ALL[2..]), ("denied", &ALL[..2])].map(|(name, ids)| {
        let topic = cluster.create_topic(name, &[ids], &[]);
        fill(&mut cluster.leader(&topic, 0), &topic, 0, 0..4);
        topic
    });
    let first = |cluster: &TestCluster, name| skipped(&verify(cluster, name, INCOMPLETE))[0].take();
    assert_eq!(
        first(&cluster, "single"),
        json!(["single_replica", null, 0, 3])
    );
    run(
        &cluster,
        "acl add --allow User:* --operation describe --topic denied",
    )
    .done();

    cluster.stop(3);
    wait_for("an offline partition", || {
        cluster.partition(&topics[1], 0).filter(|it| it.leader < 0)
    });
    assert_eq!(
        first(&cluster, "single"),
        json!(["offline", null, null, null])
    );
    assert_eq!(
        first(&cluster, "denied"),
        json!(["not_authorized", 1, 0, 3])
    );

    edit(&cluster, 3, 0, |it| it[1000] ^= 1);
    cluster.start_nodes(&[3]);
    cluster.wait_for_isr(&topics[0], 0, ALL);
    assert_eq!(first(&cluster, "t"), json!(["corrupt", 3, 0, 3]));
}

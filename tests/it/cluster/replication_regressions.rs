//! Faults that the cluster simulation found, as fixed scenarios: a seed plays out differently after
//! any change to the broker.

use std::fs;

use bytes::Bytes;
use kafka_protocol::messages::{CreateTopicsRequest, DeleteTopicsRequest};
use ringlog_protocol::batch::{BatchBuilder, BatchOptions};
use ringlog_protocol::types::ErrorCode;

use crate::cluster::replication::{MIN_ISR_2, NO_TIMEOUTS, wait_for_copy, with_own_controller};
use crate::cluster_harness::{TestCluster, wait_for};
use crate::records::{batch, now};
use crate::topics::{
    ACKS_ALL, code, delete_records_in, new_topic, produce_in, read_from, topic_name,
};

const ROLLS_EACH_MINUTE: (&str, &str) = ("segment.ms", "60000");

fn keyed(timestamp: i64) -> Bytes {
    record(timestamp, "key", "value")
}

fn record(timestamp: i64, key: &str, value: &str) -> Bytes {
    let mut builder = BatchBuilder::new(BatchOptions::default(), 0);
    builder.append(timestamp, Some(key.as_bytes()), Some(value.as_bytes()), &[]);
    builder.close()
}

#[test]
fn a_follower_catches_up_when_compaction_left_no_batch_below_the_high_watermark() {
    let mut settings = vec!["log.cleaner.backoff.ms=10", "fetch.path=sendfile"];
    settings.extend(NO_TIMEOUTS);
    let mut cluster = with_own_controller(&settings);
    let configs = [MIN_ISR_2, ROLLS_EACH_MINUTE, ("cleanup.policy", "compact")];
    let topic = cluster.create_topic("t", &[&[1, 2]], &configs);
    let began = now() - 120_000;
    for timestamp in [began; 10].into_iter().chain([now()]) {
        cluster.produce(&topic, 0, &keyed(timestamp));
    }
    wait_for("compaction", || {
        let records = read_from(&mut cluster.connect(1), &topic, 0, 0);
        (records[0].offset == 9).then_some(())
    });
    cluster.stop(2);
    cluster.stop(1);
    // As after a crash. It cannot advance until the follower is back in the ISR.
    let checkpoint = cluster.data(1).join("replication-offset-checkpoint");
    let id = ringlog_protocol::types::TopicId(topic.id.into_bytes());
    let stored = fs::read_to_string(&checkpoint).unwrap();
    assert_eq!(stored, format!("0\n1\nt:{id} 0 11\n"));
    // Release 0.2.0 writes no topic ID.
    fs::write(checkpoint, "0\n1\nt 0 5\n").unwrap();
    fs::remove_dir_all(cluster.data(2).join("t-0")).unwrap();
    cluster.start_nodes(&[1, 2]);
    cluster.wait_for_isr(&topic, 0, &[1, 2]);
}

#[test]
fn a_follower_that_truncates_still_learns_the_log_start_offset() {
    let mut cluster = with_own_controller(&NO_TIMEOUTS);
    let topic = cluster.create_topic("t", &[&[1, 2, 3]], &[MIN_ISR_2]);
    cluster.produce(&topic, 0, &batch(&["a", "b"]));
    cluster.kill(2);
    // After a crash, broker 3 could not lead without a comparison with broker 1.
    cluster.stop(3);
    let mut wire = cluster.connect(1);
    let uncommitted = produce_in(&mut wire, 13, 1, &topic, 0, &batch(&["c"]));
    assert_eq!(uncommitted.error_code, 0);
    cluster.kill(1);
    cluster.start_nodes(&[2, 3]);
    cluster.wait_for_isr(&topic, 0, &[2, 3]);
    let deleted = delete_records_in(&mut cluster.leader(&topic, 0), 2, "t", 0, 1);
    assert_eq!(deleted, (0, 1));
    cluster.start_nodes(&[1]);
    cluster.wait_for_isr(&topic, 0, &[1, 2, 3]);
}

#[test]
fn a_produce_request_does_not_roll_a_followers_log() {
    let mut cluster = with_own_controller(&NO_TIMEOUTS);
    let topic = cluster.create_topic("t", &[&[1, 2]], &[MIN_ISR_2, ROLLS_EACH_MINUTE]);
    cluster.produce(&topic, 0, &keyed(now() - 120_000));
    let rejected = produce_in(
        &mut cluster.connect(2),
        13,
        ACKS_ALL,
        &topic,
        0,
        &keyed(now()),
    );
    assert_eq!(rejected.error_code, code(ErrorCode::NotLeaderOrFollower));
    cluster.stop(2);
    let files = fs::read_dir(cluster.data(2).join("t-0")).unwrap();
    let paths = files.map(|it| it.unwrap().path());
    let segments = paths.filter(|it| it.extension() == Some("log".as_ref()));
    assert_eq!(segments.count(), 1);
}

#[test]
fn a_deposed_controller_does_not_report_a_deleted_topic_as_existing() {
    let mut cluster = TestCluster::start(3, &[]);
    let active = |cluster: &TestCluster, paused: i32| {
        wait_for("an active controller", || {
            (1..=3).filter(|&id| id != paused).find(|&id| {
                let log = cluster.log(id);
                log.rfind("is the active controller") > log.rfind("no longer the active")
            })
        })
    };
    cluster.create_topic("t", &[&[1, 2, 3]], &[]);
    let deposed = active(&cluster, -1);
    let mut wire = cluster.connect(deposed);
    cluster.pause(deposed);
    let delete = DeleteTopicsRequest::default()
        .with_topic_names(vec![topic_name("t")])
        .with_timeout_ms(60_000);
    wait_for("the deletion", || {
        let response = cluster.connect(active(&cluster, deposed)).call(5, &delete);
        (response.responses[0].error_code != code(ErrorCode::RequestTimedOut)).then_some(())
    });
    let create = CreateTopicsRequest::default().with_topics(vec![new_topic("t", 1, &[])]);
    let sent = wire.send(7, &create);
    cluster.resume(deposed);
    let error = wire.receive(sent).topics[0].error_code;
    assert!(
        [0, code(ErrorCode::RequestTimedOut)].contains(&error),
        "{error}"
    );
}

#[test]
fn a_follower_recovers_the_values_that_it_compacted_before_an_unclean_election() {
    let mut settings = vec!["log.cleaner.backoff.ms=10"];
    settings.extend(NO_TIMEOUTS);
    let mut cluster = with_own_controller(&settings);
    let unclean = ("unclean.leader.election.enable", "true");
    let configs = [unclean, ROLLS_EACH_MINUTE, ("cleanup.policy", "compact")];
    let topic = cluster.create_topic("t", &[&[1, 2]], &configs);
    let began = now() - 120_000;
    cluster.produce(&topic, 0, &record(began, "a", "old"));
    cluster.produce(&topic, 0, &record(began, "b", "kept"));
    cluster.stop(2);
    cluster.produce(&topic, 0, &record(began, "a", "lost"));
    cluster.produce(&topic, 0, &record(now(), "c", "lost"));
    wait_for("compaction", || {
        let records = read_from(&mut cluster.connect(1), &topic, 0, 0);
        (records[0].offset == 1).then_some(())
    });
    cluster.stop(1);
    cluster.start_nodes(&[2]);
    cluster.produce(&topic, 0, &record(began, "d", "new"));
    cluster.start_nodes(&[1]);
    wait_for_copy(&cluster, 1, &topic, &["old", "kept", "new"]);
}

#[test]
fn a_broker_that_missed_a_topics_recreation_replicates_the_new_topic() {
    let mut settings = vec!["shards=2"];
    settings.extend(NO_TIMEOUTS);
    let mut cluster = with_own_controller(&settings);
    let replicas: [&[i32]; 8] = [&[1, 2]; 8];
    let old = cluster.create_topic("t", &replicas, &[MIN_ISR_2]);
    for index in 0..8 {
        cluster.produce(&old, index, &batch(&["old"]));
    }
    cluster.pause(2);
    let delete = DeleteTopicsRequest::default()
        .with_topic_names(vec![topic_name("t")])
        .with_timeout_ms(60_000);
    let deleted = cluster.connect(1).call(5, &delete);
    assert_eq!(deleted.responses[0].error_code, 0);
    let new = cluster.create_topic("t", &replicas, &[MIN_ISR_2]);
    cluster.resume(2);
    for index in 0..8 {
        assert_eq!(cluster.produce(&new, index, &batch(&["new"])), 0);
        cluster.wait_for_isr(&new, index, &[1, 2]);
    }
    wait_for_copy(&cluster, 2, &new, &["new"]);
}

#[test]
fn an_unclean_election_quarantines_records_above_an_outdated_high_watermark() {
    let mut settings = vec!["replica.high.watermark.checkpoint.interval.ms=3600000"];
    settings.extend(NO_TIMEOUTS);
    let mut cluster = with_own_controller(&settings);
    let unclean = ("unclean.leader.election.enable", "true");
    let topic = cluster.create_topic("t", &[&[1, 2]], &[unclean]);
    cluster.produce(&topic, 0, &batch(&["kept"]));
    cluster.stop(2);
    let record = cluster.data(2).join(".ringlog-shutdown");
    let backup = fs::read(&record).unwrap();
    cluster.produce(&topic, 0, &batch(&["lost"]));
    cluster.kill(1);
    cluster.start_nodes(&[2]);
    cluster.produce(&topic, 0, &batch(&["new"]));
    cluster.start_nodes(&[1]);
    wait_for_copy(&cluster, 1, &topic, &["kept", "new"]);
    cluster.wait_for_log(1, "committed records may be lost");

    // Only a restore can bring back the record of an earlier shutdown.
    cluster.kill(2);
    assert!(!record.exists());
    fs::write(record, backup).unwrap();
    cluster.start_nodes(&[2]);
    cluster.wait_for_log(2, "may have been restored from a backup");
}

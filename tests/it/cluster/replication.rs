//! Replication and failover between real processes.

use std::fs;
use std::path::{Path, PathBuf};

use kafka_protocol::messages::fetch_request::ReplicaState;
use kafka_protocol::messages::{BrokerId, DeleteTopicsRequest, FindCoordinatorRequest};
use ringlog_protocol::types::ErrorCode;

use crate::cluster::admin::{reassign, reassignments};
use crate::cluster::procedures::ENDINGS;
use crate::cluster_harness::{CLUSTER_ID, Roles, TestCluster, wait_for};
use crate::groups::coordinator::{commit, committed};
use crate::records::{batch, sequenced};
use crate::storage::formats::{copy, copy_of};
use crate::topics::{
    ACKS_ALL, FETCH_VERSION, FetchOptions, Topic, code, delete_records_in, end_offset, fetch_in,
    fetch_request, new_producer, partitions_of, produce_in, produce_request, records_of,
    start_offset, text, topic_name, values,
};

pub(crate) const MIN_ISR_2: (&str, &str) = ("min.insync.replicas", "2");

/// Longer than any test, so that only a refused connection fences a broker.
pub(crate) const NO_TIMEOUTS: [&str; 2] = [
    "broker.session.timeout.ms=3600000",
    "replica.lag.time.max.ms=3600000",
];

/// One controller and the brokers 1 to 3, so that any number of brokers can be down.
pub(crate) fn with_own_controller(settings: &[&str]) -> TestCluster {
    let mut nodes = vec![(9, Roles::Controller)];
    nodes.extend((1..=3).map(|id| (id, Roles::Broker)));
    let mut cluster = TestCluster::new(&nodes, settings);
    cluster.format_and_start(&[9, 1, 2, 3]);
    cluster
}

fn all_values(cluster: &TestCluster, topic: &Topic) -> Vec<String> {
    values(&mut cluster.leader(topic, 0), topic, 0)
}

/// Waits until a follower serves exactly these values to a consumer.
pub(crate) fn wait_for_copy(cluster: &TestCluster, id: i32, topic: &Topic, expected: &[&str]) {
    wait_for(&format!("{expected:?} on node {id}"), || {
        let options = FetchOptions::default();
        let data = fetch_in(
            &mut cluster.connect(id),
            FETCH_VERSION,
            topic,
            (0, 0),
            options,
        );
        let records = records_of(&data);
        records
            .iter()
            .map(|it| &it.value)
            .eq(expected)
            .then_some(())
    });
}

fn wait_until_leaderless(cluster: &TestCluster, topic: &Topic) {
    wait_for("no leader", || {
        cluster.partition(topic, 0).filter(|it| it.leader == -1)
    });
}

fn segment(cluster: &TestCluster, id: i32) -> PathBuf {
    cluster.data(id).join("t-0/00000000000000000000.log")
}

fn quarantined(directory: &Path) -> usize {
    let names = fs::read_dir(directory)
        .unwrap()
        .map(|it| it.unwrap().file_name());
    names
        .filter(|it| it.to_string_lossy().ends_with("-corrupt"))
        .count()
}

#[test]
fn each_killed_leader_is_replaced_and_a_retry_gets_its_first_offset() {
    let mut cluster = TestCluster::start(3, &NO_TIMEOUTS);
    let topic = cluster.create_topic("t", &[&[1, 2, 3]], &[MIN_ISR_2]);
    let producer = new_producer(&mut cluster.connect(1));
    for sequence in 0..3 {
        let records = sequenced(producer, sequence, &[sequence.to_string()]);
        assert_eq!(cluster.produce(&topic, 0, &records), i64::from(sequence));
        let leader = cluster.wait_for_leader(&topic, 0);
        cluster.kill(leader);
        assert_eq!(cluster.produce(&topic, 0, &records), i64::from(sequence));
        cluster.start_nodes(&[leader]);
        cluster.wait_for_isr(&topic, 0, &[1, 2, 3]);
    }
    assert_eq!(all_values(&cluster, &topic), ["0", "1", "2"]);
    (1..=3).for_each(|id| cluster.stop(id));
    let [first, second, third] = [1, 2, 3].map(|id| fs::read(segment(&cluster, id)).unwrap());
    assert!(!first.is_empty() && first == second && second == third);
}

#[test]
fn acks_all_waits_for_a_paused_follower_and_readers_do_not_see_the_record() {
    let mut cluster = with_own_controller(&NO_TIMEOUTS);
    let topic = cluster.create_topic("t", &[&[1, 2, 3]], &[MIN_ISR_2]);
    cluster.produce(&topic, 0, &batch(&["a"]));
    cluster.pause(3);
    let request = produce_request(13, ACKS_ALL, &topic, 0, Some(batch(&["b"])));
    let response = cluster.connect(1).call(13, &request.with_timeout_ms(1));
    let error = response.responses[0].partition_responses[0].error_code;
    assert_eq!(error, code(ErrorCode::RequestTimedOut));
    assert_eq!(all_values(&cluster, &topic), ["a"]);
    // A request that claims to be an earlier process of the follower acknowledges nothing.
    let options = FetchOptions {
        current_leader_epoch: 0,
        ..FetchOptions::default()
    };
    let stale = ReplicaState::default()
        .with_replica_id(BrokerId(3))
        .with_replica_epoch(0);
    let request = fetch_request(17, &topic, &[(0, 2)], options).with_replica_state(stale);
    let data = partitions_of(cluster.connect(1).call(17, &request)).remove(0);
    assert_eq!(data.error_code, code(ErrorCode::NotLeaderOrFollower));
    assert_eq!(end_offset(&mut cluster.connect(1), &topic, 0), 1);
    cluster.resume(3);
    wait_for_copy(&cluster, 3, &topic, &["a", "b"]);
}

#[test]
fn a_lagging_follower_leaves_the_isr_and_returns() {
    let settings = [NO_TIMEOUTS[0], "replica.lag.time.max.ms=1500"];
    let mut cluster = with_own_controller(&settings);
    let topic = cluster.create_topic("t", &[&[1, 2, 3]], &[MIN_ISR_2]);
    cluster.pause(3);
    cluster.produce(&topic, 0, &batch(&["a"]));
    cluster.wait_for_isr(&topic, 0, &[1, 2]);
    cluster.resume(3);
    cluster.wait_for_isr(&topic, 0, &[1, 2, 3]);
}

#[test]
fn an_eligible_replica_leads_and_the_old_leader_drops_its_uncommitted_records() {
    let mut cluster = with_own_controller(&NO_TIMEOUTS);
    let topic = cluster.create_topic("t", &[&[1, 2, 3]], &[MIN_ISR_2]);
    cluster.kill(3);
    cluster.produce(&topic, 0, &batch(&["committed"]));
    // After a crash, broker 2 could not lead without a comparison with broker 1.
    cluster.stop(2);
    cluster.wait_for_isr(&topic, 0, &[1]);
    let mut wire = cluster.connect(1);
    let rejected = produce_in(&mut wire, 13, ACKS_ALL, &topic, 0, &batch(&["refused"]));
    assert_eq!(rejected.error_code, code(ErrorCode::NotEnoughReplicas));
    assert_eq!(
        produce_in(&mut wire, 13, 1, &topic, 0, &batch(&["lost"])).error_code,
        0
    );
    cluster.kill(1);
    // Broker 3 lacks a committed record, so it must not lead.
    cluster.start_nodes(&[3]);
    wait_until_leaderless(&cluster, &topic);
    cluster.start_nodes(&[2]);
    assert_eq!(cluster.produce(&topic, 0, &batch(&["next"])), 1);
    cluster.start_nodes(&[1]);
    wait_for_copy(&cluster, 1, &topic, &["committed", "next"]);
}

#[test]
fn a_replica_that_recovery_truncated_does_not_lead_alone() {
    check_truncated_replica("shard.journal.bytes=0", |cluster| {
        // This may as well be what corruption has left of another committed batch.
        let mut bytes = fs::read(segment(cluster, 1)).unwrap();
        let end = bytes.windows(9).position(|it| it == b"committed").unwrap() + 10;
        bytes[end..end + 100].fill(0x55);
        fs::write(segment(cluster, 1), bytes).unwrap();
    });
}

#[test]
fn a_replica_with_a_corrupt_frame_in_its_journal_does_not_lead_alone() {
    check_truncated_replica("shard.journal.cached.enable=false", |cluster| {
        let journal = cluster.data(1).join("ringlog-journal-0.direct");
        // A checkpoint may have made the batch itself obsolete, so flip a bit of the frame's CRC.
        let mut bytes = fs::read(&journal).unwrap();
        bytes[2 * 4096 + 32] ^= 1;
        fs::write(journal, bytes).unwrap();
    });
}

fn check_truncated_replica(setting: &str, corrupt: impl Fn(&TestCluster)) {
    let mut cluster = with_own_controller(&[&NO_TIMEOUTS[..], &[setting]].concat());
    let topic = cluster.create_topic("t", &[&[1, 2]], &[MIN_ISR_2]);
    cluster.produce(&topic, 0, &batch(&["committed"]));
    cluster.kill(2);
    cluster.kill(1);
    wait_until_leaderless(&cluster, &topic);
    corrupt(&cluster);
    cluster.start_nodes(&[1]);
    cluster.wait_for_log(1, "recovery is truncating the log");
    cluster.wait_for_brokers(3, &[1, 3]);
    wait_until_leaderless(&cluster, &topic);
    cluster.start_nodes(&[2]);
    cluster.wait_for_isr(&topic, 0, &[1, 2]);
    // Either may lead if both logs are complete.
    for id in [1, 2] {
        wait_for_copy(&cluster, id, &topic, &["committed"]);
    }
}

#[test]
fn a_replica_that_recovery_left_without_a_committed_record_loses_the_election() {
    let mut cluster = with_own_controller(&[&NO_TIMEOUTS[..], &["shard.journal.bytes=0"]].concat());
    let topic = cluster.create_topic("t", &[&[1, 2]], &[MIN_ISR_2]);
    let checkpoint = cluster.data(1).join("t-0/ringlog-checkpoint");
    let first_checkpoint = wait_for("the log", || fs::read(&checkpoint).ok());
    cluster.produce(&topic, 0, &batch(&["committed"]));
    cluster.kill(2);
    cluster.kill(1);
    wait_until_leaderless(&cluster, &topic);
    // Recovery would not truncate a batch that a later checkpoint covers.
    fs::write(&checkpoint, first_checkpoint).unwrap();
    let mut bytes = fs::read(segment(&cluster, 1)).unwrap();
    let position = bytes.windows(9).position(|it| it == b"committed").unwrap();
    bytes[position] ^= 1;
    fs::write(segment(&cluster, 1), bytes).unwrap();
    cluster.start_nodes(&[1]);
    cluster.wait_for_log(1, "recovery is truncating the log");
    cluster.start_nodes(&[2]);
    cluster.wait_for_isr(&topic, 0, &[1, 2]);
    assert_eq!(cluster.wait_for_leader(&topic, 0), 2);
    wait_for_copy(&cluster, 1, &topic, &["committed"]);
}

#[test]
fn a_broker_whose_recovery_was_interrupted_is_not_eligible() {
    let mut cluster = with_own_controller(&NO_TIMEOUTS);
    let topic = cluster.create_topic("t", &[&[1, 2]], &[MIN_ISR_2]);
    cluster.produce(&topic, 0, &batch(&["committed"]));
    cluster.kill(2);
    cluster.kill(1);
    let marker = cluster.data(1).join(".ringlog-recovering");
    fs::write(&marker, "").unwrap();
    cluster.start_nodes(&[1]);
    assert!(!marker.exists());
    cluster.wait_for_brokers(3, &[1, 3]);
    wait_until_leaderless(&cluster, &topic);
    cluster.start_nodes(&[2]);
    assert_eq!(all_values(&cluster, &topic), ["committed"]);
    assert_eq!(cluster.wait_for_leader(&topic, 0), 2);
}

#[test]
fn a_restored_backup_does_not_lead_even_after_a_clean_restart() {
    let mut cluster = with_own_controller(&NO_TIMEOUTS);
    let topic = cluster.create_topic("t", &[&[1, 2]], &[MIN_ISR_2]);
    cluster.produce(&topic, 0, &batch(&["a"]));
    cluster.stop(1);
    let backup = copy_of(&cluster.data(1));
    cluster.start_nodes(&[1]);
    cluster.produce(&topic, 0, &batch(&["b"]));
    cluster.kill(2);
    cluster.kill(1);
    cluster.wipe(1);
    copy(backup.path(), &cluster.data(1));
    cluster.start_nodes(&[1]);
    cluster.restart(1);
    cluster.start_nodes(&[2]);
    cluster.wait_for_isr(&topic, 0, &[1, 2]);
    assert_eq!(all_values(&cluster, &topic), ["a", "b"]);
}

#[test]
fn an_unclean_election_logs_the_offsets_that_it_loses() {
    let mut cluster = with_own_controller(&NO_TIMEOUTS);
    let unclean = ("unclean.leader.election.enable", "true");
    let topic = cluster.create_topic("t", &[&[1, 2]], &[unclean]);
    cluster.produce(&topic, 0, &batch(&["a"]));
    cluster.stop(2);
    cluster.produce(&topic, 0, &batch(&["b", "c"]));
    cluster.stop(1);
    cluster.start_nodes(&[2]);
    assert_eq!(cluster.produce(&topic, 0, &batch(&["d"])), 1);
    cluster.wait_for_log(9, "the log of broker 2 ends at offset 1");
    cluster.start_nodes(&[1]);
    wait_for_copy(&cluster, 1, &topic, &["a", "d"]);
    cluster.wait_for_log(1, "committed records are lost");
    let log = cluster.log(1);
    let line = log
        .lines()
        .find(|it| it.contains("committed records are lost"));
    assert!(line.unwrap().contains("from=1 to=3"), "{log}");
    let (_, quarantine) = line.unwrap().split_once("quarantine=").unwrap();
    cluster.restart(1);
    let saved = fs::read(Path::new(quarantine).join("00000000000000000001.log")).unwrap();
    // The batch header has the offsets and times.
    assert_eq!(saved[61..], batch(&["b", "c"])[61..]);
}

#[test]
fn a_diverged_follower_rejoins_at_a_log_start_inside_a_batch() {
    let mut cluster = with_own_controller(&NO_TIMEOUTS);
    let unclean = ("unclean.leader.election.enable", "true");
    let topic = cluster.create_topic("t", &[&[1, 2]], &[unclean]);
    cluster.produce(&topic, 0, &batch(&["a"]));
    cluster.stop(2);
    cluster.produce(&topic, 0, &batch(&["b"]));
    cluster.stop(1);
    cluster.start_nodes(&[2]);
    assert_eq!(cluster.produce(&topic, 0, &batch(&["c", "d"])), 1);
    let leader = &mut cluster.leader(&topic, 0);
    assert_eq!(delete_records_in(leader, 2, "t", 0, 2), (0, 2));
    cluster.start_nodes(&[1]);
    cluster.wait_for_isr(&topic, 0, &[1, 2]);
    cluster.stop(2);
    assert_eq!(cluster.produce(&topic, 0, &batch(&["e"])), 3);
}

#[test]
fn a_cluster_resumes_after_all_nodes_are_killed_in_either_mode() {
    for mode in ["log.flush.before.ack=true", "log.flush.before.ack=false"] {
        let mut cluster = TestCluster::start(3, &[mode]);
        let topic = cluster.create_topic("t", &[&[1, 2, 3]], &[MIN_ISR_2]);
        cluster.produce(&topic, 0, &batch(&["a"]));
        (1..=3).for_each(|id| cluster.kill(id));
        cluster.start_nodes(&[1, 2, 3]);
        cluster.produce(&topic, 0, &batch(&["b"]));
        assert_eq!(all_values(&cluster, &topic), ["a", "b"], "{mode}");
    }
}

#[test]
fn a_replaced_disk_is_filled_again_and_its_node_votes_again() {
    ENDINGS.into_iter().for_each(replace_disk);
}

fn replace_disk(end: fn(&mut TestCluster, i32)) {
    let mut cluster = TestCluster::start(3, &[]);
    let topic = cluster.create_topic("t", &[&[1, 2, 3]], &[MIN_ISR_2]);
    cluster.produce(&topic, 0, &batch(&["a"]));
    end(&mut cluster, 1);
    cluster.wipe(1);
    cluster.format(1, CLUSTER_ID);
    cluster.start_nodes(&[1]);
    cluster.wait_for_isr(&topic, 0, &[1, 2, 3]);
    wait_for_copy(&cluster, 1, &topic, &["a"]);
    wait_for("a change of voters", || {
        let text = "voters of the metadata quorum are now [1, 2, 3]";
        (cluster.log(2) + &cluster.log(3))
            .contains(text)
            .then_some(())
    });
    cluster.kill(2);
    cluster.produce(&topic, 0, &batch(&["b"]));
    assert_eq!(all_values(&cluster, &topic), ["a", "b"]);
}

#[test]
fn a_corrupt_replica_is_rebuilt_and_its_quarantine_deleted() {
    let mut cluster = TestCluster::start(3, &[]);
    let topic = cluster.create_topic("t", &[&[1, 2, 3]], &[MIN_ISR_2]);
    cluster.produce(&topic, 0, &batch(&["first"]));
    cluster.produce(&topic, 0, &batch(&["second"]));
    cluster.stop(1);
    let mut bytes = fs::read(segment(&cluster, 1)).unwrap();
    let position = bytes.windows(5).position(|it| it == b"first").unwrap();
    bytes[position] ^= 1;
    fs::write(segment(&cluster, 1), bytes).unwrap();
    cluster.start_nodes(&[1]);
    // Recovery or this read finds the corruption.
    wait_for_copy(&cluster, 1, &topic, &["first", "second"]);
    cluster.wait_for_log(1, "rebuilding the corrupt replica");
    cluster.wait_for_log(1, "deleted the corrupt copy");
    assert_eq!(quarantined(&cluster.data(1)), 0);
}

#[test]
fn a_quarantined_copy_is_deleted_if_its_replica_was_reassigned_while_the_broker_was_down() {
    let mut cluster = TestCluster::start(3, &[]);
    let topic = cluster.create_topic("t", &[&[2, 1]], &[]);
    cluster.stop(1);
    let copy = format!("t-0.{:032x}.0-corrupt", topic.id.as_u128());
    fs::create_dir(cluster.data(1).join(copy)).unwrap();
    let wire = &mut cluster.connect(2);
    assert_eq!(reassign(wire, "t", 0, Some(&[2])), 0);
    assert!(reassignments(wire).is_empty());
    cluster.start_nodes(&[1]);
    assert_eq!(quarantined(&cluster.data(1)), 0);
}

#[test]
fn deleted_records_and_committed_offsets_survive_failover() {
    let mut cluster = TestCluster::start(3, &NO_TIMEOUTS);
    let topic = cluster.create_topic("t", &[&[1, 2, 3]], &[MIN_ISR_2]);
    cluster.kill(3);
    cluster.produce(&topic, 0, &batch(&["a", "b", "c"]));
    assert_eq!(
        delete_records_in(&mut cluster.leader(&topic, 0), 2, "t", 0, 2),
        (0, 2)
    );
    // It starts again within the first batch.
    cluster.start_nodes(&[3]);
    cluster.wait_for_isr(&topic, 0, &[1, 2, 3]);
    let coordinator = |cluster: &TestCluster, asked: i32, not: i32| {
        wait_for("a coordinator", || {
            let request = FindCoordinatorRequest::default().with_key(text("g"));
            let found = cluster.connect(asked).call(3, &request);
            (found.error_code == 0 && found.node_id.0 != not).then_some(found.node_id.0)
        })
    };
    for offset in 1..=3 {
        let first = coordinator(&cluster, 1, -1);
        wait_for("a commit", || {
            (commit(&mut cluster.connect(first), "g", offset) == 0).then_some(())
        });
        cluster.kill(first);
        let next = coordinator(&cluster, first % 3 + 1, first);
        assert_eq!(committed(&mut cluster.connect(next), "g"), Some(offset));
        assert_eq!(start_offset(&mut cluster.leader(&topic, 0), &topic, 0), 2);
        cluster.start_nodes(&[first]);
        cluster.wait_for_isr(&topic, 0, &[1, 2, 3]);
    }
}

#[test]
fn a_topic_that_was_recreated_while_a_broker_was_away_starts_empty_there() {
    let mut cluster = with_own_controller(&NO_TIMEOUTS);
    let old = cluster.create_topic("t", &[&[1, 2, 3]], &[]);
    cluster.produce(&old, 0, &batch(&["old"]));
    cluster.stop(2);
    cluster.pause(3);
    let request = DeleteTopicsRequest::default()
        .with_topic_names(vec![topic_name("t")])
        .with_timeout_ms(60_000);
    assert_eq!(
        cluster.connect(1).call(5, &request).responses[0].error_code,
        0
    );
    let new = cluster.create_topic("t", &[&[1, 2, 3]], &[]);
    cluster.resume(3);
    cluster.start_nodes(&[2]);
    cluster.produce(&new, 0, &batch(&["new"]));
    wait_for_copy(&cluster, 2, &new, &["new"]);
    wait_for_copy(&cluster, 3, &new, &["new"]);
    cluster.wait_for_log(2, "deleting a replica of a deleted topic");
    for entry in fs::read_dir(cluster.data(2)).unwrap() {
        let name = entry.unwrap().file_name();
        assert!(!name.to_string_lossy().ends_with("-stray"), "{name:?}");
    }
}

#[test]
fn the_leader_sends_a_consumer_to_the_follower_in_its_rack() {
    let selector =
        "replica.selector.class=org.apache.kafka.common.replica.RackAwareReplicaSelector";
    let mut cluster = TestCluster::new(&[1, 2, 3].map(|id| (id, Roles::Combined)), &[selector]);
    (1..=3).for_each(|id| cluster.configure(id, &format!("broker.rack=rack{id}")));
    cluster.format_and_start(&[1, 2, 3]);
    let topic = cluster.create_topic("t", &[&[1, 2, 3]], &[]);
    cluster.produce(&topic, 0, &batch(&["a"]));
    for (rack, preferred, count) in [("rack3", 3, 0), ("rack1", -1, 1), ("other", -1, 1)] {
        let request = fetch_request(17, &topic, &[(0, 0)], FetchOptions::default());
        let response = cluster
            .connect(1)
            .call(17, &request.with_rack_id(text(rack)));
        let data = partitions_of(response).remove(0);
        assert_eq!(
            (data.preferred_read_replica.0, records_of(&data).len()),
            (preferred, count)
        );
    }
    wait_for_copy(&cluster, 3, &topic, &["a"]);
}

#[test]
fn producers_that_fill_the_request_memory_do_not_block_their_followers() {
    let settings = [
        NO_TIMEOUTS[0],
        NO_TIMEOUTS[1],
        "queued.max.request.bytes=200000",
    ];
    let mut cluster = with_own_controller(&settings);
    let topic = cluster.create_topic("t", &[&[1, 2, 3]], &[]);
    cluster.pause(3);
    let request = produce_request(13, ACKS_ALL, &topic, 0, Some(batch(&["x".repeat(4000)])));
    let mut wires: Vec<_> = (0..10).map(|_| cluster.connect(1)).collect();
    let sent: Vec<Vec<_>> = (wires.iter_mut())
        .map(|wire| (0..8).map(|_| wire.send(13, &request)).collect())
        .collect();
    cluster.resume(3);
    for (wire, sent) in wires.iter_mut().zip(sent) {
        for one in sent {
            assert_eq!(
                wire.receive(one).responses[0].partition_responses[0].error_code,
                0
            );
        }
    }
}

#[test]
fn a_new_leader_does_not_accept_the_second_batch_of_an_unknown_producer_first() {
    let cluster = TestCluster::start(3, &[]);
    let producer = new_producer(&mut cluster.connect(1));
    let topic = cluster.create_topic("t", &[&[1, 2, 3]], &[]);
    let (first, second) = (
        sequenced(producer, 0, &["a"]),
        sequenced(producer, 1, &["b"]),
    );
    let early = produce_in(&mut cluster.connect(1), 13, ACKS_ALL, &topic, 0, &second);
    assert_ne!(early.error_code, 0);
    cluster.produce(&topic, 0, &first);
    cluster.produce(&topic, 0, &second);
    assert_eq!(all_values(&cluster, &topic), ["a", "b"]);
}

//! Background verification reaches every sealed segment, at the node's rate and across restarts.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::messages::alter_replica_log_dirs_request::{
    AlterReplicaLogDir, AlterReplicaLogDirTopic,
};
use kafka_protocol::messages::{AlterReplicaLogDirsRequest, DeleteTopicsRequest, TopicName};
use kafka_protocol::protocol::StrBytes;
use ringlog_broker::server::{BrokerPlan, run_shard};
use ringlog_broker::shard::RandomMoves;
use ringlog_config::BrokerConfig;
use ringlog_io::StopSignal;
use ringlog_io::sim::{DiskFault, MachineId, ProcessId, Simulation};

use crate::directories::{TWO, partitions_in, world};
use crate::frames::{Frames, scrape};
use crate::stages::Client;

const FIRST: MachineId = MachineId::FIRST;

const RATE: f64 = 131_072.0;
const RECORD_SIZE: usize = 40_000;
/// The records that fill a segment of 1 MiB.
const SEGMENT_RECORDS: usize = 26;
/// The seconds that a full segment takes at [`RATE`].
const SEGMENT_TIME: u64 = 8;
/// The seconds between startup and the first read, and between the starts of two passes.
const INTERVAL: u64 = 30;

const SETTINGS: [&str; 7] = [
    "listeners=PLAINTEXT://127.0.0.1:9092",
    "log.dirs=/first",
    "log.segment.bytes=1048576",
    "log.retention.ms=-1",
    "shard.journal.bytes=0",
    "log.verify.bytes.per.second=131072",
    "log.verify.interval.ms=30000",
];
const DISABLED: &str = "log.verify.bytes.per.second=0";

const FILE: &str = "/first/ringlog-verification";
const AGE: &str = "ringlog_oldest_unverified_segment_age_seconds";

/// A broker with the topic of [`Client`], which has eight partitions.
struct Node {
    sim: Simulation,
    running: Option<(ProcessId, StopSignal)>,
    moves: Option<RandomMoves>,
}

impl Node {
    /// Returns a stopped broker whose partitions have these numbers of records.
    fn with_records(settings: &[&str], counts: &[usize]) -> Node {
        let mut node = Node {
            sim: world(1, &["/second"]),
            running: None,
            moves: None,
        };
        node.start(1, &[settings, &[DISABLED]].concat());
        node.create_topic();
        for (partition, &count) in (0..).zip(counts) {
            node.produce(partition, count);
        }
        node.stop();
        node
    }

    /// Returns a stopped broker whose partitions have these numbers of sealed segments.
    fn with_segments(settings: &[&str], counts: &[usize]) -> Node {
        let counts = counts.iter().map(|count| count * SEGMENT_RECORDS + 1);
        Node::with_records(settings, &Vec::from_iter(counts))
    }

    fn start(&mut self, shard_count: usize, settings: &[&str]) {
        let settings = SETTINGS.iter().chain(settings).map(|it| (*it).to_owned());
        let config = BrokerConfig::load(None, &Vec::from_iter(settings)).unwrap();
        let (stop, serving) = (StopSignal::new(), StopSignal::new());
        let reported = serving.clone();
        let report = Arc::new(move |result: Result<_, _>| {
            assert!(result.is_ok(), "the broker starts");
            reported.set();
        });
        let plan = BrokerPlan::new(config, shard_count, stop.clone(), report);
        let plan = plan.with_random_moves(self.moves.clone());
        let process = self.sim.start(FIRST, shard_count, move |reactor| {
            let plan = plan.clone();
            async move { run_shard(reactor, plan).await.unwrap() }
        });
        self.sim.run_until(|_| serving.is_set());
        self.running = Some((process, stop));
    }

    fn stop(&mut self) {
        let (process, stop) = self.running.take().unwrap();
        stop.set();
        self.sim.run_until(|sim| sim.has_finished(process));
    }

    fn kill(&mut self) {
        self.sim.kill(self.running.take().unwrap().0);
        self.wait(1);
    }

    fn cut_power(&mut self) {
        self.running = None;
        self.sim.power_cut(FIRST);
    }

    fn wait(&self, seconds: u64) {
        self.sim.run_for(Duration::from_secs(seconds));
    }

    fn create_topic(&self) {
        self.sim.run(FIRST, |reactor| async move {
            Client::connect(&reactor, 1).await;
        });
    }

    fn produce(&self, partition: i32, count: usize) {
        self.sim.run(FIRST, move |reactor| async move {
            let mut client = Client::connect_again(&reactor, 1).await;
            for _ in 0..count {
                client.produce(partition, RECORD_SIZE).await;
            }
        });
    }

    /// Returns the sum over the shards.
    fn metric(&self, name: &'static str) -> f64 {
        self.sim.run(FIRST, move |reactor| async move {
            scrape(&reactor).await.sum(name, &[])
        })
    }

    fn found(&self) -> f64 {
        self.metric("ringlog_corrupt_batches_total")
    }

    fn verified_batches(&self) -> usize {
        self.metric("ringlog_verified_batches_total") as usize
    }

    fn segment(&self, partition: i32, index: usize) -> PathBuf {
        let is_second = partitions_in(&self.sim, "/second").contains(&partition);
        let directory = if is_second { "/second" } else { "/first" };
        let base_offset = index * SEGMENT_RECORDS;
        format!("{directory}/stages-{partition}/{base_offset:020}.log").into()
    }

    fn corrupt(&self, partition: i32, index: usize) {
        let path = self.segment(partition, index);
        assert!(self.sim.corrupt(FIRST, &path, 1000), "{path:?}");
    }

    fn file(&self) -> Option<String> {
        let contents = self.sim.file_contents(FIRST, Path::new(FILE))?;
        Some(String::from_utf8(contents).unwrap())
    }

    fn put_file(&self, text: &str) {
        let put = self.sim.put_file(FIRST, Path::new(FILE), text.as_bytes());
        put.unwrap();
    }
}

#[track_caller]
fn assert_age(node: &Node, expected: u64) {
    let age = node.metric(AGE) as u64;
    assert!(age.abs_diff(expected) <= 3, "{age} s, not {expected} s");
}

#[test]
fn a_large_log_does_not_delay_the_others() {
    let mut node = Node::with_segments(&[], &[5, 1, 1]);
    node.corrupt(1, 0);
    node.corrupt(2, 0);
    node.start(1, &[]);
    node.wait(INTERVAL + 3 * SEGMENT_TIME);
    assert_eq!(node.found(), 2.0);
}

#[test]
fn a_pass_ends_although_a_log_grows_faster_than_the_rate() {
    let mut node = Node::with_segments(&[], &[1, 1]);
    node.start(1, &[]);
    node.wait(INTERVAL - 1);
    for round in 0..14 {
        node.produce(0, SEGMENT_RECORDS);
        node.wait(4);
        if round == 5 {
            // The first pass has verified it.
            node.corrupt(1, 0);
        }
    }
    assert_eq!(node.found(), 1.0);
}

#[test]
fn the_rate_is_the_nodes_wherever_the_partitions_are() {
    for (directories, counts) in [(SETTINGS[1], &[4][..]), (TWO, &[4]), (TWO, &[1; 8])] {
        let mut node = Node::with_segments(&[directories], counts);
        node.start(4, &[directories]);
        node.wait(INTERVAL + 2);
        let before = node.metric("ringlog_verified_bytes_total");
        node.wait(25);
        let rate = (node.metric("ringlog_verified_bytes_total") - before) / 25.0;
        let context = format!("{rate} bytes/s with {directories} and {counts:?}");
        assert!((rate / RATE - 1.0).abs() < 0.1, "{context}");
    }
}

#[test]
fn a_restart_resumes_inside_a_segment() {
    const LARGE: &str = "log.segment.bytes=4194304";
    const SEALED_COUNT: usize = 104;
    // A clean shutdown repeats one indexed batch, and a crash also the last three seconds.
    let ends: [fn(&mut Node); 3] = [Node::stop, Node::kill, Node::cut_power];
    for (end, repeated_max) in ends.into_iter().zip([2, 18, 18]) {
        let mut node = Node::with_records(&[LARGE], &[SEALED_COUNT + 1]);
        node.start(2, &[LARGE]);
        node.wait(INTERVAL + 20);
        let before = node.verified_batches();
        assert!((60..80).contains(&before), "{before}");
        end(&mut node);
        // No second pass begins.
        node.start(3, &[LARGE, "log.verify.interval.ms=604800000"]);
        node.wait(660);
        let total = before + node.verified_batches();
        let expected = SEALED_COUNT..=SEALED_COUNT + repeated_max;
        assert!(expected.contains(&total), "{total} batches");
        assert_eq!(node.found(), 0.0);
    }
}

#[test]
fn frequent_restarts_still_reach_the_last_segment() {
    let mut node = Node::with_segments(&[], &[2, 2]);
    node.corrupt(1, 1);
    let mut found = 0.0;
    for _ in 0..6 {
        node.start(2, &[]);
        node.wait(INTERVAL + SEGMENT_TIME + 1);
        found += node.found();
        node.kill();
    }
    assert!(found >= 1.0);
}

/// Replaces fields of a line, and corrects the checksum.
fn edited(text: &str, line: usize, fields: &[(usize, &str)]) -> String {
    let mut lines = Vec::from_iter(text.lines().map(|it| Vec::from_iter(it.split(' '))));
    lines.pop();
    for &(index, value) in fields {
        lines[line][index] = value;
    }
    let text = String::from_iter(lines.iter().map(|it| it.join(" ") + "\n"));
    format!("{text}{:08x}\n", crc32c::crc32c(text.as_bytes()))
}

#[test]
fn no_progress_file_hides_corruption_for_more_than_a_pass() {
    const MAX: &str = "9223372036854775807";
    const MIN: &str = "-9223372036854775808";
    const OTHER_ID: &str = "VIkcWjH_TJ2tpHVO8qK7iA";
    let mut node = Node::with_segments(&[], &[2]);
    node.start(1, &[]);
    node.wait(INTERVAL + SEGMENT_TIME + 2);
    node.stop();
    node.corrupt(0, 0);
    let valid = node.file().unwrap();
    let ignored = [
        String::new(),
        valid[..valid.len() / 2].to_owned(),
        valid.replace("false", "true"),
        edited(&valid, 0, &[(0, "1")]),
        edited(&valid, 1, &[(0, OTHER_ID)]),
    ];
    let used = [
        edited(&valid, 1, &[(1, MAX), (2, MAX)]),
        edited(&valid, 1, &[(1, MIN), (2, MIN)]),
        edited(&valid, 2, &[(0, OTHER_ID)]),
        edited(&valid, 2, &[(1, "-1")]),
        edited(&valid, 2, &[(2, "1000"), (3, MAX)]),
        edited(&valid, 2, &[(2, MAX), (3, MIN)]),
        edited(&valid, 2, &[(2, MIN), (3, MAX)]),
        valid,
    ];
    for (files, time) in [(&ignored[..], INTERVAL + 2), (&used, 2 * INTERVAL + 2)] {
        for text in files {
            node.put_file(text);
            node.start(1, &[]);
            node.wait(time);
            assert_eq!(node.found(), 1.0, "{text}");
            node.stop();
        }
    }
}

#[test]
fn a_recreated_topic_does_not_inherit_the_position() {
    let mut node = Node::with_segments(&[], &[2]);
    node.start(1, &[]);
    node.wait(INTERVAL + SEGMENT_TIME + 2);
    node.sim.run(FIRST, |reactor| async move {
        let names = vec![TopicName(StrBytes::from_static_str("stages"))];
        let request = DeleteTopicsRequest::default()
            .with_topic_names(names)
            .with_timeout_ms(30_000);
        let response = Frames::connect(&reactor).await.call(5, &request).await;
        assert_eq!(response.responses[0].error_code, 0);
    });
    node.create_topic();
    node.produce(0, 2 * SEGMENT_RECORDS + 1);
    let before = node.verified_batches();
    node.wait(INTERVAL + SEGMENT_TIME);
    assert_eq!(node.verified_batches() - before, 2 * SEGMENT_RECORDS);
    assert_eq!(node.found(), 0.0);
}

#[test]
fn moves_between_shards_neither_skip_nor_repeat_a_batch() {
    for moves in [RandomMoves::default(), RandomMoves::folding()] {
        let mut node = Node::with_segments(&[], &[1, 1, 1]);
        node.moves = Some(moves.clone());
        node.start(3, &[]);
        node.wait(INTERVAL);
        let before = moves.count(true);
        node.wait(INTERVAL - 2);
        assert!(moves.count(true) > before + 5, "partitions have moved");
        assert_eq!(node.verified_batches(), 3 * SEGMENT_RECORDS);
        assert_eq!(node.found(), 0.0);
    }
}

#[test]
fn a_partition_is_verified_in_the_directory_that_it_has_moved_to() {
    let mut node = Node::with_segments(&[TWO], &[2]);
    let is_first = node.segment(0, 0).starts_with("/first");
    let target = if is_first { "/second" } else { "/first" };
    node.start(2, &[TWO]);
    node.wait(INTERVAL + SEGMENT_TIME + 2);
    node.sim.run(FIRST, move |reactor| async move {
        let topic = AlterReplicaLogDirTopic::default()
            .with_name(TopicName(StrBytes::from_static_str("stages")))
            .with_partitions(vec![0]);
        let directory = AlterReplicaLogDir::default()
            .with_path(StrBytes::from_static_str(target))
            .with_topics(vec![topic]);
        let request = AlterReplicaLogDirsRequest::default().with_dirs(vec![directory]);
        Frames::connect(&reactor).await.call(2, &request).await;
    });
    node.wait(10);
    assert!(partitions_in(&node.sim, target).contains(&0));
    assert_eq!(node.found(), 0.0);
    node.corrupt(0, 0);
    node.wait(INTERVAL);
    assert_eq!(node.found(), 1.0);
}

#[test]
fn a_hung_directory_leaves_the_whole_rate_to_the_other() {
    let mut node = Node::with_segments(&[TWO], &[1; 8]);
    let working = partitions_in(&node.sim, "/first");
    assert_eq!(working.len(), 4);
    working.iter().for_each(|&it| node.corrupt(it, 0));
    node.start(1, &[TWO]);
    node.wait(1);
    let hour = Duration::from_secs(3600);
    node.sim.hang_disk(FIRST, Path::new("/second"), hour);
    node.wait(INTERVAL + 4 * SEGMENT_TIME);
    assert_eq!(node.found(), 4.0);
    assert_age(&node, INTERVAL + 4 * SEGMENT_TIME);
}

#[test]
fn verification_continues_on_a_full_disk_and_saves_afterwards() {
    let mut node = Node::with_segments(&[], &[2]);
    node.corrupt(0, 1);
    node.sim.set_disk_capacity(FIRST, 1 << 30);
    node.start(1, &["log.disk.reserve.bytes=0"]);
    node.wait(INTERVAL - 1);
    let before = node.file().unwrap();
    let directory = Path::new("/first");
    node.sim.fill_disk(FIRST, directory, Some(2 << 30));
    node.wait(2 * SEGMENT_TIME + 4);
    assert_eq!(node.found(), 1.0);
    assert_eq!(node.file().unwrap(), before);
    node.sim.fill_disk(FIRST, directory, None);
    node.wait(5);
    assert_ne!(node.file().unwrap(), before);
    node.stop();
}

#[test]
fn the_age_survives_restarts_and_falls_when_a_pass_ends() {
    let mut node = Node::with_segments(&[], &[2]);
    node.start(2, &[]);
    node.wait(10);
    assert_age(&node, 10);
    node.kill();
    node.wait(1000);
    node.start(2, &[]);
    node.wait(INTERVAL + SEGMENT_TIME);
    assert_age(&node, 1011 + INTERVAL + SEGMENT_TIME);
    node.wait(SEGMENT_TIME + 2);
    assert_age(&node, 2 * SEGMENT_TIME + 2);
    for jump_ms in [1 << 35, -(1 << 36)] {
        node.sim.jump_wall_clock(FIRST, jump_ms);
        assert_age(&node, 2 * SEGMENT_TIME + 2);
    }
    // The file is now from the future.
    node.kill();
    node.start(2, &[]);
    node.wait(10);
    assert_age(&node, 10);
}

#[test]
fn a_broker_without_sealed_segments_has_no_age_and_no_file() {
    let mut node = Node::with_segments(&[], &[0]);
    node.start(2, &[]);
    node.wait(2 * INTERVAL + 20);
    assert_eq!(node.metric(AGE), 0.0);
    node.stop();
    assert_eq!(node.file(), None);
}

#[test]
fn an_unreadable_segment_is_skipped_and_keeps_the_age_growing() {
    let mut node = Node::with_segments(&[], &[2]);
    node.corrupt(0, 1);
    node.start(1, &[]);
    node.wait(INTERVAL - 1);
    let segment = node.segment(0, 0);
    node.sim
        .fail_disk(FIRST, DiskFault::Read, 1, move |path| path == segment);
    node.wait(21);
    assert_eq!(node.found(), 1.0);
    assert_age(&node, INTERVAL + 20);
    node.wait(INTERVAL);
    assert_age(&node, 20);
}

#[test]
fn the_file_is_written_once_a_minute_and_not_between_passes() {
    let mut node = Node::with_segments(&[], &[1; 8]);
    let settings = [
        "log.verify.interval.ms=604800000",
        "log.verify.bytes.per.second=32768",
    ];
    node.start(8, &settings);
    node.wait(600);
    let mut versions = Vec::new();
    for _ in 0..330 {
        node.wait(1);
        versions.push(node.file());
    }
    versions.dedup();
    assert!((4..=6).contains(&versions.len()), "{}", versions.len());
    assert_eq!(node.verified_batches(), 8 * SEGMENT_RECORDS);
    node.put_file("not replaced");
    node.wait(120);
    assert_eq!(node.file().unwrap(), "not replaced");
}

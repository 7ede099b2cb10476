//! Wrong wall clocks pause deletion by time, and future timestamps that block it are reported.

use std::time::Duration;

use ringlog_io::sim::{MachineId, SimOptions, Simulation};
use ringlog_protocol::batch::{BatchBuilder, BatchOptions};
use ringlog_protocol::messages::create_topics_request::CreatableTopicConfig;
use ringlog_protocol::messages::delete_records_request::{
    DeleteRecordsPartition, DeleteRecordsTopic,
};
use ringlog_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use ringlog_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use ringlog_protocol::messages::*;
use ringlog_protocol::types::{NodeId, Offset};

use super::rig::{PRODUCE_VERSION, Rig, SECOND, creation, production};
use super::warnings::warnings_during;
use crate::tiering::Store;
use crate::wire::{text, topic_name};

const MINUTE_MS: i64 = 60_000;
const DAY_MS: i64 = 24 * 60 * MINUTE_MS;
const YEAR_MS: i64 = 365 * DAY_MS;

/// The timestamps with which ListOffsets asks for the log start and the local log start.
const EARLIEST: i64 = -2;
const EARLIEST_LOCAL: i64 = -4;

const JUMP_PAUSE: Duration = Duration::from_secs(40);
const SETTINGS: &[&str] = &[
    "log.retention.clock.jump.pause.ms=40000",
    "log.retention.ms=86400000",
    "log.retention.check.interval.ms=500",
    "log.roll.ms=60000",
    "log.cleaner.backoff.ms=500",
    "min.insync.replicas=1",
    "offsets.retention.check.interval.ms=500",
    "offsets.topic.num.partitions=1",
    "offsets.topic.replication.factor=1",
    "transaction.remove.expired.transaction.cleanup.interval.ms=500",
    "transaction.state.log.num.partitions=1",
    "transaction.state.log.replication.factor=1",
    "transaction.state.log.min.isr=1",
    "remote.log.storage.system.enable=true",
    "remote.log.storage.url=s3://simulated/ringlog",
    // The simulated store replaces the S3 client, so nothing connects to this address.
    "remote.log.storage.s3.endpoint=http://127.0.0.1:1",
    "remote.log.manager.task.interval.ms=500",
];
const TIERED: (&str, &str) = ("remote.storage.enable", "true");

/// Nodes after the third are only brokers.
fn start(node_count: usize) -> Rig {
    let sim = Simulation::new(SimOptions::with_seed(1));
    let store = Store::new(sim.random("store"));
    store.heal();
    Rig::start_with_voters(
        sim,
        node_count,
        node_count.min(3),
        SETTINGS,
        move |plan, id| plan.with_store(store.connect(id)),
    )
}

fn jump(rig: &Rig, id: NodeId, jump_ms: i64) {
    rig.sim.jump_wall_clock(rig.node(id).machine, jump_ms);
}

fn paused_count(rig: &Rig) -> f64 {
    rig.metric("clock_deletion_paused")
}

/// A topic whose only replicas are on one node.
struct Topic {
    id: NodeId,
    name: &'static str,
}

impl Topic {
    fn create(rig: &Rig, id: NodeId, name: &'static str, configs: &[(&str, &str)]) -> Topic {
        let topic = Topic { id, name };
        topic.create_partitions(rig, 1, configs);
        topic
    }

    fn create_partitions(&self, rig: &Rig, count: i32, configs: &[(&str, &str)]) {
        let mut request = creation(self.name, count, &[self.id]);
        for (key, value) in configs {
            let config = CreatableTopicConfig::default().with_name(text(key));
            (request.topics[0].configs).push(config.with_value(Some(text(value))));
        }
        let response = rig.call(self.id, 7, request);
        assert_eq!(response.topics[0].error_code, 0, "{response:?}");
    }

    /// Appends a record whose timestamp is `age_ms` before the true time.
    fn append(&self, rig: &Rig, index: i32, age_ms: i64, value: Option<&[u8]>) {
        let now = rig
            .sim
            .run(MachineId::FIRST, |it| async move { it.wall_clock() });
        let mut builder = BatchBuilder::new(BatchOptions::default(), 0);
        builder.append(now - age_ms, Some(&b"key"[..]), value, &[]);
        let mut request = production(self.name, index, 0);
        request.topic_data[0].partition_data[0].records = Some(builder.close());
        let response = rig.call(self.id, PRODUCE_VERSION, request);
        let result = &response.responses[0].partition_responses[0];
        assert_eq!(result.error_code, 0, "{response:?}");
    }

    /// Seals a segment with a value and its tombstone, and appends one more record.
    fn fill(self, rig: &Rig) -> Topic {
        self.append(rig, 0, 30 * MINUTE_MS, Some(b"old"));
        self.append(rig, 0, 30 * MINUTE_MS, None);
        self.append(rig, 0, 0, Some(b"new"));
        self
    }

    fn offset(&self, rig: &Rig, timestamp: i64) -> Offset {
        let partition = ListOffsetsPartition::default().with_timestamp(timestamp);
        let topic = ListOffsetsTopic::default()
            .with_name(topic_name(self.name))
            .with_partitions(vec![partition]);
        let request = ListOffsetsRequest::default()
            .with_replica_id(BrokerId(-1))
            .with_topics(vec![topic]);
        rig.call(self.id, 8, request).topics[0].partitions[0].offset
    }

    fn start(&self, rig: &Rig) -> Offset {
        self.offset(rig, EARLIEST)
    }

    fn delete_before(&self, rig: &Rig, offset: Offset) {
        let topic = DeleteRecordsTopic::default()
            .with_name(topic_name(self.name))
            .with_partitions(vec![DeleteRecordsPartition::default().with_offset(offset)]);
        let request = DeleteRecordsRequest::default()
            .with_timeout_ms(30_000)
            .with_topics(vec![topic]);
        let response = rig.call(self.id, 2, request);
        assert_eq!(
            response.topics[0].partitions[0].error_code, 0,
            "{response:?}"
        );
    }
}

/// Commits an offset of a group without members, and registers a transactional ID.
fn use_coordinators(rig: &Rig, topic: &Topic) {
    for key_type in [0, 1] {
        let request = FindCoordinatorRequest::default()
            .with_key(text("name"))
            .with_key_type(key_type);
        rig.within(30 * SECOND, || {
            rig.call(1, 3, request.clone()).error_code == 0
        });
    }
    let offsets = OffsetCommitRequestTopic::default()
        .with_name(topic_name(topic.name))
        .with_partitions(vec![OffsetCommitRequestPartition::default()]);
    let commit = OffsetCommitRequest::default()
        .with_group_id(GroupId(text("name")))
        .with_topics(vec![offsets]);
    rig.within(30 * SECOND, || {
        rig.call(1, 8, commit.clone()).topics[0].partitions[0].error_code == 0
    });
    let init = InitProducerIdRequest::default()
        .with_transactional_id(Some(TransactionalId(text("name"))))
        .with_transaction_timeout_ms(60_000);
    rig.within(30 * SECOND, || rig.call(1, 4, init.clone()).error_code == 0);
}

#[test]
fn a_single_node_deletes_nothing_by_time_until_the_pause_after_a_jump_has_passed() {
    let rig = start(1);
    let plain = Topic::create(&rig, 1, "plain", &[]).fill(&rig);
    let remote = Topic::create(&rig, 1, "remote", &[TIERED]).fill(&rig);
    let only_local = [
        TIERED,
        ("retention.ms", "-1"),
        ("local.retention.ms", "86400000"),
    ];
    let local = Topic::create(&rig, 1, "local", &only_local).fill(&rig);
    Topic::create(&rig, 1, "compacted", &[("cleanup.policy", "compact")]).fill(&rig);
    use_coordinators(&rig, &plain);
    rig.sim.run_for(10 * SECOND);
    let starts = || {
        [
            plain.start(&rig),
            remote.start(&rig),
            local.offset(&rig, EARLIEST_LOCAL),
        ]
    };
    let counts = || {
        rig.metrics([
            "groups",
            "transactional_ids",
            "cleaner_removed_records_total",
        ])
    };
    let untouched = ([0; 3], [1.0; 3]);
    assert_eq!((starts(), counts()), untouched);
    assert_eq!(
        rig.metrics(["remote_segments", "clock_deletion_paused"]),
        [2.0, 0.0]
    );

    jump(&rig, 1, YEAR_MS);
    let warnings = warnings_during(|| rig.sim.run_for(JUMP_PAUSE - 2 * SECOND));
    assert_eq!((starts(), counts()), untouched);
    assert_eq!(paused_count(&rig), 1.0);
    assert_eq!(warnings.len(), 1, "{warnings:?}");
    assert!(
        warnings[0].contains("clock has jumped forward"),
        "{warnings:?}"
    );

    rig.sim.run_for(15 * SECOND);
    assert_eq!((starts(), counts()), ([3; 3], [0.0, 0.0, 2.0]));
    assert_eq!(paused_count(&rig), 0.0);
}

#[test]
fn size_limits_and_delete_records_apply_during_a_pause() {
    let rig = start(1);
    jump(&rig, 1, YEAR_MS);
    let size = ("retention.bytes", "1");
    let plain = Topic::create(&rig, 1, "plain", &[size]).fill(&rig);
    let remote = Topic::create(&rig, 1, "remote", &[TIERED, size]).fill(&rig);
    let only_local = [TIERED, ("local.retention.bytes", "1")];
    let local = Topic::create(&rig, 1, "local", &only_local).fill(&rig);
    rig.sim.run_for(10 * SECOND);
    assert_eq!(
        [&plain, &remote, &local].map(|it| it.start(&rig)),
        [2, 2, 0]
    );
    assert_eq!(local.offset(&rig, EARLIEST_LOCAL), 2);
    for topic in [plain, remote, local] {
        topic.delete_before(&rig, 3);
        assert_eq!(topic.start(&rig), 3);
    }
    assert_eq!(paused_count(&rig), 1.0);
}

#[test]
fn disabling_the_check_ends_a_pause_and_accepts_the_clock() {
    let rig = start(1);
    let topic = Topic::create(&rig, 1, "plain", &[]).fill(&rig);
    jump(&rig, 1, YEAR_MS);
    rig.sim.run_for(2 * SECOND);
    assert_eq!((topic.start(&rig), paused_count(&rig)), (0, 1.0));
    rig.configure("log.retention.clock.check.enable", "false");
    rig.configure("log.retention.clock.check.enable", "true");
    rig.sim.run_for(2 * SECOND);
    assert_eq!((topic.start(&rig), paused_count(&rig)), (3, 0.0));
}

#[test]
fn a_voter_and_a_broker_pause_while_they_are_ahead_of_most_voters() {
    let rig = start(4);
    let voter = Topic::create(&rig, 1, "voter", &[]).fill(&rig);
    let broker = Topic::create(&rig, 4, "broker", &[]).fill(&rig);
    let state = || (voter.start(&rig), broker.start(&rig), paused_count(&rig));
    // Voter 1 alone is no majority, so it does not confirm the broker's clock.
    jump(&rig, 1, YEAR_MS);
    jump(&rig, 4, YEAR_MS);
    let warnings = warnings_during(|| rig.sim.run_for(SECOND));
    assert_eq!(state(), (0, 0, 2.0));
    let pauses = warnings
        .iter()
        .filter(|it| it.contains("ahead of most voters"));
    assert_eq!(pauses.count(), 2, "{warnings:?}");
    // The clock of a voter that has stopped is still known.
    rig.sim.kill(rig.node(3).process);
    rig.sim.run_for(JUMP_PAUSE + 5 * SECOND);
    assert_eq!(state(), (0, 0, 2.0));

    jump(&rig, 1, -YEAR_MS);
    assert_eq!(state(), (0, 0, 1.0));
    rig.configure("log.retention.clock.check.enable", "false");
    rig.sim.run_for(2 * SECOND);
    assert_eq!(state(), (0, 3, 0.0));
}

#[test]
fn a_jump_that_most_voters_share_pauses_only_until_the_next_comparison() {
    let rig = start(3);
    rig.configure("log.retention.clock.jump.pause.ms", "86400000");
    let topic = Topic::create(&rig, 1, "plain", &[]).fill(&rig);
    jump(&rig, 1, YEAR_MS);
    jump(&rig, 2, YEAR_MS);
    rig.sim.run_for(32 * SECOND);
    assert_eq!((topic.start(&rig), paused_count(&rig)), (3, 0.0));
}

/// Restarts node `id` with a wrong clock, while voter 3 does not respond.
fn restart_ahead(node_count: usize, id: NodeId) -> (Rig, Topic) {
    let mut rig = start(node_count);
    let topic = Topic::create(&rig, id, "plain", &[]).fill(&rig);
    rig.node(id).stop.set();
    rig.sim
        .run_until(|sim| !sim.is_running(rig.node(id).process));
    jump(&rig, id, YEAR_MS);
    rig.sim.pause(rig.node(3).process);
    rig.restart(SETTINGS);
    (rig, topic)
}

#[test]
fn a_node_that_starts_with_a_wrong_clock_waits_for_a_slow_voter() {
    let (rig, topic) = restart_ahead(3, 1);
    assert_eq!(topic.start(&rig), 0);
    rig.sim.resume(rig.node(3).process);
    rig.sim.run_for(20 * SECOND);
    assert_eq!((topic.start(&rig), paused_count(&rig)), (0, 1.0));
}

#[test]
fn a_broker_that_starts_with_a_wrong_clock_needs_only_most_voters() {
    let (rig, topic) = restart_ahead(4, 4);
    rig.sim.kill(rig.node(3).process);
    rig.sim.run_for(20 * SECOND);
    assert_eq!((topic.start(&rig), paused_count(&rig)), (0, 1.0));
}

#[test]
fn a_voter_that_reaches_too_few_others_judges_its_clock_by_its_last_run() {
    let (rig, topic) = restart_ahead(3, 1);
    rig.sim.kill(rig.node(3).process);
    rig.sim.run_for(20 * SECOND);
    assert_eq!((topic.start(&rig), paused_count(&rig)), (0, 1.0));
    rig.sim.run_for(JUMP_PAUSE);
    assert_eq!((topic.start(&rig), paused_count(&rig)), (3, 0.0));
}

#[test]
fn a_pause_survives_restarts_and_ends_after_its_running_time() {
    let endings: [fn(&Rig); 3] = [
        |rig| rig.node(1).stop.set(),
        |rig| rig.sim.kill(rig.node(1).process),
        |rig| rig.sim.power_cut(rig.node(1).machine),
    ];
    let mut rig = start(1);
    // The shorter pause of the static settings must not apply during startup.
    rig.configure("log.retention.clock.jump.pause.ms", "100000");
    let topic = Topic::create(&rig, 1, "plain", &[]).fill(&rig);
    // Shorter than a plausible stop, so only the saved pause protects the records.
    jump(&rig, 1, 2 * DAY_MS);
    for end in endings {
        rig.sim.run_for(25 * SECOND);
        end(&rig);
        rig.sim.run_for(JUMP_PAUSE);
        rig.restart(SETTINGS);
        assert_eq!((topic.start(&rig), paused_count(&rig)), (0, 1.0));
    }
    rig.sim.run_for(30 * SECOND);
    assert_eq!((topic.start(&rig), paused_count(&rig)), (3, 0.0));
    rig.sim.kill(rig.node(1).process);
    rig.restart(SETTINGS);
    assert_eq!(paused_count(&rig), 0.0);
}

#[test]
fn a_long_stop_or_a_corrupt_file_starts_a_pause_and_a_weekend_does_not() {
    for (stop_ms, is_corrupt, expected) in [
        (3 * DAY_MS, false, (3, 0.0)),
        (8 * DAY_MS, false, (0, 1.0)),
        (3 * DAY_MS, true, (0, 1.0)),
    ] {
        let mut rig = start(1);
        let topic = Topic::create(&rig, 1, "plain", &[]).fill(&rig);
        rig.sim.kill(rig.node(1).process);
        jump(&rig, 1, stop_ms);
        if is_corrupt {
            let path = "/data/.ringlog-clock".as_ref();
            assert!(rig.sim.corrupt(rig.node(1).machine, path, 3));
        }
        rig.restart(SETTINGS);
        assert_eq!((topic.start(&rig), paused_count(&rig)), expected);
        rig.sim.run_for(JUMP_PAUSE);
        assert_eq!((topic.start(&rig), paused_count(&rig)), (3, 0.0));
    }
}

const ANY_TIMESTAMP: (&str, &str) = ("message.timestamp.after.max.ms", "9223372036854775807");

fn block_warnings(run: impl FnOnce()) -> Vec<String> {
    let mut warnings = warnings_during(run);
    warnings.retain(|it| it.contains("blocks retention"));
    warnings
}

#[test]
fn a_segment_from_the_future_is_named_once() {
    for configs in [&[ANY_TIMESTAMP][..], &[ANY_TIMESTAMP, TIERED]] {
        let rig = start(1);
        let topic = Topic::create(&rig, 1, "future", configs);
        let warnings = block_warnings(|| {
            // Each record rolls the segment before it.
            for age_ms in [YEAR_MS, -YEAR_MS, -2 * YEAR_MS] {
                topic.append(&rig, 0, age_ms, Some(b"value"));
            }
            rig.sim.run_for(70 * SECOND);
        });
        assert_eq!(warnings.len(), 1, "{warnings:?}");
        assert!(
            warnings[0].contains("future-0 00000000000000000001 "),
            "{warnings:?}"
        );
        assert_eq!(rig.metric("retention_blocked_partitions"), 1.0);

        topic.delete_before(&rig, 2);
        let warnings = block_warnings(|| rig.sim.run_for(2 * SECOND));
        assert!(
            warnings[0].contains("future-0 00000000000000000002 "),
            "{warnings:?}"
        );
        topic.delete_before(&rig, 3);
        rig.sim.run_for(2 * SECOND);
        assert_eq!(rig.metric("retention_blocked_partitions"), 0.0);
    }
}

#[test]
fn many_blocked_partitions_are_named_at_a_limited_rate() {
    let rig = Rig::start(1, 1, &["shards=1", "log.retention.check.interval.ms=1000"]);
    let (id, name) = (1, "future");
    let topic = Topic { id, name };
    topic.create_partitions(&rig, 16, &[ANY_TIMESTAMP, ("retention.ms", "1000")]);
    let first = block_warnings(|| {
        (0..15).for_each(|index| topic.append(&rig, index, -YEAR_MS, Some(b"value")));
        topic.append(&rig, 15, -59 * MINUTE_MS, Some(b"tolerated"));
        rig.sim.run_for(50 * SECOND);
    });
    assert_eq!(rig.metric("retention_blocked_partitions"), 15.0);
    let later = block_warnings(|| rig.sim.run_for(150 * SECOND));
    assert_eq!((first.len(), later.len()), (10, 5));
}

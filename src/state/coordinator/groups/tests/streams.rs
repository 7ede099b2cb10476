//! Streams groups: assignment, reconciliation, limits and records. The differential test compares
//! validation and statuses with Kafka's.

use std::collections::{BTreeMap, BTreeSet};

use fastrand::Rng;
use ringlog_protocol::messages::streams_group_heartbeat_request::{
    Subtopology, TaskIds, TaskOffset, TopicInfo, Topology,
};
use ringlog_protocol::messages::{
    GroupId, StreamsGroupHeartbeatRequest as Request, StreamsGroupHeartbeatResponse as Response,
    TopicName,
};
use ringlog_protocol::types::{KafkaErrorCode, TopicId};

use super::harness::*;
use crate::coordinator::groups::group::Membership;
use crate::coordinator::groups::records::streams as record;
use crate::coordinator::groups::streams::StreamsGroup;
use crate::coordinator::groups::{GroupCall, GroupCoordinator, StreamsHeartbeat};
use crate::coordinator::machine::{Record, StateMachine};
use crate::metadata::{FeatureRecord, MetadataRecord};

fn harness(options: &[&str]) -> Harness {
    let prompt = [
        "group.streams.initial.rebalance.delay.ms=0",
        "group.streams.assignment.interval.ms=0",
    ];
    let mut it = Harness::new(&[&prompt[..], options].concat());
    it.create_topic("log", TopicId([2; 16]), 4);
    it
}

fn streams(coordinator: &GroupCoordinator) -> &StreamsGroup {
    match &coordinator.groups[&text("g")].group.membership {
        Membership::Streams(group) => group,
        other => panic!("{other:?}"),
    }
}

fn send(it: &mut Harness, request: Request) -> Outcome<Response> {
    let outcome = it.call::<StreamsHeartbeat>(GroupCall::StreamsHeartbeat(Box::new(request)));
    it.coordinator.check_invariants();
    Ok(*outcome?.response)
}

/// A client with one stateful subtopology. The first letter of its ID is its process.
#[derive(Default, Debug)]
struct Thread {
    id: &'static str,
    epoch: i32,
    active: Vec<i32>,
    standby: Vec<i32>,
}

impl Thread {
    fn new(id: &'static str) -> Thread {
        Thread {
            id,
            ..Thread::default()
        }
    }

    fn request(&self) -> Request {
        let tasks = |partitions: &[i32]| {
            let ids = TaskIds::default().with_subtopology_id(text("0"));
            Some(
                partitions
                    .iter()
                    .map(|it| ids.clone().with_partitions(vec![*it]))
                    .collect(),
            )
        };
        let subtopology = Subtopology::default()
            .with_subtopology_id(text("0"))
            .with_source_topics(vec![TopicName(text("t"))])
            .with_state_changelog_topics(vec![
                TopicInfo::default().with_name(TopicName(text("log"))),
            ]);
        let topology = Topology::default().with_subtopologies(vec![subtopology]);
        Request::default()
            .with_group_id(GroupId(text("g")))
            .with_member_id(text(self.id))
            .with_member_epoch(self.epoch)
            .with_process_id(Some(text(&self.id[..1])))
            .with_rebalance_timeout_ms(REBALANCE_MS)
            .with_topology((self.epoch == 0).then_some(topology))
            .with_active_tasks(tasks(&self.active))
            .with_standby_tasks(tasks(&self.standby))
            .with_warmup_tasks(tasks(&[]))
    }

    fn beat(&mut self, it: &mut Harness) {
        match send(it, self.request()) {
            Ok(response) => {
                self.epoch = response.member_epoch;
                if let Some((active, standby)) = response.active_tasks.zip(response.standby_tasks) {
                    self.active = active.into_iter().flat_map(|it| it.partitions).collect();
                    self.standby = standby.into_iter().flat_map(|it| it.partitions).collect();
                }
            }
            Err(KafkaErrorCode::FENCED_MEMBER_EPOCH | KafkaErrorCode::UNKNOWN_MEMBER_ID) => {
                *self = Thread::new(self.id)
            }
            Err(error) => panic!("{error:?}"),
        }
    }
}

fn settle(it: &mut Harness, threads: &mut [Thread]) {
    for _ in 0..12 {
        threads.iter_mut().for_each(|thread| thread.beat(it));
        it.finish_assignments();
        it.pass(5000);
    }
    assert_eq!(it.state(), "streams Stable");
}

fn stored(coordinator: &GroupCoordinator) -> String {
    let group = streams(coordinator);
    let members = group
        .members
        .iter()
        .map(|(id, it)| (id, &it.metadata, &it.target, &it.current));
    format!(
        "{:?}",
        (
            &group.epoch,
            group.target_epoch,
            &group.topology,
            Vec::from_iter(members)
        )
    )
}

/// Checks the clients' own view, and returns the number of copies of each task.
fn copies(threads: &[Thread]) -> Vec<usize> {
    let (mut active, mut processes) = (BTreeSet::new(), BTreeMap::<i32, BTreeSet<&str>>::new());
    for thread in threads {
        assert!(
            thread.active.iter().all(|it| active.insert(*it)),
            "{threads:?}"
        );
        for task in thread.active.iter().chain(&thread.standby) {
            assert!(
                processes.entry(*task).or_default().insert(&thread.id[..1]),
                "{threads:?}"
            );
        }
    }
    processes.values().map(BTreeSet::len).collect()
}

#[test]
fn tasks_never_collide_and_end_balanced_despite_lost_responses_and_restarts() {
    for seed in 0..80 {
        let mut random = Rng::with_seed(seed);
        let standby_count = random.usize(..3);
        let standbys = format!("group.streams.num.standby.replicas={standby_count}");
        let options = [standbys.as_str(), OFFLOADED];
        let it = &mut harness(&options[..if seed < 60 { 1 } else { 2 }]);
        let mut threads = ["a1", "a2", "b1", "b2", "c1"].map(Thread::new);
        let threads = &mut threads[..random.usize(2..=5)];
        threads[0].beat(it);
        for step in 0..150 {
            if step % 3 == 0 {
                it.step_assignment();
            }
            let index = random.usize(..threads.len());
            let thread = &mut threads[index];
            match random.u8(..20) {
                0..=2 if thread.epoch > 0 => {
                    send(it, thread.request().with_member_epoch(-1)).unwrap();
                    *thread = Thread::new(thread.id);
                }
                3..=5 => drop(send(it, thread.request())),
                6 => {
                    let (loaded, _) = it.load(|| random.bool());
                    assert_eq!(stored(&loaded), stored(&it.coordinator), "seed {seed}");
                    it.restart();
                }
                _ => thread.beat(it),
            }
            copies(threads);
        }
        settle(it, threads);
        let expected = (standby_count + 1).min(threads.len().div_ceil(2));
        assert_eq!(copies(threads), [expected; 4], "seed {seed}");
        let mut counts: Vec<_> = threads.iter().map(|it| it.active.len()).collect();
        counts.sort_unstable();
        assert_eq!(counts.iter().sum::<usize>(), 4, "seed {seed}");
        assert!(counts[counts.len() - 1] - counts[0] <= 1, "seed {seed}");
    }
}

#[test]
fn a_standby_replaces_a_member_that_timed_out_and_other_tasks_stay() {
    let it = &mut harness(&["group.streams.num.standby.replicas=1"]);
    let mut threads = ["a", "b", "c", "d"].map(Thread::new);
    settle(it, &mut threads);
    let [lost, rest @ ..] = &mut threads;
    let expected = rest.each_ref().map(|thread| {
        let promoted = thread
            .standby
            .iter()
            .filter(|task| lost.active.contains(task));
        promoted
            .chain(&thread.active)
            .copied()
            .collect::<BTreeSet<_>>()
    });
    settle(it, rest);
    assert_eq!(
        rest.each_ref()
            .map(|it| BTreeSet::from_iter(it.active.clone())),
        expected
    );
}

#[test]
fn a_large_assignment_is_computed_by_the_driver_after_the_interval() {
    let it = &mut Harness::new(&[OFFLOADED, "group.streams.initial.rebalance.delay.ms=0"]);
    it.create_topic("log", TopicId([2; 16]), 4);
    let [mut a, mut b] = ["a", "b"].map(Thread::new);
    a.beat(it);
    assert_eq!((a.epoch, a.active.len()), (1, 0));
    it.step_assignment();
    b.beat(it);
    it.finish_assignments();
    a.beat(it);
    assert_eq!((a.epoch, a.active.len()), (2, 4));
    it.pass(1000);
    it.finish_assignments();
    a.beat(it);
    assert_eq!(a.active.len(), 2);
}

#[test]
fn the_first_assignment_waits_and_prefers_state_on_disk() {
    let it = &mut Harness::new(&[]);
    it.create_topic("log", TopicId([2; 16]), 4);
    let mut threads = ["a", "b"].map(Thread::new);
    let offset = |it| {
        TaskOffset::default()
            .with_subtopology_id(text("0"))
            .with_partition(it)
    };
    let request = threads[1]
        .request()
        .with_task_offsets(Some(vec![offset(0), offset(1)]));
    assert_eq!(send(it, request).unwrap().status.unwrap()[0].status_code, 5);
    threads[0].beat(it);
    it.pass(2999);
    assert_eq!(it.state(), "streams Assigning");
    it.pass(1);
    assert_eq!(it.state(), "streams Reconciling");
    threads[1].beat(it);
    assert_eq!(threads[1].active, [0, 1]);
    Thread::new("c").beat(it);
    assert_eq!(it.state(), "streams Assigning", "within the interval");
}

#[test]
fn a_member_that_does_not_revoke_is_removed_and_an_unused_group_expires() {
    let it = &mut harness(&["offsets.retention.minutes=1"]);
    let [mut a, mut b] = ["a", "b"].map(Thread::new);
    a.beat(it);
    b.beat(it);
    send(it, a.request()).unwrap();
    it.commit(commit("a", a.epoch, "t", 5)).unwrap();
    it.pass(REBALANCE_MS);
    assert_eq!(
        it.commit(commit("a", a.epoch, "t", 6)),
        Err(KafkaErrorCode::UNKNOWN_MEMBER_ID)
    );
    b.beat(it);
    assert_eq!(b.active, [0, 1, 2, 3]);
    assert_eq!(
        it.commit(commit("b", b.epoch - 1, "t", 6)),
        Err(KafkaErrorCode::STALE_MEMBER_EPOCH)
    );
    it.pass(600_000);
    it.restart();
    assert_eq!(it.state(), "absent");
}

#[test]
fn a_rejected_join_writes_nothing() {
    let it = &mut harness(&["group.streams.max.size=1"]);
    let changes: [fn(&mut Vec<Subtopology>); 4] = [
        |all| all.push(all[0].clone()),
        |all| all[0].subtopology_id = text(&"x".repeat(65)),
        |all| all[0].source_topics = vec![TopicName(text("t")); 30_000],
        |all| all[0].repartition_source_topics = all[0].state_changelog_topics.clone(),
    ];
    for change in changes {
        let mut request = Thread::new("a").request();
        change(&mut request.topology.as_mut().unwrap().subtopologies);
        assert_eq!(
            send(it, request),
            Err(KafkaErrorCode::STREAMS_INVALID_TOPOLOGY)
        );
    }
    assert!(it.log.is_empty() && it.group().is_none());
    Thread::new("a").beat(it);
    it.log.clear();
    assert_eq!(
        send(it, Thread::new("b").request()),
        Err(KafkaErrorCode::GROUP_MAX_SIZE_REACHED)
    );
    assert!(it.log.is_empty());
}

#[test]
fn a_topology_with_too_many_partitions_gets_no_tasks() {
    let mut request = Thread::new("a").request();
    let topic = TopicInfo::default()
        .with_name(TopicName(text("r")))
        .with_partitions(i32::MAX);
    request.topology.as_mut().unwrap().subtopologies[0].repartition_source_topics = vec![topic];
    let response = send(&mut harness(&[]), request).unwrap();
    assert!(
        response.status.unwrap()[0]
            .status_detail
            .ends_with("the limit is 32768.")
    );
    assert_eq!(response.active_tasks, Some(Vec::new()));
}

#[test]
fn no_group_is_created_before_the_upgrade_is_finalized() {
    let it = &mut harness(&[]);
    it.change_metadata([MetadataRecord::Feature(FeatureRecord {
        name: "metadata.version".into(),
        level: 27,
    })]);
    assert_eq!(
        send(it, Thread::new("a").request()),
        Err(KafkaErrorCode::UNSUPPORTED_VERSION)
    );
    assert!(it.log.is_empty());
}

/// Keys and values as the record classes of Kafka 4.4.0 write them.
const KAFKA_RECORDS: [(&str, &str); 6] = [
    (
        "0017000167",
        "0000000000020202300202740102026300000000000302026b0276000002027302027200000004000001\
         000202000001020000000000",
    ),
    (
        "0011000167",
        "000000000007000000000000000902000400000002010602026b027600",
    ),
    ("0014000167", "00000000000701000800000000000003e8"),
    (
        "0013000167000161",
        "000002690002630268000075300000000202700102659c400002026b02760000",
    ),
    (
        "0015000167000161",
        "00000202300200000000000202300200000001000100",
    ),
    (
        "0016000167000161",
        "000000000006000000050202023002000000000100050200000003020230020000000100010202300200\
         0000010100050200000004010100",
    ),
];

#[test]
fn kafkas_records_load_and_are_written_back_unchanged() {
    let bytes = |hex: &str| -> Vec<u8> {
        (0..hex.len())
            .step_by(2)
            .map(|at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap())
            .collect()
    };
    let it = &mut harness(&[]);
    it.log = KAFKA_RECORDS
        .map(|(key, value)| Record {
            key: bytes(key),
            value: Some(bytes(value)),
        })
        .into();
    it.restart();
    let group = streams(&it.coordinator);
    let member = &group.members[&text("a")];
    assert_eq!(member.metadata.endpoint, Some((text("e"), 40_000)));
    let written = [
        record::topology("g", &group.topology),
        record::group_epoch("g", &group.epoch),
        record::target_epoch("g", group.target_epoch, 1000),
        record::metadata("g", "a", &member.metadata),
        record::target("g", "a", &member.target),
        record::current("g", "a", &member.current),
    ];
    assert_eq!(it.log, written);
    assert_eq!(it.state(), "streams Reconciling");
    assert_eq!(
        it.commit(commit("a", 2, "t", 1)),
        Err(KafkaErrorCode::STALE_MEMBER_EPOCH)
    );
    assert_eq!(it.commit(commit("a", 3, "t", 1)), Ok(()));
}

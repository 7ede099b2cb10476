//! The verdict on groups: one example for each cause, and a model of a consumer.

use std::collections::BTreeSet;
use std::time::Duration;

use ringlog_protocol::group_evidence::{
    FetchLimits, FetchTimes, Gap, GroupEvidence, GroupKind, Log, Mark, Member, Partition, Position,
    Queue, Reader, Transaction,
};
use ringlog_protocol::types::{KafkaErrorCode, Monotonic, Offset};

use super::LagCause::{self, *};
use super::{GroupVerdict, OffsetHistory, Trend};

/// The logs are this old, and get a record each millisecond unless a test changes that.
const AGE_MS: u64 = 60_000;

/// Returns the end that a log had `ms_ago`.
fn end_at(ms_ago: u64) -> Offset {
    (AGE_MS - ms_ago) as Offset
}

fn mark(ms_ago: u64, offset: Offset) -> Mark {
    Mark { ms_ago, offset }
}

fn position(partition: usize, ms_ago: u64, offset: Offset) -> Position {
    Position {
        partition,
        fetched: mark(ms_ago, offset),
        first_offset: 0,
        resumed: mark(AGE_MS, 0),
        advanced_ms_ago: ms_ago,
        rewound_ms_ago: None,
        error: KafkaErrorCode::NONE,
    }
}

/// Members `m0` and `m1` have two partitions each. They last committed 4 s ago.
fn healthy() -> GroupEvidence {
    let member = |index: usize| Member {
        id: format!("m{index}"),
        client_id: format!("c{index}"),
        silent_ms: 2900,
        heartbeat_interval_ms: 3000,
        session_left_ms: 42_100,
        ..Member::default()
    };
    let partition = |index: usize| Partition {
        topic: "t".to_owned(),
        index: index as i32,
        leader: Some(1),
        owners: vec![index / 2],
        commits: [19_000, 9000, 4000].map(|ms| mark(ms, end_at(ms))).into(),
        commit_interval_ms: Some(5000),
        log: Some(Log {
            high_watermark: end_at(0),
            ends: Vec::from_iter((0..=120).rev().map(|it| mark(it * 500, end_at(it * 500)))),
            transaction: None,
        }),
        ..Partition::default()
    };
    let reader = |index: usize| Reader {
        node_id: 1,
        client_id: format!("c{index}"),
        age_ms: AGE_MS,
        limits: FetchLimits {
            min_bytes: 1,
            max_wait_ms: 500,
            max_bytes: 50 << 20,
            partition_max_bytes: Some(1 << 20),
            is_read_committed: true,
        },
        times: spending(|it| &mut it.wait_us),
        positions: [0, 1]
            .map(|it| position(2 * index + it, 0, end_at(0)))
            .into(),
        ..Reader::default()
    };
    GroupEvidence {
        rebalances_ms_ago: vec![AGE_MS],
        members: (0..2).map(member).collect(),
        partitions: (0..4).map(partition).collect(),
        readers: (0..2).map(reader).collect(),
        ..GroupEvidence::default()
    }
}

/// Returns the times of 100 fetches that spend 15 s in one way.
fn spending(account: fn(&mut FetchTimes) -> &mut u64) -> FetchTimes {
    let mut times = FetchTimes {
        client_us: 100_000,
        fetch_count: 100,
        ..FetchTimes::default()
    };
    *account(&mut times) = 15_000_000;
    times
}

/// Makes `m0` commit half of the records that arrive.
fn commit_slowly(it: &mut GroupEvidence) {
    for partition in &mut it.partitions[..2] {
        (partition.commits.iter_mut()).for_each(|it| it.offset /= 2);
    }
}

/// Makes it also fetch as slowly, because of one kind of time.
fn fetch_slowly(it: &mut GroupEvidence, account: fn(&mut FetchTimes) -> &mut u64) {
    commit_slowly(it);
    it.readers[0].times = spending(account);
    it.readers[0].positions = [0, 1].map(|it| position(it, 100, end_at(0) / 2)).into();
}

/// Ends the commits of a partition 20 s ago.
fn stop_commits(it: &mut GroupEvidence, index: usize) {
    it.partitions[index].commits = vec![mark(20_000, end_at(20_000))];
}

/// Also ends its fetches.
fn stop(it: &mut GroupEvidence, index: usize) {
    stop_commits(it, index);
    it.readers[index / 2].positions[index % 2] = position(index, 20_000, end_at(20_000));
}

fn stop_member(it: &mut GroupEvidence) {
    stop(it, 0);
    stop(it, 1);
    it.readers[0].idle_ms = 20_000;
    it.readers[0].times = spending(|it| &mut it.client_us);
}

fn log(it: &mut GroupEvidence, index: usize) -> &mut Log {
    it.partitions[index].log.as_mut().unwrap()
}

fn open_transaction(it: &mut GroupEvidence) {
    stop(it, 0);
    log(it, 0).transaction = Some(Transaction {
        producer_id: 7,
        last_stable_offset: end_at(20_000),
        age_ms: 20_000,
    });
}

/// Takes away the records of a partition.
fn cool(it: &mut GroupEvidence, index: usize) {
    *log(it, index) = Log {
        ends: vec![mark(AGE_MS, 0)],
        ..Log::default()
    };
    it.partitions[index].commits = vec![mark(AGE_MS, 0)];
    it.readers[index / 2].positions[index % 2] = position(index, 0, 0);
}

fn leave(it: &mut GroupEvidence) {
    it.members.clear();
    it.readers.clear();
    it.partitions.iter_mut().for_each(|it| it.owners.clear());
}

/// Makes it a queue, all of whose members share all partitions.
fn queue(it: &mut GroupEvidence) {
    it.kind = GroupKind::Queue;
    for partition in &mut it.partitions {
        partition.owners = vec![0, 1];
        partition.commit_interval_ms = None;
        partition.commits.push(mark(0, end_at(0)));
        partition.queue = Some(Queue {
            next_offset: end_at(0),
            ..Queue::default()
        });
    }
    for (index, reader) in it.readers.iter_mut().enumerate() {
        reader.member_id = Some(format!("m{index}"));
        reader.positions.clear();
    }
}

/// Makes it a queue that has delivered nothing of one partition for 20 s.
fn stopped_queue(it: &mut GroupEvidence) -> &mut Queue {
    queue(it);
    stop_commits(it, 0);
    let state = it.partitions[0].queue.as_mut().unwrap();
    state.next_offset = end_at(20_000);
    state
}

type Change = fn(&mut GroupEvidence);

/// A change to a healthy group, its main cause, and a part of the evidence.
#[rustfmt::skip]
const EXAMPLES: &[(Change, LagCause, &str)] = &[
    (open_transaction, OpenTransaction, "offset 40000 of t-0, where a transaction of producer 7"),
    (|it| { open_transaction(it); it.readers.clear(); }, OpenTransaction, "open for 20.0 s"),
    (|it| { open_transaction(it); it.readers[0].limits.is_read_committed = false; },
        StuckPartition, "t-0"),
    (commit_slowly, SlowApplication, "finishes 1000 records/s while 2000 arrive"),
    (|it| fetch_slowly(it, |it| &mut it.client_us), SlowApplication, "150 ms from a response"),
    (|it| fetch_slowly(it, |it| &mut it.wait_us), SlowApplication, "'m0' (client 'c0')"),
    (stop_member, SlowApplication, "has not fetched t-0 for 20.0 s"),
    (|it| stop(it, 3), StuckPartition, "offset 40000 of t-3 for 20.0 s, but keeps up"),
    (|it| { it.partitions[0].commits.clear(); it.readers[0].positions.remove(0); },
        StuckPartition, "t-0"),
    (|it| { stop_member(it); it.readers[0].positions[0].rewound_ms_ago = Some(10);
        cool(it, 1); }, StuckPartition, "again and again"),
    (|it| { it.readers[0].limits.min_bytes = 999; it.readers[0].times.held_us = 3_000_000; },
        FetchWait, "fetch.min.bytes=999 and fetch.max.wait.ms=500"),
    (|it| { fetch_slowly(it, |it| &mut it.client_us); it.readers[0].times.limited_count = 100;
        it.readers[0].limits.partition_max_bytes = Some(512); },
        SmallFetches, "max.partition.fetch.bytes=512"),
    (|it| { stop_member(it); it.members[0].silent_ms = 20_000; },
        DeadMember, "no heartbeat for 20.0 s, and its session ends in 42.1 s"),
    (|it| { stop_member(it); it.rebalancing_ms = Some(9000); it.members[1].awaited_ms = Some(5); },
        Rebalance, "for 9.0 s, and waits up to 5 ms for member 'm1'"),
    (|it| { commit_slowly(it); it.rebalances_ms_ago = vec![1000, 5000, 9000]; },
        Rebalance, "3 times in 9.0 s"),
    (|it| { leave(it); it.rebalances_ms_ago = vec![4000]; }, NoMembers, "is empty"),
    (|it| { stop(it, 0); it.partitions[0].owners.clear(); }, NoMembers, "no member is assigned"),
    (|it| { commit_slowly(it); (1..4).for_each(|index| cool(it, index)); },
        HotPartition, "t-0 gets 100 %"),
    (|it| { commit_slowly(it); (2..4).for_each(|index| cool(it, index)); },
        HotMember, "100 % of the records of 2 members"),
    (|it| (0..4).for_each(|index| stop_commits(it, index)),
        NoCommits, "up to offset 60000, but the committed offset has been 40000 for 20.0 s"),
    (|it| it.partitions.iter_mut().for_each(|it| it.commits.clear()), NoCommits, "no offset"),
    (|it| fetch_slowly(it, |it| &mut it.quota_us), ClientQuota, "99 % of their time on node 1"),
    (|it| fetch_slowly(it, |it| &mut it.disk_us), SlowRead, "from disk"),
    (|it| fetch_slowly(it, |it| &mut it.remote_us), Remote, "object store"),
    (|it| fetch_slowly(it, |it| &mut it.broker_us), BusyBroker, "for the broker"),
    (|it| { fetch_slowly(it, |it| &mut it.client_us); it.readers[0].network_us = 140_000; },
        SlowLink, "140.0 ms"),
    (|it| { stop_member(it); it.partitions[3].leader = None; }, OfflinePartition, "t-3"),
    (|it| { stop(it, 0); it.readers[0].positions[0].error = KafkaErrorCode::CORRUPT_MESSAGE; },
        RejectedFetches, "CORRUPT_MESSAGE"),
    (|it| { commit_slowly(it); it.readers.clear(); }, Unknown, "no fetch of t-0 is known"),
    (|it| { commit_slowly(it); leave(it); }, Unknown, "no members commit"),
    (|it| log(it, 2).ends.clear(), Unknown, "the leader of t-2"),
    (|it| it.partitions[2].log = None, Unknown, "the leader of t-2"),
    (|it| { stop_member(it); for (index, at) in (0..2).zip(&mut it.readers[0].positions) {
        *at = position(index, 0, end_at(0));
        at.resumed = mark(900, end_at(20_000));
    } }, Unknown, "has just fetched"),
    (|it| stopped_queue(it).is_window_full = true, StuckPartition, "record locks"),
    (|it| { open_transaction(it); stopped_queue(it).is_read_committed = true; },
        OpenTransaction, "t-0"),
    (|it| { stopped_queue(it); for reader in &mut it.readers {
        reader.times = spending(|it| &mut it.client_us);
    } }, SlowApplication, "150 ms"),
    (|it| { stopped_queue(it); leave(it); }, NoMembers, "t-0"),
    (|it| { stopped_queue(it); it.readers.clear(); it.members[0].silent_ms = 9000;
        it.members[1].silent_ms = 9000; }, DeadMember, "'m0'"),
    (|it| { stopped_queue(it); }, Unknown, "have waited for at least 19.5 s"),
];

fn verdict(change: Change) -> GroupVerdict {
    let mut group = healthy();
    change(&mut group);
    GroupVerdict::of(&group)
}

#[test]
fn every_cause_is_named_with_its_evidence() {
    for (index, &(change, cause, evidence)) in EXAMPLES.iter().enumerate() {
        let verdict = verdict(change);
        let main = verdict.main_cause();
        let is_named = main.is_some_and(|it| it.cause == cause && it.evidence.contains(evidence));
        assert!(is_named, "example {index}: {verdict:#?}");
        assert_eq!(serde_json::json!(cause), cause.name());
    }
    let causes = BTreeSet::from_iter(EXAMPLES.iter().map(|it| it.1));
    assert_eq!(causes, BTreeSet::from(LagCause::ALL));
}

#[test]
fn a_healthy_group_has_no_cause() {
    let changes: [Change; 8] = [
        |_| {},
        queue,
        // Consumers that assign their partitions themselves.
        leave,
        // A broker cannot match the fetches of a client behind several addresses.
        |it| it.readers.clear(),
        // A long `heartbeat.interval.ms`.
        |it| it.members[0].silent_ms = 14_000,
        // It commits twice a minute.
        |it| {
            stop_commits(it, 0);
            it.partitions[0].commit_interval_ms = Some(30_000);
        },
        // Only a transaction's marker follows the committed offset.
        |it| {
            cool(it, 0);
            log(it, 0).high_watermark = 1;
            log(it, 0).ends = vec![mark(AGE_MS, 1)];
            it.readers[0].positions[0] = position(0, 0, 1);
        },
        // One job of a queue is long.
        |it| stopped_queue(it).next_offset = end_at(0),
    ];
    for (index, change) in changes.into_iter().enumerate() {
        let verdict = verdict(change);
        assert_eq!(verdict.findings, [], "change {index}");
        assert_eq!(verdict.trend, Trend::Steady);
    }
}

#[test]
fn a_lag_that_grows_comes_before_a_larger_one_that_does_not() {
    let verdict = verdict(|it| {
        stop(it, 0);
        cool(it, 2);
        it.partitions[2].owners.clear();
        log(it, 2).high_watermark = 1 << 40;
        log(it, 2).ends = vec![mark(AGE_MS, 1 << 40)];
    });
    let causes = Vec::from_iter(verdict.findings.iter().map(|it| it.cause));
    assert_eq!(causes, [StuckPartition, NoMembers]);
    assert_eq!(verdict.growth_per_second, Some(1000.0));
    assert_eq!(verdict.lag_records, Some((1 << 40) + 20_000 + 2 * 4000));
}

#[test]
fn a_lag_is_partial_without_a_partition_that_may_have_records() {
    assert!(!verdict(|_| {}).is_lag_partial);
    assert!(verdict(|it| it.partitions[0].log = None).is_lag_partial);
    assert!(verdict(|it| it.partitions[0].commits.clear()).is_lag_partial);
    let unused = verdict(|it| {
        it.partitions[0].commits.clear();
        log(it, 0).high_watermark = 0;
    });
    assert!(!unused.is_lag_partial);
}

#[test]
fn another_group_with_the_same_client_id_is_told_apart_and_mentioned() {
    let verdict = verdict(|it| {
        it.readers.push(it.readers[0].clone());
        fetch_slowly(it, |it| &mut it.quota_us);
        it.readers.reverse();
        it.gaps = vec![(2, Gap::OlderRelease), (3, Gap::Unreachable)];
    });
    assert_eq!(verdict.findings[0].cause, ClientQuota);
    let [older, unreachable, ambiguous] = &verdict.warnings[..] else {
        panic!("{verdict:#?}");
    };
    assert!(older.starts_with("node 2 runs an older release"));
    assert!(unreachable.starts_with("node 3 did not respond"));
    assert!(ambiguous.contains("client ID 'c0'"));
    assert_eq!(verdict.unreachable, [3]);
}

/// One partition and its consumer, which advance in steps of 100 ms.
struct Model {
    now_ms: u64,
    end: Offset,
    processed: Offset,
    ends: OffsetHistory,
    /// With their times.
    commits: Vec<(u64, Offset)>,
    commit_interval_ms: u64,
    /// Like librdkafka, it fetches all records at once.
    prefetches: bool,
    has_reader: bool,
}

impl Model {
    fn now(&self) -> Monotonic {
        Monotonic(0) + Duration::from_millis(self.now_ms)
    }

    fn step(&mut self, arrival_count: i64, capacity: i64) {
        self.now_ms += 100;
        self.end += arrival_count;
        self.ends.record(self.now(), self.end);
        self.processed = self.end.min(self.processed + capacity);
        let is_new = self.commits.last().is_none_or(|it| it.1 < self.processed);
        if is_new && self.now_ms.is_multiple_of(self.commit_interval_ms) {
            self.commits.push((self.now_ms, self.processed));
        }
    }

    fn verdict(&self) -> GroupVerdict {
        let mut group = healthy();
        group.partitions.truncate(1);
        group.members.truncate(1);
        group.readers.truncate(usize::from(self.has_reader));
        log(&mut group, 0).high_watermark = self.end;
        log(&mut group, 0).ends = self.ends.marks(self.now());
        let commits = self.commits.iter();
        let commits = commits.map(|&(at_ms, offset)| mark(self.now_ms - at_ms, offset));
        group.partitions[0].commits = commits.collect();
        group.partitions[0].commit_interval_ms = Some(self.commit_interval_ms);
        let fetched = if self.prefetches {
            self.end
        } else {
            self.processed
        };
        for reader in &mut group.readers {
            reader.positions = vec![position(0, 0, fetched)];
            reader.times = spending(|it| &mut it.client_us);
        }
        GroupVerdict::of(&group)
    }
}

#[test]
fn a_lag_that_keeps_growing_always_has_a_cause_and_a_group_that_keeps_up_has_none() {
    for seed in 0..24 {
        let mut random = fastrand::Rng::with_seed(seed);
        let mut model = Model {
            now_ms: 0,
            end: 0,
            processed: 0,
            ends: OffsetHistory::starting(Monotonic(0), 0),
            commits: Vec::new(),
            commit_interval_ms: [100, 1000, 5000][random.usize(..3)],
            prefetches: random.bool(),
            has_reader: random.u8(..4) > 0,
        };
        let (rate, percent) = (10 * random.i64(1..1000), 10 * random.i64(0..8));
        for _ in 0..300 {
            model.step(random.i64(0..=2 * rate), 2 * rate);
            assert_eq!(model.verdict().findings, [], "seed {seed}");
        }
        for step in 0..500 {
            model.step(rate, rate * percent / 100);
            let verdict = model.verdict();
            let has_cause = verdict.main_cause().is_some();
            assert!(has_cause || verdict.trend != Trend::Growing, "seed {seed}");
            assert!(has_cause || step < 150, "seed {seed}, step {step}");
            if step >= 200 {
                let expected = (rate * (100 - percent)) as f64 / 10.0;
                let error = verdict.growth_per_second.unwrap() / expected - 1.0;
                assert_eq!(verdict.trend, Trend::Growing, "seed {seed}");
                assert!(error.abs() < 0.2, "seed {seed}, step {step}: {error}");
            }
        }
        (0..160).for_each(|_| model.step(rate, rate * 3 / 2));
        assert_eq!(model.verdict().trend, Trend::Shrinking, "seed {seed}");
    }
}

//! The share coordinator over the wire: its five APIs, its topic, durability and pruning.

use kafka_protocol::ResponseError::{self, *};
use kafka_protocol::messages::*;
use ringlog_protocol::from_uuid;

use crate::admin::create_topics::delete;
use crate::broker::{TestBroker, directory};
use crate::cluster_harness::{TestCluster, wait_for};
use crate::config::apis::{TOPIC, value};
use crate::process::BrokerProcess;
use crate::records::batch;
use crate::small_disk::SmallDisk;
use crate::topics::{ACKS_ALL, Topic, create, end_offset, produce_in, start_offset, text};
use crate::wire::Wire;

const ONE_PARTITION: &str = "share.coordinator.state.topic.num.partitions=1";

/// The first offset, last offset, delivery state and delivery count.
type Batch = (i64, i64, i8, i16);

pub(crate) fn outcome(code: i16) -> Result<(), ResponseError> {
    ResponseError::try_from_code(code).map_or(Ok(()), Err)
}

pub(crate) fn state_topic() -> Topic {
    Topic {
        name: "__share_group_state".to_owned(),
        ..Topic::unknown()
    }
}

/// The state of group `g` in one partition.
#[derive(Clone, Copy)]
pub(crate) struct State<'a>(pub(crate) &'a Topic, pub(crate) i32);

impl State<'_> {
    fn key(self) -> String {
        format!("g:{}:{}", from_uuid(self.0.id), self.1)
    }

    /// Returns the coordinator's node.
    pub(crate) fn find(self, wire: &mut Wire) -> Result<i32, ResponseError> {
        let request = FindCoordinatorRequest::default().with_key_type(2);
        let request = request.with_coordinator_keys(vec![text(&self.key())]);
        let found = &wire.call(6, &request).coordinators[0];
        outcome(found.error_code).map(|()| found.node_id.0)
    }

    fn wait_until_loaded(self, wire: &mut Wire) {
        self.find(wire).unwrap();
        wait_for("the share coordinator", || self.summary(wire).ok());
    }

    fn initialize(self, wire: &mut Wire, epoch: i32, offset: i64) -> Result<(), ResponseError> {
        use initialize_share_group_state_request::{InitializeStateData, PartitionData};
        let data = PartitionData::default().with_partition(self.1);
        let data = data.with_state_epoch(epoch).with_start_offset(offset);
        let topic = InitializeStateData::default().with_topic_id(self.0.id);
        let request = InitializeShareGroupStateRequest::default()
            .with_group_id(text("g"))
            .with_topics(vec![topic.with_partitions(vec![data])]);
        outcome(wire.call(0, &request).results[0].partitions[0].error_code)
    }

    fn write_request(
        self,
        epochs: (i32, i32),
        start: i64,
        batches: &[Batch],
    ) -> WriteShareGroupStateRequest {
        use write_share_group_state_request::{PartitionData, StateBatch, WriteStateData};
        let batches = batches.iter().map(|&(first, last, state, count)| {
            let batch = StateBatch::default()
                .with_first_offset(first)
                .with_last_offset(last);
            batch.with_delivery_state(state).with_delivery_count(count)
        });
        let data = PartitionData::default()
            .with_partition(self.1)
            .with_state_epoch(epochs.0)
            .with_leader_epoch(epochs.1)
            .with_start_offset(start)
            .with_state_batches(batches.collect());
        let topic = WriteStateData::default().with_topic_id(self.0.id);
        WriteShareGroupStateRequest::default()
            .with_group_id(text("g"))
            .with_topics(vec![topic.with_partitions(vec![data])])
    }

    /// `epochs` are the state epoch and the leader epoch.
    pub(crate) fn write(
        self,
        wire: &mut Wire,
        epochs: (i32, i32),
        start: i64,
        batches: &[Batch],
    ) -> Result<(), ResponseError> {
        let response = wire.call(0, &self.write_request(epochs, start, batches));
        outcome(response.results[0].partitions[0].error_code)
    }

    /// Returns the state epoch, the start offset and the batches.
    pub(crate) fn read(
        self,
        wire: &mut Wire,
        leader_epoch: i32,
    ) -> Result<(i32, i64, Vec<Batch>), ResponseError> {
        use read_share_group_state_request::{PartitionData, ReadStateData};
        let data = PartitionData::default()
            .with_partition(self.1)
            .with_leader_epoch(leader_epoch);
        let topic = ReadStateData::default().with_topic_id(self.0.id);
        let request = ReadShareGroupStateRequest::default()
            .with_group_id(text("g"))
            .with_topics(vec![topic.with_partitions(vec![data])]);
        let read = &wire.call(0, &request).results[0].partitions[0];
        let batches = read.state_batches.iter();
        let batches = batches.map(|it| {
            (
                it.first_offset,
                it.last_offset,
                it.delivery_state,
                it.delivery_count,
            )
        });
        outcome(read.error_code).map(|()| (read.state_epoch, read.start_offset, batches.collect()))
    }

    /// Returns the state epoch, the leader epoch and the start offset.
    fn summary(self, wire: &mut Wire) -> Result<(i32, i32, i64), ResponseError> {
        use read_share_group_state_summary_request::{PartitionData, ReadStateSummaryData};
        let data = PartitionData::default().with_partition(self.1);
        let topic = ReadStateSummaryData::default().with_topic_id(self.0.id);
        let request = ReadShareGroupStateSummaryRequest::default()
            .with_group_id(text("g"))
            .with_topics(vec![topic.with_partitions(vec![data])]);
        let read = &wire.call(0, &request).results[0].partitions[0];
        outcome(read.error_code).map(|()| (read.state_epoch, read.leader_epoch, read.start_offset))
    }

    fn delete(self, wire: &mut Wire) -> Result<(), ResponseError> {
        use delete_share_group_state_request::{DeleteStateData, PartitionData};
        let data = PartitionData::default().with_partition(self.1);
        let topic = DeleteStateData::default().with_topic_id(self.0.id);
        let request = DeleteShareGroupStateRequest::default()
            .with_group_id(text("g"))
            .with_topics(vec![topic.with_partitions(vec![data])]);
        outcome(wire.call(0, &request).results[0].partitions[0].error_code)
    }
}

#[test]
fn find_coordinator_creates_the_topic_for_a_valid_key() {
    let broker = TestBroker::start(&["auto.create.topics.enable=false", "node.id=3"]);
    let wire = &mut broker.connect();
    let topic = create(wire, "t", 1, &[]);
    let state = State(&topic, 0);
    for (version, key) in [(5, state.key()), (6, "g".to_owned())] {
        let request = FindCoordinatorRequest::default().with_key_type(2);
        let found = wire.call(version, &request.with_coordinator_keys(vec![text(&key)]));
        assert_eq!(
            outcome(found.coordinators[0].error_code),
            Err(InvalidRequest)
        );
    }
    assert_eq!(state.initialize(wire, 1, 0), Err(NotCoordinator));
    assert_eq!(state.find(wire), Ok(3));
    for (key, expected) in [
        ("cleanup.policy", "delete"),
        ("retention.ms", "-1"),
        ("retention.bytes", "-1"),
    ] {
        let (found, _) = value(wire, (TOPIC, "__share_group_state"), key);
        assert_eq!(found.as_deref(), Some(expected), "{key}");
    }
    state.wait_until_loaded(wire);
    state.initialize(wire, 1, 0).unwrap();
    let partition = ringlog_protocol::coordinator_partition(&state.key(), 50);
    assert_eq!(end_offset(wire, &state_topic(), partition), 1);
    let without_group = state.write_request((1, 0), 1, &[]).with_group_id(text(""));
    assert!(wire.call(0, &without_group).results.is_empty());
}

#[test]
fn state_and_fences_survive_a_kill() {
    let data = directory();
    let settings = [
        ONE_PARTITION,
        "share.coordinator.snapshot.update.records.per.snapshot=2",
    ];
    let mut broker = BrokerProcess::start(data.path(), &settings);
    let wire = &mut broker.connect();
    let topic = create(wire, "t", 2, &[]);
    let (state, other) = (State(&topic, 0), State(&topic, 1));
    state.wait_until_loaded(wire);
    assert_eq!(state.read(wire, 0), Err(InvalidRequest));
    assert_eq!(
        State(&topic, 2).initialize(wire, 1, 0),
        Err(UnknownTopicOrPartition)
    );
    state.initialize(wire, 2, -1).unwrap();
    other.initialize(wire, 2, 9).unwrap();
    assert_eq!(state.read(wire, 3), Ok((2, -1, vec![])));
    state.write(wire, (2, 3), 0, &[(0, 9, 0, 1)]).unwrap();
    state.write(wire, (2, 3), 2, &[(4, 5, 2, 2)]).unwrap();
    state.write(wire, (2, 3), -1, &[(9, 11, 4, 1)]).unwrap();
    other.delete(wire).unwrap();
    broker.kill();

    let broker = BrokerProcess::start(data.path(), &settings);
    let wire = &mut broker.connect();
    state.wait_until_loaded(wire);
    assert_eq!(state.write(wire, (2, 2), 50, &[]), Err(FencedLeaderEpoch));
    assert_eq!(state.write(wire, (1, 3), 50, &[]), Err(FencedStateEpoch));
    let batches = vec![(2, 3, 0, 1), (4, 5, 2, 2), (6, 8, 0, 1), (9, 11, 4, 1)];
    assert_eq!(state.read(wire, 4), Ok((2, 2, batches)));
    assert_eq!(state.summary(wire), Ok((2, 4, 2)));
    assert_eq!(other.summary(wire), Ok((0, 0, -1)));
}

#[test]
fn the_log_is_pruned_past_idle_partitions_and_deleted_topics() {
    let settings = [
        ONE_PARTITION,
        "share.coordinator.state.topic.prune.interval.ms=20",
        "share.coordinator.cold.partition.snapshot.interval.ms=20",
    ];
    let mut broker = TestBroker::start(&settings);
    let wire = &mut broker.connect();
    let topic = create(wire, "t", 2, &[]);
    let (busy, idle) = (State(&topic, 0), State(&topic, 1));
    busy.wait_until_loaded(wire);
    idle.initialize(wire, 1, 77).unwrap();
    busy.initialize(wire, 1, 0).unwrap();
    let writes = (1..=200).map(|offset| wire.send(0, &busy.write_request((1, 0), offset, &[])));
    for sent in writes.collect::<Vec<_>>() {
        assert_eq!(wire.receive(sent).results[0].partitions[0].error_code, 0);
    }
    let retained = |wire: &mut Wire| {
        let start = start_offset(wire, &state_topic(), 0);
        end_offset(wire, &state_topic(), 0) - start
    };
    wait_for("pruning", || (retained(wire) <= 4).then_some(()));

    broker.restart(&settings);
    let wire = &mut broker.connect();
    busy.wait_until_loaded(wire);
    assert_eq!(
        (busy.summary(wire), idle.summary(wire)),
        (Ok((1, 0, 200)), Ok((1, 0, 77)))
    );
    assert_eq!(delete(wire, 5, &topic), 0);
    wait_for("an empty log", || (retained(wire) == 0).then_some(()));

    broker.restart(&settings);
    let wire = &mut broker.connect();
    let topic = create(wire, "t", 1, &[]);
    let state = State(&topic, 0);
    state.wait_until_loaded(wire);
    state.initialize(wire, 1, 0).unwrap();
    (1..10).for_each(|offset| state.write(wire, (1, 0), offset, &[]).unwrap());
    wait_for("pruning after an empty load", || {
        (retained(wire) <= 2).then_some(())
    });
}

#[test]
fn writes_are_not_confirmed_on_a_full_disk() {
    let Some(disk) = SmallDisk::mount(96 << 20) else {
        return;
    };
    let settings = [ONE_PARTITION, "share.coordinator.write.timeout.ms=500"];
    let broker = BrokerProcess::start(&disk.path().join("data"), &settings);
    let wire = &mut broker.connect();
    let (topic, filler) = (create(wire, "t", 1, &[]), create(wire, "filler", 1, &[]));
    let state = State(&topic, 0);
    state.wait_until_loaded(wire);
    wait_for("the state", || state.initialize(wire, 1, 0).ok());
    let record = batch(&["x".repeat(500_000)]);
    assert!((0..1000).any(|_| produce_in(wire, 13, ACKS_ALL, &filler, 0, &record).error_code != 0));
    let error = wait_for("a failed write", || {
        produce_in(wire, 13, ACKS_ALL, &filler, 0, &record);
        state.write(wire, (1, 0), 1, &[]).err()
    });
    assert_eq!(error, CoordinatorNotAvailable);
    assert_eq!(delete(wire, 5, &filler), 0);
    wait_for("a confirmed write", || {
        state.write(wire, (1, 0), 2, &[]).ok()
    });
    assert_eq!(state.summary(wire), Ok((1, 0, 2)));
}

#[test]
fn a_new_leader_continues_from_the_pruned_log() {
    let mut cluster = TestCluster::start(
        3,
        &[
            ONE_PARTITION,
            "share.coordinator.state.topic.prune.interval.ms=50",
            "share.coordinator.snapshot.update.records.per.snapshot=5",
        ],
    );
    let topic = cluster.create_topic("t", &[&[1, 2, 3]], &[]);
    let state = State(&topic, 0);
    let first = wait_for("a coordinator", || state.find(&mut cluster.connect(1)).ok());
    let (wire, survivor) = (&mut cluster.connect(first), first % 3 + 1);
    wait_for("the state", || state.initialize(wire, 1, 0).ok());
    assert_eq!(
        state.read(&mut cluster.connect(survivor), 7),
        Err(NotCoordinator)
    );
    for offset in 1..=20 {
        let accepted = [(offset + 1, offset + 1, 2, 1)];
        wait_for("a write", || {
            state.write(wire, (1, 7), offset, &accepted).ok()
        });
    }
    wait_for("pruning", || {
        (start_offset(wire, &state_topic(), 0) > 10).then_some(())
    });
    cluster.kill(first);

    let (mut wire, read) = wait_for("the next coordinator", || {
        let next = state.find(&mut cluster.connect(survivor)).ok();
        let mut wire = cluster.connect(next.filter(|&next| next != first)?);
        let read = state.read(&mut wire, 7).ok()?;
        Some((wire, read))
    });
    assert_eq!(read, (1, 20, vec![(20, 21, 2, 1)]));
    assert_eq!(
        state.write(&mut wire, (1, 6), 30, &[]),
        Err(FencedLeaderEpoch)
    );
}

//! Without faults, clients see no error, gap, duplicate or missed wake-up while partitions move.

use std::net::SocketAddr;
use std::sync::{Arc, mpsc};
use std::time::Duration;

use futures_lite::future::zip;
use kafka_protocol::messages::{ShareFetchRequest, share_fetch_request as share};
use kafka_protocol::protocol::Request;
use ringlog_broker::server::{BrokerPlan, run_shard};
use ringlog_broker::shard::Shard;
use ringlog_config::BrokerConfig;
use ringlog_io::sim::{SimOptions, Simulation};
use ringlog_io::{Reactor, ReactorOptions, StopSignal};
use ringlog_protocol::batch::{BatchBuilder, BatchIter, BatchOptions, CrcCheck};
use ringlog_protocol::messages::create_topics_request::{
    CreatableReplicaAssignment, CreatableTopic,
};
use ringlog_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use ringlog_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use ringlog_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use ringlog_protocol::messages::*;
use uuid::Uuid;

use super::*;
use crate::wire::{Wire, text, topic_name};
use crate::{ClusterOptions, SeedOptions, run_cluster_seed, run_seed, run_transaction_seed};

const PIPELINE_LENGTH: i64 = 4;
const RECORD_COUNT: i64 = 60 * PIPELINE_LENGTH;
/// Longer than a [`Wire`] waits, so a missed wake-up fails the test.
const WAIT_MS: i32 = 300_000;

async fn call<R: Request>(wire: &mut Wire, version: i16, request: &R) -> R::Response {
    let response = wire.call(version, request).await.unwrap();
    response.unwrap_or_else(|_| panic!("no response to API {}", R::KEY))
}

/// Writes each offset as its batch's timestamp to both partitions, without idempotence or retries.
async fn produce(reactor: &Reactor, mut wire: Wire) {
    for first in (0..RECORD_COUNT).step_by(PIPELINE_LENGTH as usize) {
        for offset in first..first + PIPELINE_LENGTH {
            let mut builder = BatchBuilder::new(BatchOptions::default(), 0);
            builder.append(offset, None, Some(&[7; 700]), &[]);
            let data = PartitionProduceData::default().with_records(Some(builder.close()));
            let topic = TopicProduceData::default()
                .with_name(topic_name("t"))
                .with_partition_data(vec![data.clone(), data.with_index(1)]);
            let request = ProduceRequest::default()
                .with_acks(if offset % 3 == 0 { 1 } else { -1 })
                .with_timeout_ms(WAIT_MS)
                .with_topic_data(vec![topic]);
            wire.send(9, &request).await.unwrap();
            reactor
                .sleep(Duration::from_micros(reactor.random() % 2_000))
                .await;
        }
        for offset in first..first + PIPELINE_LENGTH {
            let response = wire.receive::<ProduceRequest>(9).await.unwrap().unwrap();
            let results = response.responses[0].partition_responses.iter();
            assert_eq!(
                Vec::from_iter(results.map(|it| (it.error_code, it.base_offset))),
                [(0, offset); 2]
            );
        }
    }
}

/// Fetches from partition 1, and returns the next offset.
async fn fetch(wire: &mut Wire, mut offset: i64) -> i64 {
    let partition = FetchPartition::default()
        .with_partition(1)
        .with_fetch_offset(offset)
        .with_partition_max_bytes(20_000);
    let topic = FetchTopic::default()
        .with_topic(topic_name("t"))
        .with_partitions(vec![partition]);
    let request = FetchRequest::default()
        .with_max_wait_ms(WAIT_MS)
        .with_min_bytes(1)
        .with_topics(vec![topic]);
    let response = call(wire, 12, &request).await;
    let data = &response.responses[0].partitions[0];
    assert_eq!(data.error_code, 0);
    for batch in BatchIter::new(data.records.as_ref().unwrap(), CrcCheck::Verify) {
        assert_eq!((batch.base_offset, batch.max_timestamp), (offset, offset));
        offset += 1;
    }
    offset
}

async fn consume(mut wire: Wire) {
    let mut offset = 0;
    while offset < RECORD_COUNT {
        let next = fetch(&mut wire, offset).await;
        assert!(next > offset);
        offset = next;
    }
}

/// Reads old records, looks up their timestamps, and expects each log exactly once.
async fn inspect(mut wire: Wire) {
    for offset in (0..RECORD_COUNT).step_by(3) {
        for reached in offset.max(2) - 2..=offset {
            fetch(&mut wire, reached).await;
        }
        fetch(&mut wire, offset / 2).await;
        let partition = ListOffsetsPartition::default()
            .with_partition_index(1)
            .with_timestamp(offset);
        let topic = ListOffsetsTopic::default()
            .with_name(topic_name("t"))
            .with_partitions(vec![partition]);
        let request = ListOffsetsRequest::default()
            .with_replica_id((-1).into())
            .with_topics(vec![topic]);
        let listed = &call(&mut wire, 7, &request).await.topics[0].partitions[0];
        assert_eq!((listed.error_code, listed.offset), (0, offset));
        let response = call(
            &mut wire,
            4,
            &DescribeLogDirsRequest::default().with_topics(None),
        )
        .await;
        let topics = response.results[0]
            .topics
            .iter()
            .filter(|it| it.name == topic_name("t"));
        assert_eq!(topics.flat_map(|it| &it.partitions).count(), 2);
    }
}

/// The only member of a share group. It reads partition 0.
struct Worker {
    wire: Wire,
    topic_id: Uuid,
    epoch: i32,
    /// The offsets that it holds.
    acquired: std::ops::Range<i64>,
}

impl Worker {
    async fn join(reactor: &Reactor, mut wire: Wire, topic_id: Uuid) -> Worker {
        let mut heartbeat = ShareGroupHeartbeatRequest::default()
            .with_group_id(GroupId(text("g")))
            .with_member_id(text("m"))
            .with_subscribed_topic_names(Some(vec![topic_name("t")]));
        for _ in 0..5_000 {
            call(
                &mut wire,
                3,
                &FindCoordinatorRequest::default().with_key(text("g")),
            )
            .await;
            let response = call(&mut wire, 1, &heartbeat).await;
            heartbeat.member_epoch = heartbeat.member_epoch.max(response.member_epoch);
            if response
                .assignment
                .is_some_and(|it| !it.topic_partitions.is_empty())
            {
                return Worker {
                    wire,
                    topic_id,
                    epoch: 0,
                    acquired: 0..0,
                };
            }
            reactor.sleep(Duration::from_millis(10)).await;
        }
        panic!("the worker got no assignment");
    }

    /// Accepts the records that it holds, which needs their locks, and acquires the next ones.
    async fn poll(&mut self) {
        let accepted = share::AcknowledgementBatch::default()
            .with_first_offset(self.acquired.start)
            .with_last_offset(self.acquired.end - 1)
            .with_acknowledge_types(vec![1]);
        let accepted = Vec::from_iter((!self.acquired.is_empty()).then_some(accepted));
        let partition = share::FetchPartition::default().with_acknowledgement_batches(accepted);
        let topic = share::FetchTopic::default()
            .with_topic_id(self.topic_id)
            .with_partitions(vec![partition]);
        let request = ShareFetchRequest::default()
            .with_group_id(Some(GroupId(text("g"))))
            .with_member_id(Some(text("m")))
            .with_share_session_epoch(self.epoch)
            .with_max_wait_ms(WAIT_MS)
            .with_min_bytes(1)
            .with_max_bytes(1 << 20)
            .with_max_records(8)
            .with_batch_size(8)
            .with_topics(vec![topic]);
        let response = call(&mut self.wire, 1, &request).await;
        let data = &response.responses[0].partitions[0];
        assert_eq!((data.error_code, data.acknowledge_error_code), (0, 0));
        assert!(!data.acquired_records.is_empty());
        (self.epoch, self.acquired.start) = (self.epoch + 1, self.acquired.end);
        for range in &data.acquired_records {
            assert_eq!(
                (range.first_offset, range.delivery_count),
                (self.acquired.end, 1)
            );
            self.acquired.end = range.last_offset + 1;
        }
    }
}

/// Creates a topic that node 1 leads.
async fn create(wire: &mut Wire, name: &str, partition_count: i32, node_count: i32) -> Uuid {
    let assignments = (0..partition_count).map(|index| {
        CreatableReplicaAssignment::default()
            .with_partition_index(index)
            .with_broker_ids((1..=node_count).map(BrokerId).collect())
    });
    let topic = CreatableTopic::default()
        .with_name(topic_name(name))
        .with_num_partitions(-1)
        .with_replication_factor(-1)
        .with_assignments(assignments.collect());
    let request = CreateTopicsRequest::default()
        .with_topics(vec![topic])
        .with_timeout_ms(WAIT_MS);
    let created = call(wire, 7, &request).await.topics.remove(0);
    assert_eq!(created.error_code, 0, "{created:?}");
    created.topic_id
}

async fn run_clients(reactor: Reactor, address: SocketAddr, node_count: i32) {
    use incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};

    let connect = async || {
        let mut wire = Wire::connect(&reactor, address).await.unwrap();
        if !reactor.is_simulated() {
            wire.response_time_max = Duration::from_secs(60);
        }
        wire
    };
    let mut wire = connect().await;
    let topic_id = create(&mut wire, "t", 2, node_count).await;
    let reset = AlterableConfig::default()
        .with_name(text("share.auto.offset.reset"))
        .with_value(Some(text("earliest")));
    let group = AlterConfigsResource::default()
        .with_resource_type(32)
        .with_resource_name(text("g"))
        .with_configs(vec![reset]);
    call(
        &mut wire,
        1,
        &IncrementalAlterConfigsRequest::default().with_resources(vec![group]),
    )
    .await;
    // In a cluster, the group's coordinator may be on another node.
    let mut worker = None;
    if node_count == 1 {
        worker = Some(Worker::join(&reactor, wire, topic_id).await);
    }
    let work = async {
        while let Some(worker) = worker.as_mut().filter(|it| it.acquired.end < RECORD_COUNT) {
            worker.poll().await;
        }
    };
    let read = zip(consume(connect().await), inspect(connect().await));
    zip(zip(produce(&reactor, connect().await), work), read).await;
}

fn config(more: &[String]) -> BrokerConfig {
    let settings = [
        "offsets.topic.num.partitions=1",
        "share.coordinator.state.topic.num.partitions=1",
        "log.retention.ms=-1",
        "shard.journal.bytes=262144",
        "metrics.listener=",
    ];
    let settings = [&settings.map(String::from), more].concat();
    let mut config = BrokerConfig::load(None, &settings).unwrap();
    config.log_segment_size_limit = 64 << 10;
    config
}

fn simulate(seed: u64, node_count: i32, moves: RandomMoves) {
    let sim = Simulation::new(SimOptions::with_seed(seed));
    let machines = Vec::from_iter((0..node_count).map(|_| sim.add_machine()));
    let (first, (ready, started)) = (machines[0].address(), mpsc::channel());
    for (id, &machine) in (1..).zip(&machines) {
        let mut listeners = format!("listeners=PLAINTEXT://{}:9092", machine.address());
        let mut settings = vec![
            format!("node.id={id}"),
            format!("log.flush.before.ack={}", seed.is_multiple_of(2)),
            format!("replica.push.enable={}", id < 3),
            "log.dirs=/data".to_owned(),
        ];
        if node_count > 1 {
            listeners += &format!(",CONTROLLER://{}:9093", machine.address());
            let voters = (1..)
                .zip(&machines)
                .map(|(id, it)| format!("{id}@{}:9093", it.address()));
            let voters = Vec::from_iter(voters).join(",");
            settings.extend([
                "process.roles=broker,controller".to_owned(),
                format!("controller.quorum.voters={voters}"),
                "controller.listener.names=CONTROLLER".to_owned(),
                "cluster.id=AQEBAQEBAQEBAQEBAQEBAQ".to_owned(),
                "min.insync.replicas=3".to_owned(),
            ]);
        }
        settings.push(listeners);
        let (config, formatted, ready) = (config(&settings), config(&settings), ready.clone());
        sim.run(machine, |it| async move {
            Shard::format(&it, &formatted).await.unwrap()
        });
        let report = Arc::new(move |result: Result<_, _>| ready.send(result.unwrap()).unwrap());
        let plan = BrokerPlan::new(config, 3, StopSignal::new(), report)
            .with_random_moves(Some(moves.clone()));
        sim.start(machine, 3, |reactor| {
            let running = run_shard(reactor, plan.clone());
            async move { running.await.unwrap() }
        });
    }
    for _ in &machines {
        sim.run_until(|_| started.try_recv().is_ok());
    }
    sim.run(sim.add_machine(), |it| {
        run_clients(it, SocketAddr::new(first, 9092), node_count)
    });
    assert!(moves.count(true) >= 3, "seed {seed}");
}

/// `RINGLOG_SIM_SEEDS` sets the number of seeds.
#[test]
fn clients_notice_no_move_on_a_single_node_or_in_a_cluster() {
    for seed in 0..std::env::var("RINGLOG_SIM_SEEDS").map_or(2, |it| it.parse().unwrap()) {
        let moves = [RandomMoves::default, RandomMoves::folding][seed as usize % 2];
        simulate(seed, 1, moves());
        simulate(seed, 3, moves());
    }
}

#[test]
fn clients_notice_no_move_between_real_threads() {
    let options = |shard_count| ReactorOptions {
        shard_count,
        ..ReactorOptions::default()
    };
    let moves = RandomMoves::folding();
    // A loaded machine abandons more attempts.
    for _ in (0..20).take_while(|_| moves.count(true) < 3) {
        let directory = tempfile::tempdir().unwrap();
        let config = config(&[
            "listeners=PLAINTEXT://127.0.0.1:0".to_owned(),
            format!("log.dirs={}", directory.path().display()),
        ]);
        let ((ready, started), stop) = (mpsc::channel(), StopSignal::new());
        let report = Arc::new(move |result| ready.send(result).unwrap());
        let plan =
            BrokerPlan::new(config, 2, stop.clone(), report).with_random_moves(Some(moves.clone()));
        let broker = ringlog_io::start(options(2), move |it| run_shard(it, plan.clone())).unwrap();
        let address = started.recv().unwrap().unwrap().address;
        let clients = ringlog_io::start(options(1), move |it| run_clients(it, address, 1))
            .unwrap()
            .join();
        stop.set();
        broker
            .join()
            .into_iter()
            .for_each(|it| it.unwrap().unwrap());
        clients.into_iter().for_each(Result::unwrap);
    }
    assert!(moves.count(true) >= 3);
}

#[test]
fn the_invariants_hold_while_partitions_move_under_faults() {
    check_invariants(FIRST_SEED, 100, 3);
}

#[test]
fn the_invariants_hold_while_groups_fold_on_many_shards_under_faults() {
    check_invariants(FIRST_FOLDING_SEED, 60, 1);
}

fn check_invariants(seed: u64, steps: u64, cluster_steps: u64) {
    let has_moved = |tally: Tally| {
        tally
            .iter()
            .any(|it| it.0 == "shard move: completed" && it.1 > 0)
    };
    for run in [run_seed, run_transaction_seed] {
        let outcome = run(&SeedOptions {
            steps,
            ..SeedOptions::new(seed)
        });
        assert_eq!(outcome.violation, None);
        assert!(has_moved(outcome.tally));
    }
    let mut options = ClusterOptions::new(seed);
    options.steps = cluster_steps;
    let outcome = run_cluster_seed(&options);
    assert_eq!(outcome.violation, None);
    assert!(has_moved(outcome.tally));
}

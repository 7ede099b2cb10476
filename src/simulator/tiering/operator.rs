//! An operator who omits, rolls back, clones and restores the store of a single broker, and who
//! starts backups of it. That happens while the broker runs, is down, or recovers from a crash.
//!
//! No read may skip an acknowledged record or return another one. Once the objects are back, all
//! records are served and uploads resume. After the loss of the disk, each stored record is served,
//! or is kept and marked in the store.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::protocol::Request;
use ringlog_broker::server::{BrokerPlan, run_shard};
use ringlog_broker::shard::ShardError;
use ringlog_config::BrokerConfig;
use ringlog_io::StopSignal;
use ringlog_io::sim::{MachineId, ProcessId, Random, SimOptions, Simulation};
use ringlog_protocol::batch::{BatchBuilder, BatchIter, BatchOptions, CrcCheck};
use ringlog_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use ringlog_protocol::messages::delete_records_request::{
    DeleteRecordsPartition, DeleteRecordsTopic,
};
use ringlog_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use ringlog_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use ringlog_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use ringlog_protocol::messages::{
    CreateTopicsRequest, DeleteRecordsRequest, DeleteTopicsRequest, FetchRequest,
    ListOffsetsRequest, ProduceRequest,
};
use ringlog_protocol::types::Offset;

use super::{Store, draw_broker_settings, layout};
use crate::wire::{Wire, text, topic_name};

const MACHINE: MachineId = MachineId::FIRST;
const ACTION_COUNT: usize = 4;
const ATTEMPTS_MAX: usize = 300;
const OFFSET_OUT_OF_RANGE: i16 = 1;

/// Longer than a lease takes to expire.
const LEASE_TIME: Duration = Duration::from_secs(6);

/// A log directory, and the port of its broker.
type Node = (&'static str, u16);
const ORIGINAL: Node = ("/original", 9092);
const COPY: Node = ("/copy", 9093);
const BACKUP: &str = "/backup";

type Objects = BTreeMap<String, Bytes>;

struct Broker {
    process: ProcessId,
    stop: StopSignal,
    is_serving: Arc<AtomicBool>,
}

struct Operator {
    sim: Simulation,
    random: Random,
    store: Store,
    settings: Vec<String>,
    running: BTreeMap<Node, Broker>,
    /// The CRC of the original's acknowledged batch at each offset.
    acknowledged: Vec<u32>,
    /// The store at the time of the backup.
    snapshot: Objects,
}

impl Operator {
    fn new(seed: u64) -> Operator {
        let sim = Simulation::new(SimOptions::with_seed(seed));
        let mut random = sim.random("operator");
        Operator {
            store: Store::new(sim.random("store")),
            settings: draw_broker_settings(&mut random, 20),
            running: BTreeMap::new(),
            acknowledged: Vec::new(),
            snapshot: Objects::new(),
            sim,
            random,
        }
    }

    fn spawn(&mut self, node: Node) {
        let own = [
            format!("log.dirs={}", node.0),
            format!("listeners=PLAINTEXT://{}:{}", MACHINE.address(), node.1),
            "log.retention.check.interval.ms=200".to_owned(),
            "shard.journal.bytes=0".to_owned(),
        ];
        let mut config = BrokerConfig::load(None, &[&self.settings[..], &own].concat()).unwrap();
        config.log_segment_size_limit = 8 << 10;
        let (stop, is_serving) = (StopSignal::new(), Arc::new(AtomicBool::new(false)));
        let reported = Arc::clone(&is_serving);
        let report = move |it: Result<_, ShardError>| reported.store(it.is_ok(), Ordering::Relaxed);
        let plan = BrokerPlan::new(config, 1, stop.clone(), Arc::new(report));
        let plan = plan.with_store(self.store.connect(1));
        let process = self.sim.start(MACHINE, 1, |reactor| {
            let plan = plan.clone();
            async move { run_shard(reactor, plan).await.unwrap() }
        });
        self.running.insert(
            node,
            Broker {
                process,
                stop,
                is_serving,
            },
        );
    }

    fn start(&mut self, node: Node) {
        if !self.running.contains_key(&node) {
            self.spawn(node);
        }
        let is_serving = &self.running[&node].is_serving;
        self.sim.run_until(|_| is_serving.load(Ordering::Relaxed));
    }

    /// Stops or kills a broker, or cuts its power.
    fn end(&mut self, node: Node) {
        let broker = self.running.remove(&node).unwrap();
        match self.random.below(3) {
            0 if broker.is_serving.load(Ordering::Relaxed) => broker.stop.set(),
            1 if self.running.is_empty() => self.sim.power_cut(MACHINE),
            _ => self.sim.kill(broker.process),
        }
        self.sim.run_until(|sim| !sim.is_running(broker.process));
        self.sim.run_for(Duration::from_millis(50));
    }

    /// Changes the store while the original runs, is down, or recovers.
    fn at_any_moment(&mut self, change: impl FnOnce(&mut Objects)) {
        let moment = self.random.below(4);
        if moment > 0 {
            self.end(ORIGINAL);
        }
        if moment > 1 {
            self.spawn(ORIGINAL);
            self.sim.run_steps(self.random.below(800));
        }
        self.store.with_bucket(|it| change(&mut it.objects));
        if moment > 2 {
            self.end(ORIGINAL);
        }
        self.start(ORIGINAL);
    }

    fn objects(&self) -> Objects {
        self.store.with_bucket(|it| it.objects.clone())
    }

    fn set_objects(&self, objects: Objects) {
        self.store.with_bucket(|it| it.objects = objects);
    }

    fn copy_directory(&self, from: &Path, to: &Path) {
        self.sim.remove_directory(MACHINE, to);
        for name in self.sim.files(MACHINE, from) {
            let contents = self.sim.file_contents(MACHINE, &from.join(&name)).unwrap();
            self.sim
                .put_file(MACHINE, &to.join(name), &contents)
                .unwrap();
        }
        for name in self.sim.directories(MACHINE, from) {
            self.copy_directory(&from.join(&name), &to.join(name));
        }
    }

    fn call<R: Request + 'static>(&self, node: Node, version: i16, request: R) -> R::Response {
        let address = SocketAddr::new(MACHINE.address(), node.1);
        self.sim.run(MACHINE, move |reactor| async move {
            let mut wire = Wire::connect(&reactor, address).await.unwrap();
            wire.call(version, &request).await.unwrap().unwrap()
        })
    }

    fn create_topic(&mut self) {
        let local_ms = self.random.between(1, 1500).to_string();
        let configs = [
            ("remote.storage.enable", "true"),
            ("local.retention.ms", &local_ms),
            ("flush.before.ack", "true"),
            ("file.delete.delay.ms", "0"),
        ];
        let configs = configs.map(|(key, value)| {
            CreatableTopicConfig::default()
                .with_name(text(key))
                .with_value(Some(text(value)))
        });
        let topic = CreatableTopic::default()
            .with_name(topic_name("t"))
            .with_num_partitions(1)
            .with_replication_factor(1)
            .with_configs(configs.into());
        let created = self.call(
            ORIGINAL,
            5,
            CreateTopicsRequest::default().with_topics(vec![topic]),
        );
        assert_eq!(created.topics[0].error_code, 0);
    }

    /// Produces some records, and lets some time pass.
    fn work(&mut self, node: Node) {
        for _ in 0..self.random.between(1, 12) {
            let now = self
                .sim
                .run(MACHINE, |reactor| async move { reactor.wall_clock() });
            let value = self.random.next_u64().to_be_bytes().repeat(200);
            let mut builder = BatchBuilder::new(BatchOptions::default(), 0);
            builder.append(now, None, Some(&value), &[]);
            let batch = builder.close();
            if node == ORIGINAL {
                self.acknowledged.extend(batches(&batch).map(|it| it.1));
            }
            let data = PartitionProduceData::default().with_records(Some(batch));
            let topic = TopicProduceData::default()
                .with_name(topic_name("t"))
                .with_partition_data(vec![data]);
            let request = ProduceRequest::default()
                .with_acks(-1)
                .with_timeout_ms(1000)
                .with_topic_data(vec![topic]);
            let response = self.call(node, 9, request);
            assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
        }
        self.sim
            .run_for(Duration::from_millis(self.random.below(2500)));
    }

    /// Returns the batches of one fetch. There are none while the broker waits for the store.
    fn fetch(&self, node: Node, offset: Offset) -> Result<Vec<(Offset, u32)>, i16> {
        let partition = FetchPartition::default()
            .with_fetch_offset(offset)
            .with_partition_max_bytes(1 << 20);
        let topic = FetchTopic::default()
            .with_topic(topic_name("t"))
            .with_partitions(vec![partition]);
        let request = FetchRequest::default()
            .with_max_wait_ms(200)
            .with_min_bytes(1)
            .with_topics(vec![topic]);
        let data = self
            .call(node, 12, request)
            .responses
            .remove(0)
            .partitions
            .remove(0);
        match data.error_code {
            0 => Ok(batches(&data.records.unwrap_or_default()).collect()),
            code => Err(code),
        }
    }

    /// Checks the original's records from `offset` on, and returns where the first fetch failed.
    fn read(&self, mut offset: usize) -> usize {
        while offset < self.acknowledged.len() {
            let fetched = self.fetch(ORIGINAL, offset as Offset);
            assert_ne!(fetched, Err(OFFSET_OUT_OF_RANGE), "at {offset}");
            let Some(fetched) = fetched.ok().filter(|it| !it.is_empty()) else {
                break;
            };
            for batch in fetched {
                assert_eq!(batch, (offset as Offset, self.acknowledged[offset]));
                offset += 1;
            }
        }
        offset
    }

    fn local_start(&self) -> usize {
        let partition = ListOffsetsPartition::default().with_timestamp(-4);
        let topic = ListOffsetsTopic::default()
            .with_name(topic_name("t"))
            .with_partitions(vec![partition]);
        let request = ListOffsetsRequest::default()
            .with_replica_id((-1).into())
            .with_topics(vec![topic]);
        self.call(ORIGINAL, 8, request).topics[0].partitions[0].offset as usize
    }

    /// Requires every record to leave the disk, and to be served from the store.
    fn await_recovery(&self) {
        let (mut offset, end) = (0, self.acknowledged.len());
        for _ in 0..ATTEMPTS_MAX {
            if self.local_start() == end {
                offset = self.read(offset);
            }
            if offset == end {
                return;
            }
            self.sim.run_for(Duration::from_millis(200));
        }
        panic!(
            "of {end} records, {} are remote and {offset} readable",
            self.local_start()
        );
    }

    fn back_up(&mut self) {
        self.end(ORIGINAL);
        self.copy_directory(ORIGINAL.0.as_ref(), BACKUP.as_ref());
        self.snapshot = self.objects();
        self.start(ORIGINAL);
    }

    fn start_copy(&mut self) {
        self.copy_directory(BACKUP.as_ref(), COPY.0.as_ref());
        self.start(COPY);
        self.work(COPY);
        self.sim.run_for(LEASE_TIME);
        self.work(COPY);
    }

    /// Replaces the store with an older or partial copy, which is completed in two steps.
    fn restore_late(&mut self) {
        let (kind, snapshot) = (self.random.below(6), self.snapshot.clone());
        let (mut random, mut complete) = (self.random.clone(), Objects::new());
        self.at_any_moment(|objects| {
            complete = objects.clone();
            match kind {
                0 => objects.clear(),
                1 => objects.retain(|key, _| !key.contains("/segments/")),
                2 => objects.retain(|_, _| random.coin()),
                _ => *objects = snapshot,
            }
        });
        let halves: (Objects, Objects) = complete.into_iter().partition(|_| random.coin());
        for half in [halves.0, halves.1] {
            self.work(ORIGINAL);
            self.read(0);
            self.at_any_moment(|objects| objects.extend(half));
        }
    }

    /// Runs the backup beside the original, and deletes its topic.
    fn try_out_backup(&mut self) {
        self.await_recovery();
        self.sim.run_for(LEASE_TIME);
        self.start_copy();
        let request = DeleteTopicsRequest::default().with_topic_names(vec![topic_name("t")]);
        let deleted = self.call(COPY, 5, request.with_timeout_ms(1000));
        assert_eq!(deleted.responses[0].error_code, 0);
        self.work(ORIGINAL);
        self.end(COPY);
    }

    /// Runs a complete copy while the original is stopped, and tries to delete all records.
    fn try_out_complete_copy(&mut self) {
        self.end(ORIGINAL);
        self.copy_directory(ORIGINAL.0.as_ref(), COPY.0.as_ref());
        self.start(COPY);
        self.sim.run_for(LEASE_TIME);
        let topic = DeleteRecordsTopic::default()
            .with_name(topic_name("t"))
            .with_partitions(vec![DeleteRecordsPartition::default().with_offset(-1)]);
        let request = DeleteRecordsRequest::default().with_topics(vec![topic]);
        self.call(COPY, 2, request.with_timeout_ms(1000));
        self.end(COPY);
        self.start(ORIGINAL);
        self.work(ORIGINAL);
        self.await_recovery();
    }

    /// Runs the backup on a clone of the store, and then the original too, by mistake.
    fn use_clone(&mut self) {
        self.work(ORIGINAL);
        self.await_recovery();
        self.end(ORIGINAL);
        // A delayed request must not reach the other store.
        self.store.heal();
        let own = self.objects();
        self.set_objects(self.snapshot.clone());
        self.start_copy();
        self.end(COPY);
        self.start(ORIGINAL);
        self.sim.run_for(LEASE_TIME);
        self.work(ORIGINAL);
        self.read(0);
        self.end(ORIGINAL);
        self.set_objects(own);
        self.start(ORIGINAL);
    }

    /// Continues from the backup, while the store is complete or is still being restored.
    fn lose_disk(&mut self) {
        self.end(ORIGINAL);
        let complete = self.objects();
        if self.random.coin() {
            self.set_objects(self.snapshot.clone());
        }
        self.start_copy();
        self.store.with_bucket(|it| it.objects.extend(complete));
        self.end(COPY);
        self.start(COPY);
        self.sim.run_for(2 * LEASE_TIME);
        let objects = self.objects();
        let data = objects.iter().filter(|it| layout::is_segment_data(it.0));
        let kept = Vec::from_iter(data.flat_map(|it| batches(it.1)));
        let is_reported = objects
            .keys()
            .any(|it| layout::is_dispute(it) || it.contains("/quarantine/"));
        // Or the broker withholds its history, because the store's is another one.
        let is_reported = is_reported || self.fetch(COPY, 0) == Ok(Vec::new());
        for batch in (0..).zip(self.acknowledged.iter().copied()) {
            let is_served = || {
                self.fetch(COPY, batch.0)
                    .is_ok_and(|it| it.contains(&batch))
            };
            assert!(
                (is_reported && kept.contains(&batch)) || is_served(),
                "{batch:?} is lost"
            );
        }
    }

    fn run(&mut self) {
        self.start(ORIGINAL);
        self.create_topic();
        self.work(ORIGINAL);
        self.back_up();
        for _ in 0..ACTION_COUNT {
            if self.random.below(4) > 0 {
                self.work(ORIGINAL);
            }
            let action = self.random.below(6);
            logging::debug!("operator action {action}");
            match action {
                0 => self.back_up(),
                1 => self.try_out_backup(),
                2 => self.use_clone(),
                _ => self.restore_late(),
            }
        }
        self.store.heal();
        self.await_recovery();
        if self.random.coin() {
            // The original replaces a lease that the store has lost.
            self.sim.run_for(LEASE_TIME);
            self.try_out_complete_copy();
        }
        self.lose_disk();
    }
}

/// Returns the offset and the CRC of each batch.
fn batches(bytes: &[u8]) -> impl Iterator<Item = (Offset, u32)> {
    BatchIter::new(bytes, CrcCheck::Verify).map(|it| (it.base_offset, it.crc))
}

/// Runs one seed of an operator who copies and restores a broker's store and disk.
///
/// # Panics
/// If a record is lost or wrong, or tiered storage does not recover.
pub fn run_store_operator_seed(seed: u64) {
    Operator::new(seed).run();
}

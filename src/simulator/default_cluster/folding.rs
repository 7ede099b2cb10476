//! The real policy of shard balancing, on shards whose batches cost CPU time.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use ringlog_io::Reactor;
use ringlog_io::sim::{MachineId, ProcessId, SimOptions, Simulation};
use ringlog_protocol::batch::{BatchBuilder, BatchOptions};
use ringlog_protocol::messages::create_topics_request::CreatableTopicConfig;
use ringlog_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use ringlog_protocol::messages::*;
use ringlog_protocol::types::NodeId;

use super::rig::{NO_DEGRADATION, PRODUCE_VERSION, Rig, SECOND, connect, creation};
use crate::tiering::Store;
use crate::wire::{Wire, text, topic_name};

const IN_FLIGHT_MAX: u32 = 5;
/// A record with this timestamp rolls a segment whose records have the timestamp 0.
const MUCH_LATER: i64 = 30 * 24 * 3600 * 1000;

pub(super) fn start(seed: u64, node_count: usize, batch_cost_us: u64, settings: &[&str]) -> Rig {
    let sim = Simulation::new(SimOptions::with_seed(seed));
    sim.set_batch_cost(Duration::from_micros(batch_cost_us));
    let has_store = settings.iter().any(|it| it.starts_with("remote."));
    let store = Store::new(sim.random("store"));
    store.heal();
    Rig::start_in(sim, node_count, settings, move |plan, id| {
        let plan = plan.with_random_moves(None);
        if has_store {
            plan.with_store(store.connect(id))
        } else {
            plan
        }
    })
}

/// Returns a request with one record for each partition of the topics.
pub(super) fn keyed(
    topics: &[&str],
    partition_count: i32,
    size: usize,
    timestamp: i64,
) -> ProduceRequest {
    let mut builder = BatchBuilder::new(BatchOptions::default(), 0);
    builder.append(timestamp, Some(&b"key"[..]), Some(&vec![7; size]), &[]);
    let data = PartitionProduceData::default().with_records(Some(builder.close()));
    let all = Vec::from_iter((0..partition_count).map(|it| data.clone().with_index(it)));
    let topic = TopicProduceData::default().with_partition_data(all);
    let topics = topics
        .iter()
        .map(|it| topic.clone().with_name(topic_name(it)));
    ProduceRequest::default()
        .with_acks(-1)
        .with_timeout_ms(30_000)
        .with_topic_data(topics.collect())
}

/// Repeats a request without retries. An error or an offset out of order fails the test.
pub(super) struct Producer {
    process: ProcessId,
    pub(super) progress: Rc<Progress>,
}

#[derive(Default)]
pub(super) struct Progress {
    /// Requests a second. At 0, the producer ends.
    rate: Cell<u32>,
    /// Other producers write to its partitions, so its offsets have gaps.
    has_others: Cell<bool>,
    pub(super) acknowledged: Cell<u32>,
    pub(super) latency_max: Cell<Duration>,
}

impl Producer {
    pub(super) fn start(
        rig: &Rig,
        leader: NodeId,
        request: &ProduceRequest,
        rate: u32,
    ) -> Producer {
        let (address, progress) = (rig.address(leader), Rc::new(Progress::default()));
        progress.rate.set(rate);
        let process = rig.sim.start(MachineId::FIRST, 1, |reactor| {
            let (request, progress) = (request.clone(), Rc::clone(&progress));
            async move {
                produce(
                    &reactor,
                    connect(&reactor, address).await,
                    &request,
                    &progress,
                )
                .await
            }
        });
        Producer { process, progress }
    }

    pub(super) fn start_among_others(
        rig: &Rig,
        leader: NodeId,
        request: &ProduceRequest,
        rate: u32,
    ) -> Producer {
        let producer = Producer::start(rig, leader, request, rate);
        producer.progress.has_others.set(true);
        producer
    }

    pub(super) fn stop(&self, rig: &Rig) {
        self.progress.rate.set(0);
        rig.sim.run_until(|sim| sim.has_finished(self.process));
    }
}

/// Skips the requests that it cannot send in time, so the rate never exceeds the offered one.
async fn produce(reactor: &Reactor, mut wire: Wire, request: &ProduceRequest, progress: &Progress) {
    let (mut due_at, mut offsets) = (reactor.now(), BTreeMap::new());
    while let Some(interval) = SECOND.checked_div(progress.rate.get()) {
        let sent_at = reactor.now();
        let due_count = 1 + (sent_at.since(due_at).as_nanos() / interval.as_nanos()) as u32;
        due_at = due_at + interval * due_count;
        for _ in 0..due_count.min(IN_FLIGHT_MAX) {
            wire.send(PRODUCE_VERSION, request).await.unwrap();
        }
        for _ in 0..due_count.min(IN_FLIGHT_MAX) {
            let response = wire
                .receive::<ProduceRequest>(PRODUCE_VERSION)
                .await
                .unwrap()
                .unwrap();
            let results = response
                .responses
                .iter()
                .flat_map(|it| &it.partition_responses);
            for (index, result) in results.enumerate() {
                let expected = offsets.insert(index, result.base_offset + 1);
                assert_eq!(result.error_code, 0, "{result:?}");
                let gap = expected.map_or(0, |it| result.base_offset - it);
                assert!(
                    gap == 0 || (gap > 0 && progress.has_others.get()),
                    "{result:?}"
                );
            }
            progress.acknowledged.update(|it| it + 1);
        }
        progress
            .latency_max
            .update(|it| it.max(reactor.now().since(sent_at)));
        reactor.sleep(due_at.since(reactor.now())).await;
    }
}

/// What one request costs all nodes together, including their periodic work.
#[derive(Debug)]
struct Costs {
    messages: f64,
    flushes: f64,
    packets: f64,
    wakeups: f64,
}

fn costs_of_64_small_batches(replicas: &[NodeId]) -> Costs {
    let settings = [
        "shards=32",
        "shard.journal.bytes=8388608",
        "shard.balance.interval.ms=500",
    ];
    let rig = start(1, replicas.len(), 5, &settings);
    rig.create("t", 64, replicas);
    let producer = Producer::start(&rig, 1, &keyed(&["t"], 64, 200, 0), 3);
    rig.sim.run_for(4 * SECOND);
    let metrics = || rig.metrics(["mesh_messages_total", "disk_flushes_total"]);
    let wakeup_count = || {
        rig.nodes
            .iter()
            .map(|it| rig.sim.wakeup_count(it.process))
            .sum::<u64>()
    };
    let before = metrics();
    let (packets, wakeups) = (rig.sim.packet_count(), wakeup_count());
    producer.progress.acknowledged.set(0);
    producer.progress.rate.set(100);
    rig.sim
        .run_until(|_| producer.progress.acknowledged.get() >= 60);
    producer.stop(&rig);
    let (packets, wakeups) = (rig.sim.packet_count() - packets, wakeup_count() - wakeups);
    let (after, count) = (metrics(), f64::from(producer.progress.acknowledged.get()));
    Costs {
        messages: (after[0] - before[0]) / count,
        flushes: (after[1] - before[1]) / count,
        packets: packets as f64 / count,
        wakeups: wakeups as f64 / count,
    }
}

#[test]
fn a_keyed_request_costs_few_messages_and_flushes_on_32_shards() {
    let costs = costs_of_64_small_batches(&[1]);
    show(&costs);
    assert!(costs.messages <= 6.0 && costs.wakeups <= 16.0);
    assert!((1.0..=5.0).contains(&costs.flushes));
}

#[test]
fn a_replicated_keyed_request_costs_few_flushes_and_packets_on_32_shards() {
    let costs = costs_of_64_small_batches(&[1, 2, 3]);
    show(&costs);
    assert!((3.0..=18.0).contains(&costs.flushes));
    // TCP may acknowledge each of these with another packet.
    assert!(2.0 * costs.packets <= 36.0);
}

#[expect(
    clippy::print_stdout,
    reason = "`--nocapture` and a failure show the figures"
)]
fn show(figures: &dyn std::fmt::Debug) {
    println!("{figures:.1?}");
}

#[test]
fn either_setting_returns_folded_partitions_and_an_idle_balancer_sends_nothing() {
    let rig = start(2, 1, 5, &["shards=8"]);
    rig.create("t", 8, &[1]);
    let messages_in = |seconds: u32| {
        let before = rig.metric("mesh_messages_total");
        rig.sim.run_for(seconds * SECOND);
        rig.metric("mesh_messages_total") - before
    };
    let idle_counts = ["shard.balance.fold.enable", "shard.balance.enable"].map(|key| {
        let producer = Producer::start(&rig, 1, &keyed(&["t"], 8, 200, 0), 1);
        rig.sim.run_for(10 * SECOND);
        producer.stop(&rig);
        rig.sim.run_for(10 * SECOND);
        assert_eq!(rig.metric("folded_partitions"), 7.0);
        let while_folded = messages_in(60);
        rig.configure(key, "false");
        rig.sim.run_for(10 * SECOND);
        assert_eq!(rig.metric("folded_partitions"), 0.0);
        let while_off = messages_in(60);
        rig.configure(key, "true");
        (while_folded, while_off)
    });
    // Sampling even one shard would take 60 more messages.
    assert!(
        idle_counts[1].0 < idle_counts[1].1 + 30.0,
        "{idle_counts:?}"
    );
}

#[test]
fn a_partition_that_cannot_drain_drops_out_of_its_group_within_the_limit() {
    let rig = start(3, 3, 5, &["shards=4", "shard.balance.interval.ms=500"]);
    rig.create("free", 8, &[1]);
    rig.create("stuck", 8, &[1, 2]);
    rig.sim.run_for(SECOND);
    // These appends wait for a follower that is still in the ISR.
    rig.sim
        .hang_disk(rig.node(2).machine, "/data".as_ref(), 60 * SECOND);
    rig.send(1, PRODUCE_VERSION, keyed(&["stuck"], 8, 200, 0));
    rig.sim.run_for(SECOND / 100);
    let stuck = Producer::start(&rig, 1, &keyed(&["stuck"], 8, 200, 0).with_acks(1), 20);
    let free = Producer::start(&rig, 1, &keyed(&["free"], 8, 200, 0).with_acks(1), 20);
    rig.sim.run_for(5 * SECOND / 2);
    let [moved, abandoned] = rig.metrics(["shard_moves_total", "shard_moves_abandoned_total"]);
    assert!(moved == 6.0 && abandoned >= 6.0, "{moved}, {abandoned}");
    for producer in [stuck, free] {
        producer.stop(&rig);
        assert!(producer.progress.latency_max.get() < Duration::from_millis(50));
    }
}

/// Three nodes with three topics: one is being compacted, one is being uploaded, and one has a
/// follower outside the ISR. All three would last for much longer than spreading may.
struct LoadStep {
    shard_count: usize,
    /// The partitions of each topic.
    partition_count: i32,
    batch_cost_us: u64,
    /// Requests a second before the step.
    rate: u32,
}

const LEADERS: [(NodeId, &[&str]); 2] = [(1, &["compacted", "lagging"]), (2, &["tiered"])];

impl LoadStep {
    fn producers(&self, rig: &Rig, rate: u32) -> [Producer; 2] {
        LEADERS.map(|(id, topics)| {
            Producer::start(rig, id, &keyed(topics, self.partition_count, 200, 0), rate)
        })
    }

    fn start_folded(&self, seed: u64) -> Rig {
        let shards = format!("shards={}", self.shard_count);
        let settings = [
            shards.as_str(),
            NO_DEGRADATION,
            "shard.journal.bytes=2097152",
            "log.cleaner.backoff.ms=100",
            "log.cleaner.io.max.bytes.per.second=500",
            "remote.log.storage.system.enable=true",
            "remote.log.storage.url=s3://simulated/ringlog",
            // The simulated store replaces the S3 client, so nothing connects to this address.
            "remote.log.storage.s3.endpoint=http://127.0.0.1:1",
            "remote.log.manager.task.interval.ms=250",
            "remote.log.manager.copy.max.bytes.per.second=500",
        ];
        let rig = start(seed, 3, self.batch_cost_us, &settings);
        rig.configure("follower.replication.throttled.rate", "500");
        for (name, replicas, key, value) in [
            ("compacted", [1, 2, 3], "cleanup.policy", "compact"),
            (
                "lagging",
                [1, 2, 3],
                "follower.replication.throttled.replicas",
                "*",
            ),
            ("tiered", [2, 1, 3], "remote.storage.enable", "true"),
        ] {
            let mut request = creation(name, self.partition_count, &replicas);
            let config = CreatableTopicConfig::default().with_name(text(key));
            request.topics[0].configs = vec![config.with_value(Some(text(value)))];
            let response = rig.call(replicas[0], 7, request);
            assert_eq!(response.topics[0].error_code, 0, "{response:?}");
        }
        let producers = self.producers(&rig, 1);
        rig.sim.run_for(10 * SECOND);
        producers.iter().for_each(|it| it.stop(&rig));
        rig
    }

    fn begin_long_work(&self, rig: &Rig) {
        rig.sim.pause(rig.node(3).process);
        // The first request waits until node 3 has left the ISR.
        for (size, timestamp) in [(200, 0), (7_000, 0), (7_000, 0), (200, MUCH_LATER)] {
            for (id, topics) in LEADERS {
                rig.call(
                    id,
                    PRODUCE_VERSION,
                    keyed(topics, self.partition_count, size, timestamp),
                );
            }
            rig.sim.run_for(SECOND / 4);
        }
        rig.sim.resume(rig.node(3).process);
        rig.sim.run_for(3 * SECOND);
    }

    fn check_long_work(&self, rig: &Rig) {
        let metadata = rig.call(1, 12, MetadataRequest::default().with_topics(None));
        let partitions = metadata.topics.iter().flat_map(|it| &it.partitions);
        let lagging_count = partitions.filter(|it| it.isr_nodes.len() < 3).count();
        assert_eq!(lagging_count, self.partition_count as usize);
        let [folded, cleaned, passes, uploaded, segments] = rig.metrics([
            "folded_partitions",
            "cleaner_read_bytes_total",
            "cleaner_passes_total",
            "remote_copied_bytes_total",
            "remote_copied_segments_total",
        ]);
        assert!(folded >= f64::from(7 * self.partition_count), "{folded}");
        assert!(cleaned > 0.0 && passes == 0.0, "{cleaned}, {passes}");
        assert!(uploaded > 0.0 && segments == 0.0, "{uploaded}, {segments}");
    }

    /// Returns three seconds after the step, with the producers running.
    fn run(&self, seed: u64) -> (Rig, [Producer; 2]) {
        let cost_us =
            u64::from(10 * self.rate) * 3 * self.partition_count as u64 * self.batch_cost_us;
        assert!(cost_us >= 1_500_000, "one shard cannot take the load");
        let rig = self.start_folded(seed);
        self.begin_long_work(&rig);
        let producers = self.producers(&rig, self.rate);
        rig.sim.run_for(SECOND);
        self.check_long_work(&rig);
        for producer in &producers {
            producer.progress.rate.set(10 * self.rate);
        }
        let percentages = [(); 6].map(|()| self.percentage(&rig, &producers, SECOND / 2));
        let figures @ [folded, spreads, ..] = rig.metrics([
            "folded_partitions",
            "shard_spreads_total",
            "shard_moves_abandoned_total",
            "shard_move_pause_seconds_total",
        ]);
        show(&(percentages, figures));
        assert!(percentages[4..].iter().all(|it| *it >= 95.0));
        assert!(folded == 0.0 && spreads >= 3.0);
        (rig, producers)
    }

    /// Returns how much of the tenfold load is acknowledged. The wide layout takes all of it.
    fn percentage(&self, rig: &Rig, producers: &[Producer; 2], time: Duration) -> f64 {
        let count = || {
            producers
                .iter()
                .map(|it| it.progress.acknowledged.get())
                .sum::<u32>()
        };
        let before = count();
        rig.sim.run_for(time);
        100.0 * f64::from(count() - before) / f64::from(2 * 10 * self.rate) / time.as_secs_f64()
    }
}

/// `RINGLOG_SIM_SEEDS` sets the number of seeds.
fn seeds() -> std::ops::Range<u64> {
    0..std::env::var("RINGLOG_SIM_SEEDS").map_or(1, |it| it.parse().unwrap())
}

#[test]
fn a_tenfold_load_has_its_full_rate_within_two_seconds() {
    let step = LoadStep {
        shard_count: 6,
        partition_count: 4,
        batch_cost_us: 3_200,
        rate: 4,
    };
    for seed in seeds() {
        step.run(seed);
    }
}

#[test]
#[ignore = "takes minutes without optimisation"]
fn moves_end_within_30_seconds_of_a_tenfold_load_on_16_shards() {
    let step = LoadStep {
        shard_count: 16,
        partition_count: 16,
        batch_cost_us: 1_000,
        rate: 4,
    };
    for seed in seeds() {
        let (rig, producers) = step.run(seed);
        let moves = || {
            rig.metrics([
                "shard_moves_total",
                "shard_moves_abandoned_total",
                "folded_partitions",
            ])
        };
        let percentage = step.percentage(&rig, &producers, 27 * SECOND);
        let settled = moves();
        show(&(percentage, settled));
        assert!(percentage >= 95.0 && step.percentage(&rig, &producers, 22 * SECOND) >= 99.0);
        assert_eq!(moves(), settled);
    }
}

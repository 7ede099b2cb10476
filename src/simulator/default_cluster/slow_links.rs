//! Producers with deep pipelines, on links between brokers that are slow but steady.

use std::time::Duration;

use ringlog_client::client::{BrokerAddress, ClientOptions, Connection};
use ringlog_io::sim::{DiskFault, MachineId, PortFault};
use ringlog_protocol::messages::FetchRequest;
use ringlog_protocol::messages::fetch_request::{FetchPartition, FetchTopic};

use super::rig::{PRODUCE_VERSION, Rig, SECOND, production};
use crate::wire::topic_name;

const ALL: &[i32] = &[1, 2, 3];

#[derive(Clone, Copy, Debug)]
struct Burst {
    producer_count: usize,
    partition_count: i32,
    /// The total over all producers.
    request_count: usize,
    size: usize,
}

const BURST: Burst = Burst {
    producer_count: 1,
    partition_count: 1,
    request_count: 130,
    size: 20_000,
};

impl Burst {
    fn start_cluster(self, seed: u64, pushes: bool) -> Rig {
        let rig = Rig::start(seed, 3, &[&format!("replica.push.enable={pushes}")]);
        rig.create("t", self.partition_count, ALL);
        rig.sim.run_for(2 * SECOND);
        rig
    }

    /// Returns a link that needs `seconds` for the burst.
    fn link(self, seconds: u64) -> Option<PortFault> {
        Some(PortFault::Slow(
            (self.request_count * self.size) as u64 / seconds,
        ))
    }

    /// Sends all requests at once, and returns how many have failed.
    fn send(self, rig: &Rig) -> usize {
        let address = BrokerAddress {
            host: rig.address(1).ip().to_string(),
            port: rig.address(1).port(),
        };
        let mut options = ClientOptions::default();
        options.in_flight_max = self.request_count;
        options.request_timeout = 600 * SECOND;
        rig.sim.run(MachineId::FIRST, |reactor| async move {
            let mut connections = Vec::new();
            for _ in 0..self.producer_count {
                connections.push(
                    Connection::open(&reactor, &address, &options)
                        .await
                        .unwrap(),
                );
            }
            let calls = Vec::from_iter((0..self.request_count).map(|number| {
                let connection = connections[number % self.producer_count].clone();
                let request = production("t", number as i32 % self.partition_count, self.size);
                reactor.spawn(async move { connection.call(PRODUCE_VERSION, &request).await })
            }));
            let mut failed_count = 0;
            for call in calls {
                let code = call.await.unwrap().responses[0].partition_responses[0].error_code;
                failed_count += usize::from(code != 0);
            }
            failed_count
        })
    }

    fn assert_steady(self, seed: u64, pushes: bool, seconds: u64) {
        let rig = self.start_cluster(seed, pushes);
        rig.set_port_fault(ALL, self.link(seconds));
        let seen = (self.send(&rig), rig.metric("isr_shrinks_total"));
        assert_eq!(
            seen,
            (0, 0.0),
            "seed {seed}: {self:?} in {seconds} s, {pushes}"
        );
    }
}

#[test]
fn a_producer_is_slowed_down_to_the_pace_of_replication() {
    for pushes in [true, false] {
        let burst = Burst {
            partition_count: 65,
            ..BURST
        };
        burst.assert_steady(0, pushes, 150);
    }
}

/// The requests are too small for the window to hold them back.
#[test]
fn a_backlog_that_drains_steadily_times_out_nothing() {
    for pushes in [true, false] {
        let burst = Burst {
            producer_count: 8,
            size: 4_000,
            ..BURST
        };
        burst.assert_steady(0, pushes, 80);
    }
}

/// `RINGLOG_SIM_FIRST` and `RINGLOG_SIM_SEEDS` select other seeds.
#[test]
fn no_steady_link_causes_a_timeout() {
    let number = |name, default| std::env::var(name).map_or(default, |it| it.parse().unwrap());
    let first = number("RINGLOG_SIM_FIRST", 0);
    for seed in first..first + number("RINGLOG_SIM_SEEDS", 3) {
        let mut random = fastrand::Rng::with_seed(seed);
        let burst = Burst {
            producer_count: random.usize(1..=8),
            partition_count: random.i32(1..=12),
            request_count: random.usize(100..=200),
            size: 1 << random.u32(11..=17),
        };
        burst.assert_steady(seed, random.bool(), random.u64(40..=100));
    }
}

#[test]
fn a_crawling_follower_still_leaves_the_isr() {
    let burst = Burst {
        producer_count: 130,
        ..BURST
    };
    let rig = burst.start_cluster(0, true);
    rig.set_port_fault(&[3], burst.link(1_300));
    let began = rig.sim.now();
    burst.send(&rig);
    rig.sim.run_for(SECOND);
    assert!(rig.sim.now().since(began) < 35 * SECOND);
    assert_eq!(rig.metric("isr_shrinks_total"), 1.0);
}

#[test]
fn a_fast_path_keeps_a_deep_pipeline() {
    let (burst, flush) = (
        Burst {
            request_count: 512,
            size: 8_000,
            ..BURST
        },
        Duration::from_millis(50),
    );
    let rig = burst.start_cluster(0, true);
    rig.sim
        .delay_disk(rig.node(3).machine, DiskFault::Flush, flush);
    let began = rig.sim.now();
    assert_eq!(burst.send(&rig), 0);
    let time = rig.sim.now().since(began);
    assert!(time < 25 * flush, "{time:?}");
}

#[test]
fn one_busy_partition_can_fill_a_small_fetch_of_a_follower() {
    let rig = Rig::start(0, 1, &[]);
    rig.create("t", 2, &[1]);
    assert!((0..20).all(|_| rig.produce(1, "t", 0).is_some()));
    let first = FetchPartition::default().with_partition_max_bytes(1 << 20);
    let topic = FetchTopic::default()
        .with_topic(topic_name("t"))
        .with_partitions(vec![first.clone(), first.with_partition(1)]);
    let request = FetchRequest::default()
        .with_replica_id(2.into())
        .with_max_bytes(2_000)
        .with_topics(vec![topic]);
    let response = rig.call(1, 12, request);
    let size = response.responses[0].partitions[0]
        .records
        .as_ref()
        .unwrap()
        .len();
    assert!((1_800..=2_000).contains(&size), "{size}");
}

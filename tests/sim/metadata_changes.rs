//! A change of the metadata is there on all shards or on none: who has seen it on one connection
//! does not see the state before on another, however slow the disk is on which a shard makes it
//! true. One that has not begun when the broker stops is not made.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use kafka_protocol::messages::create_topics_request::CreatableTopic;
use kafka_protocol::messages::{
    ApiVersionsRequest, CreateTopicsRequest, InitProducerIdRequest, MetadataRequest, TopicName,
};
use kafka_protocol::protocol::StrBytes;
use ringlog::client::{Admin, Client, ClientOptions, NewTopic};
use ringlog_io::Reactor;
use ringlog_io::sim::{DiskFault, MachineId, SimOptions, Simulation};

use crate::frames::{Frames, start_broker, try_start_broker};

const SHARD_COUNT: usize = 3;
const METADATA_VERSION: i16 = 12;
const TOPIC_COUNT: usize = 6;
const CREATE_VERSION: i16 = 7;
const INIT_VERSION: i16 = 5;

/// How much slower the disk is than usual.
const DISK_SLOWNESS: u64 = 256;

/// So many changes take longer than a stop waits for clients.
const FLUSH_DELAY: Duration = Duration::from_secs(1);
const WAITING_COUNT: usize = 30;

async fn make_topics(reactor: &Reactor) {
    let options = ClientOptions::new("127.0.0.1:9092");
    let admin = Admin::new(&Client::connect(reactor, options).await.unwrap());
    for number in 0..TOPIC_COUNT {
        let topic = NewTopic {
            name: format!("topic-{number}"),
            partition_count: Some(1),
            ..NewTopic::default()
        };
        let created = admin.create_topics(&[topic], false).await;
        created.unwrap().remove(0).result.unwrap();
    }
}

/// How many topics a connection's shard tells of.
async fn count_topics(frames: &mut Frames) -> usize {
    let request = MetadataRequest::default().with_topics(None);
    frames.call(METADATA_VERSION, &request).await.topics.len()
}

#[test]
fn a_change_that_was_seen_on_one_shard_is_seen_on_all() {
    let sim = Simulation::new(SimOptions::with_seed(11));
    start_broker(&sim, SHARD_COUNT, &[]);
    sim.set_disk_slowness(MachineId::FIRST, DISK_SLOWNESS);
    sim.run(MachineId::FIRST, |reactor| async move {
        // The broker gives each shard one of them.
        let mut connections = Vec::new();
        for _ in 0..SHARD_COUNT {
            connections.push(Frames::connect(&reactor).await);
        }
        let is_made = Rc::new(Cell::new(false));
        let making = {
            let (reactor, is_made) = (reactor.clone(), Rc::clone(&is_made));
            reactor.clone().spawn(async move {
                make_topics(&reactor).await;
                is_made.set(true);
            })
        };
        let mut seen = 0;
        while !is_made.get() {
            for frames in &mut connections {
                let count = count_topics(frames).await;
                assert!(count >= seen, "{count} topics, there were {seen}");
                seen = count;
            }
        }
        making.await;
        for frames in &mut connections {
            assert_eq!(count_topics(frames).await, TOPIC_COUNT);
        }
    });
}

/// One change after the other waits for the disk, and the others wait for it. The stop closes the
/// metadata log while some still do.
#[test]
fn a_stop_beside_a_slow_disk_makes_no_change_that_still_waits() {
    let sim = Simulation::new(SimOptions::with_seed(12));
    let started = try_start_broker(&sim, 1);
    assert_eq!(started.rejection, None);
    sim.delay_disk(MachineId::FIRST, DiskFault::Flush, FLUSH_DELAY);
    for number in 0..WAITING_COUNT {
        sim.start(MachineId::FIRST, 1, move |reactor| async move {
            let topic = CreatableTopic::default()
                .with_name(TopicName(StrBytes::from(format!("topic-{number}"))))
                .with_num_partitions(1)
                .with_replication_factor(1);
            let request = CreateTopicsRequest::default()
                .with_topics(vec![topic])
                .with_timeout_ms(60_000);
            let mut frames = Frames::connect(&reactor).await;
            frames.send(CREATE_VERSION, &request).await;
            std::future::pending::<()>().await;
        });
    }
    sim.run_for(FLUSH_DELAY);
    started.stop.set();
    sim.run_until(|sim| !sim.is_running(started.process));
    start_broker(&sim, 1, &[]);
    let count = sim.run(MachineId::FIRST, |reactor| async move {
        count_topics(&mut Frames::connect(&reactor).await).await
    });
    assert!((1..WAITING_COUNT).contains(&count), "{count} topics");
}

/// Producers that come together after a start wait for one change of the metadata, not each for its
/// own.
#[test]
fn producers_that_come_together_get_their_ids_together() {
    let sim = Rc::new(Simulation::new(SimOptions::with_seed(13)));
    start_broker(&sim, 1, &[]);
    sim.delay_disk(MachineId::FIRST, DiskFault::Flush, FLUSH_DELAY);
    let ids = sim.run(MachineId::FIRST, |reactor| async move {
        let began = reactor.now();
        let mut asking = Vec::new();
        for _ in 0..WAITING_COUNT {
            let own = reactor.clone();
            asking.push(reactor.spawn(async move {
                let request = InitProducerIdRequest::default().with_transactional_id(None);
                let mut frames = Frames::connect(&own).await;
                let response = frames.call(INIT_VERSION, &request).await;
                assert_eq!(response.error_code, 0);
                response.producer_id.0
            }));
        }
        let mut ids = BTreeSet::new();
        for asked in asking {
            ids.insert(asked.await);
        }
        let taken = reactor.now().since(began);
        assert!(taken < 3 * FLUSH_DELAY, "{taken:?}");
        ids
    });
    assert_eq!(ids.len(), WAITING_COUNT);
}

/// Its own id waits behind an answer that it does not take.
#[test]
fn a_client_that_reads_nothing_holds_up_no_other_producer() {
    const SOON: Duration = Duration::from_secs(60);
    let sim = Simulation::new(SimOptions {
        // Takes both requests, and not the first answer.
        socket_buffer_size: 128,
        ..SimOptions::with_seed(14)
    });
    start_broker(&sim, 1, &[]);
    sim.run(MachineId::FIRST, |reactor| async move {
        let request = InitProducerIdRequest::default().with_transactional_id(None);
        let mut silent = Frames::connect(&reactor).await;
        let both = [
            silent.frame(0, &ApiVersionsRequest::default()),
            silent.frame(INIT_VERSION, &request),
        ];
        silent.writer.send(&both).await.unwrap();
        reactor.sleep(Duration::from_secs(1)).await;
        let mut frames = Frames::connect(&reactor).await;
        let asked = frames.call(INIT_VERSION, &request);
        let response = reactor.timeout(SOON, asked).await.expect("it has waited");
        assert_eq!(response.error_code, 0);
    });
}

#[test]
fn a_snapshot_replaces_the_metadata_log_and_is_verified() {
    const ALWAYS: &str = "metadata.log.max.record.bytes.between.snapshots=1";
    let (machine, directory) = (MachineId::FIRST, Path::new("/data/__cluster_metadata-0"));
    let sim = Simulation::new(SimOptions::with_seed(1));
    start_broker(&sim, 1, &[ALWAYS]);
    sim.run(
        machine,
        |reactor| async move { make_topics(&reactor).await },
    );
    // Each start appends a registration, so each power loss hits another step of a snapshot.
    for round in 0..20 {
        sim.run_steps(round * 10);
        sim.power_cut(machine);
        start_broker(&sim, 1, &[ALWAYS]);
    }
    let count = sim.run(machine, |reactor| async move {
        count_topics(&mut Frames::connect(&reactor).await).await
    });
    assert_eq!(count, TOPIC_COUNT);
    sim.run_for(Duration::from_secs(1));
    let mut segments = sim.files(machine, directory);
    segments.retain(|name| name.ends_with(".log"));
    assert!(
        segments.len() == 1 && segments[0] != format!("{:020}.log", 0),
        "{segments:?}"
    );
    sim.power_cut(machine);
    assert!(sim.corrupt(machine, &directory.join("ringlog-snapshot"), 40));
    let rejection = try_start_broker(&sim, 1).rejection.unwrap();
    assert!(
        rejection.contains("ringlog-snapshot is corrupt"),
        "{rejection}"
    );
}

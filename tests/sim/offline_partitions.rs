//! A partition that damage has put offline does not keep its topic's name: whoever deletes the
//! topic may make it anew.

use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::Duration;

use ringlog::client::{Admin, Client as Connection, ClientOptions};
use ringlog_io::Reactor;
use ringlog_io::sim::{MachineId, SimOptions, Simulation};
use ringlog_protocol::types::ErrorCode;

use crate::directories::partitions_in;
use crate::frames::start_broker;
use crate::stages::Client;

const SHARD_COUNT: u16 = 2;

/// The partition that is damaged.
const CORRUPT: i32 = 3;

const SEGMENT: &str = "00000000000000000000.log";
const METADATA: &str = "partition.metadata";
const FOREIGN: &[u8] = b"version: 0\ntopic_id: VIkcWjH_TJ2tpHVO8qK7iA\n";

fn path(file: &str) -> PathBuf {
    Path::new("/data")
        .join(format!("stages-{CORRUPT}"))
        .join(file)
}

async fn delete_topic(reactor: &Reactor) {
    let options = ClientOptions::new("127.0.0.1:9092");
    let admin = Admin::new(&Connection::connect(reactor, options).await.unwrap());
    let mut deleted = admin.delete_topics(&["stages"]).await.unwrap();
    deleted.remove(0).result.unwrap();
}

/// Writes to a topic, damages a file of a partition, starts again, deletes the topic and makes it
/// anew; whether the partition works then. `interferes` does something before the deletion.
fn works_anew(file: &str, contents: &[u8], interferes: impl FnOnce(&Simulation)) -> bool {
    let sim = Simulation::new(SimOptions::with_seed(150_013));
    let stop = start_broker(&sim, SHARD_COUNT.into(), &[]);
    sim.run(MachineId::FIRST, |reactor| async move {
        let mut client = Client::connect(&reactor, SHARD_COUNT).await;
        client.produce(CORRUPT, 10_000).await;
    });
    stop.set();
    sim.run_for(Duration::from_secs(30));
    sim.put_file(MachineId::FIRST, &path(file), contents)
        .unwrap();
    start_broker(&sim, SHARD_COUNT.into(), &[]);
    sim.run(MachineId::FIRST, |reactor| async move {
        let mut client = Client::connect_again(&reactor, SHARD_COUNT).await;
        let error = client.try_produce(CORRUPT, 100).await;
        assert_eq!(error, ErrorCode::KafkaStorageError);
        assert_eq!(client.leaderless().await, [CORRUPT]);
    });
    interferes(&sim);
    sim.run(MachineId::FIRST, |reactor| async move {
        delete_topic(&reactor).await;
        let mut client = Client::connect(&reactor, SHARD_COUNT).await;
        for partition in (0..8).filter(|&partition| partition != CORRUPT) {
            client.produce(partition, 100).await;
        }
        client.try_produce(CORRUPT, 100).await == ErrorCode::None
    })
}

#[test]
fn a_topic_with_a_corrupt_segment_can_be_made_anew() {
    assert!(works_anew(SEGMENT, b"", |_| {}));
}

#[test]
fn a_topic_whose_partition_does_not_say_whose_it_is_can_be_made_anew() {
    assert!(works_anew(METADATA, b"version: 0\ntopic", |_| {}));
}

#[test]
fn the_directory_of_another_topic_is_not_deleted() {
    // Somebody has put it there: only they know what it is.
    let put = |sim: &Simulation| {
        let put = sim.put_file(MachineId::FIRST, &path(METADATA), FOREIGN);
        put.unwrap();
    };
    assert!(!works_anew(SEGMENT, b"", put));
}

/// The flushes of its log directory would not reach it: a loss of power took what they confirmed.
#[test]
fn a_partition_on_another_disk_than_its_directory_is_offline_and_stays_as_it_is() {
    let sim = Simulation::new(SimOptions::with_seed(1));
    let stop = start_broker(&sim, SHARD_COUNT.into(), &[]);
    sim.run(MachineId::FIRST, |reactor| async move {
        let mut client = Client::connect(&reactor, SHARD_COUNT).await;
        client.produce(CORRUPT, 10_000).await;
    });
    stop.set();
    sim.run_for(Duration::from_secs(30));
    let contents = |sim: &Simulation| {
        let files = [SEGMENT, METADATA, "ringlog-checkpoint"].into_iter();
        let files = files.map(|file| sim.file_contents(MachineId::FIRST, &path(file)));
        files.map(Option::unwrap).collect::<Vec<_>>()
    };
    let before = contents(&sim);
    sim.mount(MachineId::FIRST, &path(""));
    start_broker(&sim, SHARD_COUNT.into(), &[]);
    sim.run(MachineId::FIRST, |reactor| async move {
        let mut client = Client::connect_again(&reactor, SHARD_COUNT).await;
        let error = client.try_produce(CORRUPT, 100).await;
        assert_eq!(error, ErrorCode::KafkaStorageError);
        client.produce(CORRUPT + 1, 100).await;
    });
    assert!(contents(&sim) == before, "it was changed");
}

/// Else its files stay on the full disk for good, and nobody is told.
#[test]
fn a_deleted_topic_frees_its_damaged_partition_on_a_full_disk() {
    const TWO: &str = "log.dirs=/data,/second";
    let sim = Rc::new(Simulation::new(SimOptions::with_seed(1)));
    sim.mount(MachineId::FIRST, Path::new("/second"));
    let stop = start_broker(&sim, SHARD_COUNT.into(), &[TWO]);
    sim.run(MachineId::FIRST, |reactor| async move {
        let mut client = Client::connect(&reactor, SHARD_COUNT).await;
        for partition in 0..8 {
            client.produce(partition, 10_000).await;
        }
    });
    stop.set();
    sim.run_for(Duration::from_secs(30));
    let there = partitions_in(&sim, "/second");
    let (corrupted, filled) = (there[0], there[1]);
    let segment = format!("/second/stages-{corrupted}/{SEGMENT}");
    let put = sim.put_file(MachineId::FIRST, Path::new(&segment), b"");
    put.unwrap();
    start_broker(&sim, SHARD_COUNT.into(), &[TWO]);
    let world = Rc::clone(&sim);
    sim.run(MachineId::FIRST, |reactor| async move {
        let mut client = Client::connect_again(&reactor, SHARD_COUNT).await;
        let error = client.try_produce(corrupted, 100).await;
        assert_eq!(error, ErrorCode::KafkaStorageError);
        world.set_disk_capacity(MachineId::FIRST, 0);
        while client.try_produce(filled, 900_000).await == ErrorCode::None {}
        assert_eq!(client.try_fetch(filled).await, (ErrorCode::None, true));
        // The two share it, and the first one's metadata log needs some.
        world.set_disk_capacity(MachineId::FIRST, 1 << 40);
        delete_topic(&reactor).await;
    });
    assert_eq!(partitions_in(&sim, "/second"), [0; 0]);
}

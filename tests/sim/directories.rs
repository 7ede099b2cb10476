//! Two log directories, one of which fails while the broker serves: on which shard its disk says
//! so must not matter.

use std::cell::RefCell;
use std::future::Future;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use kafka_protocol::messages::delete_records_request::{
    DeleteRecordsPartition, DeleteRecordsTopic,
};
use kafka_protocol::messages::{
    CreateTopicsRequest, DeleteRecordsRequest, InitProducerIdRequest, TopicName,
};
use kafka_protocol::protocol::StrBytes;
use ringlog_broker::shard::ShardError;
use ringlog_io::Reactor;
use ringlog_io::sim::{DiskFault, MachineId, ProcessId, SimOptions, Simulation};
use ringlog_protocol::types::ErrorCode;

use crate::frames::{Frames, launch, start_broker};
use crate::stages::{CREATE_VERSION, Client, create_request};

pub(crate) const TWO: &str = "log.dirs=/first,/second";

const SHARD_COUNT: u16 = 2;

/// Partitions of the client's topic.
const PARTITIONS: i32 = 8;

/// How the shards of a broker have ended.
type Ends = Rc<RefCell<Vec<Result<(), ShardError>>>>;

pub(crate) fn world(seed: u64, mounts: &[&str]) -> Simulation {
    let sim = Simulation::new(SimOptions::with_seed(seed));
    for path in mounts {
        sim.mount(MachineId::FIRST, Path::new(path));
    }
    sim
}

/// A broker that may end with an error; how its shards have ended.
fn start_frail(sim: &Simulation) -> (ProcessId, Ends) {
    let settings = ["listeners=PLAINTEXT://127.0.0.1:9092", TWO];
    let ends = Ends::default();
    let ended = Rc::clone(&ends);
    let note = move |end| ended.borrow_mut().push(end);
    let started = launch(sim, SHARD_COUNT.into(), &settings, note);
    assert_eq!(started.rejection, None);
    (started.process, ends)
}

/// Which partitions of the client's topic lie in a directory.
pub(crate) fn partitions_in(sim: &Simulation, path: &str) -> Vec<i32> {
    let is_there = |partition: &i32| {
        let name = format!("{path}/stages-{partition}/partition.metadata");
        sim.file_contents(MachineId::FIRST, Path::new(&name))
            .is_some()
    };
    (0..PARTITIONS).filter(is_there).collect()
}

fn fail_flushes_below(sim: &Simulation, path: &'static str) {
    sim.fail_disk(MachineId::FIRST, DiskFault::Flush, 1, move |at| {
        at.starts_with(path)
    });
}

/// What an error or a crash leaves of it looks like a disk that is not mounted.
#[test]
fn a_first_start_that_ended_halfway_goes_on() {
    let formatted = |sim: &Simulation| {
        ["/first", "/second"].map(|path| {
            let path = Path::new(path).join("meta.properties");
            sim.file_contents(MachineId::FIRST, &path).is_some()
        })
    };
    let sim = Rc::new(world(1, &["/second"]));
    sim.fail_disk(MachineId::FIRST, DiskFault::Name, 1, |at| {
        at.starts_with("/second")
    });
    let settings = ["listeners=PLAINTEXT://127.0.0.1:9092", TWO];
    let started = launch(&sim, SHARD_COUNT.into(), &settings, |_| {});
    let said = started.rejection.expect("it has no second directory");
    assert!(said.contains("/second"), "{said}");
    sim.run_until(|sim| !sim.is_running(started.process));
    assert_eq!(formatted(&sim), [true, false]);
    start_broker(&sim, SHARD_COUNT.into(), &[TWO]);
    sim.run(MachineId::FIRST, |reactor| async move {
        let mut client = Client::connect(&reactor, SHARD_COUNT).await;
        client.produce(0, 100).await;
    });
    assert_eq!(formatted(&sim), [true, true]);
    assert_ne!(partitions_in(&sim, "/second"), [0; 0]);
}

#[test]
fn a_failed_directory_takes_its_partitions_of_every_shard_and_no_others() {
    let mut shards_told = [false; SHARD_COUNT as usize];
    for seed in 0..8 {
        let sim = Rc::new(world(seed, &["/second"]));
        let stop = start_broker(&sim, SHARD_COUNT.into(), &[TWO]);
        let world = Rc::clone(&sim);
        let told = sim.run(MachineId::FIRST, |reactor| async move {
            let mut client = Client::connect(&reactor, SHARD_COUNT).await;
            let lost = partitions_in(&world, "/second");
            let kept = partitions_in(&world, "/first");
            assert_eq!((lost.len(), kept.len()), (4, 4));
            for partition in 0..PARTITIONS {
                client.produce(partition, 100).await;
            }
            fail_flushes_below(&world, "/second");
            let first = lost[seed as usize % lost.len()];
            for &partition in [first].iter().chain(&lost) {
                let error = client.try_produce(partition, 100).await;
                assert_eq!(
                    error,
                    ErrorCode::KafkaStorageError,
                    "seed {seed}: {partition}"
                );
            }
            for &partition in &kept {
                client.produce(partition, 100).await;
                assert_eq!(client.try_fetch(partition).await, (ErrorCode::None, true));
            }
            for &partition in &lost {
                let read = client.try_fetch(partition).await;
                assert_eq!(read, (ErrorCode::KafkaStorageError, false), "{partition}");
            }
            assert_eq!(client.leaderless().await, lost);
            client.owner(first, SHARD_COUNT)
        });
        shards_told[told.index()] = true;
        // The others stop cleanly, and word of the failed flush is left.
        stop.set();
        sim.run_for(Duration::from_secs(60));
        let file = |name: &str| {
            sim.file_contents(MachineId::FIRST, Path::new(name))
                .is_some()
        };
        assert!(file("/first/.kafka_cleanshutdown"));
        assert!(!file("/second/.kafka_cleanshutdown"));
        assert!(file("/second/ringlog-flush-failed.boot-0"));
        assert!(!file("/first/ringlog-flush-failed.boot-0"));
    }
    assert_eq!(shards_told, [true; SHARD_COUNT as usize]);
}

/// Asks for the deletion of what lies before an offset, and waits for the answer.
pub(crate) async fn delete_before(reactor: &Reactor, partition: i32, offset: i64) {
    let partition = DeleteRecordsPartition::default()
        .with_partition_index(partition)
        .with_offset(offset);
    let topic = DeleteRecordsTopic::default()
        .with_name(TopicName(StrBytes::from_static_str("stages")))
        .with_partitions(vec![partition]);
    let request = DeleteRecordsRequest::default()
        .with_timeout_ms(30_000)
        .with_topics(vec![topic]);
    let mut frames = Frames::connect(reactor).await;
    frames.call(2, &request).await;
}

/// Checkpoints of a log are wanted, and records come, as the first one fails: between the failure
/// and word of it the records must not be taken for appended.
#[test]
fn records_that_come_as_a_log_fails_are_rejected() {
    const IN_FLIGHT: usize = 20;
    const DELETIONS: i64 = 16;
    const ROUNDS: usize = 20;
    let mut rejected = 0;
    for seed in 0..20 {
        let sim = Rc::new(world(seed, &["/second"]));
        start_broker(&sim, 1, &[TWO]);
        let world = Rc::clone(&sim);
        rejected += sim.run(MachineId::FIRST, |reactor| async move {
            let mut client = Client::connect(&reactor, 1).await;
            let partition = partitions_in(&world, "/second")[0];
            for _ in 0..DELETIONS {
                client.produce(partition, 100).await;
            }
            world.fail_disk(MachineId::FIRST, DiskFault::Write, 1, move |at| {
                at.ends_with(format!("stages-{partition}/ringlog-checkpoint"))
            });
            let deleting: Vec<_> = (1..=DELETIONS)
                .map(|offset| {
                    let own = reactor.clone();
                    let delete = async move { delete_before(&own, partition, offset).await };
                    reactor.spawn(delete)
                })
                .collect();
            let mut rejected = 0;
            for _ in 0..ROUNDS {
                for _ in 0..IN_FLIGHT {
                    client.send_produce(partition, 100).await;
                }
                for _ in 0..IN_FLIGHT {
                    match client.produced().await {
                        ErrorCode::None => assert_eq!(rejected, 0, "seed {seed}"),
                        ErrorCode::KafkaStorageError => rejected += 1,
                        other => panic!("seed {seed}: {other:?}"),
                    }
                }
            }
            for deleted in deleting {
                deleted.await;
            }
            rejected
        });
    }
    assert!(rejected > 0, "no log has failed while records came");
}

#[test]
fn the_broker_ends_with_the_metadatas_directory_and_with_the_device_below_it() {
    // Of two directories on one device a failed flush takes both.
    for (mounts, failing) in [(&["/second"][..], "/first"), (&[], "/second")] {
        let sim = Rc::new(world(1, mounts));
        let (process, ends) = start_frail(&sim);
        let world = Rc::clone(&sim);
        sim.start(MachineId::FIRST, 1, move |reactor| {
            let world = Rc::clone(&world);
            async move {
                let mut client = Client::connect(&reactor, SHARD_COUNT).await;
                let in_failing = partitions_in(&world, failing);
                fail_flushes_below(&world, failing);
                client.send_produce(in_failing[0], 100).await;
            }
        });
        sim.run_until(|sim| !sim.is_running(process));
        let ends = ends.borrow();
        let error = ends.iter().find_map(|end| end.clone().err());
        let said = error.expect("it is an error").to_string();
        assert!(said.contains("holds the metadata log"), "{said}");
        assert!(said.contains(failing), "{said}");
    }
}

#[test]
fn a_directory_whose_flush_failed_is_offline_until_the_machine_starts_anew() {
    let sim = Rc::new(world(2, &["/second"]));
    let stop = start_broker(&sim, SHARD_COUNT.into(), &[TWO]);
    let world = Rc::clone(&sim);
    let lost = sim.run(MachineId::FIRST, |reactor| async move {
        let mut client = Client::connect(&reactor, SHARD_COUNT).await;
        let lost = partitions_in(&world, "/second")[0];
        client.produce(lost, 100).await;
        fail_flushes_below(&world, "/second");
        client.try_produce(lost, 100).await;
        lost
    });
    stop.set();
    sim.run_for(Duration::from_secs(60));
    for expected in [ErrorCode::KafkaStorageError, ErrorCode::None] {
        let stop = start_broker(&sim, SHARD_COUNT.into(), &[TWO]);
        sim.run(MachineId::FIRST, |reactor| async move {
            let mut client = Client::connect_again(&reactor, SHARD_COUNT).await;
            assert_eq!(client.try_produce(lost, 100).await, expected);
        });
        stop.set();
        sim.run_for(Duration::from_secs(60));
        sim.power_cut(MachineId::FIRST);
    }
}

/// Whichever shard it was: the system tells of it once, and the next start would believe the disk.
#[test]
fn a_flush_that_fails_as_a_directory_is_opened_is_known_at_the_next_start() {
    for shard in 0..SHARD_COUNT {
        let sim = Rc::new(world(3, &["/second"]));
        let stop = start_broker(&sim, SHARD_COUNT.into(), &[TWO]);
        let world = Rc::clone(&sim);
        let lost = sim.run(MachineId::FIRST, |reactor| async move {
            Client::connect(&reactor, SHARD_COUNT).await;
            partitions_in(&world, "/second")[0]
        });
        stop.set();
        sim.run_for(Duration::from_secs(60));
        let file = format!("/second/.ringlog-flush-{shard}");
        sim.fail_disk(MachineId::FIRST, DiskFault::Flush, 1, move |at| {
            at == Path::new(&file)
        });
        for start in 0..2 {
            let stop = start_broker(&sim, SHARD_COUNT.into(), &[TWO]);
            let error = sim.run(MachineId::FIRST, |reactor| async move {
                let mut client = Client::connect_again(&reactor, SHARD_COUNT).await;
                client.try_produce(lost, 100).await
            });
            assert_eq!(
                error,
                ErrorCode::KafkaStorageError,
                "shard {shard}, start {start}"
            );
            stop.set();
            sim.run_for(Duration::from_secs(60));
        }
    }
}

/// What clients are told that wait for the controller as the metadata's disk fails. They hold up
/// the end no longer than an answer takes: whoever restarts the broker waits for it.
fn told_as_the_metadata_fail<F: Future<Output = Vec<ErrorCode>> + 'static>(
    ask: fn(Frames, usize) -> F,
) -> Vec<ErrorCode> {
    const DELAY: Duration = Duration::from_secs(2);
    const WAITING_COUNT: usize = 10;
    let sim = Rc::new(world(1, &["/second"]));
    let (process, _) = start_frail(&sim);
    sim.delay_disk(MachineId::FIRST, DiskFault::Flush, DELAY);
    fail_flushes_below(&sim, "/first");
    let told = Rc::new(RefCell::new(Vec::new()));
    for number in 0..WAITING_COUNT {
        let told = Rc::clone(&told);
        sim.start(MachineId::FIRST, 1, move |reactor| {
            let told = Rc::clone(&told);
            async move {
                let errors = ask(Frames::connect(&reactor).await, number).await;
                assert!(!errors.is_empty(), "client {number} is not answered");
                told.borrow_mut().extend(errors);
            }
        });
    }
    let began = sim.now();
    sim.run_until(|sim| !sim.is_running(process));
    let taken = sim.now().since(began);
    assert!(taken < 2 * DELAY, "{taken:?}");
    let told = told.take();
    assert!(told.len() >= WAITING_COUNT, "{told:?}");
    told
}

#[test]
fn changes_that_wait_when_the_metadata_fail_get_responses() {
    let told = told_as_the_metadata_fail(|mut frames, number| async move {
        let request = create_request(&format!("topic-{number}"), 1);
        frames.send(CREATE_VERSION, &request).await;
        let response = frames.receive::<CreateTopicsRequest>(CREATE_VERSION).await;
        let error = response.map(|response| ErrorCode::from_code(response.topics[0].error_code));
        error.into_iter().collect()
    });
    assert_eq!(told, vec![ErrorCode::KafkaStorageError; told.len()]);
}

/// The broker may be back in seconds, and a producer that is told anything else gives up for good,
/// or looks for a coordinator that it has not.
#[test]
fn producers_that_wait_when_the_metadata_fail_are_told_to_ask_again() {
    const VERSION: i16 = 5;
    let told = told_as_the_metadata_fail(|mut frames, _| async move {
        let request = InitProducerIdRequest::default().with_transactional_id(None);
        let mut errors = Vec::new();
        // As long as there is somebody to ask.
        loop {
            let frame = frames.frame(VERSION, &request);
            if frames.writer.send(&[frame]).await.is_err() {
                return errors;
            }
            match frames.receive::<InitProducerIdRequest>(VERSION).await {
                Some(response) => errors.push(ErrorCode::from_code(response.error_code)),
                None => return errors,
            }
        }
    });
    assert_eq!(told, vec![ErrorCode::CoordinatorLoadInProgress; told.len()]);
}

/// Everything that is open is written on, to where nobody will look for it.
#[test]
fn a_directory_that_was_moved_away_is_noticed() {
    // Another one may have its name by then, as after an unmount.
    for (creates_topics, is_replaced) in
        [(false, false), (true, false), (false, true), (true, true)]
    {
        let sim = Rc::new(world(1, &["/second"]));
        let (process, ends) = start_frail(&sim);
        sim.start(MachineId::FIRST, 1, move |reactor| async move {
            let mut client = Client::connect(&reactor, SHARD_COUNT).await;
            client.produce(0, 100).await;
            let moved = reactor
                .disk()
                .rename("/first".as_ref(), "/elsewhere".as_ref());
            moved.await.unwrap();
            if is_replaced {
                reactor.disk().create_dir("/first".as_ref()).await.unwrap();
            }
            if creates_topics {
                let request = create_request("late", PARTITIONS);
                client.frames.send(CREATE_VERSION, &request).await;
            }
        });
        sim.run_for(Duration::from_secs(600));
        assert!(!sim.is_running(process), "it goes on");
        for partition in 0..PARTITIONS {
            let made = format!("/first/late-{partition}/partition.metadata");
            let made = sim.file_contents(MachineId::FIRST, Path::new(&made));
            assert_eq!(made, None, "{partition}");
        }
        let ends = ends.borrow();
        let told = ends.iter().filter_map(|end| end.as_ref().err());
        let told: Vec<String> = told.map(ToString::to_string).collect();
        assert!(
            told.iter().any(|error| error.contains("/first")),
            "{told:?}"
        );
    }
}

/// One disk is gone, and the other still makes the logs of an earlier topic.
#[test]
fn a_new_topic_waits_for_a_directory_that_can_take_it() {
    const HANGS_FOR: Duration = Duration::from_secs(120);
    const MADE_MEANWHILE: Duration = Duration::from_secs(30);
    let sim = Rc::new(world(1, &["/second"]));
    let stop = start_broker(&sim, SHARD_COUNT.into(), &[TWO]);
    let world = Rc::clone(&sim);
    sim.run(MachineId::FIRST, |reactor| async move {
        for partition in 0..PARTITIONS {
            let log = format!("/first/early-{partition}");
            world.hang_disk(MachineId::FIRST, Path::new(&log), HANGS_FOR);
        }
        let mut creating = Frames::connect(&reactor).await;
        let request = create_request("early", PARTITIONS);
        creating.send(CREATE_VERSION, &request).await;
        reactor.sleep(MADE_MEANWHILE).await;
        let unmounted = reactor
            .disk()
            .rename("/second".as_ref(), "/elsewhere".as_ref());
        unmounted.await.unwrap();
        let mut client = Client::connect(&reactor, SHARD_COUNT).await;
        for partition in 0..PARTITIONS {
            client.produce(partition, 100).await;
        }
    });
    drop(stop);
}

//! Two log directories, the second on a disk that hangs for an hour: what has nothing to do with it
//! goes on.

use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::{
    CreateTopicsRequest, InitProducerIdRequest, ListOffsetsRequest, ProduceRequest, TopicName,
};
use kafka_protocol::protocol::StrBytes;
use ringlog::client::{Admin, ClientOptions, ConfigEdit, ConfigTarget};
use ringlog_io::Reactor;
use ringlog_io::sim::{MachineId, Simulation};
use ringlog_protocol::batch::Producer;
use ringlog_protocol::types::ErrorCode;

use crate::directories::{TWO, delete_before, partitions_in, world};
use crate::frames::{Frames, scrape, start_broker};
use crate::slow_disk::is_late;
use crate::stages::{
    CREATE_VERSION, Client, FETCH_VERSION, PRODUCE_VERSION, create, create_request,
};

const HANGS_FOR: Duration = Duration::from_secs(3600);

/// What waits for nothing that hangs is done by then.
const SOON: Duration = Duration::from_secs(60);

const SHARD_COUNT: u16 = 2;

const PARTITIONS: i32 = 8;

/// Of a topic that hangs: more than a shard opens at the same time in a directory.
const MANY_PARTITIONS: i32 = 200;

/// How much slower the disk is when it goes on: what is not waited for is not durable.
const DISK_SLOWNESS: u64 = 64;

fn hang_second(sim: &Simulation) {
    sim.hang_disk(MachineId::FIRST, Path::new("/second"), HANGS_FOR);
}

#[test]
fn retention_goes_on_where_the_disk_works() {
    // Each record fills a segment, and one is kept.
    const RECORD_SIZE: usize = 600_000;
    const RECORDS: i64 = 3;
    let sim = Rc::new(world(1, &["/second"]));
    let retention = [
        TWO,
        "log.retention.bytes=1",
        "log.retention.check.interval.ms=10000",
    ];
    start_broker(&sim, SHARD_COUNT.into(), &retention);
    let world = Rc::clone(&sim);
    sim.run(MachineId::FIRST, |reactor| async move {
        let mut client = Client::connect(&reactor, SHARD_COUNT).await;
        let [works, hangs] = ["/first", "/second"].map(|path| partitions_in(&world, path)[0]);
        for _ in 0..RECORDS {
            client.produce(works, RECORD_SIZE).await;
            client.produce(hangs, RECORD_SIZE).await;
        }
        hang_second(&world);
        // More than one round.
        for last in RECORDS - 1..RECORDS + 2 {
            reactor.sleep(SOON).await;
            let segment = |at| format!("/first/stages-{works}/{at:020}.log");
            let is_there = |at: &i64| {
                let file = segment(*at);
                let contents = world.file_contents(MachineId::FIRST, Path::new(&file));
                contents.is_some()
            };
            let kept: Vec<i64> = (0..=last).filter(is_there).collect();
            assert_eq!(kept, [last]);
            client.produce(works, RECORD_SIZE).await;
        }
    });
}

/// Consumers that lag behind ask there again and again, for as much as a shard reads at a time.
#[test]
fn readers_that_wait_for_it_hold_up_nobody_on_the_disk_that_works() {
    const READERS: usize = 12;
    const LARGE_RECORD_SIZE: usize = 900_000;
    const RECORDS: i64 = 100;
    let sim = Rc::new(world(1, &["/second"]));
    start_broker(
        &sim,
        1,
        &[TWO, "shard.tail.cache.bytes=0", "shard.journal.bytes=0"],
    );
    let world = Rc::clone(&sim);
    sim.run(MachineId::FIRST, |reactor| async move {
        let mut client = Client::connect(&reactor, 1).await;
        let [works, hangs] = ["/first", "/second"].map(|path| partitions_in(&world, path)[0]);
        client.produce(hangs, LARGE_RECORD_SIZE).await;
        hang_second(&world);
        for _ in 0..READERS {
            let mut reader = Client::connect_again(&reactor, 1).await;
            let reading = async move { reader.try_fetch(hangs).await };
            reactor.spawn(reading).detach();
        }
        let began = reactor.now();
        reactor.sleep(Duration::from_secs(1)).await;
        for _ in 0..RECORDS {
            client.produce(works, 10_000).await;
        }
        assert_eq!(client.try_fetch(works).await, (ErrorCode::None, true));
        delete_before(&reactor, works, RECORDS / 2).await;
        assert!(reactor.now().since(began) < SOON, "they have waited");
    });
}

/// Old records are on disk alone, and are found by their time.
const OLD_RECORDS: [&str; 4] = [
    TWO,
    "shard.journal.bytes=0",
    "shard.tail.cache.bytes=0",
    "log.message.timestamp.type=LogAppendTime",
];

const LIST_OFFSETS_VERSION: i16 = 7;

/// Asks for the first record of each partition that has a time.
fn first_timed(partitions: &[i32]) -> ListOffsetsRequest {
    let partitions = partitions.iter().map(|&partition| {
        ListOffsetsPartition::default()
            .with_partition_index(partition)
            .with_timestamp(1)
    });
    let topic = ListOffsetsTopic::default()
        .with_name(TopicName(StrBytes::from_static_str("stages")))
        .with_partitions(partitions.collect());
    ListOffsetsRequest::default()
        .with_replica_id((-1).into())
        .with_topics(vec![topic])
}

async fn connections(reactor: &Reactor) -> f64 {
    scrape(reactor).await.sum("ringlog_connections", &[])
}

/// Consumers that lag behind, or look for a time, and lose their patience.
#[test]
fn readers_that_give_up_leave_no_connection_behind() {
    const PATIENCE: Duration = Duration::from_secs(1);
    let sim = Rc::new(world(1, &["/second"]));
    start_broker(&sim, 1, &OLD_RECORDS);
    let world = Rc::clone(&sim);
    sim.run(MachineId::FIRST, |reactor| async move {
        let mut client = Client::connect(&reactor, 1).await;
        let hangs = partitions_in(&world, "/second")[0];
        client.produce(hangs, 10_000).await;
        let before = connections(&reactor).await;
        hang_second(&world);
        for _ in 0..3 {
            let mut reader = Client::connect_again(&reactor, 1).await;
            let read = reactor.timeout(PATIENCE, reader.try_fetch(hangs));
            assert_eq!(read.await, None);
            let mut reader = Frames::connect(&reactor).await;
            let request = first_timed(&[hangs]);
            let listed = reader.call(LIST_OFFSETS_VERSION, &request);
            assert_eq!(reactor.timeout(PATIENCE, listed).await, None);
        }
        reactor.sleep(PATIENCE).await;
        assert_eq!(connections(&reactor).await, before);
    });
}

/// What clients wait for an answer by default.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

#[test]
fn who_reads_from_both_disks_gets_what_is_on_the_one_that_works() {
    let sim = Rc::new(world(1, &["/second"]));
    start_broker(&sim, SHARD_COUNT.into(), &OLD_RECORDS);
    let world = Rc::clone(&sim);
    sim.run(MachineId::FIRST, |reactor| async move {
        let mut client = Client::connect(&reactor, SHARD_COUNT).await;
        let [works, hangs] = ["/first", "/second"].map(|path| partitions_in(&world, path)[0]);
        let both = [hangs, works];
        for partition in both {
            client.produce(partition, 10_000).await;
        }
        hang_second(&world);
        let mut request = client.fetch_request(0, Duration::from_millis(500));
        request.max_bytes = 50 << 20;
        let one = request.topics[0].partitions.remove(0);
        let all = both.map(|index| one.clone().with_partition(index));
        request.topics[0].partitions = all.to_vec();
        // What is found in memory does not show that the disk gives anything.
        let mut other = Frames::connect(&reactor).await;
        let other_reactor = reactor.clone();
        let asking = async move {
            let mut request = first_timed(&[hangs]);
            request.topics[0].partitions[0].timestamp = i64::MAX;
            loop {
                other.call(LIST_OFFSETS_VERSION, &request).await;
                other_reactor.sleep(Duration::from_secs(1)).await;
            }
        };
        let _asking = reactor.spawn(asking);
        for patience in [REQUEST_TIMEOUT, Duration::from_secs(1)] {
            let read = client.frames.call(FETCH_VERSION, &request);
            let read = reactor.timeout(patience, read).await.expect("an answer");
            for partition in &read.responses[0].partitions {
                let has_records = partition.records.as_ref().is_some_and(|r| !r.is_empty());
                let expected = (0, partition.partition_index == works);
                assert_eq!((partition.error_code, has_records), expected);
            }
            let request = first_timed(&both);
            let listed = client.frames.call(LIST_OFFSETS_VERSION, &request);
            let listed = reactor.timeout(patience, listed).await.expect("an answer");
            for partition in &listed.topics[0].partitions {
                let expected = if partition.partition_index == works {
                    (ErrorCode::None.code(), 0)
                } else {
                    (ErrorCode::RequestTimedOut.code(), -1)
                };
                assert_eq!((partition.error_code, partition.offset), expected);
            }
        }
        // It is read again when it goes on.
        reactor.sleep(HANGS_FOR).await;
        let mut client = Client::connect_again(&reactor, SHARD_COUNT).await;
        assert_eq!(client.try_fetch(hangs).await, (ErrorCode::None, true));
    });
}

/// As by a device that loses a command, and answers all others.
#[test]
fn one_read_that_never_ends_keeps_nobody_from_other_old_records() {
    let sim = Rc::new(world(1, &["/second"]));
    start_broker(&sim, 1, &OLD_RECORDS);
    let world = Rc::clone(&sim);
    sim.run(MachineId::FIRST, |reactor| async move {
        let mut client = Client::connect(&reactor, 1).await;
        let in_second = partitions_in(&world, "/second");
        let (hangs, works) = (in_second[0], in_second[1]);
        for partition in [hangs, works] {
            client.produce(partition, 10_000).await;
        }
        let below = format!("/second/stages-{hangs}");
        world.hang_disk(MachineId::FIRST, Path::new(&below), HANGS_FOR);
        let mut reader = Client::connect_again(&reactor, 1).await;
        let reading = async move { reader.try_fetch(hangs).await };
        reactor.spawn(reading).detach();
        // Nobody else reads for so long that the whole disk seems to hang.
        reactor.sleep(REQUEST_TIMEOUT / 2).await;
        let began = reactor.now();
        while client.try_fetch(works).await != (ErrorCode::None, true) {
            assert!(reactor.now().since(began) < SOON, "it is never read again");
            reactor.sleep(Duration::from_secs(1)).await;
        }
    });
}

/// Sends the records of one producer with these sequences to both partitions; what becomes of each,
/// and where it is. `None` when that takes longer than a client waits.
async fn write_to_both(
    (reactor, client): (&Reactor, &mut Client),
    partitions: [i32; 2],
    sequences: std::ops::Range<i32>,
    patience: Duration,
) -> Option<Vec<[(ErrorCode, i64); 2]>> {
    for base_sequence in sequences.clone() {
        let producer = Producer {
            id: 7,
            epoch: 0,
            base_sequence,
        };
        let [mut request, other] =
            partitions.map(|index| client.produce_request_of(index, 1000, Some(producer)));
        let data = other.topic_data.into_iter().flat_map(|t| t.partition_data);
        request.topic_data[0].partition_data.extend(data);
        client.frames.send(PRODUCE_VERSION, &request).await;
    }
    let responses = async {
        let mut outcomes = Vec::new();
        for _ in sequences {
            let response = client.frames.receive::<ProduceRequest>(PRODUCE_VERSION);
            let response = response.await.expect("an answer");
            let of = |index: usize| {
                let response = &response.responses[0].partition_responses[index];
                (
                    ErrorCode::from_code(response.error_code),
                    response.base_offset,
                )
            };
            outcomes.push([of(0), of(1)]);
        }
        outcomes
    };
    reactor.timeout(patience, responses).await
}

#[test]
fn who_writes_to_both_disks_is_acknowledged_by_the_one_that_works() {
    const LATE: (ErrorCode, i64) = (ErrorCode::RequestTimedOut, -1);
    const REJECTED: (ErrorCode, i64) = (ErrorCode::NotEnoughReplicas, -1);
    let at = |offset| (ErrorCode::None, offset);
    let sim = Rc::new(world(1, &["/second"]));
    start_broker(&sim, 1, &[TWO]);
    let world = Rc::clone(&sim);
    sim.run(MachineId::FIRST, |reactor| async move {
        let mut client = Client::connect(&reactor, 1).await;
        let both = ["/first", "/second"].map(|path| partitions_in(&world, path)[0]);
        let soon = Duration::from_secs(1);
        let sent = write_to_both((&reactor, &mut client), both, 0..1, soon).await;
        assert_eq!(sent, Some(vec![[at(0), at(0)]]));
        hang_second(&world);
        // Until it is seen to hang.
        let sent = write_to_both((&reactor, &mut client), both, 1..3, 2 * REQUEST_TIMEOUT).await;
        assert_eq!(sent, Some(vec![[at(1), LATE], [at(2), LATE]]));
        let sent = write_to_both((&reactor, &mut client), both, 1..5, soon).await;
        let expected = (1..5).map(|offset| [at(offset), REJECTED]).collect();
        assert_eq!(sent, Some(expected));
        // Nothing is lost, and nothing there twice.
        reactor.sleep(HANGS_FOR).await;
        let mut client = Client::connect_again(&reactor, 1).await;
        let sent = write_to_both((&reactor, &mut client), both, 1..6, soon).await;
        let expected = (1..6).map(|offset| [at(offset), at(offset)]).collect();
        assert_eq!(sent, Some(expected));
    });
}

/// A client of its own, which waits for answers as long as the disk hangs.
async fn admin(reactor: &Reactor) -> Admin {
    let mut options = ClientOptions::new("127.0.0.1:9092");
    options.request_timeout = 2 * HANGS_FOR;
    Admin::new(
        &ringlog::client::Client::connect(reactor, options)
            .await
            .unwrap(),
    )
}

/// A new topic whose partitions all take records.
async fn works(reactor: &Reactor, name: &str) {
    let mut frames = Frames::connect(reactor).await;
    let topic_id = create(&mut frames, name, PARTITIONS).await;
    let mut client = Client::over(frames, topic_id, SHARD_COUNT);
    for partition in 0..PARTITIONS {
        client.produce(partition, 100).await;
    }
}

async fn topic_names(admin: &Admin) -> Vec<String> {
    let topics = admin.describe_topics(None).await.unwrap();
    topics
        .into_iter()
        .map(|topic| topic.name.to_string())
        .collect()
}

#[test]
fn a_topic_that_waits_for_it_holds_up_no_other_change() {
    let sim = Rc::new(world(1, &["/second"]));
    start_broker(&sim, SHARD_COUNT.into(), &[TWO]);
    let world = Rc::clone(&sim);
    sim.run(MachineId::FIRST, |reactor| async move {
        Client::connect(&reactor, SHARD_COUNT).await;
        let admin = admin(&reactor).await;
        hang_second(&world);
        let began = reactor.now();
        let mut creating = Frames::connect(&reactor).await;
        let request = create_request("late", MANY_PARTITIONS);
        creating.send(CREATE_VERSION, &request).await;
        while !topic_names(&admin).await.contains(&"late".to_owned()) {
            reactor.sleep(Duration::from_secs(1)).await;
        }
        let request = InitProducerIdRequest::default()
            .with_transactional_id(None)
            .with_transaction_timeout_ms(60_000);
        let given = Frames::connect(&reactor).await.call(4, &request).await;
        assert_eq!(given.error_code, 0);
        works(&reactor, "other").await;
        let edit = (
            "retention.ms".to_owned(),
            ConfigEdit::Set("1000000".to_owned()),
        );
        let target = ConfigTarget::Topic("late".to_owned());
        admin.alter_configs(&target, &[edit], false).await.unwrap();
        // The name is free for a new one, while the old one is still being made.
        let deleting = {
            let admin = self::admin(&reactor).await;
            reactor.spawn(async move { admin.delete_topics(&["late"]).await })
        };
        while topic_names(&admin).await.contains(&"late".to_owned()) {
            reactor.sleep(Duration::from_secs(1)).await;
        }
        works(&reactor, "late").await;
        assert!(reactor.now().since(began) < HANGS_FOR, "they have waited");
        assert!(!deleting.is_finished());
        let created = creating
            .receive::<CreateTopicsRequest>(CREATE_VERSION)
            .await;
        assert_eq!(created.expect("an answer").topics[0].error_code, 0);
        deleting.await.unwrap().remove(0).result.unwrap();
        let left = |partition: i32| format!("/second/late-{partition}/partition.metadata");
        for partition in 0..MANY_PARTITIONS {
            let left = world.file_contents(MachineId::FIRST, Path::new(&left(partition)));
            assert_eq!(left, None, "{partition}");
        }
        // It takes new partitions again.
        works(&reactor, "stages-2").await;
        let file = |partition: i32| format!("/second/stages-2-{partition}/partition.metadata");
        let is_there = |&partition: &i32| {
            let contents = world.file_contents(MachineId::FIRST, Path::new(&file(partition)));
            contents.is_some()
        };
        assert!((0..PARTITIONS).any(|partition| is_there(&partition)));
    });
}

#[test]
fn who_sends_to_it_without_waiting_does_not_keep_the_memory_of_others() {
    const RECORD_SIZE: usize = 100_000;
    let sim = Rc::new(world(1, &["/second"]));
    start_broker(&sim, 1, &[TWO]);
    let world = Rc::clone(&sim);
    sim.run(MachineId::FIRST, |reactor| async move {
        let mut client = Client::connect(&reactor, 1).await;
        let [works, hangs] = ["/first", "/second"].map(|path| partitions_in(&world, path)[0]);
        client.produce(hangs, RECORD_SIZE).await;
        hang_second(&world);
        // Each has so many requests under way at most: together more than there is memory for.
        for _ in 0..2 {
            let mut sender = Client::connect_again(&reactor, 1).await;
            let mut request = sender.produce_request(hangs, RECORD_SIZE);
            request.acks = 0;
            let sending = async move {
                for _ in 0..128 {
                    let frame = sender.frames.frame(PRODUCE_VERSION, &request);
                    // It may be closed in the end.
                    let _ = sender.frames.writer.send(&[frame]).await;
                }
                sender.frames.receive_frame().await
            };
            reactor.spawn(sending).detach();
        }
        reactor.sleep(Duration::from_secs(1)).await;
        let produced = client.try_produce(works, RECORD_SIZE);
        let produced = reactor.timeout(SOON, produced);
        assert_eq!(produced.await, Some(ErrorCode::None));
    });
}

#[test]
fn its_requests_take_the_memory_of_others_once_and_not_again_and_again() {
    const RECORD_SIZE: usize = 100_000;
    const SHARD_COUNT: u16 = 4;
    let sim = Rc::new(world(1, &["/second"]));
    start_broker(&sim, SHARD_COUNT.into(), &[TWO]);
    let world = Rc::clone(&sim);
    sim.run(MachineId::FIRST, |reactor| async move {
        let mut client = Client::connect(&reactor, SHARD_COUNT).await;
        let [works, hangs] = ["/first", "/second"].map(|path| partitions_in(&world, path)[0]);
        client.produce(hangs, RECORD_SIZE).await;
        hang_second(&world);
        // Connections go to the shards in turn: the senders are where the client is.
        let mut idle = Vec::new();
        for _ in 0..2 {
            for _ in 1..SHARD_COUNT {
                idle.push(Frames::connect(&reactor).await);
            }
            let mut sender = Client::connect_again(&reactor, SHARD_COUNT).await;
            // This opens its produce window.
            for _ in 0..100 {
                sender.produce(works, RECORD_SIZE).await;
            }
            let reactor_too = reactor.clone();
            let sending = async move {
                loop {
                    for _ in 0..100 {
                        sender.send_produce(hangs, RECORD_SIZE).await;
                    }
                    for _ in 0..100 {
                        assert!(is_late(sender.produced().await));
                    }
                    reactor_too.sleep(Duration::from_secs(1)).await;
                }
            };
            reactor.spawn(sending).detach();
        }
        // When the first have timed out.
        reactor.sleep(SOON).await;
        for _ in 0..10 {
            let began = reactor.now();
            client.produce(works, RECORD_SIZE).await;
            let waited = reactor.now().since(began);
            assert!(waited < Duration::from_secs(5), "it waited {waited:?}");
            reactor.sleep(Duration::from_secs(1)).await;
        }
    });
}

/// Creates a kill-safe topic while the disk hangs, and makes it power-safe. When the disk resumes,
/// writes a record to the first partition on it that accepts one, and returns that partition.
async fn write_to_first_opened(reactor: &Reactor, world: &Simulation) -> i32 {
    hang_second(world);
    let began = reactor.now();
    let mut creating = Frames::connect(reactor).await;
    let request = create_request("stages", MANY_PARTITIONS);
    creating.send(CREATE_VERSION, &request).await;
    let admin = admin(reactor).await;
    while !topic_names(&admin).await.contains(&"stages".to_owned()) {
        reactor.sleep(Duration::from_secs(1)).await;
    }
    alter_to_class_p(&admin).await;
    let mut client = Client::connect_again(reactor, 1).await;
    let mut waiting = 0;
    while client.try_produce(waiting, 100).await == ErrorCode::None {
        waiting += 1;
    }
    world.set_disk_slowness(MachineId::FIRST, DISK_SLOWNESS);
    reactor.sleep(HANGS_FOR - reactor.now().since(began)).await;
    while client.try_produce(waiting, 100).await != ErrorCode::None {
        reactor.sleep(Duration::from_micros(100)).await;
    }
    waiting
}

#[test]
fn a_topic_that_waits_for_it_is_served_by_what_it_was_altered_to_meanwhile() {
    for seed in 0..8 {
        let sim = Rc::new(world(seed, &["/second"]));
        let settings = [
            TWO,
            "log.flush.before.ack=false",
            "connections.max.idle.ms=7200000",
        ];
        let stop = start_broker(&sim, 1, &settings);
        let world = Rc::clone(&sim);
        let partition = sim.run(MachineId::FIRST, |reactor| async move {
            write_to_first_opened(&reactor, &world).await
        });
        drop(stop);
        sim.power_cut(MachineId::FIRST);
        sim.set_disk_slowness(MachineId::FIRST, 1);
        let stop = start_broker(&sim, 1, &settings);
        let found = sim.run(MachineId::FIRST, |reactor| async move {
            let mut client = Client::connect_again(&reactor, 1).await;
            client.try_fetch(partition).await
        });
        assert_eq!(found, (ErrorCode::None, true), "seed {seed}: {partition}");
        drop(stop);
    }
}

async fn alter_to_class_p(admin: &Admin) {
    let value = ConfigEdit::Set("true".to_owned());
    let edit = ("flush.before.ack".to_owned(), value);
    let target = ConfigTarget::Topic("stages".to_owned());
    admin.alter_configs(&target, &[edit], false).await.unwrap();
}

/// Writes a kill-safe record, and requests power-safe mode twice. The first request is abandoned,
/// and the second finds nothing to change. Returns the record's partition.
async fn harden_twice(reactor: &Reactor, world: &Simulation) -> i32 {
    let mut client = Client::connect(reactor, 1).await;
    let partition = partitions_in(world, "/second")[0];
    client.produce(partition, 100).await;
    hang_second(world);
    let first = admin(reactor).await;
    let altering = async move { alter_to_class_p(&first).await };
    assert_eq!(reactor.timeout(SOON, altering).await, None);
    alter_to_class_p(&admin(reactor).await).await;
    partition
}

#[test]
fn a_change_to_class_p_that_is_repeated_is_answered_when_it_is_true() {
    for seed in 0..8 {
        let sim = Rc::new(world(seed, &["/second"]));
        let settings = [
            TWO,
            "log.flush.before.ack=false",
            "connections.max.idle.ms=7200000",
        ];
        let stop = start_broker(&sim, 1, &settings);
        let world = Rc::clone(&sim);
        let partition = sim.run(MachineId::FIRST, |reactor| async move {
            harden_twice(&reactor, &world).await
        });
        drop(stop);
        sim.power_cut(MachineId::FIRST);
        let stop = start_broker(&sim, 1, &settings);
        let found = sim.run(MachineId::FIRST, |reactor| async move {
            let mut client = Client::connect_again(&reactor, 1).await;
            client.try_fetch(partition).await
        });
        assert_eq!(found, (ErrorCode::None, true), "seed {seed}");
        drop(stop);
    }
}

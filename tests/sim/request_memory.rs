//! A shard's memory for requests when it is short: who waits for it, who gives way, and who is
//! spared. Virtual time.

use std::cell::Cell;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::produce_request::PartitionProduceData;
use kafka_protocol::messages::{
    ApiVersionsRequest, DescribeConfigsRequest, FetchRequest, FindCoordinatorRequest,
    MetadataRequest,
};
use kafka_protocol::protocol::StrBytes;
use ringlog_io::Reactor;
use ringlog_io::sim::{MachineId, SimOptions, Simulation};
use ringlog_protocol::FRAME_PREFIX_SIZE;
use ringlog_protocol::types::ErrorCode;

use crate::frames::{Frames, scrape, start_broker};
use crate::stages::{Client, FETCH_VERSION, PRODUCE_VERSION};

const MIB: usize = 1 << 20;

/// 26 MiB for large requests.
const LARGE_REQUESTS: [&str; 3] = [
    "socket.request.max.bytes=16777216",
    "shard.request.memory.bytes=33554432",
    "connections.max.idle.ms=-1",
];

/// The reaper looks every second.
const LOOKS: Duration = Duration::from_secs(3);

/// A request may take all there is.
const ONE_REQUEST: [&str; 3] = [
    "socket.request.max.bytes=1048576",
    "shard.request.memory.bytes=1048576",
    "connections.max.idle.ms=-1",
];

const FIND_VERSION: i16 = 4;
const DESCRIBE_VERSION: i16 = 4;
const METADATA_VERSION: i16 = 12;

fn new_world() -> Simulation {
    Simulation::new(SimOptions::with_seed(12))
}

fn seconds(count: u64) -> Duration {
    Duration::from_secs(count)
}

/// The same request in a frame of `size` bytes: what is behind a body is ignored.
fn padded(frame: &Bytes, size: usize) -> Bytes {
    let mut padded = BytesMut::from(&frame[..]);
    padded.resize(FRAME_PREFIX_SIZE + size, 0);
    padded[..FRAME_PREFIX_SIZE].copy_from_slice(&(size as u32).to_be_bytes());
    padded.freeze()
}

/// Sends a request of `size` bytes at `rate` bytes a second; whether it is answered.
async fn upload(reactor: Reactor, size: usize, rate: usize) -> bool {
    let mut frames = Frames::connect(&reactor).await;
    let request = frames.frame(0, &ApiVersionsRequest::default());
    let mut rest = padded(&request, size);
    while !rest.is_empty() {
        let part = rest.split_to(rest.len().min(rate / 4));
        if frames.writer.send(&[part]).await.is_err() {
            return false;
        }
        reactor.sleep(Duration::from_millis(250)).await;
    }
    frames.receive_frame().await.is_some()
}

/// 320 KB that take 11 MB until they are answered, of 13, and 1.2 MB until the answer is read.
fn many_keys() -> FindCoordinatorRequest {
    let key = StrBytes::from_static_str("a group");
    FindCoordinatorRequest::default().with_coordinator_keys(vec![key; 40_000])
}

/// Asks for [`many_keys`] one after the other and reads nothing: there is no room for another one.
async fn fill_memory(reactor: &Reactor) -> Vec<Frames> {
    let mut stuck = Vec::new();
    for _ in 0..3 {
        let mut one = Frames::connect(reactor).await;
        one.send(FIND_VERSION, &many_keys()).await;
        stuck.push(one);
        reactor.sleep(Duration::from_millis(300)).await;
    }
    stuck
}

/// Reads an answer, `size` bytes and then a pause; whether all of it comes.
async fn read_slowly(reactor: &Reactor, frames: &mut Frames, size: usize, pause: Duration) -> bool {
    let mut received = BytesMut::new();
    loop {
        if let Some(prefix) = received.first_chunk::<FRAME_PREFIX_SIZE>()
            && received.len() - FRAME_PREFIX_SIZE >= u32::from_be_bytes(*prefix) as usize
        {
            return true;
        }
        let read = frames.reader.read(&mut received, size).await;
        if !read.is_ok_and(|size| size > 0) {
            return false;
        }
        reactor.sleep(pause).await;
    }
}

#[test]
fn answers_that_are_not_read_hold_memory_and_do_not_keep_it() {
    let sim = new_world();
    start_broker(&sim, 1, &["connections.max.idle.ms=-1"]);
    sim.run(MachineId::FIRST, |reactor| async move {
        let mut stuck = fill_memory(&reactor).await;
        let asked = reactor.now();
        let mut other = Frames::connect(&reactor).await;
        let response = other.call(FIND_VERSION, &many_keys()).await;
        assert_eq!(response.coordinators.len(), 40_000);
        let waited = reactor.now().since(asked);
        assert!(waited > seconds(10), "all answers were in memory");
        assert!(waited < seconds(40), "it waited {waited:?}");
        assert_eq!(stuck[0].receive_frame().await, None, "it was kept");
    });
}

#[test]
fn a_response_that_is_not_read_holds_no_more_than_its_size() {
    let sim = new_world();
    start_broker(&sim, 1, &["connections.max.idle.ms=-1"]);
    sim.run(MachineId::FIRST, |reactor| async move {
        let mut stuck = Frames::connect(&reactor).await;
        stuck.send(FIND_VERSION, &many_keys()).await;
        reactor.sleep(seconds(1)).await;
        let mut other = Frames::connect(&reactor).await;
        let request = many_keys();
        let response = other.call(FIND_VERSION, &request);
        let response = reactor.timeout(seconds(1), response).await;
        assert!(response.is_some(), "it waits for memory that nobody uses");
    });
}

#[test]
fn who_reads_a_response_bit_by_bit_does_not_keep_its_memory() {
    let sim = new_world();
    start_broker(&sim, 1, &["connections.max.idle.ms=-1"]);
    sim.run(MachineId::FIRST, |reactor| async move {
        for mut stuck in fill_memory(&reactor).await {
            let reactor_too = reactor.clone();
            let reading =
                async move { read_slowly(&reactor_too, &mut stuck, 64 << 10, seconds(20)).await };
            reactor.spawn(reading).detach();
        }
        let mut other = Frames::connect(&reactor).await;
        let request = many_keys();
        let response = other.call(FIND_VERSION, &request);
        let response = reactor.timeout(seconds(60), response).await;
        assert!(response.is_some(), "it waits as long as the others like");
    });
}

#[test]
fn who_reads_slowly_but_steadily_gets_its_response_while_others_wait() {
    let sim = new_world();
    start_broker(&sim, 1, &["connections.max.idle.ms=-1"]);
    sim.run(MachineId::FIRST, |reactor| async move {
        let mut slow = Frames::connect(&reactor).await;
        slow.send(FIND_VERSION, &many_keys()).await;
        // Another one waits until these are closed, and then the next.
        let _stuck = fill_memory(&reactor).await;
        let _waiting = fill_memory(&reactor).await;
        let began = reactor.now();
        let half_a_second = Duration::from_millis(500);
        let is_whole = read_slowly(&reactor, &mut slow, 16_000, half_a_second).await;
        assert!(is_whole, "it was closed");
        assert!(reactor.now().since(began) > seconds(35), "it was fast");
    });
}

#[test]
fn two_who_read_slowly_do_not_hold_up_who_polls_many_partitions() {
    const PARTITION_COUNT: i32 = 500;
    let sim = new_world();
    start_broker(&sim, 1, &["connections.max.idle.ms=-1"]);
    sim.run(MachineId::FIRST, |reactor| async move {
        let mut client = Client::connect(&reactor, 1).await;
        let mut full = client.fetch_request(0, Duration::ZERO);
        full.session_epoch = 0;
        name_many(&mut full, PARTITION_COUNT);
        let opened = client.frames.call(FETCH_VERSION, &full).await;
        assert!(opened.session_id > 0, "no session");
        for _ in 0..2 {
            let reactor_too = reactor.clone();
            let asking = async move {
                loop {
                    let mut frames = Frames::connect(&reactor_too).await;
                    frames.send(FIND_VERSION, &many_keys()).await;
                    frames.send(FIND_VERSION, &many_keys()).await;
                    while read_slowly(&reactor_too, &mut frames, 64 << 10, seconds(20)).await {}
                }
            };
            reactor.spawn(asking).detach();
        }
        for epoch in 1..=300 {
            reactor.sleep(seconds(1)).await;
            let next = FetchRequest::default()
                .with_session_id(opened.session_id)
                .with_session_epoch(epoch);
            let response = client.frames.call(FETCH_VERSION, &next);
            let response = reactor.timeout(seconds(5), response).await;
            let error = response.expect("it waits for the others").error_code;
            assert_eq!(error, 0, "no room after {epoch} s");
        }
    });
}

#[test]
fn who_asks_for_little_does_not_wait_behind_who_asks_for_much() {
    let sim = new_world();
    start_broker(&sim, 1, &LARGE_REQUESTS);
    sim.run(MachineId::FIRST, |reactor| async move {
        let mut client = Client::connect(&reactor, 1).await;
        // The first has the memory for eight seconds, the second waits for it.
        let first = reactor.spawn(upload(reactor.clone(), 16 * MIB, 2 * MIB));
        reactor.sleep(Duration::from_millis(100)).await;
        let second = reactor.spawn(upload(reactor.clone(), 16 * MIB, 16 * MIB));
        reactor.sleep(Duration::from_millis(100)).await;
        for _ in 0..100 {
            let began = reactor.now();
            client.produce(client.near, 100_000).await;
            let waited = reactor.now().since(began);
            assert!(waited < seconds(1), "it waited {waited:?} for memory");
            reactor.sleep(Duration::from_millis(100)).await;
        }
        assert!(first.await && second.await);
    });
}

#[test]
fn many_small_requests_whose_answers_are_not_read_give_way_too() {
    let sim = new_world();
    let settings = [
        "node.id=1",
        "socket.request.max.bytes=1048576",
        "shard.request.memory.bytes=1048576",
        "connections.max.idle.ms=-1",
    ];
    start_broker(&sim, 1, &settings);
    sim.run(MachineId::FIRST, |reactor| async move {
        // Each takes some 40 KB, and has an answer of half a megabyte.
        let resource = DescribeConfigsResource::default()
            .with_resource_type(4)
            .with_resource_name(StrBytes::from_static_str("1"))
            .with_configuration_keys(None);
        let request = DescribeConfigsRequest::default().with_resources(vec![resource; 120]);
        let mut stuck = Vec::new();
        for _ in 0..30 {
            let mut one = Frames::connect(&reactor).await;
            one.send(DESCRIBE_VERSION, &request).await;
            stuck.push(one);
        }
        reactor.sleep(seconds(1)).await;
        let mut client = Frames::connect(&reactor).await;
        let topics = (0..40).map(|number| {
            let name = StrBytes::from_string(format!("topic-{number}"));
            MetadataRequestTopic::default().with_name(Some(name.into()))
        });
        let request = MetadataRequest::default()
            .with_topics(Some(topics.collect()))
            .with_allow_auto_topic_creation(false);
        let response = client.call(METADATA_VERSION, &request);
        let response = reactor.timeout(seconds(40), response).await;
        assert_eq!(response.expect("it waits for the others").topics.len(), 40);
    });
}

#[test]
fn who_goes_while_it_waits_for_memory_leaves_no_connection() {
    let sim = new_world();
    start_broker(&sim, 1, &["connections.max.idle.ms=-1"]);
    sim.run(MachineId::FIRST, |reactor| async move {
        let _stuck = fill_memory(&reactor).await;
        let open = async || {
            let page = scrape(&reactor).await;
            page.sum("ringlog_connections", &[])
        };
        let before = open().await;
        for _ in 0..10 {
            let mut frames = Frames::connect(&reactor).await;
            frames.send(FIND_VERSION, &many_keys()).await;
            // Another one behind it.
            frames.send(0, &ApiVersionsRequest::default()).await;
            reactor.sleep(Duration::from_millis(100)).await;
        }
        reactor.sleep(seconds(1)).await;
        assert_eq!(open().await, before);
    });
}

#[test]
fn what_was_sent_to_be_stored_is_stored_when_there_is_memory() {
    let sim = new_world();
    start_broker(&sim, 1, &["connections.max.idle.ms=-1"]);
    sim.run(MachineId::FIRST, |reactor| async move {
        let mut client = Client::connect(&reactor, 1).await;
        let _stuck = fill_memory(&reactor).await;
        let mut gone = Client::connect_again(&reactor, 1).await;
        let mut request = gone.produce_request(gone.near, 1000);
        request.acks = 0;
        // They do not exist, and take memory.
        let partitions = &mut request.topic_data[0].partition_data;
        partitions.extend((100..40_000).map(|index| {
            PartitionProduceData::default()
                .with_index(index)
                .with_records(None)
        }));
        gone.frames.send(PRODUCE_VERSION, &request).await;
        drop(gone);
        let (near, mut is_stored) = (client.near, false);
        for _ in 0..60 {
            reactor.sleep(seconds(1)).await;
            is_stored |= client.try_fetch(near).await == (ErrorCode::None, true);
        }
        assert!(is_stored, "it went with its client");
    });
}

#[test]
fn who_waits_for_other_memory_than_an_upload_has_does_not_close_it() {
    let sim = new_world();
    start_broker(&sim, 1, &[]);
    sim.run(MachineId::FIRST, |reactor| async move {
        // The last one waits for what its answer takes, not for room for a frame.
        let _stuck = fill_memory(&reactor).await;
        let mut waiting = Frames::connect(&reactor).await;
        waiting.send(FIND_VERSION, &many_keys()).await;
        let mut paused = Frames::connect(&reactor).await;
        let request = paused.frame(0, &ApiVersionsRequest::default());
        let mut rest = padded(&request, 100_000);
        let begun = rest.split_to(50_000);
        paused.writer.send(&[begun]).await.unwrap();
        reactor.sleep(seconds(10)).await;
        // It may be closed already.
        let _ = paused.writer.send(&[rest]).await;
        assert!(paused.receive_frame().await.is_some(), "it was closed");
    });
}

#[test]
fn who_waits_for_other_memory_than_a_response_has_does_not_close_its_connection() {
    let sim = new_world();
    start_broker(&sim, 1, &LARGE_REQUESTS);
    sim.run(MachineId::FIRST, |reactor| async move {
        let mut paused = Frames::connect(&reactor).await;
        paused.send(FIND_VERSION, &many_keys()).await;
        // One after the other has room for its frame, each for half a minute.
        let uploads: Vec<_> = (0..3)
            .map(|_| reactor.spawn(upload(reactor.clone(), 16 * MIB, MIB / 2)))
            .collect();
        reactor.sleep(seconds(50)).await;
        let is_whole = read_slowly(&reactor, &mut paused, MIB, Duration::ZERO).await;
        assert!(is_whole, "it was closed");
        for upload in uploads {
            assert!(upload.await, "an upload was closed");
        }
    });
}

#[test]
fn a_session_that_has_no_room_is_asked_for_anew() {
    // Of 14 MB each takes 8 and more.
    const PARTITION_COUNT: i32 = 25_000;
    let sim = new_world();
    start_broker(&sim, 1, &[]);
    sim.run(MachineId::FIRST, |reactor| async move {
        let mut client = Client::connect(&reactor, 1).await;
        let mut other = Client::connect_again(&reactor, 1).await;
        let mut full = client.fetch_request(0, Duration::ZERO);
        full.session_epoch = 0;
        name_many(&mut full, PARTITION_COUNT);
        let opened = client.frames.call(FETCH_VERSION, &full).await;
        assert!(opened.session_id > 0, "no session");
        let next = |epoch| {
            FetchRequest::default()
                .with_max_wait_ms(600_000)
                .with_min_bytes(1)
                .with_session_id(opened.session_id)
                .with_session_epoch(epoch)
        };
        client.frames.send(FETCH_VERSION, &next(1)).await;
        reactor.sleep(Duration::from_millis(100)).await;
        let next = next(2);
        let second = other.frames.call(FETCH_VERSION, &next);
        let second = reactor.timeout(seconds(10), second).await;
        let second = second.expect("two such polls wait").error_code;
        assert_eq!(second, ErrorCode::FetchSessionIdNotFound.code());
        let again = other.frames.call(FETCH_VERSION, &full).await;
        assert_eq!(again.error_code, 0);
        assert!(again.session_id > 0, "no session");
    });
}

/// Adds partitions that the topic does not have: they do not end the wait for the others.
fn name_many(request: &mut FetchRequest, count: i32) {
    let partitions = &mut request.topics[0].partitions;
    let known = partitions[0].clone();
    let unknown = (100..count).map(|number| known.clone().with_partition(number));
    partitions.extend(unknown);
}

#[test]
fn a_long_poll_gives_way_once() {
    let sim = new_world();
    start_broker(&sim, 1, &LARGE_REQUESTS);
    sim.run(MachineId::FIRST, |reactor| async move {
        let mut client = Client::connect(&reactor, 1).await;
        // The first has the memory for eight seconds, the second waits for it.
        let first = reactor.spawn(upload(reactor.clone(), 16 * MIB, 2 * MIB));
        reactor.sleep(Duration::from_millis(100)).await;
        let second = reactor.spawn(upload(reactor.clone(), 16 * MIB, 16 * MIB));
        let mut request = client.fetch_request(0, seconds(600));
        name_many(&mut request, 1100);
        let count = Cell::new(0);
        let polls = async {
            while count.get() < 100 {
                client.frames.call(FETCH_VERSION, &request).await;
                count.set(count.get() + 1);
            }
        };
        // The next one has memory that only small requests may take.
        reactor.timeout(seconds(7), polls).await;
        assert_eq!(count.get(), 1);
        assert!(first.await && second.await);
    });
}

#[test]
fn many_small_long_polls_give_way_too() {
    const SMALL_SIZE: usize = 64_000;
    let sim = new_world();
    let settings = [
        "socket.request.max.bytes=1048576",
        "shard.request.memory.bytes=1048576",
    ];
    start_broker(&sim, 1, &settings);
    sim.run(MachineId::FIRST, |reactor| async move {
        let mut client = Client::connect(&reactor, 1).await;
        let mut polling = Vec::new();
        for _ in 0..MIB / SMALL_SIZE {
            let mut one = Client::connect_again(&reactor, 1).await;
            let poll = one.fetch_request(0, seconds(600));
            let poll = one.frames.frame(FETCH_VERSION, &poll);
            let poll = padded(&poll, SMALL_SIZE);
            one.frames.writer.send(&[poll]).await.unwrap();
            polling.push(one);
        }
        reactor.sleep(Duration::from_millis(100)).await;
        let began = reactor.now();
        client.produce(client.near + 1, 100_000).await;
        let waited = reactor.now().since(began);
        assert!(waited < LOOKS, "it waited {waited:?} for memory");
    });
}

#[test]
fn who_sends_slowly_but_steadily_is_not_closed_for_who_waits() {
    let sim = new_world();
    start_broker(&sim, 1, &LARGE_REQUESTS);
    sim.run(MachineId::FIRST, |reactor| async move {
        // There is room for two.
        let uploads: Vec<_> = (0..3)
            .map(|_| reactor.spawn(upload(reactor.clone(), 10 * MIB, MIB / 2)))
            .collect();
        for (index, upload) in uploads.into_iter().enumerate() {
            assert!(upload.await, "upload {index} was closed");
        }
    });
}

#[test]
fn who_pauses_is_not_closed_for_who_cannot_use_its_memory() {
    let sim = new_world();
    start_broker(&sim, 1, &LARGE_REQUESTS);
    sim.run(MachineId::FIRST, |reactor| async move {
        // The first has the memory for eight seconds, the second waits for it.
        let first = reactor.spawn(upload(reactor.clone(), 16 * MIB, 2 * MIB));
        reactor.sleep(Duration::from_millis(100)).await;
        let second = reactor.spawn(upload(reactor.clone(), 16 * MIB, 16 * MIB));
        reactor.sleep(Duration::from_millis(100)).await;
        assert!(pauses(&reactor, 100_000, 100).await, "it was closed");
        assert!(first.await && second.await);
    });
}

#[test]
fn what_came_with_the_size_of_a_request_counts() {
    let sim = new_world();
    start_broker(&sim, 1, &ONE_REQUEST);
    sim.run(MachineId::FIRST, |reactor| async move {
        // Of several some come in one piece.
        let paused: Vec<_> = (0..4)
            .map(|_| {
                let reactor_too = reactor.clone();
                reactor.spawn(async move { pauses(&reactor_too, 2000, 1000).await })
            })
            .collect();
        reactor.sleep(Duration::from_millis(100)).await;
        let waits = upload(reactor.clone(), MIB, 4 * MIB).await;
        for paused in paused {
            assert!(paused.await, "it was closed, and half of it was there");
        }
        assert!(waits);
    });
}

/// Sends so much of a request of `size` bytes, and the rest five seconds later; whether it is
/// answered.
async fn pauses(reactor: &Reactor, size: usize, at_first: usize) -> bool {
    let mut frames = Frames::connect(reactor).await;
    let request = frames.frame(0, &ApiVersionsRequest::default());
    let mut rest = padded(&request, size);
    let begun = rest.split_to(at_first);
    frames.writer.send(&[begun]).await.unwrap();
    reactor.sleep(seconds(5)).await;
    // It may be closed already.
    let _ = frames.writer.send(&[rest]).await;
    frames.receive_frame().await.is_some()
}

#[test]
fn one_small_long_poll_gives_way_to_who_needs_all() {
    let sim = new_world();
    start_broker(&sim, 1, &ONE_REQUEST);
    sim.run(MachineId::FIRST, |reactor| async move {
        let mut client = Client::connect(&reactor, 1).await;
        let poll = client.fetch_request(0, seconds(600));
        client.frames.send(FETCH_VERSION, &poll).await;
        reactor.sleep(Duration::from_millis(100)).await;
        let uploaded = upload(reactor.clone(), MIB, 4 * MIB);
        let uploaded = reactor.timeout(seconds(10), uploaded).await;
        assert_eq!(uploaded, Some(true), "it waits for 100 bytes");
    });
}

#[test]
fn a_small_long_poll_goes_on_while_its_memory_would_help_nobody() {
    let sim = new_world();
    start_broker(&sim, 1, &LARGE_REQUESTS);
    sim.run(MachineId::FIRST, |reactor| async move {
        let mut client = Client::connect(&reactor, 1).await;
        let poll = client.fetch_request(0, seconds(600));
        client.frames.send(FETCH_VERSION, &poll).await;
        reactor.sleep(Duration::from_millis(100)).await;
        // The first has the memory for eight seconds, the second waits for it.
        let first = reactor.spawn(upload(reactor.clone(), 16 * MIB, 2 * MIB));
        reactor.sleep(Duration::from_millis(100)).await;
        let second = reactor.spawn(upload(reactor.clone(), 16 * MIB, 16 * MIB));
        assert!(first.await && second.await);
        let response = client.frames.receive_frame();
        let response = reactor.timeout(seconds(1), response).await;
        assert_eq!(response, None, "it was ended");
    });
}

#[test]
fn who_goes_while_it_waits_for_room_for_its_request_leaves_no_connection() {
    let sim = new_world();
    start_broker(&sim, 1, &ONE_REQUEST);
    sim.run(MachineId::FIRST, |reactor| async move {
        // It has all memory for sixteen seconds.
        let first = reactor.spawn(upload(reactor.clone(), MIB, MIB / 16));
        reactor.sleep(Duration::from_millis(100)).await;
        let open = async || {
            let page = scrape(&reactor).await;
            page.sum("ringlog_connections", &[])
        };
        let before = open().await;
        for begun in [50, 100, 10_000, 50_000] {
            let mut half = Frames::connect(&reactor).await;
            let request = half.frame(0, &ApiVersionsRequest::default());
            let request = padded(&request, 60_000).split_to(begun);
            half.writer.send(&[request]).await.unwrap();
            let mut whole = Frames::connect(&reactor).await;
            whole.send(0, &ApiVersionsRequest::default()).await;
            reactor.sleep(Duration::from_millis(100)).await;
        }
        reactor.sleep(seconds(1)).await;
        assert_eq!(open().await, before);
        assert!(first.await);
    });
}

#[test]
fn what_was_sent_to_be_stored_is_stored_when_there_is_room_for_it() {
    let sim = new_world();
    start_broker(&sim, 1, &ONE_REQUEST);
    sim.run(MachineId::FIRST, |reactor| async move {
        let mut client = Client::connect(&reactor, 1).await;
        let mut gone = Client::connect_again(&reactor, 1).await;
        // It has all memory for eight seconds.
        let first = reactor.spawn(upload(reactor.clone(), MIB, MIB / 8));
        reactor.sleep(Duration::from_millis(100)).await;
        let mut request = gone.produce_request(gone.near, 1000);
        request.acks = 0;
        gone.frames.send(PRODUCE_VERSION, &request).await;
        drop(gone);
        assert!(first.await);
        reactor.sleep(seconds(1)).await;
        let stored = client.try_fetch(client.near).await;
        assert_eq!(stored, (ErrorCode::None, true), "it went with its client");
    });
}

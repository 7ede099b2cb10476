//! Each injected fault is named as the cause of the slowest request, by the profiling routes.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use kafka_protocol::messages::create_topics_request::CreatableReplicaAssignment;
use kafka_protocol::messages::{ApiVersionsRequest, BrokerId};
use ringlog_broker::profile::{Cause, Followers, Profile, SlowRequest, SlowRequests, Waits};
use ringlog_broker::server::{BrokerPlan, run_shard};
use ringlog_broker::shard::Shard;
use ringlog_config::BrokerConfig;
use ringlog_io::sim::DiskLimits;
use ringlog_io::sim::{DiskFault, MachineId, SimOptions, Simulation};
use ringlog_io::{Reactor, StopSignal};
use ringlog_protocol::from_uuid;

use crate::frames::{Frames, PAGES, start_broker, try_start_broker};
use crate::stages::{CREATE_VERSION, Client, FETCH_VERSION, create_request};

const FIRST: MachineId = MachineId::FIRST;
const INJECTED: Duration = Duration::from_millis(200);

/// Returns the status and the body.
fn get_from(sim: &Simulation, from: MachineId, to: IpAddr, path: &str) -> (u16, String) {
    let request = Bytes::from(format!("GET {path} HTTP/1.1\r\n\r\n"));
    sim.run(from, move |reactor| async move {
        let stream = reactor.connect(SocketAddr::new(to, PAGES.1), INJECTED);
        let (mut reader, mut writer, _closer) = stream.await.unwrap().split().unwrap();
        writer.send(&[request]).await.unwrap();
        let mut response = BytesMut::new();
        while reader.read(&mut response, 64 << 10).await.unwrap() > 0 {}
        let response = std::str::from_utf8(&response).unwrap();
        let (head, body) = response.split_once("\r\n\r\n").unwrap();
        (head[9..12].parse().unwrap(), body.to_owned())
    })
}

fn get(sim: &Simulation, path: &str) -> (u16, String) {
    get_from(sim, FIRST, PAGES.0.into(), path)
}

/// Returns the route that ends the window.
fn begin(sim: &Simulation, seconds: u64) -> String {
    let (status, body) = get(sim, &format!("/profile/start?seconds={seconds}"));
    assert_eq!(status, 200, "{body}");
    let begun: serde_json::Value = serde_json::from_str(&body).unwrap();
    format!("/profile/stop?id={}", begun["id"])
}

fn end(sim: &Simulation, route: &str) -> Profile {
    serde_json::from_str(&get(sim, route).1).unwrap()
}

/// Returns the slowest request of an API, which must have taken most of the injected time.
fn slowest(sim: &Simulation, api: &str) -> SlowRequest {
    let recent: SlowRequests = serde_json::from_str(&get(sim, "/slow-requests").1).unwrap();
    let request = recent.requests.into_iter().find(|it| it.api == api);
    let request = request.expect("it is among the slowest");
    assert!(request.delay_us >= 150_000, "{request:?}");
    request
}

/// Connects a client to the topic, which a first client has created and written to.
fn act(sim: &Simulation, act: impl AsyncFnOnce(Reactor, Client) + 'static) {
    sim.run(FIRST, move |reactor| async move {
        let client = Client::connect_again(&reactor, 2).await;
        act(reactor, client).await;
    });
}

fn warm_up(sim: &Simulation) {
    sim.run(FIRST, |reactor| async move {
        let mut client = Client::connect(&reactor, 2).await;
        for partition in 0..8 {
            client.produce(partition, 4000).await;
        }
    });
    sim.run_for(Duration::from_secs(1));
}

fn two_shards(seed: u64, settings: &[&str]) -> Simulation {
    let sim = Simulation::new(SimOptions::with_seed(seed));
    start_broker(&sim, 2, settings);
    warm_up(&sim);
    sim
}

#[test]
fn a_slow_flush_is_named_with_the_owners_flushes() {
    for seed in 0..3 {
        let sim = two_shards(seed, &[]);
        sim.delay_disk(FIRST, DiskFault::Flush, INJECTED);
        act(&sim, async |_, mut client| {
            let far = (0..8).find(|it| client.owner(*it, 2).index() == 1);
            client.send_produce(far.unwrap(), 4000).await;
            client.frames.send(0, &ApiVersionsRequest::default()).await;
            client.produced().await;
            client.frames.receive_frame().await.unwrap();
        });
        let request = slowest(&sim, "Produce");
        assert_eq!(request.cause, Cause::SlowFlush, "{request:?}");
        assert!(request.explanation.contains("for the disk to flush"));
        let owner = request.owner_activity.expect("another shard owns it");
        assert_eq!((request.shard, owner.shard, owner.flushes), (0, 1, 1));
        assert!(owner.flush_us >= 200_000, "{owner:?}");
        let queued = slowest(&sim, "ApiVersions");
        assert_eq!(queued.cause, Cause::SlowFlush, "{queued:?}");
        assert!(queued.explanation.contains("behind an earlier one"));
    }
}

#[test]
fn a_slow_flush_names_the_log_directory_of_its_partition() {
    let sim = two_shards(1, &["log.dirs=/a,/b"]);
    sim.delay_disk(FIRST, DiskFault::Flush, INJECTED);
    for partition in 0..2 {
        let window = begin(&sim, 10);
        act(&sim, async move |_, mut client| {
            client.produce(partition, 4000).await
        });
        let request = end(&sim, &window).api("Produce").unwrap().slowest[0].clone();
        let (disk, topic) = (request.disk.unwrap(), request.topic.unwrap());
        let path = std::path::PathBuf::from(format!("{}/{topic}-{partition}", disk.log_dir));
        sim.run(FIRST, move |reactor| async move {
            reactor.disk().list_dir(&path).await.unwrap();
        });
    }
}

#[test]
fn a_slow_write_is_named() {
    let sim = two_shards(1, &["shard.journal.cached.enable=false"]);
    sim.delay_disk(FIRST, DiskFault::Write, INJECTED);
    act(&sim, async |_, mut client| client.produce(0, 4000).await);
    assert_eq!(slowest(&sim, "Produce").cause, Cause::SlowWrite);
}

#[test]
fn a_slow_read_is_named_on_each_fetch_path() {
    for path in ["fetch.path=direct", "fetch.path=sendfile"] {
        let sim = two_shards(
            1,
            &["shard.tail.cache.bytes=0", "shard.journal.bytes=0", path],
        );
        sim.delay_disk(FIRST, DiskFault::Read, INJECTED);
        act(&sim, async |_, mut client| {
            assert!(client.try_fetch(0).await.1)
        });
        let request = slowest(&sim, "Fetch");
        assert_eq!(request.cause, Cause::SlowRead, "{path}: {request:?}");
    }
}

#[test]
fn a_client_that_reads_late_is_named() {
    let sim = two_shards(1, &[]);
    act(&sim, async |reactor, mut client| {
        client.produce(client.near, 900_000).await;
        let request = client.fetch_request(1, Duration::ZERO);
        client.frames.send(FETCH_VERSION, &request).await;
        reactor.sleep(INJECTED).await;
        client.frames.receive_frame().await.unwrap();
    });
    assert_eq!(slowest(&sim, "Fetch").cause, Cause::SlowClient);
}

/// The simulator reports a paused process as descheduled.
#[test]
fn a_cpu_hog_is_named_although_the_time_falls_into_the_flush_stage() {
    for seed in 0..3 {
        let sim = Simulation::new(SimOptions::with_seed(seed));
        let broker = try_start_broker(&sim, 2).process;
        warm_up(&sim);
        sim.delay_disk(FIRST, DiskFault::Flush, Duration::from_millis(20));
        let client = sim.start(FIRST, 1, |reactor| async move {
            let mut client = Client::connect_again(&reactor, 2).await;
            client.produce(0, 4000).await;
        });
        sim.run_for(Duration::from_millis(10));
        sim.pause(broker);
        sim.run_for(INJECTED);
        sim.resume(broker);
        sim.run_until(|sim| !sim.is_running(client));
        let request = slowest(&sim, "Produce");
        assert_eq!(request.cause, Cause::CpuHog, "{request:?}");
        assert!(request.explanation.contains("held its CPU for 200.0 ms"));
        let longest = request.stages.iter().max_by_key(|it| it.us).unwrap();
        assert_eq!(longest.stage, "flush");
    }
}

/// Starts nodes 1 to 4 and returns their machines. The voters are 1 and 4, because `Shard::format`
/// makes a lone voter a single node, and the tests slow down the disks of 2 and 3.
fn start_cluster(sim: &Simulation) -> [MachineId; 4] {
    let machines = [
        FIRST,
        sim.add_machine(),
        sim.add_machine(),
        sim.add_machine(),
    ];
    let [first, .., last] = machines.map(|machine| machine.address());
    let started = Arc::new(AtomicUsize::new(0));
    for (id, machine) in (1..).zip(machines) {
        let (roles, controller) = match id {
            1 | 4 => (
                "broker,controller",
                format!(",CONTROLLER://{}:9093", machine.address()),
            ),
            _ => ("broker", String::new()),
        };
        let settings = [
            format!("node.id={id}"),
            format!("process.roles={roles}"),
            format!("listeners=PLAINTEXT://0.0.0.0:9092{controller}"),
            format!(
                "advertised.listeners=PLAINTEXT://{}:9092",
                machine.address()
            ),
            "cluster.id=MkU3OEVBNTcwNTJENDM2Qg".to_owned(),
            format!("controller.quorum.voters=1@{first}:9093,4@{last}:9093"),
            "controller.listener.names=CONTROLLER".to_owned(),
            "metrics.listener=127.0.0.1:9640".to_owned(),
            "log.dirs=/data".to_owned(),
            "log.segment.bytes=1048576".to_owned(),
            "replica.lag.time.max.ms=2000".to_owned(),
        ];
        let config = BrokerConfig::load(None, &settings).unwrap();
        let to_format = config.clone();
        sim.run(machine, |reactor| async move {
            Shard::format(&reactor, &to_format).await.unwrap();
        });
        let started = Arc::clone(&started);
        let report = move |result: Result<_, _>| {
            result.unwrap();
            started.fetch_add(1, Ordering::Relaxed);
        };
        let plan = BrokerPlan::new(config, 2, StopSignal::new(), Arc::new(report));
        sim.start(machine, 2, move |reactor| {
            let running = run_shard(reactor, plan.clone());
            async move { running.await.unwrap() }
        });
    }
    sim.run_until(|_| started.load(Ordering::Relaxed) == machines.len());
    machines
}

#[test]
fn a_slow_follower_is_named_with_its_broker_id_and_its_disk() {
    // The longer delay makes the follower leave the ISR.
    for (slow, delay) in [(2, INJECTED), (3, INJECTED), (2, 100 * INJECTED)] {
        let sim = Simulation::new(SimOptions::with_seed(slow));
        let machines = start_cluster(&sim);
        let topic_id = sim.run(FIRST, |reactor| async move {
            let mut frames = Frames::connect(&reactor).await;
            let replicas = CreatableReplicaAssignment::default();
            let mut request = create_request("replicated", -1);
            request.topics[0].replication_factor = -1;
            request.topics[0].assignments =
                vec![replicas.with_broker_ids([1, 2, 3].map(BrokerId).into())];
            let response = frames.call(CREATE_VERSION, &request).await;
            assert_eq!(response.topics[0].error_code, 0);
            from_uuid(response.topics[0].topic_id)
        });
        sim.run_for(Duration::from_secs(2));
        sim.delay_disk(machines[slow as usize - 1], DiskFault::Flush, delay);
        sim.run(FIRST, move |reactor| async move {
            let mut client = Client::over(Frames::connect(&reactor).await, topic_id, 2);
            client.produce(0, 4000).await;
        });
        let mut request = slowest(&sim, "Produce");
        let named = (request.cause, request.follower);
        assert_eq!(
            named,
            (Cause::SlowFollower, Some(slow as i32)),
            "{request:?}"
        );
        assert!(request.explanation.contains(&format!("broker {slow}")));
        sim.run_for(delay);
        let recent = machines.map(|machine| {
            let (_, body) = get_from(&sim, machine, PAGES.0.into(), "/slow-requests");
            serde_json::from_str::<SlowRequests>(&body).unwrap()
        });
        Followers::of_recent(&recent).explain(&mut request);
        assert!(
            request.explanation.ends_with("to flush records in /data."),
            "{request:?}"
        );
        assert_eq!(request.follower_delay.unwrap().cause, Cause::SlowFlush);
    }
}

#[test]
fn a_window_counts_only_its_own_requests_and_explains_their_tail() {
    let profile = || {
        let sim = two_shards(7, &[]);
        let window = begin(&sim, 10);
        act(&sim, async |_, mut client| {
            for partition in 0..40 {
                client.produce(partition % 8, 100).await;
            }
        });
        sim.delay_disk(FIRST, DiskFault::Flush, INJECTED);
        act(&sim, async |_, mut client| client.produce(0, 100).await);
        sim.run_for(Duration::from_secs(10));
        act(&sim, async |_, mut client| client.produce(0, 100).await);
        end(&sim, &window)
    };
    let (profile, replayed) = (profile(), profile());
    assert_eq!(profile, replayed);
    let produce = profile.api("Produce").unwrap();
    assert_eq!((profile.duration_ms, produce.count), (10_000, 41));
    let delays = produce.slowest.iter().map(|it| it.delay_us);
    assert_eq!(delays.sum::<u64>(), produce.delay_total_us);
    assert_eq!(produce.tail.threshold_us, produce.slowest[0].delay_us);
    assert!(produce.tail.summary.ends_with("by cause: slow flush (1)."));
}

#[test]
fn a_tail_of_20_ms_names_the_reader_that_keeps_the_disk_busy() {
    let sim = two_shards(1, &["shard.tail.cache.bytes=0", "fetch.path=direct"]);
    act(&sim, async |_, mut client| {
        for partition in 1..8 {
            client.produce(partition, 900_000).await;
            client.produce(partition, 900_000).await;
        }
    });
    let limits = DiskLimits {
        latency: Duration::from_millis(1),
        operations_per_second: 3000,
        bytes_per_second: 125_000_000,
        flush_time: Duration::ZERO,
        burst: Duration::ZERO,
    };
    sim.limit_disk(FIRST, std::path::Path::new("/"), limits);
    sim.run_for(Duration::from_secs(15));
    let verdict = |reader_count: i32| {
        let window = begin(&sim, 60);
        for partition in 1..=reader_count {
            sim.start(FIRST, 1, move |reactor| async move {
                let mut client = Client::connect_again(&reactor, 2).await;
                for _ in 0..8 {
                    reactor.sleep(reactor.until_multiple_of(INJECTED)).await;
                    assert!(client.try_fetch(partition).await.1);
                }
            });
        }
        act(&sim, async |reactor, mut client| {
            for _ in 0..400 {
                client.produce(0, 100).await;
                reactor.sleep(Duration::from_millis(3)).await;
            }
        });
        let profile = end(&sim, &window);
        (Waits::of_profiles([&profile]).verdict(), profile)
    };
    assert_eq!(verdict(0).0.alarm, None);
    let (verdict, profile) = verdict(4);
    assert!(!verdict.is_fault);
    let lines = verdict.lines();
    let expected = "Main cause: disk busy with reads of a backlog on node 1, in /data";
    assert!(lines[0].starts_with(expected), "{lines:?}");
    assert!(
        lines[0].ends_with("The limit is its bandwidth."),
        "{lines:?}"
    );
    let slowest = &profile.api("Produce").unwrap().slowest[0];
    let mut reads = slowest.events.iter().filter(|it| it.kind == "read");
    assert!(reads.any(|it| it.bytes > 900_000), "{slowest:?}");
}

#[test]
fn windows_are_limited_and_abandoned_ones_expire() {
    let sim = two_shards(1, &[]);
    for query in [
        "seconds=0",
        "seconds=-1",
        "seconds=NaN",
        "seconds=3601",
        "seconds=x",
        "api=Prodcue",
        "topic=missing",
        "client=%ff",
        "frequency=0",
        "frequency=1001",
        "seconds=301&frequency=9",
    ] {
        assert_eq!(
            get(&sim, &format!("/profile/start?{query}")).0,
            400,
            "{query}"
        );
    }
    let windows = [1; 4].map(|seconds| begin(&sim, seconds));
    assert_eq!(get(&sim, "/profile/start").0, 503);
    assert_eq!(end(&sim, &windows[0]).apis, []);
    assert_eq!(get(&sim, &windows[0]).0, 400);
    sim.run_for(Duration::from_secs(62));
    for _ in 0..4 {
        begin(&sim, 1);
    }
    assert_eq!(get(&sim, &windows[1]).0, 400);
}

#[test]
fn other_hosts_need_permission_and_the_switch_disables_the_routes() {
    for (setting, expected) in [
        ("metrics.profiling.remote.enable=false", [200, 404]),
        ("metrics.profiling.remote.enable=true", [200, 200]),
        ("metrics.profiling.enable=false", [404, 404]),
    ] {
        let sim = two_shards(1, &["metrics.listener=0.0.0.0:9640", setting]);
        let other = sim.add_machine();
        for path in ["/slow-requests", "/profile/start"] {
            let remote = get_from(&sim, other, FIRST.address(), path);
            assert_eq!([get(&sim, path).0, remote.0], expected, "{setting} {path}");
        }
    }
}

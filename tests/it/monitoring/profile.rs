//! `ringlog profile` and profiling windows on a real broker.

use std::net::SocketAddr;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::process::Output;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use nix::sched::{CpuSet, sched_getaffinity, sched_setaffinity};
use nix::sys::signal::Signal;
use nix::sys::stat::{major, minor};
use nix::sys::wait::{WaitPidFlag, waitpid};
use nix::unistd::Pid;
use ringlog_broker::profile::{Cause, Profile, ProfileClient, ProfileError};
use ringlog_broker::server::Broker;
use ringlog_config::BrokerConfig;
use ringlog_io::StopSignal;

use crate::broker::{TestBroker, directory, settings};
use crate::monitoring::metrics::{free_address, get};
use crate::process::BrokerProcess;
use crate::program::ringlog;
use crate::records::batch;
use crate::topics::{ACKS_ALL, create, produce, produce_request, values, works};
use crate::wire::Wire;
use crate::{DEADLINE, eventually};

const FLAME_GRAPH_COUNT: u32 = 3;

fn profile(pages: SocketAddr, arguments: &[&str]) -> Output {
    let mut command = ringlog();
    command.args(["profile", "--url", &format!("http://{pages}")]);
    command.args(arguments).output().unwrap()
}

fn printed(output: Output) -> String {
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

fn failure(output: Output) -> String {
    assert_eq!(output.status.code(), Some(1), "{output:?}");
    String::from_utf8(output.stderr).unwrap()
}

#[test]
fn an_embedded_broker_profiles_a_window() {
    let directory = directory();
    let config = BrokerConfig::load(None, &settings(directory.path(), &[])).unwrap();
    let broker = Broker::start(config, StopSignal::new()).unwrap();
    let mut wire = Wire::connect(broker.info().address);
    works(&mut wire, "before");
    let window = broker.begin_profile(DEADLINE).unwrap();
    works(&mut wire, "during");
    let profile = broker.end_profile(window).unwrap();
    let produce = profile.api("Produce").unwrap();
    assert_eq!((produce.count, produce.tail.count), (1, 1));
    assert_eq!(produce.slowest[0].topic.as_deref(), Some("during"));
    let activity = produce.slowest[0].activity.as_ref().unwrap();
    assert!(activity.cpu_us.is_some_and(|us| us > 0), "{activity:?}");
    let usage = profile.usage.unwrap();
    assert_eq!(usage.shards.len(), profile.polling_us.len());
    let device = std::fs::metadata(directory.path()).unwrap().dev();
    let device = format!("/sys/dev/block/{}:{}", major(device), minor(device));
    assert!(
        !usage.disks.is_empty() || !Path::new(&device).exists(),
        "{usage:?}"
    );
    let again = broker.end_profile(window);
    assert!(matches!(again, Err(ProfileError::Invalid(_))), "{again:?}");
    broker.stop().unwrap();
}

#[test]
fn the_command_explains_the_recent_past_and_reports_failures() {
    let broker = TestBroker::start(&[]);
    let pages = broker.info().metrics_address.unwrap();
    assert!(printed(profile(pages, &[])).contains("no requests"));
    works(&mut broker.connect(), "t");
    let text = printed(profile(pages, &["--limit", "10", "--details"]));
    for expected in ["Produce took", "topic t, 1 partition", "Stages: ", "on CPU"] {
        assert!(text.contains(expected), "{text}");
    }
    let file = broker.directory().join("flame.svg");
    let flame = ["--flame", file.to_str().unwrap()];
    let too_long = profile(pages, &[&flame[..], &["--seconds", "301"]].concat());
    assert!(failure(too_long).contains("at most 300 seconds"));
    assert!(!file.exists());
    drop(broker);
    let stopped = failure(profile(pages, &[]));
    assert!(stopped.contains("metrics.listener"), "{stopped}");
}

#[test]
fn since_leaves_out_earlier_requests_and_a_page_shows_the_rest() {
    let broker = TestBroker::start(&[]);
    let (pages, mut wire) = (broker.info().metrics_address.unwrap(), broker.connect());
    works(&mut wire, "t");
    let file = broker.directory().join("profile.html");
    let page = |since: &str| {
        let text = printed(profile(
            pages,
            &["--since", since, "--html", file.to_str().unwrap()],
        ));
        (text, std::fs::read_to_string(&file).unwrap())
    };
    let (text, html) = page("10m");
    assert!(text.contains("in the last 10 minutes:"), "{text}");
    for expected in [
        "class=\"answer\"",
        "Produce on node 1 took",
        "topic t,",
        "<svg",
    ] {
        assert!(html.contains(expected), "{html}");
    }
    let (text, html) = page("1ms");
    assert!(text.contains("no requests"), "{text}");
    assert!(!html.contains("Produce"), "{html}");
    for since in ["16m", "2001-01-01T00:00:00Z", "2999-01-01T00:00:00Z"] {
        let output = profile(pages, &["--since", since]);
        assert!(String::from_utf8_lossy(&output.stderr).contains("last 15 minutes"));
        assert_eq!(output.status.code(), Some(2));
    }
}

#[test]
fn polling_shows_in_the_metrics_and_the_profile() {
    let broker = TestBroker::start(&["shard.spin.before.park.us=50"]);
    let pages = broker.info().metrics_address.unwrap();
    eventually("a window has polling", || {
        let text = printed(profile(pages, &["--seconds", "0.2", "--details"]));
        text.contains("polling for work").then_some(())
    });
    let page = crate::monitoring::metrics::page(pages);
    assert!(page.sum("ringlog_shard_polling_seconds_total", &[]) > 0.0);
}

#[test]
fn a_window_counts_only_the_requests_that_match_its_filter() {
    let broker = TestBroker::start(&[]);
    let (pages, mut wire) = (broker.info().metrics_address.unwrap(), broker.connect());
    let [a, b] = ["a", "b"].map(|name| create(&mut wire, name, 1, &[]));
    let client = ProfileClient::new(&pages.to_string()).unwrap();
    let id = client.slow_requests().unwrap().requests[0]
        .client_id
        .clone();
    for (query, expected) in [
        ("topic=a", 1),
        ("topic=b&api=fetch&api=produce", 2),
        ("api=Fetch", 0),
        (format!("client={}", id.replace(' ', "+")).as_str(), 3),
        ("client=other", 0),
    ] {
        let begun = get(pages, &format!("/profile/start?seconds=600&{query}"));
        let begun: serde_json::Value = serde_json::from_str(&begun).unwrap();
        for topic in [&a, &b, &b] {
            produce(&mut wire, topic, 0, &batch(&["x"]));
        }
        // A request is recorded after its response is sent, and before the next response.
        values(&mut wire, &a, 0);
        let profile = client
            .end(serde_json::from_value(begun["id"].clone()).unwrap())
            .unwrap();
        assert_eq!(
            profile.api("Produce").map_or(0, |it| it.count),
            expected,
            "{query}"
        );
    }
    assert!(failure(profile(pages, &["--topic", "a&b"])).contains("a&b"));
}

#[test]
fn a_request_to_a_paused_broker_counts_from_its_arrival() {
    let (directory, pages) = (directory(), free_address());
    let broker = BrokerProcess::start(directory.path(), &[&format!("metrics.listener={pages}")]);
    let (_on_shard_0, mut wire) = (broker.connect(), broker.connect());
    let topic = create(&mut wire, "t", 1, &[]);
    // The connection's shard usually stops its timer meanwhile. The result is the same either way.
    assert!(!wire.responds_within(Duration::from_millis(500)));
    broker.signal(Signal::SIGSTOP);
    waitpid(
        Pid::from_raw(broker.pid() as i32),
        Some(WaitPidFlag::WUNTRACED),
    )
    .unwrap();
    let sent = wire.send(
        13,
        &produce_request(13, ACKS_ALL, &topic, 0, Some(batch(&["a"]))),
    );
    assert!(!wire.responds_within(Duration::from_secs(1)));
    broker.signal(Signal::SIGCONT);
    wire.receive(sent);
    let client = ProfileClient::new(&pages.to_string()).unwrap();
    let request = eventually("the pause is listed", || {
        let recent = client.slow_requests().unwrap();
        recent
            .stalls
            .iter()
            .find(|it| it.origin.cause == Cause::PausedProcess)?;
        recent.requests.into_iter().find(|it| it.api == "Produce")
    });
    assert!(
        request.waits[0].stage == "socket" && request.waits[0].us >= 900_000,
        "{request:?}"
    );
    assert!(
        request
            .causes
            .iter()
            .any(|it| it.origin.cause == Cause::PausedProcess),
        "{request:?}"
    );

    // The released histogram excludes the wait, and a fine bucket is within 7 % of its values.
    let text = get(pages, "/metrics?buckets=fine");
    crate::exposition::Exposition::parse(&text);
    for (name, us) in [
        ("time", request.total_us),
        ("latency", request.latency_us()),
    ] {
        let prefix = format!("ringlog_request_{name}_seconds_bucket{{api=\"Produce\",le=\"");
        let bounds = text
            .lines()
            .filter_map(|it| it.strip_prefix(&prefix)?.split_once('"'));
        let ratios =
            Vec::from_iter(bounds.map(|it| it.0.parse::<f64>().unwrap() * 1e6 / us as f64));
        assert!(
            matches!(ratios[..], [0.92..=1.01, 0.98..=1.08, _]),
            "{name}: {ratios:?}"
        );
    }
}

/// Sets its flag when dropped, so that a failed assertion also ends the other threads.
struct SetOnDrop<'a>(&'a AtomicBool);

impl Drop for SetOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Produces records and reads all of them back from disk, until `is_done`.
fn load(mut wire: Wire, name: &str, is_done: &AtomicBool) {
    let began = Instant::now();
    for round in 0.. {
        let topic = create(&mut wire, &format!("{name}-{round}"), 1, &[]);
        let sent: Vec<_> = (0..150).map(|it| format!("{it:09}").repeat(1000)).collect();
        for records in sent.chunks(3) {
            produce(&mut wire, &topic, 0, &batch(records));
        }
        assert!(values(&mut wire, &topic, 0) == sent, "round {round}");
        if is_done.load(Ordering::Relaxed) || began.elapsed() > DEADLINE * FLAME_GRAPH_COUNT {
            return;
        }
    }
}

#[test]
fn continuous_sampling_loses_no_record_and_draws_the_shards_functions() {
    let (directory, pages) = (directory(), free_address());
    let listener = format!("metrics.listener={pages}");
    let more = [
        listener.as_str(),
        "shard.tail.cache.bytes=0",
        "fetch.path=sendfile",
    ];
    let mut broker = BrokerProcess::start(directory.path(), &more);
    let (file, is_done) = (directory.path().join("flame.svg"), AtomicBool::new(false));
    let flame = ["--flame", file.to_str().unwrap(), "--frequency", "1000"];
    std::thread::scope(|scope| {
        let _ends_the_load = SetOnDrop(&is_done);
        for name in ["a", "b"] {
            let (wire, is_done) = (broker.connect(), &is_done);
            scope.spawn(move || load(wire, name, is_done));
        }
        let draw = || {
            let arguments = [&flame[..], &["--seconds", "0.7", "--json"]].concat();
            let json = printed(profile(pages, &arguments));
            let profile: Profile = serde_json::from_str(&json).unwrap();
            let svg = std::fs::read_to_string(&file).unwrap();
            assert!(json.contains("stack_samples") && !svg.contains("<title>profiler"));
            let frames = ["<title>shard-0 (", "<title>shard-1 (", "ringlog::server::"];
            let is_drawn = frames.iter().all(|it| svg.contains(it));
            (is_drawn && profile.api("Produce").is_some()).then_some(())
        };
        for _ in 0..FLAME_GRAPH_COUNT {
            eventually("a flame graph shows requests", draw);
        }
    });
    get(pages, "/profile/start?seconds=300&frequency=1000");
    assert!(failure(profile(pages, &flame)).contains("another CPU profile"));
    let errors = crate::monitoring::metrics::page(pages).sum("ringlog_disk_errors_total", &[]);
    assert_eq!(errors, 0.0);
    broker.signal(Signal::SIGTERM);
    assert!(broker.wait().success());
}

#[test]
fn a_thread_that_spins_on_the_shards_cpu_is_named_as_a_cpu_hog() {
    let this_thread = Pid::from_raw(0);
    let allowed = sched_getaffinity(this_thread).unwrap();
    let cpu = (0..CpuSet::count()).find(|it| allowed.is_set(*it) == Ok(true));
    let mut pinned = CpuSet::new();
    pinned.set(cpu.unwrap()).unwrap();
    let (directory, pages) = (directory(), free_address());
    let listener = format!("metrics.listener={pages}");
    let broker =
        BrokerProcess::start_after(directory.path(), &[&listener, "shards=1"], move || {
            // SAFETY: `nice` has no preconditions.
            unsafe { nix::libc::nice(10) };
            Ok(sched_setaffinity(this_thread, &pinned)?)
        });
    let mut wire = broker.connect();
    let topic = create(&mut wire, "t", 1, &[("flush.before.ack", "false")]);
    let (client, is_done) = (
        ProfileClient::new(&pages.to_string()).unwrap(),
        AtomicBool::new(false),
    );
    std::thread::scope(|scope| {
        let _ends_the_hog = SetOnDrop(&is_done);
        scope.spawn(|| {
            sched_setaffinity(this_thread, &pinned).unwrap();
            while !is_done.load(Ordering::Relaxed) {
                std::hint::spin_loop();
            }
        });
        eventually("the hog is the cause of the tail", || {
            let window = client.begin(Duration::from_secs(60)).unwrap();
            for _ in 0..20 {
                produce(&mut wire, &topic, 0, &batch(&["a"]));
            }
            let profile = client.end(window).unwrap();
            (profile.api("Produce")?.tail.causes[0].cause == Cause::CpuHog).then_some(())
        });
    });
}

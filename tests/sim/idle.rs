//! An idle broker rarely wakes, and its periodic work resumes with the next request.

use std::path::Path;
use std::time::Duration;

use ringlog_io::sim::{MachineId, SimOptions, Simulation};
use ringlog_protocol::types::ErrorCode;

use crate::frames::{launch, scrape, start_broker};
use crate::stages::{Client, PRODUCE_VERSION};

const FIRST: MachineId = MachineId::FIRST;

/// Long enough for the checkpoints, timeouts and journal releases of earlier requests.
const SETTLING_TIME: Duration = Duration::from_secs(90);

#[test]
fn an_idle_broker_with_32_shards_and_8_log_directories_rarely_wakes() {
    let sim = Simulation::new(SimOptions::with_seed(1));
    // Small disks are measured most often.
    sim.set_disk_capacity(FIRST, 1 << 30);
    let settings = [
        "listeners=PLAINTEXT://127.0.0.1:9092",
        "log.dirs=/a,/b,/c,/d,/e,/f,/g,/h",
        "log.segment.bytes=1048576",
        "shard.journal.bytes=1048576",
    ];
    let broker = launch(&sim, 32, &settings, |end| end.unwrap());
    assert_eq!(broker.rejection, None);
    sim.run(FIRST, |reactor| async move {
        let mut client = Client::connect(&reactor, 1).await;
        for partition in 0..8 {
            client.produce(partition, 100).await;
        }
    });
    sim.run_for(SETTLING_TIME);
    let before = sim.wakeup_count(broker.process);
    sim.run_for(Duration::from_secs(60));
    let rate = (sim.wakeup_count(broker.process) - before) / 60;
    eprintln!("{rate} wake-ups a second");
    // The target is 100. A real broker also has the watchdog's probes and the check for signals.
    assert!((1..=20).contains(&rate), "{rate} wake-ups a second");
}

/// Returns a broker with two shards whose partition on shard 1 has had one record long ago.
fn idle_broker(settings: &[&str]) -> (Simulation, i32) {
    let sim = Simulation::new(SimOptions::with_seed(1));
    start_broker(
        &sim,
        2,
        &[&["shard.balance.enable=false"], settings].concat(),
    );
    let far = sim.run(FIRST, |reactor| async move {
        let mut client = Client::connect(&reactor, 2).await;
        let far = (0..8).find(|it| client.owner(*it, 2).index() == 1).unwrap();
        client.produce(far, 500_000).await;
        far
    });
    sim.run_for(SETTLING_TIME);
    (sim, far)
}

#[test]
fn a_request_to_an_idle_shard_with_a_hung_disk_times_out() {
    let (sim, far) = idle_broker(&[]);
    sim.hang_disk(FIRST, Path::new("/data"), Duration::from_secs(600));
    sim.run(FIRST, move |reactor| async move {
        let mut client = Client::connect_again(&reactor, 2).await;
        let request = client.produce_request(far, 100).with_timeout_ms(2000);
        let sent_at = reactor.now();
        client.frames.send(PRODUCE_VERSION, &request).await;
        assert_eq!(client.produced().await, ErrorCode::RequestTimedOut);
        assert!(reactor.now().since(sent_at) < Duration::from_millis(2100));
    });
}

#[test]
fn checkpoints_resume_with_the_next_record() {
    let (sim, far) = idle_broker(&[]);
    sim.run(FIRST, move |reactor| async move {
        let mut client = Client::connect_again(&reactor, 2).await;
        client.produce(far, 100_000).await;
    });
    sim.run_for(SETTLING_TIME);
    let file = sim.file_contents(FIRST, Path::new("/data/recovery-point-offset-checkpoint"));
    let text = String::from_utf8(file.unwrap()).unwrap();
    assert!(text.contains(&format!("stages {far} 2\n")), "{text}");
}

#[test]
fn an_idle_shard_releases_its_frames_while_another_receives_records() {
    let (sim, _) = idle_broker(&["shard.tail.cache.bytes=1048576"]);
    sim.run(FIRST, |reactor| async move {
        let cached_size = async || {
            let page = scrape(&reactor).await;
            page.sum("ringlog_tail_cache_bytes", &[("shard", "1")])
        };
        assert!(cached_size().await >= 500_000.0);
        let mut client = Client::connect_again(&reactor, 2).await;
        for _ in 0..5 {
            client.produce(client.near, 900_000).await;
        }
        reactor.sleep(Duration::from_secs(1)).await;
        assert_eq!(cached_size().await, 0.0);
    });
}

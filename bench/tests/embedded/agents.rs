//! One load on several agents over loopback. `tests/compat/load_machines` adds separate networks
//! and clocks.

use std::fs;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Child, Command, Stdio};

use ringlog_broker::server::Broker;
use ringlog_config::BrokerConfig;
use ringlog_io::StopSignal;

use super::shape::{SHORT_REPLAY, write_shape};
use super::{bench, directory, report};

struct Agent {
    child: Child,
    address: String,
}

impl Agent {
    fn start(directory: &Path) -> Agent {
        let mut command = bench(directory, "agent --listen 127.0.0.1:0 --secret-file secret");
        let mut child = command
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        let banner = BufReader::new(child.stdout.take().unwrap()).lines().next();
        let address = banner.unwrap().unwrap().replace("listening on ", "");
        Agent { child, address }
    }
}

impl Drop for Agent {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

fn start(directory: &Path) -> (Broker, [Agent; 2]) {
    fs::write(directory.join("secret"), "0123456789abcdef\n").unwrap();
    let settings = [
        &format!("log.dirs={}/data", directory.display()),
        "listeners=PLAINTEXT://127.0.0.1:0",
        "metrics.listener=",
        "shards=1",
        "group.initial.rebalance.delay.ms=0",
        "offsets.topic.num.partitions=1",
    ];
    let config = BrokerConfig::load(None, &settings.map(str::to_owned)).unwrap();
    let broker = Broker::start(config, StopSignal::new()).unwrap();
    (broker, [(); 2].map(|()| Agent::start(directory)))
}

fn driver(directory: &Path, broker: &Broker, agents: &[Agent], arguments: &str) -> Command {
    let agents = Vec::from_iter(agents.iter().map(|it| &*it.address)).join(",");
    let mut command = bench(directory, &format!("{arguments} --agents {agents}"));
    command.args(["-b", &broker.info().address.to_string()]);
    command.args("--secret-file secret --warmup-seconds 0 --seconds 600 --partitions 2".split(' '));
    command
}

#[test]
fn agents_replay_a_shape_whose_topics_have_different_groups() {
    let directory = directory();
    let (broker, agents) = start(directory.path());
    write_shape(directory.path());
    let (address, [a, b]) = (
        broker.info().address,
        agents.each_ref().map(|it| &it.address),
    );
    let arguments =
        format!("e2e {SHORT_REPLAY} -b {address} --agents {a},{b} --secret-file secret");
    let report = report(&mut bench(directory.path(), &arguments));
    assert_eq!(report["rate"]["records"], 800);
    assert_eq!(report["groups"], 2);
    assert_eq!(report["verified"]["rate"]["records"], 1200);
}

#[test]
fn the_report_merges_every_record_of_every_agent() {
    let directory = directory();
    let (broker, agents) = start(directory.path());
    let arguments = "e2e --producers 3 --consumers 2 --records 900 --spread --compressibility 0.9 \
                     --compression lz4 -X heartbeat.interval.ms=100";
    let report = report(&mut driver(directory.path(), &broker, &agents, arguments));
    for (index, records) in [600, 300].into_iter().enumerate() {
        assert_eq!(report["agents"][index]["records"], records);
        assert_eq!(report["agents"][index]["consumed_records"], 450);
    }
    assert_eq!(report["replication_factor"], 1);
    assert_eq!(report["record_us"]["count"], 900);
    assert_eq!(report["end_to_end_us"]["count"], 900);
    assert_eq!(report["verified"]["rate"]["records"], 900);
    assert!(report["compression_ratio"].as_f64().unwrap() > 3.0);
    broker.stop().unwrap();
}

#[test]
fn a_comparison_loads_started_and_running_brokers_from_the_agents() {
    let directory = directory();
    let (broker, [first, second]) = start(directory.path());
    let compare = |workload: &str| {
        let arguments = format!(
            "compare --agents {},{} --secret-file secret --listen 127.0.0.2 --broker running={} \
             -o shards=1 --rounds 1 --seconds 0.3 --warmup-seconds 0 --drain-seconds 0 \
             --max-bytes 200M --workloads {workload}",
            first.address,
            second.address,
            broker.info().address
        );
        let mut command = bench(directory.path(), &arguments);
        command.args(["--ringlog", env!("CARGO_BIN_EXE_bench")]);
        command
    };
    let result = report(&mut compare("kill-safe-20mb"));
    for (name, host) in [("Ringlog", "127.0.0.2:"), ("running", "127.0.0.1:")] {
        let run = &result["workloads"][0]["reports"][name][0];
        assert_eq!(run["agents"].as_array().unwrap().len(), 2);
        assert!(run["broker"].as_str().unwrap().starts_with(host));
    }
    let error = String::from_utf8(compare("fetch").output().unwrap().stderr).unwrap();
    assert!(error.contains("cannot run on --agents"), "{error}");
    broker.stop().unwrap();
}

#[test]
fn a_driver_with_another_secret_is_rejected() {
    let directory = directory();
    let (broker, agents) = start(directory.path());
    fs::write(directory.path().join("secret"), "0123456789abcdeX").unwrap();
    let output = driver(directory.path(), &broker, &agents, "produce --records 2")
        .output()
        .unwrap();
    let error = String::from_utf8(output.stderr).unwrap();
    assert_eq!(output.status.code(), Some(1));
    for agent in &agents {
        let expected = format!("agent {}: authentication failed", agent.address);
        assert!(error.contains(&expected), "{error}");
    }
    broker.stop().unwrap();
}

#[test]
fn a_lost_agent_is_named_and_the_other_takes_the_next_job() {
    let directory = directory();
    let (broker, mut agents) = start(directory.path());
    let mut command = driver(
        directory.path(),
        &broker,
        &agents,
        "produce --producers 2 --rate 100",
    );
    let running = command.stderr(Stdio::piped()).spawn().unwrap();
    let line = BufReader::new(agents[1].child.stderr.take().unwrap())
        .lines()
        .next();
    assert!(line.unwrap().unwrap().ends_with("running 1 clients"));
    agents[1].child.kill().unwrap();
    let output = running.wait_with_output().unwrap();
    let error = String::from_utf8(output.stderr).unwrap();
    assert_eq!(output.status.code(), Some(1));
    assert!(
        error.contains(&format!("agent {}: lost", agents[1].address)),
        "{error}"
    );
    let arguments = "produce --producers 2 --records 10 --verify";
    let report = report(&mut driver(
        directory.path(),
        &broker,
        &agents[..1],
        arguments,
    ));
    assert_eq!(report["verified"]["rate"]["records"], 10);
    broker.stop().unwrap();
}

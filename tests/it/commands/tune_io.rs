//! `ringlog tune io`, the I/O budgets, and the profiles in `tuning/`.

use std::fs;
use std::io::Read;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::Path;
use std::process::{Child, Command, Stdio};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use ringlog_config::BrokerConfig;
use ringlog_protocol::metrics::{Counter, Distribution};
use serde_json::Value;

use crate::broker::{TestBroker, directory};
use crate::eventually;
use crate::fake_host::{stdout_of, tuning_file};
use crate::process::BrokerProcess;
use crate::program::ringlog;
use crate::records::batch;
use crate::topics::{create, produce, works};

const MIB: u64 = 1 << 20;

fn with_config(arguments: &str, config: &Path) -> Command {
    let mut command = ringlog();
    command.args(arguments.split(' ')).arg("-c").arg(config);
    command.stdin(Stdio::null());
    command
}

fn start(config: &Path) -> Command {
    with_config(
        "start -o listeners=PLAINTEXT://127.0.0.1:0 -o metrics.listener=",
        config,
    )
}

fn signal(child: &Child, signal: Signal) {
    kill(Pid::from_raw(child.id() as i32), signal).unwrap();
}

#[test]
fn measured_budgets_replace_those_of_a_profile_and_reach_the_broker() {
    let base = directory();
    let (file, link) = (base.path().join("server"), base.path().join("link"));
    let profile = fs::read_to_string(tuning_file("latency.properties")).unwrap();
    let logs = base.path().join("logs").display().to_string();
    let own = "log.verify.bytes.per.second=0\nshards=2\n";
    fs::write(&file, profile.replace("/var/lib/ringlog", &logs) + own).unwrap();
    fs::set_permissions(&file, fs::Permissions::from_mode(0o640)).unwrap();
    symlink(&file, &link).unwrap();

    let mut command = with_config("tune io --max-mib 48 --write --json", &link);
    let report: Value = serde_json::from_str(&stdout_of(command.output().unwrap())).unwrap();
    let measured = &report["measurements"][0];
    assert!((24 * MIB..=48 * MIB).contains(&measured["written_bytes"].as_u64().unwrap()));
    assert!(measured["read_bytes_per_second"].as_u64() > Some(0));
    assert_eq!(fs::read_dir(base.path()).unwrap().count(), 2);
    assert!(link.is_symlink());
    assert_eq!(
        fs::metadata(&file).unwrap().permissions().mode() & 0o777,
        0o640
    );
    let text = fs::read_to_string(&file).unwrap();
    let config = BrokerConfig::load(Some(("server", &text)), &[]).unwrap();
    assert_eq!(config.settings.warnings(), [""; 0]);

    let mut broker = start(&link)
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()
        .unwrap();
    let (mut stdout, mut banner) = (broker.stdout.take().unwrap(), "R".to_owned());
    let started = stdout.read_exact(&mut [0]);
    let rejected = with_config("tune io", &link).output().unwrap();
    signal(&broker, Signal::SIGTERM);
    stdout.read_to_string(&mut banner).unwrap();
    assert!(broker.wait().unwrap().success() && started.is_ok());
    assert!(String::from_utf8_lossy(&rejected.stderr).contains("stop the broker first"));
    let mib = |index: usize| report["budgets"][index]["value"].as_u64().unwrap() / MIB;
    let expected = format!(
        "I/O budgets: cleaner {} MiB/s, verification off; per shard: write window {} MiB, \
         background {} MiB, flush step {} MiB, 32 kernel workers",
        mib(4),
        mib(0),
        mib(2),
        mib(1)
    );
    assert!(banner.contains(&expected), "{banner}");
}

#[test]
fn an_interrupted_measurement_leaves_nothing_behind() {
    let base = directory();
    let file = base.path().join("server");
    let text = format!("log.dirs={}\n", base.path().display());
    fs::write(&file, &text).unwrap();
    let mut command = with_config("tune io --seconds 3600 --max-mib 4096 --write", &file);
    let child = command
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    eventually("the measurement has a file", || {
        let descriptors = fs::read_dir(format!("/proc/{}/fd", child.id())).unwrap();
        let mut targets = descriptors
            .flatten()
            .flat_map(|it| fs::read_link(it.path()));
        targets.find(|it| it.to_string_lossy().contains(".ringlog-tune."))
    });
    signal(&child, Signal::SIGINT);
    let output = child.wait_with_output().unwrap();
    assert_eq!(
        (output.status.code(), &*output.stdout),
        (Some(130), &[][..])
    );
    assert_eq!(fs::read_dir(base.path()).unwrap().count(), 1);
    assert_eq!(fs::read_to_string(&file).unwrap(), text);
}

#[test]
fn the_flush_step_and_the_write_window_shape_the_disk_traffic() {
    let broker = TestBroker::start(&[
        "log.flush.before.ack=false",
        "log.segment.bytes=1073741824",
        "shard.flush.step.bytes=1048576",
        "shard.write.window.max.bytes=1048576",
    ]);
    let mut wire = broker.connect();
    let topic = create(&mut wire, "large", 1, &[]);
    let records = batch(&[vec![7; 900 << 10]]);
    let before = broker.snapshot();
    // Less than the default flush step in total.
    let mut step_count = 0;
    for _ in 0..8 {
        let earlier = broker.snapshot();
        produce(&mut wire, &topic, 0, &records);
        produce(&mut wire, &topic, 0, &records);
        let traffic = eventually("a flush follows 1 MiB", || {
            let traffic = broker.snapshot().since(&earlier);
            (traffic.counter(Counter::DiskFlushes) > 0).then_some(traffic)
        });
        // A periodic checkpoint flushes logs, while a step flushes only the device.
        let of_logs = traffic.distribution(Distribution::FlushLogs);
        step_count += u32::from(of_logs.is_none_or(|it| it.count() == 0));
    }
    assert!(step_count >= 5, "{step_count}");
    let traffic = broker.snapshot().since(&before);
    let sizes = traffic.distribution(Distribution::DiskWriteSize).unwrap();
    // A write takes at most a quarter of the window.
    assert!(sizes.quantile(1.0) < 300 << 10, "{}", sizes.quantile(1.0));
}

#[test]
fn a_broker_serves_with_each_profile_and_stays_power_safe() {
    for profile in ["throughput.properties", "latency.properties"] {
        let (file, logs) = (tuning_file(profile), directory());
        let text = fs::read_to_string(&file).unwrap();
        let config = BrokerConfig::load(Some((profile, &text)), &[]).unwrap();
        assert_eq!(config.settings.warnings(), [""; 0]);
        assert!(config.settings.boolean("log.flush.before.ack"));
        let mut command = start(&file);
        command
            .args(["-o", "shards=2", "-o"])
            .arg(format!("log.dirs={}", logs.path().display()));
        let broker = BrokerProcess::spawn(command, "error", Stdio::inherit());
        works(&mut broker.connect(), "events");
    }
}

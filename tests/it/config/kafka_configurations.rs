//! The broker process with files, variables and dynamic settings that were written for Kafka.

use std::process::{Command, Stdio};

use tempfile::TempDir;

use crate::broker::directory;
use crate::config::apis::{BROKER, DELETE, NODE, TOPIC, alter, set, value};
use crate::process::BrokerProcess;
use crate::program::ringlog;
use crate::records::batch;
use crate::topics::{create, produce, values};

/// A directory with a properties file, the log directory and the broker's log.
struct Installation(TempDir);

impl Installation {
    fn new(properties: &[u8]) -> Installation {
        let directory = directory();
        std::fs::write(directory.path().join("server.properties"), properties).unwrap();
        Installation(directory)
    }

    /// Sets none of Ringlog's size limits, unlike the other tests' brokers.
    fn command(&self, subcommand: &str) -> Command {
        let mut command = ringlog();
        command
            .current_dir(self.0.path())
            .args([subcommand, "-c", "server.properties", "-o", "shards=1"])
            .args(["-o", "listeners=PLAINTEXT://127.0.0.1:0"])
            .args(["-o", "metrics.listener="])
            .stdin(Stdio::null());
        command
    }

    fn spawn(&self, command: Command) -> BrokerProcess {
        let log = std::fs::File::create(self.0.path().join("log")).unwrap();
        BrokerProcess::spawn(command, "warn", log.into())
    }

    fn start(&self) -> BrokerProcess {
        self.spawn(self.command("start"))
    }

    fn log(&self) -> String {
        std::fs::read_to_string(self.0.path().join("log")).unwrap()
    }
}

fn setting(broker: &BrokerProcess, key: &str) -> String {
    value(&mut broker.connect(), (BROKER, NODE), key).0.unwrap()
}

#[test]
fn files_start_as_editors_save_them() {
    let text = "\u{feff}# größe\r\nlog.retention.hours=-1\r\n";
    let utf16: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
    for bytes in [&b"# gr\xf6\xdfe\rlog.retention.hours=-1\r"[..], &utf16] {
        let installation = Installation::new(bytes);
        assert_eq!(setting(&installation.start(), "log.retention.hours"), "-1");
    }
}

#[test]
fn the_environment_is_read_only_with_the_flag() {
    let installation = Installation::new(b"");
    for (flags, partitions) in [(&[][..], "1"), (&["--env"], "3")] {
        let mut command = installation.command("start");
        command.args(flags).env("KAFKA_NUM_PARTITIONS", "3");
        let broker = installation.spawn(command);
        assert_eq!(setting(&broker, "num.partitions"), partitions);
        assert_eq!(installation.log().contains("pass --env"), flags.is_empty());
    }
    let mut format = installation.command("format");
    format.arg("--env").env("KAFKA_CFG_LOG_DIRS", "other");
    assert!(format.output().unwrap().status.success());
    assert!(installation.0.path().join("other/meta.properties").exists());
}

#[test]
fn providers_are_resolved_and_secrets_stay_out_of_the_log() {
    let installation = Installation::new(
        b"config.providers=env,file\nnum.partitions=${env:PARTITIONS}\n\
          log.dirs=${file:host.properties:data}\nssl.key.password=${env:SECRET}\n\
          plugin.token=hunter2\n",
    );
    std::fs::write(installation.0.path().join("host.properties"), "data=disk").unwrap();
    let mut command = installation.command("start");
    command.env("PARTITIONS", "5").env("SECRET", "hunter2");
    let broker = installation.spawn(command);
    assert_eq!(setting(&broker, "num.partitions"), "5");
    assert_eq!(setting(&broker, "log.dirs"), "${file:host.properties:data}");
    assert!(installation.0.path().join("disk/meta.properties").exists());
    let log = installation.log();
    assert!(
        log.contains("plugin.token") && !log.contains("hunter2"),
        "{log}"
    );
}

#[test]
fn batches_above_the_default_unflushed_limit_survive_a_kill() {
    let installation = Installation::new(b"message.max.bytes=20000000");
    let mut broker = installation.start();
    let mut wire = broker.connect();
    let own_limit = [("max.message.bytes", "40000000")];
    let written = [
        (create(&mut wire, "default", 1, &[]), 19_000_000),
        (create(&mut wire, "own", 1, &own_limit), 35_000_000),
    ];
    let records = |size| ["before".to_owned(), "x".repeat(size), "after".to_owned()];
    for (topic, size) in &written {
        for record in records(*size) {
            produce(&mut wire, topic, 0, &batch(&[record]));
        }
    }
    broker.kill();
    let broker = installation.start();
    for (topic, size) in &written {
        let is_intact = values(&mut broker.connect(), topic, 0) == records(*size);
        assert!(is_intact, "{}", topic.name);
    }
}

#[test]
fn dynamic_settings_without_effect_are_stored_with_a_warning() {
    let installation = Installation::new(b"");
    let mut broker = installation.start();
    let mut wire = broker.connect();
    let unclean = "unclean.leader.election.enable";
    create(&mut wire, "t", 1, &[(unclean, "true")]);
    let settings = [
        ("", "leader.replication.throttled.rate", "1000", 0),
        ("", unclean, "true", 0),
        (NODE, "num.io.threads", "9", 1),
        (NODE, "listener.name.plaintext.max.connections", "1", 1),
    ];
    for (node, key, text, warning_count) in settings {
        set(&mut wire, (BROKER, node), key, text);
        let warning = format!("setting `{key}` is stored but has no effect");
        let count = || installation.log().matches(&warning).count();
        crate::eventually(key, || (count() >= warning_count).then_some(()));
    }
    for (_, key, _, warning_count) in settings {
        let warning = format!("setting `{key}` is stored but has no effect");
        let count = installation.log().matches(&warning).count();
        assert_eq!(count, warning_count, "{key}");
    }
    broker.kill();
    let broker = installation.start();
    let mut wire = broker.connect();
    assert_eq!(value(&mut wire, (TOPIC, "t"), unclean).0.unwrap(), "true");
    for (node, key, text, _) in settings {
        assert_eq!(setting(&broker, key), text);
        assert_eq!(value(&mut wire, (BROKER, node), key).0.unwrap(), text);
        let deleted = alter(&mut wire, (BROKER, node), (key, DELETE, None));
        assert_eq!(deleted, (0, None));
    }
}

/// Starts a broker whose first listener uses SASL.
fn start_with_sasl(installation: &Installation, variables: &[(&str, &str)]) -> BrokerProcess {
    let mut command = installation.command("start");
    command.args(["--env", "-o", "listeners=SASL_PLAINTEXT://127.0.0.1:0"]);
    command.envs(variables.iter().copied());
    installation.spawn(command)
}

/// Returns whether `ringlog topic list` can log in.
fn logs_in(broker: &BrokerProcess, properties: &[&str], variables: &[(&str, &str)]) -> bool {
    let mut command = ringlog();
    command.args(["topic", "list", "-b", &broker.address().to_string()]);
    command.args(["-X", "security.protocol=SASL_PLAINTEXT"]);
    command.args(properties.iter().flat_map(|it| ["-X", it]));
    let output = command.envs(variables.iter().copied()).output().unwrap();
    output.status.success()
}

#[test]
fn a_jaas_file_serves_the_broker_and_the_client() {
    let installation = Installation::new(b"sasl.enabled.mechanisms=PLAIN");
    let module = "org.apache.kafka.common.security.plain.PlainLoginModule required";
    let text = format!(
        "KafkaServer {{ {module} user_a=\"b\"; }};\n\
         KafkaClient {{ {module} username=\"a\" password=\"b\"; }};"
    );
    let path = installation.0.path().join("jaas.conf");
    std::fs::write(&path, text).unwrap();
    let option = format!("-Djava.security.auth.login.config={}", path.display());
    let variables = [("KAFKA_OPTS", option.as_str())];
    let broker = start_with_sasl(&installation, &variables);
    let plain = "sasl.mechanism=PLAIN";
    assert!(logs_in(&broker, &[plain], &variables));
    assert!(!logs_in(&broker, &[plain, "sasl.password=c"], &variables));
}

#[test]
fn bitnamis_scram_users_are_created_only_with_the_first_metadata() {
    let installation = Installation::new(b"");
    for password in ["first", "second"] {
        let variables = [
            ("KAFKA_CLIENT_USERS", "a"),
            ("KAFKA_CLIENT_PASSWORDS", password),
        ];
        let mut broker = start_with_sasl(&installation, &variables);
        let logs_in = |mechanism: &str, password| {
            let mechanism = format!("sasl.mechanism={mechanism}");
            let reference = ["config.providers=env", "sasl.password=${env:SECRET}"];
            let properties = [&mechanism, "sasl.username=a", reference[0], reference[1]];
            logs_in(&broker, &properties, &[("SECRET", password)])
        };
        assert!(logs_in("PLAIN", password) && logs_in("SCRAM-SHA-512", "first"));
        assert!(!logs_in("SCRAM-SHA-512", "second"));
        broker.kill();
    }
}

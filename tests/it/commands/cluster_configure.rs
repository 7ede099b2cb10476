//! `ringlog cluster configure`. `tests/packaging/check-guide` starts a cluster from its files.

use std::fs;
use std::path::Path;

use crate::broker::directory;
use crate::program::{Ran, ringlog};

fn run(directory: &Path, line: &str) -> Ran {
    let mut command = ringlog();
    command.current_dir(directory).args(line.split(' '));
    Ran::from(command.output().unwrap())
}

fn configure(directory: &Path, arguments: &str) -> Ran {
    run(directory, &format!("cluster configure {arguments}"))
}

fn file(directory: &Path, host: &str) -> String {
    fs::read_to_string(directory.join(format!("ringlog-configs/{host}.properties"))).unwrap()
}

/// Returns the value of a key that must be set exactly once.
fn value(text: &str, key: &str) -> String {
    let pairs = text.lines().filter_map(|line| line.split_once('='));
    let found: Vec<_> = pairs.filter(|pair| pair.0 == key).collect();
    assert_eq!(found.len(), 1, "{key} in {text}");
    found[0].1.to_owned()
}

#[test]
fn each_node_binds_only_its_listed_address() {
    let directory = directory();
    let root = directory.path();
    let output = configure(root, "192.0.2.1, [2001:db8::2] c.test,d.test --port 7000").done();
    assert!(output.contains("unauthenticated"), "{output}");
    let voters = "1@192.0.2.1:9093,2@[2001:db8::2]:9093,3@c.test:9093";
    for (id, host) in (1..).zip(["192.0.2.1", "[2001:db8::2]", "c.test", "d.test"]) {
        let text = file(root, host.trim_matches(['[', ']']));
        let mut listeners = format!("PLAINTEXT://{host}:7000");
        if id <= 3 {
            listeners += &format!(",CONTROLLER://{host}:9093");
        }
        assert_eq!(value(&text, "listeners"), listeners);
        assert_eq!(value(&text, "metrics.listener"), format!("{host}:9640"));
        assert_eq!(value(&text, "node.id"), format!("{id}"));
        assert_eq!(value(&text, "controller.quorum.voters"), voters);
        assert!(output.contains(&value(&text, "cluster.id")), "{output}");
        assert!(text.contains("unauthenticated") && text.contains("docs/security.md"));
    }
}

#[test]
fn the_last_node_can_be_formatted_at_every_cluster_size() {
    for (count, voters) in [(1, 1), (2, 2), (3, 3), (6, 5)] {
        let directory = directory();
        let root = directory.path();
        let hosts = Vec::from_iter((1..=count).map(|it| format!("127.0.0.{it}"))).join(",");
        configure(
            root,
            &format!("{hosts} -o log.dirs=data -o log.retention.ms=1h"),
        )
        .done();
        let text = file(root, "127.0.0.1");
        assert_eq!(value(&text, "log.dirs"), "data");
        assert_eq!(value(&text, "log.retention.ms"), "3600000");
        // An explicit value would stay when the cluster grows.
        assert!(!text.contains("replica"), "{text}");
        assert_eq!(text.matches('@').count(), voters);
        let line = format!("format -c ringlog-configs/127.0.0.{count}.properties");
        let output = run(root, &line).done();
        assert!(output.contains(&value(&text, "cluster.id")), "{output}");
    }
}

#[test]
fn a_second_run_changes_nothing() {
    let directory = directory();
    let root = directory.path();
    configure(root, "a b c").done();
    let before = file(root, "a");
    configure(root, "d a").failed("already exists");
    assert_eq!(file(root, "a"), before);
    assert!(!root.join("ringlog-configs/d.properties").exists());
}

#[test]
fn the_name_of_a_file_is_not_taken_for_a_host() {
    let directory = directory();
    fs::write(directory.path().join("hosts.txt"), "a\nb\nc\n").unwrap();
    configure(directory.path(), "hosts.txt").failed("is a file");
}

#[test]
fn invalid_arguments_create_nothing() {
    let directory = directory();
    for (arguments, expected) in [
        (",", "list 1 to 256 hosts"),
        ("a b A", "listed twice"),
        ("2001:db8::1 2001:db8:0::1", "listed twice"),
        ("0.0.0.0", "not the address of one host"),
        ("[::]", "not the address of one host"),
        ("0", "not an IP address"),
        ("192.0.2.256", "not an IP address"),
        ("../a", "not an IP address"),
        ("a:9092", "without a user or a port"),
        ("localhost b c", "cannot reach localhost"),
        ("a --port 9640", "must differ"),
        ("a -o node.id=4", "cannot set node.id"),
        ("a -o metrics.listener=0.0.0.0:1", "cannot set metrics"),
        ("a -o num.partition=4", "did you mean `num.partitions`"),
        ("a -o num.partitions", "num.partitions"),
        ("a --dir missing/configs", "cannot create missing/configs"),
    ] {
        configure(directory.path(), arguments).failed(expected);
    }
    assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 0);
}

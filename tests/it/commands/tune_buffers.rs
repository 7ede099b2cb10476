//! Fixed socket buffers that limit replication, in `ringlog tune check` and at startup.

use crate::cluster_harness::{Roles, TestCluster};
use crate::fake_host::{FakeHost, Findings, stdout_of};

const RECEIVE: &str = "net.replication_receive";
const SEND: &str = "net.replication_send";

/// The sizes in Kafka's sample file.
const SAMPLE: [&str; 2] = [
    "socket.receive.buffer.bytes=102400",
    "socket.send.buffer.bytes=102400",
];

/// A broker whose controller is another node.
const MEMBER: &str = "-o node.id=2 -o process.roles=broker -o controller.listener.names=CONTROLLER \
                      -o controller.quorum.voters=1@controller.invalid:9093";

fn statuses(findings: &Findings) -> [String; 2] {
    [RECEIVE, SEND].map(|check| findings.field(check, "status"))
}

#[test]
fn check_names_the_buffers_that_limit_a_members_replication() {
    let host = FakeHost::virtual_machine();
    let sample = format!("-o {}", SAMPLE.join(" -o "));
    assert_eq!(statuses(&host.check(&sample)), ["not-applicable"; 2]);
    assert_eq!(statuses(&host.check(MEMBER)), ["ok"; 2]);

    let findings = host.check(&format!("{MEMBER} {sample}"));
    assert_eq!(statuses(&findings), ["manual"; 2]);
    assert_eq!(findings.field(SEND, "subject"), "socket.send.buffer.bytes");
    assert_eq!(
        findings.field(RECEIVE, "current"),
        "102400, which allows a connection at most 20.5 MB/s at a round trip of 10 ms"
    );
    assert!(findings.field(RECEIVE, "recommended").starts_with("-1"));

    let findings = host.check(&format!("{MEMBER} {sample} -o replica.push.enable=false"));
    assert_eq!(statuses(&findings), ["not-applicable", "manual"]);
}

#[test]
fn a_large_buffer_limits_replication_until_the_kernels_cap_is_raised() {
    let host = FakeHost::virtual_machine();
    let options = format!("{MEMBER} -o socket.receive.buffer.bytes=8388608");
    let current = host.check(&options).field(RECEIVE, "current");
    assert!(
        current.starts_with("8388608, capped at 212992 by net.core.rmem_max, "),
        "{current}"
    );
    host.tune(&format!("apply --yes {options}"));
    assert_eq!(statuses(&host.check(&options)), ["ok"; 2]);
}

fn warnings(cluster: &TestCluster, id: i32) -> Vec<String> {
    let log = cluster.log(id);
    let lines = log.lines().filter(|it| it.contains("limits replication"));
    lines.map(str::to_owned).collect()
}

/// The file of the only voter names no other node.
#[test]
fn brokers_warn_at_startup_even_as_the_only_voter() {
    let nodes = [(1, Roles::Combined), (2, Roles::Broker), (3, Roles::Broker)];
    let mut cluster = TestCluster::new(&nodes, &[]);
    for (id, line) in [(1, SAMPLE[0]), (2, SAMPLE[1])] {
        cluster.configure(id, line);
    }
    cluster.format_and_start(&[1, 2, 3]);
    for (id, name) in [(1, "receive"), (2, "send")] {
        let [warning] = &warnings(&cluster, id)[..] else {
            panic!("not one warning: {}", cluster.log(id));
        };
        let remedy = format!("Set socket.{name}.buffer.bytes=-1");
        assert!(warning.contains("WARN"), "{warning}");
        assert!(warning.contains(&remedy), "{warning}");
    }
    assert_eq!(warnings(&cluster, 3), [""; 0]);
    let checked = cluster.command(1, "tune check --json").output().unwrap();
    let findings = Findings::parse(&stdout_of(checked));
    assert_eq!(statuses(&findings), ["manual", "ok"]);
}

#[test]
fn a_controller_replicates_no_partitions() {
    let nodes = [(1, Roles::Controller), (2, Roles::Controller)];
    let cluster = TestCluster::new(&nodes, &SAMPLE);
    let checked = cluster.command(1, "tune check --json").output().unwrap();
    let findings = Findings::parse(&stdout_of(checked));
    assert_eq!(statuses(&findings), ["not-applicable"; 2]);
}

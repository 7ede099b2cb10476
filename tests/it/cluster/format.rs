//! `ringlog format` for cluster members, and the starts that are refused before any network use.

use std::path::Path;
use std::process::Output;

use kafka_protocol::messages::FindCoordinatorRequest;

use crate::cluster::admin::describe_quorum;
use crate::cluster_harness::{CLUSTER_ID, Roles, TestCluster, wait_for};
use crate::process::start_in_vain;
use crate::program::ringlog;
use crate::records::batch;
use crate::storage::formats::{FORMAT_1, contents, copy};
use crate::storage::kafkas_directories::SAMPLE;
use crate::topics::text;

pub(crate) const THREE: [(i32, Roles); 3] = [
    (1, Roles::Combined),
    (2, Roles::Combined),
    (3, Roles::Combined),
];

pub(crate) fn meta_properties(directory: &Path) -> String {
    std::fs::read_to_string(directory.join("meta.properties")).unwrap()
}

fn assert_rejected(output: &Output, expected: &str) {
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success(), "{stderr}");
    assert!(stderr.contains(expected), "{expected}: {stderr}");
}

/// Starts a node that must exit with 1, give `expected` as the cause, and change nothing.
pub(crate) fn assert_start_rejected(cluster: &mut TestCluster, id: i32, expected: &[&str]) {
    let data = cluster.data(id);
    let files = || {
        let mut files = data.exists().then(|| contents(&data))?;
        // Like the lock file, it holds no data.
        files.remove(&data.join(".ringlog-flush-0"));
        Some(files)
    };
    let before = files();
    cluster.spawn(id);
    assert_eq!(cluster.wait_for_exit(id).code(), Some(1));
    let log = cluster.log(id);
    let (_, error) = log.rsplit_once("ringlog: ").expect("an error message");
    for text in expected {
        assert!(error.contains(text), "{text}: {error}");
    }
    assert!(files() == before, "the refused start changed {data:?}");
}

#[test]
fn a_member_needs_an_explicit_format_with_a_cluster_id() {
    let mut cluster = TestCluster::new(&THREE, &[]);
    assert_start_rejected(&mut cluster, 1, &["ringlog format --cluster-id"]);
    assert_rejected(&cluster.try_format(1, &[]), "ringlog cluster random-uuid");
    for (id, cause) in [("", "1024 bytes"), ("--standalone", "missing")] {
        assert_rejected(&cluster.try_format(1, &["--cluster-id", id]), cause);
    }
    assert!(!cluster.data(1).exists());

    let mut generate = ringlog();
    let generated = generate.args(["cluster", "random-uuid"]).output().unwrap();
    let id = String::from_utf8(generated.stdout).unwrap();
    assert_eq!(id.trim().len(), 22);
    cluster.format(1, id.trim());
    let text = meta_properties(&cluster.data(1));
    assert!(text.contains(&format!("cluster.id={id}")), "{text}");
    assert!(text.contains("ringlog.format=3\n"), "{text}");

    cluster.format(1, id.trim());
    assert_rejected(
        &cluster.try_format(1, &["-t", CLUSTER_ID]),
        "belongs to cluster",
    );
    assert_eq!(meta_properties(&cluster.data(1)), text);
}

#[test]
fn a_bootstrap_server_that_may_be_another_host_does_not_make_a_single_node() {
    let mut cluster = TestCluster::new(&THREE, &[]);
    let listeners = format!(
        "listeners=PLAINTEXT://{},CONTROLLER://:9093",
        cluster.address(1)
    );
    cluster.configure(1, &listeners);
    cluster.configure(1, "controller.quorum.voters=");
    cluster.configure(1, "controller.quorum.bootstrap.servers=other.invalid:9093");
    let doubt = "may be this node or another one";
    assert_rejected(&cluster.try_format(1, &["-t", CLUSTER_ID]), doubt);
    assert_start_rejected(&mut cluster, 1, &[doubt]);
    cluster.try_format(1, &["-t", CLUSTER_ID, "--no-initial-controllers"]);
    assert!(meta_properties(&cluster.data(1)).contains("ringlog.format=3\n"));
}

#[test]
fn an_added_directory_gets_the_members_format() {
    let mut cluster = TestCluster::new(&THREE, &[]);
    cluster.format(1, CLUSTER_ID);
    let (first, second) = (cluster.data(1), cluster.data(1).with_extension("more"));
    let log_dirs = format!("log.dirs={},{}", first.display(), second.display());
    cluster.configure(1, &log_dirs);
    assert_start_rejected(
        &mut cluster,
        1,
        &["has no meta.properties", "ringlog format"],
    );
    assert!(cluster.try_format(1, &[]).status.success());
    assert!(meta_properties(&second).contains("ringlog.format=3\n"));
}

#[test]
fn one_voter_is_a_member_only_if_the_id_is_an_option() {
    let cluster = TestCluster::new(&THREE[..1], &[]);
    assert!(
        cluster
            .try_format(1, &["-o", "cluster.id=a"])
            .status
            .success()
    );
    assert!(meta_properties(&cluster.data(1)).contains("ringlog.format=1\n"));
    cluster.wipe(1);
    let standalone = cluster.try_format(1, &["-t", CLUSTER_ID, "--standalone"]);
    assert_rejected(&standalone, "controller.quorum.voters defines a static one");
    cluster.format(1, CLUSTER_ID);
    assert!(meta_properties(&cluster.data(1)).contains("ringlog.format=3\n"));

    let before = contents(&cluster.data(1));
    let failed = start_in_vain(&cluster.data(1), &[], || Ok(()));
    failed.check(&["belongs to a cluster member", "controller.quorum.voters"]);
    assert!(contents(&cluster.data(1)) == before);
}

#[test]
fn a_single_nodes_directory_is_kept_and_needs_both_roles() {
    let mut cluster = TestCluster::new(&[(1, Roles::Broker), (2, Roles::Controller)], &[]);
    copy(Path::new(FORMAT_1), &cluster.data(1));
    assert_start_rejected(&mut cluster, 1, &["process.roles=broker,controller"]);

    let cluster = TestCluster::new(&THREE, &[]);
    copy(Path::new(FORMAT_1), &cluster.data(1));
    let before = contents(&cluster.data(1));
    assert!(cluster.try_format(1, &[]).status.success());
    assert!(contents(&cluster.data(1)) == before);
}

#[test]
fn a_member_does_not_import_kafkas_directory() {
    let mut cluster = TestCluster::new(&THREE, &[]);
    copy(Path::new(SAMPLE), &cluster.data(1));
    assert_start_rejected(&mut cluster, 1, &["Apache Kafka", "multi-node"]);
}

#[test]
fn a_zookeeper_file_starts_a_single_node_and_gives_the_lines_for_a_cluster() {
    let mut cluster = TestCluster::new(&[(111, Roles::Broker)], &["zookeeper.connect=zk:2181"]);
    cluster.configure(111, "process.roles=\ncontroller.listener.names=");
    cluster.start_nodes(&[111]);
    crate::topics::works(&mut cluster.connect(111), "t");
    let (log, address) = (cluster.log(111), cluster.address(111));
    let controller = format!("{}:{}", address.ip(), address.port() + 10_000);
    for line in [
        "\nprocess.roles=broker,controller\n".to_owned(),
        format!("\nlisteners=PLAINTEXT://{address},CONTROLLER://{controller}\n"),
        format!("\ncontroller.quorum.voters=111@{controller},"),
    ] {
        assert!(log.contains(&line), "{line}: {log}");
    }
}

/// Reads the `KEY: value` lines of the Compose file's shared settings and of each service.
#[test]
fn the_compose_files_settings_format_three_members() {
    let variables = |text: &'static str| {
        let pairs = text.lines().filter_map(|line| line.trim().split_once(": "));
        let pairs = pairs.filter(|(name, _)| name.starts_with("KAFKA_") || *name == "CLUSTER_ID");
        pairs.map(|(name, value)| (name, value.trim_matches('"')))
    };
    let mut parts = include_str!("../../../compose.yaml").split("<<: *settings");
    let shared = parts.next().unwrap();
    let services: Vec<_> = parts.collect();
    assert_eq!(services.len(), 3);
    for (id, service) in (1..).zip(services) {
        let directory = crate::broker::directory();
        let mut format = ringlog();
        format.args(["format", "--env"]).env_clear();
        format.envs(variables(shared).chain(variables(service)));
        let output = format.env("KAFKA_LOG_DIRS", directory.path()).output();
        let stderr = String::from_utf8(output.unwrap().stderr).unwrap();
        assert!(
            !stderr.contains("WARN") && !stderr.contains("ringlog: "),
            "{stderr}"
        );
        let text = meta_properties(directory.path());
        assert!(text.contains(&format!("node.id={id}\n")) && text.contains("format=3"));
    }
}

const DIRECTORY_IDS: [&str; 3] = [
    "JEXY6aqzQY-32P5TStzaFg",
    "MvDxzVmcRsaTz33bUuRU6A",
    "07R5amHmR32VDA6jHkGbTA",
];

/// Configures three nodes whose only bootstrap server is the first. Returns their voter list too.
fn dynamic_cluster() -> (TestCluster, String) {
    let cluster = TestCluster::new(&THREE, &["controller.quorum.voters="]);
    let first = cluster.controller_address(1);
    let entries = (1..).zip(DIRECTORY_IDS).map(|(id, directory_id)| {
        cluster.configure(id, &format!("controller.quorum.bootstrap.servers={first}"));
        format!("{id}@{}:{directory_id}", cluster.controller_address(id))
    });
    let list = entries.collect::<Vec<_>>().join(",");
    (cluster, list)
}

/// Returns the output of a format that must succeed.
fn formatted(cluster: &TestCluster, id: i32, arguments: &[&str]) -> String {
    let output = cluster.try_format(id, arguments);
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{stderr}");
    String::from_utf8(output.stdout).unwrap()
}

#[test]
fn initial_controllers_form_a_cluster_with_any_cluster_id() {
    const ID: &str = " ciWo7IWazngRchmPES6q5A==\nnode.id=7";
    let (mut cluster, list) = dynamic_cluster();
    let arguments = ["-t", ID, "--initial-controllers", &list];
    for id in 1..=3 {
        assert_eq!(formatted(&cluster, id, &arguments).lines().count(), 1);
        cluster.configure(id, "controller.quorum.wait.for.all.voters.enable=false");
    }
    cluster.start_nodes(&[1, 2]);
    assert_eq!(cluster.metadata(2).cluster_id, Some(text(ID)));
    let quorum = describe_quorum(&mut cluster.connect(1), 2);
    let voters = quorum.topics[0].partitions[0].current_voters.iter();
    let ids =
        voters.map(|it| ringlog_protocol::types::DirectoryId(it.replica_directory_id.into_bytes()));
    assert!(ids.map(|id| id.to_string()).eq(DIRECTORY_IDS));

    // The offsets topic waits for the third voter instead of getting two replicas for good.
    let find = FindCoordinatorRequest::default().with_key(text("g"));
    assert_ne!(cluster.connect(1).call(3, &find).error_code, 0);
    cluster.start_nodes(&[3]);
    let replica_count = wait_for("the offsets topic", || {
        cluster.connect(1).call(3, &find);
        let topics = cluster.metadata(1).topics;
        Some(topics.first()?.partitions.first()?.replica_nodes.len())
    });
    assert_eq!(replica_count, 3);

    // An empty disk gets the directory ID of the lost one, but neither its vote nor its records.
    let topic = cluster.create_topic("t", &[&[3, 1, 2]], &[]);
    cluster.produce(&topic, 0, &batch(&[b"kept"]));
    cluster.kill(3);
    cluster.wipe(3);
    cluster.wait_for_isr(&topic, 0, &[1, 2]);
    formatted(&cluster, 3, &arguments);
    cluster.start_nodes(&[3]);
    cluster.wait_for_isr(&topic, 0, &[1, 2, 3]);
    cluster.stop(1);
    cluster.create_topic("decided-by-2-and-3", &[&[2, 3]], &[]);
    assert_eq!(cluster.produce(&topic, 0, &batch(&[b"next"])), 1);
}

#[test]
fn kafkas_options_take_effect_or_are_reported() {
    let (cluster, list) = dynamic_cluster();
    let refused = |arguments: &[&str], cause| {
        let output = cluster.try_format(1, &[&["-t", CLUSTER_ID], arguments].concat());
        assert_rejected(&output, cause);
    };
    refused(&["-I", &list, "-s"], "cannot be used with");
    refused(&["-I", "1@host:9093"], "id@host:port:directory");
    refused(
        &["-I", &list, "-o", "controller.quorum.voters=1@h:1"],
        "static",
    );
    refused(&["-s", "-r", "2.8"], "from 3.3 to 4.4");
    refused(&["-s", "-f", "nothing=1"], "unknown feature");
    refused(&["-s", "-f", "group.version=2"], "levels 0 to 1");
    refused(
        &["-s", "-r", "4.1", "-f", "metadata.version=27"],
        "omit one",
    );
    assert!(!cluster.data(1).exists());

    let line = "-t a -g --release-version=3.9 -f kraft.version=1 -f group.version=0 --standalone";
    let output = formatted(&cluster, 1, &Vec::from_iter(line.split(' ')));
    for note in [
        "asks for metadata.version=21, but the node starts with metadata.version=27",
        "kraft.version=1 is in effect",
        "starts with group.version=1",
    ] {
        assert!(output.contains(note), "{note}: {output}");
    }
    let before = meta_properties(&cluster.data(1));
    let output = formatted(&cluster, 1, &["-t", "a", "--initial", &list]);
    assert!(
        output.contains("--initial-controllers has no effect"),
        "{output}"
    );
    assert_eq!(meta_properties(&cluster.data(1)), before);

    let (first, _) = list.split_once(',').unwrap();
    let output = formatted(&cluster, 2, &["-t", "a", "-I", first]);
    assert!(output.contains("starts as an observer"), "{output}");

    let mut format = cluster.command(3, "format --env -t a");
    format.env_clear().env("KAFKA_INITIAL_CONTROLLERS", &list);
    assert!(format.output().unwrap().status.success());
    let stored = meta_properties(&cluster.data(3));
    assert!(stored.contains(&list), "{stored}");
    assert!(stored.contains(&format!("directory.id={}", DIRECTORY_IDS[2])));
}

#[test]
fn ignore_formatted_skips_kafkas_directory_of_the_same_cluster() {
    let cluster = TestCluster::new(&THREE[..1], &[]);
    copy(Path::new(SAMPLE), &cluster.data(1));
    let before = contents(&cluster.data(1));
    let other = cluster.try_format(1, &["-g", "-t", CLUSTER_ID]);
    assert_rejected(&other, "belongs to cluster");
    let output = formatted(&cluster, 1, &["-g", "-t", "MkU3OEVBNTcwNTJENDM2Qg"]);
    assert!(output.contains("`ringlog start` imports it"), "{output}");
    assert!(contents(&cluster.data(1)) == before);
}

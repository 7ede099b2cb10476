//! The commands behind the Helm chart's hooks. `tests/image/run` tests them in the chart.

use std::fs::{self, File};
use std::net::Ipv4Addr;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::Child;

use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;

use crate::cluster::replication::MIN_ISR_2;
use crate::cluster_harness::{Roles, TestCluster, random_loopback_host, wait_for};
use crate::program::{Ran, ringlog};

const INTENT_PORT: u16 = 19_400;

/// Starts three voters. Each has its controller listener on its own host, as pods do.
fn start() -> TestCluster {
    let hosts: [Ipv4Addr; 3] = std::array::from_fn(|_| random_loopback_host());
    let mut cluster = TestCluster::new(&[1, 2, 3].map(|id| (id, Roles::Combined)), &[]);
    let voters = (1..).zip(hosts).map(|(id, it)| format!("{id}@{it}:19401"));
    let voters = Vec::from_iter(voters).join(",");
    for (id, host) in (1..).zip(hosts) {
        let client = cluster.address(id);
        let listeners = format!("listeners=PLAINTEXT://{client},CONTROLLER://{host}:19401");
        cluster.configure(
            id,
            &format!("{listeners}\ncontroller.quorum.voters={voters}"),
        );
    }
    cluster.format_and_start(&[1, 2, 3]);
    cluster
}

/// A preStop hook. Dropping it ends its processes, as the end of its container does.
struct Hook {
    process: Child,
    log: PathBuf,
}

impl Hook {
    fn start(cluster: &TestCluster, id: i32, wait_seconds: u32) -> Hook {
        let log = cluster
            .data(id)
            .with_extension(fastrand::u64(..).to_string());
        let line =
            format!("image await-stop --port {INTENT_PORT} --wait-until-safe {wait_seconds}");
        let mut command = cluster.command(id, &line);
        command.process_group(0).stderr(File::create(&log).unwrap());
        let process = command.spawn().unwrap();
        Hook { process, log }
    }

    fn output(&self) -> String {
        fs::read_to_string(&self.log).unwrap()
    }

    fn exit_code(&mut self) -> Option<i32> {
        self.process.try_wait().unwrap()?.code()
    }

    fn assert_waits(&mut self, reason: &str) {
        wait_for(reason, || {
            assert_eq!(self.exit_code(), None, "{}", self.output());
            self.output().contains(reason).then_some(())
        });
    }

    fn assert_exits(&mut self, code: i32, text: &str) {
        let actual = wait_for("the hook to exit", || self.exit_code());
        let output = self.output();
        assert!(actual == code && output.contains(text), "{actual} {output}");
    }
}

impl Drop for Hook {
    fn drop(&mut self) {
        let _ = killpg(Pid::from_raw(self.process.id() as i32), Signal::SIGKILL);
        self.process.wait().unwrap();
    }
}

#[test]
fn of_two_pods_that_are_deleted_together_one_waits_until_the_other_is_back() {
    let mut cluster = start();
    cluster.create_topic("t", &[&[1, 2, 3]], &[MIN_ISR_2]);
    // No wait can keep these partitions available.
    cluster.create_topic("single", &[&[1], &[2]], &[]);
    let mut hooks = Vec::from([1, 2].map(|id| (id, Hook::start(&cluster, id, 600))));
    let index = wait_for("a hook to pass", || {
        hooks
            .iter_mut()
            .position(|(_, it)| it.exit_code().is_some())
    });
    let (first_id, mut first) = hooks.remove(index);
    let (_, mut second) = hooks.remove(0);
    first.assert_exits(0, "It is safe");
    // The first node still runs, and its hook has exited.
    let mut third = Hook::start(&cluster, first_id, 600);
    third.assert_exits(0, "");
    second.assert_waits(&format!("Node {first_id} stops first"));

    cluster.stop(first_id);
    drop(first);
    second.assert_waits("reject writes: t-0");
    cluster.start_nodes(&[first_id]);
    second.assert_exits(0, "It is safe");
}

#[test]
fn a_pod_that_has_passed_holds_back_a_later_one_until_that_gives_up() {
    let cluster = start();
    let mut first = Hook::start(&cluster, 1, 600);
    first.assert_exits(0, "It is safe");
    Hook::start(&cluster, 2, 6).assert_exits(1, "not safe to stop node 2 after 6 s");
}

#[test]
fn no_pod_waits_if_all_are_deleted() {
    let mut cluster = start();
    cluster.stop(3);
    let mut hooks = [1, 2].map(|id| Hook::start(&cluster, id, 600));
    hooks
        .iter_mut()
        .for_each(|it| it.assert_waits("1 of 3 voters"));
    let mut last = Hook::start(&cluster, 3, 600);
    hooks
        .iter_mut()
        .for_each(|it| it.assert_exits(0, "The whole cluster"));
    last.assert_exits(0, "");
}

#[test]
fn a_pod_that_has_not_started_to_serve_does_not_wait_for_a_cluster() {
    let cluster = TestCluster::new(&[1, 2, 3].map(|id| (id, Roles::Combined)), &[]);
    // On a shared host, this node would mistake its own announcement for the others'.
    let host = random_loopback_host();
    let own = format!("1@{}", cluster.controller_address(1));
    cluster.configure(1, &format!("controller.quorum.voters={own},2@{host}:19401"));
    Hook::start(&cluster, 1, 600).assert_exits(0, "has not started to serve");
}

#[test]
fn a_broker_can_be_removed_only_after_a_drain() {
    let mut cluster = TestCluster::new(
        &[(1, Roles::Combined)],
        &["cluster.balance.interval.ms=200"],
    );
    (2..=3).for_each(|id| cluster.add_node(id, Roles::Broker));
    cluster.format_and_start(&[1, 2, 3]);
    cluster.create_topic("t", &[&[2]], &[]);
    let check = |from: i32| {
        let mut command = cluster.command(1, &format!("image check-drained --from {from}"));
        Ran::from(command.output().unwrap())
    };
    let drain = |id: &str| {
        let server = cluster.address(1).to_string();
        let output = ringlog()
            .args(["cluster", "drain", id, "-b", &server])
            .output();
        Ran::from(output.unwrap()).done();
    };
    check(4).done();
    // A new topic could still place a replica on it.
    check(3).failed("broker 3 is not drained, and has 0 replicas");
    drain("3");
    check(3).done();
    check(2).failed("broker 2 is not drained, and has 1 replica");
    drain("2");
    check(2).done();
}

//! A node whose shard does not run, as on a frozen file system.

use std::fs;
use std::net::TcpStream;

use kafka_protocol::messages::ApiVersionsRequest;
use nix::libc;
use nix::sys::wait::{WaitPidFlag, waitpid};
use nix::unistd::Pid;

use crate::cluster::start::status;
use crate::cluster_harness::{TestCluster, wait_for};
use crate::records::batch;
use crate::wire::{Outcome, Wire};

/// Keeps one thread of a child process stopped.
struct Blocked(libc::pid_t);

impl Blocked {
    fn shard(process: Pid, shard: usize) -> Blocked {
        let mut tasks = fs::read_dir(format!("/proc/{process}/task"))
            .unwrap()
            .flatten();
        // Threads are listed by age, and those that inherit a shard's name are younger.
        let task = tasks.find(|task| {
            let name = fs::read_to_string(task.path().join("comm"));
            name.is_ok_and(|it| it == format!("shard-{shard}\n"))
        });
        let thread: libc::pid_t = task.unwrap().file_name().to_string_lossy().parse().unwrap();
        for request in [libc::PTRACE_SEIZE, libc::PTRACE_INTERRUPT] {
            // SAFETY: these requests access no memory.
            assert_eq!(
                unsafe { libc::ptrace(request, thread, 0_usize, 0_usize) },
                0
            );
        }
        waitpid(Pid::from_raw(thread), Some(WaitPidFlag::__WALL)).unwrap();
        Blocked(thread)
    }
}

impl Drop for Blocked {
    fn drop(&mut self) {
        // SAFETY: this request accesses no memory.
        unsafe { libc::ptrace(libc::PTRACE_DETACH, self.0, 0_usize, 0_usize) };
    }
}

fn is_closed(mut wire: Wire) -> bool {
    !matches!(wire.read(), Outcome::Frame(_))
}

fn block_and_resume(shard: usize) {
    let settings = [
        "shards=2",
        "memory.total.bytes=134217728",
        "broker.session.timeout.ms=3000",
    ];
    let cluster = TestCluster::start(1, &settings);
    let topic = cluster.create_topic("t", &[&[1]], &[]);
    let pages = cluster.metrics_address(1);
    let mut served = [(); 4].map(|()| cluster.connect(1));
    for wire in &mut served {
        wire.call(0, &ApiVersionsRequest::default());
    }
    let blocked = Blocked::shard(cluster.pid(1), shard);
    let unserved = [(); 4].map(|()| cluster.connect(1));
    let _silent = TcpStream::connect(pages).unwrap();
    assert_eq!(status(pages, "/healthz"), Some(200));
    assert!(served.into_iter().chain(unserved).all(is_closed));
    assert!(is_closed(cluster.connect(1)));
    let statuses = ["/healthz", "/readyz", "/metrics"].map(|path| status(pages, path));
    assert_eq!(statuses, [200, 503, 503].map(Some));
    drop(blocked);
    wait_for("/readyz", || {
        status(pages, "/readyz").filter(|it| *it == 200)
    });
    assert_eq!(cluster.produce(&topic, 0, &batch(&["a"])), 0);
}

#[test]
fn probes_respond_and_clients_are_disconnected_while_shard_0_is_blocked() {
    block_and_resume(0);
}

#[test]
fn probes_respond_and_clients_are_disconnected_while_another_shard_is_blocked() {
    block_and_resume(1);
}

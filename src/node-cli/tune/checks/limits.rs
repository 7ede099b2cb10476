//! Resource limits, and access to io_uring. Only the operator can change them.

use std::num::NonZeroU16;
use std::path::PathBuf;

use ringlog_config::IoDriver;
use ringlog_io::{check_io_uring, locked_memory_wanted};

use super::setting::sysctl;
use crate::tune::finding::{Advice, Finding};
use crate::tune::host::Host;
use crate::tune::tree::{Tree, unexpected};

/// Enough for 25,000 partitions and about 45,000 connections (docs/resources.md).
const OPEN_FILES_MIN: u64 = 100_000;

/// In bytes.
const LOCKED_MIN: u64 = 8 << 20;

pub(super) fn check(host: &Host, pid: Option<u32>) -> Vec<Finding> {
    let subject = pid.map_or("this shell".to_owned(), |pid| format!("process {pid}"));
    let files = Advice {
        check: "limits.open_files",
        subject: subject.clone(),
        recommended: format!("at least {OPEN_FILES_MIN} (LimitNOFILE= or `ulimit -n`)"),
        reason: "Each partition needs two file descriptors, and each connection one.",
    };
    let shard_count = host.cpus.as_ref().map_or(1, |it| it.shard_count);
    let locked_min = LOCKED_MIN.max(locked_memory_wanted(shard_count, page_size(host.tree)));
    let locked = Advice {
        check: "limits.locked_memory",
        subject,
        recommended: format!("at least {locked_min} bytes (LimitMEMLOCK= or `ulimit -l`)"),
        reason: "Some kernels count io_uring's rings as locked memory. With too little, the \
                 broker uses smaller queues or epoll.",
    };
    let process = pid.map_or("self".to_owned(), |pid| pid.to_string());
    let path = PathBuf::from(format!("/proc/{process}/limits"));
    // The hard limit counts, because the broker raises its soft limit to it.
    let judge = |advice: Advice, row: &str, min: u64| {
        let text = match host.tree.read(&path) {
            Ok(text) => text,
            Err(error) => return advice.unknown(error),
        };
        let limits = text.lines().find_map(|line| line.strip_prefix(row));
        let hard = limits.and_then(|it| it.split_whitespace().nth(1));
        match (hard, hard.and_then(|it| it.parse::<u64>().ok())) {
            (Some("unlimited"), _) => advice.judge(true, "unlimited"),
            (_, Some(hard)) => advice.judge(hard >= min, hard),
            _ => advice.unknown(unexpected(&path)),
        }
    };
    let mut findings = vec![
        judge(files, "Max open files", OPEN_FILES_MIN),
        judge(locked, "Max locked memory", locked_min),
        io_uring(host.tree),
    ];
    findings.extend(
        host.tree
            .is_this_host()
            .then(|| driver(host.config.io_driver())),
    );
    findings
}

/// Tries io_uring in this process, because no file shows what a system call filter denies.
fn driver(wanted: Option<IoDriver>) -> Finding {
    let advice = Advice {
        check: "io.driver",
        subject: "this shell".to_owned(),
        recommended: "io_uring".to_owned(),
        reason: "The epoll driver gives the same guarantees, but needs more CPU time.",
    };
    if wanted == Some(IoDriver::Epoll) {
        return advice.not_applicable("epoll, as configured");
    }
    match check_io_uring() {
        Ok(()) => advice.judge(true, IoDriver::IoUring),
        Err(cause) if wanted.is_none() => advice.judge(false, format!("epoll: {cause}")),
        Err(cause) => advice.judge(false, format!("none, so startup fails: {cause}")),
    }
}

/// Returns the inspected host's page size in bytes.
fn page_size(tree: &Tree) -> Option<usize> {
    let text = tree.read("/proc/self/smaps").ok()?;
    let size = text
        .lines()
        .find_map(|it| it.strip_prefix("KernelPageSize:"))?;
    let kib: NonZeroU16 = size.split_whitespace().next()?.parse().ok()?;
    Some(usize::from(kib.get()) << 10)
}

fn io_uring(tree: &Tree) -> Finding {
    let advice = Advice {
        check: "limits.io_uring",
        subject: "kernel.io_uring_disabled".to_owned(),
        recommended: "0, or 1 with the broker's user in kernel.io_uring_group".to_owned(),
        reason: "Without io_uring, the broker uses epoll. `apply` does not change security \
                 policy.",
    };
    let group = tree.number(sysctl("kernel.io_uring_group"));
    match (tree.number(sysctl(&advice.subject)), group) {
        (Ok(1), Ok(group)) => advice.judge(true, format!("1, except for group {group}")),
        (Ok(value), _) => advice.judge(value == 0, value),
        (Err(error), _) => advice.unreadable(&error, "the kernel has no such setting"),
    }
}

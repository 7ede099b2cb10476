//! `ringlog tune check`.

use std::fs;

use crate::fake_host::{CPU, FakeHost, Findings, stdout_of};
use crate::program::ringlog;

#[test]
fn a_two_socket_server_is_checked_down_to_its_nvme_queues() {
    let host = FakeHost::server();
    let before = host.values();
    let findings = host.check("");
    assert_eq!(
        findings.with_status("fixable"),
        "cpu.governor numa.balancing irq.network disk.scheduler disk.scheduler memory.thp \
         memory.swappiness net.send_buffer net.slow_start"
    );
    assert_eq!(findings.with_status("manual"), "");
    assert_eq!(findings.with_status("unknown"), "");
    assert_eq!(findings.field("fs.type", "current"), "xfs");
    assert_eq!(
        findings.field("disk.scheduler", "subject"),
        "nvme0n1 | nvme1c1n1"
    );
    assert_eq!(
        findings.field("disk.scheduler", "current"),
        "mq-deadline | kyber"
    );
    assert_eq!(
        findings.field("disk.write_cache", "subject"),
        "nvme0n1 | nvme1c1n1 | dm-0 | md0 | nvme1n1"
    );
    assert!(findings.field("irq.disk", "current").contains("4 managed"));
    assert_eq!(findings.field("irq.network", "subject"), "eth0");
    assert!(
        findings
            .field("irq.network", "recommended")
            .ends_with("CPUs 32-63")
    );
    let brief = host.tune("check");
    assert_eq!(brief.lines().filter(|it| it.starts_with('[')).count(), 9);
    assert!(
        brief.contains(" not applicable; see --details.\n"),
        "{brief}"
    );
    let text = host.tune("check --details");
    assert!(text.starts_with(brief.split("\n\n").next().unwrap()));
    assert!(text.contains("[fixable] cpu.governor: CPUs 0-63\n    current:     powersave\n"));
    assert!(text.rfind("[fixable]") < text.find("[ok]"), "{text}");
    assert!(text.lines().all(|line| line.len() <= 80), "{text}");
    assert!(host.tune_fails("check --strict").contains("in 9 of"));
    assert_eq!(host.values(), before);
    assert!(!host.path("var").exists());
}

#[test]
fn the_configuration_and_the_profile_select_what_is_checked() {
    let host = FakeHost::server();
    let findings = host.check("-o shard.cpus=0-7 -o socket.receive.buffer.bytes=1048576");
    assert_eq!(findings.field("cpu.governor", "subject"), "CPUs 0-7");
    assert_eq!(findings.field("numa.placement", "status"), "manual");
    assert!(
        findings
            .field("numa.placement", "current")
            .contains("eth0 on node 1")
    );
    assert_eq!(
        findings.field("net.receive_buffer", "subject"),
        "net.core.rmem_max"
    );
    assert_eq!(findings.field("net.receive_buffer", "status"), "fixable");

    let findings = host.check("--profile latency -o shard.cpus=0-59");
    assert_eq!(findings.field("cpu.idle", "current"), "no limit");
    assert_eq!(findings.field("net.slow_start", "status"), "fixable");
    assert!(
        findings
            .field("irq.network", "recommended")
            .ends_with("CPUs 60-63")
    );

    let findings = host.check("-o shards=8 -o listeners=PLAINTEXT://localhost:9092");
    assert_eq!(findings.field("numa.balancing", "status"), "not-applicable");
    assert!(
        findings
            .field("irq.network", "current")
            .contains("loopback")
    );
    assert!(host.tune_fails("check -o shard.cpus=64").contains("CPU 64"));

    host.put("proc/812/comm", "irqbalance");
    host.put(
        "proc/900/limits",
        "Max open files 1024 4096 files\nMax locked memory 1 unlimited",
    );
    let findings = host.check("--pid 900");
    assert_eq!(
        findings.with_status("manual"),
        "irq.network irq.balancer limits.open_files"
    );
}

#[test]
fn locked_memory_and_huge_pages_follow_the_page_size() {
    let host = FakeHost::server();
    let huge_pages = "sys/kernel/mm/transparent_hugepage";
    host.put(&format!("{huge_pages}/enabled"), "always madvise [never]");
    for (page_kib, huge_size, shards, locked, thp) in [
        (4, "2097152", 78, "ok", "fixable"),
        (4, "2097152", 79, "manual", "fixable"),
        (64, "536870912", 8, "ok", "ok"),
        (64, "536870912", 9, "manual", "ok"),
    ] {
        host.put("proc/self/smaps", &format!("KernelPageSize: {page_kib} kB"));
        host.put(&format!("{huge_pages}/hpage_pmd_size"), huge_size);
        let findings = host.check(&format!("-o shards={shards}"));
        assert_eq!(findings.field("limits.locked_memory", "status"), locked);
        assert_eq!(findings.field("memory.thp", "status"), thp);
    }
}

#[test]
fn a_virtual_machine_has_no_governor_and_no_numa() {
    let findings = FakeHost::virtual_machine().check("--profile latency");
    assert_eq!(
        findings.with_status("not-applicable"),
        "cpu.governor cpu.idle numa.placement numa.balancing numa.zone_reclaim \
         disk.journal memory.swappiness net.replication_receive net.replication_send \
         limits.io_uring"
    );
    assert_eq!(findings.field("disk.scheduler", "recommended"), "none");
    assert_eq!(
        findings.field("fs.type", "current"),
        "ext4 without a journal"
    );
    assert_eq!(findings.with_status("manual"), "fs.type");
    assert!(
        findings
            .field("irq.network", "current")
            .ends_with("1 placed, 1 misplaced")
    );
}

#[test]
fn settings_that_lose_records_are_reported_and_never_written() {
    let host = FakeHost::virtual_machine();
    host.put("sys/block/vda/queue/write_cache", "write through");
    host.put("proc/fs/ext4/vda/options", "rw\nnobarrier");
    let findings = host.check("");
    assert_eq!(
        findings.with_status("manual"),
        "disk.write_cache fs.type fs.options"
    );
    assert_eq!(findings.field("fs.options", "current"), "nobarrier");
    assert!(host.tune("apply --yes").contains("manual action"));
    assert_eq!(host.get("sys/block/vda/queue/write_cache"), "write through");
    host.put("sys/block/vda/cache_type", "write through");
    assert_eq!(host.check("").field("disk.write_cache", "status"), "ok");

    let host = FakeHost::server();
    host.put("sys/block/md0/queue/write_cache", "write through");
    let statuses = host.check("").field("disk.write_cache", "status");
    assert_eq!(statuses, "ok | ok | ok | manual | ok");
}

#[test]
fn log_directories_are_found_through_links_escapes_and_anonymous_devices() {
    let host = FakeHost::virtual_machine();
    host.put("mnt/log disk/a/x", "");
    host.link("data", "mnt/log disk");
    host.link("sys/class/block/vda", "sys/block/vda");
    let mounts = "1 0 0:5 / / rw - overlay overlay rw\n\
                  2 1 0:6 / /mnt/log\\040disk rw - tmpfs tmpfs rw\n\
                  3 2 0:7 / /mnt/log\\040disk rw - btrfs /dev/vda rw";
    host.put("proc/self/mountinfo", mounts);
    let findings = host.check("-o log.dirs=/data/a/new,/other");
    assert_eq!(findings.field("fs.type", "current"), "btrfs | overlay");
    assert_eq!(findings.field("disk.scheduler", "subject"), "vda");
    assert_eq!(findings.field("disk.device", "subject"), "/other");
}

#[test]
fn the_journal_belongs_on_another_disk_than_a_rotating_one() {
    let host = FakeHost::virtual_machine();
    for (name, number) in [("sda", "8:0"), ("sdb", "8:16")] {
        host.put(&format!("sys/block/{name}/queue/rotational"), "1");
        host.link(
            &format!("sys/dev/block/{number}"),
            &format!("sys/block/{name}"),
        );
    }
    let mounts = "1 0 8:0 / / rw - xfs /dev/sda rw\n2 1 8:16 / /fast rw - ext4 /dev/sdb rw";
    host.put("proc/self/mountinfo", mounts);
    for (options, status, current) in [
        ("", "manual", "in the log directory, on a rotating disk"),
        ("-o shard.journal.dir=/slow", "manual", "both are on sda"),
        ("-o shard.journal.dir=/fast", "ok", "/fast"),
    ] {
        let findings = host.check(options);
        assert_eq!(findings.field("disk.journal", "status"), status);
        assert_eq!(findings.field("disk.journal", "current"), current);
    }
    let findings = host.check("-o shard.journal.dir=/fast");
    assert_eq!(findings.field("disk.scheduler", "subject"), "sda | sdb");
}

#[test]
fn missing_and_odd_files_are_unknown_and_not_changed() {
    let empty = FakeHost::empty();
    let findings = empty.check("--profile latency");
    assert_eq!(
        findings.with_status("ok") + &findings.with_status("fixable"),
        ""
    );
    assert!(
        findings
            .field("cpu.governor", "current")
            .contains("/sys/devices/system/cpu/online")
    );
    assert!(empty.tune("apply --yes").contains("Nothing to change"));

    let host = FakeHost::server();
    host.put(&format!("{CPU}/cpu6/cpufreq/scaling_governor"), "");
    host.put(
        &format!("{CPU}/cpu9/power/pm_qos_resume_latency_us"),
        "soon",
    );
    host.put("proc/irq/305/smp_affinity_list", "0-99999999999");
    host.put("proc/sys/net/ipv4/tcp_wmem", "4096 lots");
    host.put("proc/self/limits", "Max open files");
    host.put("sys/kernel/mm/transparent_hugepage/enabled", "\x1b[2J");
    host.put("sys/block/nvme0n1/queue/scheduler", "none kyber");
    fs::remove_file(host.path("proc/sys/vm/swappiness")).unwrap();
    fs::create_dir(host.path("proc/sys/vm/swappiness")).unwrap();
    host.link("sys/block/md0/slaves/dm-0", "sys/block/dm-0");
    host.link("sys/block/md0/slaves/gone", "nowhere");
    assert_eq!(
        host.check("--profile latency").with_status("unknown"),
        "cpu.governor cpu.idle irq.network disk.scheduler memory.thp memory.swappiness \
         net.send_buffer limits.open_files limits.locked_memory"
    );
    assert!(
        !host
            .tune("check --details -o log.dirs=/data/\x1b[2J")
            .contains('\x1b')
    );
}

#[test]
fn every_finding_on_this_host_has_a_value_a_recommendation_and_a_reason() {
    let mut command = ringlog();
    let output = command.args(["tune", "check", "--json"]).output().unwrap();
    let findings = Findings::parse(&stdout_of(output));
    assert_ne!(findings.field("fs.options", "status"), "unknown");
    assert_ne!(findings.field("limits.open_files", "status"), "unknown");
    for finding in &findings.0 {
        for field in ["subject", "current", "recommended", "reason"] {
            assert_ne!(finding[field].as_str().unwrap(), "", "{finding}");
        }
    }
}

#[test]
fn xfs_on_a_kernel_that_hides_failed_flushes_is_reported() {
    let host = FakeHost::server();
    for (release, status) in [
        ("5.10.0-28-amd64", "manual"),
        ("5.19.17", "manual"),
        ("6.0.0", "ok"),
    ] {
        host.put("proc/sys/kernel/osrelease", release);
        assert_eq!(
            host.check("").field("fs.type", "status"),
            status,
            "{release}"
        );
    }
}

/// Before Linux 6.18, these counters are the only evidence.
#[test]
fn fast_commit_is_found_by_its_counters() {
    let host = FakeHost::virtual_machine();
    host.put("sys/fs/ext4/vda/journal_task", "212");
    for (release, commits, ineligible, current) in [
        ("5.10.0", 0, 9, "no harmful option"),
        ("5.10.0", 10, 0, "fast_commit"),
        ("6.1.0", 0, 0, "no harmful option"),
        ("6.1.0", 0, 1, "fast_commit"),
    ] {
        host.put("proc/sys/kernel/osrelease", release);
        let counters = format!("fc stats:\n{commits} commits\n{ineligible} ineligible");
        host.put("proc/fs/ext4/vda/fc_info", &counters);
        assert_eq!(host.check("").field("fs.options", "current"), current);
    }
}

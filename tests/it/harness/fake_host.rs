//! Directories that imitate the sysfs and procfs of a host, for `ringlog tune --root`.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};

use serde_json::Value;
use tempfile::TempDir;

use crate::broker::directory;
use crate::program::ringlog;

pub(crate) const CPU: &str = "sys/devices/system/cpu";
pub(crate) const BOOT_ID: &str = "proc/sys/kernel/random/boot_id";
pub(crate) const RECORD: &str = "var/lib/ringlog-tune/undo.json";

/// The PCI functions of the server's network interface and of its two NVMe controllers.
const NIC: &str = "sys/devices/pci0000:80/0000:81:00.0";
const NVME: [&str; 2] = [
    "sys/devices/pci0000:00/0000:01:00.0",
    "sys/devices/pci0000:80/0000:82:00.0",
];

pub(crate) struct FakeHost {
    root: TempDir,
}

impl FakeHost {
    pub(crate) fn empty() -> FakeHost {
        FakeHost { root: directory() }
    }

    /// A host with a distribution's default settings, and no devices.
    fn untuned(online: &str) -> FakeHost {
        let host = FakeHost::empty();
        let limits = "Max open files   1024   524288   files\n\
                      Max locked memory   8388608   8388608   bytes";
        for (path, text) in [
            (&*format!("{CPU}/online"), online),
            (&*format!("{CPU}/isolated"), ""),
            (BOOT_ID, "first-boot"),
            ("proc/meminfo", "SwapTotal:  0 kB\nHugePages_Free:  0"),
            ("proc/self/limits", limits),
            ("proc/self/smaps", "KernelPageSize:   4 kB"),
            ("proc/sys/kernel/numa_balancing", "1"),
            ("proc/sys/vm/swappiness", "60"),
            ("proc/sys/vm/zone_reclaim_mode", "0"),
            ("proc/sys/net/core/rmem_max", "212992"),
            ("proc/sys/net/core/somaxconn", "65535"),
            ("proc/sys/net/ipv4/tcp_rmem", "4096\t131072\t33554432"),
            ("proc/sys/net/ipv4/tcp_wmem", "4096\t16384\t4194304"),
            ("proc/sys/net/ipv4/tcp_slow_start_after_idle", "1"),
            (
                "sys/devices/system/clocksource/clocksource0/current_clocksource",
                "tsc",
            ),
            (
                "sys/kernel/mm/transparent_hugepage/enabled",
                "[always] madvise never",
            ),
            (
                "sys/kernel/mm/transparent_hugepage/defrag",
                "always defer [madvise] never",
            ),
        ] {
            host.put(path, text);
        }
        host
    }

    /// Two sockets of 32 cores. `/data/a` is a volume on an array of an NVMe partition and a
    /// multipath namespace. `eth0` is on node 1, with the queue interrupts 301 to 316.
    pub(crate) fn server() -> FakeHost {
        let host = FakeHost::untuned("0-63");
        host.put("proc/meminfo", "SwapTotal:  8388604 kB\nHugePages_Free:  0");
        for cpu in 0..64 {
            let policy = format!("{CPU}/cpufreq/policy{}", cpu / 2 * 2);
            host.put(&format!("{policy}/scaling_governor"), "powersave");
            host.put(
                &format!("{policy}/scaling_available_governors"),
                "performance powersave",
            );
            host.link(&format!("{CPU}/cpu{cpu}/cpufreq"), &policy);
            host.put(&format!("{CPU}/cpu{cpu}/cpuidle/state0/name"), "POLL");
            host.put(
                &format!("{CPU}/cpu{cpu}/power/pm_qos_resume_latency_us"),
                "0",
            );
        }
        for (node, cpus) in ["0-31", "32-63"].into_iter().enumerate() {
            host.put(&format!("sys/devices/system/node/node{node}/cpulist"), cpus);
            host.put(&format!("{}/numa_node", NVME[node]), &node.to_string());
            for queue in 0..=4 {
                let name = format!("nvme{node}q{queue}");
                host.interrupt(NVME[node], 100 * (node + 1) + queue, &name, "0-63");
            }
        }
        let nvme0 = format!("{}/nvme/nvme0/nvme0n1", NVME[0]);
        let nvme1 = "sys/devices/virtual/nvme-subsystem/nvme-subsys1/nvme1n1";
        let (md, dm) = (
            "sys/devices/virtual/block/md0",
            "sys/devices/virtual/block/dm-0",
        );
        host.disk(&nvme0, Some("none [mq-deadline] kyber"));
        host.disk(
            &format!("{}/nvme/nvme1/nvme1c1n1", NVME[1]),
            Some("none [kyber]"),
        );
        for stacked in [nvme1, md, dm] {
            host.disk(stacked, None);
        }
        host.put(&format!("{nvme0}/nvme0n1p1/partition"), "1");
        host.link(
            &format!("{md}/slaves/nvme0n1p1"),
            &format!("{nvme0}/nvme0n1p1"),
        );
        host.link(&format!("{md}/slaves/nvme1n1"), nvme1);
        host.link(&format!("{dm}/slaves/md0"), md);
        host.link("sys/dev/block/253:0", dm);
        host.put(
            "proc/self/mountinfo",
            "40 1 253:0 / /data rw,noatime shared:2 - xfs /dev/mapper/logs rw,inode64\n\
             1 0 8:1 / / rw - ext4 /dev/sda1 rw\n\
             41 1 0:30 / /dat rw - tmpfs tmpfs rw",
        );
        host.interface("eth0", NIC, "up");
        host.interface("eth1", "sys/devices/pci0000:80/0000:81:00.1", "down");
        host.put(&format!("{NIC}/numa_node"), "1");
        host.put(&format!("{NIC}/local_cpulist"), "32-63");
        host.interrupt(NIC, 300, "mlx5_async0@pci:0000:81:00.0", "0-63");
        for queue in 0..16 {
            host.interrupt(NIC, 301 + queue, &format!("mlx5_comp{queue}"), "0-63");
        }
        host
    }

    /// Two virtual CPUs with virtio devices, and ext4 without a journal.
    pub(crate) fn virtual_machine() -> FakeHost {
        let host = FakeHost::untuned("0-1");
        let (disk, nic) = (
            "sys/devices/pci0000:00/0000:00:02.0",
            "sys/devices/pci0000:00/03.0",
        );
        let vda = format!("{disk}/virtio1/block/vda");
        host.put("sys/devices/system/node/node0/cpulist", "0-1");
        host.disk(&vda, Some("none [mq-deadline] kyber"));
        host.put(&format!("{vda}/queue/rotational"), "1");
        host.put(&format!("{vda}/cache_type"), "write back");
        host.link("sys/dev/block/254:0", &vda);
        host.put("sys/fs/ext4/vda/journal_task", "<none>");
        host.put(
            "proc/self/mountinfo",
            "32 2 254:0 / / rw - ext4 /dev/vda rw",
        );
        host.interrupt(disk, 35, "virtio1-config", "0-1");
        host.interrupt(disk, 36, "virtio1-req.0", "0-1");
        host.interface("eth0", &format!("{nic}/virtio2"), "up");
        host.interrupt(nic, 37, "virtio2-config", "0-1");
        host.interrupt(nic, 38, "virtio2-input.0", "0");
        host.interrupt(nic, 39, "virtio2-output.0", "0");
        host
    }

    fn disk(&self, path: &str, scheduler: Option<&str>) {
        self.put(&format!("{path}/queue/write_cache"), "write back");
        self.put(&format!("{path}/queue/rotational"), "0");
        if let Some(scheduler) = scheduler {
            self.put(&format!("{path}/queue/scheduler"), scheduler);
        }
        self.link(
            &format!("sys/block/{}", path.rsplit('/').next().unwrap()),
            path,
        );
    }

    fn interface(&self, name: &str, device: &str, state: &str) {
        self.put(&format!("{device}/vendor"), "0x1af4");
        self.put(&format!("sys/class/net/{name}/operstate"), state);
        self.link(&format!("sys/class/net/{name}/device"), device);
    }

    fn interrupt(&self, function: &str, number: usize, name: &str, cpus: &str) {
        self.put(&format!("{function}/msi_irqs/{number}"), "msix");
        self.put(&format!("sys/kernel/irq/{number}/actions"), name);
        self.put(&format!("proc/irq/{number}/smp_affinity_list"), cpus);
    }

    pub(crate) fn path(&self, path: &str) -> PathBuf {
        self.root.path().join(path)
    }

    pub(crate) fn put(&self, path: &str, text: &str) {
        fs::create_dir_all(self.path(path).parent().unwrap()).unwrap();
        fs::write(self.path(path), format!("{text}\n")).unwrap();
    }

    pub(crate) fn get(&self, path: &str) -> String {
        fs::read_to_string(self.path(path))
            .unwrap()
            .trim()
            .to_owned()
    }

    pub(crate) fn link(&self, path: &str, target: &str) {
        fs::create_dir_all(self.path(path).parent().unwrap()).unwrap();
        symlink(self.path(target), self.path(path)).unwrap();
    }

    pub(crate) fn set_mode(&self, path: &str, mode: u32) {
        fs::set_permissions(self.path(path), fs::Permissions::from_mode(mode)).unwrap();
    }

    /// Returns the value of every file in sysfs and procfs. Of `a [b] c`, that is `b`.
    pub(crate) fn values(&self) -> BTreeMap<PathBuf, String> {
        let (mut values, mut pending) =
            (BTreeMap::new(), vec![self.path("sys"), self.path("proc")]);
        while let Some(directory) = pending.pop() {
            for entry in fs::read_dir(directory).unwrap().map(Result::unwrap) {
                let kind = entry.file_type().unwrap();
                if kind.is_dir() {
                    pending.push(entry.path());
                } else if kind.is_file() {
                    let text = fs::read_to_string(entry.path()).unwrap();
                    let value = text.split(['[', ']']).nth(1).unwrap_or(&text);
                    values.insert(entry.path(), value.trim().replace('\t', " "));
                }
            }
        }
        values
    }

    /// Returns `ringlog tune` with `arguments`, separated by spaces, for this tree. The broker has
    /// the log directory `/data/a` and listens on all interfaces.
    pub(crate) fn command(&self, arguments: &str) -> Command {
        let mut words = arguments.split(' ');
        let action = words.next().unwrap();
        let mut command = ringlog();
        command
            .args(["tune", action, "--root"])
            .arg(self.root.path());
        if action != "undo" {
            command.args([
                "-o",
                "log.dirs=/data/a",
                "-o",
                "listeners=PLAINTEXT://:9092",
            ]);
        }
        command.args(words).stdin(Stdio::null());
        command
    }

    /// Runs a command that must succeed, and returns its output.
    pub(crate) fn tune(&self, arguments: &str) -> String {
        stdout_of(self.command(arguments).output().unwrap())
    }

    /// Runs a command that must fail, and returns its output and its error.
    pub(crate) fn tune_fails(&self, arguments: &str) -> String {
        let output = self.command(arguments).output().unwrap();
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert_eq!(output.status.code(), Some(1), "{text}");
        text
    }

    /// Runs `check --json` with more arguments.
    pub(crate) fn check(&self, arguments: &str) -> Findings {
        Findings::parse(&self.tune(format!("check --json {arguments}").trim()))
    }
}

pub(crate) fn stdout_of(output: Output) -> String {
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

/// Returns the path of a file in `tuning/`.
pub(crate) fn tuning_file(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("tuning")
        .join(name)
}

pub(crate) struct Findings(pub(crate) Vec<Value>);

impl Findings {
    pub(crate) fn parse(json: &str) -> Findings {
        let report: Value = serde_json::from_str(json).unwrap();
        Findings(report["findings"].as_array().unwrap().clone())
    }

    /// Returns a field of each finding of a check, separated by ` | `.
    pub(crate) fn field(&self, check: &str, field: &str) -> String {
        let findings = self.0.iter().filter(|it| it["check"] == check);
        let values: Vec<&str> = findings.map(|it| it[field].as_str().unwrap()).collect();
        values.join(" | ")
    }

    /// Returns the names of the checks with a status, separated by spaces.
    pub(crate) fn with_status(&self, status: &str) -> String {
        let findings = self.0.iter().filter(|it| it["status"] == status);
        let checks: Vec<&str> = findings.map(|it| it["check"].as_str().unwrap()).collect();
        checks.join(" ")
    }
}

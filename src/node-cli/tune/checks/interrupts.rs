//! The CPUs that handle the interrupts of disks and network interfaces.
//!
//! # Non-obvious
//! - The kernel spreads *managed* interrupts, such as those of NVMe queues, by itself and rejects
//!   writes to their affinity. Recent kernels mark the file read-only; on older ones the name is
//!   the only sign.
//! - Only misplaced interrupts move, so a driver's own even layout is kept.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use ringlog_broker::server::cpu_list_text;

use crate::tune::command::Profile;
use crate::tune::finding::{Advice, Change, Finding};
use crate::tune::host::{Cpus, Device, Host};
use crate::tune::tree::Tree;

/// Parts of the names of interrupts that carry no data.
const CONTROL_NAMES: [&str; 6] = ["-config", "async", "ctrl", "misc", "mgmnt", "mbx"];

const SPREAD_REASON: &str = "Queues that share a CPU limit the device to that CPU's speed, and an \
                             interrupt that moves loses its warm cache.";

/// A queue's interrupt whose affinity can be set.
struct Interrupt {
    path: PathBuf,
    cpus: Vec<usize>,
}

/// The queue interrupts of one device.
#[derive(Default)]
struct Queues {
    movable: Vec<Interrupt>,
    managed_count: usize,
}

/// Places the interrupts of one device after another.
struct Planner<'a> {
    host: &'a Host<'a>,
    is_balancer_running: bool,
    has_movable: bool,
    /// The interrupts that each CPU has so far.
    load: BTreeMap<usize, usize>,
}

pub(super) fn check(host: &Host) -> Vec<Finding> {
    let mut planner = Planner {
        host,
        is_balancer_running: is_running(host.tree, "irqbalance"),
        has_movable: false,
        load: BTreeMap::new(),
    };
    let no_interface = advice("irq.network", "network interfaces");
    let mut findings = match host.interfaces.as_deref() {
        None => vec![no_interface.not_applicable("the broker listens only on loopback")],
        Some([]) => vec![no_interface.not_applicable("no physical interface is up")],
        Some(all) => (all.iter().map(|it| planner.plan("irq.network", it))).collect(),
    };
    let controllers = host.disk_controllers();
    findings.extend(controllers.iter().map(|it| planner.plan("irq.disk", it)));
    findings.push(planner.balancer());
    findings
}

fn advice(check: &'static str, subject: &str) -> Advice {
    Advice {
        check,
        subject: subject.to_owned(),
        recommended: "each queue's interrupt on one CPU, spread evenly".to_owned(),
        reason: SPREAD_REASON,
    }
}

fn is_running(tree: &Tree, program: &str) -> bool {
    let names = tree.list("/proc").into_iter();
    let mut pids = names.filter(|name| name.parse::<u32>().is_ok());
    pids.any(|pid| (tree.read(format!("/proc/{pid}/comm"))).is_ok_and(|name| name == program))
}

fn queues(tree: &Tree, function: &Path) -> std::io::Result<Queues> {
    let names = tree.list(function.join("msi_irqs"));
    let mut numbers: Vec<u32> = names.iter().filter_map(|it| it.parse().ok()).collect();
    numbers.sort_unstable();
    let mut queues = Queues::default();
    for number in numbers {
        let path = PathBuf::from(format!("/proc/irq/{number}/smp_affinity_list"));
        let name = tree.read(format!("/sys/kernel/irq/{number}/actions"));
        let name = name.unwrap_or_default();
        let is_nvme = name.starts_with("nvme");
        let is_control =
            CONTROL_NAMES.iter().any(|it| name.contains(it)) || (is_nvme && name.ends_with("q0"));
        // A vector that the driver does not use has no directory.
        if is_control || !tree.exists(&path) {
            continue;
        }
        if is_nvme || name.contains("-req") || tree.is_read_only(&path) {
            queues.managed_count += 1;
        } else {
            let cpus = tree.cpus(&path)?;
            queues.movable.push(Interrupt { path, cpus });
        }
    }
    Ok(queues)
}

impl Planner<'_> {
    fn plan(&mut self, check: &'static str, device: &Device) -> Finding {
        let mut advice = advice(check, &device.name);
        let Some(function) = &device.function else {
            return advice.not_applicable("the device has no message-signalled interrupts");
        };
        let (queues, cpus) = match (queues(self.host.tree, function), &self.host.cpus) {
            (Ok(queues), Ok(cpus)) => (queues, cpus),
            (Err(error), _) => return advice.unknown(error),
            (_, Err(error)) => return advice.unknown(error),
        };
        let (movable, managed_count) = (queues.movable.len(), queues.managed_count);
        if movable + managed_count == 0 {
            return advice.unknown("/proc/irq lists none of the device's queue interrupts");
        }
        let mut current = format!("queue interrupts: {managed_count} managed by the kernel");
        if movable == 0 {
            return advice.judge(true, current);
        }
        self.has_movable = true;
        let targets = self.targets(cpus, function);
        advice.recommended += &format!(" over CPUs {}", cpu_list_text(&targets));
        let changes = spread(&queues.movable, &targets, &mut self.load);
        current += &format!(
            ", {} placed, {} misplaced",
            movable - changes.len(),
            changes.len()
        );
        if self.is_balancer_running {
            advice.judge(false, format!("{current}; irqbalance controls them"))
        } else {
            advice.fix(changes, current)
        }
    }

    /// Returns the CPUs near the device; for latency, only those without a shard if there are any.
    fn targets(&self, cpus: &Cpus, function: &Path) -> Vec<usize> {
        let local = self.host.tree.cpus(function.join("local_cpulist"));
        let local = local.unwrap_or_default();
        let prefer = |all: Vec<usize>, is_preferred: &dyn Fn(&usize) -> bool| {
            let preferred: Vec<usize> = all.iter().copied().filter(is_preferred).collect();
            if preferred.is_empty() { all } else { preferred }
        };
        let near = prefer(cpus.housekeeping.clone(), &|cpu| local.contains(cpu));
        match self.host.profile {
            Profile::Throughput => near,
            Profile::Latency => prefer(near, &|cpu| !cpus.of_shards.contains(cpu)),
        }
    }

    fn balancer(&self) -> Finding {
        let advice = Advice {
            check: "irq.balancer",
            subject: "irqbalance".to_owned(),
            recommended: "not running (`systemctl disable --now irqbalance`)".to_owned(),
            reason: "irqbalance overwrites the affinity of interrupts, so `apply` does not place \
                     them while it runs.",
        };
        match (self.has_movable, self.is_balancer_running) {
            (false, _) => advice.not_applicable("the broker uses no interrupt that can be moved"),
            (true, true) => advice.judge(false, "running"),
            (true, false) => advice.judge(true, "not running"),
        }
    }
}

/// Returns the moves after which each interrupt has one of `targets`, and no CPU has more than its
/// share of them. `load` counts the interrupts of all devices, and decides between free CPUs.
fn spread(
    interrupts: &[Interrupt],
    targets: &[usize],
    load: &mut BTreeMap<usize, usize>,
) -> Vec<Change> {
    let share = interrupts.len().div_ceil(targets.len());
    let mut room: BTreeMap<usize, usize> = targets.iter().map(|&cpu| (cpu, share)).collect();
    let mut misplaced = Vec::new();
    for interrupt in interrupts {
        match interrupt.cpus[..] {
            [cpu] if room.get(&cpu).is_some_and(|&left| left > 0) => {
                room.entry(cpu).and_modify(|left| *left -= 1);
                *load.entry(cpu).or_default() += 1;
            }
            _ => misplaced.push(interrupt),
        }
    }
    let moves = misplaced.into_iter().map(|interrupt| {
        let free = room.iter_mut().filter(|(_, left)| **left > 0);
        let idlest = free.min_by_key(|(cpu, _)| load.get(*cpu).copied().unwrap_or(0));
        let (&cpu, left) = idlest.expect("the shares add up to at least the interrupts");
        *left -= 1;
        *load.entry(cpu).or_default() += 1;
        Change {
            path: interrupt.path.clone(),
            from: cpu_list_text(&interrupt.cpus),
            to: cpu.to_string(),
        }
    });
    moves.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spreading_is_even_and_idempotent() {
        let mut random = fastrand::Rng::with_seed(37);
        for _ in 0..300 {
            let targets: Vec<usize> = (4..random.usize(5..12)).collect();
            let interrupt = |number: usize| Interrupt {
                path: number.to_string().into(),
                cpus: (0..1 + number % 2).map(|_| random.usize(0..12)).collect(),
            };
            let mut interrupts: Vec<_> = (0..targets.len() * 3 - 2).map(interrupt).collect();
            for change in spread(&interrupts, &targets, &mut BTreeMap::new()) {
                let moved = interrupts.iter_mut().find(|it| it.path == change.path);
                moved.unwrap().cpus = vec![change.to.parse().unwrap()];
            }
            let count = |cpu: &usize| interrupts.iter().filter(|it| it.cpus == [*cpu]).count();
            assert_eq!(targets.iter().map(count).sum::<usize>(), interrupts.len());
            assert!(targets.iter().all(|cpu| count(cpu) <= 3));
            assert!(spread(&interrupts, &targets, &mut BTreeMap::new()).is_empty());
        }
    }
}

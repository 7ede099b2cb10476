//! How many shards run, and on which CPUs.

use std::time::Duration;

use ringlog_config::{BrokerConfig, ShardCpus};
use ringlog_io as io;

/// The fewest CPUs on which idle shards spin by default. On fewer, other processes such as local
/// clients need that time (measured: a tenth of the broker's CPU time).
const SPINNING_CPUS_MIN: usize = 4;

const DEFAULT_SPIN: Duration = Duration::from_micros(50);

/// With many more shards per CPU, the broker does not finish starting.
const SHARDS_PER_CPU_MAX: usize = 16;

/// The CPUs of the host, as this process sees them.
pub struct HostCpus {
    /// The affinity mask.
    pub allowed: Vec<usize>,
    /// How many CPUs of the mask the cgroup's quota covers.
    pub available_count: usize,
    /// The CPUs that a thread can be pinned to, which includes isolated CPUs outside the mask.
    pub pinnable: Vec<usize>,
    /// The number of cluster nodes that run on these CPUs, including this one.
    pub node_count: usize,
}

impl HostCpus {
    pub fn of_this_process(config: &BrokerConfig) -> HostCpus {
        HostCpus {
            allowed: io::allowed_cpus(),
            available_count: io::available_cpus().len(),
            pinnable: io::pinnable_cpus(),
            node_count: config.host_share().node_count,
        }
    }
}

/// The shards of a broker and their CPUs.
#[derive(PartialEq, Eq, Debug)]
pub struct CpuLayout {
    pub shard_count: usize,
    /// Shard `i` is pinned to entry `i` modulo the length. Empty if shards are not pinned.
    pub pinned_to: Vec<usize>,
    /// The default of `shard.spin.before.park.us`.
    pub default_spin: Duration,
}

impl CpuLayout {
    /// Applies `shards` and `shard.cpus` to a host. The error is a message for the operator.
    pub fn of(config: &BrokerConfig, host: &HostCpus) -> Result<CpuLayout, String> {
        let cpus = config.settings.shard_cpus();
        let cpus = cpus.map_err(|error| error.to_string())?;
        // A controller-only node does all of its work on shard 0.
        let shards = config.shards.or(config.listeners.is_empty().then_some(1));
        let is_listed = matches!(cpus, ShardCpus::List(_));
        let mut layout = CpuLayout::choose(shards, cpus, host)?;
        if !is_listed {
            // A light load runs on the lowest shards, which should not share cores.
            layout.pinned_to = io::physical_cores_first(&layout.pinned_to);
        }
        Ok(layout)
    }

    fn choose(
        shards: Option<usize>,
        cpus: ShardCpus,
        host: &HostCpus,
    ) -> Result<CpuLayout, String> {
        let cpu_count = match &cpus {
            ShardCpus::List(list) => list.len(),
            ShardCpus::Auto | ShardCpus::Unpinned => host.available_count.max(1),
        };
        // A list of CPUs is this node's own share.
        let node_count = match &cpus {
            ShardCpus::List(_) => 1,
            ShardCpus::Auto | ShardCpus::Unpinned => host.node_count,
        };
        let is_shared = node_count > 1;
        let shard_count = shards.unwrap_or(cpu_count / node_count).max(1);
        let shard_count_max = SHARDS_PER_CPU_MAX * cpu_count;
        if shard_count > shard_count_max {
            return Err(format!(
                "shards={shard_count} exceeds the limit of {shard_count_max} \
                 ({SHARDS_PER_CPU_MAX} per available CPU); lower it, or remove the line to run one \
                 shard per CPU"
            ));
        }
        let pinned_to = match cpus {
            // With spare CPUs in the mask, every container on the host would pick the same ones.
            ShardCpus::Auto if !is_shared && shard_count == host.allowed.len() => {
                host.allowed.clone()
            }
            ShardCpus::Auto | ShardCpus::Unpinned => Vec::new(),
            ShardCpus::List(list) => {
                check_pinnable(&list, &host.pinnable)?;
                list
            }
        };
        let host_cpu_count = cpu_count.max(host.available_count);
        let spins = !is_shared && host_cpu_count >= SPINNING_CPUS_MIN && shard_count <= cpu_count;
        Ok(CpuLayout {
            shard_count,
            pinned_to,
            default_spin: if spins { DEFAULT_SPIN } else { Duration::ZERO },
        })
    }
}

fn check_pinnable(list: &[usize], pinnable: &[usize]) -> Result<(), String> {
    let Some(cpu) = list.iter().find(|cpu| !pinnable.contains(cpu)) else {
        return Ok(());
    };
    Err(format!(
        "shard.cpus lists CPU {cpu}, which is offline or outside this process's cpuset; choose \
         from {}, or set shard.cpus=auto",
        cpu_list_text(pinnable)
    ))
}

/// Formats ascending CPU numbers as the kernel does, for example `2-5,8`.
pub fn cpu_list_text(cpus: &[usize]) -> String {
    let runs = cpus.chunk_by(|cpu, next| cpu + 1 == *next);
    let ranges = runs.map(|run| match run {
        [first, .., last] => format!("{first}-{last}"),
        _ => run[0].to_string(),
    });
    ranges.collect::<Vec<_>>().join(",")
}

#[cfg(test)]
mod tests {
    use ringlog_config::ShardCpus::{Auto, List, Unpinned};

    use super::*;

    /// CPUs 4 to 7 are in the mask, and CPU 9 is isolated.
    fn choose(shards: Option<usize>, cpus: ShardCpus, quota: usize) -> Result<CpuLayout, String> {
        let host = HostCpus {
            allowed: vec![4, 5, 6, 7],
            available_count: quota,
            pinnable: vec![4, 5, 6, 7, 9],
            node_count: 1,
        };
        CpuLayout::choose(shards, cpus, &host)
    }

    #[test]
    fn shards_are_pinned_if_they_fill_the_mask_or_cpus_are_listed() {
        for (shards, cpus, quota, shard_count, pinned_to, spins) in [
            (None, Auto, 4, 4, vec![4, 5, 6, 7], true),
            (None, Auto, 2, 2, vec![], false),
            (Some(3), Auto, 4, 3, vec![], true),
            (Some(5), Auto, 4, 5, vec![], false),
            (None, Unpinned, 4, 4, vec![], true),
            (None, List(vec![9, 5]), 4, 2, vec![9, 5], true),
            (Some(3), List(vec![9, 5]), 4, 3, vec![9, 5], false),
        ] {
            let case = format!("{shards:?} {cpus:?} with a quota of {quota}");
            let layout = choose(shards, cpus, quota).unwrap();
            assert_eq!(layout.shard_count, shard_count, "{case}");
            assert_eq!(layout.pinned_to, pinned_to, "{case}");
            assert_eq!(!layout.default_spin.is_zero(), spins, "{case}");
        }
    }

    #[test]
    fn nodes_on_one_host_divide_its_cpus_and_neither_pin_nor_spin() {
        let host = HostCpus {
            allowed: (0..8).collect(),
            available_count: 8,
            pinnable: (0..8).collect(),
            node_count: 3,
        };
        for (shards, shard_count) in [(None, 2), (Some(8), 8)] {
            let layout = CpuLayout::choose(shards, Auto, &host).unwrap();
            assert_eq!(layout.shard_count, shard_count);
            assert!(layout.pinned_to.is_empty() && layout.default_spin.is_zero());
        }
    }

    #[test]
    fn unusable_cpus_and_too_many_shards_are_rejected() {
        let error = choose(None, List(vec![4, 8]), 4).unwrap_err();
        assert!(
            error.contains("CPU 8") && error.contains("4-7,9"),
            "{error}"
        );
        let error = choose(Some(17), List(vec![4]), 4).unwrap_err();
        assert!(error.contains("limit of 16"), "{error}");
    }
}

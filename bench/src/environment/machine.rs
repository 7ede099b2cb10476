//! The cores that this process may use, and how threads are confined to some of them.

use std::collections::BTreeMap;
use std::fs;

use anyhow::{Context, Result};
use nix::sched::{CpuSet, sched_getaffinity, sched_setaffinity};
use nix::unistd::Pid;

const THIS_THREAD: Pid = Pid::from_raw(0);

#[derive(Clone, Debug)]
pub(crate) struct Machine {
    /// The CPUs of each physical core.
    pub(crate) cores: Vec<Vec<usize>>,
    /// Whether a cgroup quota covers only part of the affinity mask, or the host denies pinning.
    /// The CPUs are then not this process's own.
    pub(crate) has_quota: bool,
}

impl Machine {
    pub(crate) fn detect() -> Machine {
        let cpus = ringlog_io::available_cpus();
        let mask = sched_getaffinity(THIS_THREAD).unwrap_or_else(|_| CpuSet::new());
        let allowed = (0..CpuSet::count()).filter(|cpu| mask.is_set(*cpu) == Ok(true));
        let mut by_siblings = BTreeMap::<String, Vec<usize>>::new();
        for cpu in &cpus {
            let path = format!("/sys/devices/system/cpu/cpu{cpu}/topology/thread_siblings_list");
            let siblings = fs::read_to_string(path).unwrap_or_else(|_| cpu.to_string());
            by_siblings.entry(siblings).or_default().push(*cpu);
        }
        let mut cores: Vec<Vec<usize>> = by_siblings.into_values().collect();
        cores.sort();
        Machine {
            cores,
            has_quota: allowed.count() != cpus.len()
                || sched_setaffinity(THIS_THREAD, &mask).is_err(),
        }
    }

    pub(crate) fn cpu_count(&self) -> usize {
        self.cores.iter().map(Vec::len).sum()
    }
}

/// Calls `start` so that the threads and processes it starts inherit `cpus` as their affinity
/// mask. An empty list changes nothing.
pub(crate) fn on_cpus<T>(cpus: &[usize], start: impl FnOnce() -> Result<T>) -> Result<T> {
    if cpus.is_empty() {
        return start();
    }
    let confine = || {
        let (before, mut mask) = (sched_getaffinity(THIS_THREAD)?, CpuSet::new());
        cpus.iter().try_for_each(|cpu| mask.set(*cpu))?;
        sched_setaffinity(THIS_THREAD, &mask).map(|()| before)
    };
    let before = confine().with_context(|| format!("cannot run on CPUs {}", cpu_list(cpus)))?;
    let started = start();
    // An error here must not drop what was started, and the mask affects only the baselines.
    if let Err(error) = sched_setaffinity(THIS_THREAD, &before) {
        tracing::warn!(%error, "cannot restore the main thread's CPU affinity");
    }
    started
}

/// Formats ascending CPU numbers as `taskset` reads them, for example `2-5,8`.
pub(crate) fn cpu_list(cpus: &[usize]) -> String {
    let runs = cpus.chunk_by(|cpu, next| cpu + 1 == *next);
    let ranges = runs.map(|run| match run {
        [first, .., last] => format!("{first}-{last}"),
        _ => run[0].to_string(),
    });
    ranges.collect::<Vec<_>>().join(",")
}

#[cfg(test)]
mod tests {
    use ringlog_io::available_cpus;

    use super::*;

    #[test]
    fn client_threads_inherit_the_cpus_and_the_caller_keeps_its_own() {
        let all = available_cpus();
        assert_eq!(Machine::detect().cpu_count(), all.len());
        let last = &all[all.len() - 1..];
        let inside = || crate::clients::run(|_| async { Ok(available_cpus()) });
        assert_eq!(on_cpus(last, inside).unwrap(), last);
        assert_eq!(available_cpus(), all);
    }
}

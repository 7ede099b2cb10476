//! How much of the run's CPUs other programs took, and how long the run's threads waited for one.
//!
//! Only user time counts as another program's. The kernel's threads also work for the run, in
//! writeback and loop devices for example, and `/proc/stat` does not tell that apart.

use std::collections::BTreeMap;
use std::fs;

use nix::sched::sched_getaffinity;
use nix::unistd::Pid;

use super::host::{BrokerCpu, threads_of, user_ticks_of};

/// The `cpu.contention` object of a report. Percentages are of the CPUs that the run may use.
#[derive(Clone, Copy, Debug, Default, PartialEq, serde::Serialize)]
pub(crate) struct Contention {
    pub(crate) busy_percent: f64,
    pub(crate) other_programs_percent: f64,
    /// The part of the time in which the run's threads were ready to run, but had no CPU.
    pub(crate) waiting_percent: f64,
    #[serde(skip)]
    pub(crate) cpu_count: usize,
}

impl Contention {
    /// Takes the cores of a local broker whose process is unknown out of the other programs' share.
    pub(crate) fn without(mut self, cores: f64) -> Contention {
        let percent = 100.0 * cores / self.cpu_count.max(1) as f64;
        self.other_programs_percent = (self.other_programs_percent - percent).max(0.0);
        self
    }
}

/// One reading. The ticks are sums over the run's CPUs.
#[derive(Clone, Debug, Default)]
pub(crate) struct ContentionClock {
    cpu_count: usize,
    total_ticks: u64,
    idle_ticks: u64,
    user_ticks: u64,
    /// Of this process and the brokers.
    own_user_ticks: u64,
    /// By thread, the nanoseconds on a CPU and those of waiting for one.
    threads: BTreeMap<i32, [u64; 2]>,
}

impl ContentionClock {
    pub(crate) fn now(broker: &BrokerCpu) -> ContentionClock {
        let mask = sched_getaffinity(Pid::from_raw(0)).ok();
        let is_own = |cpu| mask.is_some_and(|it| it.is_set(cpu) == Ok(true));
        let stat = fs::read_to_string("/proc/stat").unwrap_or_default();
        let mut clock = ContentionClock::of_cpus(&stat, is_own);
        let mut process_ids = vec![std::process::id()];
        if let BrokerCpu::Processes(ids) = broker {
            process_ids.extend(ids);
        }
        for id in process_ids {
            clock.own_user_ticks += user_ticks_of(id).unwrap_or(0);
            let times = |thread| {
                let text =
                    fs::read_to_string(format!("/proc/{id}/task/{thread}/schedstat")).ok()?;
                let mut fields = text.split(' ').flat_map(str::parse);
                Some((thread, [fields.next()?, fields.next()?]))
            };
            clock.threads.extend(threads_of(id).filter_map(times));
        }
        clock
    }

    fn of_cpus(stat: &str, is_own: impl Fn(usize) -> bool) -> ContentionClock {
        let mut clock = ContentionClock::default();
        let rows = (stat.lines()).filter_map(|it| it.strip_prefix("cpu")?.split_once(' '));
        for (_, row) in rows.filter(|it| it.0.parse().is_ok_and(&is_own)) {
            // Guest time, in the further columns, is part of user time.
            let ticks = Vec::from_iter(row.split(' ').flat_map(str::parse::<u64>).take(8));
            if let [user, nice, _system, idle, iowait, ..] = ticks[..] {
                clock.cpu_count += 1;
                clock.total_ticks += ticks.iter().sum::<u64>();
                clock.idle_ticks += idle + iowait;
                clock.user_ticks += user + nice;
            }
        }
        clock
    }

    /// Returns `None` if no time has passed.
    pub(crate) fn since(&self, earlier: &ContentionClock) -> Option<Contention> {
        let grown = |of: fn(&ContentionClock) -> u64| of(self).saturating_sub(of(earlier)) as f64;
        let total = Some(grown(|it| it.total_ticks)).filter(|it| *it > 0.0)?;
        let others = grown(|it| it.user_ticks) - grown(|it| it.own_user_ticks);
        let [running_ns, waiting_ns] = [0, 1].map(|index| {
            let before = |id| earlier.threads.get(id).map_or(0, |it| it[index]);
            let threads = self.threads.iter();
            let times = threads.map(|(id, times)| times[index].saturating_sub(before(id)));
            times.sum::<u64>() as f64
        });
        Some(Contention {
            busy_percent: 100.0 * (1.0 - grown(|it| it.idle_ticks) / total),
            other_programs_percent: 100.0 * others.max(0.0) / total,
            waiting_percent: 100.0 * waiting_ns / (running_ns + waiting_ns).max(1.0),
            cpu_count: self.cpu_count,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn other_programs_have_the_user_time_on_the_runs_cpus_that_is_not_the_runs() {
        let stat = "cpu  9 9 9 9 9 9 9 9 0 0\ncpu0 50 10 40 0 0 0 0 0 7 0\n\
                    cpu1 100 0 0 0 0 0 0 0 0 0\ncpu2 40 0 10 30 20 0 0 0 0 0\nctxt 5\n";
        let earlier = ContentionClock {
            threads: [(1, [5, 5])].into(),
            ..ContentionClock::default()
        };
        let later = ContentionClock {
            own_user_ticks: 20,
            threads: [(1, [15, 55]), (2, [30, 10])].into(),
            ..ContentionClock::of_cpus(stat, |cpu| cpu != 1)
        };
        let expected = Contention {
            busy_percent: 75.0,
            other_programs_percent: 40.0,
            waiting_percent: 60.0,
            cpu_count: 2,
        };
        assert_eq!(later.since(&earlier), Some(expected));
        assert_eq!(expected.without(0.5).other_programs_percent, 15.0);
        assert_eq!(later.since(&later), None);
        let real = ContentionClock::now(&BrokerCpu::Unknown);
        assert!(real.cpu_count > 0 && real.total_ticks > 0, "{real:?}");
    }
}

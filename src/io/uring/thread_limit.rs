//! Fits the broker's threads into RLIMIT_NPROC and the cgroups' `pids.max`.
//!
//! io_uring's workers count too. They start on demand, and the kernel cancels an operation if its
//! shard gets none, so the workers of all shards must fit at the same time.

use nix::libc;
use nix::sys::resource::Resource;

use super::cgroups::Cgroups;
use super::preflight::{PreflightError, raise_limit};
use super::start::blocking_thread_count;
use super::workers::WORKERS_MAX;

/// The main thread, four of jemalloc, the watchdog, the audit log, the profiler and the reports to
/// systemd.
const PROCESS_THREAD_COUNT: usize = 9;

/// The shard's own, glommio's, and the kernel worker that may wait for the shard's eventfd.
const SHARD_THREAD_COUNT: usize = 3;

/// A shard's kernel workers for files. Before Linux 5.15 it always has this limit.
const WORKERS_MIN: u64 = 2;

/// The inputs that determine a broker's thread count.
pub struct ThreadDemand {
    pub shard_count: usize,
    pub directory_count: usize,
    pub store_thread_count: usize,
}

/// The kernel workers that each shard may have.
#[derive(Clone, Copy)]
pub struct WorkerLimits {
    pub at_startup: u32,
    pub running: u32,
}

impl ThreadDemand {
    /// Lowers the `wanted` workers to what the thread limit allows, with a warning.
    pub fn worker_limits(&self, wanted: u32) -> Result<WorkerLimits, PreflightError> {
        let (limit, place) = lowest_limit();
        let allowed = self.workers_within(limit, place)?;
        if allowed < wanted {
            logging::warn!(
                "the thread limit ({place}) of {limit} leaves each shard {allowed} io_uring \
                 workers instead of {wanted}, so syncs can queue; raise it to {}",
                self.thread_count(wanted.into())
            );
        }
        let (running, directory_count) = (allowed.min(wanted), self.directory_count);
        if (running as usize) < directory_count {
            logging::warn!(
                "each shard has {running} io_uring workers for {directory_count} log directories, \
                 so hung disks can stop the others; raise shard.kernel.workers.max or the thread \
                 limit"
            );
        }
        Ok(WorkerLimits {
            at_startup: allowed.min(WORKERS_MAX),
            running,
        })
    }

    /// Returns how many shards fit the thread limit if each has `worker_count` workers.
    pub fn shard_count_max(&self, worker_count: u32) -> usize {
        let (limit, _) = lowest_limit();
        let fits = |&shard_count: &usize| {
            let demand = ThreadDemand {
                shard_count,
                ..*self
            };
            demand.thread_count(worker_count.into()) <= limit
        };
        (1..=self.shard_count).rfind(fits).unwrap_or(0)
    }

    fn thread_count(&self, worker_count: u64) -> u64 {
        let of_shard = (blocking_thread_count(self.directory_count) + SHARD_THREAD_COUNT) as u64;
        let shared = (PROCESS_THREAD_COUNT + self.store_thread_count) as u64;
        shared + self.shard_count as u64 * (of_shard + worker_count)
    }

    fn workers_within(&self, limit: u64, place: &'static str) -> Result<u32, PreflightError> {
        let needed = self.thread_count(WORKERS_MIN);
        if limit < needed {
            return Err(PreflightError::Threads {
                limit,
                place,
                needed,
            });
        }
        let allowed = (limit - self.thread_count(0)) / self.shard_count.max(1) as u64;
        Ok(u32::try_from(allowed).unwrap_or(u32::MAX))
    }
}

/// Returns the limit and its name.
fn lowest_limit() -> (u64, &'static str) {
    // SAFETY: it only returns a number.
    let is_exempt = unsafe { libc::getuid() } == 0;
    let of_user = if is_exempt {
        u64::MAX
    } else {
        raise_limit(Resource::RLIMIT_NPROC)
    };
    let of_cgroup = cgroup_limit(&Cgroups::of_this_process()).unwrap_or(u64::MAX);
    (of_user, "RLIMIT_NPROC").min((of_cgroup, "pids.max"))
}

fn cgroup_limit(cgroups: &Cgroups) -> Option<u64> {
    cgroups.lowest_limit("pids", &["pids.max"])
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn the_workers_of_all_shards_fit_every_accepted_limit() {
        let demand = ThreadDemand {
            shard_count: 96,
            directory_count: 12,
            store_thread_count: 20,
        };
        let Err(PreflightError::Threads { needed, .. }) = demand.workers_within(4915, "") else {
            panic!("the limit was accepted");
        };
        assert_eq!(needed, 5501);
        for limit in needed..10_000 {
            let count = u64::from(demand.workers_within(limit, "").unwrap());
            assert!((demand.thread_count(count)..demand.thread_count(count + 1)).contains(&limit));
        }
    }

    #[test]
    fn the_limit_of_a_parent_cgroup_counts() {
        let root = tempfile::tempdir().unwrap();
        for (path, limit) in [("slice", "50\n"), ("slice/unit", "max\n"), ("pids", "70\n")] {
            fs::create_dir(root.path().join(path)).unwrap();
            fs::write(root.path().join(path).join("pids.max"), limit).unwrap();
        }
        let limit = |cgroups| cgroup_limit(&Cgroups::new(root.path(), cgroups));
        assert_eq!(limit("0::/slice/unit\n"), Some(50));
        assert_eq!(limit("4:cpu:/slice\n3:pids:/docker/a\n0::/\n"), Some(70));
        assert_eq!(limit("0::/other\n"), None);
    }
}

//! Fits a broker's defaults to a restricted host, and logs each change.

use ringlog_config::{BrokerConfig, ShardCpus};
use ringlog_io as io;

use super::cpu_layout::{CpuLayout, HostCpus};

/// Bytes of the memory limit for each shard: twice its smallest budgets.
const SHARD_MEMORY_MIN: u64 = 80 << 20;

/// Kernel workers or disk threads for each shard. With fewer, its syncs queue.
const SHARD_WORKERS_MIN: u32 = 4;

/// A shard's descriptors for its rings and events, and for its journal and flushes in a directory.
const SHARD_FILES: u64 = 12;
const DIRECTORY_FILES: u64 = 4;

/// The shards take at most one in this many descriptors, so that partitions and connections fit.
const FILES_SHARE: u64 = 4;

impl CpuLayout {
    /// Returns the layout of a broker in this process. The error is a message for the operator.
    pub fn within_limits(config: &BrokerConfig) -> Result<CpuLayout, String> {
        let host = HostCpus::of_this_process(config);
        let mut layout = CpuLayout::of(config, &host)?;
        let wanted = layout.shard_count;
        let (fitting, limit) = lowest_limit(
            io::memory_limit().map(|limit| limit / host.node_count as u64),
            thread_demand(config, wanted).shard_count_max(SHARD_WORKERS_MIN),
            io::open_file_limit(),
            config.log_dirs.len(),
        );
        if config.shards.is_none() && fitting < wanted {
            logging::warn!(
                "using {fitting} of {wanted} possible shards to fit {limit}; raise that limit, or \
                 set `shards`"
            );
            let mut limited = config.clone();
            limited.shards = Some(fitting);
            layout = CpuLayout::of(&limited, &host)?;
        }
        if !layout.pinned_to.is_empty()
            && let Err(error) = io::check_pinning()
        {
            let problem = format!(
                "the shards cannot be pinned to CPUs: {error}; allow the system call \
                 sched_setaffinity, or set shard.cpus=none"
            );
            if matches!(config.settings.shard_cpus(), Ok(ShardCpus::List(_))) {
                return Err(problem);
            }
            logging::warn!("{problem}");
            layout.pinned_to.clear();
        }
        Ok(layout)
    }
}

/// Returns how many shards fit, but at least one, and the limit that decides it.
fn lowest_limit(
    memory_bytes: Option<u64>,
    count_by_threads: usize,
    file_count: u64,
    directory_count: usize,
) -> (usize, &'static str) {
    let by_memory = memory_bytes.unwrap_or(u64::MAX) / SHARD_MEMORY_MIN;
    let shard_files = SHARD_FILES + DIRECTORY_FILES * directory_count as u64;
    let by_files = file_count / FILES_SHARE / shard_files;
    let (count, limit) = (by_memory as usize, "the memory limit")
        .min((
            count_by_threads,
            "the thread limit (`ulimit -u` or pids.max)",
        ))
        .min((by_files as usize, "the open file limit (`ulimit -n`)"));
    (count.max(1), limit)
}

/// Turns off what is unsafe in a sandbox, and warns of the protections that it weakens.
pub(in crate::server) fn adapt_to_sandbox(config: &mut BrokerConfig) {
    if io::is_gvisor() {
        // It reports every page as resident, and its cached pages may die with the sandbox.
        config.avoid_page_cache();
        logging::info!(
            "in gVisor, the defaults are fetch.path=direct and shard.journal.cached.enable=false"
        );
        logging::warn!(
            "gVisor's file locks do not reach other sandboxes or the host, so nothing keeps a \
             second broker from corrupting these log directories; mount them in one sandbox at a \
             time"
        );
    }
    if io::boot_id().is_ok_and(|it| it == io::UNKNOWN_BOOT_ID) {
        logging::warn!(
            "{} does not identify the host's boot, so the marker of a failed flush stays until you \
             remove it, and tiered storage waits for its lease after every restart",
            io::BOOT_ID_PATH
        );
    }
}

pub(in crate::server) fn thread_demand(
    config: &BrokerConfig,
    shard_count: usize,
) -> io::ThreadDemand {
    let store = config.store_settings();
    let of_store = store.map(|it| it.reader_threads + it.copier_threads + it.metadata_threads);
    io::ThreadDemand {
        shard_count,
        directory_count: config.log_dirs.len(),
        store_thread_count: of_store.unwrap_or(0),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lowest_limit_decides_and_one_shard_remains() {
        for (memory_mib, by_threads, files, directories, count, name) in [
            (Some(256_u64), 64, 1 << 20, 1, 3, "memory"),
            (Some(64), 64, 1 << 20, 1, 1, "memory"),
            (Some(8192), 20, 1 << 20, 1, 20, "thread"),
            (None, 0, u64::MAX, 1, 1, "thread"),
            (Some(8192), 96, 1024, 1, 16, "file"),
            (None, 96, 1024, 12, 4, "file"),
        ] {
            let found = lowest_limit(
                memory_mib.map(|it| it << 20),
                by_threads,
                files,
                directories,
            );
            assert!(found.0 == count && found.1.contains(name), "{found:?}");
        }
    }
}

//! Runs a broker on this machine, with one thread per core.

use std::sync::{Arc, Mutex, mpsc};
use std::time::Duration;

use ringlog_config::{BrokerConfig, FetchPath, IoDriver, MemoryBudget};
use ringlog_io::{self as io, ReactorOptions, SendCall, StopSignal};
use ringlog_protocol::metrics::{ProcessLimits, Snapshot};

use super::monitor::profiling::stopping;
use super::monitor::{EmbeddedCall, SnapshotRequests};
use super::process::cpu_layout::CpuLayout;
use super::process::limits::{adapt_to_sandbox, thread_demand};
use super::shard_body::{BrokerInfo, BrokerPlan, run_shard};
use crate::profile::{Profile, ProfileError, WindowId};
use crate::shard::{ShardError, StartupProgress};

/// The time limit for collecting the shards' metrics, which normally takes a few milliseconds.
const SNAPSHOT_TIME_MAX: Duration = Duration::from_secs(5);

/// A startup failure. Its message states the cause and the remedy in one sentence.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StartError {
    /// The host lacks a resource, such as lockable memory, file descriptors or io_uring.
    #[error("{0}")]
    Machine(String),
    /// A log directory, a log or an address cannot be used.
    #[error(transparent)]
    Shard(#[from] ShardError),
    /// A shard ended before the broker was ready.
    #[error("a shard stopped unexpectedly: {0}")]
    Ended(String),
}

/// A running broker. It runs until [`Broker::stop`], even if this handle is dropped.
pub struct Broker {
    info: BrokerInfo,
    memory: MemoryBudget,
    stop: StopSignal,
    snapshot_requests: SnapshotRequests,
    shards: io::Shards<Result<(), ShardError>>,
}

impl Broker {
    /// Starts all shards and returns when clients can connect. Formats an empty directory.
    /// `stop` may be set from anywhere, a signal handler for example.
    pub fn start(config: BrokerConfig, stop: StopSignal) -> Result<Broker, StartError> {
        Broker::start_observed(config, stop, StartupProgress::default())
    }

    /// Like [`Broker::start`], and keeps `progress` up to date meanwhile.
    #[doc(hidden)]
    pub fn start_observed(
        mut config: BrokerConfig,
        stop: StopSignal,
        progress: StartupProgress,
    ) -> Result<Broker, StartError> {
        io::preflight_client().map_err(|error| StartError::Machine(error.to_string()))?;
        adapt_to_sandbox(&mut config);
        let layout = CpuLayout::within_limits(&config).map_err(StartError::Machine)?;
        let budgets = config.io_budgets();
        let shard_count = layout.shard_count;
        let workers = thread_demand(&config, shard_count)
            .worker_limits(budgets.kernel_workers_max)
            .map_err(|error| StartError::Machine(error.to_string()))?;
        let options = ReactorOptions {
            name: "shard".to_owned(),
            shard_count,
            cpus: layout.pinned_to,
            spin_before_park: config.shard_spin_before_park.unwrap_or(layout.default_spin),
            directory_count: config.log_dirs.len(),
            background_bytes_in_flight_max: budgets.background_max,
        };
        let (ready, started) = mpsc::channel();
        let ready = Arc::new(Mutex::new(ready));
        let report = move |result| {
            let _ = ready.lock().expect("no panic under this lock").send(result);
        };
        let node_count = config.host_share().node_count as u64;
        let memory_limit = io::memory_limit().map(|limit| limit / node_count);
        let memory = divide_memory(&mut config, memory_limit, shard_count);
        let send_call = send_call(&config);
        let driver = io::DriverOptions::of_broker(&config, workers);
        let is_profiled = config.tracks_slow_requests();
        let plan = BrokerPlan::new(config, shard_count, stop.clone(), Arc::new(report));
        let plan = plan.with_page_cache(memory.page_cache_bytes());
        let watchdog = io::Watchdog::start(shard_count, is_profiled)
            .map_err(|error| StartError::Machine(format!("cannot start a thread: {error}")))?;
        let plan = plan.with_watchdog(watchdog).with_progress(progress);
        let plan = plan.with_process_limits(ProcessLimits {
            cpu_count: Some(io::available_cpus().len() as u64),
            memory_bytes: memory_limit,
        });
        let snapshot_requests = plan.snapshot_requests();
        let body = move |reactor| run_shard(reactor, plan.clone());
        let shards = io::start_with_driver(options, driver, body)
            .map_err(|error| StartError::Machine(error.to_string()))?;
        match started.recv() {
            Ok(Ok(info)) => {
                io::set_worker_limit(workers.running);
                // One probe creates a ring, which must not take locked memory from the shards.
                io::warn_of_slow_paths(shards.driver(), send_call);
                io::use_huge_pages_for_code();
                Ok(Broker {
                    info,
                    memory,
                    stop,
                    snapshot_requests,
                    shards,
                })
            }
            Ok(Err(error)) => {
                stop.set();
                drop(shards.join());
                Err(error.into())
            }
            Err(_) => Err(StartError::Ended(first_failure(shards))),
        }
    }

    pub fn info(&self) -> &BrokerInfo {
        &self.info
    }

    /// Returns the driver that the shards run on.
    #[doc(hidden)]
    pub fn io_driver(&self) -> IoDriver {
        self.shards.driver()
    }

    /// Returns the memory budgets that were derived at startup.
    pub fn memory_budget(&self) -> MemoryBudget {
        self.memory
    }

    /// Returns the current metrics, summed over all shards, or `None` if the broker has stopped.
    pub fn snapshot(&self) -> Option<Snapshot> {
        let (sender, response) = mpsc::channel();
        self.snapshot_requests.put(EmbeddedCall::Snapshot(sender));
        let shards = response.recv_timeout(SNAPSHOT_TIME_MAX).ok()?;
        Some(Snapshot::sum_of(&shards))
    }

    /// Opens a [profiling window](crate::profile) that records until [`Broker::end_profile`], but
    /// at most for `time_max`, which is limited to
    /// [`WINDOW_TIME_MAX`](crate::profile::WINDOW_TIME_MAX). The result is discarded 60 s after
    /// that.
    pub fn begin_profile(&self, time_max: Duration) -> Result<WindowId, ProfileError> {
        self.call(|caller| EmbeddedCall::BeginProfile(time_max, caller))
    }

    /// Closes a profiling window and returns its result.
    pub fn end_profile(&self, window: WindowId) -> Result<Profile, ProfileError> {
        self.call(|caller| EmbeddedCall::EndProfile(window, caller))
    }

    fn call<T>(
        &self,
        call: impl FnOnce(mpsc::Sender<Result<T, ProfileError>>) -> EmbeddedCall,
    ) -> Result<T, ProfileError> {
        let (sender, result) = mpsc::channel();
        self.snapshot_requests.put(call(sender));
        let result = result.recv_timeout(SNAPSHOT_TIME_MAX);
        result.unwrap_or_else(|_| {
            if self.stop.is_set() {
                Err(stopping())
            } else {
                Err(ProfileError::Unavailable(format!(
                    "the shards did not respond in {SNAPSHOT_TIME_MAX:?}"
                )))
            }
        })
    }

    /// Stops accepting connections, responds to the requests already read, flushes the logs and
    /// writes the clean shutdown marker.
    pub fn stop(self) -> Result<(), StartError> {
        self.stop.set();
        self.wait()
    }

    /// Waits until the broker has stopped, by its stop signal or a failure.
    pub fn wait(self) -> Result<(), StartError> {
        for result in self.shards.join() {
            match result {
                Ok(outcome) => outcome?,
                Err(error) => return Err(StartError::Ended(error.to_string())),
            }
        }
        Ok(())
    }
}

fn send_call(config: &BrokerConfig) -> Option<SendCall> {
    match config.fetch_path() {
        FetchPath::Splice => Some(SendCall::Splice),
        FetchPath::Direct => None,
        _ => Some(SendCall::Sendfile),
    }
}

fn first_failure(shards: io::Shards<Result<(), ShardError>>) -> String {
    for result in shards.join() {
        match result {
            Ok(Ok(())) => {}
            Ok(Err(error)) => return error.to_string(),
            Err(error) => return error.to_string(),
        }
    }
    "no error was reported".to_owned()
}

fn divide_memory(
    config: &mut BrokerConfig,
    limit: Option<u64>,
    shard_count: usize,
) -> MemoryBudget {
    let memory = MemoryBudget::apply(config, limit, shard_count);
    if memory.shard_tail_cache_bytes == 0 && !config.has_fixed_tail_cache() {
        logging::warn!(
            "no memory is left for the tail cache, so consumers read from disk; raise \
             memory.total.bytes or lower shards"
        );
    }
    memory
}

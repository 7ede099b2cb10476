//! The choice between io_uring and epoll.

use ringlog_config::{BrokerConfig, IoDriver};

use super::thread_limit::WorkerLimits;
use super::workers::WORKERS_MAX;

/// The driver that shards start on.
#[derive(Clone, Copy)]
pub struct DriverOptions {
    /// `None` tries io_uring, and then epoll.
    pub(super) wanted: Option<IoDriver>,
    pub(super) workers: WorkerLimits,
    /// Each poll is a system call on epoll, and takes CPU time from the disk threads.
    pub(super) spins_on_epoll: bool,
    is_broker: bool,
}

impl DriverOptions {
    /// Returns the options of a broker, which sets the limit `workers.running` after its startup.
    pub fn of_broker(config: &BrokerConfig, workers: WorkerLimits) -> DriverOptions {
        DriverOptions {
            wanted: config.io_driver(),
            workers,
            spins_on_epoll: config.shard_spin_before_park.is_some(),
            is_broker: true,
        }
    }

    /// Returns the options of a client or an offline command.
    pub fn of_tool(wanted: Option<IoDriver>) -> DriverOptions {
        DriverOptions {
            wanted,
            workers: WorkerLimits {
                at_startup: WORKERS_MAX,
                running: WORKERS_MAX,
            },
            spins_on_epoll: true,
            is_broker: false,
        }
    }

    pub(super) fn log_fallback(&self, cause: &std::io::Error) {
        if self.is_broker {
            logging::warn!(
                "using the epoll driver, which needs more CPU time (io.driver=epoll accepts that): \
                 {cause}"
            );
        } else {
            logging::info!("using the epoll driver: {cause}");
        }
    }
}

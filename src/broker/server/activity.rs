//! The contents of `/activity`.

use std::net::SocketAddr;

use super::monitor::Monitor;
use crate::http::{Response, Status};
use crate::io::Semaphore;
use crate::metrics::Activity;

/// Each measurement occupies a connection of the listener for its whole interval. The limit leaves
/// the other connections to scrapes and probes.
const MEASUREMENTS_MAX: usize = 4;

/// The measurements that are running. Lives on shard 0.
pub(super) struct Measurements(Semaphore);

impl Default for Measurements {
    fn default() -> Measurements {
        Measurements(Semaphore::new(MEASUREMENTS_MAX))
    }
}

impl Measurements {
    /// Measures for one interval and responds. `monitor` is `None` during startup.
    pub(super) async fn respond(
        &self,
        monitor: Option<&Monitor>,
        peer: Option<SocketAddr>,
    ) -> Response {
        let Some(monitor) = monitor else {
            return Response::refused(Status::Unavailable, "the node is starting");
        };
        if let Err(rejection) = monitor.check_profiling_access(peer) {
            return rejection;
        }
        let Some(_permit) = self.0.try_acquire(1) else {
            let reason = format!("{MEASUREMENTS_MAX} other clients are measuring; try again");
            return Response::refused(Status::Unavailable, &reason);
        };
        let Some(measured) = monitor.shard.measure_activity().await else {
            return Response::refused(Status::Unavailable, "the broker is shutting down");
        };
        let uptime = monitor.reactor.now().since(monitor.started);
        let activity = Activity {
            version: env!("CARGO_PKG_VERSION").to_owned(),
            node_id: monitor.config.node_id,
            uptime_ms: u64::try_from(uptime.as_millis()).unwrap_or(u64::MAX),
            ..measured
        };
        let json = serde_json::to_string(&activity).expect("plain data becomes JSON");
        Response::ok("application/json", json)
    }
}

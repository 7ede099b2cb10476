//! The contents of `/activity` and `/creators`.

use std::net::SocketAddr;

use ringlog_io::Semaphore;
use ringlog_io::http::{Response, Status};
use ringlog_protocol::metrics::Activity;

use super::Monitor;

/// Each measurement occupies a connection of the listener for its whole interval. The limit leaves
/// the other connections to scrapes and probes.
const MEASUREMENTS_MAX: usize = 4;

/// The measurements that are running. Lives on shard 0.
pub(in crate::server) struct Measurements(Semaphore);

impl Default for Measurements {
    fn default() -> Measurements {
        Measurements(Semaphore::new(MEASUREMENTS_MAX))
    }
}

impl Measurements {
    /// Measures for one interval and responds. `monitor` is `None` during startup.
    pub(in crate::server) async fn respond(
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
            creators: monitor.creators.report(monitor.reactor.now()),
            ..measured
        };
        let json = serde_json::to_string(&activity).expect("plain data becomes JSON");
        Response::ok("application/json", json)
    }
}

impl Monitor {
    /// Returns the creators of `/activity` without waiting for a measurement.
    pub(in crate::server) fn creators_page(&self, peer: Option<SocketAddr>) -> Response {
        if let Err(rejection) = self.check_profiling_access(peer) {
            return rejection;
        }
        let page = serde_json::json!({ "creators": self.creators.report(self.reactor.now()) });
        Response::ok("application/json", page.to_string())
    }
}

//! The contents of `/slow-requests`.

use std::cmp::Reverse;
use std::net::SocketAddr;

use serde::Serialize;

use super::monitor::Monitor;
use crate::http::{Response, Status};
use crate::metrics::SlowRequest;
use crate::protocol::Api;
use crate::types::Timestamp;

/// The page lists this many requests of all shards, the slowest first.
const LISTED_MAX: usize = 500;

/// Fields are added, not changed.
#[derive(Serialize)]
struct Page {
    node_id: i32,
    requests: Vec<Listed>,
}

#[derive(Serialize)]
struct Listed {
    finished_at_ms: Timestamp,
    api: &'static str,
    client_id: String,
    client_address: String,
    /// The shard of the connection.
    shard: usize,
    /// The first topic of a Produce or Fetch request, unless it has been deleted.
    topic: Option<String>,
    partition_count: u32,
    total_us: u64,
    /// The total without a fetch's wait for records.
    delay_us: u64,
    stages: Vec<StageTime>,
}

#[derive(Serialize)]
struct StageTime {
    stage: &'static str,
    us: u64,
}

impl Monitor {
    pub(super) async fn slow_requests(&self, peer: Option<SocketAddr>) -> Response {
        let is_local = peer.is_some_and(|it| it.ip().to_canonical().is_loopback());
        if !is_local && !self.config.allows_remote_profiling() {
            return Response::refused(
                Status::NotFound,
                "this path is served only to loopback clients, unless \
                 metrics.profiling.remote.enable=true",
            );
        }
        let Some(shards) = self.shard.slow_requests_by_shard().await else {
            return Response::refused(Status::Unavailable, "the broker is shutting down");
        };
        let mut slowest = Vec::new();
        for (shard, requests) in shards.into_iter().enumerate() {
            slowest.extend(requests.into_iter().map(|request| (shard, request)));
        }
        slowest.sort_by_key(|(_, request)| Reverse(request.clock.delay_us()));
        slowest.truncate(LISTED_MAX);
        let page = Page {
            node_id: self.config.node_id,
            requests: slowest.into_iter().map(|it| self.listed(it)).collect(),
        };
        let json = serde_json::to_string(&page).expect("plain data becomes JSON");
        Response::ok("application/json", json)
    }

    fn listed(&self, (shard, request): (usize, SlowRequest)) -> Listed {
        let clock = request.clock;
        let (topic_id, partition_count) = clock.subject().unzip();
        let stages = clock.stages().map(|(stage, us)| StageTime { stage, us });
        Listed {
            finished_at_ms: request.finished_at,
            api: Api::from_code(clock.api_key()).map_or("", Api::name),
            client_id: request.client_id,
            client_address: request.peer.to_string(),
            shard,
            topic: topic_id.and_then(|id| self.shard.with_topic_name(id, str::to_owned)),
            partition_count: partition_count.unwrap_or(0),
            total_us: clock.total_us(),
            delay_us: clock.delay_us(),
            stages: stages.collect(),
        }
    }
}

//! Records a shard's slowest requests, and collects those of all shards.

use std::net::SocketAddr;

use super::core::{Core, Shard};
use super::message::{Command, Reply};
use crate::metrics::{SlowRequest, StageClock};
use crate::protocol::Api;

impl Core {
    pub(super) fn recent_slow_requests(&self) -> Vec<SlowRequest> {
        self.slow_requests
            .borrow()
            .recent(self.reactor.wall_clock())
    }
}

impl Shard {
    /// Considers a finished request for the slowest of its minute.
    pub(crate) fn request_finished(&self, clock: &StageClock, peer: SocketAddr, client_id: &str) {
        // These wait for the other members of a group.
        if [Api::JoinGroup.code(), Api::SyncGroup.code()].contains(&clock.api_key()) {
            return;
        }
        let mut slowest = self.core.slow_requests.borrow_mut();
        slowest.offer(self.core.reactor.wall_clock(), clock, peer, client_id);
    }

    /// Returns `None` when the broker stops.
    pub(crate) async fn slow_requests_by_shard(&self) -> Option<Vec<Vec<SlowRequest>>> {
        let mut shards = Vec::new();
        for reply in self.core.ask_all(|| Command::SlowRequests) {
            let Reply::SlowRequests(requests) = reply.await? else {
                return None;
            };
            shards.push(requests);
        }
        Some(shards)
    }
}

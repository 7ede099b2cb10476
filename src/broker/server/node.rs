//! The state that all handlers of a shard share.

pub(super) mod missing_authorizer;
mod revocation;

use std::cell::Cell;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;

use ringlog_config::BrokerConfig;
use ringlog_config::security::acl::StandardAuthorizer;
use ringlog_config::security::stores::ListenerStores;
use ringlog_io::{Notify, Reactor, Semaphore};
use ringlog_protocol::RequestHeader;
use ringlog_protocol::metrics::{Counter, Gauge, ShardMetrics};

use self::missing_authorizer::MissingAuthorizer;
use super::answer::metadata_listings::Listings;
use super::audit::Audit;
use super::close_reason::ProbeWarnings;
use super::creators::Creators;
use super::moves::Mover;
use super::quotas::QuotaBuckets;
use super::request_memory::followers::{FollowerMemory, is_follower};
use super::request_memory::{RequestMemory, RequestPermit};
use super::response_memory::ResponseMemory;
use super::response_memory::unsent::UnsentResponses;
use super::response_memory::zero_copy::ZeroCopy;
use super::security::delegation_tokens::DelegationTokens;
use super::security::gate::Gate;
use super::session::Session;
use super::telemetry::Telemetry;
use crate::shard::Shard;

/// One shard's part of the broker, as its connections and handlers see it.
pub(super) struct Node {
    pub(super) reactor: Reactor,
    pub(super) config: Arc<BrokerConfig>,
    pub(super) shard: Shard,
    pub(super) cluster_id: Arc<str>,
    pub(super) metrics_address: Option<SocketAddr>,
    /// The budget for the frames of requests that await their response.
    pub(super) request_memory: RequestMemory,
    /// The budget for decoding requests and building responses, beyond the size of the frames.
    pub(super) decoded_memory: RequestMemory,
    /// Set in a cluster.
    pub(super) follower_memory: Option<FollowerMemory>,
    /// The budget for the records that responses hold.
    pub(super) response_memory: ResponseMemory,
    /// The limit on all other responses.
    pub(super) unsent_responses: Rc<UnsentResponses>,
    /// The permit to validate a batch outside the shard's loop. That needs memory, so only one
    /// batch is validated at a time.
    pub(super) unpacking: Semaphore,
    pub(super) zero_copy: ZeroCopy,
    pub(super) shutdown: Shutdown,
    pub(super) probe_warnings: ProbeWarnings,
    pub(super) mover: Mover,
    pub(super) gate: Gate,
    /// Set if `delegation.token.secret.key` is.
    pub(super) delegation_tokens: Option<DelegationTokens>,
    pub(super) creators: Creators,
    pub(super) listings: Listings,
    /// Set if a listener uses TLS.
    pub(super) stores: Option<Arc<ListenerStores>>,
    /// Set if `authorizer.class.name` is.
    pub(super) authorizer: Option<Arc<StandardAuthorizer>>,
    pub(super) missing_authorizer: Option<MissingAuthorizer>,
    pub(super) audit: Audit,
    pub(super) quotas: Arc<QuotaBuckets>,
    /// Set if clients may send their metrics.
    pub(super) telemetry: Option<Telemetry>,
}

/// Whether the shard has begun to drain its connections.
#[derive(Default)]
pub(super) struct Shutdown {
    has_begun: Cell<bool>,
    begun: Notify,
}

impl Shutdown {
    pub(super) fn begin(&self) {
        self.has_begun.set(true);
        self.begun.notify_all();
    }
}

impl Node {
    /// Waits for `size` bytes of one of the request budgets.
    pub(super) async fn admit(&self, memory: &RequestMemory, size: usize) -> RequestPermit {
        match memory.try_acquire(size) {
            Some(permit) => permit,
            None => {
                self.shard.metrics().count_one(Counter::AdmissionWaits);
                memory.acquire(size).await
            }
        }
    }

    /// Returns whether a session may use the memory of other brokers.
    pub(super) fn may_replicate(&self, session: &Session) -> bool {
        self.authorizer.as_ref().is_none_or(|authorizer| {
            let (principal, ip) = (session.principal(), session.peer_ip());
            self.shard
                .with_image(|image| authorizer.allows_cluster_action(image.acls(), principal, ip))
        })
    }

    /// Returns the budget for what a request takes beyond its frame.
    pub(super) fn memory_to_decode(
        &self,
        header: &RequestHeader,
        session: &Session,
    ) -> &RequestMemory {
        let client_id = header.client_id.as_deref().unwrap_or_default();
        let is_broker = is_follower(header.api_key, client_id.as_bytes());
        match &self.follower_memory {
            Some(memory) if is_broker && self.may_replicate(session) => &memory.decoded,
            _ => &self.decoded_memory,
        }
    }

    pub(super) fn is_stopping(&self) -> bool {
        self.shutdown.has_begun.get()
    }

    /// Completes when the broker stops. Long polls then respond with the data that they have.
    pub(super) async fn stopping(&self) {
        loop {
            let begun = self.shutdown.begun.notified();
            if self.is_stopping() {
                return;
            }
            begun.await;
        }
    }

    pub(super) fn set_memory_gauges(&self, metrics: &ShardMetrics) {
        let requests = &self.request_memory;
        for (gauge, value) in [
            (Gauge::RequestMemoryBytes, requests.used()),
            (Gauge::RequestMemoryLimitBytes, requests.capacity()),
            (Gauge::RequestMemoryWaiters, self.waiting_for_memory()),
            (Gauge::ResponseMemoryBytes, self.response_memory.used()),
            (Gauge::UnsentResponseBytes, self.unsent_responses.size()),
        ] {
            metrics.set_gauge(gauge, i64::try_from(value).unwrap_or(i64::MAX));
        }
    }

    /// Requests that wait for memory.
    pub(super) fn waiting_for_memory(&self) -> usize {
        self.request_memory.waiter_count() + self.decoded_memory.waiter_count()
    }
}

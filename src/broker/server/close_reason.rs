//! Why a connection is closed, and how that is logged.

use std::cell::Cell;
use std::net::SocketAddr;
use std::time::Duration;

use ringlog_io::Reactor;
use ringlog_protocol::types::{KafkaErrorCode, Monotonic};
use ringlog_protocol::{Api, EncodeError, FrameError, MalformedFrame, RequestHeader};

const PROBE_WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// Why a connection is closed.
#[derive(Debug, thiserror::Error)]
pub(super) enum CloseReason {
    #[error("{0}")]
    Io(std::io::Error),
    #[error("{0}")]
    Frame(#[from] FrameError),
    #[error("unsupported version {version} of {api}")]
    UnsupportedVersion { api: Api, version: i16 },
    #[error("malformed {api} request: {error}")]
    Malformed { api: Api, error: MalformedFrame },
    #[error(
        "the {api} request needs {size} bytes of memory, but the limit is {capacity}; send smaller \
         requests or raise shard.request.memory.bytes"
    )]
    TooLarge {
        api: Api,
        size: usize,
        capacity: usize,
    },
    #[error("cannot encode the response: {0}")]
    Encode(#[from] EncodeError),
    #[error("a Produce request with acks=0 failed: {0}")]
    UnacknowledgedProduce(String),
    #[error("records in a response became unavailable before they were sent: {0}")]
    RecordsGone(KafkaErrorCode),
    #[error("the client speaks TLS, but this listener does not; check its security.protocol")]
    UnexpectedTls,
    #[error("the client speaks HTTP; send health checks and scrapes to metrics.listener")]
    UnexpectedHttp,
    #[error("the controller listener does not serve {0}; connect the client to a broker")]
    NotForController(Api),
    /// The audit log has the reason.
    #[error("authentication failed")]
    Unauthenticated,
    /// An error would have the client repeat its request here, and librdkafka then gives up.
    #[error("this broker is cut off from the cluster, so the client must ask another one")]
    Isolated,
    #[error("the broker is shutting down")]
    Stopping,
}

impl CloseReason {
    /// Returns whether the client sent data that cannot be parsed.
    pub(super) fn is_malformed(&self) -> bool {
        matches!(
            self,
            CloseReason::Frame(_)
                | CloseReason::UnsupportedVersion { .. }
                | CloseReason::Malformed { .. }
                | CloseReason::UnexpectedTls
                | CloseReason::UnexpectedHttp
        )
    }

    /// Logs the reason in one line. A disconnect by the peer is logged only at debug level.
    pub(super) fn log(&self, peer: SocketAddr, reactor: &Reactor, warnings: &ProbeWarnings) {
        match self {
            CloseReason::UnexpectedHttp => {
                self.log_probe(peer, reactor.now(), &warnings.next_http_at)
            }
            CloseReason::UnexpectedTls => {
                self.log_probe(peer, reactor.now(), &warnings.next_tls_at)
            }
            CloseReason::Io(error) => logging::debug!(%peer, %error, "connection ended"),
            CloseReason::Isolated | CloseReason::Stopping | CloseReason::Unauthenticated => {
                logging::debug!(%peer, "connection ended: {self}");
            }
            _ => logging::warn!(%peer, "connection closed: {self}"),
        }
    }

    fn log_probe(&self, peer: SocketAddr, now: Monotonic, next_warning_at: &Cell<Monotonic>) {
        if now < next_warning_at.get() {
            return logging::debug!(%peer, "connection closed: {self}");
        }
        next_warning_at.set(now + PROBE_WARNING_INTERVAL);
        logging::warn!(%peer, "connection closed: {self} (a shard warns of this once a minute)");
    }
}

/// When a shard may again warn of a client with another protocol. Health checks repeat for ever.
#[derive(Default)]
pub(super) struct ProbeWarnings {
    next_http_at: Cell<Monotonic>,
    next_tls_at: Cell<Monotonic>,
}

pub(super) fn malformed(header: &RequestHeader, error: MalformedFrame) -> CloseReason {
    CloseReason::Malformed {
        api: header.api_key,
        error,
    }
}

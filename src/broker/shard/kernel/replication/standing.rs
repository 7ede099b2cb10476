//! A connection to another broker that stays open while it is idle.
//!
//! **Invariant:** a connection is given up only when it has ended, or its replacement is open.

use std::cell::{Cell, RefCell};
use std::time::Duration;

use futures_lite::future;
use ringlog_client::client::{ClientError, Connection};
use ringlog_protocol::messages::ApiVersionsRequest;
use ringlog_protocol::types::{Monotonic, NodeId};

use super::pulse::{self, PULSE_INTERVAL_MAX, Schedule};
use crate::shard::kernel::broker_connection::BrokerCallError;
use crate::shard::kernel::core::Core;

/// Pings at this interval or a longer one may be late, so they need no timer.
const RARE_PING_INTERVAL_MIN: Duration = PULSE_INTERVAL_MAX.saturating_mul(10);
const PING_INTERVAL_MIN: Duration = Duration::from_millis(10);

pub(super) struct StandingConnection {
    node_id: NodeId,
    ping_interval: Duration,
    connection: RefCell<Option<Connection>>,
    /// When the first of the requests and dials began that have had no response.
    waiting_since: Cell<Option<Monotonic>>,
}

impl StandingConnection {
    pub(super) fn new(core: &Core, node_id: NodeId, ping_interval: Duration) -> Self {
        let idle_max = core.config.connections_max_idle.unwrap_or(Duration::MAX);
        StandingConnection {
            node_id,
            ping_interval: ping_interval.min(idle_max / 3).max(PING_INTERVAL_MIN),
            connection: RefCell::new(None),
            waiting_since: Cell::new(None),
        }
    }

    pub(super) fn current(&self) -> Option<Connection> {
        self.connection
            .borrow()
            .clone()
            .filter(|it| it.ended().is_none())
    }

    /// Returns whether a request or a dial has gone without a byte for too long.
    pub(super) fn is_silent(&self, core: &Core) -> bool {
        self.waiting_since.get().is_some_and(|since| {
            let heard_at = self
                .current()
                .map_or(since, |it| it.received_at().max(since));
            core.reactor.now().since(heard_at) > core.replication.silence_max()
        })
    }

    /// Returns the connection. If there is none, dials as soon as the broker is unfenced.
    pub(super) async fn open(&self, core: &Core) -> Result<Connection, BrokerCallError> {
        if let Some(connection) = self.current() {
            return Ok(connection);
        }
        self.connection.take();
        super::brokers::unfenced(core, self.node_id).await;
        self.dial(core).await
    }

    async fn dial(&self, core: &Core) -> Result<Connection, BrokerCallError> {
        let dialling = Box::pin(core.connect_to_broker(self.node_id));
        let connection = self.watch(core, dialling).await?;
        self.connection.replace(Some(connection.clone()));
        Ok(connection)
    }

    /// Awaits a call. Until one succeeds, the time without bytes counts as silence.
    pub(super) async fn watch<T, E>(
        &self,
        core: &Core,
        call: impl Future<Output = Result<T, E>>,
    ) -> Result<T, E> {
        self.waiting_since
            .update(|since| since.or(Some(core.reactor.recent())));
        call.await.inspect(|_| self.waiting_since.set(None))
    }

    /// Waits until the broker responds, or a new connection has replaced this silent one.
    pub(super) async fn ping(
        &self,
        core: &Core,
        connection: &Connection,
    ) -> Result<(), ClientError> {
        let (request, replication) = (ApiVersionsRequest::default(), &core.replication);
        let timeout = replication.config.replica_socket_timeout;
        let responded = async {
            let began = core.reactor.now();
            connection.call_within(0, &request, timeout).await?;
            let time = core.reactor.now().since(began);
            replication.brokers.record_ping(core, self.node_id, time);
            Ok::<(), ClientError>(())
        };
        let replaced = async {
            loop {
                core.reactor.sleep(replication.silence_max() / 4).await;
                if self.is_silent(core) && self.dial(core).await.is_ok() {
                    return Ok(());
                }
            }
        };
        future::or(self.watch(core, responded), replaced).await
    }

    /// Sends a ping if one is due, and otherwise waits for that time or for `wanted`.
    pub(super) async fn idle(
        &self,
        core: &Core,
        connection: &Connection,
        wanted: impl Future<Output = ()>,
    ) -> Result<(), ClientError> {
        let is_rare = self.ping_interval >= RARE_PING_INTERVAL_MIN;
        let due_at = if is_rare {
            Schedule::new(core, self.ping_interval).after(connection.received_at())
        } else {
            connection.received_at() + self.ping_interval
        };
        let left = due_at.since(core.reactor.now());
        if left.is_zero() {
            return self.ping(core, connection).await;
        }
        let waited = async {
            if is_rare {
                future::or(wanted, pulse::sleep(core, left)).await;
            } else {
                core.reactor.timeout(left, wanted).await;
            }
            Ok(())
        };
        future::or(waited, async { Err(connection.closed().await) }).await?;
        // A ping replaces a dead connection much sooner than a fetch times out.
        if is_rare && core.reactor.now().since(connection.received_at()) > RARE_PING_INTERVAL_MIN {
            return self.ping(core, connection).await;
        }
        Ok(())
    }
}

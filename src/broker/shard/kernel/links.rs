//! Batches a shard's calls to other brokers over a few connections to each.
//!
//! A connection carries one batch at a time, because responses return in order and a slow
//! partition would hold up the requests behind it. Connections open on demand and close when idle.
//! While one does not open, its batches use the spare connection that the shard always has.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use futures_lite::future;
use kafka_protocol::protocol::Request;
use ringlog_client::client::Connection;
use ringlog_io::{Notify, OneshotReceiver, OneshotSender, Reactor, Task, oneshot};
use ringlog_protocol::types::NodeId;

use super::broker_connection::BrokerCallError;
use super::core::Core;

/// The connections of one shard to one broker, for one API.
const CONNECTIONS_MAX: usize = 4;

const CALLS_PER_REQUEST_MAX: usize = 500;

const IDLE_TIME_MAX: Duration = Duration::from_secs(60);

/// How long a batch waits for a new connection if there is a spare one.
const DIAL_WAIT_MAX: Duration = Duration::from_millis(100);

/// How often a request in flight checks whether its broker is fenced or unreachable.
const FENCING_CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// One element of a request to another broker.
pub(in crate::shard) trait PeerCall: Sized + 'static {
    type Request: Request;
    type Outcome: 'static;
    const VERSION: i16;
    const TIMEOUT: Duration;

    fn request(calls: Vec<Self>) -> Self::Request;

    /// Returns an outcome for each call, in order.
    fn outcomes(response: <Self::Request as Request>::Response) -> Vec<Self::Outcome>;
}

/// A call that a link sends together with the others that are queued.
pub(in crate::shard) trait LinkCall: Sized + 'static {
    type Outcome: 'static;

    /// Returns an outcome for each call, in order.
    async fn exchange(
        reactor: &Reactor,
        connection: &Connection,
        calls: Vec<Self>,
    ) -> Result<Vec<Self::Outcome>, BrokerCallError>;
}

impl<C: PeerCall> LinkCall for C {
    type Outcome = <C as PeerCall>::Outcome;

    async fn exchange(
        _: &Reactor,
        connection: &Connection,
        calls: Vec<C>,
    ) -> Result<Vec<<C as PeerCall>::Outcome>, BrokerCallError> {
        let request = C::request(calls);
        let response = connection.call_within(C::VERSION, &request, C::TIMEOUT);
        let response = response.await?;
        Ok(C::outcomes(response))
    }
}

pub(in crate::shard) struct Links<C: LinkCall> {
    links: RefCell<BTreeMap<NodeId, Rc<Link<C>>>>,
    is_stopped: Rc<Cell<bool>>,
}

impl<C: LinkCall> Default for Links<C> {
    fn default() -> Self {
        Links {
            links: RefCell::default(),
            is_stopped: Rc::default(),
        }
    }
}

struct Link<C: LinkCall> {
    node_id: NodeId,
    /// Bounded by the admitted requests and the prepared transactions.
    queue: RefCell<VecDeque<(C, OneshotSender<C::Outcome>)>>,
    sender_count: Cell<usize>,
    /// The senders with a request in flight.
    busy_count: Cell<usize>,
    changed: Notify,
    is_stopped: Rc<Cell<bool>>,
}

impl<C: LinkCall> Links<C> {
    /// Queues a call. Without an outcome, it may or may not have reached the broker.
    pub(in crate::shard) fn call(
        &self,
        core: &Rc<Core>,
        to: NodeId,
        call: C,
    ) -> OneshotReceiver<C::Outcome> {
        let mut links = self.links.borrow_mut();
        let link = links.entry(to).or_insert_with(|| {
            Rc::new(Link {
                node_id: to,
                queue: RefCell::default(),
                sender_count: Cell::new(0),
                busy_count: Cell::new(0),
                changed: Notify::new(),
                is_stopped: Rc::clone(&self.is_stopped),
            })
        });
        let (sender, outcome) = oneshot();
        link.queue.borrow_mut().push_back((call, sender));
        let count = link.sender_count.get();
        if link.busy_count.get() < count {
            link.changed.notify_all();
        } else if count < CONNECTIONS_MAX {
            link.sender_count.set(count + 1);
            let sending = Rc::clone(link).send_batches(Rc::clone(core));
            core.reactor.spawn(sending).detach();
        }
        outcome
    }

    pub(in crate::shard) fn stop(&self) {
        self.is_stopped.set(true);
        for link in self.links.borrow().values() {
            link.changed.notify_all();
        }
    }
}

impl<C: LinkCall> Link<C> {
    async fn send_batches(self: Rc<Self>, core: Rc<Core>) {
        let mut own = OwnConnection::Closed;
        while self.wait_for_calls(&core).await {
            let count = self.queue.borrow().len().min(CALLS_PER_REQUEST_MAX);
            let (calls, waiters): (Vec<_>, Vec<_>) = self.queue.borrow_mut().drain(..count).unzip();
            self.busy_count.update(|count| count + 1);
            let sent = async {
                let connection = own.or_spare(&core, self.node_id).await?;
                C::exchange(&core.reactor, &connection, calls).await
            };
            match future::or(sent, self.given_up(&core)).await {
                Ok(outcomes) => {
                    let pairs = waiters.into_iter().zip(outcomes);
                    pairs.for_each(|(waiter, outcome)| waiter.send(outcome));
                }
                Err(reason) => {
                    logging::debug!(broker = self.node_id, %reason, "a call to a broker failed");
                    own = OwnConnection::Closed;
                }
            }
            self.busy_count.update(|count| count - 1);
        }
        self.sender_count.update(|count| count - 1);
        self.queue.borrow_mut().clear();
    }

    /// Returns false at shutdown, and if the queue stays empty for the idle time.
    async fn wait_for_calls(&self, core: &Core) -> bool {
        let deadline = core.reactor.now() + IDLE_TIME_MAX;
        while !self.is_stopped.get() {
            let left = deadline.since(core.reactor.now());
            if !self.queue.borrow().is_empty() {
                return true;
            } else if left.is_zero() {
                break;
            }
            core.reactor.timeout(left, self.changed.notified()).await;
        }
        false
    }

    /// Ends when a response is no longer worth waiting for.
    async fn given_up<T>(&self, core: &Core) -> Result<T, BrokerCallError> {
        let sent_by = core.image();
        loop {
            core.reactor.sleep(FENCING_CHECK_INTERVAL).await;
            let image = core.image();
            let may_be_deposed =
                core.replication.cannot_reach(self.node_id) && !Arc::ptr_eq(&image, &sent_by);
            if self.is_stopped.get() || !image.is_unfenced(self.node_id) || may_be_deposed {
                return Err(BrokerCallError::Abandoned);
            }
        }
    }
}

/// The connection of one sender.
enum OwnConnection {
    Closed,
    Dialling(Task<Result<Connection, BrokerCallError>>),
    Open(Connection),
}

impl OwnConnection {
    async fn or_spare(
        &mut self,
        core: &Rc<Core>,
        node_id: NodeId,
    ) -> Result<Connection, BrokerCallError> {
        if let OwnConnection::Open(connection) = self
            && connection.ended().is_none()
        {
            return Ok(connection.clone());
        }
        let (mut dialling, wait) = match std::mem::replace(self, OwnConnection::Closed) {
            OwnConnection::Dialling(task) => (task, Duration::ZERO),
            _ => {
                let own = Rc::clone(core);
                let dial = async move { own.connect_to_broker(node_id).await };
                (core.reactor.spawn(dial), DIAL_WAIT_MAX)
            }
        };
        let replication = &core.replication;
        let spare = replication.brokers.spare_connection(node_id);
        let connection = match spare.filter(|_| !replication.cannot_reach(node_id)) {
            None => dialling.await?,
            Some(spare) => match core.reactor.timeout(wait, &mut dialling).await {
                Some(Ok(connection)) => connection,
                Some(Err(_)) => return Ok(spare),
                None => {
                    *self = OwnConnection::Dialling(dialling);
                    return Ok(spare);
                }
            },
        };
        *self = OwnConnection::Open(connection.clone());
        Ok(connection)
    }
}

//! The state that the quorum's tasks share on one node.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::future::Future;
use std::rc::Rc;
use std::time::Duration;

use futures_lite::future::or;
use ringlog_io::{Notify, OneshotSender, Reactor, Semaphore, oneshot};
use ringlog_protocol::types::{Monotonic, NodeId};

use super::clocks::Clocks;
use super::interface::{Application, QuorumError, QuorumOptions};
use super::links::Links;
use super::membership::{Address, Identity};
use super::replica::Replica;
use super::requests::Followers;
use super::wire::Hello;

/// The shortest time between two warnings about peers.
const WARNING_INTERVAL: Duration = Duration::from_secs(10);

/// The state that the driver has published after applying entries.
#[derive(Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct Status {
    pub(super) active_term: Option<u64>,
    pub(super) leader_id: Option<NodeId>,
    pub(super) applied: u64,
}

pub(super) struct Proposal {
    pub(super) term: u64,
    pub(super) sender: OneshotSender<Result<u64, QuorumError>>,
}

pub(super) struct Node {
    pub(super) reactor: Reactor,
    pub(super) options: QuorumOptions,
    /// Never borrowed while the application runs.
    pub(super) replica: RefCell<Replica>,
    pub(super) links: RefCell<Links>,
    pub(super) followers: RefCell<Followers>,
    pub(super) clocks: RefCell<Clocks>,
    /// The proposals of this leader that are not applied yet, by index.
    pub(super) proposals: RefCell<BTreeMap<u64, Proposal>>,
    pub(super) status: Cell<Status>,
    /// Notified when `status` changes.
    pub(super) changed: Notify,
    /// Wakes the driver after a change to `replica`.
    pub(super) stepped: Notify,
    pub(super) write_wanted: Notify,
    pub(super) written: Notify,
    /// Held during a voter change.
    pub(super) voter_change: Semaphore,
    pub(super) has_seen_leader: Cell<bool>,
    /// Set while the node hands over leadership before it halts.
    pub(super) is_stopping: Cell<bool>,
    /// `None` after the node has halted.
    application: RefCell<Option<Rc<dyn Application>>>,
    halting: Notify,
    task_count: Cell<usize>,
    task_ended: Notify,
    warned_at: Cell<Option<Monotonic>>,
}

/// Counts a task for as long as it exists.
struct Running(Rc<Node>);

impl Drop for Running {
    fn drop(&mut self) {
        let node = &self.0;
        node.task_count.set(node.task_count.get() - 1);
        if node.task_count.get() == 0 {
            // The application usually owns the quorum. This breaks the cycle if the reactor ends.
            drop(node.application.take());
            node.task_ended.notify_all();
        }
    }
}

impl Node {
    pub(super) fn new(
        reactor: &Reactor,
        options: QuorumOptions,
        replica: Replica,
        application: Rc<dyn Application>,
    ) -> Rc<Node> {
        Rc::new(Node {
            reactor: reactor.clone(),
            options,
            replica: RefCell::new(replica),
            links: RefCell::default(),
            followers: RefCell::default(),
            clocks: RefCell::default(),
            proposals: RefCell::default(),
            status: Cell::default(),
            changed: Notify::new(),
            stepped: Notify::new(),
            write_wanted: Notify::new(),
            written: Notify::new(),
            voter_change: Semaphore::new(1),
            has_seen_leader: Cell::new(false),
            is_stopping: Cell::new(false),
            application: RefCell::new(Some(application)),
            halting: Notify::new(),
            task_count: Cell::new(0),
            task_ended: Notify::new(),
            warned_at: Cell::new(None),
        })
    }

    pub(super) fn application(&self) -> Option<Rc<dyn Application>> {
        self.application.borrow().clone()
    }

    /// Starts a task that is dropped when the node halts.
    pub(super) fn spawn<F: Future<Output = ()> + 'static>(
        self: &Rc<Self>,
        task: impl FnOnce(Rc<Node>) -> F,
    ) {
        self.task_count.set(self.task_count.get() + 1);
        let running = Running(Rc::clone(self));
        let task = Box::pin(task(Rc::clone(self)));
        let body = async move {
            let running = running;
            or(running.0.halted(), task).await;
        };
        self.reactor.spawn(body).detach();
    }

    pub(super) fn is_halted(&self) -> bool {
        self.application.borrow().is_none()
    }

    pub(super) async fn halted(&self) {
        while !self.is_halted() {
            self.halting.notified().await;
        }
    }

    /// Ends all tasks and connections.
    pub(super) fn halt(&self) {
        drop(self.application.take());
        self.proposals.take();
        self.links.take().close_all();
        self.status.set(Status {
            applied: self.status.get().applied,
            ..Status::default()
        });
        self.halting.notify_all();
        self.changed.notify_all();
    }

    pub(super) async fn tasks_ended(&self) {
        while self.task_count.get() > 0 {
            self.task_ended.notified().await;
        }
    }

    /// Halts the node and tells the application why. Only the quorum's tasks may call it.
    pub(super) fn fail(&self, reason: impl ToString) {
        if let Some(application) = self.application() {
            self.halt();
            application.failed(reason.to_string());
        }
    }

    pub(super) fn check_invariants(&self) {
        if self.reactor.is_simulated() {
            self.replica.borrow().check_invariants();
        }
    }

    /// Changes the replica and wakes the driver.
    pub(super) fn drive<T>(&self, change: impl FnOnce(&mut Replica) -> T) -> T {
        let result = change(&mut self.replica.borrow_mut());
        self.check_invariants();
        self.stepped.notify_all();
        result
    }

    /// Appends an entry with `append` and waits until it is applied.
    pub(super) async fn commit(
        &self,
        append: impl FnOnce(&mut Replica) -> Result<u64, QuorumError>,
    ) -> Result<u64, QuorumError> {
        if self.is_halted() {
            return Err(QuorumError::Stopped);
        }
        let index = self.drive(append)?;
        let term = self.replica.borrow().term();
        let (sender, receiver) = oneshot();
        let proposal = Proposal { term, sender };
        self.proposals.borrow_mut().insert(index, proposal);
        receiver.await.unwrap_or(Err(QuorumError::Stopped))
    }

    /// Waits until the log and the commit index are durable.
    pub(super) async fn flush(&self) {
        let write = self.drive(Replica::keep_log);
        while self.replica.borrow().writes.done < write {
            self.written.notified().await;
        }
    }

    pub(super) fn identity(&self) -> Identity {
        self.replica.borrow().membership.identity
    }

    pub(super) fn hello(&self) -> Hello {
        let replica = self.replica.borrow();
        Hello {
            identity: replica.membership.identity,
            raft_id: replica.id(),
            has_log: replica.has_log(),
            log_end: replica.log_end(),
            wall_clock: Some(self.reactor.wall_clock()),
            ..Hello::new(&self.options)
        }
    }

    pub(super) fn election_timeout(&self) -> Duration {
        let configured = self.options.config.election_timeout;
        configured.max(Duration::from_millis(10))
    }

    /// The address of a node in `controller.quorum.voters`.
    pub(super) fn listed_address(&self, node_id: NodeId) -> Option<Address> {
        let mut voters = self.options.config.voters.iter();
        let voter = voters.find(|voter| voter.node_id == node_id)?;
        Some((voter.host.clone(), voter.port))
    }

    /// The address of a node in `--initial-controllers`, which it may have left since.
    fn initial_address(&self, node_id: NodeId) -> Option<Address> {
        let voter = &self.options.first_quorum.listed_voter(node_id)?.endpoint;
        Some((voter.host.clone(), voter.port))
    }

    /// Whether this node is a controller that its own list of voters or initial voters names.
    pub(super) fn is_listed(&self) -> bool {
        let node_id = self.options.node_id;
        let address = self.listed_address(node_id);
        self.options.config.is_controller
            && address.or_else(|| self.initial_address(node_id)).is_some()
    }

    /// The configured address of a voter, else the one it last announced, else the replicated one,
    /// else its initial one.
    pub(super) fn address_of(&self, node_id: NodeId) -> Option<Address> {
        self.listed_address(node_id)
            .or_else(|| self.links.borrow().announced.get(&node_id).cloned())
            .or_else(|| {
                let replica = self.replica.borrow();
                replica.membership.voter(node_id)?.address.clone()
            })
            .or_else(|| self.initial_address(node_id))
    }

    pub(super) fn leader_address(&self) -> Option<Address> {
        let leader_id = self.status.get().leader_id;
        self.address_of(leader_id.filter(|id| *id != self.options.node_id)?)
    }

    /// The addresses of the other voters and of the configured peers, without duplicates.
    pub(super) fn peer_addresses(&self) -> Vec<Address> {
        let mut addresses = configured_peers(&self.options);
        for voter in &self.replica.borrow().membership.voters {
            if voter.node_id() != self.options.node_id {
                addresses.extend(self.address_of(voter.node_id()));
            }
        }
        addresses.sort();
        addresses.dedup();
        addresses
    }

    /// Logs a warning, unless another was logged recently.
    pub(super) fn warn(&self, text: std::fmt::Arguments<'_>) {
        let now = self.reactor.now();
        let warned_at = self.warned_at.get();
        if warned_at.is_none_or(|at| now.since(at) >= WARNING_INTERVAL) {
            self.warned_at.set(Some(now));
            logging::warn!("{text}");
        }
    }
}

/// The listed voters and bootstrap servers, except this node.
pub(super) fn configured_peers(options: &QuorumOptions) -> Vec<Address> {
    let config = &options.config;
    let voters = options.listed_voters().into_iter().map(|it| it.endpoint);
    let voters = voters.filter(|voter| voter.node_id != options.node_id);
    let mut addresses: Vec<Address> = voters
        .map(|voter| (voter.host, voter.port))
        .chain(config.bootstrap_servers.iter().cloned())
        .filter(|address| Some(address) != config.controller_address.as_ref())
        .collect();
    addresses.sort();
    addresses.dedup();
    addresses
}

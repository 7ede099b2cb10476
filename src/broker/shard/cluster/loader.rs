//! Connects the quorum to the node's controller: committed entries are replayed, and requests from
//! other nodes are queued.

use std::cell::{Cell, OnceCell, RefCell};
use std::collections::VecDeque;
use std::future::Future;
use std::net::IpAddr;
use std::pin::Pin;
use std::rc::{Rc, Weak};
use std::sync::Arc;

use bytes::Bytes;
use ringlog_config::security::acl::StandardAuthorizer;
use ringlog_controller::quorum::{
    AcceptError, Application, ApplicationError, KafkaClient, QuorumError, VoterClocks,
};
use ringlog_controller::{ClusterRequest, Controller};
use ringlog_io::{Notify, OneshotSender, oneshot};
use ringlog_state::metadata::MetadataImage;

use super::forward::{NodeReply, NodeRequest};
use crate::shard::kernel::core::Core;
use crate::shard::kernel::error::ShardError;

/// Requests that wait for the active controller. Further ones are rejected.
const QUEUED_MAX: usize = 4096;

/// Starts to serve a client of the controller listener, or says why not.
pub(super) type AcceptClient = Box<dyn Fn(KafkaClient) -> Result<(), AcceptError>>;

pub(super) struct Queued {
    pub(super) request: NodeRequest,
    /// `None` for the controller's own requests.
    pub(super) caller: Option<OneshotSender<Result<NodeReply, QuorumError>>>,
}

pub(super) struct Loader {
    core: Weak<Core>,
    pub(super) controller: RefCell<Controller>,
    pub(super) queue: RefCell<VecDeque<Queued>>,
    pub(super) queued: Notify,
    authorizer: Option<StandardAuthorizer>,
    /// Until the node has caught up with the quorum, its ACLs may be missing or outdated.
    pub(super) has_caught_up: Cell<bool>,
    /// Set once the node has started.
    pub(super) on_client: OnceCell<AcceptClient>,
}

impl Loader {
    pub(super) fn new(core: &Rc<Core>) -> Loader {
        Loader {
            core: Rc::downgrade(core),
            controller: RefCell::new(Controller::for_cluster(Arc::clone(core.config()))),
            queue: RefCell::default(),
            queued: Notify::new(),
            authorizer: core.config().authorizer().map(StandardAuthorizer::new),
            has_caught_up: Cell::new(false),
            on_client: OnceCell::new(),
        }
    }

    /// The metadata as of the quorum's applied index.
    pub(super) fn image(&self) -> Arc<MetadataImage> {
        Arc::new(self.controller.borrow().image().clone())
    }

    pub(super) fn enqueue(&self, queued: Queued) {
        self.queue.borrow_mut().push_back(queued);
        self.queued.notify_all();
    }

    async fn decide(&self, request: &[u8]) -> Result<Bytes, QuorumError> {
        let rejected = |error| QuorumError::Refused(format!("unsupported request: {error}"));
        let request: NodeRequest = serde_json::from_slice(request).map_err(rejected)?;
        if let NodeRequest::Control(ClusterRequest::Heartbeat(heartbeat)) = &request {
            // At once, because a busy controller must not make a broker look dead.
            let now = self
                .core
                .upgrade()
                .ok_or(QuorumError::Stopped)?
                .reactor()
                .now();
            let mut controller = self.controller.borrow_mut();
            controller.touch(now, heartbeat.node_id, heartbeat.broker_epoch);
        }
        if self.queue.borrow().len() >= QUEUED_MAX {
            return Err(QuorumError::TimedOut);
        }
        let (caller, reply) = oneshot();
        let caller = Some(caller);
        self.enqueue(Queued { request, caller });
        let reply = reply.await.ok_or(QuorumError::TimedOut)??;
        Ok(serde_json::to_vec(&reply).map_err(rejected)?.into())
    }
}

impl Application for Loader {
    fn apply(&self, _index: u64, entry: &Bytes) -> Result<(), ApplicationError> {
        let mut controller = self.controller.borrow_mut();
        let is_simulated = self
            .core
            .upgrade()
            .is_some_and(|it| it.reactor().is_simulated());
        let before = is_simulated.then(|| controller.image().clone());
        controller.replay_entry(entry)?;
        if let Some(before) = before {
            controller.check_invariants(&before);
        }
        Ok(())
    }

    fn restore(&self, _index: u64, snapshot: &Bytes) -> Result<(), ApplicationError> {
        Ok(self.controller.borrow_mut().restore(snapshot)?)
    }

    fn snapshot(&self) -> Bytes {
        self.controller.borrow().encode_snapshot()
    }

    fn serve(
        self: Rc<Self>,
        request: Bytes,
    ) -> Pin<Box<dyn Future<Output = Result<Bytes, QuorumError>>>> {
        Box::pin(async move { self.decide(&request).await })
    }

    fn allows_peer(&self, principal: &str, ip: IpAddr) -> bool {
        let Some(authorizer) = &self.authorizer else {
            return true;
        };
        authorizer.is_super_user(principal)
            || self.has_caught_up.get() && {
                let controller = self.controller.borrow();
                authorizer.allows_cluster_action(controller.image().acls(), principal, ip)
            }
    }

    fn accept_client(&self, client: KafkaClient) -> Result<(), AcceptError> {
        let accept = self.on_client.get();
        accept.ok_or(AcceptError::Starting)?(client)
    }

    fn voter_clocks_read(&self, clocks: VoterClocks) {
        if let Some(core) = self.core.upgrade() {
            core.set_voter_clocks(clocks);
        }
    }

    fn make_space(self: Rc<Self>) -> Pin<Box<dyn Future<Output = ()>>> {
        Box::pin(async move {
            if let Some(core) = self.core.upgrade() {
                core.metadata_directory().space().make_space().await;
            }
        })
    }

    fn failed(&self, reason: String) {
        if let Some(core) = self.core.upgrade() {
            core.fail(ShardError::cluster(reason));
        }
    }
}

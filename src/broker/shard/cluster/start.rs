//! Starts a cluster node: join the quorum, catch up, register, open the logs, become unfenced.

use std::collections::BTreeSet;
use std::future::Future;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use futures_lite::future;
use ringlog_client::client::ClientSecurity;
use ringlog_config::BrokerConfig;
use ringlog_controller::quorum::{Quorum, QuorumOptions, QuorumSecurity};
use ringlog_controller::{ClusterReply, ClusterRequest};
use ringlog_io::{Devices, Listener, OneshotSender, Reactor, StopSignal};
use ringlog_state::metadata::{CLUSTER_METADATA_TOPIC, Endpoint};

use super::conversion::{self, QUORUM_FILE};
use super::forward::{NodeReply, NodeRequest};
use super::loader::Loader;
use super::node::{ClusterMember, ClusterNode, leave_cluster};
use super::registration::{Registered, register};
use super::{active, health, heartbeat, publisher, recovery_marker};
use crate::shard::kernel::core::Core;
use crate::shard::kernel::error::ShardError;
use crate::shard::kernel::features::Feature;
use crate::shard::mirror::restore;
use crate::shard::startup::bootstrap;
use crate::shard::startup::logs::open_on_all_shards;
use crate::shard::startup::prepare::{self, Prepared};

/// When a waiting node first logs why it waits, and how often it repeats that.
const FIRST_REPORT: Duration = Duration::from_secs(5);
const REPORT_INTERVAL: Duration = Duration::from_secs(30);

const CALL_TIME_MAX: Duration = Duration::from_secs(5);
const RETRY_PAUSE: Duration = Duration::from_millis(50);

/// What the server has set up for a node.
pub(crate) struct Sockets {
    /// The advertised addresses of the broker's listeners.
    pub(crate) endpoints: Vec<Endpoint>,
    pub(crate) controller_listener: Option<Listener>,
    /// How this node connects to other brokers.
    pub(crate) inter_broker: ClientSecurity,
    pub(crate) quorum: QuorumSecurity,
    /// Ends the wait for the quorum.
    pub(crate) stop: StopSignal,
    /// Signalled before the broker asks to be unfenced. The controller fences a broker that refuses
    /// connections.
    pub(crate) must_listen: OneshotSender<()>,
}

/// A node that waits for its cluster.
pub(super) struct Starting<'a> {
    pub(super) core: &'a Rc<Core>,
    pub(super) node: &'a Rc<ClusterNode>,
    stop: &'a StopSignal,
}

impl Starting<'_> {
    /// Waits for something that needs the quorum, until the node fails or is stopped.
    pub(super) async fn wait<T>(&self, work: impl Future<Output = T>) -> Result<T, ShardError> {
        let reactor = self.core.reactor();
        let stopped = async {
            reactor.stopped(self.stop).await;
            ShardError::Interrupted
        };
        let reports = async {
            reactor.sleep(FIRST_REPORT).await;
            loop {
                let reason = self.node.quorum.waiting_reason();
                logging::warn!("waiting for the metadata quorum: {reason}");
                self.core
                    .startup()
                    .update(|it| it.waiting_reason = Some(reason));
                reactor.sleep(REPORT_INTERVAL).await;
            }
        };
        let ended = future::or(future::or(self.core.failure(), stopped), reports);
        let result = future::or(async { Err(ended.await) }, async { Ok(work.await) }).await;
        self.core.startup().update(|it| it.waiting_reason = None);
        result
    }

    /// Repeats a request until the controller has decided it and this node has replayed the result.
    pub(super) async fn call(&self, request: NodeRequest) -> Result<NodeReply, ShardError> {
        self.wait(async {
            loop {
                if let Ok(reply) = self.node.call(&request, CALL_TIME_MAX).await {
                    self.node.applied(reply.index).await;
                    return reply;
                }
                self.core.reactor().sleep(RETRY_PAUSE).await;
            }
        })
        .await
    }

    pub(super) async fn control(
        &self,
        request: ClusterRequest,
    ) -> Result<ClusterReply, ShardError> {
        Ok(self.call(NodeRequest::Control(request)).await?.reply)
    }

    async fn catch_up_and_register(
        &self,
        prepared: &Prepared,
        endpoints: Vec<Endpoint>,
    ) -> Result<Registered, ShardError> {
        // With stale metadata, the directory scan would misjudge the directories of newer
        // partitions.
        self.call(NodeRequest::Sync).await?;
        if restore::must_pause(self.core, &self.node.loader.image(), false).await {
            self.control(ClusterRequest::PauseRestoredMirrors).await?;
        }
        if self.core.cluster_config().is_broker {
            return register(self, prepared, endpoints).await;
        }
        Ok(Registered {
            broker_epoch: -1,
            index: self.node.quorum.applied_index(),
            image: self.node.loader.image(),
            missing: BTreeSet::new(),
        })
    }

    /// Opens the logs and waits until the broker is unfenced. Returns the number of its replicas.
    async fn open_logs(
        &self,
        registered: Registered,
        must_listen: OneshotSender<()>,
    ) -> Result<usize, ShardError> {
        let (core, node, image) = (self.core, self.node, registered.image);
        let (missing, epoch) = (Arc::new(registered.missing), Some(registered.broker_epoch));
        let opened = open_on_all_shards(core, Arc::clone(&image), missing, epoch);
        let opened = opened.await?;
        core.publish(Arc::clone(&image));
        node.published_index.set(registered.index);
        let spawn = |task: std::pin::Pin<Box<dyn Future<Output = ()>>>| {
            core.reactor().spawn(task).detach();
        };
        spawn(Box::pin(publisher::run(
            Rc::clone(core),
            Rc::clone(node),
            image,
        )));
        let following = super::peer_addresses::run(Rc::clone(core), Rc::clone(node));
        spawn(Box::pin(following));
        if !core.cluster_config().is_broker {
            health::start(core, node);
            return Ok(0);
        }
        // The broker is still fenced, so it has copied nothing.
        if opened.has_newer_reserved_log
            && restore::must_pause(core, &node.loader.image(), true).await
        {
            self.control(ClusterRequest::PauseRestoredMirrors).await?;
        }
        spawn(Box::pin(heartbeat::measure_spaces(
            Rc::clone(core),
            Rc::clone(node),
        )));
        // An unfenced broker can be elected, so the faults that recovery found go first.
        self.wait(core.all_faults_reported()).await?;
        recovery_marker::remove(core).await?;
        must_listen.send(());
        node.heard_at.set(core.reactor().now());
        health::start(core, node);
        spawn(Box::pin(heartbeat::run(Rc::clone(core), Rc::clone(node))));
        let unfenced = async {
            while !core.published_image().is_unfenced(core.config().node_id) {
                node.changed.notified().await;
            }
        };
        self.wait(unfenced).await?;
        Ok(opened.partition_count)
    }
}

/// On shard 0: starts the node, and returns the number of its replicas once it can serve.
pub(in crate::shard) async fn start(
    core: &Rc<Core>,
    prepared: &Prepared,
    sockets: Sockets,
) -> Result<usize, ShardError> {
    let stop = &sockets.stop;
    core.set_inter_broker_security(sockets.inter_broker);
    let registered = async {
        let node = join_quorum(core, prepared, sockets.controller_listener, sockets.quorum).await?;
        let starting = Starting {
            core,
            node: &node,
            stop,
        };
        let registered = starting
            .catch_up_and_register(prepared, sockets.endpoints)
            .await?;
        node.loader.has_caught_up.set(true);
        node.quorum.watch_clocks();
        Ok((node, registered))
    };
    let (node, registered) = match registered.await {
        Ok(both) => both,
        Err(error) => {
            leave_cluster(core).await;
            restore_markers(core, prepared).await;
            return Err(error);
        }
    };
    let starting = Starting {
        core,
        node: &node,
        stop,
    };
    let opened = starting.open_logs(registered, sockets.must_listen).await;
    if opened.is_err() {
        leave_cluster(core).await;
    }
    opened
}

pub(super) fn quorum_options(
    reactor: &Reactor,
    config: &BrokerConfig,
    prepared: &Prepared,
    security: QuorumSecurity,
) -> QuorumOptions {
    let first = &prepared.directories[0];
    let mut cluster = config.cluster();
    // A listener on all interfaces that advertises no host is known by its listed name.
    if let Some(listed) = prepared.first_quorum.listed_voter(config.node_id)
        && let Some((host, _)) = &mut cluster.controller_address
        && host.is_empty()
    {
        host.clone_from(&listed.endpoint.host);
    }
    QuorumOptions {
        node_id: config.node_id,
        directory_id: first
            .directory_id
            .expect("the first directory is formatted"),
        cluster_id: prepared.cluster_id.clone(),
        config: cluster.with_host_name(&reactor.host_name()),
        path: first
            .path
            .join(format!("{CLUSTER_METADATA_TOPIC}-0/{QUORUM_FILE}")),
        devices: Devices::default(),
        first_quorum: prepared.first_quorum.clone(),
        security,
    }
}

async fn join_quorum(
    core: &Rc<Core>,
    prepared: &Prepared,
    listener: Option<Listener>,
    security: QuorumSecurity,
) -> Result<Rc<ClusterNode>, ShardError> {
    let first = &prepared.directories[0];
    let mut options = quorum_options(core.reactor(), core.config(), prepared, security);
    options.devices = core.metadata_directory().disk().devices().clone();
    conversion::convert(core, prepared, &options).await?;
    let loader = Rc::new(Loader::new(core));
    let credentials = bootstrap::read(&core.reactor().disk(), &first.path).await?;
    loader.controller.borrow_mut().set_bootstrap(&credentials);
    let quorum = Quorum::start(core.reactor(), options, listener, loader.clone()).await;
    let node = Rc::new(ClusterNode::new(
        quorum.map_err(ShardError::cluster)?,
        loader,
    ));
    *ClusterMember::of(core).node.borrow_mut() = Some(Rc::clone(&node));
    core.reactor()
        .spawn(active::run(
            Rc::clone(core),
            Rc::clone(&node),
            prepared.first_release,
        ))
        .detach();
    Ok(node)
}

/// No log was opened, so a directory that was shut down cleanly still is.
async fn restore_markers(core: &Core, prepared: &Prepared) {
    for directory in prepared
        .directories
        .iter()
        .filter(|it| it.was_stopped_cleanly)
    {
        if let Err(error) = prepare::write_marker(&core.reactor().disk(), &directory.path).await {
            logging::warn!(%error, "failed to restore the clean shutdown marker");
        }
    }
}

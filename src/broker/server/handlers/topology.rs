//! The brokers and partition leaders that a client can reach through its listener.

use std::collections::BTreeSet;
use std::sync::Arc;

use ringlog_protocol::StrBytes;
use ringlog_protocol::messages::BrokerId;
use ringlog_protocol::types::{LeaderEpoch, NodeId, TopicIdPartition};
use ringlog_state::metadata::{MetadataImage, PartitionImage};

use crate::server::call::Call;

pub(super) const NO_BROKER: BrokerId = BrokerId(-1);

pub(super) fn broker_ids(ids: &[NodeId]) -> Vec<BrokerId> {
    ids.iter().map(|&id| BrokerId(id)).collect()
}

/// A broker's address on the client's listener, in the types of a response.
#[derive(Clone)]
pub(super) struct BrokerNode {
    pub(super) id: BrokerId,
    pub(super) host: StrBytes,
    pub(super) port: i32,
    pub(super) rack: Option<StrBytes>,
    pub(super) is_fenced: bool,
}

/// Why a client cannot use a partition's leader.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum NoLeader {
    /// There is none, it is fenced or isolated, or its log is offline.
    Unavailable,
    /// It does not advertise the client's listener.
    ListenerNotFound,
}

/// One metadata image, as seen by the client of one request.
pub(super) struct Topology<'a> {
    call: &'a Call,
    pub(super) image: Arc<MetadataImage>,
    /// The registered brokers that advertise the client's listener, sorted by ID.
    brokers: Vec<BrokerNode>,
}

impl Topology<'_> {
    pub(super) fn new(call: &Call) -> Topology<'_> {
        let image = call.node.shard.image();
        let listener = &call.session.security.name;
        let text = |text: &str| StrBytes::from_string(text.to_owned());
        let (config, client) = (&call.node.config, call.session.peer.ip());
        let is_local = image.brokers().all(|it| it.node_id == config.node_id)
            && config.advertises_localhost(listener, client);
        let brokers = image.brokers().filter_map(|broker| {
            let mut endpoints = broker.endpoints.iter();
            let endpoint = endpoints.find(|endpoint| *endpoint.listener == **listener)?;
            Some(BrokerNode {
                id: BrokerId(broker.node_id),
                host: text(if is_local {
                    "localhost"
                } else {
                    &endpoint.host
                }),
                port: i32::from(endpoint.port),
                rack: broker.rack.as_deref().map(text),
                is_fenced: !image.is_unfenced(broker.node_id),
            })
        });
        Topology {
            call,
            brokers: brokers.collect(),
            image,
        }
    }

    /// Returns the brokers that advertise the client's listener, including fenced ones.
    pub(super) fn registered(&self) -> impl Iterator<Item = &BrokerNode> {
        self.brokers.iter()
    }

    pub(super) fn live_brokers(&self) -> impl Iterator<Item = &BrokerNode> {
        self.registered().filter(|broker| !broker.is_fenced)
    }

    pub(super) fn live_broker(&self, id: NodeId) -> Option<&BrokerNode> {
        let index = self.brokers.binary_search_by_key(&id, |broker| broker.id.0);
        Some(&self.brokers[index.ok()?]).filter(|broker| !broker.is_fenced)
    }

    /// Returns the broker for the client's controller requests. Every broker forwards them. This
    /// one is preferred, because the client then sees its own changes in later Metadata responses.
    /// An isolated one comes last.
    pub(super) fn controller(&self) -> Option<BrokerId> {
        let own_id = self.call.node.config.node_id;
        let ids = self.live_brokers().map(|broker| broker.id);
        let is_isolated = self.call.node.shard.is_isolated();
        ids.min_by_key(|id| {
            let is_own = id.0 == own_id;
            (is_own && is_isolated, !self.image.is_active(id.0), !is_own)
        })
    }

    pub(super) fn leader(
        &self,
        of: TopicIdPartition,
        partition: &PartitionImage,
    ) -> Result<&BrokerNode, NoLeader> {
        let is_own = partition.leader == self.call.node.config.node_id;
        let may_be_replaced = partition.replicas.len() > 1 && self.call.node.shard.is_isolated();
        match self.live_broker(partition.leader) {
            Some(_) if is_own && (may_be_replaced || self.has_lost(of, partition)) => {
                Err(NoLeader::Unavailable)
            }
            Some(leader) => Ok(leader),
            None if self.image.is_unfenced(partition.leader) => Err(NoLeader::ListenerNotFound),
            None => Err(NoLeader::Unavailable),
        }
    }

    /// Returns whether this broker is isolated, and the client has another one to ask.
    pub(super) fn redirects(&self) -> bool {
        self.call.node.shard.is_isolated() && self.live_brokers().count() > 1
    }

    /// Returns whether leaders and offline replicas follow from the image and the listener alone.
    pub(super) fn follows_image(&self) -> bool {
        let shard = &self.call.node.shard;
        !(shard.is_isolated() || shard.has_offline_replicas() || shard.has_lost_directories())
    }

    /// Counts a Metadata request towards closing the connection, if another broker may know better.
    pub(super) fn count_lookup(&self, has_failed: impl FnOnce() -> bool) {
        let count = &self.call.session.failed_lookups;
        if !self.redirects() {
            count.set(0);
        } else if has_failed() {
            count.update(|it| it.saturating_add(1));
        }
    }

    /// Returns the replicas in offline directories or on brokers that the client cannot reach.
    pub(super) fn offline_replicas(
        &self,
        of: TopicIdPartition,
        partition: &PartitionImage,
    ) -> Vec<BrokerId> {
        let own_id = self.call.node.config.node_id;
        let recorded = self.image.offline_replicas(of);
        let offline = partition.replicas.iter().filter(|&&id| {
            recorded.contains(&id)
                || self.live_broker(id).is_none()
                || (id == own_id && self.has_lost(of, partition))
        });
        offline.map(|&id| BrokerId(id)).collect()
    }

    /// A broker knows that its own log has failed before the metadata does.
    fn has_lost(&self, of: TopicIdPartition, partition: &PartitionImage) -> bool {
        let shard = &self.call.node.shard;
        shard.has_lost(partition) || shard.is_offline(of)
    }
}

/// The leaders that a Produce or Fetch response names beside its errors (KIP-951).
#[derive(Default)]
pub(super) struct LeaderHints {
    named: BTreeSet<NodeId>,
}

impl LeaderHints {
    /// Returns a partition's leader and its epoch, and adds the leader to the endpoints.
    pub(super) fn leader_of(
        &mut self,
        call: &Call,
        partition: TopicIdPartition,
    ) -> Option<(BrokerId, LeaderEpoch)> {
        let (leader, epoch) = call.node.shard.leader_of(partition)?;
        self.named.insert(leader);
        Some((BrokerId(leader), epoch))
    }

    /// The same after NOT_LEADER_OR_FOLLOWER. An isolated broker's metadata may still name itself.
    pub(super) fn other_leader_of(
        &mut self,
        call: &Call,
        partition: TopicIdPartition,
    ) -> Option<(BrokerId, LeaderEpoch)> {
        let (leader, _) = call.node.shard.leader_of(partition)?;
        (leader != call.node.config.node_id).then(|| self.leader_of(call, partition))?
    }

    /// Returns the named leaders that the client can reach.
    pub(super) fn endpoints(self, call: &Call) -> Vec<BrokerNode> {
        if self.named.is_empty() {
            return Vec::new();
        }
        let topology = Topology::new(call);
        let live = self.named.iter().filter_map(|&id| topology.live_broker(id));
        live.cloned().collect()
    }
}

//! Administration of the cluster's nodes: brokers and the metadata quorum.

use kafka_protocol::protocol::Request;
use ringlog_protocol::StrBytes;
use ringlog_protocol::messages::describe_quorum_request::{PartitionData, TopicData};
use ringlog_protocol::messages::describe_quorum_response::{Node, ReplicaState};
use ringlog_protocol::messages::{
    AddRaftVoterRequest, DescribeClusterRequest, DescribeQuorumRequest, FindCoordinatorRequest,
    RemoveRaftVoterRequest, UnregisterBrokerRequest, add_raft_voter_request,
};
use ringlog_protocol::types::{DirectoryId, KafkaErrorCode, NodeId, Offset, Timestamp};
use uuid::Uuid;

use super::admin::{Admin, millis, topic_name};
use super::cluster_view::BrokerAddress;
use super::error::ClientError;

const METADATA_TOPIC: &str = "__cluster_metadata";

/// The first version of DescribeCluster that can list fenced brokers (KIP-1073).
const FENCED_BROKERS_FROM: i16 = 2;

/// Marks the DescribeCluster response of an impaired broker. Kafka's clients skip unknown tags.
pub const IMPAIRED_TAG: i32 = 10_000;

/// Marks the DescribeCluster response of a broker whose tiered storage is on a copy hold.
pub const COPY_HOLD_TAG: i32 = 10_001;

/// Marks the entry of a degraded broker in a DescribeCluster response.
pub const DEGRADED_TAG: i32 = 10_000;

/// The state that a broker reports in those tags.
#[derive(Clone, Copy)]
pub struct BrokerFlags {
    /// A log directory is full or has stalled.
    pub is_impaired: bool,
    pub has_copy_hold: bool,
}

/// In a FindCoordinator request, asks the coordinator itself for its shard. The response then has a
/// uint16 under the same tag.
pub const OWNER_SHARD_TAG: i32 = 10_000;

/// The first version of FindCoordinator with a list of keys.
const COORDINATOR_KEYS_FROM: i16 = 4;

/// A registered broker.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct BrokerView {
    pub node_id: NodeId,
    pub address: BrokerAddress,
    pub rack: Option<String>,
    /// A fenced broker is stopped, unreachable or starting. It leads no partitions.
    pub is_fenced: bool,
    /// A degraded broker is kept out of the ISRs that can do without it, because it is slow.
    pub is_degraded: bool,
}

/// The metadata quorum, as its leader sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct QuorumView {
    pub leader_id: NodeId,
    pub leader_epoch: i32,
    pub high_watermark: Offset,
    pub voters: Vec<QuorumMember>,
    /// Nodes that replicate the metadata without a vote.
    pub observers: Vec<QuorumMember>,
}

/// A voter or an observer.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct QuorumMember {
    pub node_id: NodeId,
    /// [`DirectoryId::UNASSIGNED`] if the broker does not report it.
    pub directory_id: DirectoryId,
    /// The address of a voter's controller listener.
    pub address: Option<BrokerAddress>,
    pub log_end_offset: Option<Offset>,
    /// When the leader last heard from it, in milliseconds since 1970.
    pub last_fetch: Option<Timestamp>,
    pub last_caught_up: Option<Timestamp>,
}

impl Admin {
    /// Lists the registered brokers by ID. Kafka before 4.0 omits the fenced ones.
    pub async fn describe_brokers(&self) -> Result<Vec<BrokerView>, ClientError> {
        let response = self
            .read(|| async move {
                let connection = self.controller().await?;
                let version = connection.version_of::<DescribeClusterRequest>(i16::MAX)?;
                let request = DescribeClusterRequest::default()
                    .with_include_fenced_brokers(version >= FENCED_BROKERS_FROM);
                let response = connection.call(version, &request).await?;
                let subject = || "DescribeCluster request".into();
                let message = response.error_message.as_deref();
                ClientError::check(response.error_code, subject, message)?;
                Ok(response)
            })
            .await?;
        let brokers = response.brokers.into_iter().filter_map(|broker| {
            let (host, port) = (broker.host.to_string(), u16::try_from(broker.port).ok()?);
            Some(BrokerView {
                node_id: broker.broker_id.0,
                address: BrokerAddress { host, port },
                rack: broker.rack.map(|rack| rack.to_string()),
                is_fenced: broker.is_fenced,
                is_degraded: broker.unknown_tagged_fields.contains_key(&DEGRADED_TAG),
            })
        });
        let mut brokers: Vec<BrokerView> = brokers.collect();
        brokers.sort_by_key(|broker| broker.node_id);
        Ok(brokers)
    }

    /// Asks a broker once for its flags.
    #[doc(hidden)]
    pub async fn broker_flags(&self, broker: NodeId) -> Result<BrokerFlags, ClientError> {
        let connection = self.client.connection(broker).await?;
        let version = connection.version_of::<DescribeClusterRequest>(i16::MAX)?;
        let response = connection
            .call(version, &DescribeClusterRequest::default())
            .await?;
        Ok(BrokerFlags {
            is_impaired: response.unknown_tagged_fields.contains_key(&IMPAIRED_TAG),
            has_copy_hold: response.unknown_tagged_fields.contains_key(&COPY_HOLD_TAG),
        })
    }

    /// Asks a group's coordinator once on which shard it runs. Releases before 0.4.0 do not say.
    #[doc(hidden)]
    pub async fn coordinator_shard(
        &self,
        coordinator: NodeId,
        group: &str,
    ) -> Result<Option<u16>, ClientError> {
        let connection = self.client.connection(coordinator).await?;
        let request = FindCoordinatorRequest::default()
            .with_coordinator_keys(vec![StrBytes::from_string(group.to_owned())])
            .with_unknown_tagged_field(OWNER_SHARD_TAG, bytes::Bytes::new());
        let response = connection.call(COORDINATOR_KEYS_FROM, &request).await?;
        let found = response.coordinators.first();
        let shard = found.and_then(|it| it.unknown_tagged_fields.get(&OWNER_SHARD_TAG));
        Ok(shard
            .and_then(|it| it.first_chunk::<2>())
            .map(|it| u16::from_be_bytes(*it)))
    }

    /// Describes the metadata quorum. Fails while it has no leader.
    pub async fn describe_quorum(&self) -> Result<QuorumView, ClientError> {
        let topic = TopicData::default()
            .with_topic_name(topic_name(METADATA_TOPIC))
            .with_partitions(vec![PartitionData::default()]);
        let request = &DescribeQuorumRequest::default().with_topics(vec![topic]);
        let subject = || "the metadata quorum".to_owned();
        self.read(|| async move {
            let response = self.call_controller(request).await?;
            ClientError::check(response.error_code, subject, text(&response.error_message))?;
            let mut partitions = response.topics.iter().flat_map(|topic| &topic.partitions);
            let quorum = partitions.next().ok_or_else(|| ClientError::Broker {
                subject: subject().into(),
                code: KafkaErrorCode::UNKNOWN_SERVER_ERROR,
                message: Some("the broker's response omits the metadata partition".into()),
            })?;
            ClientError::check(quorum.error_code, subject, text(&quorum.error_message))?;
            Ok(QuorumView {
                leader_id: quorum.leader_id.0,
                leader_epoch: quorum.leader_epoch,
                high_watermark: quorum.high_watermark,
                voters: members(&quorum.current_voters, &response.nodes),
                observers: members(&quorum.observers, &response.nodes),
            })
        })
        .await
    }

    /// Makes a running controller a voter. `address` is that of its controller listener, which is
    /// named `listener`. Returns false if the node is already a voter.
    pub async fn add_voter(
        &self,
        node_id: NodeId,
        directory_id: DirectoryId,
        listener: &str,
        address: &BrokerAddress,
    ) -> Result<bool, ClientError> {
        let listener = add_raft_voter_request::Listener::default()
            .with_name(StrBytes::from_string(listener.to_owned()))
            .with_host(StrBytes::from_string(address.host.clone()))
            .with_port(address.port);
        let request = &AddRaftVoterRequest::default()
            .with_cluster_id(None)
            .with_timeout_ms(millis(self.client.options().request_timeout))
            .with_voter_id(node_id)
            .with_voter_directory_id(Uuid::from_bytes(directory_id.0))
            .with_listeners(vec![listener]);
        self.read(|| async move {
            let response = self.call_controller(request).await?;
            let (code, message) = (response.error_code, &response.error_message);
            let subject = || format!("voter {node_id}");
            has_changed(code, KafkaErrorCode::DUPLICATE_VOTER, subject, message)
        })
        .await
    }

    /// Removes a voter from the quorum. Returns false if there is no such voter.
    pub async fn remove_voter(
        &self,
        node_id: NodeId,
        directory_id: DirectoryId,
    ) -> Result<bool, ClientError> {
        let request = &RemoveRaftVoterRequest::default()
            .with_cluster_id(None)
            .with_voter_id(node_id)
            .with_voter_directory_id(Uuid::from_bytes(directory_id.0));
        self.read(|| async move {
            let response = self.call_controller(request).await?;
            let (code, message) = (response.error_code, &response.error_message);
            let subject = || format!("voter {node_id}");
            has_changed(code, KafkaErrorCode::VOTER_NOT_FOUND, subject, message)
        })
        .await
    }

    /// Removes a broker's registration without moving its replicas. Returns false if the broker is
    /// not registered.
    pub async fn unregister_broker(&self, node_id: NodeId) -> Result<bool, ClientError> {
        let request = &UnregisterBrokerRequest::default().with_broker_id(node_id.into());
        self.read(|| async move {
            let response = self.call_controller(request).await?;
            let (code, message) = (response.error_code, &response.error_message);
            let subject = || format!("broker {node_id}");
            has_changed(
                code,
                KafkaErrorCode::BROKER_ID_NOT_REGISTERED,
                subject,
                message,
            )
        })
        .await
    }

    /// Makes one attempt at a request that any broker forwards, in the newest common version.
    pub(super) async fn call_controller<R: Request>(
        &self,
        request: &R,
    ) -> Result<R::Response, ClientError> {
        let connection = self.controller().await?;
        let version = connection.version_of::<R>(i16::MAX)?;
        connection.call(version, request).await
    }
}

/// Returns false for the error that means the cluster is already in the requested state.
pub(super) fn has_changed(
    code: i16,
    not_needed: KafkaErrorCode,
    subject: impl FnOnce() -> String,
    message: &Option<StrBytes>,
) -> Result<bool, ClientError> {
    if code == not_needed.code() {
        Ok(false)
    } else {
        ClientError::check(code, subject, text(message)).map(|()| true)
    }
}

pub(super) fn text(message: &Option<StrBytes>) -> Option<&str> {
    message.as_deref().filter(|message| !message.is_empty())
}

fn members(states: &[ReplicaState], nodes: &[Node]) -> Vec<QuorumMember> {
    let known = |value: i64| (value >= 0).then_some(value);
    let members = states.iter().map(|state| {
        let node = nodes.iter().find(|node| node.node_id == state.replica_id);
        let listener = node.and_then(|node| node.listeners.first());
        QuorumMember {
            node_id: state.replica_id.0,
            directory_id: DirectoryId(state.replica_directory_id.into_bytes()),
            address: listener.map(|listener| BrokerAddress {
                host: listener.host.to_string(),
                port: listener.port,
            }),
            log_end_offset: known(state.log_end_offset),
            last_fetch: known(state.last_fetch_timestamp),
            last_caught_up: known(state.last_caught_up_timestamp),
        }
    });
    let mut members: Vec<QuorumMember> = members.collect();
    members.sort_by_key(|member| member.node_id);
    members
}

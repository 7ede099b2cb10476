//! DescribeQuorum (55), versions 0-2: returns the leader, voters and observers of the metadata
//! quorum (KIP-595, KIP-836, KIP-853).
//!
//! Any broker forwards the request to the quorum's leader. The leader epoch is the Raft term, and
//! offsets count Raft entries. A single node describes itself as the only voter. A request for
//! anything but partition 0 of `__cluster_metadata` gets UNKNOWN_TOPIC_OR_PARTITION.

use ringlog_controller::quorum::{self, QuorumDescription, QuorumReply, QuorumRequest};
use ringlog_protocol::messages::describe_quorum_response::{
    Listener, Node, PartitionData, ReplicaState, TopicData,
};
use ringlog_protocol::messages::{
    BrokerId, DescribeQuorumRequest, DescribeQuorumResponse, TopicName,
};
use ringlog_protocol::types::KafkaErrorCode;
use ringlog_protocol::{CheckedBody, StrBytes};
use ringlog_state::metadata::CLUSTER_METADATA_TOPIC;
use uuid::Uuid;

use crate::server::answer::ReplyFuture;
use crate::server::call::Call;
use crate::server::call::authorization::AclOperation;
use crate::server::close_reason::CloseReason;

/// The first version with directory IDs and the voters' addresses.
const NODES_VERSION_MIN: i16 = 2;

pub(super) fn handle(call: Call, body: CheckedBody) -> Result<ReplyFuture, CloseReason> {
    let request: DescribeQuorumRequest = call.decode(body)?;
    Ok(Box::pin(async move {
        let authorized = call.authorize_on_cluster(AclOperation::Describe);
        if authorized.is_ok() && !is_for_metadata_log(&request) {
            return call.finish(&unknown_partitions(&call, &request));
        }
        let asked = authorized.map(|()| QuorumRequest::Describe);
        let failed = |code| DescribeQuorumResponse::default().with_error_code(code);
        let response = match call.ask_quorum(asked).await? {
            Ok(QuorumReply::Described(quorum)) => described(&call, &quorum),
            Ok(_) => failed(call.counted(KafkaErrorCode::UNKNOWN_SERVER_ERROR.code())),
            Err(rejection) => failed(rejection.code).with_error_message(rejection.message),
        };
        call.finish(&response)
    }))
}

fn is_for_metadata_log(request: &DescribeQuorumRequest) -> bool {
    let [topic] = &request.topics[..] else {
        return false;
    };
    topic.topic_name.as_str() == CLUSTER_METADATA_TOPIC
        && matches!(&topic.partitions[..], [only] if only.partition_index == 0)
}

fn unknown_partitions(call: &Call, request: &DescribeQuorumRequest) -> DescribeQuorumResponse {
    let topics = request.topics.iter().map(|topic| {
        let partitions = topic.partitions.iter().map(|partition| {
            let message = "The quorum replicates only __cluster_metadata-0.";
            PartitionData::default()
                .with_partition_index(partition.partition_index)
                .with_error_code(call.counted(KafkaErrorCode::UNKNOWN_TOPIC_OR_PARTITION.code()))
                .with_error_message(Some(StrBytes::from_static_str(message)))
        });
        TopicData::default()
            .with_topic_name(topic.topic_name.clone())
            .with_partitions(partitions.collect())
    });
    DescribeQuorumResponse::default().with_topics(topics.collect())
}

fn described(call: &Call, quorum: &QuorumDescription) -> DescribeQuorumResponse {
    let has_nodes = call.header.api_version >= NODES_VERSION_MIN;
    let state = |replica: &quorum::ReplicaState| {
        let directory_id = if has_nodes {
            Uuid::from_bytes(replica.directory_id.0)
        } else {
            Uuid::nil()
        };
        ReplicaState::default()
            .with_replica_id(BrokerId(replica.node_id))
            .with_replica_directory_id(directory_id)
            .with_log_end_offset(replica.log_end_offset)
            .with_last_fetch_timestamp(replica.last_fetch)
            .with_last_caught_up_timestamp(replica.last_caught_up)
    };
    let partition = PartitionData::default()
        .with_leader_id(BrokerId(quorum.leader_id))
        .with_leader_epoch(quorum.leader_epoch)
        .with_high_watermark(quorum.high_watermark)
        .with_current_voters(quorum.voters.iter().map(state).collect())
        .with_observers(quorum.observers.iter().map(state).collect());
    let topic = TopicData::default()
        .with_topic_name(TopicName(StrBytes::from_static_str(CLUSTER_METADATA_TOPIC)))
        .with_partitions(vec![partition]);
    let response = DescribeQuorumResponse::default().with_topics(vec![topic]);
    if has_nodes {
        response.with_nodes(nodes(call, quorum))
    } else {
        response
    }
}

fn nodes(call: &Call, quorum: &QuorumDescription) -> Vec<Node> {
    let name = StrBytes::from_string(call.node.config.cluster().controller_listener_name);
    let nodes = quorum.voters.iter().filter_map(|voter| {
        let (host, port) = voter.address.clone()?;
        let listener = Listener::default()
            .with_name(name.clone())
            .with_host(StrBytes::from_string(host))
            .with_port(port);
        let node = Node::default().with_node_id(BrokerId(voter.node_id));
        Some(node.with_listeners(vec![listener]))
    });
    nodes.collect()
}

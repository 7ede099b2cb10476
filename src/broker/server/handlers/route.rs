//! Maps every API to its handler.

use kafka_protocol::protocol::{Encodable, HeaderVersion, Request};
use ringlog_protocol::metrics::Stage;
use ringlog_protocol::types::KafkaErrorCode;
use ringlog_protocol::{APIS, Api, CheckedBody};

use super::{api_versions, describe_cluster, produce, sasl_authenticate};
use crate::server::answer::{ReplyFuture, ResponseParts, ready};
use crate::server::call::Call;
use crate::server::close_reason::{CloseReason, malformed};
use crate::server::response_memory::unsent::ResponseClass;

macro_rules! routes {
    ($($api:ident => $module:ident,)*) => {
        /// Starts the handler of a request. Ends when its messages to other shards are enqueued.
        pub(in crate::server) async fn handle(
            call: Call,
            body: CheckedBody,
        ) -> Result<ReplyFuture, CloseReason> {
            call.node.require_authorizer_for_acls(&call.session, &call.header)?;
            if let Some(class) = ResponseClass::of(call.header.api_key) {
                call.charge.classify(&call.node, class);
            }
            match call.header.api_key {
                Api::Produce => produce::handle(call, body).await,
                Api::ApiVersions => api_versions::handle(&call, body),
                Api::DescribeCluster => describe_cluster::handle(&call, body),
                // Boxed, so that the futures of other requests stay small.
                Api::SaslAuthenticate => Box::pin(sasl_authenticate::handle(call, body)).await,
                $(Api::$api => super::$module::handle(call, body),)*
                _ => unreachable!("the assertion below counts the routes"),
            }
        }

        const _: () = assert!(4 + [$(Api::$api),*].len() == APIS.len(), "an API has no route");
    };
}

routes! {
    Fetch => fetch,
    ListOffsets => list_offsets,
    Metadata => metadata,
    FindCoordinator => find_coordinator,
    CreateTopics => create_topics,
    DeleteTopics => delete_topics,
    DeleteRecords => delete_records,
    InitProducerId => init_producer_id,
    OffsetForLeaderEpoch => offset_for_leader_epoch,
    DescribeConfigs => describe_configs,
    AlterConfigs => alter_configs,
    IncrementalAlterConfigs => incremental_alter_configs,
    GetTelemetrySubscriptions => get_telemetry_subscriptions,
    PushTelemetry => push_telemetry,
    ListConfigResources => list_config_resources,
    AlterReplicaLogDirs => alter_replica_log_dirs,
    DescribeLogDirs => describe_log_dirs,
    CreatePartitions => create_partitions,
    DescribeProducers => describe_producers,
    DescribeTopicPartitions => describe_topic_partitions,
    OffsetCommit => offset_commit,
    OffsetFetch => offset_fetch,
    WriteTxnMarkers => write_txn_markers,
    JoinGroup => join_group,
    Heartbeat => heartbeat,
    LeaveGroup => leave_group,
    SyncGroup => sync_group,
    DescribeGroups => describe_groups,
    ListGroups => list_groups,
    DeleteGroups => delete_groups,
    OffsetDelete => offset_delete,
    ConsumerGroupHeartbeat => consumer_group_heartbeat,
    ConsumerGroupDescribe => consumer_group_describe,
    ElectLeaders => elect_leaders,
    AlterPartitionReassignments => alter_partition_reassignments,
    ListPartitionReassignments => list_partition_reassignments,
    DescribeQuorum => describe_quorum,
    UpdateFeatures => update_features,
    UnregisterBroker => unregister_broker,
    UnregisterController => unregister_controller,
    AddRaftVoter => add_raft_voter,
    RemoveRaftVoter => remove_raft_voter,
    AddOffsetsToTxn => add_offsets_to_txn,
    AddPartitionsToTxn => add_partitions_to_txn,
    DescribeTransactions => describe_transactions,
    EndTxn => end_txn,
    ListTransactions => list_transactions,
    SaslHandshake => sasl_handshake,
    CreateDelegationToken => create_delegation_token,
    RenewDelegationToken => renew_delegation_token,
    ExpireDelegationToken => expire_delegation_token,
    DescribeDelegationToken => describe_delegation_token,
    DescribeAcls => describe_acls,
    CreateAcls => create_acls,
    DeleteAcls => delete_acls,
    DescribeClientQuotas => describe_client_quotas,
    AlterClientQuotas => alter_client_quotas,
    DescribeUserScramCredentials => describe_user_scram_credentials,
    AlterUserScramCredentials => alter_user_scram_credentials,
    TxnOffsetCommit => txn_offset_commit,
    StreamsGroupHeartbeat => streams_group_heartbeat,
    StreamsGroupDescribe => streams_group_describe,
    StreamsGroupTopologyDescriptionUpdate => streams_group_topology_description_update,
    ShareGroupHeartbeat => share_group_heartbeat,
    ShareGroupDescribe => share_group_describe,
    ShareFetch => share_fetch,
    ShareAcknowledge => share_acknowledge,
    InitializeShareGroupState => initialize_share_group_state,
    ReadShareGroupState => read_share_group_state,
    WriteShareGroupState => write_share_group_state,
    DeleteShareGroupState => delete_share_group_state,
    ReadShareGroupStateSummary => read_share_group_state_summary,
    DescribeShareGroupOffsets => describe_share_group_offsets,
    AlterShareGroupOffsets => alter_share_group_offsets,
    DeleteShareGroupOffsets => delete_share_group_offsets,
}

impl Call {
    /// The decoded body.
    pub(super) fn decode<R: Request>(&self, body: CheckedBody) -> Result<R, CloseReason> {
        let decoded = body.decode_request();
        let decoded = decoded.map_err(|error| malformed(&self.header, error));
        self.lap(Stage::Decode);
        decoded
    }

    /// Counts an error code of the response, unless it is NONE. Called for the request or for each
    /// of its parts.
    pub(super) fn count_error(&self, error: KafkaErrorCode) {
        if error.is_error() {
            let metrics = self.node.shard.metrics();
            metrics.count_error_code(self.header.api_key.code(), error);
        }
    }

    /// Ends the `Handle` stage and encodes the response.
    pub(super) fn finish<T: Encodable + HeaderVersion>(
        &self,
        response: &T,
    ) -> Result<ResponseParts, CloseReason> {
        self.lap(Stage::Handle);
        self.encode(response)
    }

    /// Encodes the response frame.
    pub(super) fn encode<T: Encodable + HeaderVersion>(
        &self,
        response: &T,
    ) -> Result<ResponseParts, CloseReason> {
        Ok(self.header.encode_response(response)?.into())
    }

    /// Encodes a response immediately. It must be small, because a hundred others may be queued
    /// before it.
    pub(super) fn reply_now<T: Encodable + HeaderVersion>(
        &self,
        response: &T,
    ) -> Result<ReplyFuture, CloseReason> {
        Ok(self.queue(self.finish(response)?))
    }

    /// Counts a complete response from now on, and wraps it.
    pub(super) fn queue(&self, response: ResponseParts) -> ReplyFuture {
        self.charge.set_response_size(response.size());
        ready(response)
    }
}

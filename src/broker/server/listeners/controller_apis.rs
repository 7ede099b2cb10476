//! The APIs of the controller listener (KIP-919).

use ringlog_protocol::Api;

/// The APIs that a Kafka controller serves to administrators.
pub(in crate::server) const CONTROLLER_APIS: &[Api] = &[
    Api::SaslHandshake,
    Api::ApiVersions,
    Api::CreateTopics,
    Api::DeleteTopics,
    Api::DescribeAcls,
    Api::CreateAcls,
    Api::DeleteAcls,
    Api::DescribeConfigs,
    Api::AlterConfigs,
    Api::SaslAuthenticate,
    Api::CreatePartitions,
    Api::ElectLeaders,
    Api::IncrementalAlterConfigs,
    Api::AlterPartitionReassignments,
    Api::ListPartitionReassignments,
    Api::AlterClientQuotas,
    Api::DescribeUserScramCredentials,
    Api::AlterUserScramCredentials,
    Api::DescribeQuorum,
    Api::UpdateFeatures,
    Api::DescribeCluster,
    Api::UnregisterBroker,
    Api::AddRaftVoter,
    Api::RemoveRaftVoter,
    Api::UnregisterController,
];

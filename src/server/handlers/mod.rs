//! One file per API. Each file's header gives the API's versions, behavior and limits, and
//! `docs/protocol.md` links to it.
//!
//! A handler runs in two stages. Work done before it returns, such as enqueuing messages to other
//! shards, follows the order of the connection's requests. It returns a future that does the rest
//! and yields the response.

mod add_offsets_to_txn;
mod add_partitions_to_txn;
mod add_raft_voter;
mod alter_client_quotas;
mod alter_configs;
mod alter_partition_reassignments;
mod alter_replica_log_dirs;
mod alter_share_group_offsets;
mod alter_user_scram_credentials;
mod api_versions;
mod cluster_access;
mod config_access;
mod consumer_group_describe;
mod consumer_group_heartbeat;
mod create_acls;
mod create_partitions;
mod create_topics;
mod delete_acls;
mod delete_groups;
mod delete_records;
mod delete_share_group_offsets;
mod delete_share_group_state;
mod delete_topics;
mod describe_acls;
mod describe_client_quotas;
mod describe_cluster;
mod describe_configs;
mod describe_groups;
mod describe_log_dirs;
mod describe_producers;
mod describe_quorum;
mod describe_share_group_offsets;
mod describe_topic_partitions;
mod describe_transactions;
mod describe_user_scram_credentials;
mod elect_leaders;
mod end_txn;
mod fetch;
mod find_coordinator;
mod group_access;
mod heartbeat;
mod incremental_alter_configs;
mod init_producer_id;
mod initialize_share_group_state;
mod join_group;
mod leave_group;
mod list_config_resources;
mod list_groups;
mod list_offsets;
mod list_partition_reassignments;
mod list_transactions;
mod logger_configs;
mod metadata;
mod offset_commit;
mod offset_delete;
mod offset_fetch;
mod offset_for_leader_epoch;
mod produce;
mod produce_transaction;
mod read_share_group_state;
mod read_share_group_state_summary;
mod remove_raft_voter;
mod route;
mod sasl_authenticate;
mod sasl_handshake;
mod security_access;
mod share_access;
mod share_acknowledge;
mod share_fetch;
mod share_group_describe;
mod share_group_heartbeat;
mod share_requests;
mod store_changes;
mod sync_group;
mod topology;
mod transaction_access;
mod txn_offset_commit;
mod unregister_broker;
mod write_share_group_state;
mod write_txn_markers;

pub(super) use route::handle;

//! The table of supported APIs: their versions, layouts and scheduling. `server/handlers` matches
//! [`Api`] exhaustively.

use kafka_protocol::protocol::Request;

use super::layout::{self, Struct, Versions};

/// When the next request of the same connection may start. Responses are always sent in request
/// order.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum OrderingClass {
    /// Once this request's messages are enqueued to the owner shards, so requests are pipelined.
    OnDispatch,
    /// Once this request has its response, because it changes what the next one sees.
    OnReply,
}

/// What happens to a request in progress when its client disconnects.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum OnDisconnect {
    /// The handler runs to its end.
    Finish,
    /// The handler is dropped. For requests that may wait long and only wait for their response.
    Cancel,
}

/// A row of [`APIS`].
#[derive(Debug)]
pub struct ApiSpec {
    pub key: Api,
    pub name: &'static str,
    /// The versions that ApiVersions lists: the request's versions in Kafka 4.4.
    pub advertised: Versions,
    /// The versions that the broker accepts. Any other version closes the connection.
    pub served: Versions,
    /// The first version with compact lengths and tagged fields (KIP-482), or `i16::MAX` if there
    /// is none.
    pub flexible_from: i16,
    pub ordering: OrderingClass,
    pub on_disconnect: OnDisconnect,
    pub request: &'static Struct,
    pub response: &'static Struct,
}

/// The `flexible_from` of an API without flexible versions.
const NEVER: i16 = i16::MAX;

macro_rules! apis {
    ($($name:ident = $key:literal: $min:literal..=$max:literal,
        $flexible_from:expr, $ordering:ident, $on_disconnect:ident,
        $request:ident, $response:ident;)*) => {
        /// A supported API, by Kafka's key.
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
        #[repr(i16)]
        #[non_exhaustive]
        pub enum Api {
            $($name = $key,)*
        }

        /// Every supported API, in ascending order of keys.
        pub static APIS: &[ApiSpec] = &[$(ApiSpec {
            key: Api::$name,
            name: stringify!($name),
            advertised: advertised(Api::$name, Versions::new($min, $max)),
            served: Versions::new($min, $max),
            flexible_from: $flexible_from,
            ordering: OrderingClass::$ordering,
            on_disconnect: OnDisconnect::$on_disconnect,
            request: &layout::$request,
            response: &layout::$response,
        },)*];

        impl Api {
            /// Returns the API with this key, or `None` if it is not supported.
            pub const fn from_code(code: i16) -> Option<Api> {
                match code {
                    $($key => Some(Api::$name),)*
                    _ => None,
                }
            }

            /// Returns this API's row of [`APIS`].
            #[doc(hidden)]
            pub const fn row(self) -> &'static ApiSpec {
                enum Position {
                    $($name,)*
                }
                &APIS[match self {
                    $(Api::$name => Position::$name as usize,)*
                }]
            }
        }
    };
}

// Name = key: versions, first flexible version, ordering, on disconnect, layouts.
apis! {
    Produce = 0: 3..=13, 9, OnDispatch, Finish, PRODUCE_REQUEST, PRODUCE_RESPONSE;
    Fetch = 1: 4..=18, 12, OnDispatch, Cancel, FETCH_REQUEST, FETCH_RESPONSE;
    ListOffsets = 2: 1..=11, 6, OnDispatch, Cancel,
        LIST_OFFSETS_REQUEST, LIST_OFFSETS_RESPONSE;
    // OnReply, because it may create topics.
    Metadata = 3: 0..=13, 9, OnReply, Finish, METADATA_REQUEST, METADATA_RESPONSE;
    OffsetCommit = 8: 2..=10, 8, OnDispatch, Finish,
        OFFSET_COMMIT_REQUEST, OFFSET_COMMIT_RESPONSE;
    OffsetFetch = 9: 1..=10, 6, OnDispatch, Finish,
        OFFSET_FETCH_REQUEST, OFFSET_FETCH_RESPONSE;
    FindCoordinator = 10: 0..=6, 3, OnDispatch, Finish,
        FIND_COORDINATOR_REQUEST, FIND_COORDINATOR_RESPONSE;
    JoinGroup = 11: 0..=9, 6, OnReply, Cancel, JOIN_GROUP_REQUEST, JOIN_GROUP_RESPONSE;
    Heartbeat = 12: 0..=4, 4, OnDispatch, Finish, HEARTBEAT_REQUEST, HEARTBEAT_RESPONSE;
    LeaveGroup = 13: 0..=5, 4, OnReply, Finish, LEAVE_GROUP_REQUEST, LEAVE_GROUP_RESPONSE;
    SyncGroup = 14: 0..=5, 4, OnReply, Cancel, SYNC_GROUP_REQUEST, SYNC_GROUP_RESPONSE;
    DescribeGroups = 15: 0..=6, 5, OnDispatch, Finish,
        DESCRIBE_GROUPS_REQUEST, DESCRIBE_GROUPS_RESPONSE;
    ListGroups = 16: 0..=5, 3, OnDispatch, Finish, LIST_GROUPS_REQUEST, LIST_GROUPS_RESPONSE;
    SaslHandshake = 17: 0..=1, NEVER, OnReply, Finish,
        SASL_HANDSHAKE_REQUEST, SASL_HANDSHAKE_RESPONSE;
    ApiVersions = 18: 0..=5, 3, OnDispatch, Finish,
        API_VERSIONS_REQUEST, API_VERSIONS_RESPONSE;
    CreateTopics = 19: 2..=7, 5, OnReply, Finish, CREATE_TOPICS_REQUEST, CREATE_TOPICS_RESPONSE;
    DeleteTopics = 20: 1..=6, 4, OnReply, Finish, DELETE_TOPICS_REQUEST, DELETE_TOPICS_RESPONSE;
    // OnReply, because a later read must see the new log start offset.
    DeleteRecords = 21: 0..=2, 2, OnReply, Finish, DELETE_RECORDS_REQUEST, DELETE_RECORDS_RESPONSE;
    InitProducerId = 22: 0..=5, 2, OnReply, Finish,
        INIT_PRODUCER_ID_REQUEST, INIT_PRODUCER_ID_RESPONSE;
    OffsetForLeaderEpoch = 23: 2..=4, 4, OnDispatch, Finish,
        OFFSET_FOR_LEADER_EPOCH_REQUEST, OFFSET_FOR_LEADER_EPOCH_RESPONSE;
    AddPartitionsToTxn = 24: 0..=5, 3, OnReply, Finish,
        ADD_PARTITIONS_TO_TXN_REQUEST, ADD_PARTITIONS_TO_TXN_RESPONSE;
    AddOffsetsToTxn = 25: 0..=4, 3, OnReply, Finish,
        ADD_OFFSETS_TO_TXN_REQUEST, ADD_OFFSETS_TO_TXN_RESPONSE;
    EndTxn = 26: 0..=5, 3, OnReply, Finish, END_TXN_REQUEST, END_TXN_RESPONSE;
    // OnDispatch, like Produce: markers reach their partitions in request order.
    WriteTxnMarkers = 27: 1..=2, 1, OnDispatch, Finish,
        WRITE_TXN_MARKERS_REQUEST, WRITE_TXN_MARKERS_RESPONSE;
    // OnReply, because it calls the transaction coordinator before the group coordinator.
    TxnOffsetCommit = 28: 0..=6, 3, OnReply, Finish,
        TXN_OFFSET_COMMIT_REQUEST, TXN_OFFSET_COMMIT_RESPONSE;
    DescribeAcls = 29: 1..=3, 2, OnDispatch, Finish, DESCRIBE_ACLS_REQUEST, DESCRIBE_ACLS_RESPONSE;
    CreateAcls = 30: 1..=3, 2, OnReply, Finish, CREATE_ACLS_REQUEST, CREATE_ACLS_RESPONSE;
    DeleteAcls = 31: 1..=3, 2, OnReply, Finish, DELETE_ACLS_REQUEST, DELETE_ACLS_RESPONSE;
    DescribeConfigs = 32: 1..=4, 4, OnDispatch, Finish,
        DESCRIBE_CONFIGS_REQUEST, DESCRIBE_CONFIGS_RESPONSE;
    AlterConfigs = 33: 0..=2, 2, OnReply, Finish, ALTER_CONFIGS_REQUEST, ALTER_CONFIGS_RESPONSE;
    AlterReplicaLogDirs = 34: 1..=2, 2, OnReply, Finish,
        ALTER_REPLICA_LOG_DIRS_REQUEST, ALTER_REPLICA_LOG_DIRS_RESPONSE;
    DescribeLogDirs = 35: 1..=5, 2, OnDispatch, Finish,
        DESCRIBE_LOG_DIRS_REQUEST, DESCRIBE_LOG_DIRS_RESPONSE;
    SaslAuthenticate = 36: 0..=2, 2, OnReply, Finish,
        SASL_AUTHENTICATE_REQUEST, SASL_AUTHENTICATE_RESPONSE;
    CreatePartitions = 37: 0..=3, 2, OnReply, Finish,
        CREATE_PARTITIONS_REQUEST, CREATE_PARTITIONS_RESPONSE;
    CreateDelegationToken = 38: 1..=3, 2, OnReply, Finish,
        CREATE_DELEGATION_TOKEN_REQUEST, CREATE_DELEGATION_TOKEN_RESPONSE;
    RenewDelegationToken = 39: 1..=2, 2, OnReply, Finish,
        RENEW_DELEGATION_TOKEN_REQUEST, RENEW_DELEGATION_TOKEN_RESPONSE;
    ExpireDelegationToken = 40: 1..=2, 2, OnReply, Finish,
        EXPIRE_DELEGATION_TOKEN_REQUEST, EXPIRE_DELEGATION_TOKEN_RESPONSE;
    DescribeDelegationToken = 41: 1..=3, 2, OnDispatch, Finish,
        DESCRIBE_DELEGATION_TOKEN_REQUEST, DESCRIBE_DELEGATION_TOKEN_RESPONSE;
    DeleteGroups = 42: 0..=3, 2, OnReply, Finish,
        DELETE_GROUPS_REQUEST, DELETE_GROUPS_RESPONSE;
    ElectLeaders = 43: 0..=2, 2, OnReply, Finish, ELECT_LEADERS_REQUEST, ELECT_LEADERS_RESPONSE;
    IncrementalAlterConfigs = 44: 0..=1, 1, OnReply, Finish,
        INCREMENTAL_ALTER_CONFIGS_REQUEST, INCREMENTAL_ALTER_CONFIGS_RESPONSE;
    AlterPartitionReassignments = 45: 0..=1, 0, OnReply, Finish,
        ALTER_PARTITION_REASSIGNMENTS_REQUEST, ALTER_PARTITION_REASSIGNMENTS_RESPONSE;
    ListPartitionReassignments = 46: 0..=0, 0, OnDispatch, Finish,
        LIST_PARTITION_REASSIGNMENTS_REQUEST, LIST_PARTITION_REASSIGNMENTS_RESPONSE;
    OffsetDelete = 47: 0..=0, NEVER, OnReply, Finish, OFFSET_DELETE_REQUEST, OFFSET_DELETE_RESPONSE;
    DescribeClientQuotas = 48: 0..=1, 1, OnDispatch, Finish,
        DESCRIBE_CLIENT_QUOTAS_REQUEST, DESCRIBE_CLIENT_QUOTAS_RESPONSE;
    AlterClientQuotas = 49: 0..=1, 1, OnReply, Finish,
        ALTER_CLIENT_QUOTAS_REQUEST, ALTER_CLIENT_QUOTAS_RESPONSE;
    DescribeUserScramCredentials = 50: 0..=0, 0, OnDispatch, Finish,
        DESCRIBE_USER_SCRAM_CREDENTIALS_REQUEST, DESCRIBE_USER_SCRAM_CREDENTIALS_RESPONSE;
    AlterUserScramCredentials = 51: 0..=0, 0, OnReply, Finish,
        ALTER_USER_SCRAM_CREDENTIALS_REQUEST, ALTER_USER_SCRAM_CREDENTIALS_RESPONSE;
    DescribeQuorum = 55: 0..=2, 0, OnDispatch, Cancel,
        DESCRIBE_QUORUM_REQUEST, DESCRIBE_QUORUM_RESPONSE;
    UpdateFeatures = 57: 0..=2, 0, OnReply, Finish,
        UPDATE_FEATURES_REQUEST, UPDATE_FEATURES_RESPONSE;
    DescribeCluster = 60: 0..=2, 0, OnDispatch, Finish,
        DESCRIBE_CLUSTER_REQUEST, DESCRIBE_CLUSTER_RESPONSE;
    DescribeProducers = 61: 0..=0, 0, OnDispatch, Finish,
        DESCRIBE_PRODUCERS_REQUEST, DESCRIBE_PRODUCERS_RESPONSE;
    UnregisterBroker = 64: 0..=0, 0, OnReply, Finish,
        UNREGISTER_BROKER_REQUEST, UNREGISTER_BROKER_RESPONSE;
    DescribeTransactions = 65: 0..=0, 0, OnDispatch, Finish,
        DESCRIBE_TRANSACTIONS_REQUEST, DESCRIBE_TRANSACTIONS_RESPONSE;
    ListTransactions = 66: 0..=2, 0, OnDispatch, Finish,
        LIST_TRANSACTIONS_REQUEST, LIST_TRANSACTIONS_RESPONSE;
    ConsumerGroupHeartbeat = 68: 0..=1, 0, OnReply, Finish,
        CONSUMER_GROUP_HEARTBEAT_REQUEST, CONSUMER_GROUP_HEARTBEAT_RESPONSE;
    ConsumerGroupDescribe = 69: 0..=1, 0, OnDispatch, Finish,
        CONSUMER_GROUP_DESCRIBE_REQUEST, CONSUMER_GROUP_DESCRIBE_RESPONSE;
    GetTelemetrySubscriptions = 71: 0..=0, 0, OnDispatch, Finish,
        GET_TELEMETRY_SUBSCRIPTIONS_REQUEST, GET_TELEMETRY_SUBSCRIPTIONS_RESPONSE;
    PushTelemetry = 72: 0..=0, 0, OnDispatch, Finish,
        PUSH_TELEMETRY_REQUEST, PUSH_TELEMETRY_RESPONSE;
    ListConfigResources = 74: 0..=1, 0, OnDispatch, Finish,
        LIST_CONFIG_RESOURCES_REQUEST, LIST_CONFIG_RESOURCES_RESPONSE;
    DescribeTopicPartitions = 75: 0..=0, 0, OnDispatch, Finish,
        DESCRIBE_TOPIC_PARTITIONS_REQUEST, DESCRIBE_TOPIC_PARTITIONS_RESPONSE;
    ShareGroupHeartbeat = 76: 1..=1, 0, OnReply, Finish,
        SHARE_GROUP_HEARTBEAT_REQUEST, SHARE_GROUP_HEARTBEAT_RESPONSE;
    ShareGroupDescribe = 77: 1..=1, 0, OnDispatch, Finish,
        SHARE_GROUP_DESCRIBE_REQUEST, SHARE_GROUP_DESCRIBE_RESPONSE;
    ShareFetch = 78: 1..=2, 0, OnDispatch, Cancel,
        SHARE_FETCH_REQUEST, SHARE_FETCH_RESPONSE;
    ShareAcknowledge = 79: 1..=2, 0, OnDispatch, Finish,
        SHARE_ACKNOWLEDGE_REQUEST, SHARE_ACKNOWLEDGE_RESPONSE;
    AddRaftVoter = 80: 0..=1, 0, OnReply, Finish,
        ADD_RAFT_VOTER_REQUEST, ADD_RAFT_VOTER_RESPONSE;
    RemoveRaftVoter = 81: 0..=0, 0, OnReply, Finish,
        REMOVE_RAFT_VOTER_REQUEST, REMOVE_RAFT_VOTER_RESPONSE;
    InitializeShareGroupState = 83: 0..=0, 0, OnReply, Finish,
        INITIALIZE_SHARE_GROUP_STATE_REQUEST, INITIALIZE_SHARE_GROUP_STATE_RESPONSE;
    ReadShareGroupState = 84: 0..=0, 0, OnDispatch, Finish,
        READ_SHARE_GROUP_STATE_REQUEST, READ_SHARE_GROUP_STATE_RESPONSE;
    WriteShareGroupState = 85: 0..=1, 0, OnDispatch, Finish,
        WRITE_SHARE_GROUP_STATE_REQUEST, WRITE_SHARE_GROUP_STATE_RESPONSE;
    DeleteShareGroupState = 86: 0..=0, 0, OnReply, Finish,
        DELETE_SHARE_GROUP_STATE_REQUEST, DELETE_SHARE_GROUP_STATE_RESPONSE;
    ReadShareGroupStateSummary = 87: 0..=1, 0, OnDispatch, Finish,
        READ_SHARE_GROUP_STATE_SUMMARY_REQUEST, READ_SHARE_GROUP_STATE_SUMMARY_RESPONSE;
    StreamsGroupHeartbeat = 88: 0..=1, 0, OnReply, Finish,
        STREAMS_GROUP_HEARTBEAT_REQUEST, STREAMS_GROUP_HEARTBEAT_RESPONSE;
    StreamsGroupDescribe = 89: 0..=1, 0, OnDispatch, Finish,
        STREAMS_GROUP_DESCRIBE_REQUEST, STREAMS_GROUP_DESCRIBE_RESPONSE;
    DescribeShareGroupOffsets = 90: 0..=1, 0, OnDispatch, Finish,
        DESCRIBE_SHARE_GROUP_OFFSETS_REQUEST, DESCRIBE_SHARE_GROUP_OFFSETS_RESPONSE;
    AlterShareGroupOffsets = 91: 0..=0, 0, OnReply, Finish,
        ALTER_SHARE_GROUP_OFFSETS_REQUEST, ALTER_SHARE_GROUP_OFFSETS_RESPONSE;
    DeleteShareGroupOffsets = 92: 0..=0, 0, OnReply, Finish,
        DELETE_SHARE_GROUP_OFFSETS_REQUEST, DELETE_SHARE_GROUP_OFFSETS_RESPONSE;
    StreamsGroupTopologyDescriptionUpdate = 93: 0..=0, 0, OnDispatch, Finish,
        STREAMS_GROUP_TOPOLOGY_DESCRIPTION_UPDATE_REQUEST,
        STREAMS_GROUP_TOPOLOGY_DESCRIPTION_UPDATE_RESPONSE;
    UnregisterController = 94: 0..=0, 0, OnReply, Finish,
        UNREGISTER_CONTROLLER_REQUEST, UNREGISTER_CONTROLLER_RESPONSE;
}

/// librdkafka needs Produce to be advertised from version 0 (KAFKA-18659).
const fn advertised(api: Api, served: Versions) -> Versions {
    match api {
        Api::Produce => Versions::new(0, served.max),
        _ => served,
    }
}

impl Api {
    /// Returns the API of a request type.
    ///
    /// # Panics
    /// If the API is not supported.
    #[doc(hidden)]
    pub fn of<R: Request>() -> Api {
        Api::from_code(R::KEY).unwrap_or_else(|| panic!("API key {} is not in the table", R::KEY))
    }

    /// The key on the wire.
    pub const fn code(self) -> i16 {
        self as i16
    }

    /// Kafka's name.
    pub fn name(self) -> &'static str {
        self.row().name
    }
}

impl std::fmt::Display for Api {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.name())
    }
}

impl ApiSpec {
    /// Whether bodies of this version have compact lengths and tagged fields.
    pub fn is_flexible(&self, version: i16) -> bool {
        version >= self.flexible_from
    }

    /// Version of the request header: 2 has tagged fields.
    pub fn request_header_version(&self, version: i16) -> i16 {
        if self.is_flexible(version) { 2 } else { 1 }
    }

    /// Version of the response header: 1 has tagged fields. ApiVersions stays at 0, because the
    /// client does not know the broker's versions yet (KIP-511).
    pub fn response_header_version(&self, version: i16) -> i16 {
        i16::from(self.is_flexible(version) && self.key != Api::ApiVersions)
    }
}

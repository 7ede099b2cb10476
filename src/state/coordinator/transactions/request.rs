//! The requests and responses of the transaction coordinator.

use std::collections::{BTreeMap, BTreeSet};

use ringlog_protocol::StrBytes;
use ringlog_protocol::messages::describe_transactions_response::TransactionState;
use ringlog_protocol::types::{PartitionIndex, ProducerEpoch, ProducerId, Timestamp};

/// Partitions by topic name.
pub type Partitions = BTreeMap<StrBytes, BTreeSet<PartitionIndex>>;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Producer {
    pub id: ProducerId,
    pub epoch: ProducerEpoch,
}

impl Producer {
    pub const NONE: Producer = Producer { id: -1, epoch: -1 };
}

#[derive(Clone, PartialEq, Debug)]
pub struct TransactionRequest {
    pub transactional_id: StrBytes,
    pub call: TransactionCall,
    /// An unused ID, after [`TransactionResponse::NeedsProducerId`].
    pub spare_producer_id: Option<ProducerId>,
}

#[derive(Clone, PartialEq, Debug)]
pub enum TransactionCall {
    Init {
        timeout_ms: i32,
        /// Set by a running producer that recovers from an error (KIP-360).
        current: Option<Producer>,
    },
    Add {
        producer: Producer,
        partitions: Partitions,
        /// Whether a broker adds them for a producer that uses `transaction.version=2`.
        is_implicit: bool,
    },
    Verify {
        producer: Producer,
        partitions: Partitions,
    },
    End {
        producer: Producer,
        is_commit: bool,
        /// Whether the producer uses `transaction.version=2`.
        bumps_epoch: bool,
    },
    Describe,
    /// Lists all transactional IDs of the coordinator; the request's ID is ignored.
    List,
    /// Aborts the open transactions that include a partition, and lists those that are committing
    /// to it. The request's ID is ignored.
    AbortWriters(StrBytes, PartitionIndex),
}

#[derive(Clone, PartialEq, Debug)]
pub enum TransactionResponse {
    /// For Init, Add and End: the ID and epoch that the producer uses from now on.
    Producer(Producer),
    /// For Verify: the partitions that are not in the transaction.
    Missing(Partitions),
    Described(Box<TransactionState>),
    Listed(Vec<Summary>),
    /// Nothing has changed. Send the request again with a spare producer ID.
    NeedsProducerId(Box<TransactionRequest>),
    /// An effect, not a response.
    WriteMarkers(Decision),
}

/// A transaction whose outcome is committed, and whose partitions need markers.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Decision {
    pub transactional_id: StrBytes,
    pub producer: Producer,
    pub is_commit: bool,
    /// Whether the producer's epoch is above that of the transaction's batches.
    pub is_epoch_bumped: bool,
    pub partitions: Partitions,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Summary {
    pub transactional_id: StrBytes,
    pub producer_id: ProducerId,
    pub state: &'static str,
    /// When the latest transaction began, or -1.
    pub started_at: Timestamp,
}

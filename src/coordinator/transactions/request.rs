//! The requests and responses of the transaction coordinator.

use std::collections::{BTreeMap, BTreeSet};

use crate::protocol::StrBytes;
use crate::protocol::messages::describe_transactions_response::TransactionState;
use crate::types::{PartitionIndex, ProducerEpoch, ProducerId, Timestamp};

/// Partitions by topic name.
pub(crate) type Partitions = BTreeMap<StrBytes, BTreeSet<PartitionIndex>>;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct Producer {
    pub(crate) id: ProducerId,
    pub(crate) epoch: ProducerEpoch,
}

impl Producer {
    pub(crate) const NONE: Producer = Producer { id: -1, epoch: -1 };
}

#[derive(Clone, PartialEq, Debug)]
pub(crate) struct TransactionRequest {
    pub(crate) transactional_id: StrBytes,
    pub(crate) call: TransactionCall,
    /// An unused ID, after [`TransactionResponse::NeedsProducerId`].
    pub(crate) spare_producer_id: Option<ProducerId>,
}

#[derive(Clone, PartialEq, Debug)]
pub(crate) enum TransactionCall {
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
pub(crate) enum TransactionResponse {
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
pub(crate) struct Decision {
    pub(crate) transactional_id: StrBytes,
    pub(crate) producer: Producer,
    pub(crate) is_commit: bool,
    /// Whether the producer's epoch is above that of the transaction's batches.
    pub(crate) is_epoch_bumped: bool,
    pub(crate) partitions: Partitions,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Summary {
    pub(crate) transactional_id: StrBytes,
    pub(crate) producer_id: ProducerId,
    pub(crate) state: &'static str,
    /// When the latest transaction began, or -1.
    pub(crate) started_at: Timestamp,
}

//! The invariants of the cluster simulation. The checkers do no I/O.

mod loss;
mod metadata;
mod records;

pub(super) use loss::DataLoss;
pub(super) use metadata::{MetadataChecker, PartitionHistory};
pub(super) use records::{PartitionRecords, RecordChecker, RecordId, SentRecord, Verdict};

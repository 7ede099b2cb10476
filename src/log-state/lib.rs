//! A log's in-memory state, such as its producers and leader epochs, and the formats of the small
//! files beside the segments. It does no I/O and reads no clock, so the partition's state machine
//! and the simulator use it as it is.
//!
//! | file on disk | here |
//! |---|---|
//! | `<offset>.snapshot` | [`ProducerState::encode_snapshot`], [`ProducerState::decode_snapshot`] |
//! | `<offset>.index`, `<offset>.timeindex` | [`OffsetIndexEntry`], [`TimeIndexEntry`] |
//! | `<offset>.txnindex` | [`AbortedTransaction`] |
//! | `leader-epoch-checkpoint` | [`LeaderEpochCache::encode`], [`LeaderEpochCache::decode`] |
//! | `recovery-point-offset-checkpoint` and similar | [`encode_offsets`], [`decode_offsets`] |
//! | `partition.metadata` | [`encode_partition_metadata`], [`decode_partition_metadata`] |
//! | `meta.properties` | [`MetaProperties`], [`format_version`] |
//! | `ringlog-checkpoint` | [`RecoveryCheckpoint`] |
//! | `ringlog-journal-*` | `journal` |
//! | `ringlog-retired`, `ringlog-unclaimed.*` | `journal_link` |
//! | `ringlog-ring-ends` | `ring_ends` |
//! | `ringlog-verification` | [`VerificationProgress`] |
//!
//! All but the last five are Kafka's, byte for byte; `docs/disk-format.md` describes them.

#![forbid(unsafe_code)]

mod abort_summary;
mod checkpoint_text;
mod error;
mod first_quorum;
mod format_version;
mod index_entry;
pub mod journal;
pub mod journal_link;
mod leader_epoch_cache;
mod manifest;
mod producer_entry;
mod producer_reset;
mod producer_state;
mod producer_table;
mod recovery_checkpoint;
pub mod ring_ends;
mod state;
mod transaction_status;
mod transactions;
mod verification;

pub use abort_summary::AbortSummary;
pub use checkpoint_text::{
    MetaProperties, decode_offsets, decode_partition_metadata, encode_offsets,
    encode_partition_metadata,
};
pub use error::FormatError;
pub use first_quorum::FirstQuorum;
pub use format_version::{
    CLUSTER_FORMAT_VERSION, CLUSTER_METADATA_TOPIC, FORMAT_VERSION, SINGLE_NODE_FORMAT_VERSION,
    data_format_version, first_release, format_version, has_journal, journal_folder,
    writing_release,
};
pub use index_entry::{AbortedTransaction, OffsetIndexEntry, TimeIndexEntry};
pub use leader_epoch_cache::{EpochEntry, LeaderEpochCache};
pub use manifest::{BatchDigest, SegmentManifest};
pub use producer_entry::{BatchMetadata, ProducerEntry};
pub use producer_reset::ProducerReset;
pub use producer_state::{ProducerBatch, ProducerState, SNAPSHOT_SIZE_MAX, SequenceVerdict};
pub use recovery_checkpoint::{FoundCheckpoints, RecoveryCheckpoint};
pub use state::LogState;
pub use transaction_status::TransactionStatus;
pub use verification::{UnverifiedRange, VERIFICATION_FILE, VerificationProgress};

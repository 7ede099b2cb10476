//! A partition's log on disk.
//!
//! A [`Log`] lives on one shard; its handle is cheap to clone. A produce step calls
//! [`Log::prepare_append`], then the partition's state machine on [`Log::state`], then
//! [`Log::append`], without awaiting in between. Records are written and flushed afterwards, and
//! [`LogProgress`] reports their progress. This layer implements `docs/durability-rules.md`.
//! `docs/disk-format.md` describes the formats.
//!
//! A module imports only those before it in `tests/tidy/log_order.rs`, which this table follows.
//! The exception is that a log holds its [`LogDirectory`].
//!
//! | Module | Job | Rules |
//! |---|---|---|
//! | `broken_rule`, `coverage_point` | Deliberate faults and coverage points for simulations | |
//! | `directory_io`, `space` | A directory's disk, its failures and its free space | 10 |
//! | `index`, `segment` | Segments and their indexes | 7 |
//! | `removal` | Removal of deleted files | 9 |
//! | `schedule` | When and where appends are written and synced, without I/O | 1, 2, 8 |
//! | `shared_disk` | The figures of a disk, and when to measure it again | |
//! | `flusher` | Flushes and measurements of the device | 5 |
//! | `offset_files` | Kafka's checkpoint files of a directory | |
//! | `partitions`, `quarantine` | The directories of logs that are not open | |
//! | `state`, `log` | The state of an open log | |
//! | `replay`, `aborts` | The state that follows from stored batches | 7 |
//! | `checkpoint` | The recovery point | 9 |
//! | `journal` | Acknowledging small appends before their segments are written | 12-14 |
//! | `directory` | The composition of a directory's features | |
//! | `read`, `zero_copy` | Reads by offset and time, verification, and sending from files | |
//! | `recovery` | Torn writes, corruption and imports | 4, 7, 8 |
//! | `write` | Appends, segment writes, syncs and rolls | 1-3, 5, 6 |
//! | `retention` | The log start offset, and segments for uploads | 9 |
//! | `replica` | Appends of followers, and truncation | 7 |
//! | `cleaner` | Compaction | 11 |
//! | `open` | Creating and recovering a log | 4, 7-9 |
//! | `future`, `detach` | Moving a log to another directory or shard | 16 |

mod abort_index;
mod aborts;
mod ahead_budget;
mod append_types;
mod broken_rule;
mod checkpoint;
mod cleaner;
mod config;
mod copied_cells;
mod corruption;
mod coverage_point;
mod detach;
mod directory;
mod directory_io;
mod directory_tasks;
mod error;
mod failed_flush;
mod fault;
mod flusher;
mod foreign;
mod format;
mod future;
mod index;
mod journal;
#[allow(
    clippy::module_inception,
    reason = "the type Log has a file of its own"
)]
mod log;
mod lower_layer;
mod names;
mod offset_files;
mod open;
mod open_error;
mod open_logs;
mod partitions;
mod positions;
mod probe;
mod quarantine;
mod read;
mod read_caches;
mod read_types;
mod recovery;
mod removal;
mod removal_pace;
mod replay;
mod replica;
mod retention;
mod schedule;
mod scheduling;
mod segment;
mod segment_files;
mod segment_state;
mod shared_disk;
mod space;
mod state;
mod stop;
mod tail_budget;
#[cfg(test)]
pub(crate) mod tests;
mod write;
mod zero_copy;

pub use append_types::{AppendPlan, BatchToAppend, LogProgress, OnProgress};
pub use broken_rule::BrokenRule;
pub use cleaner::{BrokenCleaning, CleanReport, CleanRequest, CleanerResources};
pub(crate) use cleaner::{CLEANED, SWAP_MANIFEST};
pub use config::LogConfig;
pub use coverage_point::{CorruptionReport, CoveragePoint, CoveragePoints};
pub use detach::DetachedLog;
pub use directory::{DirectoryOptions, LogDirectory};
pub use error::{LogError, may_be_of_flush};
pub use failed_flush::{FLUSH_FAILED_PREFIX, check_failed_flush, record_failed_flush};
pub use fault::{DirectoryFault, DirectoryState, FlushFault};
pub use foreign::is_foreign_entry;
pub use future::{Chunk, FutureLog};
pub use journal::{BrokenJournal, JournalOptions, Journals};
pub use log::{Log, OpenLog, RecoveryReport};
pub use lower_layer::move_by_entry;
pub use names::{
    CHECKPOINT_FILE, DELETED_SUFFIX, LEADER_EPOCH_CHECKPOINT, PARTITION_METADATA, extension,
    is_deleted_name, is_future_name, parse_moved_name, parse_segment_name, parse_truncated_name,
    segment_path,
};
pub use offset_files::high_watermarks::ReplicationOffsets;
pub use offset_files::{CheckpointEntry, is_rewritten_file};
pub use open_error::OpenError;
pub use positions::{PREDICTED_SIZE_MIN, Positions};
pub use probe::DiskProbe;
pub use read::reader::{COLD_READ_SIZE_MIN, FILL_TIME_MAX, ReadPermit};
pub use read::time_lookup::{first_of_batch, latest_of_batch};
pub use read::verification::{VerifyCursor, VerifyPace, VerifyStep, VerifyStop};
pub use read_types::{
    COLD_READ_SIZE, DirectMode, ReadBatches, ReadEstimate, ReadOutcome, ReadRequest, ReadSource,
    Rest, TimestampOffset,
};
pub use recovery::adoption::{AdoptionError, KafkasLog, adopt, examine};
pub use recovery::judgement::Judgement;
pub(crate) use recovery::judgement::Unflushed;
pub use recovery::remainder::{MAGIC_END, Remainder, RestBounds, RestWalk, end_of_nonzero};
pub(crate) use recovery::rest_search::RestSearch;
pub(crate) use recovery::suspects::Findings;
pub use recovery::written_mark::{mark_position, written_at_most};
pub(crate) use replay::batches::replay_with_aborts;
pub use replay::batches::{ScanStop, discontinuity, replay_batch};
pub(crate) use replay::mixed::{MixedCheck, StoredHeader};
pub use replica::replication::ReplicateError;
pub use retention::log_start::{Expiry, FutureSegment};
pub use schedule::{FixedRoute, StatedLimits};
pub use scheduling::unwritten::UnwrittenBytes;
pub use shared_disk::SharedDisk;
pub use space::space_budget::{SpaceBudget, SpaceClaims, SpaceLevel, default_reserve};
pub use space::space_monitor::RESERVE_FILE;
pub use state::tail::COPIED_BODY_SIZE_MAX;
pub use tail_budget::{NodeTailCache, TailBudget};
pub use zero_copy::FileRecords;

//! A partition's log on disk.
//!
//! A [`Log`] lives on one shard; its handle is cheap to clone. A produce step calls
//! [`Log::prepare_append`], then the partition's state machine on [`Log::state`], then
//! [`Log::append`], without awaiting in between. Records are written and flushed afterwards, and
//! [`LogProgress`] reports their progress. This layer implements the rules in `docs/durability.md`.
//! `docs/disk-format.md` describes the formats.
//!
//! | Module | Job | Rules |
//! |---|---|---|
//! | `log`, `segment`, `directory` | The state of a log, a segment and a log directory | 10 |
//! | `index`, `replay` | Indexes, and the state that follows from stored batches | 7 |
//! | `read`, `zero_copy` | Reads by offset and time, verification, and sending from files | |
//! | `schedule` | When and where appends are written and synced, without I/O | 1, 2, 8 |
//! | `journal` | Acknowledging small appends before their segments are written | 12-14 |
//! | `write` | The tail, segment writes, group commit and rolls | 1-3, 5, 6 |
//! | `open`, `recovery` | Opening a log, checkpoints, torn writes, corruption, imports | 4, 7-9 |
//! | `retention`, `removal` | The log start offset, removal of files, segments for uploads | 9 |
//! | `cleaner` | Compaction | 11 |
//! | `replica` | Appends of followers, truncation, moves and quarantine | 7 |
//! | `detach` | Passing an open log to another shard | 16 |
//! | `aborts` | Aborted transactions | |
//! | `space` | Free space and full disks | 10 |
//! | `broken_rule`, `landmark` | Deliberate faults and coverage points for simulations | |

mod aborts;
mod broken_rule;
mod cleaner;
mod config;
mod copied_cells;
mod detach;
mod directory;
mod error;
mod failed_flush;
mod fault;
mod foreign;
mod format;
mod index;
mod inventory;
mod journal;
mod landmark;
#[allow(
    clippy::module_inception,
    reason = "the type Log has a file of its own"
)]
mod log;
mod lower_layer;
mod offset_files;
mod open;
mod probe;
mod read;
mod recovery;
mod removal;
mod removal_pace;
mod replay;
mod replica;
mod retention;
mod schedule;
mod segment;
mod segment_files;
mod segment_state;
mod space;
mod stop;
#[cfg(test)]
pub(crate) mod tests;
mod write;
mod zero_copy;

pub use broken_rule::BrokenRule;
pub use cleaner::{BrokenCleaning, CleanReport, CleanRequest, CleanerResources};
pub(crate) use cleaner::{CLEANED, SWAP_MANIFEST};
pub use config::LogConfig;
pub use detach::DetachedLog;
pub use directory::{CheckpointEntry, DirectoryOptions, LogDirectory};
pub use error::{LogError, may_be_of_flush};
pub use failed_flush::{FLUSH_FAILED_PREFIX, check_failed_flush, note_failed_flush};
pub use fault::{DirectoryFault, DirectoryState, FlushFault};
pub use foreign::is_foreign_entry;
pub use journal::{BrokenJournal, JournalOptions, Journals};
pub use landmark::{DamageReport, Landmark, Landmarks};
pub use log::{Log, OpenLog, RecoveryReport};
pub use lower_layer::move_by_entry;
pub use offset_files::is_rewritten_file;
pub use open::PARTITION_METADATA;
pub use probe::DiskProbe;
pub use read::read_types::{
    DirectMode, ReadBatches, ReadEstimate, ReadOutcome, ReadRequest, ReadSource, Rest,
    TimestampOffset,
};
pub use read::reader::{COLD_READ_SIZE, COLD_READ_SIZE_MIN, FILL_TIME_MAX, Turn};
pub use read::time_lookup::{first_of_batch, latest_of_batch};
pub use read::verification::{VerifyCursor, VerifyPace, VerifyStep, VerifyStop};
pub use recovery::adoption::{AdoptionError, KafkasLog, adopt, examine};
pub use recovery::checkpoint::CHECKPOINT_FILE;
pub use recovery::judgement::Judgement;
pub(crate) use recovery::judgement::Unflushed;
pub use recovery::open_error::OpenError;
pub use recovery::remainder::end_of_nonzero;
pub use recovery::remainder::{MAGIC_END, Remainder, RestBounds, RestWalk};
pub(crate) use recovery::rest_search::RestSearch;
pub(crate) use recovery::suspects::Findings;
pub use recovery::truncated::parse_truncated_name;
pub use recovery::written_mark::{mark_place, written_at_most};
pub(crate) use replay::batches::replay_with_aborts;
pub use replay::batches::{ScanStop, discontinuity, replay_batch};
pub(crate) use replay::mixed::{MixedCheck, StoredHeader};
pub use replica::future::{Chunk, FutureLog, is_future_name, parse_moved_name};
pub use replica::high_watermarks::ReplicationOffsets;
pub use replica::replication::ReplicateError;
pub use retention::log_start::{Expiry, FutureSegment};
pub use schedule::{FixedRoute, StatedLimits};
pub use segment::{extension, parse_segment_name, segment_path};
pub use space::space_budget::{SpaceBudget, SpaceClaims, SpaceLevel, default_reserve};
pub use space::space_monitor::RESERVE_FILE;
pub use stop::is_deleted_name;
pub use stop::{DELETED_SUFFIX, LEADER_EPOCH_CHECKPOINT};
pub use write::append_types::{AppendPlan, BatchToAppend, BorrowedBatch, LogProgress, OnProgress};
pub use write::positions::{PREDICTED_SIZE_MIN, Positions};
pub use write::shared_disk::SharedDisk;
pub use write::tail::COPIED_BODY_SIZE_MAX;
pub use write::tail_budget::NodeTailCache;
pub use write::tail_budget::TailBudget;
pub use write::unwritten::UnwrittenBytes;
pub use zero_copy::FileRecords;

//! A partition's log on disk.
//!
//! A [`Log`] lives on one shard; its handle is cheap to clone. A produce step is
//! [`Log::prepare_append`], then the partition's state machine on [`Log::state`], then
//! [`Log::append`], without a wait in between. Records are written and flushed behind that, and
//! [`LogProgress`] tells how far they are. The rules that this floor keeps are those of
//! `docs/durability.md`; `docs/disk-format.md` draws the formats.
//!
//! | question | answered by |
//! |---|---|
//! | what is in memory, and what is still to be written? | `tail`, `tail_budget` |
//! | which bytes go out in which write? | `writer` |
//! | when is a write durable, and with which flush? | `committer` (rules 1, 5), `zero_ahead` (6) |
//! | how does a segment end, and the next begin? | `roll`, `index_files` |
//! | what need recovery not read? | `checkpoint` (9) |
//! | what happens at start? | `recovery_start`, `recovery` (4, 7, 8), `replay` |
//! | where is an offset, a time? | `reader`, `segment_index`, `sealed_index`, `time_lookup` |
//! | what can be sent straight from a file? | `zero_copy` |
//! | what need not be kept, and how does it go? | `retention`, `removal` |
//! | how is it compacted? | `cleaner` (11), `format` |
//! | which file does a segment take over, and what is old in it? | `spare`, `written_mark` (7) |
//! | which transactions were aborted? | `aborted`, `aborted_files`, `aborted_recovery` |
//! | what does a transactional append change? | `transactional` |
//! | what if Kafka wrote it? | `adoption` |
//! | how is its end taken back? | `truncation` (7), `cut_search`, `restart` |
//! | how does a follower use it? | `replication`, `high_watermarks`, `quarantine` |
//! | how does it move to another directory? | `future` |
//! | a torn end, or corruption? | `remainder`, `judgement` (8) |
//! | is what is read what was written? | `continuity`, `corruption`, `verification` |
//! | what does the disk owe? | `unwritten`, `cold_reads` |
//! | what if the disk fills up? | `space_budget`, `space_monitor`, `space_wait`, `trim` |
//! | what if the disk fails? | `LogDirectory::fail`, `fault` (10) |
//! | what may a simulation break, and count? | `broken_rule`, `landmark` |

mod aborted;
mod aborted_files;
mod aborted_recovery;
mod adoption;
mod append_types;
mod broken_rule;
mod checkpoint;
mod cleaner;
mod cold_reads;
mod committer;
mod config;
mod continuity;
mod corruption;
mod cut;
mod cut_search;
mod directory;
mod error;
mod failed_flush;
mod fault;
mod flush_file;
mod foreign;
mod format;
mod future;
mod hardening;
mod high_watermarks;
mod index_files;
mod inventory;
mod judgement;
mod landmark;
#[allow(
    clippy::module_inception,
    reason = "the type Log has a file of its own"
)]
mod log;
mod lower_layer;
mod offset_files;
mod open_error;
mod quarantine;
mod read_types;
mod reader;
mod recovery;
mod recovery_start;
mod remainder;
mod removal;
mod replay;
mod replication;
mod restart;
mod retention;
mod roll;
mod sealed_index;
mod segment;
mod segment_index;
mod space_budget;
mod space_monitor;
mod space_wait;
mod spare;
mod spare_buffers;
mod stop;
mod tail;
mod tail_budget;
#[cfg(test)]
mod tests;
mod time_lookup;
mod transactional;
mod trim;
mod truncation;
mod unwritten;
mod verification;
mod write_window;
mod writer;
mod written_mark;
mod zero_ahead;
mod zero_copy;

pub use adoption::{AdoptionError, KafkasLog, adopt, examine};
pub use append_types::{AppendPlan, BatchToAppend, LogProgress, OnProgress};
pub use broken_rule::BrokenRule;
pub use checkpoint::CHECKPOINT_FILE;
pub(crate) use cleaner::{
    BrokenCleaning, CLEANED, CleanReport, CleanRequest, CleanerResources, SWAP_MANIFEST,
};
pub use config::LogConfig;
pub use directory::{CheckpointEntry, DirectoryOptions, LogDirectory};
pub use error::{LogError, may_be_of_flush};
pub use failed_flush::{FLUSH_FAILED_PREFIX, check_failed_flush, note_failed_flush};
pub use fault::{DirectoryFault, DirectoryState, FlushFault};
pub(crate) use foreign::is_foreign_entry;
pub(crate) use future::{FutureLog, is_future_name, parse_moved_name};
pub(crate) use high_watermarks::ReplicationOffsets;
pub use judgement::Judgement;
pub use landmark::{DamageReport, Landmark, Landmarks};
pub use log::{Log, OpenLog, RecoveryReport};
pub(crate) use lower_layer::move_by_entry;
pub(crate) use offset_files::is_rewritten_file;
pub(crate) use open_error::OpenError;
pub use read_types::{ReadBatches, ReadOutcome, ReadRequest, ReadSource, Rest, TimestampOffset};
pub use reader::{COLD_READ_SIZE, COLD_READ_SIZE_MIN, Turn};
pub use recovery::PARTITION_METADATA;
pub(crate) use remainder::end_of_nonzero;
pub use remainder::{MAGIC_END, Remainder, RestBounds, RestWalk};
pub(crate) use replay::replay_with_aborts;
pub use replay::{ScanStop, discontinuity, replay_batch};
pub(crate) use replication::ReplicateError;
pub use segment::{extension, parse_segment_name, segment_path};
pub(crate) use space_budget::{SpaceBudget, SpaceClaims, SpaceLevel, default_reserve};
pub(crate) use space_monitor::RESERVE_FILE;
pub use stop::{DELETED_SUFFIX, LEADER_EPOCH_CHECKPOINT};
pub(crate) use tail_budget::ProducedBytes;
pub use tail_budget::TailBudget;
pub use unwritten::UnwrittenBytes;
pub use verification::VerifyPace;
pub use write_window::SmallWrites;
pub use written_mark::{mark_place, written_at_most};
pub(crate) use zero_copy::FileRecords;

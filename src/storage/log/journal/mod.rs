//! The journal of one shard in one log directory (rules 12 to 15).
//!
//! Small appends of all logs are recorded in two rings and acknowledged from there. They stay in
//! their log's tail until it has gathered a large write, or a ring needs its space. The *cached*
//! ring is a shared file mapping and survives a kill. The *direct* ring is written and flushed by
//! group commit and survives a power loss.
//!
//! The journal only adds guarantees. Segments are written, flushed and recovered by the same rules
//! with and without it, and an append that it does not take is written to its segment at once.
//!
//! | Module | Job |
//! |---|---|
//! | `placement`, `coverage` | Which appends go where, and how far a log may be acknowledged |
//! | `routing` | Whether the disk's load allows writing a batch twice |
//! | `rings`, `ring_space` | The files and their free space |
//! | `commit` | The direct ring's group commits |
//! | `gathering` | The size and pace of the later segment writes |
//! | `pacing` | Acknowledging kill-safe bulk at the disk's pace |
//! | `release` | Freeing ring space once the segments have its batches |
//! | `link` | Recording in a log's checkpoint which journal it depends on |
//! | `backlog`, `load` | The journals of earlier processes |
//! | `claim`, `replay` | Finding a log's batches in those, and appending them |
//! | `retire` | Removing journals, and keeping the batches that no log has claimed |
//! | `lifecycle` | Startup and clean shutdown |

mod backlog;
pub(super) mod claim;
mod commit;
pub(super) mod coverage;
mod gathering;
mod lifecycle;
pub(super) mod link;
mod load;
pub(super) mod pacing;
pub(super) mod placement;
mod release;
pub(super) mod replay;
mod retire;
mod ring_space;
mod rings;
mod routing;

pub use backlog::{BrokenJournal, Journals};
pub use lifecycle::JournalOptions;
pub(super) use lifecycle::JournalState;
pub use routing::{DiskRoute, Route};

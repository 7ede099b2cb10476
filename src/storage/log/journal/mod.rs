//! The journal of one shard in one log directory (rules 12 to 15).
//!
//! Small appends of all logs are recorded in two rings and acknowledged from there. They stay in
//! their log's tail until it has gathered a large write, or a ring needs its space. The *cached*
//! ring is a shared file mapping and survives a kill. The *direct* ring is written and flushed by
//! group commit and survives a power loss.
//!
//! The journal only adds guarantees. Segments are written, flushed and recovered by the same rules
//! with and without it. `schedule` chooses the appends that it takes.
//!
//! | Module | Job |
//! |---|---|
//! | `recording` | Giving a batch to the rings |
//! | `rings`, `ring_space` | The files and their free space |
//! | `home`, `owner`, `growth` | Their disk, their log directory, and their size |
//! | `commit` | The direct ring's group commits |
//! | `release` | Freeing ring space once the segments have its batches |
//! | `link` | Recording in a log's checkpoint which journal it depends on |
//! | `watch` | Noticing removed files, and recording how far the rings are written |
//! | `backlog`, `load` | The journals of earlier processes |
//! | `claim`, `replay` | Finding a log's batches in those, and appending them |
//! | `retire` | Removing journals, and keeping the batches that no log has claimed |
//! | `lifecycle` | Startup and clean shutdown |

mod backlog;
pub(super) mod claim;
mod commit;
mod growth;
mod home;
mod lifecycle;
pub(super) mod link;
mod load;
mod owner;
mod recording;
mod release;
pub(super) mod replay;
mod retire;
mod ring_space;
mod rings;
mod watch;

pub use backlog::{BrokenJournal, Journals};
pub(super) use home::JournalFolder;
pub use lifecycle::JournalOptions;
pub(super) use lifecycle::Journaling;
pub(super) use load::OldJournals;
pub(super) use rings::Journal;

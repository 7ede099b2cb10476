//! `ringlog tune`: checks and changes the host's settings, and measures its disks and links.
//!
//! | File | Contents |
//! |---|---|
//! | `command` | The arguments, and `check` |
//! | `tree` | Reads and writes sysfs and procfs, or a copy of them |
//! | `host`, `storage` | The CPUs, network interfaces, mounts and disks that the broker uses |
//! | `finding`, `checks/` | The result of a check, and the checks by area |
//! | `apply`, `undo`, `record` | Change the host, restore it, and store the original values |
//! | `io/` | Measures disks and derives I/O budgets |
//! | `link/` | Measures the network to another host and recommends TCP settings |
//! | `replace` | Replaces a file atomically |
//!
//! **Invariant:** a kernel setting changes only after its original value is durable, and only if
//! `tree::is_tunable` lists it. No listed setting affects what a flush persists.

mod apply;
mod checks;
mod command;
mod finding;
mod host;
mod io;
mod link;
mod record;
mod replace;
mod storage;
mod tree;
mod undo;

pub(super) use checks::warn_of_fixed_buffers;
pub use command::{TuneArgs, run};

//! Counts this process's descriptors and reads their limit.

use std::fs;
use std::io::Result;

use nix::sys::resource::{Resource, getrlimit};

use super::handle::Handle;
use crate::Descriptors;

/// Its size is the number of entries, since Linux 6.2; before, it is 0.
const OPEN_DESCRIPTORS: &str = "/proc/self/fd";

impl Handle {
    /// Returns `None` if the system does not report them.
    pub(crate) fn descriptors(&self) -> Option<Descriptors> {
        let (limit, _) = getrlimit(Resource::RLIMIT_NOFILE).ok()?;
        let open = open_count().ok()?;
        Some(Descriptors { open, limit })
    }
}

fn open_count() -> Result<u64> {
    match fs::metadata(OPEN_DESCRIPTORS)?.len() {
        0 => Ok(fs::read_dir(OPEN_DESCRIPTORS)?.count() as u64),
        count => Ok(count),
    }
}

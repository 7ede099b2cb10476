//! Keeps connections from using the descriptors that files need. A log that cannot open its next
//! segment fails its directory permanently.

use std::cell::Cell;

use ringlog_io::{Descriptors, Reactor};

/// The most connections that are accepted between two counts of the open descriptors.
const GRANT_MAX: u64 = 64;

/// Tracks how many more connections may be accepted, without a system call for each.
#[derive(Default)]
pub(in crate::server) struct DescriptorShare {
    /// Connections that may be accepted before the descriptors are counted again.
    granted: Cell<u64>,
}

impl DescriptorShare {
    /// Takes a descriptor for a connection; false if none is left for it.
    pub(in crate::server) fn take(&self, reactor: &Reactor) -> bool {
        if self.granted.get() == 0 {
            let room = reactor.descriptors().map_or(u64::MAX, for_connections);
            // Files use descriptors meanwhile, so grant only half of the free ones at a time.
            self.granted.set(room.div_ceil(2).min(GRANT_MAX));
        }
        let is_left = self.granted.get() > 0;
        self.granted.set(self.granted.get().saturating_sub(1));
        is_left
    }
}

/// Descriptors that connections may still take.
fn for_connections(descriptors: Descriptors) -> u64 {
    let free = descriptors.limit.saturating_sub(descriptors.open);
    free.saturating_sub(descriptors.for_files())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_keep_their_part() {
        let room = |open, limit| for_connections(Descriptors { open, limit });
        assert_eq!(room(24, 1024), 1024 - 256 - 24);
        assert_eq!(room(768, 1024), 0);
        assert_eq!(room(1024, 1024), 0);
        assert_eq!(room(1000, 65_536), 65_536 - 4096 - 1000);
        assert_eq!(room(1000, 100_000), 100_000 - 6250 - 1000);
        assert_eq!(room(1000, 1_000_000), 1_000_000 - 32_768 - 1000);
    }
}

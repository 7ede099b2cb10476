//! Grows the rings while too many busy logs share them to gather efficient writes.
//!
//! **Invariant:** a position's place in the file depends on the size, so only empty rings are
//! resized, and they take no frame until the header durably has their new size.

use super::rings::Journal;
use crate::log::LogError;

impl Journal {
    /// Starts to empty the rings if they are at most half as large as `size`. Each growth sends
    /// batches to their segments for a while, so a small one is not worth it.
    pub(super) fn grow_to_hold(&self, size: u64) {
        let factor = size / self.ring_size();
        if factor >= 2 && self.ring_size() < self.size_max && self.growing_to.get().is_none() {
            let size = self.ring_size().saturating_mul(factor.next_power_of_two());
            self.growing_to.set(Some(size.min(self.size_max)));
        }
    }

    /// Gives the rings their new size. All their frames are released.
    pub(super) async fn grow(&self, size: u64) -> Result<(), LogError> {
        assert!(self.generations.is_empty());
        self.await_idle_rings().await?;
        let before = self.ring_size();
        let heads = self.heads();
        // The header with the higher starts is the newer one.
        let starts = heads.map(|head| (head + 1).next_multiple_of(size));
        self.write_header(size, starts).await?;
        self.sync_header(starts).await?;
        assert_eq!(self.heads(), heads, "a ring takes no frame while it grows");
        for (space, start) in self.spaces.iter().zip(starts) {
            space.restart(size, start);
        }
        self.restart_commits();
        self.generations.restart(starts);
        // The cached ring's new pages replace as much of the tail cache.
        self.tail_budget.add_unwritten(size - before);
        self.prepare_starts().await;
        self.growing_to.set(None);
        logging::info!(directory = %self.directory.path().display(), ring_bytes = size,
            "the journal has grown, so that its many busy partitions gather larger writes");
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    impl super::Journal {
        pub(in crate::log) fn grow_soon(&self) {
            self.grow_to_hold(2 * self.ring_size());
            self.generations.changed.notify_all();
        }
    }
}

//! Grows the rings while too many busy logs share them to gather efficient writes.
//!
//! **Invariant:** a position's place in the file depends on the size, so only empty rings are
//! resized, and they take no frame until the header durably has their new size.

use std::cell::Cell;

use super::rings::Journal;
use crate::log::{LogDirectory, LogError};

/// The rings grow when this many more releases have needed many small writes than have not.
const SMALL_RELEASE_COUNT: u32 = 8;

/// A release with fewer writes costs little, whatever their size.
const WRITE_COUNT_MIN: u64 = 8;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Phase {
    Open { small_release_count: u32 },
    Resizing { size: u64, write_size: u64 },
}

pub(super) struct Growth {
    size_max: u64,
    phase: Cell<Phase>,
}

impl Growth {
    pub(super) fn new(size_max: u64) -> Growth {
        Growth {
            size_max,
            phase: Cell::new(Phase::Open {
                small_release_count: 0,
            }),
        }
    }

    pub(super) fn is_resizing(&self) -> bool {
        matches!(self.phase.get(), Phase::Resizing { .. })
    }
}

impl Journal {
    #[cfg(test)]
    pub(in crate::log) fn grow_soon(&self) {
        if self.ring_size() < self.growth.size_max {
            let size = self.growth.size_max.min(2 * self.ring_size());
            let write_size = u64::MAX;
            self.growth.phase.set(Phase::Resizing { size, write_size });
            self.generations.changed.notify_all();
        }
    }

    /// Notes that a release needs `count` segment writes of `size` bytes in all.
    pub(super) fn weigh_release(&self, directory: &LogDirectory, count: u64, size: u64) {
        let Phase::Open {
            small_release_count,
        } = self.growth.phase.get()
        else {
            return;
        };
        let can_grow = count >= WRITE_COUNT_MIN && self.ring_size() < self.growth.size_max;
        let rounds = directory.router().plan().rounds;
        let too_small = rounds.filter(|it| can_grow && !it.is_efficient(size / count));
        self.growth.phase.set(match too_small {
            None => Phase::Open {
                small_release_count: small_release_count.saturating_sub(1),
            },
            Some(_) if small_release_count + 1 < SMALL_RELEASE_COUNT => Phase::Open {
                small_release_count: small_release_count + 1,
            },
            // Each growth stalls the journal, so it aims at twice the efficient size.
            Some(rounds) => {
                let write_size = rounds.efficient_size();
                let factor = (2 * write_size * count).div_ceil(size.max(1));
                let size = self.ring_size().saturating_mul(factor.next_power_of_two());
                Phase::Resizing {
                    size: size.min(self.growth.size_max),
                    write_size,
                }
            }
        });
    }

    /// Gives the rings their new size. All their frames are released.
    pub(super) async fn grow(&self, directory: &LogDirectory) -> Result<(), LogError> {
        let Phase::Resizing { size, write_size } = self.growth.phase.get() else {
            unreachable!("the rings were to grow");
        };
        assert!(self.generations.is_empty());
        self.await_idle_rings(directory).await?;
        let (before, heads) = (self.ring_size(), self.heads());
        // The header with the higher starts is the newer one.
        let starts = heads.map(|head| (head + 1).next_multiple_of(size));
        self.write_header(directory, size, starts).await?;
        assert_eq!(self.heads(), heads, "a ring takes no frame while it grows");
        for (space, start) in self.spaces.iter().zip(starts) {
            space.restart(size, start);
        }
        self.restart_commits();
        self.generations.restart(starts);
        self.gathering.resize(size, write_size);
        // The cached ring's new pages replace as much of the tail cache.
        directory.tail_budget().add_unwritten(size - before);
        self.prepare_starts(directory).await;
        self.growth.phase.set(Phase::Open {
            small_release_count: 0,
        });
        logging::info!(directory = %directory.path().display(), ring_bytes = size,
            "the journal has grown, so that its many busy partitions gather larger writes");
        Ok(())
    }
}

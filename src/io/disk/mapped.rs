//! Files written through a shared mapping. A store survives the death of the process at once, and
//! reaches the disk when the kernel writes the page back.

use std::io::Result;
use std::ops::Range;
use std::path::Path;
use std::rc::Rc;

use ringlog_protocol::metrics::{EventKind, Work};

use super::{Disk, WRITE_UNIT};
use crate::reactor::Side;
use crate::{Task, sim, uring};

/// A file that one shard has mapped for writing.
pub struct MappedFile {
    disk: Disk,
    side: Rc<MappedSide>,
}

enum MappedSide {
    Uring(uring::UringMappedFile),
    Sim(sim::SimMappedFile),
}

macro_rules! on_mapped {
    ($side:expr, $file:ident => $call:expr) => {
        match &*$side {
            MappedSide::Uring($file) => $call,
            MappedSide::Sim($file) => $call,
        }
    };
}

impl Disk {
    /// Creates a file and maps `size` bytes of it. It grows with [`MappedFile::prepare`].
    #[doc(hidden)]
    pub fn create_mapped(&self, path: &Path, size: usize) -> Task<Result<MappedFile>> {
        let (disk, path) = (self.clone(), path.to_owned());
        self.reactor.spawn(async move {
            let side = Rc::new(match &disk.reactor.side {
                Side::Uring(handle) => MappedSide::Uring(handle.create_mapped(path, size).await?),
                Side::Sim(handle) => MappedSide::Sim(handle.create_mapped(&path).await?),
            });
            Ok(MappedFile { disk, side })
        })
    }
}

impl MappedFile {
    /// Allocates the blocks of `range` if they are new, and makes its pages writable, off the
    /// reactor. Stores to them then cause no page fault until the kernel has written them back.
    pub fn prepare(&self, range: Range<u64>, is_new: bool) -> Task<Result<()>> {
        let side = Rc::clone(&self.side);
        let prepare = async move { on_mapped!(side, file => file.prepare(range, is_new).await) };
        self.disk.reactor.spawn(prepare)
    }

    /// Copies `bytes` into a part of the file that was prepared before. An error is final.
    pub fn store(&self, position: u64, bytes: &[u8]) -> Result<()> {
        let store = || on_mapped!(self.side, file => file.store(position, bytes));
        // Usually only the first store to a page can fault, so the others read no clock.
        if position.next_multiple_of(WRITE_UNIT as u64) >= position + bytes.len() as u64 {
            return store();
        }
        let Disk {
            reactor, metrics, ..
        } = &self.disk;
        let began = reactor.now();
        let stored = store();
        let span = began..reactor.now();
        metrics
            .events()
            .record_notable(EventKind::Running, Work::PageFaults, span);
        stored
    }

    /// Makes all stores durable. A failure is final.
    pub fn sync_data(&self) -> Task<Result<()>> {
        let (disk, side) = (self.disk.clone(), Rc::clone(&self.side));
        self.disk.reactor.spawn(async move {
            let syncing = async {
                match &*side {
                    MappedSide::Uring(file) => file.sync_data(disk.devices.clone()).await,
                    MappedSide::Sim(file) => disk.devices.sync(file.sync_data()).await,
                }
            };
            disk.measure(disk.flush_operation(), syncing).await
        })
    }
}

//! Open files on their way to another shard. They keep their descriptors, and so their locks.

use std::path::PathBuf;
use std::rc::Rc;

use super::cached::CachedSide;
use super::{CachedFile, Disk, File, FileSide};
use crate::reactor::Side;
use crate::{sim, uring};

enum Backend<U, S> {
    Uring(U),
    Sim(S),
}

/// A [`File`] that belongs to no shard.
pub struct DetachedFile {
    path: PathBuf,
    backend: Backend<uring::DetachedFile, sim::DetachedFile>,
}

/// A [`CachedFile`] that belongs to no shard.
pub struct DetachedCachedFile(Backend<uring::DetachedCachedFile, sim::DetachedCachedFile>);

impl File {
    /// Returns whether the file has no other handle and no operation in flight.
    #[doc(hidden)]
    pub fn is_idle(&self) -> bool {
        match &self.side {
            FileSide::Uring(file) => Rc::strong_count(file) == 1 && file.is_idle(),
            FileSide::Sim(file) => Rc::strong_count(file) == 1,
        }
    }

    /// Takes an idle file from its shard.
    #[doc(hidden)]
    pub fn detach(self) -> DetachedFile {
        let backend = match self.side {
            FileSide::Uring(file) => Rc::into_inner(file).map(|it| Backend::Uring(it.detach())),
            FileSide::Sim(file) => Rc::into_inner(file).map(|it| Backend::Sim(it.detach())),
        };
        DetachedFile {
            path: self.path.to_path_buf(),
            backend: backend.expect("the file is idle"),
        }
    }
}

impl DetachedFile {
    pub fn attach(self, disk: &Disk) -> File {
        let side = match (self.backend, &disk.reactor.side) {
            (Backend::Uring(file), Side::Uring(to)) => FileSide::Uring(Rc::new(file.attach(to))),
            (Backend::Sim(file), Side::Sim(to)) => FileSide::Sim(Rc::new(file.attach(to))),
            _ => unreachable!("all shards have the same backend"),
        };
        File {
            disk: disk.clone(),
            path: self.path.into(),
            side,
        }
    }
}

impl CachedFile {
    pub fn detach(self) -> DetachedCachedFile {
        DetachedCachedFile(match self.side {
            CachedSide::Uring(file) => Backend::Uring(file.detach()),
            CachedSide::Sim(file) => Backend::Sim(file.detach()),
        })
    }
}

impl DetachedCachedFile {
    pub fn attach(self, disk: &Disk) -> CachedFile {
        let side = match (self.0, &disk.reactor.side) {
            (Backend::Uring(file), Side::Uring(to)) => CachedSide::Uring(file.attach(to)),
            (Backend::Sim(file), Side::Sim(to)) => CachedSide::Sim(file.attach(to)),
            _ => unreachable!("all shards have the same backend"),
        };
        CachedFile {
            disk: disk.clone(),
            side,
        }
    }
}

//! Disk operations and their results.

use std::io::Result;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use nix::libc;

use super::super::faults::DiskFault;
use super::super::random::Random;
use super::zeros;
use crate::{DirEntry, WRITE_UNIT};

/// Usual durations in nanoseconds, roughly those of a virtio disk.
const WRITE_LATENCY: u64 = 40_000;
const WRITE_LATENCY_PER_UNIT: u64 = 1_000;
const READ_LATENCY: u64 = 30_000;
const FLUSH_LATENCY: u64 = 80_000;
const NAME_LATENCY: u64 = 10_000;

/// The probability that unsynced data survives a power cut. It is drawn once per power cut, because
/// the extremes find different bugs than the middle.
#[derive(Clone, Copy, Debug)]
pub(super) enum Survival {
    Nothing,
    Everything,
    Some(f64),
}

impl Survival {
    pub(super) fn draw(random: &mut Random) -> Survival {
        match random.below(5) {
            0 => Survival::Nothing,
            1 => Survival::Everything,
            _ => Survival::Some(random.fraction()),
        }
    }

    pub(super) fn keeps(self, random: &mut Random) -> bool {
        random.chance(self.probability())
    }

    pub(super) fn probability(self) -> f64 {
        match self {
            Survival::Nothing => 0.0,
            Survival::Everything => 1.0,
            Survival::Some(probability) => probability,
        }
    }
}

/// One operation on a disk.
#[derive(Clone, Debug)]
pub(in crate::sim) enum DiskOperation {
    Open {
        path: PathBuf,
        write: bool,
        create: bool,
    },
    CreateDir {
        path: PathBuf,
    },
    CreateDirAll {
        path: PathBuf,
    },
    RemoveDir {
        path: PathBuf,
    },
    RemoveDirAll {
        path: PathBuf,
    },
    RemoveFile {
        path: PathBuf,
    },
    Rename {
        from: PathBuf,
        to: PathBuf,
    },
    SyncDir {
        path: PathBuf,
    },
    ListDir {
        path: PathBuf,
    },
    ReadFile {
        path: PathBuf,
        size_max: usize,
    },
    WriteFile {
        path: PathBuf,
        contents: Bytes,
    },
    Write {
        descriptor: u64,
        position: u64,
        data: Bytes,
    },
    Read {
        descriptor: u64,
        position: u64,
        size: usize,
    },
    Sync {
        descriptor: u64,
        all: bool,
    },
    SyncUnits {
        descriptor: u64,
        units: Range<u64>,
    },
    SetSize {
        descriptor: u64,
        size: u64,
    },
    /// Grows a file that is smaller. The new range takes its space only when it is written.
    Extend {
        descriptor: u64,
        size: u64,
    },
}

impl DiskOperation {
    pub(super) fn descriptor(&self) -> Option<u64> {
        match self {
            DiskOperation::Write { descriptor, .. }
            | DiskOperation::Read { descriptor, .. }
            | DiskOperation::Sync { descriptor, .. }
            | DiskOperation::SyncUnits { descriptor, .. }
            | DiskOperation::Extend { descriptor, .. }
            | DiskOperation::SetSize { descriptor, .. } => Some(*descriptor),
            _ => None,
        }
    }

    /// Returns the operation's path. `opened` gives the path of a descriptor.
    pub(super) fn path<'a>(&'a self, opened: impl FnOnce(u64) -> &'a Path) -> &'a Path {
        match self {
            DiskOperation::Rename { from: path, .. }
            | DiskOperation::Open { path, .. }
            | DiskOperation::CreateDir { path }
            | DiskOperation::CreateDirAll { path }
            | DiskOperation::RemoveDir { path }
            | DiskOperation::RemoveDirAll { path }
            | DiskOperation::RemoveFile { path }
            | DiskOperation::ListDir { path }
            | DiskOperation::SyncDir { path }
            | DiskOperation::WriteFile { path, .. }
            | DiskOperation::ReadFile { path, .. } => path,
            other => opened(other.descriptor().expect("all others are on open files")),
        }
    }

    /// Which kind of fault can hit it.
    pub(super) fn fault(&self) -> DiskFault {
        match self {
            DiskOperation::Write { .. } => DiskFault::Write,
            DiskOperation::Read { .. } | DiskOperation::ReadFile { .. } => DiskFault::Read,
            DiskOperation::Sync { .. }
            | DiskOperation::SyncUnits { .. }
            | DiskOperation::SyncDir { .. }
            | DiskOperation::WriteFile { .. } => DiskFault::Flush,
            DiskOperation::Open { .. }
            | DiskOperation::CreateDir { .. }
            | DiskOperation::CreateDirAll { .. }
            | DiskOperation::RemoveDir { .. }
            | DiskOperation::RemoveDirAll { .. }
            | DiskOperation::RemoveFile { .. }
            | DiskOperation::Rename { .. }
            | DiskOperation::ListDir { .. }
            | DiskOperation::Extend { .. }
            | DiskOperation::SetSize { .. } => DiskFault::Name,
        }
    }

    /// Returns the error code for a device failure. The device's own code is passed on where the
    /// file system need not write its journal.
    pub(super) fn error_of_device(&self) -> i32 {
        match self {
            DiskOperation::WriteFile { .. } => libc::EREMOTEIO,
            _ => libc::EIO,
        }
    }

    pub(super) fn usual_latency(&self) -> u64 {
        match self {
            DiskOperation::Write { data, .. } => {
                WRITE_LATENCY + WRITE_LATENCY_PER_UNIT * (data.len() / WRITE_UNIT) as u64
            }
            DiskOperation::Read { .. } | DiskOperation::ReadFile { .. } => READ_LATENCY,
            DiskOperation::Sync { .. }
            | DiskOperation::SyncUnits { .. }
            | DiskOperation::SyncDir { .. }
            | DiskOperation::WriteFile { .. } => FLUSH_LATENCY,
            _ => NAME_LATENCY,
        }
    }

    /// Returns a value that distinguishes the operation in the trace.
    pub(in crate::sim) fn trace_detail(&self) -> u64 {
        let of_path =
            |path: &PathBuf| u64::from(crc32c::crc32c(path.as_os_str().as_encoded_bytes()));
        match self {
            DiskOperation::Open { path, .. } => of_path(path) | 1 << 32,
            DiskOperation::CreateDir { path } | DiskOperation::CreateDirAll { path } => {
                of_path(path) | 2 << 32
            }
            DiskOperation::RemoveDir { path } | DiskOperation::RemoveDirAll { path } => {
                of_path(path) | 3 << 32
            }
            DiskOperation::RemoveFile { path } => of_path(path) | 4 << 32,
            DiskOperation::Rename { from, to } => (of_path(from) ^ of_path(to)) | 5 << 32,
            DiskOperation::SyncDir { path } => of_path(path) | 6 << 32,
            DiskOperation::ListDir { path } => of_path(path) | 7 << 32,
            DiskOperation::ReadFile { path, .. } => of_path(path) | 8 << 32,
            DiskOperation::WriteFile { path, contents } => {
                (of_path(path) ^ u64::from(crc32c::crc32c(contents))) | 9 << 32
            }
            DiskOperation::Write { position, data, .. } if zeros::are_known(data) => {
                position << 32 ^ data.len() as u64
            }
            DiskOperation::Write { position, data, .. } => {
                position << 32 ^ u64::from(crc32c::crc32c(data))
            }
            DiskOperation::Read { position, size, .. } => position << 32 ^ *size as u64,
            DiskOperation::Sync { descriptor, all } => descriptor << 1 | u64::from(*all),
            DiskOperation::SyncUnits { units, .. } => units.start,
            DiskOperation::SetSize { size, .. } | DiskOperation::Extend { size, .. } => *size,
        }
    }
}

/// The result of an operation.
#[derive(Debug)]
pub(super) enum DiskOutput {
    Done,
    Opened { descriptor: u64, size: u64 },
    Entries(Vec<DirEntry>),
    Data(Bytes),
}

/// Where the result of an operation is awaited.
#[derive(Clone, Default)]
pub(in crate::sim) struct Completion {
    slot: Arc<Mutex<CompletionSlot>>,
}

#[derive(Default)]
struct CompletionSlot {
    result: Option<Result<DiskOutput>>,
    waker: Option<Waker>,
}

impl Completion {
    pub(super) fn complete(&self, result: Result<DiskOutput>) {
        let mut slot = self.slot.lock().unwrap_or_else(PoisonError::into_inner);
        slot.result = Some(result);
        if let Some(waker) = slot.waker.take() {
            waker.wake();
        }
    }

    pub(super) fn poll(&self, cx: &mut Context<'_>) -> Poll<Result<DiskOutput>> {
        let mut slot = self.slot.lock().unwrap_or_else(PoisonError::into_inner);
        match slot.result.take() {
            Some(result) => Poll::Ready(result),
            None => {
                slot.waker = Some(cx.waker().clone());
                Poll::Pending
            }
        }
    }
}

//! Whether and when a run reads its records.

use anyhow::{Result, ensure};

use super::Verify;
use super::ignored::Reader;
use crate::records::payload::STAMPED_SIZE_MIN;

/// When the records of a run are read and verified.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReadBack {
    Never,
    Afterwards(Verify),
    /// By consumer groups of this many members, while they are produced. `None` derives the
    /// number from the machine.
    Concurrently(Option<usize>),
}

impl From<Option<Verify>> for ReadBack {
    fn from(verify: Option<Verify>) -> ReadBack {
        verify.map_or(ReadBack::Never, ReadBack::Afterwards)
    }
}

impl ReadBack {
    pub(crate) fn reader(self) -> Option<Reader> {
        match self {
            ReadBack::Never => None,
            ReadBack::Afterwards(Verify::Queue) => Some(Reader::Queue),
            ReadBack::Afterwards(_) => Some(Reader::Assigned),
            ReadBack::Concurrently(_) => Some(Reader::Group),
        }
    }

    pub(crate) fn is_concurrent(self) -> bool {
        matches!(self, ReadBack::Concurrently(_))
    }

    /// Fails if a value of `record_size` bytes has no room for what the readers need.
    pub(crate) fn check_record_size(self, record_size: usize) -> Result<()> {
        ensure!(
            !self.is_concurrent() || record_size >= STAMPED_SIZE_MIN,
            "--record-size must be at least {STAMPED_SIZE_MIN} to measure end-to-end latency, \
             because each value carries the time at which it was due"
        );
        Ok(())
    }
}

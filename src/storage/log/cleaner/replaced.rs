//! Reads segments that a swap has replaced, until their files are removed. A Fetch response that
//! measured its records before the swap can then still send them.

use std::path::PathBuf;
use std::rc::{Rc, Weak};

use ringlog_base::types::Offset;
use ringlog_runtime::io::{OpenOptions, Permit};

use crate::log::index::entries::SegmentIndex;
use crate::log::log::LogInner;
use crate::log::read::reader::{self, Turn};
use crate::log::recovery::open::SMALL_FILE_SIZE_MAX;
use crate::log::segment::{Segment, extension, segment_path};
use crate::log::segment_state::{Phase, Presence};
use crate::log::{Log, LogError, ReadBatches, ReadRequest};

/// A replaced segment and the new names of its files.
#[derive(Clone)]
pub(super) struct Replaced<S = Weak<Segment>> {
    /// The pending removal of the files keeps it alive.
    segment: S,
    log_path: PathBuf,
    index_path: Option<PathBuf>,
}

impl<S> Replaced<S> {
    pub(super) fn map<T>(self, convert: impl FnOnce(S) -> Option<T>) -> Option<Replaced<T>> {
        Some(Replaced {
            segment: convert(self.segment)?,
            log_path: self.log_path,
            index_path: self.index_path,
        })
    }
}

impl Replaced {
    /// `retired` has the new names of all files that the swap replaced.
    pub(super) fn of(log: &LogInner, segment: &Rc<Segment>, retired: &[PathBuf]) -> Option<Self> {
        let renamed = |extension| {
            let old = segment_path(&log.path, segment.base_offset, extension);
            let is_old = |new: &&PathBuf| new.with_extension("").with_extension("") == old;
            retired.iter().find(is_old).cloned()
        };
        Some(Replaced {
            segment: Rc::downgrade(segment),
            log_path: renamed(extension::LOG)?,
            index_path: renamed(extension::INDEX),
        })
    }

    pub(super) fn is_removed(&self) -> bool {
        self.segment.strong_count() == 0
    }

    pub(super) fn contains(&self, offset: Offset) -> bool {
        let segment = self.segment.upgrade();
        segment.is_some_and(|it| (it.base_offset..it.end_offset.get()).contains(&offset))
    }

    /// Returns a private copy of the segment, with its file open and its index loaded.
    async fn open(&self, log: &LogInner) -> Option<Rc<Segment>> {
        let (old, disk) = (self.segment.upgrade()?, log.directory.disk());
        let file = disk.open(&self.log_path, OpenOptions::default()).await;
        let entries = match &self.index_path {
            Some(path) => disk.read_file(path, SMALL_FILE_SIZE_MAX).await.ok()?,
            None => Vec::new(),
        };
        let segment = Segment::sealed(old.base_offset, old.size.get(), old.end_offset.get(), 0);
        let index = SegmentIndex::decode(old.base_offset, &entries, &[]);
        segment.activate(file.ok()?, index, 0);
        segment.change(|it| (it.phase, it.presence) = (Phase::Sealed, Presence::Dropped));
        segment.manifest.set(old.manifest.get());
        Some(segment)
    }
}

impl Log {
    /// As [`Log::read_cold_in_turn`], and also returns the generation in which
    /// [`Log::read_as_of`] finds the same batches.
    #[doc(hidden)]
    pub async fn measure_cold(
        &self,
        request: ReadRequest,
        mut turn: Turn<'_>,
    ) -> Result<(ReadBatches, u64, Option<Permit>), LogError> {
        let (batches, generation) = reader::measure_cold(&self.inner, request, &mut turn).await?;
        Ok((batches, generation, turn.into_permit()))
    }

    /// Reads the batches that the log had in `generation`. Returns `None` if they are gone.
    ///
    /// **Invariant:** a batch of that generation starts at or contains the offset, and the caller
    /// awaits this to its end.
    #[doc(hidden)]
    pub async fn read_as_of(
        &self,
        generation: u64,
        request: ReadRequest,
    ) -> Result<Option<(ReadBatches, Option<Permit>)>, LogError> {
        let (log, offset) = (&self.inner, request.offset);
        let mut turn: Turn<'_> = self.cold_turn(&request).await;
        if self.is_unchanged_since(generation, offset..offset + 1) {
            let batches = reader::read_cold(log, request, &mut turn).await?;
            if self.is_unchanged_since(generation, offset..batches.next_offset) {
                return Ok(Some((batches, turn.into_permit())));
            }
        }
        log.check_readable()?;
        let Some(replaced) = super::state::replaced_since(log, generation, offset) else {
            return Ok(None);
        };
        let _read = log.directory.cold_reads().begin();
        let Some(segment) = replaced.open(log).await else {
            return Ok(None);
        };
        let batches = reader::read_segment(log, &segment, &request, &mut turn).await?;
        Ok(batches.map(|batches| (batches, turn.into_permit())))
    }
}

//! Reads segments that compaction has replaced or retention has deleted, until their files are
//! removed. A Fetch response that has begun can then still send its deferred records.

use std::cell::{Cell, RefCell};
use std::path::PathBuf;
use std::rc::{Rc, Weak};

use ringlog_base::types::Offset;
use ringlog_runtime::io::OpenOptions;

use crate::log::Log;
use crate::log::detach::SegmentTable;
use crate::log::index::entries::SegmentIndex;
use crate::log::log::LogInner;
use crate::log::recovery::open::SMALL_FILE_SIZE_MAX;
use crate::log::segment::{ReadLease, Segment, extension, segment_path};
use crate::log::segment_state::{Phase, Presence};

/// What a log remembers of the files that earlier responses were read from.
#[derive(Default)]
pub(in crate::log) struct Retired<S = Weak<Segment>> {
    /// Oldest first. The pending removal of its files keeps a segment alive.
    segments: RefCell<Vec<(S, RetiredFiles)>>,
    /// After a move between log directories: the source's last generation, and this log's first.
    moved: Cell<Option<(u64, u64)>>,
}

#[derive(Clone)]
struct RetiredFiles {
    /// The last generation in which the log had the segment.
    generation: u64,
    /// What was added to the names of the files.
    suffix: String,
}

impl Retired {
    /// Records segments whose files get `suffix`. The caller holds the log's `names` until then.
    pub(in crate::log) fn add(log: &LogInner, segments: &[Rc<Segment>], suffix: &str) {
        let files = RetiredFiles {
            generation: log.generation.get(),
            suffix: suffix.to_owned(),
        };
        let mut retired = log.retired.segments.borrow_mut();
        retired.retain(|(segment, _)| segment.strong_count() > 0);
        retired.extend(segments.iter().map(|it| (Rc::downgrade(it), files.clone())));
    }

    /// Converts a generation of the log that this one was copied from. Others stay as they are.
    pub(in crate::log) fn own_generation(&self, generation: u64) -> u64 {
        match self.moved.get() {
            Some((source, own)) if source == generation => own,
            _ => generation,
        }
    }

    pub(in crate::log) fn detach(&self, table: &mut SegmentTable) -> Retired<usize> {
        let segments = self.segments.take().into_iter();
        let segments = segments.filter_map(|(it, files)| Some((table.add(&it.upgrade()?), files)));
        Retired {
            segments: RefCell::new(segments.collect()),
            moved: self.moved.clone(),
        }
    }
}

impl Retired<usize> {
    pub(in crate::log) fn attach(self, log: &LogInner, table: &[Rc<Segment>]) {
        let segments = self.segments.into_inner().into_iter();
        let segments = segments.map(|(index, files)| (Rc::downgrade(&table[index]), files));
        log.retired.segments.replace(segments.collect());
        log.retired.moved.set(self.moved.get());
    }
}

impl Log {
    /// Records that this log was just opened from a complete copy of `source`, which has stopped.
    #[doc(hidden)]
    pub fn succeed(&self, source: &Log) {
        let generations = (source.generation(), self.generation());
        self.inner.retired.moved.set(Some(generations));
    }
}

/// Opens a private copy of the retired segment that held `offset` in `generation`, unless its files
/// are gone or the log was truncated. The lease delays their removal.
pub(super) async fn open(
    log: &LogInner,
    generation: u64,
    offset: Offset,
) -> Option<(Rc<Segment>, ReadLease)> {
    // The files have their new names once the lock is free.
    drop(log.names.acquire(1).await);
    let generations = log.generations_with(generation, offset..offset + 1)?;
    let (old, files) = log
        .retired
        .segments
        .borrow()
        .iter()
        .find_map(|(old, files)| {
            let old = old.upgrade()?;
            let has_offset = (old.base_offset..old.end_offset.get()).contains(&offset);
            (has_offset && generations.contains(&files.generation)).then(|| (old, files.clone()))
        })?;
    let lease = old.lease();
    let path = |extension| -> PathBuf {
        segment_path(&log.path, old.base_offset, extension).with_added_extension(&files.suffix)
    };
    let disk = log.directory.disk();
    let file = disk.open(&path(extension::LOG), OpenOptions::default());
    let file = file.await.ok()?;
    // Without an index, a read begins at the start of the segment.
    let entries = disk.read_file(&path(extension::INDEX), SMALL_FILE_SIZE_MAX);
    let index = SegmentIndex::decode(old.base_offset, &entries.await.unwrap_or_default(), &[]);
    let segment = Segment::sealed(old.base_offset, old.size.get(), old.end_offset.get(), 0);
    segment.activate(file, index, 0);
    segment.change(|it| (it.phase, it.presence) = (Phase::Sealed, Presence::Dropped));
    segment.manifest.set(old.manifest.get());
    Some((segment, lease))
}

//! One segment of a log: its file, its indexes and the progress of its writes.

pub(super) mod cached;
pub(super) mod runs;

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use ringlog_io::{File, Notify, WRITE_UNIT};
use ringlog_log_state::SegmentManifest;
use ringlog_protocol::types::{Offset, Timestamp};

use super::LogError;
use super::index::cache::FileFacts;
use super::index::entries::SegmentIndex;
use super::segment_state::{Phase, Preparation, Presence, SegmentState};
use crate::log::abort_index::AbortIndex;
use crate::log::directory_io::DirectoryIo;
use crate::log::extension;
use crate::log::segment_state::Allocation;
use cached::CachedSegment;

const UNIT: u64 = WRITE_UNIT as u64;

/// One segment. All positions are bytes in its `.log` file.
///
/// **Invariant:** `written_position <= submitted_position <= size`.
pub(super) struct Segment {
    pub(super) base_offset: Offset,
    /// Open for writing while active; sealed segments are opened by readers.
    pub(super) file: RefCell<Option<File>>,
    /// Open for zero-copy reads. Stays open after the segment is dropped, until its removal, so
    /// that responses in flight can finish.
    pub(super) cached: RefCell<Option<Rc<CachedSegment>>>,
    /// Bytes appended, written or not.
    pub(super) size: Cell<u64>,
    pub(super) submitted_position: Cell<u64>,
    /// End of the gap-free prefix of completed writes.
    pub(super) written_position: Cell<u64>,
    /// Offset after the last record.
    pub(super) end_offset: Cell<Offset>,
    /// The newest entries, until the segment is sealed.
    pub(super) index: RefCell<Option<Rc<RefCell<SegmentIndex>>>>,
    pub(super) index_facts: Cell<FileFacts>,
    pub(super) aborted: RefCell<AbortIndex>,
    /// When the segment was created, for rolling by time without timestamps.
    pub(super) created_at: Cell<Timestamp>,
    /// When it was last appended to, for retention by time without timestamps. A segment found on
    /// disk counts from when it was found.
    pub(super) modified_at: Cell<Timestamp>,
    /// The largest timestamp, and the last offset of its batch. Set only after the last append.
    pub(super) max_timestamp: Cell<Option<(Timestamp, Offset)>>,
    /// Whether the batches confirm that timestamp, and not only the time index.
    pub(super) is_max_timestamp_sure: Cell<bool>,
    pub(super) state: Cell<SegmentState>,
    /// Present if the cleaner wrote the segment.
    pub(super) manifest: Cell<Option<SegmentManifest>>,
    /// The number of reads of its file that are in progress.
    pub(super) reader_count: Cell<usize>,
    /// Notified when the last of them ends.
    pub(super) reads_ended: Notify,
    /// Its part of the directory's budget for blocks that are allocated ahead.
    pub(super) ahead_size: Cell<u64>,
    pub(super) allocation: Cell<Allocation>,
    /// Notified when the phase changes or a preparation ends.
    pub(super) changed: Notify,
}

impl Segment {
    /// An empty segment that has no file yet.
    pub(super) fn new(base_offset: Offset, created_at: Timestamp) -> Rc<Segment> {
        let segment = Segment::sealed(base_offset, 0, base_offset, created_at);
        segment.state.set(SegmentState::new(Phase::Creating));
        segment.created_at.set(created_at);
        segment
            .index
            .replace(Some(Rc::new(RefCell::new(SegmentIndex::new(base_offset)))));
        segment
    }

    /// Creates a sealed segment from a file that was found on disk.
    pub(super) fn sealed(
        base_offset: Offset,
        size: u64,
        end_offset: Offset,
        now: Timestamp,
    ) -> Rc<Segment> {
        Rc::new(Segment {
            base_offset,
            file: RefCell::new(None),
            cached: RefCell::new(None),
            size: Cell::new(size),
            submitted_position: Cell::new(size),
            written_position: Cell::new(size),
            end_offset: Cell::new(end_offset),
            index: RefCell::new(None),
            index_facts: Cell::default(),
            aborted: RefCell::new(AbortIndex::in_memory(base_offset, Vec::new(), false)),
            created_at: Cell::new(0),
            modified_at: Cell::new(now),
            max_timestamp: Cell::new(None),
            is_max_timestamp_sure: Cell::new(false),
            state: Cell::new(SegmentState::new(Phase::Sealed)),
            manifest: Cell::new(None),
            reader_count: Cell::new(0),
            reads_ended: Notify::new(),
            ahead_size: Cell::new(0),
            allocation: Cell::default(),
            changed: Notify::new(),
        })
    }

    /// Makes a segment that was found on disk the active one.
    pub(super) fn activate(&self, file: File, index: SegmentIndex, now: Timestamp) {
        self.reopen(index, now);
        self.file.replace(Some(file));
    }

    /// As [`Segment::activate`], before the file is ready.
    pub(super) fn reopen(&self, index: SegmentIndex, now: Timestamp) {
        self.change(SegmentState::reopen);
        self.created_at.set(now);
        self.modified_at.set(now);
        self.index.replace(Some(Rc::new(RefCell::new(index))));
    }

    pub(super) fn change<T>(&self, change: impl FnOnce(&mut SegmentState) -> T) -> T {
        let mut state = self.state.get();
        let result = change(&mut state);
        self.state.set(state);
        result
    }

    pub(super) fn has_durable_name(&self) -> bool {
        self.state.get().phase != Phase::Creating
    }

    pub(super) fn is_sealed(&self) -> bool {
        self.state.get().phase == Phase::Sealed
    }

    pub(super) fn is_present(&self) -> bool {
        self.state.get().presence == Presence::Present
    }

    pub(super) fn is_dropped(&self) -> bool {
        self.state.get().presence == Presence::Dropped
    }

    pub(super) fn is_being_prepared(&self) -> bool {
        self.state.get().preparation != Preparation::None
    }

    /// Begins a preparation, or its next step.
    pub(super) fn prepare(&self, step: Preparation) {
        assert!(!self.is_sealed(), "a sealed file never changes");
        self.change(|it| it.preparation = step);
    }

    pub(super) fn end_preparation(&self) {
        assert!(self.is_being_prepared(), "a preparation ends once");
        self.change(|it| it.preparation = Preparation::None);
        self.changed.notify_all();
    }

    /// Returns the newest index entries of a segment that is not sealed.
    pub(super) fn loaded_index(&self) -> Option<Rc<RefCell<SegmentIndex>>> {
        self.index.borrow().clone()
    }

    /// Returns those of `extensions` for which the segment may have a file.
    pub(super) fn files(&self, extensions: &[&'static str]) -> Vec<&'static str> {
        let may_exist = |extension: &&str| match *extension {
            extension::TXN_INDEX => self.aborted.borrow().may_have_file(),
            extension::MANIFEST => self.manifest.get().is_some(),
            _ => true,
        };
        extensions.iter().copied().filter(may_exist).collect()
    }

    pub(super) fn open_file(&self) -> Option<File> {
        self.file.borrow().clone()
    }

    pub(super) fn cached(&self) -> Option<Rc<CachedSegment>> {
        self.cached.borrow().clone()
    }

    /// Records the largest timestamp after the last append, from an index that covers all batches.
    pub(super) fn remember_max_timestamp(&self, index: &SegmentIndex) {
        let latest = (index.max_timestamp, index.max_timestamp_offset);
        self.max_timestamp.set(Some(latest));
        self.is_max_timestamp_sure.set(true);
    }

    /// Keeps the file from being shrunk while it is read.
    pub(super) fn lease(self: &Rc<Segment>) -> ReadLease {
        self.reader_count.set(self.reader_count.get() + 1);
        ReadLease(Rc::clone(self))
    }

    /// Waits until no [`Preparation`] is running.
    pub(super) async fn prepared(&self, directory: &DirectoryIo) -> Result<(), LogError> {
        loop {
            let changed = self.changed.notified();
            if !self.is_being_prepared() {
                return Ok(());
            }
            directory.check_works()?;
            changed.await;
        }
    }

    /// Marks the segment as dropped. No new read can find it, but those in progress continue.
    pub(super) fn take_out_of_use(&self) {
        self.change(|it| it.presence = Presence::Dropped);
        self.file.replace(None);
        self.index.replace(None);
    }

    /// Waits until the file has no readers. A dropped segment or a closed log gets no new ones.
    pub(super) async fn unread(&self) {
        while self.reader_count.get() > 0 {
            self.reads_ended.notified().await;
        }
    }

    /// Whether all appended bytes have been written.
    pub(super) fn is_all_written(&self) -> bool {
        self.written_position.get() == self.size.get()
    }
}

/// A read of a segment's file that is in progress.
pub(super) struct ReadLease(Rc<Segment>);

impl Drop for ReadLease {
    fn drop(&mut self) {
        self.0.reader_count.update(|it| it - 1);
        if self.0.reader_count.get() == 0 {
            self.0.reads_ended.notify_all();
        }
    }
}

/// The most bytes in one write. Larger writes gain no throughput.
pub(super) const WRITE_SIZE_MAX: u64 = 1 << 20;

/// The start of the unit that contains `position`.
pub(super) fn align_down(position: u64) -> u64 {
    position & !(UNIT - 1)
}

/// The end of the unit that contains the byte before `position`.
pub(super) fn align_up(position: u64) -> u64 {
    position.next_multiple_of(UNIT)
}

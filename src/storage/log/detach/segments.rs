//! The segments of a detached log, including those that wait for their removal.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;

use ringlog_io::{CachedFile, DetachedCachedFile, Notify};
use ringlog_log_state::SegmentManifest;
use ringlog_protocol::types::{Offset, Timestamp};

use crate::log::LogDirectory;
use crate::log::abort_index::{AbortIndex, DetachedAborts};
use crate::log::copied_cells::copied_cells;
use crate::log::segment::Segment;
use crate::log::segment_state::{Allocation, SegmentState};

copied_cells! {
    SegmentCells of Segment {
        size: u64,
        submitted_position: u64,
        written_position: u64,
        end_offset: Offset,
        created_at: Timestamp,
        modified_at: Timestamp,
        max_timestamp: Option<(Timestamp, Offset)>,
        is_max_timestamp_sure: bool,
        state: SegmentState,
        manifest: Option<SegmentManifest>,
        ahead_size: u64,
        allocation: Allocation,
    } and {
        base_offset: 0,
        file: RefCell::default(),
        cached: RefCell::default(),
        index: RefCell::default(),
        index_facts: Cell::default(),
        aborted: RefCell::new(AbortIndex::in_memory(0, Vec::new(), false)),
        reader_count: Cell::new(0),
        reads_ended: Notify::new(),
        changed: Notify::new(),
    }
}

pub(super) struct DetachedSegment {
    base_offset: Offset,
    cells: SegmentCells,
    aborted: DetachedAborts,
    /// The file that responses are still being sent from.
    cached: Option<DetachedCachedFile>,
}

impl DetachedSegment {
    fn take(segment: &Rc<Segment>) -> DetachedSegment {
        assert_eq!(segment.reader_count.get(), 0, "a read holds its log");
        assert!(!segment.is_being_prepared(), "a preparation holds its log");
        DetachedSegment {
            base_offset: segment.base_offset,
            cells: SegmentCells::of(segment),
            aborted: DetachedAborts::take(&mut segment.aborted.borrow_mut()),
            cached: segment.take_if_being_sent().map(CachedFile::detach),
        }
    }

    pub(super) fn attach(self, directory: &LogDirectory) -> Rc<Segment> {
        let segment = Rc::new(Segment {
            base_offset: self.base_offset,
            aborted: RefCell::new(self.aborted.attach()),
            ..self.cells.restore()
        });
        let ahead_size = segment.ahead_size.take();
        directory.ahead_budget().add(
            &segment,
            ahead_size.min(directory.ahead_budget().free_size()),
        );
        if let Some(file) = self.cached {
            let file = file.attach(directory.disk());
            directory
                .cached_files()
                .adopt(&segment, file, directory.reactor().now());
        }
        segment
    }
}

/// Replaces references to segments by indexes.
#[derive(Default)]
pub(super) struct SegmentTable {
    segments: Vec<Rc<Segment>>,
    indexes: BTreeMap<*const Segment, usize>,
}

impl SegmentTable {
    pub(super) fn add(&mut self, segment: &Rc<Segment>) -> usize {
        *self.indexes.entry(Rc::as_ptr(segment)).or_insert_with(|| {
            self.segments.push(Rc::clone(segment));
            self.segments.len() - 1
        })
    }

    pub(super) fn detach(self) -> Vec<DetachedSegment> {
        self.segments.iter().map(DetachedSegment::take).collect()
    }
}

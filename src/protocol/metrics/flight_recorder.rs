//! The latest events of one shard, which explain a slow request afterwards.

use std::cell::{Cell, OnceCell, RefCell};
use std::collections::VecDeque;
use std::ops::Range;
use std::sync::{Arc, RwLock};
use std::time::Duration;

use crate::types::Monotonic;

/// The events that a shard keeps, in 384 KiB. That is five seconds of a cloud volume's operations.
const EVENT_COUNT_MAX: usize = 16 << 10;

/// The events that can wait while other shards read the ring. Further ones are lost.
const PENDING_COUNT_MAX: usize = 256;

/// A shard holds its ring for nanoseconds, unless it is descheduled.
const READ_ATTEMPTS_MAX: usize = 100;

/// A shard that does not look for new work for this long is absent.
pub const ABSENCE_MIN: Duration = Duration::from_millis(4);

/// Shorter tasks, polls and page faults are not recorded.
pub const NOTABLE_TIME_MIN: Duration = Duration::from_millis(1);

macro_rules! named {
    ($(#[$meta:meta])* $type:ident { $($(#[$doc:meta])* $variant:ident = $name:literal,)* }) => {
        $(#[$meta])*
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
        pub enum $type {
            $($(#[$doc])* $variant,)*
        }

        impl $type {
            pub const ALL: &[$type] = &[$($type::$variant,)*];

            /// The name in JSON.
            pub fn name(self) -> &'static str {
                match self {
                    $($type::$variant => $name,)*
                }
            }

            pub fn from_name(name: &str) -> Option<$type> {
                $type::ALL.iter().copied().find(|it| it.name() == name)
            }
        }
    };
}

named! {
    /// The purpose of an operation.
    Work {
        /// The first write of records, to a journal or a segment, and its flush.
        Records = "records",
        /// The write to a segment of what a journal on the same disk already has.
        SecondWrites = "second_writes",
        /// Reads for consumers and followers.
        Fetches = "fetches",
        Checkpoints = "checkpoints",
        Compaction = "compaction",
        Verification = "verification",
        Uploads = "uploads",
        DirectoryMoves = "directory_moves",
        Recovery = "recovery",
        Preallocation = "preallocation",
        Deletion = "deletion",
        SegmentRolls = "segment_rolls",
        JournalReleases = "journal_releases",
        Rounds = "rounds",
        ShardMoves = "shard_moves",
        PageFaults = "page_faults",
        /// The creation of new partitions' directories and files.
        TopicCreation = "topic_creation",
        /// A follower's writes of records that the ISR already has.
        ReplicaCopies = "replica_copies",
        TlsHandshakes = "tls_handshakes",
    }
}

named! {
    EventKind {
        Read = "read",
        Write = "write",
        Flush = "flush",
        /// Background work from its start to its end, including its waits.
        Task = "task",
        /// The shard's thread was occupied by the work.
        Running = "running",
        /// The shard's thread was runnable, but had no CPU.
        OffCpu = "off_cpu",
        /// The shard did not look for new work, for whatever reason.
        Absent = "absent",
    }
}

impl EventKind {
    pub fn is_disk(self) -> bool {
        matches!(self, EventKind::Read | EventKind::Write | EventKind::Flush)
    }
}

/// Something that has ended.
#[derive(Clone, Copy, PartialEq, Debug)]
pub struct Event {
    pub end: Monotonic,
    pub us: u32,
    /// The bytes of a read or write.
    pub size: u32,
    /// Distinguishes the disks of a node.
    pub device: u32,
    pub kind: EventKind,
    pub work: Option<Work>,
}

impl Event {
    #[inline]
    pub fn new(kind: EventKind, work: Option<Work>, span: Range<Monotonic>) -> Event {
        Event {
            end: span.end,
            us: u32::try_from(span.end.since(span.start).as_micros()).unwrap_or(u32::MAX),
            size: 0,
            device: 0,
            kind,
            work,
        }
    }

    pub fn start(&self) -> Monotonic {
        self.end.before(Duration::from_micros(self.us.into()))
    }

    /// Returns the microseconds that it shares with `span`.
    pub fn overlap_us(&self, span: &Range<Monotonic>) -> u64 {
        let overlap = self.end.min(span.end).since(self.start().max(span.start));
        overlap.as_micros() as u64
    }
}

/// One shard's events in the order of their ends. Any shard may read it, and none waits for it.
#[derive(Clone, Default)]
pub struct EventRing(Arc<RwLock<VecDeque<Event>>>);

impl EventRing {
    /// Visits the events that have ended since `start`, or none if the ring stays locked.
    pub fn visit_since(&self, start: Monotonic, visit: impl FnMut(&Event)) {
        if let Some(events) = (0..READ_ATTEMPTS_MAX).find_map(|_| self.0.try_read().ok()) {
            let first = events.partition_point(|it| it.end < start);
            events.range(first..).for_each(visit);
        }
    }
}

/// The writing side of a shard's [`EventRing`]. It records nothing until it has one.
#[derive(Default)]
pub struct FlightRecorder {
    ring: OnceCell<EventRing>,
    pending: RefCell<Vec<Event>>,
    work: Cell<Option<Work>>,
}

impl FlightRecorder {
    pub fn start(&self, ring: EventRing) {
        self.ring.get_or_init(|| ring);
    }

    /// Returns the kind of work that the running code has declared, if any.
    #[inline]
    pub fn current_work(&self) -> Option<Work> {
        self.work.get()
    }

    /// Attributes the disk operations that `call` starts to `work`.
    #[inline]
    pub fn during<T>(&self, work: Work, call: impl FnOnce() -> T) -> T {
        let outer = self.work.replace(Some(work));
        let result = call();
        self.work.set(outer);
        result
    }

    pub fn record(&self, event: Event) {
        let Some(ring) = self.ring.get() else {
            return;
        };
        let mut pending = self.pending.borrow_mut();
        let Ok(mut events) = ring.0.try_write() else {
            if pending.len() < PENDING_COUNT_MAX {
                pending.push(event);
            }
            return;
        };
        while let Some(earlier) = pending.pop() {
            insert(&mut events, earlier);
        }
        insert(&mut events, event);
    }

    /// Records something other than a disk operation, unless it was short.
    #[inline]
    pub fn record_notable(&self, kind: EventKind, work: Work, span: Range<Monotonic>) {
        if span.end.since(span.start) >= NOTABLE_TIME_MIN {
            self.record(Event::new(kind, Some(work), span));
        }
    }
}

#[inline]
fn insert(events: &mut VecDeque<Event>, event: Event) {
    if events.len() == EVENT_COUNT_MAX {
        events.pop_front();
    }
    // An absence is noticed a few events after its end.
    if events.back().is_some_and(|last| last.end > event.end) {
        events.insert(events.partition_point(|it| it.end <= event.end), event);
    } else {
        events.push_back(event);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ends(ring: &EventRing, start: u64) -> Vec<u64> {
        let mut ends = Vec::new();
        ring.visit_since(Monotonic(start), |it| ends.push(it.end.0));
        ends
    }

    fn started() -> (EventRing, impl Fn(u64)) {
        let (ring, recorder) = (EventRing::default(), FlightRecorder::default());
        recorder.start(ring.clone());
        let event = |end| Event::new(EventKind::Absent, None, Monotonic(0)..Monotonic(end));
        (ring, move |end| recorder.record(event(end)))
    }

    #[test]
    fn the_ring_keeps_the_latest_events_in_order_within_its_memory() {
        let ((ring, record), count) = (started(), EVENT_COUNT_MAX as u64);
        (0..3 * count).for_each(|it| record(it ^ 1));
        assert_eq!(ends(&ring, 0), Vec::from_iter(2 * count..3 * count));
        assert_eq!(ends(&ring, 3 * count - 1), [3 * count - 1]);
        let capacity = ring.0.read().unwrap().capacity();
        assert_eq!(capacity * size_of::<Event>(), 384 << 10);
    }

    #[test]
    fn a_reader_neither_blocks_the_shard_nor_costs_it_an_event() {
        let (ring, record) = started();
        record(1);
        ring.visit_since(Monotonic(0), |_| record(2));
        record(3);
        assert_eq!(ends(&ring, 0), [1, 2, 3]);
    }
}

//! Frees the rings' space once the segments have its batches (rule 13).
//!
//! Frames are grouped into *generations* in the order of their positions. To release one, its logs
//! write what they have not written yet, and the header then moves both starts past it.
//!
//! The cached ring only has to survive a kill, so its space is free once the header is written. The
//! direct ring's space, and whoever needs a partition's frames gone, wait for the header's sync.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeSet, VecDeque};
use std::rc::{Rc, Weak};
use std::time::Duration;

use ringlog_io::Notify;
use ringlog_log_state::journal::Ring;
use ringlog_protocol::metrics::Work;
use ringlog_protocol::types::{Monotonic, TopicIdPartition};

use super::backlog::BrokenJournal;
use super::rings::Journal;
use crate::log::LogError;
use crate::log::log::LogInner;
use crate::log::schedule::Ends;

/// A generation ends when it has this fraction of either ring. A choice: smaller generations free
/// space more evenly, but each release writes the header.
const GENERATION_DIVISOR: u64 = 8;

/// A generation is released when the ended ones after it have this fraction of either ring. The
/// rest of the ring takes appends meanwhile. A choice: keeping more gathers larger second writes,
/// but lets more batches overflow.
const KEPT_DIVISOR: u64 = 2;

/// A generation is released at this age, if checkpoints have stored its batches by then.
const AGE_MIN: Duration = Duration::from_secs(10);

/// Otherwise it waits up to this age for the checkpoints of quiet logs.
const AGE_MAX: Duration = Duration::from_secs(70);
const AGE_CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// A generation also ends at this age, so that checkpoints cover all of it before [`AGE_MIN`].
const OPEN_AGE_MAX: Duration = Duration::from_secs(4);

/// How often the memory of the requests that unwritten batches pin, and an unsynced header, are
/// checked.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// The header is synced at this interval, or when that frees this fraction of the direct ring. Both
/// are choices: each sync stalls a drive with slow flushes (row `keyed-8`, kill-safe).
const SYNC_INTERVAL: Duration = Duration::from_secs(1);
const UNSYNCED_DIVISOR: u64 = 32;

/// The generations of a journal, oldest first. The last one may still be open.
#[derive(Default)]
pub(super) struct Generations {
    queue: RefCell<VecDeque<Generation>>,
    /// The number of the oldest.
    first_number: Cell<u64>,
    /// The header has durably released those below this number.
    synced_number: Cell<u64>,
    synced_at: Cell<Monotonic>,
    /// The starts of a header that is not synced yet.
    unsynced_starts: Cell<Option<[u64; 2]>>,
    /// The partitions whose frames a power loss can bring back until then.
    unsynced_partitions: RefCell<BTreeSet<TopicIdPartition>>,
    /// A truncation or a new log waits for those below this number.
    wanted_number: Cell<u64>,
    /// The heads of the rings when the last generation ended.
    last_ends: Cell<[u64; 2]>,
    pub(super) changed: Notify,
}

impl Generations {
    pub(super) fn is_empty(&self) -> bool {
        self.queue.borrow().is_empty()
    }

    /// Continues at these heads, without any generation.
    pub(super) fn restart(&self, heads: [u64; 2]) {
        self.last_ends.set(heads);
    }
}

struct Generation {
    began_at: Monotonic,
    /// The bytes that the broker had received at its first batch that shares a request's memory.
    pins_from: Option<u64>,
    /// The heads of the rings at its end; `None` while it is open.
    ends: Option<[u64; 2]>,
    members: Vec<Member>,
}

/// A log with frames in a generation.
#[derive(Clone)]
struct Member {
    log: Weak<LogInner>,
    partition: TopicIdPartition,
    /// The log's bytes up to the end of its last frame.
    bytes: u64,
    needs_flush: bool,
}

impl Generation {
    fn has_expired(&self, now: Monotonic) -> bool {
        let age = now.since(self.began_at);
        age >= AGE_MAX || (age >= AGE_MIN && self.members.iter().all(Member::is_done))
    }
}

impl Member {
    fn is_done(&self) -> bool {
        let log = self.log.upgrade();
        log.is_none_or(|it| self.is_stored(it.ends()))
    }

    /// Returns whether the segments hold its batches as safely as the journal does.
    fn is_stored(&self, ends: Ends) -> bool {
        self.bytes <= ends.written.bytes && (!self.needs_flush || self.bytes <= ends.synced.bytes)
    }
}

impl Journal {
    /// Notes that the last frames belong to `log`, and end at its byte `bytes`.
    pub(super) fn enlist(&self, log: &Rc<LogInner>, bytes: u64, needs_flush: bool) {
        let generations = &self.generations;
        let mut queue = generations.queue.borrow_mut();
        if queue.back().is_none_or(|last| last.ends.is_some()) {
            if queue.is_empty() {
                generations.changed.notify_all();
            }
            queue.push_back(Generation {
                began_at: log.reactor.now(),
                pins_from: None,
                ends: None,
                members: Vec::new(),
            });
        }
        let number = generations.first_number.get() + queue.len() as u64 - 1;
        let Generation {
            members, began_at, ..
        } = queue.back_mut().expect("one is open");
        if let Some((_, index)) = log.membership.get().filter(|(known, _)| *known == number) {
            members[index].bytes = members[index].bytes.max(bytes);
            members[index].needs_flush |= needs_flush;
        } else {
            log.membership.set(Some((number, members.len())));
            members.push(Member {
                log: Rc::downgrade(log),
                partition: log.key(),
                bytes,
                needs_flush,
            });
        }
        let size_max = self.ring_size() / GENERATION_DIVISOR;
        let mut rings = self.spaces.iter().zip(generations.last_ends.get());
        let is_full = rings.any(|(space, from)| space.head.get() - from >= size_max);
        if is_full || log.reactor.recent().since(*began_at) >= OPEN_AGE_MAX {
            drop(queue);
            self.end_generation();
        }
    }

    /// Notes that the last frame's batch keeps its request in memory until its segment has it.
    pub(super) fn pin_request(&self) {
        let mut queue = self.generations.queue.borrow_mut();
        let last = queue.back_mut().expect("the frame is enlisted");
        if last.pins_from.is_none() {
            last.pins_from = Some(self.tail_budget.received_size());
            self.generations.changed.notify_all();
        }
    }

    fn end_generation(&self) {
        let mut queue = self.generations.queue.borrow_mut();
        if let Some(open) = queue.back_mut().filter(|last| last.ends.is_none()) {
            let heads = self.heads();
            open.ends = Some(heads);
            self.generations.last_ends.set(heads);
            self.generations.changed.notify_all();
        }
    }

    /// Starts to release the frames of `partition`. Returns the first generation after them, or
    /// `None` if there are none.
    pub(super) fn start_release(&self, partition: TopicIdPartition) -> Option<u64> {
        let generations = &self.generations;
        let has_frames = |it: &Generation| it.members.iter().any(|it| it.partition == partition);
        let count = match generations.queue.borrow().iter().rposition(has_frames) {
            Some(index) => index + 1,
            None if (generations.unsynced_partitions.borrow()).contains(&partition) => 0,
            None => return None,
        };
        let wanted = generations.first_number.get() + count as u64;
        generations.wanted_number.update(|known| known.max(wanted));
        generations.changed.notify_all();
        Some(wanted)
    }

    /// Waits until no recovery can find a frame that `partition` has now.
    pub(super) async fn release(&self, partition: TopicIdPartition) -> Result<(), LogError> {
        let generations = &self.generations;
        let Some(wanted) = self.start_release(partition) else {
            return Ok(());
        };
        loop {
            let changed = generations.changed.notified();
            if generations.synced_number.get() >= wanted {
                return Ok(());
            }
            self.directory.check_runs()?;
            changed.await;
        }
    }

    /// Returns how many generations to release now, after ending them.
    fn due_count(&self, now: Monotonic) -> usize {
        let generations = &self.generations;
        let queue = generations.queue.borrow();
        let wanted_count = if self.growing_to.get().is_some() {
            queue.len()
        } else {
            let wanted_number = generations.wanted_number.get();
            wanted_number.saturating_sub(generations.first_number.get()) as usize
        };
        let ended_count = queue.iter().filter(|it| it.ends.is_some()).count();
        let is_displaced = |ends: [u64; 2]| {
            let mut rings = generations.last_ends.get().into_iter().zip(ends);
            rings.any(|(last, end)| last - end >= self.ring_size() / KEPT_DIVISOR)
        };
        let is_due = |it: &&Generation| it.ends.is_some_and(is_displaced) || it.has_expired(now);
        let rings_size = self.ring_size() * self.directory.reactor().shard_count() as u64;
        let kept_from = self.tail_budget.oldest_kept(rings_size);
        let pins_too_much = |it: &Generation| it.pins_from.is_some_and(|from| from < kept_from);
        let old_count = queue.iter().take_while(is_due).count();
        let last_pinning = queue.iter().rposition(pins_too_much);
        let pinning_count = last_pinning.map_or(0, |index| index + 1);
        let count = old_count.max(pinning_count).max(wanted_count);
        drop(queue);
        if count > ended_count {
            self.end_generation();
        }
        count
    }

    async fn release_oldest(&self, count: usize) -> Result<(), LogError> {
        let generations = &self.generations;
        let members: Vec<_> = (generations.queue.borrow().range(..count))
            .flat_map(|it| it.members.iter().cloned())
            .collect();
        self.grow_to_hold(self.scheduling.scheduler().wanted_ring_size());
        if !self.journals.breaks(BrokenJournal::ReleasesUnwritten) {
            store(&members).await?;
        }
        self.directory.check_runs()?;
        let starts = generations.queue.borrow()[count - 1].ends;
        let starts = starts.expect("a generation ends before it is released");
        self.write_header(self.ring_size(), starts).await?;
        self.free(Ring::Cached, starts);
        generations.unsynced_starts.set(Some(starts));
        let partitions = members.iter().map(|it| it.partition);
        (generations.unsynced_partitions.borrow_mut()).extend(partitions);
        generations.queue.borrow_mut().drain(..count);
        generations.first_number.update(|it| it + count as u64);
        Ok(())
    }

    fn free(&self, ring: Ring, starts: [u64; 2]) {
        self.spaces[ring as usize].release_to(starts[ring as usize]);
        self.scheduling.ring_space_added();
    }

    /// Returns the starts of the written header, if it must be synced now.
    fn due_starts(&self, now: Monotonic) -> Option<[u64; 2]> {
        let generations = &self.generations;
        let starts = generations.unsynced_starts.get()?;
        let direct = Ring::Direct as usize;
        let freed_size = starts[direct] - self.spaces[direct].start.get();
        let is_due = generations.wanted_number.get() > generations.synced_number.get()
            || self.growing_to.get().is_some()
            || freed_size >= self.ring_size() / UNSYNCED_DIVISOR
            || now >= generations.synced_at.get() + SYNC_INTERVAL;
        is_due.then_some(starts)
    }

    /// Makes all releases durable.
    async fn sync_releases(&self, starts: [u64; 2]) -> Result<(), LogError> {
        let generations = &self.generations;
        self.sync_header(starts).await?;
        self.free(Ring::Direct, starts);
        generations.unsynced_starts.set(None);
        generations.unsynced_partitions.take();
        (generations.synced_number).set(generations.first_number.get());
        generations.synced_at.set(self.directory.reactor().now());
        generations.changed.notify_all();
        Ok(())
    }
}

/// Waits until the segments hold the members' batches as safely as the journal does. Their syncs
/// start together, so that they share their flushes.
async fn store(members: &[Member]) -> Result<(), LogError> {
    // A log is dropped only after it was flushed, or its directory has failed.
    let open = || {
        members
            .iter()
            .filter_map(|it| Some((it.log.upgrade()?, it)))
    };
    open().for_each(|(log, member)| log.schedule(|it| it.demand_write(member.bytes)));
    for (log, member) in open() {
        log.write_to(member.bytes).await?;
    }
    for (log, member) in open().filter(|it| it.1.needs_flush) {
        log.schedule(|it| it.demand_sync(member.bytes));
    }
    for (log, member) in open() {
        log.wait_until(|ends| member.is_stored(ends)).await?;
    }
    Ok(())
}

/// Releases generations until the directory stops or fails.
pub(super) async fn run(journal: Rc<Journal>) {
    let directory = &journal.directory;
    let reactor = directory.reactor();
    let generations = &journal.generations;
    while !directory.is_stopped() {
        let now = reactor.now();
        if let Some(starts) = journal.due_starts(now) {
            let syncing = journal.sync_releases(starts);
            if let Err(error) = directory.working(Work::JournalReleases, syncing).await {
                directory.fail(&error);
            }
            continue;
        }
        let count = journal.due_count(now);
        let growing_to = journal.growing_to.get();
        if count > 0 || growing_to.is_some() {
            let freed = match growing_to.filter(|_| count == 0) {
                Some(size) => journal.grow(size).await,
                None => {
                    let releasing = journal.release_oldest(count);
                    directory.working(Work::JournalReleases, releasing).await
                }
            };
            if let Err(error) = freed {
                directory.fail(&error);
            }
            continue;
        }
        let changed = generations.changed.notified();
        let has_pins = (generations.queue.borrow().iter()).any(|it| it.pins_from.is_some());
        if has_pins || generations.unsynced_starts.get().is_some() {
            reactor.timeout(CHECK_INTERVAL, changed).await;
        } else if generations.is_empty() {
            changed.await;
        } else {
            reactor.timeout(AGE_CHECK_INTERVAL, changed).await;
        }
    }
}

//! Frees the rings' space once the segments have its batches (rule 13).
//!
//! Frames are grouped into *generations* in the order of their positions. To release one, its logs
//! write what they have not written yet, and the header then durably moves both starts past it.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::{Rc, Weak};
use std::time::Duration;

use ringlog_base::metrics::Work;
use ringlog_base::types::{Monotonic, TopicIdPartition};
use ringlog_runtime::io::Notify;

use super::backlog::BrokenJournal;
use super::placement::Stage;
use super::rings::Journal;
use crate::log::log::{Core, LogInner};
use crate::log::{LogDirectory, LogError, TailBudget};

/// A generation ends when it has this fraction of either ring.
const GENERATION_DIVISOR: u64 = 8;

/// A generation is released when the ended ones after it have this fraction of either ring. The
/// rest of the ring takes appends meanwhile.
pub(super) const KEPT_DIVISOR: u64 = 2;

/// A generation is released at this age, if checkpoints have stored its batches by then.
const AGE_MIN: Duration = Duration::from_secs(10);

/// Otherwise it waits up to this age for the checkpoints of quiet logs.
const AGE_MAX: Duration = Duration::from_secs(70);
const AGE_CHECK_INTERVAL: Duration = Duration::from_secs(4);

/// A generation also ends at this age, so that checkpoints cover all of it before [`AGE_MIN`].
const OPEN_AGE_MAX: Duration = Duration::from_secs(4);

/// How often the memory of the requests that unwritten batches pin is checked.
const PIN_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// Logs that write for a release at the same time, on a local disk. Commits wait behind them in the
/// device's queue.
const WRITING_LOGS_MAX: usize = 16;

/// A release that is in no hurry spreads its syncs over this time, or over the appends of half a
/// generation. Together they would hold up the commits for tens of milliseconds.
const SPREAD_TIME_MAX: Duration = Duration::from_millis(250);

/// Rings that reach a release sooner than this fill too fast for that.
const SPREAD_AGE_MIN: Duration = Duration::from_millis(500);

/// The generations of a journal, oldest first. The last one may still be open.
#[derive(Default)]
pub(super) struct Generations {
    queue: RefCell<VecDeque<Generation>>,
    /// The number of the oldest.
    first_number: Cell<u64>,
    /// A truncation or a new log waits for those below this number.
    wanted_number: Cell<u64>,
    /// The heads of the rings when the last generation ended.
    last_ends: Cell<[u64; 2]>,
    /// The logs that have waited for the next release. Some may have found a place since.
    waiting: RefCell<Vec<Weak<LogInner>>>,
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

    fn end_waits(&self) {
        for log in self.waiting.take().iter().filter_map(Weak::upgrade) {
            let ended = log.core.borrow_mut().placement.end_wait(Stage::AwaitsRoom);
            if ended.is_some() {
                log.directory.mark_dirty(&log);
            }
        }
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
        log.is_none_or(|it| self.is_stored(&it.core.borrow()))
    }

    /// Returns whether the segments hold its batches as safely as the journal does.
    fn is_stored(&self, core: &Core) -> bool {
        self.bytes
            <= if self.needs_flush {
                core.durable_bytes
            } else {
                core.written_bytes
            }
    }
}

impl Journal {
    /// Makes the next release come soon, and end the log's [`Stage::AwaitsRoom`].
    pub(in crate::log) fn await_room(&self, log: &Rc<LogInner>) {
        self.generations
            .waiting
            .borrow_mut()
            .push(Rc::downgrade(log));
        self.generations.changed.notify_all();
    }

    /// Notes that the last frames belong to `log`, and end at its byte `bytes`.
    pub(super) fn enlist(
        &self,
        log: &Rc<LogInner>,
        membership: &mut Option<(u64, usize)>,
        bytes: u64,
        needs_flush: bool,
    ) {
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
        if let Some((_, index)) = membership.filter(|(known, _)| *known == number) {
            members[index].bytes = bytes;
            members[index].needs_flush |= needs_flush;
        } else {
            *membership = Some((number, members.len()));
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
        if is_full {
            self.gathering.share_among(members.len());
        }
        if is_full || log.reactor.recent().since(*began_at) >= OPEN_AGE_MAX {
            drop(queue);
            self.end_generation();
        }
    }

    /// Notes that the last frame's batch keeps its request in memory until its segment has it.
    pub(super) fn pin_request(&self, budget: &TailBudget) {
        let mut queue = self.generations.queue.borrow_mut();
        let last = queue.back_mut().expect("the frame is enlisted");
        if last.pins_from.is_none() {
            last.pins_from = Some(budget.received_size());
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
        let index = generations.queue.borrow().iter().rposition(has_frames)?;
        let wanted = generations.first_number.get() + index as u64 + 1;
        generations.wanted_number.update(|known| known.max(wanted));
        generations.changed.notify_all();
        Some(wanted)
    }

    /// Waits until no recovery can find a frame that `partition` has now.
    pub(super) async fn release(
        &self,
        directory: &LogDirectory,
        partition: TopicIdPartition,
    ) -> Result<(), LogError> {
        let generations = &self.generations;
        let Some(wanted) = self.start_release(partition) else {
            return Ok(());
        };
        loop {
            let changed = generations.changed.notified();
            if generations.first_number.get() >= wanted {
                return Ok(());
            }
            directory.check_runs()?;
            changed.await;
        }
    }

    /// Returns how many generations to release now, after ending them.
    fn due_count(&self, directory: &LogDirectory, now: Monotonic) -> usize {
        let generations = &self.generations;
        let queue = generations.queue.borrow();
        let wanted = generations.wanted_number.get();
        let wanted = wanted.saturating_sub(generations.first_number.get()) as usize;
        let wanted = if self.growth.is_resizing() {
            queue.len()
        } else {
            wanted.max(usize::from(!generations.waiting.borrow().is_empty()).min(queue.len()))
        };
        let ended_count = queue.iter().filter(|it| it.ends.is_some()).count();
        let is_displaced = |ends: [u64; 2]| {
            let mut rings = generations.last_ends.get().into_iter().zip(ends);
            rings.any(|(last, end)| last - end >= self.ring_size() / KEPT_DIVISOR)
        };
        let is_due = |it: &&Generation| it.ends.is_some_and(is_displaced) || it.has_expired(now);
        let rings_size = self.ring_size() * directory.reactor().shard_count() as u64;
        let kept_from = directory.tail_budget().oldest_kept(rings_size);
        let pins_too_much = |it: &Generation| it.pins_from.is_some_and(|from| from < kept_from);
        let count = (queue.iter().take_while(is_due).count())
            .max(
                queue
                    .iter()
                    .rposition(pins_too_much)
                    .map_or(0, |index| index + 1),
            )
            .max(wanted);
        drop(queue);
        if count > ended_count {
            self.end_generation();
        }
        count
    }

    async fn release_oldest(&self, directory: &LogDirectory, count: usize) -> Result<(), LogError> {
        let generations = &self.generations;
        let members: Vec<_> = (generations.queue.borrow().range(..count))
            .flat_map(|it| it.members.iter().cloned())
            .collect();
        let (write_count, size) = unsubmitted(&members);
        self.weigh_release(directory, write_count, size);
        if !directory.breaks_journal(BrokenJournal::ReleasesUnwritten) {
            self.store_members(directory, &members).await?;
        }
        directory.check_runs()?;
        let starts = generations.queue.borrow()[count - 1].ends;
        let starts = starts.expect("a generation ends before it is released");
        self.write_header(directory, self.ring_size(), starts)
            .await?;
        for (space, start) in self.spaces.iter().zip(starts) {
            assert!((space.start.get()..=space.head.get()).contains(&start));
            space.start.set(start);
        }
        generations.queue.borrow_mut().drain(..count);
        generations.first_number.update(|it| it + count as u64);
        generations.changed.notify_all();
        Ok(())
    }

    /// Waits until the segments hold the members' batches as safely as the journal does.
    async fn store_members(
        &self,
        directory: &LogDirectory,
        members: &[Member],
    ) -> Result<(), LogError> {
        let start = (directory.reactor().now(), self.heads());
        let age = start.0.since(self.generations.queue.borrow()[0].began_at);
        let is_spread = age >= SPREAD_AGE_MIN && directory.router().plan().rounds.is_none();
        let running_max = WRITING_LOGS_MAX * directory.disk().distance();
        let mut unstarted = members.iter().enumerate();
        for (index, member) in members.iter().enumerate() {
            let start_count = if index == 0 { running_max } else { 1 };
            for (position, next) in unstarted.by_ref().take(start_count) {
                if is_spread && next.needs_flush && !next.is_done() {
                    let share = position as f64 / members.len() as f64;
                    self.await_turn(directory, start, share).await;
                }
                match next.log.upgrade() {
                    Some(log) if next.needs_flush => log.demand_flush(next.bytes),
                    Some(log) => log.demand_write(next.bytes),
                    None => {}
                }
            }
            // A log is dropped only after it was flushed, or its directory has failed.
            let Some(log) = member.log.upgrade() else {
                continue;
            };
            log.wait_until(|core| member.is_stored(core)).await?;
        }
        Ok(())
    }

    /// Waits until `share` of a spread release has passed, or anything waits for its end.
    async fn await_turn(
        &self,
        directory: &LogDirectory,
        (began_at, heads): (Monotonic, [u64; 2]),
        share: f64,
    ) {
        let (reactor, generations) = (directory.reactor(), &self.generations);
        let due_at = began_at + SPREAD_TIME_MAX.mul_f64(share);
        let due_size = share * (self.ring_size() / GENERATION_DIVISOR / 2) as f64;
        loop {
            let mut rings = self.heads().into_iter().zip(heads);
            let is_due = reactor.now() >= due_at
                || rings.any(|(head, before)| (head - before) as f64 >= due_size)
                || generations.wanted_number.get() > generations.first_number.get()
                || !generations.waiting.borrow().is_empty()
                || self.growth.is_resizing();
            if is_due || directory.is_stopped() {
                return;
            }
            let changed = generations.changed.notified();
            reactor.timeout(due_at.since(reactor.now()), changed).await;
        }
    }
}

/// Returns how many members need a segment write, and the bytes of those writes.
fn unsubmitted(members: &[Member]) -> (u64, u64) {
    let sizes = members.iter().filter_map(|member| {
        let log = member.log.upgrade()?;
        let core = log.core.borrow();
        (core.submitted_bytes < member.bytes).then(|| core.unsubmitted_bytes())
    });
    sizes.fold((0, 0), |(count, sum), size| (count + 1, sum + size))
}

/// Releases generations until the directory stops or fails.
pub(super) async fn run(journal: Rc<Journal>, directory: LogDirectory) {
    let (reactor, generations) = (directory.reactor(), &journal.generations);
    while !directory.is_stopped() {
        let now = reactor.now();
        let count = journal.due_count(&directory, now);
        if count > 0 || journal.growth.is_resizing() {
            let freed = match count {
                0 => journal.grow(&directory).await,
                _ => {
                    let releasing = journal.release_oldest(&directory, count);
                    directory.working(Work::JournalReleases, releasing).await
                }
            };
            if let Err(error) = freed {
                directory.fail(&error);
            }
            generations.end_waits();
            continue;
        }
        let changed = generations.changed.notified();
        let oldest = generations.queue.borrow().front().map(|it| it.began_at);
        let has_pins = generations
            .queue
            .borrow()
            .iter()
            .any(|it| it.pins_from.is_some());
        let wait = match oldest.map(|began_at| (began_at + AGE_MIN).since(now)) {
            Some(_) if has_pins => PIN_CHECK_INTERVAL,
            Some(Duration::ZERO) => AGE_CHECK_INTERVAL,
            Some(wait) => wait,
            None => {
                changed.await;
                continue;
            }
        };
        reactor.timeout(wait, changed).await;
    }
}

//! Samples one shard's activity, and keeps and diagnoses its slowest requests.

use std::cell::{Cell, LazyCell, RefCell};
use std::net::SocketAddr;
use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use super::cause::{Cause, Diagnosis, Evidence, WAIT_MIN_US, diagnose, held_up};
use super::filter::WindowFilter;
use super::followers::{Delays, KeptDelay};
use super::slowest::{Kept, Minutes};
use super::timeline::{Sample, Timelines};
use super::window::{WINDOW_GRACE, WindowId, WindowPart};
use crate::io::{Reactor, ThreadClock};
use crate::metadata::OwnerTable;
use crate::metrics::{RequestStage, ShardMetrics, StageClock};
use crate::protocol::Api;
use crate::types::{Monotonic, ShardId};

/// The least time between two samples of a shard, during a profile and after a stage this long.
const FINE_INTERVAL: Duration = Duration::from_millis(2);

/// The same at other times. A sample makes two system calls, which under a light load would
/// otherwise accompany every request.
const COARSE_INTERVAL: Duration = Duration::from_millis(10);

/// A timer that is less late is normal.
const STALL_MIN: Duration = Duration::from_millis(10);

/// The bytes of a client ID that are kept.
const CLIENT_ID_SIZE_MAX: usize = 256;

/// Produce, Fetch and all other requests are ranked apart, so that no kind displaces another.
const KIND_COUNT: usize = 3;

/// Produce and Fetch have the API keys 0 and 1.
fn kind(clock: &StageClock) -> usize {
    usize::from(clock.api_key().cast_unsigned()).min(KIND_COUNT - 1)
}

pub(super) fn kept_client_id(id: &str) -> &str {
    &id[..id.floor_char_boundary(CLIENT_ID_SIZE_MAX)]
}

/// What the recorder knows about one connection.
pub(crate) struct Client {
    peer: SocketAddr,
    /// Of the latest request.
    id: RefCell<Arc<str>>,
    /// When the previous response was sent.
    responded_at: Cell<Monotonic>,
    /// The diagnosis of the last request that was kept, and when that request ended.
    last_kept: Cell<Option<(Monotonic, Diagnosis)>>,
    /// The time that the latest send spent reading records from disk.
    pub(crate) deferred_read: Cell<Duration>,
}

impl Client {
    pub(crate) fn new(peer: SocketAddr) -> Client {
        Client {
            peer,
            id: RefCell::default(),
            responded_at: Cell::default(),
            last_kept: Cell::default(),
            deferred_read: Cell::default(),
        }
    }

    pub(crate) fn id(&self) -> Arc<str> {
        Arc::clone(&self.id.borrow())
    }

    /// Copies the ID only if it has changed.
    pub(crate) fn set_id(&self, id: &str) {
        let id = kept_client_id(id);
        if **self.id.borrow() != *id {
            self.id.replace(id.into());
        }
    }
}

struct Window {
    id: WindowId,
    until: Monotonic,
    filter: Arc<WindowFilter>,
    part: WindowPart,
}

/// A request with a smaller delay that ends before `until` needs no work.
#[derive(Clone, Copy)]
struct Threshold {
    us: u64,
    until: Monotonic,
}

/// Lives on one shard.
pub(crate) struct Recorder {
    reactor: Reactor,
    metrics: ShardMetrics,
    thread: ThreadClock,
    timelines: Timelines,
    owners: Rc<RefCell<OwnerTable>>,
    next_sample_at: Cell<Monotonic>,
    next_fine_sample_at: Cell<Monotonic>,
    thresholds: [Cell<Threshold>; KIND_COUNT],
    minutes: RefCell<[Minutes; KIND_COUNT]>,
    is_enabled: bool,
    /// Whether the shard has ever stored records as a follower.
    is_follower: Cell<bool>,
    delays: RefCell<Delays>,
    windows: RefCell<Vec<Window>>,
}

impl Recorder {
    /// A disabled recorder must not be given windows.
    pub(crate) fn new(
        reactor: &Reactor,
        metrics: ShardMetrics,
        timelines: Timelines,
        owners: Rc<RefCell<OwnerTable>>,
        is_enabled: bool,
    ) -> Recorder {
        let start = match is_enabled {
            true => Monotonic(0),
            false => Monotonic::MAX,
        };
        Recorder {
            reactor: reactor.clone(),
            metrics,
            thread: ThreadClock::new(reactor),
            timelines,
            owners,
            next_sample_at: Cell::new(start),
            next_fine_sample_at: Cell::new(start),
            thresholds: [Threshold {
                us: u64::MAX,
                until: start,
            }; KIND_COUNT]
                .map(Cell::new),
            is_enabled,
            is_follower: Cell::new(false),
            delays: RefCell::default(),
            minutes: RefCell::default(),
            windows: RefCell::default(),
        }
    }

    pub(crate) fn thread_id(&self) -> Option<i32> {
        self.thread.thread_id()
    }

    /// Takes a sample if one is due. Call it wherever a request begins or ends a stage.
    #[inline]
    pub(crate) fn tick(&self, now: Monotonic) {
        if now >= self.next_sample_at.get() {
            self.push_sample(now);
        }
    }

    /// Like [`Recorder::tick`], but a long stage gets a sample sooner.
    #[inline]
    pub(crate) fn stage_ended(&self, stage: Range<Monotonic>) {
        if stage.end >= stage.start + FINE_INTERVAL {
            self.next_sample_at.set(self.next_fine_sample_at.get());
        }
        self.tick(stage.end);
    }

    #[cold]
    fn push_sample(&self, now: Monotonic) {
        if self
            .timelines
            .try_push(self.reactor.shard(), self.sample(now))
        {
            let is_profiled = self.windows.borrow().iter().any(|it| now < it.until);
            let interval = if is_profiled {
                FINE_INTERVAL
            } else {
                COARSE_INTERVAL
            };
            self.next_sample_at.set(now + interval);
            self.next_fine_sample_at.set(now + FINE_INTERVAL);
        }
    }

    fn sample(&self, at: Monotonic) -> Sample {
        Sample {
            at,
            thread: self.thread.read(),
            totals: self.metrics.totals(),
        }
    }

    /// Considers a request whose last stage has ended.
    #[inline]
    pub(crate) fn request_finished(&self, clock: &StageClock, client: &Client) {
        let now = clock.last_lap_at();
        let threshold = self.thresholds[kind(clock)].get();
        if clock.delay_us() >= threshold.us || now >= threshold.until {
            self.record(clock, client, now);
        }
        client.responded_at.set(now);
    }

    fn record(&self, clock: &StageClock, client: &Client, now: Monotonic) {
        // These wait for the other members of a group.
        if [Api::JoinGroup.code(), Api::SyncGroup.code()].contains(&clock.api_key()) {
            return;
        }
        let kept = LazyCell::new(|| Arc::new(self.examine(clock, client, now)));
        let (mut minutes, mut windows) = (self.minutes.borrow_mut(), self.windows.borrow_mut());
        let (minute, mut until) = minutes[kind(clock)].current(now);
        minute.offer(clock.delay_us(), || Arc::clone(&kept));
        windows.retain(|it| now < it.until + WINDOW_GRACE);
        for window in windows.iter_mut().filter(|it| now < it.until) {
            if window.filter.matches(clock, &client.id.borrow()) {
                window.part.record(clock, || Arc::clone(&kept));
            }
            // A window counts every request.
            until = now;
        }
        let us = minute.threshold_us();
        self.thresholds[kind(clock)].set(Threshold { us, until });
    }

    fn examine(&self, clock: &StageClock, client: &Client, now: Monotonic) -> Kept {
        let shard = self.reactor.shard();
        let owner = self.owner_of(clock).unwrap_or(shard);
        let span = clock.delay_span();
        let own = self.timelines.during(shard, &span, Some(&self.sample(now)));
        let other = (owner != shard).then(|| self.timelines.during(owner, &span, None));
        let other = other.flatten();
        let responded_at = client.responded_at.get();
        let previous = client.last_kept.get().filter(|it| it.0 == responded_at);
        let diagnosis = diagnose(&Evidence {
            clock,
            own: own.as_ref(),
            owner: other.as_ref(),
            has_other_owner: owner != shard,
            behind_us: responded_at.since(span.start).as_micros() as u64,
            previous: previous
                .map(|it| it.1)
                .filter(|it| it.cause != Cause::NotSlow),
            deferred_read_us: client.deferred_read.get().as_micros() as u64,
        });
        client.last_kept.set(Some((now, diagnosis)));
        Kept {
            delay_us: clock.delay_us(),
            finished_at: self.reactor.wall_clock(),
            peer: client.peer,
            client_id: Arc::clone(&client.id.borrow()),
            shard,
            owner,
            clock: *clock,
            diagnosis,
            activity: own.map(|it| it.activity),
            owner_activity: other.map(|it| it.activity),
        }
    }

    /// Returns the owner that responded last to a Produce, or that of a Fetch's first partition.
    fn owner_of(&self, clock: &StageClock) -> Option<ShardId> {
        clock.owner().or_else(|| {
            let (first, _) = clock.subject()?;
            Some(self.owners.borrow().owner(first))
        })
    }

    /// Considers the time that a follower took to store records, most of it in `stage`.
    pub(crate) fn follower_stored(
        &self,
        span: Range<Monotonic>,
        stage: RequestStage,
        log_dir: Option<u16>,
    ) {
        self.is_follower.set(self.is_enabled);
        self.follower_delayed(&span, stage, log_dir);
    }

    /// Considers a timer that has just fired late. A stalled follower does not fetch.
    pub(crate) fn stalled(&self, time: Duration, now: Monotonic) {
        if time < STALL_MIN {
            return;
        }
        let start = Monotonic(now.0.saturating_sub(time.as_nanos() as u64));
        self.follower_delayed(&(start..now), RequestStage::Enqueue, None);
    }

    fn follower_delayed(&self, span: &Range<Monotonic>, stage: RequestStage, log_dir: Option<u16>) {
        let (at, delay_us) = (span.end, span.end.since(span.start).as_micros() as u64);
        if delay_us < WAIT_MIN_US || !self.is_follower.get() {
            return;
        }
        self.delays.borrow_mut().offer(at, delay_us, || {
            let shard = self.reactor.shard();
            let own = self.timelines.during(shard, span, Some(&self.sample(at)));
            let of_shard = own.and_then(|it| held_up(&it, stage, &|us| us * 2 >= delay_us));
            let cause = of_shard.unwrap_or(match stage {
                RequestStage::Flush => Cause::SlowFlush,
                RequestStage::Write => Cause::SlowWrite,
                _ => Cause::StalledCore,
            });
            let finished_at = self.reactor.wall_clock();
            KeptDelay {
                at,
                finished_at,
                delay_us,
                shard,
                cause,
                log_dir,
            }
        });
    }

    pub(crate) fn delays_since(&self, start: Monotonic) -> Vec<KeptDelay> {
        self.delays.borrow().since(start)
    }

    pub(crate) fn recent(&self) -> Vec<Arc<Kept>> {
        let (minutes, now) = (self.minutes.borrow(), self.reactor.now());
        minutes.iter().flat_map(|it| it.recent(now)).collect()
    }

    pub(crate) fn begin_window(&self, id: WindowId, until: Monotonic, filter: Arc<WindowFilter>) {
        let (now, part) = (self.reactor.now(), WindowPart::default());
        let mut windows = self.windows.borrow_mut();
        windows.retain(|it| now < it.until + WINDOW_GRACE);
        windows.push(Window {
            id,
            until,
            filter,
            part,
        });
        self.next_sample_at.set(self.next_fine_sample_at.get());
        for threshold in &self.thresholds {
            threshold.set(Threshold { us: 0, until: now });
        }
    }

    /// Returns `None` if the window is unknown or has been discarded.
    pub(crate) fn end_window(&self, id: WindowId) -> Option<WindowPart> {
        let mut windows = self.windows.borrow_mut();
        let index = windows.iter().position(|it| it.id == id)?;
        Some(windows.swap_remove(index).part)
    }
}

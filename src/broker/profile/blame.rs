//! Divides a request's time among causes, one stage at a time.
//!
//! **Invariant:** a cause gets only time of a stage that it explains, and the parts of a request
//! never exceed its latency.

use std::cmp::Reverse;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use ringlog_protocol::metrics::{Stage, StageClock, Unread, Work};
use ringlog_protocol::types::{Monotonic, NodeId, ShardId};

use super::cause::Cause;
use super::disk_load::Load;
use super::report::Requester;
use super::timeline::Meanwhile;

/// A request that waits for a disk or a peer needs its shard at most about this often.
const WAKEUPS_PER_WAIT: u64 = 8;

/// Shorter stages are normal for a system call or a message between shards.
pub(super) const WAIT_MIN_US: u64 = 1000;

/// A stage below this fraction of its request is not examined.
const STAGES_PER_REQUEST_MAX: u64 = 50;

/// An earlier request of this length explains a queue of any length behind it.
const QUEUE_CAUSE_US: u64 = 100_000;

/// The time that one cause took from a request, or from a shard.
#[derive(Clone, Debug)]
pub(super) struct Part {
    pub(super) cause: Cause,
    pub(super) us: u64,
    /// The stage or wait in which it took the most.
    pub(super) stage: &'static str,
    /// When the cause was at work.
    pub(super) span: Range<Monotonic>,
    pub(super) shard: ShardId,
    /// Whether it is the cause of an earlier request that this one waited behind.
    pub(super) is_inherited: bool,
    pub(super) follower: Option<NodeId>,
    /// An index into `log.dirs`.
    pub(super) log_dir: Option<u16>,
    /// Whether reads at that time may be those of background work, and not of a backlog.
    pub(super) has_background_reads: bool,
    /// The logs that the shard was opening at that time.
    pub(super) opening_count: u32,
    /// The broker's own work that kept the disk or the shard from serving the request.
    pub(super) work: Option<Work>,
    pub(super) load: Option<Load>,
    pub(super) requester: Option<Arc<Requester>>,
}

impl Part {
    pub(super) fn new(cause: Cause, shard: ShardId, span: Range<Monotonic>) -> Part {
        Part {
            cause,
            us: span.end.since(span.start).as_micros() as u64,
            stage: "",
            span,
            shard,
            is_inherited: false,
            follower: None,
            log_dir: None,
            has_background_reads: false,
            opening_count: 0,
            work: None,
            load: None,
            requester: None,
        }
    }
}

/// The measurements of a finished request.
pub(super) struct Evidence<'a> {
    pub(super) clock: &'a StageClock,
    pub(super) shard: ShardId,
    pub(super) owner: ShardId,
    /// Returns what a shard did in an interval, if it has samples of it.
    pub(super) during: &'a dyn Fn(ShardId, &Range<Monotonic>) -> Option<Meanwhile>,
    /// When the connection's previous response was sent.
    pub(super) responded_at: Monotonic,
    /// The main cause of an earlier request that was in progress when this one arrived.
    pub(super) earlier: Option<Part>,
    /// The part of the `send` stage that was spent reading records from disk.
    pub(super) deferred_read_us: u64,
    /// Whether the connection lost packets at about the request's arrival.
    pub(super) has_lost_packets: bool,
}

/// Returns at least one part, the longest first.
pub(super) fn blame(evidence: &Evidence<'_>) -> Vec<Part> {
    let (clock, mut parts) = (evidence.clock, Vec::new());
    let (latency_us, unread) = (clock.latency_us(), clock.unread_span());
    let mut at = unread.end;
    if latency_us < WAIT_MIN_US {
        let part = Part::new(Cause::NotSlow, evidence.shard, unread);
        return vec![Part {
            us: latency_us,
            ..part
        }];
    }
    if clock.unread.total_us() * STAGES_PER_REQUEST_MAX >= latency_us {
        parts.extend(blame_unread(evidence));
    }
    for stage in Stage::PATH {
        let us = clock.time_us(stage);
        let span = at..at + Duration::from_micros(us);
        at = span.end;
        if stage != Stage::WaitRecords && us * STAGES_PER_REQUEST_MAX >= latency_us {
            parts.extend(blame_stage(evidence, stage, span));
        }
    }
    debug_assert!(parts.iter().map(|it| it.us).sum::<u64>() <= latency_us);
    merged(parts)
}

/// Returns the main cause of a follower's write.
pub(super) fn blame_write(whole: Part, core: Option<Meanwhile>) -> Part {
    let (cause, mut split) = (whole.cause, Split::new(whole, core));
    split.take_late_wakeups();
    merged(split.finish(cause)).swap_remove(0)
}

fn merged(mut parts: Vec<Part>) -> Vec<Part> {
    parts.sort_by_key(|it| Reverse(it.us));
    let (key, mut sums) = (
        |it: &Part| (it.cause, it.shard, it.follower),
        Vec::<Part>::new(),
    );
    for part in parts {
        match sums.iter_mut().find(|it| key(it) == key(&part)) {
            Some(sum) => sum.us += part.us,
            None => sums.push(part),
        }
    }
    sums.sort_by_key(|it| Reverse(it.us));
    sums
}

fn blame_unread(evidence: &Evidence<'_>) -> Vec<Part> {
    let (unread, span) = (evidence.clock.unread, evidence.clock.unread_span());
    let core = (evidence.during)(evidence.shard, &span);
    let mut split = Split::new(Part::new(Cause::Unknown, evidence.shard, span), core);
    split.rest.stage = Unread::THROTTLE;
    split.take(Cause::ClientQuota, unread.throttle_us.into());
    split.rest.stage = Unread::SOCKET;
    // A new connection is not ready either, but has no earlier request.
    if evidence.responded_at > split.rest.span.start {
        split.take_queue(unread.held_us.into(), evidence.earlier.as_ref());
    }
    split.take_unavailable();
    let mut parts = split.finish(Cause::Unknown);
    for part in parts.iter_mut().filter(|_| evidence.has_lost_packets) {
        // An earlier request that was slow to arrive has waited for the same packet.
        if matches!(
            part.cause,
            Cause::EarlierRequest | Cause::SlowClient | Cause::Unknown
        ) {
            (part.cause, part.is_inherited) = (Cause::PacketLoss, false);
        }
    }
    parts
}

fn blame_stage(evidence: &Evidence<'_>, stage: Stage, span: Range<Monotonic>) -> Vec<Part> {
    use Stage::*;
    let behind_us = evidence.responded_at.since(span.start).as_micros() as u64;
    let (shard, core) = running_shard(evidence, stage, &span);
    let whole = Part {
        stage: stage.name(),
        follower: evidence.clock.follower(),
        log_dir: evidence.clock.log_dir(),
        ..Part::new(Cause::Unknown, shard, span)
    };
    let mut split = Split::new(whole, core);
    // Except for Produce, a handler may start only after the earlier responses.
    if matches!(stage, ReplyQueue | Session | Handle) {
        split.take_queue(behind_us, evidence.earlier.as_ref());
    }
    let has_waited_for_memory = stage == Decode && split.core.had_admission_wait;
    let served_others = split.core.activity.requests > 0;
    let is_working = is_most(split.core.busy_us, split.rest.us) && !served_others;
    match stage {
        Enqueue | ReplyQueue => split.take_unavailable(),
        ReadMemory if served_others => split.take_unavailable(),
        Decode if has_waited_for_memory => split.take_late_wakeups(),
        Decode | Validate | Session | Append | ReadMemory => split.take_off_cpu(),
        ReadFrame | Send | Handle if is_working => split.take_off_cpu(),
        _ => split.take_late_wakeups(),
    }
    if stage == Send {
        split.take(Cause::SlowRead, evidence.deferred_read_us);
    }
    let cause = match stage {
        Flush => Cause::SlowFlush,
        Write => Cause::SlowWrite,
        ReadDisk => Cause::SlowRead,
        ReadRemote => Cause::Remote,
        Replicate => Cause::SlowFollower,
        Admit => Cause::RequestMemory,
        Decode if has_waited_for_memory => Cause::RequestMemory,
        ReadFrame | Send if !is_working && split.rest.us >= WAIT_MIN_US => Cause::SlowClient,
        Enqueue | ReplyQueue | WaitHighWatermark => Cause::Unknown,
        _ => Cause::SlowHandler,
    };
    split.finish(cause)
}

/// Returns the shard that a stage depends on. A read needs both, so the less available one counts.
fn running_shard(
    evidence: &Evidence<'_>,
    stage: Stage,
    span: &Range<Monotonic>,
) -> (ShardId, Option<Meanwhile>) {
    use Stage::*;
    let of = |shard| (shard, (evidence.during)(shard, span));
    match stage {
        Enqueue | Append | Write | Flush | Replicate => of(evidence.owner),
        ReadMemory | ReadDisk | ReadRemote if evidence.owner != evidence.shard => {
            std::cmp::max_by_key(of(evidence.shard), of(evidence.owner), |it| {
                it.1.as_ref().map(Meanwhile::unavailable_us)
            })
        }
        _ => of(evidence.shard),
    }
}

fn is_most(part_us: u64, whole_us: u64) -> bool {
    part_us * 4 >= whole_us * 3
}

/// Hands out the time of one stage.
struct Split {
    rest: Part,
    core: Meanwhile,
    parts: Vec<Part>,
}

impl Split {
    fn new(mut rest: Part, core: Option<Meanwhile>) -> Split {
        let core = core.unwrap_or_default();
        rest.has_background_reads = core.has_background_reads;
        rest.opening_count = core.opening_count;
        Split {
            rest,
            core,
            parts: Vec::new(),
        }
    }

    fn take(&mut self, cause: Cause, us: u64) {
        let follower = self.rest.follower.filter(|_| cause == Cause::SlowFollower);
        self.take_part(Part {
            cause,
            us,
            follower,
            ..self.rest.clone()
        });
    }

    fn take_part(&mut self, mut part: Part) {
        part.us = part.us.min(self.rest.us);
        self.rest.us -= part.us;
        self.parts.extend((part.us > 0).then_some(part));
    }

    /// Takes a wait behind earlier requests of the connection.
    fn take_queue(&mut self, us: u64, earlier: Option<&Part>) {
        let us = us.min(self.rest.us);
        // On a stalled or saturated shard, each request also waits for the one before it. The
        // shard's own times then give the shares.
        let is_saturated = earlier.is_some_and(|it| {
            it.shard == self.rest.shard && matches!(it.cause, Cause::CpuHog | Cause::BusyCore)
        });
        let is_unavailable = is_most(self.core.unavailable_us(), self.rest.us);
        if us == 0 || is_unavailable && (is_saturated || self.is_slow_to_wake()) {
            return;
        }
        // Requests that a shard was too busy to read lost only one earlier request's time to it.
        let is_backlog = self.rest.stage == Unread::SOCKET && is_most(self.core.busy_us, us);
        match earlier.filter(|it| it.us >= QUEUE_CAUSE_US.min(us / 4)) {
            Some(earlier) => self.take_part(Part {
                us: if is_backlog { us.min(earlier.us) } else { us },
                is_inherited: true,
                ..earlier.clone()
            }),
            // The shard was working through a backlog.
            None if self.rest.stage == Unread::SOCKET
                && is_most(self.core.unavailable_us(), us) => {}
            None => self.take(Cause::EarlierRequest, us),
        }
    }

    fn is_slow_to_wake(&self) -> bool {
        self.core.longest_absence_us * WAKEUPS_PER_WAIT >= self.rest.us
    }

    /// For a stage that needs the CPU throughout.
    fn take_off_cpu(&mut self) {
        self.take(Cause::StalledCore, self.core.stopped_us);
        self.take(
            Cause::CpuHog,
            self.core.activity.descheduled_us.unwrap_or(0),
        );
    }

    /// For a wait for the shard itself.
    fn take_unavailable(&mut self) {
        self.take_off_cpu();
        self.take(Cause::BusyCore, self.core.busy_us);
    }

    /// For a wait for a disk or a peer, which proceeds without the shard. The shard lengthens it
    /// only by being absent at its end, or by a few absences that fill it.
    fn take_late_wakeups(&mut self) {
        if is_most(self.core.unavailable_us(), self.rest.us) && self.is_slow_to_wake() {
            self.take_unavailable();
        } else {
            self.take(Cause::StalledCore, self.core.last_stopped_us);
            self.take(Cause::CpuHog, self.core.last_descheduled_us);
        }
    }

    fn finish(mut self, cause: Cause) -> Vec<Part> {
        self.take(cause, self.rest.us);
        self.parts
    }
}

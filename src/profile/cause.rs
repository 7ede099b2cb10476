//! Names one cause for a request, from its longest stage and its shards' activity.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::timeline::Meanwhile;
use crate::metrics::{RequestStage, StageClock};
use crate::types::NodeId;

/// A request that waits for a disk or a peer needs its thread about this often. Other descheduling
/// during such a wait does not delay it.
const WAKEUPS_PER_WAIT: u64 = 4;

/// Shorter stages are normal for a system call or a message between shards.
pub(super) const WAIT_MIN_US: u64 = 1000;

/// The main reason for a request's delay.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Cause {
    /// It waited for the disk to flush.
    SlowFlush,
    /// It waited for the disk to write.
    SlowWrite,
    /// It waited for the disk to read.
    SlowRead,
    /// It waited for a follower to replicate its records.
    SlowFollower,
    /// Another thread or process held a shard's CPU.
    CpuHog,
    /// A shard was running other work.
    BusyCore,
    /// A shard neither ran nor waited for a CPU: it was blocked or paused.
    StalledCore,
    /// It waited for request memory.
    RequestMemory,
    /// The client or the network was slow to send the request or to take the response.
    SlowClient,
    /// It waited behind an earlier request on its connection.
    EarlierRequest,
    /// Its own processing took the time.
    SlowHandler,
    /// It took less than a millisecond, which needs no cause.
    NotSlow = 12,
    /// It waited for records from the remote store of tiered storage.
    Remote = 13,
    /// The broker reported no cause, or one that this version does not know.
    #[default]
    #[serde(other)]
    Unknown = 11,
}

impl Cause {
    pub(super) fn is_disk(self) -> bool {
        matches!(self, Cause::SlowFlush | Cause::SlowWrite | Cause::SlowRead)
    }

    /// The name in JSON.
    pub fn name(self) -> &'static str {
        match self {
            Cause::SlowFlush => "slow_flush",
            Cause::SlowWrite => "slow_write",
            Cause::SlowRead => "slow_read",
            Cause::SlowFollower => "slow_follower",
            Cause::CpuHog => "cpu_hog",
            Cause::BusyCore => "busy_core",
            Cause::StalledCore => "stalled_core",
            Cause::RequestMemory => "request_memory",
            Cause::SlowClient => "slow_client",
            Cause::EarlierRequest => "earlier_request",
            Cause::SlowHandler => "slow_handler",
            Cause::NotSlow => "not_slow",
            Cause::Remote => "remote",
            Cause::Unknown => "unknown",
        }
    }
}

impl fmt::Display for Cause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.name().replace('_', " ").replace("cpu", "CPU"))
    }
}

/// What is known about a finished request.
pub(super) struct Evidence<'a> {
    pub(super) clock: &'a StageClock,
    pub(super) own: Option<&'a Meanwhile>,
    /// `None` also if the owner's timeline has no samples of the request.
    pub(super) owner: Option<&'a Meanwhile>,
    pub(super) has_other_owner: bool,
    /// How long after this request's start the connection's previous response was sent.
    pub(super) behind_us: u64,
    /// The diagnosis of that previous request, if it was kept.
    pub(super) previous: Option<Diagnosis>,
    /// The part of the `send` stage that was spent reading records from disk.
    pub(super) deferred_read_us: u64,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Diagnosis {
    pub(super) cause: Cause,
    /// The longest stage, apart from the wait that a fetch asked for.
    pub(super) stage: RequestStage,
    pub(super) stage_us: u64,
    /// Whether the cause lies on the partition's owner rather than the connection's shard.
    pub(super) is_on_owner: bool,
    /// Whether it is the cause of an earlier request that this one waited behind.
    pub(super) is_inherited: bool,
    pub(super) follower: Option<NodeId>,
    /// An index into `log.dirs`.
    pub(super) log_dir: Option<u16>,
}

pub(super) fn diagnose(evidence: &Evidence<'_>) -> Diagnosis {
    use RequestStage::{Enqueue, Handle, ReplyQueue, Session};
    let clock = evidence.clock;
    let (stage, stage_us) = longest_stage(clock);
    let mut diagnosis = Diagnosis {
        cause: Cause::NotSlow,
        stage,
        stage_us,
        is_on_owner: evidence.has_other_owner && (runs_on_owner(stage) || is_read(stage)),
        is_inherited: false,
        follower: None,
        log_dir: clock.log_dir(),
    };
    if clock.delay_us() < WAIT_MIN_US {
        return diagnosis;
    }
    let explains = |us: u64| us > 0 && (us * 4 >= stage_us * 3 || us * 2 >= clock.delay_us());
    // Except for Produce, a handler may start only after the earlier responses.
    let can_queue = matches!(stage, ReplyQueue | Session | Handle);
    let is_queued = can_queue && explains(evidence.behind_us);
    if is_queued && let Some(previous) = evidence.previous.filter(|it| explains(it.stage_us)) {
        (diagnosis.cause, diagnosis.follower) = (previous.cause, previous.follower);
        (diagnosis.log_dir, diagnosis.is_inherited) = (previous.log_dir, true);
        return diagnosis;
    }
    let own = evidence.own;
    let connections = own.filter(|_| !(diagnosis.is_on_owner && runs_on_owner(stage)));
    let involves_owner = runs_on_owner(stage) || is_read(stage);
    let owners = evidence.owner.filter(|_| involves_owner);
    for (core, is_owner) in [(connections, false), (owners, true)] {
        if let Some(cause) = core.and_then(|it| held_up(it, stage, &explains)) {
            (diagnosis.cause, diagnosis.is_on_owner) = (cause, is_owner);
            return diagnosis;
        }
    }
    let core = match diagnosis.is_on_owner {
        true => evidence.owner,
        false => own,
    };
    let cpu_us = core.and_then(|it| it.activity.cpu_us);
    let was_running = stage_us < WAIT_MIN_US || cpu_us.is_some_and(explains);
    let served_others = core.is_some_and(|it| it.activity.requests > 0);
    diagnosis.cause = match stage {
        _ if is_queued => Cause::EarlierRequest,
        RequestStage::Flush => Cause::SlowFlush,
        RequestStage::Write => Cause::SlowWrite,
        RequestStage::ReadDisk => Cause::SlowRead,
        RequestStage::ReadRemote => Cause::Remote,
        RequestStage::Replicate => Cause::SlowFollower,
        RequestStage::Admit => Cause::RequestMemory,
        RequestStage::Decode if own.is_some_and(|it| it.had_admission_wait) => Cause::RequestMemory,
        RequestStage::Send if explains(evidence.deferred_read_us) => Cause::SlowRead,
        RequestStage::ReadFrame | RequestStage::Send if stage_us >= WAIT_MIN_US => {
            match was_running && !served_others {
                true => Cause::SlowHandler,
                false => Cause::SlowClient,
            }
        }
        Enqueue | ReplyQueue if was_running || cpu_us.is_none() => Cause::BusyCore,
        Enqueue | ReplyQueue => Cause::StalledCore,
        RequestStage::ReadMemory if was_running && served_others => Cause::BusyCore,
        _ => Cause::SlowHandler,
    };
    if diagnosis.cause == Cause::SlowFollower {
        diagnosis.follower = clock.follower();
    }
    diagnosis
}

/// Returns how the shard itself delayed the request, if it did.
pub(super) fn held_up(
    core: &Meanwhile,
    stage: RequestStage,
    explains: &impl Fn(u64) -> bool,
) -> Option<Cause> {
    let activity = &core.activity;
    let mut descheduled_us = activity.descheduled_us.unwrap_or(0);
    if waits_for_outside(stage) {
        descheduled_us = descheduled_us.min(WAKEUPS_PER_WAIT * core.longest_descheduled_us);
    }
    if explains(descheduled_us) {
        return Some(Cause::CpuHog);
    }
    if activity.stall_us < WAIT_MIN_US || !explains(activity.stall_us) {
        return None;
    }
    // These stages stall the reactor themselves.
    let is_computing = matches!(
        stage,
        RequestStage::Decode | RequestStage::Validate | RequestStage::Append
    );
    match activity.cpu_us.is_some_and(explains) {
        true => (!is_computing).then_some(Cause::BusyCore),
        false => Some(Cause::StalledCore),
    }
}

fn longest_stage(clock: &StageClock) -> (RequestStage, u64) {
    let stages = RequestStage::ALL
        .iter()
        .filter(|it| **it != RequestStage::WaitRecords);
    let stages = stages.map(|&stage| (stage, clock.time_us(stage)));
    let longest = stages.filter(|it| it.1 > 0).max_by_key(|it| it.1);
    longest.unwrap_or((RequestStage::Handle, 0))
}

fn runs_on_owner(stage: RequestStage) -> bool {
    use RequestStage::{Append, Enqueue, Flush, Replicate, Write};
    matches!(stage, Enqueue | Append | Write | Flush | Replicate)
}

/// These stages begin and end on the connection's shard, and read on the owner.
fn is_read(stage: RequestStage) -> bool {
    matches!(
        stage,
        RequestStage::ReadMemory | RequestStage::ReadDisk | RequestStage::ReadRemote
    )
}

fn waits_for_outside(stage: RequestStage) -> bool {
    use RequestStage::{Admit, Flush, Handle, ReadDisk, ReadFrame, Send, Write};
    let waits_for_peer = matches!(stage, RequestStage::Replicate | RequestStage::ReadRemote);
    waits_for_peer
        || matches!(
            stage,
            Admit | ReadFrame | Write | Flush | ReadDisk | Handle | Send
        )
}

//! Decides when one end of a stream sends a heartbeat, and how long its peer has been silent.
//!
//! Both ends of an *active* stream send a heartbeat in each interval. The leader makes an adaptive
//! stream *quiet* when the follower has everything. It then sends rare probes, to which the
//! follower responds. Any other message of the leader makes the stream active again.

use std::time::Duration;

use ringlog_protocol::replication_stream::{Control, Grant};
use ringlog_protocol::types::Monotonic;

use crate::shard::kernel::core::Core;
use crate::shard::kernel::replication::pulse::Schedule;

const HEARTBEAT_MS_MIN: u32 = 10;
const HEARTBEAT_MS_MAX: u32 = 500;
/// The interval of probes without lanes, which keep firewalls and address translators open.
const PROBE_INTERVAL_MAX: Duration = Duration::from_secs(20);
/// A follower keeps the connection of a quiet stream for at least this long without a probe.
const QUIET_SILENCE_MIN: Duration = PROBE_INTERVAL_MAX.saturating_mul(3);

/// Returns the longest heartbeat interval that suits this node.
pub(super) fn heartbeat_ms(core: &Core) -> u32 {
    let wait_ms = core.replication.config.replica_fetch_wait_max.as_millis();
    u32::try_from(wait_ms)
        .map_or(HEARTBEAT_MS_MAX, |it| it.min(HEARTBEAT_MS_MAX))
        .max(HEARTBEAT_MS_MIN)
}

/// Returns the longest probe interval that suits this node, or `None` without adaptive streams.
pub(super) fn probe_ms(core: &Core) -> Option<u32> {
    let config = &core.replication.config;
    let interval = (core.replication.silence_max() * 3 / 4)
        .min(config.replica_lag_time_max / 3)
        .min(PROBE_INTERVAL_MAX);
    let interval_ms = (interval.as_millis() as u32).max(heartbeat_ms(core));
    config.has_adaptive_streams.then_some(interval_ms)
}

/// When the leader of a quiet stream probes.
#[derive(Clone, Copy)]
struct Probes {
    with_lanes: Schedule,
    without_lanes: Schedule,
}

/// What follows from the time since the peer's last byte.
pub(super) enum Silence {
    Tolerable,
    /// A probe is overdue. The connection stays, because a short stall is enough for that.
    EndsLanes,
    EndsStream(Duration),
}

#[derive(Default)]
pub(super) struct Heartbeats {
    interval: Duration,
    silence_max: Duration,
    is_leader: bool,
    /// Set on the leader of an adaptive stream.
    probes: Option<Probes>,
    is_quiet: bool,
    /// The leader sends first, so that it reads the response to its greeting alone.
    may_send: bool,
    /// `None` while the leader of a quiet stream expects nothing.
    silent_since: Option<Monotonic>,
    sent_at: Monotonic,
    /// When the leader last sent more than a heartbeat.
    used_at: Monotonic,
}

impl Heartbeats {
    pub(super) fn of_follower(core: &Core, grant: Grant) -> Heartbeats {
        let (interval, now) = (interval_of(grant.heartbeat_ms), core.reactor.now());
        Heartbeats {
            interval,
            silence_max: core.replication.silence_max().max(2 * interval),
            silent_since: Some(now),
            sent_at: now,
            ..Heartbeats::default()
        }
    }

    pub(super) fn of_leader(core: &Core, grant: Grant) -> Heartbeats {
        Heartbeats {
            is_leader: true,
            may_send: true,
            probes: grant.probe_ms.map(|ms| Probes {
                with_lanes: Schedule::new(core, interval_of(ms)),
                without_lanes: Schedule::new(core, PROBE_INTERVAL_MAX),
            }),
            ..Heartbeats::of_follower(core, grant)
        }
    }

    pub(super) fn is_quiet(&self) -> bool {
        self.is_quiet
    }

    /// Records received bytes, and returns whether they have made the stream active.
    pub(super) fn heard(&mut self, now: Monotonic, ends_with_probe: bool) -> bool {
        if self.is_leader {
            self.silent_since = (!self.is_quiet).then_some(now);
            return false;
        }
        (self.silent_since, self.may_send) = (Some(now), true);
        self.is_quiet |= ends_with_probe;
        !ends_with_probe && self.activate(now)
    }

    /// Records that the leader sends a message, and returns whether the stream was quiet.
    pub(super) fn used(&mut self, now: Monotonic) -> bool {
        self.used_at = now;
        self.silent_since.get_or_insert(now);
        self.activate(now)
    }

    /// Returns whether the stream was quiet. Its first heartbeat then goes with the next send.
    fn activate(&mut self, now: Monotonic) -> bool {
        if self.is_quiet {
            self.sent_at = now.before(self.early_interval());
        }
        std::mem::take(&mut self.is_quiet)
    }

    fn early_interval(&self) -> Duration {
        self.interval * 3 / 4
    }

    /// Returns whether a send should carry the next heartbeat early, which saves a packet.
    pub(super) fn take_early(&mut self, now: Monotonic) -> bool {
        let is_near = !self.is_quiet && now.since(self.sent_at) >= self.early_interval();
        if is_near {
            self.sent_at = now;
        }
        is_near
    }

    /// Returns the heartbeat or probe that is due.
    pub(super) fn take_due(
        &mut self,
        now: Monotonic,
        has_lanes: bool,
        is_settled: impl FnOnce() -> bool,
    ) -> Option<Control> {
        if self.due_at(has_lanes)? > now {
            return None;
        }
        self.sent_at = now;
        self.silent_since.get_or_insert(now);
        self.is_quiet =
            self.probes.is_some() && now.since(self.used_at) >= self.interval && is_settled();
        if self.is_quiet {
            Some(Control::Probe)
        } else {
            self.may_send.then_some(Control::Heartbeat)
        }
    }

    fn due_at(&self, has_lanes: bool) -> Option<Monotonic> {
        Some(match (self.is_quiet, has_lanes) {
            (false, _) => self.sent_at + self.interval,
            (true, true) => self.probes?.with_lanes.after(self.sent_at),
            (true, false) => self.probes?.without_lanes.after(self.sent_at),
        })
    }

    /// Returns when this end must act. A quiet stream without lanes needs no timer.
    pub(super) fn timer(&self, has_lanes: bool) -> Option<Monotonic> {
        let overdue_at = self.silent_since.map(|it| it + self.silence_max);
        let times = self.due_at(has_lanes).into_iter().chain(overdue_at);
        times.min().filter(|_| has_lanes || !self.is_quiet)
    }

    pub(super) fn silence(&self, now: Monotonic) -> Silence {
        let time = now.since(self.silent_since.unwrap_or(now));
        if time < self.silence_max {
            Silence::Tolerable
        } else if self.is_quiet && !self.is_leader && time < QUIET_SILENCE_MIN {
            Silence::EndsLanes
        } else {
            Silence::EndsStream(time)
        }
    }
}

fn interval_of(ms: u32) -> Duration {
    Duration::from_millis(ms.max(HEARTBEAT_MS_MIN).into())
}

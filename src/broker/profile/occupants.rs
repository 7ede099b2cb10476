//! Finds the client and API, or the TLS handshakes, that have kept a shard busy.
//!
//! A shard keeps two things for each second: its longest run for one occupant, and the occupant of
//! most of its time. The second is a weighted majority vote, which needs no table of clients.

use std::cell::{Cell, RefCell};
use std::sync::Arc;
use std::time::Duration;

use ringlog_protocol::metrics::{Stage, StageClock, Work};
use ringlog_protocol::types::{Monotonic, ShardId};

use super::blame::Part;
use super::delays::DelayKind;
use super::report::Requester;
use super::slowest::{Reporter, api_name};

/// An occupant has flooded a shard if it took this much more of a second than all others.
const FLOOD_US_MIN: u64 = 200_000;

/// A run explains a wait if it took this fraction of it.
const RUNS_PER_WAIT_MAX: u64 = 4;

/// The work that a shard has run.
#[derive(Clone, Copy)]
pub(crate) enum Run<'a> {
    Request {
        client_id: &'a Arc<str>,
        api_key: i16,
    },
    TlsHandshake,
}

/// The owned form of a [`Run`].
#[derive(Clone, PartialEq, Debug)]
pub(super) enum Occupant {
    Requests { client_id: Arc<str>, api_key: i16 },
    TlsHandshakes,
}

impl Run<'_> {
    pub(super) fn occupant(self) -> Occupant {
        match self {
            Run::Request { client_id, api_key } => Occupant::Requests {
                client_id: Arc::clone(client_id),
                api_key,
            },
            Run::TlsHandshake => Occupant::TlsHandshakes,
        }
    }

    #[inline]
    fn is_of(self, occupant: &Occupant) -> bool {
        match (self, occupant) {
            (
                Run::Request { client_id, api_key },
                Occupant::Requests {
                    client_id: id,
                    api_key: key,
                },
            ) => api_key == *key && client_id == id,
            (Run::TlsHandshake, Occupant::TlsHandshakes) => true,
            _ => false,
        }
    }
}

/// Returns the time of the stages in which a request occupies its connection's shard.
#[inline]
pub(super) fn running_us(clock: &StageClock, shard: ShardId) -> u64 {
    use Stage::{Append, Decode, Session, Validate};
    let append_us = clock.time_us(Append) * u64::from(clock.owner() == Some(shard));
    clock.time_us(Decode) + clock.time_us(Validate) + clock.time_us(Session) + append_us
}

/// One shard's vote in the current second.
#[derive(Default)]
pub(super) struct Vote {
    leader: RefCell<Option<Occupant>>,
    lead_us: Cell<u64>,
    ends_at: Cell<Monotonic>,
}

impl Vote {
    /// Returns the lead of the run's occupant when it first becomes a flood.
    #[inline]
    pub(super) fn add(&self, run: Run<'_>, us: u64, now: Monotonic) -> Option<u64> {
        if now >= self.ends_at.get() {
            self.ends_at.set(now + Duration::from_secs(1));
            self.lead_us.set(0);
        }
        let (mut leader, before_us) = (self.leader.borrow_mut(), self.lead_us.get());
        if leader.as_ref().is_some_and(|it| run.is_of(it)) {
            self.lead_us.set(before_us + us);
            let has_flooded = before_us < FLOOD_US_MIN && before_us + us >= FLOOD_US_MIN;
            return has_flooded.then_some(before_us + us);
        }
        self.lead_us.set(before_us.abs_diff(us));
        if us > before_us {
            *leader = Some(run.occupant());
        }
        (us >= before_us + FLOOD_US_MIN).then(|| us - before_us)
    }
}

impl Reporter<'_> {
    /// Names the occupant of a busy shard, if a long run or a flood at about that time explains it.
    pub(super) fn name_occupant(&self, part: &mut Part) {
        let runs = self.delays_near(DelayKind::Run(part.shard), part).iter();
        let longest = runs.max_by_key(|it| it.part.us);
        let longest = longest.filter(|it| it.part.us * RUNS_PER_WAIT_MAX >= part.us);
        let flood = self.delays_near(DelayKind::Flood(part.shard), part).first();
        match longest.or(flood).and_then(|it| it.occupant.as_ref()) {
            Some(Occupant::Requests { client_id, api_key }) => {
                part.requester = Some(Arc::new(Requester {
                    client_id: client_id.to_string(),
                    api: api_name(*api_key),
                }));
            }
            Some(Occupant::TlsHandshakes) => part.work = Some(Work::TlsHandshakes),
            None => {}
        }
    }
}

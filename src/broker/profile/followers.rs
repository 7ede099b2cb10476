//! Matches what delayed a follower with the requests that waited for that follower.
//!
//! Brokers exchange nothing for this. A tool reads the reports of all brokers and compares their
//! wall-clock times.

use std::collections::BTreeMap;

use ringlog_protocol::types::{NodeId, Timestamp};

use super::cause::Cause;
use super::explanation::format_us;
use super::report::{CauseTime, FollowerDelay, Origin, Profile, SlowRequest, SlowRequests};
use super::work::work_text;

/// A delay stands for all others of its second, and the brokers' clocks may differ by a second.
const DISTANCE_MS_MAX: u64 = 2000;

/// A request can wait for several of the follower's writes. One write explains it if it took this
/// fraction of the request's delay, or of [`DELAY_US_MAX`].
const WRITES_PER_REQUEST: u64 = 4;
const DELAY_US_MAX: u64 = 1_000_000;

/// The causes that delayed each broker of a cluster as a follower.
#[derive(Clone, Debug)]
pub struct Followers(BTreeMap<NodeId, Option<Vec<FollowerDelay>>>);

impl Followers {
    /// Takes the recent requests of each broker.
    pub fn of_recent<'a>(brokers: impl IntoIterator<Item = &'a SlowRequests>) -> Followers {
        let brokers = brokers.into_iter();
        Followers(
            brokers
                .map(|it| (it.node_id, it.follower_delays.clone()))
                .collect(),
        )
    }

    /// Takes each broker's profile of the same interval.
    pub fn of_profiles<'a>(brokers: impl IntoIterator<Item = &'a Profile>) -> Followers {
        let brokers = brokers.into_iter();
        Followers(
            brokers
                .map(|it| (it.node_id, it.follower_delays.clone()))
                .collect(),
        )
    }

    /// If the request waited for one of these brokers, sets its `follower_delay` and adds a
    /// sentence to its explanation.
    pub fn explain(&self, request: &mut SlowRequest) {
        let Some((id, delays)) = request.follower.and_then(|it| self.0.get_key_value(&it)) else {
            return;
        };
        let wait_us = request.causes.first().map_or(request.delay_us, |it| it.us);
        let (delay, link_us) = self.evidence(*id, request, wait_us);
        if let Some(time) = link_us.map(format_us) {
            request.explanation += &format!(" The network to broker {id} had a delay of {time}.");
            return;
        }
        let finding = match delay {
            Some(delay) => describe(delay),
            None if delays.is_none() => "runs an older release, which records no cause".to_owned(),
            None => "recorded no such delay; check the network, and whether its disk hangs".into(),
        };
        request.explanation += &format!(" Broker {id} {finding}.");
        request.follower_delay = delay.cloned();
    }

    /// Returns the follower's delay or the network's, whichever explains more of a wait.
    fn evidence(
        &self,
        id: NodeId,
        request: &SlowRequest,
        wait_us: u64,
    ) -> (Option<&FollowerDelay>, Option<u64>) {
        let us_min = wait_us.min(DELAY_US_MAX) / WRITES_PER_REQUEST;
        // A follower that does not read its socket also delays its acknowledgements.
        let Some(Some(delays)) = self.0.get(&id) else {
            return (None, None);
        };
        let delay = closest(delays, request, us_min);
        match request.link_us {
            Some(us) if us >= delay.map_or(us_min, |it| 2 * it.delay_us) => (None, Some(us)),
            _ => (delay, None),
        }
    }

    /// Returns the causes of a request to `node_id`, with a follower's own in place of the wait.
    pub(super) fn causes(&self, node_id: NodeId, request: &SlowRequest) -> Vec<CauseTime> {
        let mut causes = request.causes.clone();
        // An older broker reports only one cause.
        if causes.is_empty() {
            let origin = Origin {
                disk: request.disk.clone(),
                ..Origin::new(request.cause, request.follower.unwrap_or(node_id))
            };
            causes.push(CauseTime {
                origin,
                us: request.delay_us,
                load: None,
            });
        }
        let is_wait = |it: &Origin| it.cause == Cause::SlowFollower && it.node_id != node_id;
        for CauseTime { origin, us, load } in causes.iter_mut().filter(|it| is_wait(&it.origin)) {
            match self.evidence(origin.node_id, request, *us) {
                (Some(delay), _) => {
                    *origin = Origin::new(delay.cause, origin.node_id).on_shard(delay.shard);
                    origin.disk.clone_from(&delay.disk);
                    origin.work.clone_from(&delay.work);
                    load.clone_from(&delay.load);
                }
                (_, Some(_)) => (origin.cause, origin.leader_id) = (Cause::SlowLink, Some(node_id)),
                _ => {}
            }
        }
        causes
    }
}

/// Returns the delay that is long enough to explain the request and overlaps it most.
fn closest<'a>(
    delays: &'a [FollowerDelay],
    request: &SlowRequest,
    us_min: u64,
) -> Option<&'a FollowerDelay> {
    let span = |end: Timestamp, us: u64| (end.saturating_sub_unsigned(us / 1000), end);
    let (start, end) = span(
        request.finished_at_ms,
        request.total_us.max(request.latency_us()),
    );
    // An overlap is a negative distance.
    let distance = |delay: &&FollowerDelay| {
        let (from, to) = span(delay.finished_at_ms, delay.delay_us);
        from.max(start).saturating_sub(to.min(end))
    };
    let closest = delays
        .iter()
        .filter(|it| it.delay_us >= us_min)
        .min_by_key(distance);
    closest.filter(|it| distance(it) <= DISTANCE_MS_MAX.cast_signed())
}

fn describe(delay: &FollowerDelay) -> String {
    let (time, shard) = (format_us(delay.delay_us), delay.shard);
    let disk = delay
        .disk
        .as_ref()
        .map(|it| format!(" in {it}"))
        .unwrap_or_default();
    let work = delay.work.as_deref().map(work_text);
    let disk = work.map_or(disk.clone(), |it| format!("{disk}, because of {it}"));
    match delay.cause {
        Cause::SlowFlush => format!("took {time} to flush records{disk}"),
        Cause::SlowWrite => format!("took {time} to write records{disk}"),
        cause => format!("was delayed for {time} on its shard {shard}: {cause}{disk}"),
    }
}

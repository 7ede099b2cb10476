//! Chooses the partitions of a fetcher's next request, and their sizes.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::rc::Rc;
use std::time::Duration;

use ringlog_client::replica_session::Position;
use ringlog_protocol::types::{MoveReason, NodeId, TopicIdPartition};

use super::{Fetcher, Followed};
use crate::shard::kernel::budgets::catch_up_size_max;
use crate::shard::kernel::core::Core;
use crate::shard::kernel::replicas::replica::Replica;
use crate::shard::kernel::replication::throttle::{CopyLimit, Reservation};

/// How often partitions that are being stored or throttled are looked at again.
const LEFT_OUT_INTERVAL: Duration = Duration::from_millis(50);

/// How long copies leave the rounds to a partition that producers have begun to wait for. It has
/// usually joined the ISR and got a lane by then.
const PRECEDENCE_TIME: Duration = Duration::from_millis(100);

/// The partitions of one request.
pub(super) struct Selection<'a> {
    /// In the order of the partitions.
    pub(super) wanted: Vec<(TopicIdPartition, Position)>,
    /// How long the partitions that are left out allow a poll to wait.
    pub(super) wait: Duration,
    /// A partition is left out until its records are stored.
    pub(super) waits_for_disk: bool,
    pub(super) response_size_max: usize,
    /// For the balancer's copies.
    pub(super) reservation: Option<Reservation<'a>>,
    pub(super) backlog_reservation: Option<Reservation<'a>>,
}

/// The most bytes of a response, and of each partition in it.
struct SizeLimits {
    response: usize,
    partition: usize,
}

impl SizeLimits {
    /// Replicas that are catching up divide a large response, unless the operator has set a limit
    /// or producers would wait for it.
    fn of(core: &Core, partitions: &BTreeMap<TopicIdPartition, Rc<Followed>>) -> SizeLimits {
        let config = &core.replication.config;
        let mut limits = SizeLimits {
            response: config.replica_fetch_response_size_max as usize,
            partition: config.replica_fetch_size_max as usize,
        };
        let is_awaited = |followed: &Rc<Followed>| {
            let follower = followed.replica.state.role.follower();
            follower.is_some_and(|it| it.is_in_sync)
        };
        let is_awaited = partitions.values().any(is_awaited);
        if !config.is_replica_fetch_response_size_set {
            let leader_count = core.replication.fetchers.leader_count();
            let size = catch_up_size_max(&core.config, leader_count, limits.partition);
            limits.response = if is_awaited {
                size.min(limits.response)
            } else {
                size
            };
        }
        let rebuild = core.throttles().rebuild();
        if let Some(size) = rebuild.response_size_max(core.reactor.recent()) {
            limits.response = limits.response.min(size);
        }
        if !is_awaited && !config.is_replica_fetch_size_set {
            let share = limits.response / partitions.len().max(1);
            limits.partition = limits.partition.max(share);
        }
        limits
    }
}

/// Returns the log directories that have yet to write more than `size_max` bytes of `partitions`.
fn backlogged_directories(
    partitions: &BTreeMap<TopicIdPartition, Rc<Followed>>,
    size_max: usize,
) -> Vec<&OsStr> {
    let mut sizes = BTreeMap::new();
    for log in partitions.values().map(|it| it.replica.log()) {
        if let size @ 1.. = log.unwritten_bytes() {
            *sizes.entry(log.directory().as_os_str()).or_default() += size;
        }
    }
    sizes.retain(|_, size: &mut u64| *size > size_max as u64);
    sizes.into_keys().collect()
}

pub(super) fn select<'a>(core: &'a Core, fetcher: &Fetcher) -> Selection<'a> {
    let (replication, now) = (&core.replication, core.reactor.now());
    let partitions = fetcher.partitions.borrow();
    let throttles = core.throttles();
    let backlog_rate = throttles.rebuild().rate(now);
    let limits = SizeLimits::of(core, &partitions);
    let backlogged = backlogged_directories(&partitions, limits.response);
    let mut selection = Selection {
        response_size_max: limits.response,
        wanted: Vec::with_capacity(partitions.len()),
        wait: replication.config.replica_fetch_wait_max,
        waits_for_disk: false,
        reservation: None,
        backlog_reservation: None,
    };
    let since = fetcher.backlogged_at.take().unwrap_or(now);
    if !backlogged.is_empty() {
        fetcher.backlogged_at.set(Some(since));
        selection.wait_for_disk(now.since(since));
    }
    let (mut copies, mut copy_limit, mut is_awaited) = (Vec::new(), None::<CopyLimit>, false);
    let mut backlogs = Vec::new();
    for followed in partitions.values() {
        followed.count_stored_backlog(core);
        let (replica, retry_at) = (&followed.replica, followed.retry_at.get());
        if retry_at > now {
            selection.wait_at_most(retry_at.since(now));
            continue;
        }
        let size_max = match limit_of(core, replica) {
            _ if backlogged.contains(&replica.log().directory().as_os_str()) => None,
            _ if !followed.may_fetch(core) => {
                // One that has just lost its lane needs a single flush, and producers wait for it.
                selection.wait_for_disk(now.since(followed.added_at.get()));
                None
            }
            Some(Limit::Operator(rate)) => throttles.follower.allowance(now, rate),
            Some(Limit::Balancer(limit)) if !followed.has_caught_up() => {
                copies.push(&**followed);
                copy_limit = copy_limit.filter(|it| it.is_urgent).or(Some(limit));
                None
            }
            None if backlog_rate.is_some() && followed.copies_backlog(core) => {
                backlogs.push(&**followed);
                None
            }
            _ => {
                let since = followed.unthrottled_at.get_or_init(|| now);
                is_awaited |= now.since(*since) < PRECEDENCE_TIME;
                Some(usize::MAX)
            }
        };
        match size_max {
            Some(size_max) => selection.add(core, replica, size_max.min(limits.partition)),
            None => selection.wait_at_most(LEFT_OUT_INTERVAL),
        }
    }
    if let Some(limit) = copy_limit.filter(|it| it.is_urgent || !is_awaited) {
        let share = replication.config.replica_fetch_size_max.max(1) as usize;
        let reserved = throttles.reserve_copy(now, limit, share * copies.len());
        selection.reservation = selection.add_copies(core, copies, share, reserved);
    }
    if let Some(rate) = backlog_rate.filter(|_| !backlogs.is_empty()) {
        let reserved = throttles.reserve_backlog(now, rate, limits.response);
        selection.backlog_reservation =
            selection.add_copies(core, backlogs, limits.partition.max(1), reserved);
    }
    selection.wait = selection.wait.max(Duration::from_millis(1));
    selection
}

impl<'a> Selection<'a> {
    fn wait_at_most(&mut self, time: Duration) {
        self.wait = self.wait.min(time);
    }

    /// Keeps the wait short at first: a fast disk must not run out of work before the next round.
    fn wait_for_disk(&mut self, waited: Duration) {
        self.waits_for_disk = true;
        self.wait_at_most(waited / 4);
    }

    fn add(&mut self, core: &Core, replica: &Replica, size_max: usize) {
        let follower = replica
            .state
            .role
            .follower()
            .expect("a leader has no fetcher");
        let last_epoch = replica.log().last_record_epoch().unwrap_or(-1);
        let (partition, state) = (replica.partition(), replica.log().state());
        let size_max = i32::try_from(size_max).unwrap_or(i32::MAX);
        let position = Position {
            leader_epoch: follower.leader_epoch,
            offset: state.log_end_offset,
            last_epoch,
            // A leader adds a follower to the ISR only if it knows its log start.
            log_start_offset: if core.stays_out_of_isr(partition) {
                -1
            } else {
                state.log_start_offset
            },
            size_max,
        };
        self.wanted.push((partition, position));
    }

    /// Gives one reservation to the copies that have waited longest. Each gets up to `share` bytes,
    /// and no less than it can, because every file costs a flush.
    fn add_copies(
        &mut self,
        core: &Core,
        mut copies: Vec<&Followed>,
        share: usize,
        reserved: Result<Reservation<'a>, Duration>,
    ) -> Option<Reservation<'a>> {
        let reservation = reserved.map_err(|time| self.wait_at_most(time)).ok()?;
        let now = core.reactor.now();
        copies.sort_by_key(|it| it.copied_at.get());
        for copy in copies.iter().take((reservation.size / share).max(1)) {
            copy.copied_at.set(now);
            self.add(core, &copy.replica, reservation.size.min(share));
        }
        self.wanted.sort_by_key(|(partition, _)| *partition);
        Some(reservation)
    }
}

/// The throttle of a replica, with its bytes per second.
pub(super) enum Limit {
    Operator(u64),
    Balancer(CopyLimit),
}

/// Returns a replica's throttle. An operator's replaces the balancer's. An in-sync replica is never
/// throttled, because producers wait for it.
pub(super) fn limit_of(core: &Core, replica: &Replica) -> Option<Limit> {
    if replica.state.role.follower()?.is_in_sync {
        return None;
    }
    let image = core.image();
    if image.is_exempt_from_throttles(replica.partition(), core.config.node_id) {
        return None;
    }
    let rates = core.replication.rates();
    if let Some(rate) = rates
        .follower
        .filter(|_| replica.state.role.throttled().as_follower)
    {
        return Some(Limit::Operator(rate));
    }
    let extra = image.partition_extra(replica.partition());
    let is_moving = extra.move_reason.is_some() && extra.adding.contains(&core.config.node_id);
    let rate = rates.balancer.filter(|_| is_moving)?;
    let state = image.partition(replica.partition())?;
    let is_missing = |id: &NodeId| {
        let keeps_copying = image.copies_while_degraded(state, *id);
        !state.isr.contains(id) && !extra.adding.contains(id) && !keeps_copying
    };
    let is_urgent =
        extra.move_reason == Some(MoveReason::Disk) || state.replicas.iter().any(is_missing);
    Some(Limit::Balancer(CopyLimit { rate, is_urgent }))
}

//! Decides how far a fetch may read in one partition, and records a follower's progress.

use std::rc::Rc;

use ringlog_protocol::types::{KafkaErrorCode, NodeId, Offset};
use ringlog_state::partition::{FollowerFetch, Isolation};

use super::query::{FetchReader, PartitionQuery, PartitionRead};
use crate::shard::kernel::core::Core;
use crate::shard::kernel::replicas::replica::{Replica, divergence};
use crate::shard::kernel::replication::push::sender::offer_lane;

pub(super) struct Access {
    /// The result without records.
    pub(super) bounds: PartitionRead,
    /// Records at and above this offset are not returned.
    pub(super) end_bound: Offset,
    /// The size limit of a read that counts against the leader's replication throttle.
    pub(super) throttled_size_max: Option<usize>,
}

impl Access {
    fn up_to(end_bound: Offset, bounds: PartitionRead) -> Access {
        Access {
            bounds,
            end_bound,
            throttled_size_max: None,
        }
    }

    /// Notes that nothing but a change of the partition can change the result.
    fn watched(mut self, item: &PartitionQuery) -> Access {
        let is_plain = !self.bounds.ends_the_wait() && !self.bounds.is_remote;
        self.bounds.quiet_from = is_plain.then_some(self.end_bound.max(item.fetch_offset));
        self
    }

    fn without_records(bounds: PartitionRead) -> Access {
        Access::up_to(-1, bounds)
    }

    fn failed(error: KafkaErrorCode) -> Access {
        Access::without_records(PartitionRead::failed(error))
    }
}

/// Checks one partition of a query.
pub(super) fn access(
    core: &Rc<Core>,
    replica: &Rc<Replica>,
    reader: &FetchReader,
    item: &PartitionQuery,
) -> Access {
    if !replica.is_leader() {
        return match reader.rack {
            Some(_) => {
                read_from_follower(replica, item, reader.isolation).unwrap_or_else(Access::failed)
            }
            None => Access::failed(KafkaErrorCode::NOT_LEADER_OR_FOLLOWER),
        };
    }
    if let Some(sender) = reader.replica
        && replica
            .leader()
            .followers()
            .iter()
            .any(|it| it.node_id == sender.0)
    {
        return replicate(core, replica, reader, item, sender);
    }
    let bounds = if replica.has_history() {
        bounds_with_history(replica, item)
    } else {
        replica.fetch_bounds(item)
    };
    let rack = reader.rack.as_deref().filter(|_| !bounds.ends_the_wait());
    let nearby = rack.map_or(Vec::new(), |rack| followers_in_rack(core, replica, rack));
    let end_bound = replica.read_bound(reader.isolation);
    if nearby.is_empty() && reader.replica.is_none() {
        return Access::up_to(end_bound, bounds).watched(item);
    }
    match most_advanced(replica, &nearby, item.fetch_offset) {
        None => Access::up_to(end_bound, bounds),
        preferred_replica => Access::without_records(PartitionRead {
            preferred_replica,
            is_cut_short: true,
            ..bounds
        }),
    }
}

/// Checks a consumer's fetch against the whole partition, of which the log is only the end.
fn bounds_with_history(replica: &Replica, item: &PartitionQuery) -> PartitionRead {
    let is_serving = replica
        .leader()
        .check_leadership(item.current_leader_epoch)
        .is_ok();
    let mut bounds = if is_serving && replica.is_remote(item.fetch_offset) {
        PartitionRead {
            is_remote: true,
            ..replica.offsets(&replica.log().state())
        }
    } else {
        replica.fetch_bounds(item)
    };
    if !bounds.error.is_error() {
        bounds.log_start_offset = replica.readable_start().unwrap_or(-1);
    }
    bounds
}

/// A consumer reads from this broker, which does not lead the partition.
fn read_from_follower(
    replica: &Replica,
    item: &PartitionQuery,
    isolation: Isolation,
) -> Result<Access, KafkaErrorCode> {
    let follower = replica
        .state
        .role
        .follower()
        .ok_or(KafkaErrorCode::NOT_LEADER_OR_FOLLOWER)?;
    let state = replica.log().state();
    follower.check_fetch(item.current_leader_epoch, item.fetch_offset, &state)?;
    // Only the leader can instruct a consumer to move its position.
    let is_committed = item.fetch_offset <= follower.high_watermark();
    if is_committed && divergence(item, &state) != Ok(None) {
        return Err(KafkaErrorCode::NOT_LEADER_OR_FOLLOWER);
    }
    let mut bounds = replica.offsets(&state);
    drop(state);
    bounds.log_start_offset = replica.readable_start().unwrap_or(-1);
    let end_bound = match isolation {
        Isolation::ReadCommitted => bounds.last_stable_offset,
        _ => bounds.high_watermark,
    };
    Ok(Access::up_to(end_bound, bounds).watched(item))
}

/// A follower reads from the leader. Its fetch offset acknowledges everything below it.
fn replicate(
    core: &Rc<Core>,
    replica: &Rc<Replica>,
    reader: &FetchReader,
    item: &PartitionQuery,
    (node_id, broker_epoch): (NodeId, i64),
) -> Access {
    let image = core.image();
    let registered_epoch = image.broker(node_id).map_or(0, |it| it.broker_epoch);
    // A request from before the follower's restart says nothing about its log (KIP-903).
    if broker_epoch < registered_epoch || item.current_leader_epoch < 0 {
        return Access::failed(KafkaErrorCode::NOT_LEADER_OR_FOLLOWER);
    }
    let checked = replica.fetch_bounds(item);
    if checked.error == KafkaErrorCode::OFFSET_OUT_OF_RANGE {
        // The follower needs the log start offset to begin again.
        return Access::without_records(PartitionRead {
            error: checked.error,
            ..replica.offsets(&replica.log().state())
        });
    }
    if checked.ends_the_wait() {
        return Access::without_records(checked);
    }
    let is_left_out =
        image.is_left_out(replica.partition(), node_id) && !replica.has_in_isr(node_id);
    let fetch = FollowerFetch {
        node_id,
        broker_epoch,
        offset: item.fetch_offset,
        log_start_offset: item.log_start_offset,
        is_eligible: broker_epoch == registered_epoch && image.is_active(node_id) && !is_left_out,
    };
    replica.follower_fetched(core, fetch);
    let is_in_sync = replica.has_in_isr(node_id);
    if is_in_sync && fetch.is_eligible {
        offer_lane(core, replica, fetch, &reader.access);
    }
    let mut bounds = replica.offsets(&replica.log().state());
    logging::trace!(partition = %replica.log().partition(), ?fetch, bounds.high_watermark, "fetch");
    // Consumers of a follower see records only when it has the high watermark.
    bounds.is_cut_short =
        core.replication.config.fetches_by_rack && replica.notify_high_watermark(node_id);
    // No commit waits for a replica that is left out. With committed records only, it need not
    // truncate its log on a slow disk when this leader fails, and the ISR needs it at once.
    let end_bound = if is_left_out {
        replica.high_watermark()
    } else {
        replica.read_bound(Isolation::LogEnd)
    };
    let mut access = Access::up_to(end_bound, bounds);
    if !is_in_sync
        && replica.state.role.throttled().as_leader
        && let Some(rate) = core.replication.rates().leader
        && !image.is_exempt_from_throttles(replica.partition(), node_id)
    {
        let throttle = &core.replication.throttles.leader;
        access.throttled_size_max = throttle.allowance(core.reactor.now(), rate);
        if access.throttled_size_max.is_none() {
            access.end_bound = -1;
        }
    }
    access
}

/// Returns the active followers in a consumer's rack, unless the leader is there.
fn followers_in_rack(core: &Core, replica: &Replica, rack: &str) -> Vec<NodeId> {
    if rack.is_empty() || !core.replication.config.fetches_by_rack {
        return Vec::new();
    }
    let image = core.image();
    let is_in_rack = |id| {
        image
            .broker(id)
            .is_some_and(|it| it.rack.as_deref() == Some(rack))
    };
    if is_in_rack(core.config.node_id) {
        return Vec::new();
    }
    let leader = replica.leader();
    let followers = leader.followers().iter().map(|it| it.node_id);
    followers
        .filter(|&id| is_in_rack(id) && image.is_active(id))
        .collect()
}

/// Returns the most advanced of these followers that is in sync and has `offset`.
fn most_advanced(replica: &Replica, nearby: &[NodeId], offset: Offset) -> Option<NodeId> {
    let leader = replica.leader();
    let candidates = leader.followers().iter().filter(|it| {
        let has_offset = it.log_start_offset <= offset && Some(offset) <= it.end;
        it.is_in_sync && has_offset && nearby.contains(&it.node_id)
    });
    candidates.max_by_key(|it| it.end).map(|it| it.node_id)
}

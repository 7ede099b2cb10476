//! Converts a leader's view of the followers outside its ISR into bytes, which add up over
//! partitions.

use ringlog_controller::BrokerLag;
use ringlog_protocol::types::NodeId;
use ringlog_state::metadata::MetadataImage;
use ringlog_state::partition::{CopiedRange, FollowerLag};

use crate::shard::kernel::replicas::replica::Replica;

/// A follower outside the ISR that no reassignment is adding.
pub(in crate::shard) struct ReplicaLag {
    pub(in crate::shard) node_id: NodeId,
    /// It is in a degraded log directory and does not keep up, whether or not the ISR needs it.
    pub(in crate::shard) is_degraded_and_behind: bool,
    /// `None` while it is unknown.
    pub(in crate::shard) measured: Option<BrokerLag>,
}

/// Returns nothing unless the replica leads.
pub(in crate::shard) fn replica_lags(image: &MetadataImage, replica: &Replica) -> Vec<ReplicaLag> {
    if !replica.is_leader() {
        return Vec::new();
    }
    let of = replica.partition();
    let leader = replica.leader();
    let lags = leader.follower_lags().filter_map(|lag| {
        let node_id = lag.node_id;
        let state = image.partition(of)?;
        let is_adding = image.partition_extra(of).adding.contains(&node_id);
        let is_degraded = image.is_degraded(state, node_id);
        // A very slow disk stalls again and again, and its broker is fenced each time.
        let is_watched = is_degraded || image.is_active(node_id);
        if is_adding || !is_watched || state.isr.contains(&node_id) {
            return None;
        }
        Some(ReplicaLag {
            node_id,
            is_degraded_and_behind: is_degraded && lag.is_behind,
            measured: in_bytes(replica, lag),
        })
    });
    lags.collect()
}

fn in_bytes(replica: &Replica, lag: &FollowerLag) -> Option<BrokerLag> {
    let CopiedRange { offsets, time } = lag.copied.as_ref()?;
    let size_from = |offset| replica.log().backlog_size(offset, u64::MAX);
    let missing_size = size_from(offsets.end);
    let copied_size = size_from(offsets.start).saturating_sub(missing_size);
    let millis = (time.as_millis() as u64).max(1);
    Some(BrokerLag {
        replica_count: 1,
        // The estimate can be 0, for example if retention has deleted all that it lacks.
        bytes: if lag.is_behind {
            missing_size.max(1)
        } else {
            0
        },
        bytes_per_second: copied_size.saturating_mul(1000) / millis,
    })
}

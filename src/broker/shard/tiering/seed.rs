//! The producer state with which a replica starts at its leader's local start offset. Without it,
//! the replica would store a retry of an earlier batch twice when it becomes the leader.

use ringlog_log_state::ProducerState;
use ringlog_protocol::metrics::Counter;
use ringlog_protocol::types::Offset;
use ringlog_storage::remote::{PartitionKeys, RemoteError, Store, read_newest, read_producers};

use super::state::{Activity, Tier, Tiering};
use crate::shard::kernel::core::Core;
use crate::shard::kernel::features::Feature;
use crate::shard::kernel::replicas::replica::Replica;

/// Returns the producers at `offset`. There are none unless a remote segment ends there: otherwise
/// the earlier records have been deleted, or are another cluster's.
pub(in crate::shard) async fn producers_at(
    core: &Core,
    replica: &Replica,
    offset: Offset,
) -> Option<ProducerState> {
    let (store, policy) = (Tiering::of(core).store.as_ref(), Tier::of(replica).policy());
    let (store, policy) = store.zip(policy)?;
    let descriptor = policy.descriptor(replica);
    let keys = PartitionKeys::new(&descriptor.directory, replica.partition().partition);
    let read = read(store, &keys, descriptor.generation, offset).await;
    read.inspect_err(|error| {
        core.metrics().count(Counter::RemoteErrors, 1);
        if Tiering::of(core).may_log(Activity::Read, core.reactor().now()) {
            logging::warn!(partition = %replica.log().partition(), %error,
                "the replica cannot start until it has read its producer state from the store");
        }
    })
    .ok()
}

async fn read(
    store: &Store,
    keys: &PartitionKeys,
    generation: u64,
    offset: Offset,
) -> Result<ProducerState, RemoteError> {
    let newest = read_newest(store, keys).await?;
    let segment = newest.and_then(|(_, manifest)| manifest.segment_of(offset - 1).copied());
    let Some(segment) =
        segment.filter(|it| it.end_offset == offset && it.id.term.generation == generation)
    else {
        return Ok(ProducerState::default());
    };
    match read_producers(store, keys, &segment).await {
        // Waiting would keep an idle partition under-replicated for ever.
        Err(error) if error.is_bad_object() => {
            logging::error!(%error, "the replica starts without its producer state; as the \
                leader it will not recognize retries of batches before offset {offset}");
            Ok(ProducerState::default())
        }
        producers => producers,
    }
}

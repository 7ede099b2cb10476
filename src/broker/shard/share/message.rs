//! The messages between the shard of a share consumer's connection and the owners of partitions.

use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use ringlog_config::ShareGroupSettings;
use ringlog_protocol::types::{ShardId, TopicIdPartition};
use ringlog_state::coordinator::Failure;
use ringlog_state::share_partition::{Acknowledgement, AcquiredRange, Holder, SessionEnd};

use super::persist;
use super::registry::{self, Shares, Watcher};
use super::watch::SessionWatch;
use crate::shard::kernel::core::Core;
use crate::shard::kernel::features::Feature;
use crate::shard::kernel::fetch::query::DeferredRange;

/// A message without a reply.
pub(in crate::shard) enum ShareNotice {
    /// A session has added a partition. The group may have been reset or deleted before.
    Joined(Arc<str>, TopicIdPartition),
    /// A session of this group has been closed.
    Closed(Arc<str>, Holder, SessionEnd),
    /// The sender may have records for this waiting fetch.
    Wake(u64),
    /// This fetch of the sender no longer waits.
    Unwatch(u64),
}

pub(in crate::shard) struct AcknowledgeItem {
    pub(super) group_id: Arc<str>,
    pub(super) holder: Holder,
    pub(super) partition: TopicIdPartition,
    pub(super) acknowledgements: Vec<Acknowledgement>,
}

/// How much a ShareFetch response can still take.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Capacity {
    /// The last batch may exceed it, unless the fetch has a record limit.
    pub(crate) record_count: u64,
    /// Bytes. The response's first batch may exceed it.
    pub(crate) size: usize,
    /// Bytes that the response memory budget has granted.
    pub(crate) memory_size: usize,
    /// The response has no records yet.
    pub(crate) is_unused: bool,
}

impl Capacity {
    pub(crate) fn is_exhausted(&self) -> bool {
        self.record_count == 0 || (!self.is_unused && self.size.min(self.memory_size) == 0)
    }
}

/// The terms on which a fetch acquires records.
#[derive(Clone, Copy, Debug)]
pub(crate) struct AcquireTerms {
    pub(crate) settings: ShareGroupSettings,
    pub(crate) capacity: Capacity,
    pub(crate) batch_size: i64,
    /// The fetch splits a batch rather than exceed its record count.
    pub(crate) has_record_limit: bool,
    /// The bytes that a partition must have before it starts a response.
    pub(crate) min_bytes: usize,
    /// The fetch waits only because of a load, and must be woken when that ends.
    pub(crate) awaits_load: bool,
}

pub(in crate::shard) struct AcquireQuery {
    pub(super) group_id: Arc<str>,
    pub(super) holder: Holder,
    pub(super) fetch: u64,
    pub(super) watch: Arc<SessionWatch>,
    /// The index of the owner's active partition to visit first.
    pub(super) rotation: usize,
    pub(super) terms: AcquireTerms,
}

/// One owner's part of a response.
pub(crate) struct Acquired {
    /// Only the partitions with records or an error.
    pub(crate) partitions: Vec<(TopicIdPartition, Result<AcquiredRecords, Failure>)>,
    pub(crate) capacity: Capacity,
    /// A partition may have records as soon as a load ends.
    pub(crate) is_loading: bool,
    /// The owner will wake the fetch.
    pub(super) is_watching: bool,
    /// The shards that some of its partitions have moved to.
    pub(super) new_owners: Vec<ShardId>,
}

#[derive(Default)]
pub(crate) struct AcquiredRecords {
    pub(crate) ranges: Vec<AcquiredRange>,
    /// Whole batches, which may also contain records that are not acquired.
    pub(crate) batches: Vec<Bytes>,
    /// Instead of `batches`: one batch that exceeds the granted memory.
    pub(crate) deferred: Option<DeferredRange>,
}

impl ShareNotice {
    /// Returns the message that carries it from this shard.
    pub(super) fn sent_by(self, core: &Core) -> impl FnOnce(&Rc<Core>) + use<> {
        let from = core.reactor().shard();
        move |core| receive(core, from, self)
    }
}

pub(super) fn receive(core: &Rc<Core>, from: ShardId, notice: ShareNotice) {
    match notice {
        ShareNotice::Joined(group_id, partition) => persist::verify(core, &group_id, partition),
        ShareNotice::Closed(group_id, holder, end) => {
            registry::release(core, &group_id, holder, end)
        }
        ShareNotice::Wake(fetch) => Shares::of(core).wake(fetch, from),
        ShareNotice::Unwatch(fetch) => {
            for hosted in Shares::of(core).unwatch(Watcher { shard: from, fetch }) {
                hosted.wake_next(core);
            }
        }
    }
}

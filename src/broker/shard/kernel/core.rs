//! One shard: what it owns, and its handle.

use std::cell::{OnceCell, RefCell};
use std::rc::Rc;
use std::sync::Arc;

use ringlog_base::batch::Decompressor;
use ringlog_base::metrics::ShardMetrics;
use ringlog_base::types::{ShardId, TopicIdPartition};
use ringlog_machines::metadata::OwnerTable;
use ringlog_runtime::io::Reactor;
use ringlog_settings::config::BrokerConfig;
use ringlog_storage::log::{DamageReport, Journals, Landmarks, LogError, TailBudget};

use super::activity::ConnectionSampler;
use super::broken_promise::{Broken, BrokenPromise};
use super::broker_connection::InterBrokerSecurity;
use super::budgets::NodeBudgets;
use super::calls::Peers;
use super::directories::Directories;
use super::features::Features;
use super::fetch::state::Fetches;
use super::gauges::Probe;
use super::image_log::ImageLog;
use super::items::{Incoming, ServerEvent};
use super::lifecycle::Lifecycle;
use super::metadata::state::MetadataState;
use super::progress::StartupProgress;
use super::replicas::cleaner::Cleaner;
use super::replicas::state::Replicas;
use super::replication::state::Replication;
use super::routing::Routing;
use super::seams::Seams;
use crate::profile::Recorder;

/// One core's part of the broker. Cheap to clone, stays on its shard.
#[derive(Clone)]
pub struct Shard {
    pub(in crate::shard) core: Rc<Core>,
}

pub(in crate::shard) struct Core {
    pub(in crate::shard) reactor: Reactor,
    pub(in crate::shard) config: Arc<BrokerConfig>,
    pub(in crate::shard) broken: Broken,
    pub(in crate::shard) landmarks: Landmarks,
    pub(in crate::shard) image_log: Option<ImageLog>,
    pub(in crate::shard) startup: StartupProgress,
    pub(in crate::shard) peers: Peers,
    pub(in crate::shard) inter_broker: InterBrokerSecurity,
    pub(in crate::shard) metrics: ShardMetrics,
    pub(in crate::shard) recorder: Recorder,
    /// Shared with the recorder.
    pub(in crate::shard) owners: Rc<RefCell<OwnerTable>>,
    pub(in crate::shard) directories: RefCell<Directories>,
    /// Shared by all directories.
    pub(in crate::shard) tail_budget: TailBudget,
    pub(in crate::shard) budgets: Arc<NodeBudgets>,
    pub(in crate::shard) journals: Journals,
    pub(in crate::shard) decompressor: RefCell<Decompressor>,
    pub(in crate::shard) probe: RefCell<Option<Probe>>,
    pub(in crate::shard) connection_sampler: OnceCell<ConnectionSampler>,
    // The fields of each of these are private to its submodule.
    pub(in crate::shard) metadata: MetadataState,
    pub(in crate::shard) replicas: Replicas,
    pub(in crate::shard) cleaner: Cleaner,
    pub(in crate::shard) fetches: Fetches,
    pub(in crate::shard) lifecycle: Lifecycle,
    pub(in crate::shard) replication: Replication,
    pub(in crate::shard) routing: Routing,
    pub(in crate::shard) features: Features,
    pub(in crate::shard) seams: Seams,
}

impl Shard {
    /// Returns the shard that owns a partition. That can change at any await.
    pub fn owner(&self, partition: TopicIdPartition) -> ShardId {
        self.core.owner(partition)
    }

    pub fn metrics(&self) -> &ShardMetrics {
        &self.core.metrics
    }

    /// Counts a produce request of `size` bytes, which the tail caches may keep in memory.
    pub(crate) fn produce_request_received(&self, size: usize) {
        self.core.note_work();
        self.core.tail_budget.request_received(size);
    }

    /// Lends the shard's decompressor, which keeps its state between batches.
    pub fn with_decompressor<T>(&self, use_it: impl FnOnce(&mut Decompressor) -> T) -> T {
        use_it(&mut self.core.decompressor.borrow_mut())
    }

    /// Gives a connection to a shard, this one included.
    pub fn hand_over(&self, to: ShardId, incoming: Incoming) {
        self.core.peers.tell(to, |core| {
            let server = core.server();
            let server = server.expect("shard 0 accepts when every shard serves");
            server(ServerEvent::Connection(incoming));
        });
    }
}

impl Core {
    pub(in crate::shard) fn shard_ids(&self) -> impl Iterator<Item = ShardId> + use<> {
        let count = u16::try_from(self.reactor.shard_count()).expect("shards fit a ShardId");
        (0..count).map(ShardId)
    }

    pub(in crate::shard) fn owner(&self, partition: TopicIdPartition) -> ShardId {
        self.owners.borrow().owner(partition)
    }

    /// Whether a simulation has this promise broken.
    pub(in crate::shard) fn breaks(&self, promise: BrokenPromise) -> bool {
        self.broken.promise == Some(promise)
    }

    /// The same, for one time in so many.
    pub(in crate::shard) fn breaks_one_in(&self, promise: BrokenPromise, count: u64) -> bool {
        self.breaks(promise) && self.reactor.random().is_multiple_of(count)
    }

    /// A read has failed, which the caller logs: a simulation compares damage with what it did.
    pub(in crate::shard) fn report_unreadable(&self, error: &LogError) {
        if let LogError::Corrupt { path, position, .. } = error
            && !self.breaks(BrokenPromise::HidesDamage)
        {
            self.landmarks.report(|| DamageReport::Unreadable {
                file: path.clone(),
                position: *position,
            });
        }
    }
}

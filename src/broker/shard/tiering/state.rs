//! The state of tiered storage on a shard and in a replica.

use std::any::Any;
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use ringlog_config::{BrokerConfig, RemoteSettings, TieringConfig};
use ringlog_io::store::ObjectStore;
use ringlog_io::{Reactor, SharedSemaphore};
use ringlog_protocol::types::{LeaderEpoch, Monotonic, Offset, TopicId};
use ringlog_storage::remote::catalog::Descriptor;
use ringlog_storage::remote::deletion::Borrowers;
use ringlog_storage::remote::{Limits, RemoteError, Store, Term, topic_directory};

use super::cache::{ReadCache, ReadMemory};
use super::shared_request::SharedRequests;
use super::standing::Standing;
use crate::shard::kernel::core::Core;
use crate::shard::kernel::features::Feature;
use crate::shard::kernel::replicas::replica::Replica;
use crate::shard::kernel::replication::throttle::Throttle;

/// A shard logs a failure at most this often, because an outage fails all partitions alike.
const LOG_INTERVAL: Duration = Duration::from_secs(30);

/// How often a throttled transfer looks at its rate limit.
const THROTTLE_INTERVAL: Duration = Duration::from_millis(20);

/// Parts that are read from the disk while every copier thread is busy.
const SPARE_PART_COUNT: usize = 2;

/// The state that the shards of a node share: its limits and its standing.
#[derive(Clone)]
pub(in crate::shard) struct NodeTiering {
    pub(super) copy: Throttle,
    pub(super) fetch: Throttle,
    pub(super) standing: Standing,
    /// Partitions that are uploading.
    pub(super) uploads: SharedSemaphore,
    /// Parts that are in memory for their upload.
    pub(super) parts: SharedSemaphore,
    pub(super) read_memory: ReadMemory,
}

impl NodeTiering {
    pub(in crate::shard) fn new(config: &BrokerConfig) -> NodeTiering {
        let settings = RemoteSettings::of(&config.settings);
        let part_count = settings.copier_threads + SPARE_PART_COUNT;
        NodeTiering {
            copy: Throttle::default(),
            fetch: Throttle::default(),
            standing: Standing::default(),
            uploads: SharedSemaphore::new(part_count),
            parts: SharedSemaphore::new(part_count),
            read_memory: ReadMemory::new(settings.read_memory_size),
        }
    }
}

/// The target sizes of what is stored and downloaded, in bytes.
#[derive(Clone, Copy)]
pub(super) struct Sizes {
    /// The unit of verification, and so the smallest download.
    pub(super) chunk: usize,
    /// One object of a segment.
    pub(super) part: usize,
    /// The largest download.
    pub(super) block: usize,
}

/// The work whose failures are logged independently.
#[derive(Clone, Copy)]
pub(super) enum Activity {
    Maintenance,
    Read,
    Corruption,
    FullDisk,
    Deletion,
    Configuration,
}

/// Owned by a shard.
pub(in crate::shard) struct Tiering {
    /// `None` unless `remote.log.storage.system.enable` is set.
    pub(super) store: Option<Store>,
    pub(super) settings: Cell<RemoteSettings>,
    pub(super) sizes: Sizes,
    pub(super) node: NodeTiering,
    pub(super) cache: ReadCache,
    /// The broker is shutting down, so requests stop waiting for the store.
    pub(super) is_draining: Cell<bool>,
    pub(super) descriptors: SharedRequests<TopicId, Result<(), RemoteError>>,
    pub(super) borrowers: SharedRequests<(), Result<Rc<Borrowers>, RemoteError>>,
    /// Indexed by [`Activity`].
    logged_at: [Cell<Option<Monotonic>>; 6],
}

impl Tiering {
    pub(in crate::shard) fn new(
        reactor: &Reactor,
        config: &BrokerConfig,
        store: Option<ObjectStore>,
        node: NodeTiering,
    ) -> Tiering {
        let (settings, shard_count) = (RemoteSettings::of(&config.settings), reactor.shard_count());
        // A simulation's segments are tiny, and must still have several parts and chunks.
        let chunk = if reactor.is_simulated() { 512 } else { 1 << 20 };
        Tiering {
            store: store.map(|backend| Store::new(reactor, backend)),
            settings: Cell::new(settings),
            sizes: Sizes {
                chunk,
                part: 8 * chunk,
                block: 4 * chunk,
            },
            cache: ReadCache::new(node.read_memory.clone(), shard_count),
            node,
            is_draining: Cell::new(false),
            descriptors: SharedRequests::new(),
            borrowers: SharedRequests::new(),
            logged_at: Default::default(),
        }
    }

    /// Returns whether a failure is to be logged now.
    pub(super) fn may_log(&self, activity: Activity, now: Monotonic) -> bool {
        let logged_at = &self.logged_at[activity as usize];
        let is_due = logged_at
            .get()
            .is_none_or(|at| now.since(at) >= LOG_INTERVAL);
        if is_due {
            logged_at.set(Some(now));
        }
        is_due
    }
}

/// Waits until the rate limit, which may change meanwhile, allows `size` more bytes.
pub(super) async fn pace(
    core: &Core,
    throttle: &Throttle,
    rate_of: fn(RemoteSettings) -> Option<u64>,
    size: usize,
) {
    while let Some(rate) = rate_of(Tiering::of(core).settings.get()) {
        if throttle.allowance(core.reactor().now(), rate).is_some() {
            return throttle.charge(size);
        }
        core.reactor().sleep(THROTTLE_INTERVAL).await;
    }
}

/// What a topic's settings ask of tiered storage.
#[derive(Clone)]
pub(super) struct Policy {
    pub(super) config: TieringConfig,
    pub(super) total: Limits,
    pub(super) local: Limits,
}

/// Owned by a replica. Its [`Session`] is apart, because that cannot leave the shard.
#[derive(Default)]
pub(in crate::shard) struct Tier {
    /// Also present while tiering is off and remote data is to be deleted.
    pub(super) policy: RefCell<Option<Arc<Policy>>>,
    /// Tiering was switched off during this leader epoch, and the manifest is not emptied yet.
    pub(super) purged_in: Cell<Option<LeaderEpoch>>,
    /// The replica has had its first settings.
    pub(super) is_configured: Cell<bool>,
    /// Tiering was on while the replica was open, so switching it off has asked for a deletion.
    pub(super) was_enabled: Cell<bool>,
    /// The latest term that the replica has claimed since it was opened.
    pub(super) claimed: Cell<Term>,
    /// The local start when tiering was switched on, or when the replica was opened.
    pub(super) first_start: Cell<Offset>,
    /// The log has its mark, or is getting it; see [`super::mark`].
    pub(super) is_marked: Cell<bool>,
    /// The replica is about to move to another shard, which interrupts its uploads.
    pub(in crate::shard) is_leaving: Cell<bool>,
}

impl Tier {
    pub(super) fn of(replica: &Replica) -> &Tier {
        let history: &dyn Any = replica.history();
        history
            .downcast_ref()
            .expect("no other feature keeps a history")
    }

    pub(super) fn policy(&self) -> Option<Arc<Policy>> {
        self.policy.borrow().clone()
    }
}

impl Policy {
    /// Returns where the topic's objects are, and the generation in which it writes them.
    pub(super) fn descriptor(&self, replica: &Replica) -> Descriptor {
        let name = replica.log().partition().topic.to_string();
        let (directory, generation, lenders) = match &self.config.restored_from {
            Some(source) => (
                source.directory.clone(),
                source.generation,
                source.lenders.clone(),
            ),
            None => (
                topic_directory(&name, replica.partition().topic_id),
                0,
                Vec::new(),
            ),
        };
        Descriptor {
            name,
            directory,
            generation,
            lenders,
        }
    }
}

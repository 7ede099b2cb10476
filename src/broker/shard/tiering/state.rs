//! The state of tiered storage on a shard and in a replica.

pub(super) mod detach;

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use super::cache::{ReadCache, ReadMemory};
use super::mark;
use super::session::Session;
use super::shared_request::SharedRequests;
use super::standing::Standing;
use crate::config::{BrokerConfig, RemoteSettings, TieringConfig, TopicSettings};
use crate::io::store::ObjectStore;
use crate::io::{Reactor, SharedSemaphore};
use crate::log_state::{LeaderEpochCache, LogState};
use crate::metrics::ShardGauge;
use crate::remote::catalog::Descriptor;
use crate::remote::deletion::Borrowers;
use crate::remote::{Limits, RemoteError, Store, Term, topic_directory};
use crate::shard::core::Core;
use crate::shard::gauges::gauge;
use crate::shard::replicas::replica::Replica;
use crate::shard::replication::throttle::Throttle;
use crate::types::{LeaderEpoch, Monotonic, Offset, ShardId, TopicId};

/// A shard logs a failure at most this often, because an outage fails all partitions alike.
const LOG_INTERVAL: Duration = Duration::from_secs(30);

/// How often a throttled transfer looks at its rate limit.
const THROTTLE_INTERVAL: Duration = Duration::from_millis(20);

/// Parts that are read from the disk while every copier thread is busy.
const SPARE_PART_COUNT: usize = 2;

/// What the shards of a node share: its limits and its standing.
#[derive(Clone)]
pub(in crate::shard) struct NodeTiering {
    pub(super) copy: Throttle,
    pub(super) fetch: Throttle,
    pub(super) standing: Standing,
    /// Partitions that are uploading.
    pub(super) uploads: SharedSemaphore,
    /// Parts that are in memory for their upload.
    pub(super) parts: SharedSemaphore,
    read_memory: ReadMemory,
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

    /// Applies the dynamic broker settings.
    pub(in crate::shard) fn configure(&self, settings: RemoteSettings) {
        self.settings.set(settings);
    }

    pub(in crate::shard) fn begin_draining(&self) {
        self.is_draining.set(true);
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

impl Core {
    /// Waits until the rate limit, which may change meanwhile, allows `size` more bytes.
    pub(super) async fn pace(
        &self,
        throttle: &Throttle,
        rate_of: fn(RemoteSettings) -> Option<u64>,
        size: usize,
    ) {
        while let Some(rate) = rate_of(self.tiering.settings.get()) {
            if throttle.allowance(self.reactor.now(), rate).is_some() {
                return throttle.charge(size);
            }
            self.reactor.sleep(THROTTLE_INTERVAL).await;
        }
    }

    pub(in crate::shard) fn set_tiering_gauges(&self, replicas: &[Rc<Replica>]) {
        let (mut size, mut segment_count, mut lag, mut failing_count) = (0, 0, 0, 0);
        for replica in replicas.iter().filter(|it| it.is_leader()) {
            let session = replica.session();
            let is_failing = session.as_ref().map(|it| it.is_failing());
            failing_count += i64::from(match self.tiering.store {
                Some(_) => is_failing == Some(true),
                None => replica.tier.is_enabled(),
            });
            let Some(policy) = replica.tier.policy().filter(|it| it.config.is_enabled) else {
                continue;
            };
            let manifest = session.and_then(|it| it.manifest());
            size += manifest.as_ref().map_or(0, |it| it.size());
            segment_count += manifest.as_ref().map_or(0, |it| it.segments().len());
            if !policy.config.is_copy_disabled {
                let copied_end = manifest.map_or(0, |it| it.end_offset());
                lag += (replica.log()).rolled_size_after(copied_end.max(replica.local_start()));
            }
        }
        let mut memory_size = self.tiering.cache.index_size();
        // The gauges of all shards are added up.
        if self.reactor.shard() == ShardId(0) {
            memory_size += self.tiering.node.read_memory.used_size();
            let is_held = self.tiering.node.standing.copy_hold().is_some();
            self.metrics
                .set_gauge(ShardGauge::RemoteCopyHold, is_held.into());
        }
        for (name, value) in [
            (ShardGauge::RemoteSizeBytes, gauge(size)),
            (ShardGauge::RemoteSegments, gauge(segment_count)),
            (ShardGauge::RemoteCopyLagBytes, gauge(lag)),
            (ShardGauge::RemoteFailingPartitions, failing_count),
            (ShardGauge::RemoteReadMemoryBytes, gauge(memory_size)),
        ] {
            self.metrics.set_gauge(name, value);
        }
    }
}

/// What a topic's settings ask of tiered storage.
#[derive(Clone)]
pub(super) struct Policy {
    pub(super) config: TieringConfig,
    pub(super) total: Limits,
    pub(super) local: Limits,
}

/// Owned by a replica.
#[derive(Default)]
pub(in crate::shard) struct Tier {
    is_enabled: Cell<bool>,
    /// Also present while tiering is off and remote data is to be deleted.
    policy: RefCell<Option<Rc<Policy>>>,
    /// It may be that of an earlier leadership; see [`Replica::session`].
    pub(super) session: RefCell<Option<Rc<Session>>>,
    /// Tiering was switched off during this leader epoch, and the manifest is not emptied yet.
    pub(super) purged_in: Cell<Option<LeaderEpoch>>,
    /// The replica has had its first settings.
    is_configured: Cell<bool>,
    /// Tiering was on while the replica was open, so switching it off has asked for a deletion.
    was_enabled: Cell<bool>,
    /// The latest term that the replica has claimed since it was opened.
    pub(super) claimed: Cell<Term>,
    /// The local start when tiering was switched on, or when the replica was opened.
    pub(super) first_start: Cell<Offset>,
    /// The log has its mark, or is getting it; see [`super::mark`].
    pub(super) is_marked: Cell<bool>,
    /// The follower is downloading a producer snapshot.
    pub(in crate::shard) is_seeding: Cell<bool>,
    /// The replica is about to move to another shard, so no upload starts.
    pub(in crate::shard) is_leaving: Cell<bool>,
}

impl Tier {
    #[inline]
    pub(in crate::shard) fn is_enabled(&self) -> bool {
        self.is_enabled.get()
    }

    pub(super) fn policy(&self) -> Option<Rc<Policy>> {
        self.policy.borrow().clone()
    }
}

impl Replica {
    pub(in crate::shard) fn configure_tier(&self, core: &Core, settings: &TopicSettings) {
        let (tier, config) = (&self.tier, &settings.tiering);
        let is_switched = tier.is_enabled.replace(config.is_enabled) != config.is_enabled
            || tier
                .policy()
                .is_some_and(|it| it.config.disable_count != config.disable_count);
        let may_purge = config.deletes_on_disable || config.disable_count > 0;
        let may_have_stale_mark = if tier.is_configured.replace(true) {
            is_switched
        } else {
            !config.is_enabled && may_purge
        };
        if may_have_stale_mark {
            mark::start_removal(core, self);
        }
        tier.was_enabled.update(|was| was || config.is_enabled);
        if is_switched {
            tier.session.take();
            tier.first_start.set(self.local_start());
            if self.is_leader() && !config.is_enabled {
                tier.purged_in.set(Some(self.leader().leader_epoch()));
            }
        }
        let limits = |age, size| {
            if settings.cleanup_policy.delete {
                Limits { age, size }
            } else {
                Limits::default()
            }
        };
        let policy = (tier.was_enabled.get() || may_purge).then(|| Policy {
            config: config.clone(),
            total: limits(settings.retention, settings.retention_bytes),
            local: limits(config.local_retention, config.local_retention_bytes),
        });
        tier.policy.replace(policy.map(Rc::new));
        let tiering = &core.tiering;
        if config.is_enabled
            && tiering.store.is_none()
            && tiering.may_log(Activity::Configuration, core.reactor.now())
        {
            logging::error!(partition = %self.log().partition(),
                "the topic has remote.storage.enable=true, but this broker has no store: as the \
                 leader it serves no remote records and deletes no local ones. Set \
                 remote.log.storage.system.enable and remote.log.storage.url");
        }
    }

    /// Returns the session of the current leadership, if it has begun.
    pub(super) fn session(&self) -> Option<Rc<Session>> {
        let session = self.tier.session.borrow();
        let is_current = |it: &&Rc<Session>| {
            self.is_leader() && self.leader().check_leadership(it.leader_epoch).is_ok()
        };
        session.as_ref().filter(is_current).cloned()
    }

    /// Returns where the topic's objects are, and the generation in which it writes them.
    pub(super) fn descriptor(&self, policy: &Policy) -> Descriptor {
        let name = self.log().partition().topic.to_string();
        let (directory, generation, lenders) = match &policy.config.restored_from {
            Some(source) => (
                source.directory.clone(),
                source.generation,
                source.lenders.clone(),
            ),
            None => (
                topic_directory(&name, self.partition().topic_id),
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

    /// Returns the first offset of the local log. It borrows the log's state.
    pub(in crate::shard) fn local_start(&self) -> Offset {
        self.log().state().log_start_offset
    }

    /// Returns the first offset that consumers can read, in the store or locally. It is unknown to
    /// the followers of a tiered partition, and to its leader until that has read the manifest.
    pub(in crate::shard) fn readable_start(&self) -> Option<Offset> {
        let local_start = self.local_start();
        if !self.tier.is_enabled() || local_start == 0 {
            return Some(local_start);
        }
        Some(self.session()?.manifest()?.readable_start(local_start))
    }

    /// Returns an offset below which all records are known to be deleted.
    pub(in crate::shard) fn known_start(&self) -> Offset {
        self.readable_start().unwrap_or(0)
    }

    /// Returns whether `offset` is, or may be, only in the store.
    pub(in crate::shard) fn is_remote(&self, offset: Offset) -> bool {
        self.tier.is_enabled() && offset < self.local_start() && offset >= self.known_start()
    }

    /// Returns the leader epochs of the remote and the local records, if `epoch` precedes the local
    /// ones. Without a manifest the local epochs must do, so that an outage of the store does not
    /// keep a consumer from validating its position in the local log.
    pub(in crate::shard) fn epochs_with_remote(
        &self,
        log: &LogState,
        epoch: LeaderEpoch,
    ) -> Option<LeaderEpochCache> {
        let local = log.epochs.entries();
        let is_earlier = local.first().is_none_or(|first| epoch < first.epoch);
        let session = (self.session()).filter(|_| is_earlier && self.tier.is_enabled())?;
        let mut epochs = session.manifest()?.epochs.clone();
        epochs.truncate_from_end(log.log_start_offset);
        for entry in local {
            epochs.assign(entry.epoch, entry.start_offset);
        }
        Some(epochs)
    }

    /// Returns the bytes of the remote segments, on a leader that has read its manifest.
    pub(in crate::shard) fn remote_size(&self) -> Option<u64> {
        let session = self.session().filter(|_| self.tier.is_enabled())?;
        Some(session.manifest()?.size())
    }
}

//! Log compaction in the background. Every shard cleans its own logs, one at a time in each log
//! directory, so a disk that hangs delays only its own partitions.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use ringlog_config::{CleanerConfig, CompactionConfig, Settings};
use ringlog_io::Notify;
use ringlog_protocol::metrics::{Counter, Gauge, Work};
use ringlog_protocol::types::{Monotonic, TopicId, TopicIdPartition};
use ringlog_state::partition::Isolation;
use ringlog_storage::log::{CleanReport, CleanRequest, CleanerResources, LogDirectory, LogError};

use super::replica::Replica;
use crate::shard::kernel::core::Core;

/// The wait after a partition's first failure. It doubles with each further one, up to the maximum.
const RETRY_DELAY_MIN: Duration = Duration::from_secs(1);
const RETRY_DELAY_MAX: Duration = Duration::from_secs(3600);

/// Partitions that a round examines before it yields.
const EXAMINED_COUNT_MAX: usize = 32;

/// One shard's cleaner.
pub(in crate::shard) struct Cleaner {
    resources: CleanerResources,
    config: Cell<CleanerConfig>,
    /// The compacted topics.
    topics: RefCell<BTreeMap<TopicId, CompactionConfig>>,
    /// The partitions whose last pass failed.
    failures: RefCell<BTreeMap<TopicIdPartition, Failure>>,
    changed: Notify,
}

#[derive(Clone, Copy)]
struct Failure {
    retry_at: Monotonic,
    delay: Duration,
}

impl Cleaner {
    pub(in crate::shard) fn new(broker: &Settings, resources: CleanerResources) -> Cleaner {
        Cleaner {
            resources,
            config: Cell::new(CleanerConfig::of(broker)),
            topics: RefCell::default(),
            failures: RefCell::default(),
            changed: Notify::new(),
        }
    }

    pub(in crate::shard) fn is_enabled(&self) -> bool {
        self.config.get().is_enabled
    }

    pub(in crate::shard) fn configure(&self, broker: &Settings) {
        self.config.set(CleanerConfig::of(broker));
        self.changed.notify_all();
    }

    /// Sets a topic's settings; `None` if it is not compacted or was deleted.
    pub(in crate::shard) fn configure_topic(&self, id: TopicId, config: Option<CompactionConfig>) {
        let mut topics = self.topics.borrow_mut();
        if let Some(config) = config {
            topics.insert(id, config);
            self.changed.notify_all();
        } else if topics.remove(&id).is_some() {
            let mut failures = self.failures.borrow_mut();
            failures.retain(|partition, _| partition.topic_id != id);
        }
    }

    pub(super) fn forget(&self, partition: &TopicIdPartition) {
        self.failures.borrow_mut().remove(partition);
    }

    pub(in crate::shard) fn topic(&self, id: TopicId) -> Option<CompactionConfig> {
        self.topics.borrow().get(&id).copied()
    }

    /// Records a failure, and returns the time until the next attempt.
    fn record_failure(&self, partition: TopicIdPartition, now: Monotonic) -> Duration {
        let mut failures = self.failures.borrow_mut();
        let doubled = failures.get(&partition).map(|failure| 2 * failure.delay);
        let delay = doubled.unwrap_or(RETRY_DELAY_MIN).min(RETRY_DELAY_MAX);
        let retry_at = now + delay;
        failures.insert(partition, Failure { retry_at, delay });
        delay
    }
}

/// Starts this shard's cleaning of each log directory.
pub(in crate::shard) fn start(core: &Rc<Core>) {
    for (_, directory) in core.opened_directories() {
        let cleaning = run(Rc::clone(core), directory);
        core.reactor.spawn_background(cleaning).detach();
    }
}

async fn run(core: Rc<Core>, directory: LogDirectory) {
    while !core.has_ended() && !directory.has_failed() {
        back_off(&core).await;
        while round(&core, &directory).await {}
    }
}

/// Waits for `log.cleaner.backoff.ms`, and until there is something that could be cleaned.
async fn back_off(core: &Core) {
    let (cleaner, began) = (&core.cleaner, core.reactor.now());
    loop {
        let changed = cleaner.changed.notified();
        let waited = core.reactor.now().since(began);
        let left = cleaner.config.get().backoff.saturating_sub(waited);
        if !cleaner.is_enabled() || cleaner.topics.borrow().is_empty() {
            changed.await;
        } else if left.is_zero() {
            return;
        } else {
            core.reactor
                .timeout(left.min(RETRY_DELAY_MAX), changed)
                .await;
        }
    }
}

/// Gives each partition that is due one pass. Returns whether one of them needs another.
async fn round(core: &Core, directory: &LogDirectory) -> bool {
    let mut partitions = Vec::new();
    for replica in compacted_replicas(core) {
        if replica.log().directory() == directory.path() {
            partitions.push(replica.partition());
        }
    }
    let mut has_more = false;
    for some in partitions.chunks(EXAMINED_COUNT_MAX) {
        for replica in some.iter().filter_map(|partition| core.replica(partition)) {
            has_more |= clean(core, &replica)
                .await
                .is_some_and(|report| report.is_partial);
        }
        core.reactor.yield_now().await;
    }
    has_more
}

fn compacted_replicas(core: &Core) -> Vec<Rc<Replica>> {
    let mut replicas = core.replicas.all();
    replicas.retain(|replica| core.cleaner.topic(replica.partition().topic_id).is_some());
    replicas
}

/// Returns whether all replicas are in the ISR, and so have every committed tombstone and marker.
/// A replica that missed one would keep deleted values, or take aborted records for committed.
fn is_fully_replicated(core: &Core, partition: TopicIdPartition) -> bool {
    let image = core.image();
    let state = image.partition(partition);
    state.is_some_and(|it| it.replicas.iter().all(|id| it.isr.contains(id)))
}

async fn clean(core: &Core, replica: &Replica) -> Option<CleanReport> {
    let (cleaner, id, began) = (&core.cleaner, replica.partition(), core.reactor.now());
    let failure = cleaner.failures.borrow().get(&id).copied();
    if failure.is_some_and(|failure| began < failure.retry_at) {
        return None;
    }
    let config = cleaner.topic(id.topic_id)?;
    let keeps_tombstones = !is_fully_replicated(core, id);
    // A pass ends when its topic's settings or ISR change, because it may no longer be allowed.
    let is_wanted = || {
        cleaner.is_enabled()
            && cleaner.topic(id.topic_id) == Some(config)
            && (keeps_tombstones || is_fully_replicated(core, id))
    };
    let request = CleanRequest {
        config,
        stable_end: replica.read_bound(Isolation::ReadCommitted),
        now: core.expiry_time(),
        keeps_tombstones,
        resources: &cleaner.resources,
        settings: &|| is_wanted().then(|| cleaner.config.get()),
    };
    let partition = replica.log().partition();
    let cleaning = core.working(Work::Compaction, replica.log().clean(&request));
    let report = match cleaning.await {
        Ok(report) => report,
        // The pass was cancelled, or the directory's failure has been logged.
        Err(LogError::Closed | LogError::Failed { .. } | LogError::Full { .. }) => return None,
        Err(_) if !is_wanted() => return None,
        Err(error) => {
            let retry_in_s = cleaner.record_failure(id, core.reactor.now()).as_secs();
            core.metrics.count(Counter::CleanerFailures, 1);
            logging::error!(%partition, %error, retry_in_s,
                "failed to compact the partition; it keeps its records, and other partitions are \
                 still compacted");
            return None;
        }
    };
    cleaner.failures.borrow_mut().remove(&id);
    let report = report?;
    logging::info!(
        %partition,
        clean_end = report.clean_end,
        removed_records = report.removed_count,
        bytes_before = report.size_before,
        bytes_after = report.size_after,
        key_map_full = report.is_partial,
        ms = core.reactor.now().since(began).as_millis(),
        "compacted the log"
    );
    Some(report)
}

pub(in crate::shard) fn set_gauges(core: &Core) {
    let replicas = compacted_replicas(core);
    let dirty_size: u64 = replicas.iter().map(|it| it.log().dirty_size()).sum();
    let failed_count = core.cleaner.failures.borrow().len();
    core.metrics
        .set_gauge(Gauge::CleanerDirtyBytes, dirty_size as i64);
    core.metrics
        .set_gauge(Gauge::UncleanablePartitions, failed_count as i64);
}

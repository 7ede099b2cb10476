//! Background verification: shard 0 schedules the steps, and each log's owner reads.
//!
//! Each log directory has its own task, so a hung disk delays no other. The tasks share one rate.
//! All progress stays on shard 0, so it does not depend on which shard owns a partition, and a
//! shard wakes only for a step in one of its logs or at the start of a pass.

mod pass;
mod progress;

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::AtomicI64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use ringlog_log_state::UnverifiedRange;
use ringlog_protocol::metrics::{Gauge, Work};
use ringlog_protocol::types::{Monotonic, ShardId, TopicIdPartition};
use ringlog_storage::log::{Log, LogError, VerifyCursor, VerifyPace, VerifyStop};

use self::pass::{Outcome, Uptime};
use self::progress::Progress;
use crate::shard::kernel::calls::ReplyTo;
use crate::shard::kernel::core::Core;
use crate::shard::kernel::directories::{METADATA_TOPIC_ID, storage};
use crate::shard::kernel::error::ShardError;

/// Verification begins no later than this after startup, when other reads are more urgent.
const STARTUP_DELAY_MAX: Duration = Duration::from_secs(600);

/// The wait before the next step in a log that is moving to another shard.
const MOVE_BACKOFF: Duration = Duration::from_millis(100);

/// A single node's metadata log, which shard 0 owns without a replica.
const METADATA_LOG: TopicIdPartition = TopicIdPartition {
    topic_id: METADATA_TOPIC_ID,
    partition: 0,
};

/// The `verified_since` of each log directory. Shard 0 writes it, and all shards read it.
#[derive(Clone)]
pub(in crate::shard) struct VerifiedTimes(Arc<[AtomicI64]>);

impl VerifiedTimes {
    /// All ages are 0 until verification starts.
    pub(in crate::shard) fn new(directory_count: usize) -> VerifiedTimes {
        let times = (0..directory_count).map(|_| AtomicI64::new(Uptime::MAX));
        VerifiedTimes(times.collect())
    }
}

/// One shard's state. Only shard 0 uses more than `verified_since`.
pub(in crate::shard) struct Verifier {
    verified_since: VerifiedTimes,
    /// By index in `log.dirs`.
    directories: RefCell<BTreeMap<usize, Rc<Progress>>>,
    /// The configured rate has paid for all earlier reads at this time.
    paid_at: Cell<Monotonic>,
}

impl Verifier {
    pub(in crate::shard) fn new(verified_since: VerifiedTimes) -> Verifier {
        Verifier {
            verified_since,
            directories: RefCell::default(),
            paid_at: Cell::new(Monotonic(0)),
        }
    }
}

fn uptime(core: &Core) -> Uptime {
    core.reactor.now().since(Monotonic(0)).as_millis() as Uptime
}

/// On shard 0: verifies the online directories until the broker stops.
pub(in crate::shard) fn start(core: &Rc<Core>) {
    let Some(bytes_per_second) = core.config.log_verify_bytes_per_second else {
        return;
    };
    for (id, directory) in core.online_directories() {
        let index = core.log_dir_index(directory.path());
        let index = usize::from(index.expect("it is in log.dirs"));
        let progress = Rc::new(Progress::new(id, directory, uptime(core)));
        let mut directories = core.verifier.directories.borrow_mut();
        directories.insert(index, Rc::clone(&progress));
        let scan = Scan {
            core: Rc::clone(core),
            index,
            progress,
            pace: VerifyPace { bytes_per_second },
        };
        scan.publish();
        core.reactor.spawn(scan.run()).detach();
    }
}

/// On shard 0: saves a directory's progress. Fails only if the directory has failed.
pub(in crate::shard) async fn save_at_shutdown(
    core: &Core,
    index: usize,
) -> Result<(), ShardError> {
    let progress = core.verifier.directories.borrow().get(&index).cloned();
    match progress {
        Some(progress) => progress.save(core).await.map_err(storage),
        None => Ok(()),
    }
}

pub(in crate::shard) fn set_gauges(core: &Core) {
    let (now, mut age_ms_max) = (uptime(core), 0);
    for (index, directory) in core.opened_directories() {
        let mut logs = directory.open_logs().visit();
        if !directory.is_lost() && logs.any(|log| !log.sealed_offsets().is_empty()) {
            let since = core.verifier.verified_since.0[index].load(Relaxed);
            age_ms_max = now.saturating_sub(since).max(age_ms_max);
        }
    }
    core.metrics
        .set_gauge(Gauge::OldestUnverifiedAge, age_ms_max / 1000);
}

/// The task of one log directory, on shard 0. A method returns `None` when the task must end.
struct Scan {
    core: Rc<Core>,
    index: usize,
    progress: Rc<Progress>,
    pace: VerifyPace,
}

impl Scan {
    async fn run(self) -> Option<()> {
        let (core, progress) = (&self.core, &self.progress);
        let interval = core.config.log_verify_interval;
        if !progress.load(core).await && !self.list_logs().await?.is_empty() {
            // Without a file, every restart would reset the age.
            progress.mark_changed();
        }
        self.publish();
        let saving = Rc::clone(progress).save_periodically(Rc::clone(core));
        core.reactor.spawn(saving).detach();
        core.reactor.sleep(interval.min(STARTUP_DELAY_MAX)).await;
        loop {
            self.check_running()?;
            if progress.pass().current().is_none() {
                let now = uptime(core);
                let logs = self.list_logs().await?;
                progress.update(|pass| pass.begin(now, logs));
            }
            while let Some(log) = progress.current() {
                self.take_turn(log).await?;
            }
            self.publish();
            let elapsed = progress.pass().elapsed(uptime(core));
            core.reactor.sleep(interval.saturating_sub(elapsed)).await;
        }
    }

    fn check_running(&self) -> Option<()> {
        self.progress.is_running(&self.core).then_some(())
    }

    fn publish(&self) {
        let since = self.progress.pass().verified_since();
        self.core.verifier.verified_since.0[self.index].store(since, Relaxed);
    }

    /// Returns the sealed offsets of the directory's logs on all shards.
    async fn list_logs(&self) -> Option<Vec<UnverifiedRange>> {
        let (index, mut logs) = (self.index, Vec::new());
        let list = async move |core: Rc<Core>| list_own_logs(&core, index);
        for reply in self.core.ask_all(list) {
            logs.extend(reply.await?);
        }
        self.check_running()?;
        logs.sort_by_key(|it| it.partition);
        Some(logs)
    }

    /// Verifies one segment of a log, or the rest of one.
    async fn take_turn(&self, log: UnverifiedRange) -> Option<()> {
        let (core, mut cursor) = (&self.core, VerifyCursor::new(log.offsets));
        loop {
            self.check_running()?;
            let began = core.reactor.now();
            let reply = self.ask_owner(log.partition, cursor).await?;
            // Logs that close for a shutdown must stay in the pass.
            self.check_running()?;
            cursor = reply.cursor;
            self.progress
                .update(|pass| pass.advance(cursor.remaining(), reply.outcome));
            self.publish();
            if reply.read_size > 0 {
                let paid_at = &core.verifier.paid_at;
                paid_at.update(|it| it.max(began) + self.pace.time_for(reply.read_size));
                let pause = paid_at.get().since(core.reactor.now());
                core.reactor.sleep(pause).await;
            }
            match reply.outcome {
                Outcome::InsideSegment => {}
                Outcome::Moving => core.reactor.sleep(MOVE_BACKOFF).await,
                _ => return Some(()),
            }
        }
    }

    async fn ask_owner(&self, partition: TopicIdPartition, cursor: VerifyCursor) -> Option<Reply> {
        let (index, pace) = (self.index, self.pace);
        // Neither the metadata log nor a partition that only the file names has a route.
        let is_known = self.core.image().partition(partition).is_some();
        let owner = if is_known {
            self.core.route(partition)
        } else {
            ShardId(0)
        };
        let call = move |core: &Rc<Core>, to: ReplyTo<Reply>| {
            // The log could move before a task starts, but not once the task refers to it.
            let (log, owner) = (find_log(core, index, partition), Rc::clone(core));
            let stepping = async move { owner.send_reply(to, step(log, cursor, pace).await) };
            let stepping = core.working(Work::Verification, stepping);
            core.reactor.spawn_background(stepping).detach();
        };
        self.core.ask(owner, call).await
    }
}

/// The result of a step on a log's owner.
struct Reply {
    cursor: VerifyCursor,
    read_size: u64,
    outcome: Outcome,
}

fn list_own_logs(core: &Core, index: usize) -> Vec<UnverifiedRange> {
    let replicas = core.replicas.all();
    let partitions = replicas.iter().map(|it| it.partition());
    let ranges = partitions.chain([METADATA_LOG]).filter_map(|partition| {
        let offsets = find_log(core, index, partition)?.sealed_offsets();
        (!offsets.is_empty()).then_some(UnverifiedRange { partition, offsets })
    });
    ranges.collect()
}

/// Returns this shard's log of a partition, if it is in the directory at `index`.
fn find_log(core: &Core, index: usize, partition: TopicIdPartition) -> Option<Log> {
    let directory = core.directory_at(index)?;
    if partition == METADATA_LOG {
        let mut logs = directory.open_logs().visit();
        return logs.find(|log| log.topic_id() == METADATA_TOPIC_ID);
    }
    let log = core.replica(&partition)?.log().clone();
    (log.directory() == directory.path()).then_some(log)
}

async fn step(log: Option<Log>, mut cursor: VerifyCursor, pace: VerifyPace) -> Reply {
    let Some(log) = log else {
        // It is deleted or offline, or has moved to another directory.
        return Reply {
            cursor,
            read_size: 0,
            outcome: Outcome::EndOfLog,
        };
    };
    let step = log.verify_step(&mut cursor, pace).await;
    let outcome = match step.stop {
        Ok(VerifyStop::InsideSegment) => Outcome::InsideSegment,
        Ok(VerifyStop::Leaving) => Outcome::Moving,
        Ok(VerifyStop::EndOfSegment) => Outcome::EndOfSegment,
        Ok(VerifyStop::EndOfRange) => Outcome::EndOfLog,
        // A directory logs its own failure.
        Err(LogError::Closed | LogError::Failed { .. } | LogError::Full { .. }) => {
            Outcome::EndOfLog
        }
        Err(error) => {
            let partition = log.partition();
            logging::warn!(%partition, %error,
                "failed to verify a segment; the next pass will retry");
            Outcome::Unreadable
        }
    };
    Reply {
        cursor,
        read_size: step.read_size,
        outcome,
    }
}

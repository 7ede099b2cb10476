//! Carries out one move between log directories: copies the log while the replica serves, then
//! closes the replica briefly for the switch. `log::future` makes the switch crash-safe.

use std::rc::Rc;
use std::time::Duration;

use futures_lite::future;
use ringlog_controller::{ClusterReply, ClusterRequest, ControllerRequest};
use ringlog_protocol::types::{DirectoryId, TopicIdPartition};
use ringlog_storage::log::{
    COLD_READ_SIZE, Chunk, FutureLog, Log, LogDirectory, LogError, ReplicateError,
};

use super::moves::Move;
use crate::shard::kernel::core::{Core, Shard};
use crate::shard::kernel::replication::throttle::CopyLimit;

/// The most bytes that may be left to copy when the replica is closed.
const BACKLOG_SIZE_MAX: u64 = 4 << 20;

/// How often a move looks at the throttle, and repeats a request to the controller.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

pub(super) async fn run(core: Rc<Core>, job: Rc<Move>, source: Log) {
    let (partition, directory) = (source.partition(), job.target.path().display());
    match carry_out(&core, &job, &source).await {
        Ok(()) => logging::info!(%partition, %directory, "moved the replica"),
        Err(ReplicateError::Log(LogError::Closed)) => {
            logging::info!(%partition, %directory, "cancelled the move of the replica");
        }
        Err(error) => logging::warn!(%partition, %directory, %error,
            "failed to move the replica; fix the cause and request the move again"),
    }
    let moves = &core.replicas.moves;
    moves.running.borrow_mut().remove(&job.partition);
    job.has_ended.set(true);
    job.changed.notify_all();
}

/// [`LogError::Closed`] means that the move was cancelled, or that the replica is gone.
async fn carry_out(core: &Rc<Core>, job: &Move, source: &Log) -> Result<(), ReplicateError> {
    let future = Rc::new(FutureLog::create(source, &job.target).await?);
    job.future.replace(Some(Rc::clone(&future)));
    job.changed.notify_all();
    logging::info!(partition = %source.partition(), directory = %job.target.path().display(),
        bytes = source.size_in_bytes(), "moving the replica");
    match copy(core, job, &future).await {
        Ok(origin) => switch(core, job, &future, origin).await,
        Err(error) => {
            future.abandon().await;
            Err(error)
        }
    }
}

/// Copies until little is left and the controller can record the switch. Returns the source's
/// directory.
async fn copy(
    core: &Rc<Core>,
    job: &Move,
    future: &FutureLog,
) -> Result<(DirectoryId, LogDirectory), ReplicateError> {
    let source = future.source();
    let is_over = || {
        let replica = core.replica(&job.partition);
        let is_open = replica.is_some_and(|it| future.is_copy_of(it.log()));
        if job.is_automatic.get() && !suits_balancer(core, job) {
            job.is_cancelled.set(true);
        }
        job.is_cancelled.get() || source.is_closed() || !is_open || is_stopping(core)
    };
    let permit = async { Some(core.replicas.moves.copying.acquire(1).await) };
    let ended = async {
        while !is_over() {
            let changed = job.changed.notified();
            core.reactor.timeout(10 * RETRY_INTERVAL, changed).await;
        }
        None
    };
    let _permit = future::or(permit, ended).await;
    while !is_over() {
        let Some(chunk) = read_throttled(core, job, future).await? else {
            continue;
        };
        future.append(chunk.records).await?;
        core.reactor.yield_now().await;
        if !chunk.is_last {
            continue;
        }
        future.copy().flush_all().await?;
        let mut online = core.online_directories().into_iter();
        let origin = online.find(|(_, it)| it.path() == source.directory());
        let origin = origin.ok_or(LogError::Closed)?;
        // This changes nothing, but shows that the replica would not stay closed for long.
        if core.metadata_directory().has_failed() || !assign(core, job.partition, origin.0).await {
            core.reactor.sleep(RETRY_INTERVAL).await;
        } else if future.backlog_size(BACKLOG_SIZE_MAX) <= BACKLOG_SIZE_MAX
            && !is_over()
            && let Some(replica) = core.replica(&job.partition)
        {
            core.drain(&[Rc::clone(&replica)]).await;
            if !is_over() {
                return Ok(origin);
            }
            replica.is_draining.set(false);
        }
    }
    Err(LogError::Closed.into())
}

fn suits_balancer(core: &Core, job: &Move) -> bool {
    core.replication.throttles.allows_automatic_moves()
        && !core.dynamic().is_cordoned(job.target.path())
        && !job.target.space().is_low()
}

/// Reads the next chunk, or pauses and returns `None`. An operator's throttle replaces the
/// balancer's.
async fn read_throttled(
    core: &Core,
    job: &Move,
    future: &FutureLog,
) -> Result<Option<Chunk>, LogError> {
    let (throttles, rates) = (&core.replication.throttles, core.replication.rates());
    let now = core.reactor.now();
    let reservation;
    let (throttle, allowance) = if let Some(rate) = rates.log_dirs {
        let allowance = throttles.log_dirs.allowance(now, rate);
        (&throttles.log_dirs, allowance.ok_or(RETRY_INTERVAL))
    } else if let Some(rate) = rates.balancer.filter(|_| job.is_automatic.get()) {
        // The balancer moves a replica between directories only if its disk is filling up.
        let limit = CopyLimit {
            rate,
            is_urgent: true,
        };
        reservation = throttles.reserve_copy(now, limit, COLD_READ_SIZE);
        let size = reservation.as_ref().map(|it| it.size);
        (&throttles.balancer, size.map_err(|pause| *pause))
    } else {
        return future.read(COLD_READ_SIZE).await.map(Some);
    };
    match allowance {
        Ok(size_max) => {
            let chunk = future.read(size_max.min(COLD_READ_SIZE)).await?;
            throttle.charge(chunk.records.len());
            Ok(Some(chunk))
        }
        Err(pause) => {
            core.reactor.sleep(pause).await;
            Ok(None)
        }
    }
}

/// Closes the replica, and reopens it from the copy, or from the source after an error.
async fn switch(
    core: &Rc<Core>,
    job: &Move,
    future: &FutureLog,
    origin: (DirectoryId, LogDirectory),
) -> Result<(), ReplicateError> {
    let (partition, source) = (job.partition, future.source());
    // Neither directory gets a new partition of the same name before this one is settled.
    let _changes = [origin.0, job.target_id].map(|id| core.begin_log_change(id));
    let closed = core.close_replica(partition).await;
    closed.expect("the replica was open when the copy ended");
    let completed = future.complete().await;
    let stopped = source
        .stop()
        .await
        .inspect_err(|error| origin.1.fail(error));
    let retired = match completed.and(stopped.map_err(ReplicateError::from)) {
        Ok(()) => future.retire_source().await.map_err(ReplicateError::from),
        failed => failed,
    };
    let ((directory_id, directory), outcome) = match retired {
        Ok(()) => {
            let promoted = future.promote().await.map_err(ReplicateError::from);
            ((job.target_id, job.target.clone()), promoted)
        }
        failed => {
            future.abandon().await;
            (origin, failed)
        }
    };
    // A replica is opened where the metadata has it, and created if it is not there.
    while !is_stopping(core) && !assign(core, partition, directory_id).await {
        core.reactor.sleep(RETRY_INTERVAL).await;
    }
    if is_stopping(core) {
        // The next startup finds the replica and records its directory.
        return outcome;
    }
    let is_wanted = core.topic_config(partition.topic_id).is_some();
    if is_wanted && core.serves(&core.image(), partition) {
        core.reopen_replica(partition).await;
        if let Some(replica) = core.replica(&partition).filter(|_| outcome.is_ok()) {
            replica.log().succeed(source);
        }
        return outcome;
    }
    let epoch = source.state().epochs.latest_epoch();
    let deleted = if directory.is_lost() {
        Ok(())
    } else if is_wanted && !core.image().has_records_of(partition, epoch) {
        directory
            .partitions()
            .keep_unassigned(source.partition())
            .await
    } else {
        directory
            .partitions()
            .delete_unopened(source.partition())
            .await
    };
    core.release_replica(partition);
    Err(deleted.err().unwrap_or(LogError::Closed).into())
}

fn is_stopping(core: &Core) -> bool {
    core.replication.is_stopping() || core.metadata_directory().removes_nothing()
}

/// Records a replica's directory. Returns whether this shard's metadata has it there, or no longer
/// has the replica.
async fn assign(core: &Rc<Core>, partition: TopicIdPartition, directory: DirectoryId) -> bool {
    let (node_id, replicas) = (core.config.node_id, vec![(partition, directory)]);
    let is_done = if core.is_cluster() {
        let request = ClusterRequest::AssignDirectories { node_id, replicas };
        let reply = core.control_cluster(request).await;
        matches!(reply, Some(Ok(ClusterReply::Done)))
    } else {
        let shard = Shard {
            core: Rc::clone(core),
        };
        let reply = shard.control(ControllerRequest::AssignDirectories(replicas));
        matches!(reply.await, Some(Ok(_)))
    };
    let image = core.image();
    let state = image.partition(partition);
    let state = state.filter(|it| it.replicas.contains(&node_id));
    is_done && state.is_none_or(|it| it.directory_of(node_id) == directory)
}

//! Background retention. Shard 0 schedules the rounds, and each shard handles its own logs.

use std::rc::Rc;
use std::time::Duration;

use ringlog_io::{Reactor, Semaphore};
use ringlog_storage::log::LogError;

use super::blocked_retention;
use super::replica::Replica;
use crate::shard::kernel::calls::ShardMoves;
use crate::shard::kernel::core::Core;

/// The first round comes no later than this after startup (Kafka's `log.initial.task.delay.ms`).
const FIRST_ROUND: Duration = Duration::from_secs(30);

/// The time between rounds while disk space is low.
const LOW_SPACE_INTERVAL: Duration = Duration::from_secs(1);

/// The most logs per shard and directory whose start offsets are advanced concurrently.
const LOGS_AT_ONCE_MAX: usize = 32;

/// On shard 0: runs a round every `log.retention.check.interval.ms`, until the broker stops.
/// `directory` is an index in `log.dirs`. Each directory has its own rounds, so that a hung disk
/// does not let the others fill up.
pub(in crate::shard) async fn run(core: Rc<Core>, directory: usize) {
    let interval = core.config.log_retention_check_interval;
    pause(&core, directory, interval.min(FIRST_ROUND)).await;
    while round(&core, directory).await {
        pause(&core, directory, interval).await;
    }
}

/// Sleeps for `time`, or until the directory is low on space.
async fn pause(core: &Core, directory: usize, time: Duration) {
    let low = async {
        let Some(directory) = core.directory_at(directory) else {
            return std::future::pending().await;
        };
        core.reactor.sleep(LOW_SPACE_INTERVAL).await;
        directory.space().budget().until_low().await;
    };
    core.reactor.timeout(time, low).await;
}

/// Advances the log start offsets, persists them in the logs' checkpoints and the directory's file,
/// and only then deletes segments. Returns `false` if the broker stops.
async fn round(core: &Rc<Core>, directory: usize) -> bool {
    core.check_clock();
    let mut moved_count = 0;
    let work = async move |core: Rc<Core>| apply(&core, directory).await;
    for reply in core.ask_all_while(ShardMoves::Continue, work) {
        match reply.await {
            Some(moved) => moved_count += moved,
            _ => return false,
        }
    }
    if moved_count > 0 && !core.write_checkpoint_files(directory).await {
        return false;
    }
    let work = async move |core: Rc<Core>| drop_old_segments(&core, directory).await;
    for reply in core.ask_all_while(ShardMoves::Continue, work) {
        if reply.await.is_none() {
            return false;
        }
    }
    true
}

/// Advances the start offsets of this shard's logs in a directory. Returns how many have moved
/// since the last round, including by DeleteRecords. The logs run concurrently, because the
/// checkpoint of a busy log waits for the segments that are being sealed.
pub(in crate::shard) async fn apply(core: &Rc<Core>, directory: usize) -> usize {
    let turns = Semaphore::new(LOGS_AT_ONCE_MAX);
    let mut applying = Vec::new();
    for replica in replicas(core, directory) {
        let permit = turns.acquire(1).await;
        let owner = Rc::clone(core);
        applying.push(core.reactor.spawn(async move {
            let moved = apply_to(&owner, &replica).await;
            drop(permit);
            moved.then_some(replica)
        }));
    }
    let mut moved_count = 0;
    for moved in applying {
        if let Some(replica) = moved.await {
            replica.log_start_moved(core);
            moved_count += 1;
        }
    }
    moved_count
}

async fn apply_to(core: &Rc<Core>, replica: &Rc<Replica>) -> bool {
    let step = expire(Rc::clone(core), Rc::clone(replica));
    run_step(&core.reactor, replica, step).await;
    let start = replica.log().state().log_start_offset;
    replica.state.recorded_start.replace(start) < start
}

async fn expire(core: Rc<Core>, replica: Rc<Replica>) -> Result<(), LogError> {
    let log = replica.log();
    let expiry = log
        .expiry(replica.high_watermark(), core.expiry_time())
        .await?;
    // The leader of a tiered partition applies the total retention in rounds of its own.
    if !(replica.has_history() && replica.is_leader()) {
        blocked_retention::record(&core, &replica, expiry.blocker);
    }
    if let Some(end) = expiry.end {
        log.raise_log_start(end).await?;
    }
    Ok(())
}

pub(in crate::shard) async fn drop_old_segments(core: &Core, directory: usize) {
    for replica in replicas(core, directory) {
        // The start offset may have advanced since, but the directory's file does not have it yet.
        let noted_start = replica.state.recorded_start.get();
        let log = replica.log().clone();
        let step = async move {
            log.drop_old_segments(noted_start).await?;
            log.trim_if_needed().await
        };
        run_step(&core.reactor, &replica, step).await;
    }
}

/// Runs a retention step on one log. If the step waits for disk space, the round continues without
/// it, because the other logs may free that space.
async fn run_step(
    reactor: &Reactor,
    replica: &Rc<Replica>,
    step: impl Future<Output = Result<(), LogError>> + 'static,
) {
    if replica.is_in_retention.replace(true) {
        return;
    }
    let stepping = Rc::clone(replica);
    let mut task = reactor.spawn(async move {
        if let Err(error) = step.await {
            report(&stepping, &error);
        }
        stepping.is_in_retention.set(false);
    });
    while reactor
        .timeout(LOW_SPACE_INTERVAL, &mut task)
        .await
        .is_none()
    {
        if replica.log().is_directory_out_of_space() {
            return task.detach();
        }
    }
}

fn replicas(core: &Core, directory: usize) -> Vec<Rc<Replica>> {
    let path = core.config.log_dirs[directory].as_path();
    let replicas = core.replicas.open.borrow();
    let replicas = replicas.values();
    let in_it = replicas.filter(|replica| replica.log().directory() == path);
    in_it.cloned().collect()
}

/// Logs an error, unless the log was deleted or stopped, or its directory is full or has failed.
fn report(replica: &Replica, error: &LogError) {
    if !matches!(
        error,
        LogError::Closed | LogError::Failed { .. } | LogError::Full { .. }
    ) {
        let partition = replica.log().partition();
        logging::warn!(%partition, %error, "failed to apply retention; the next round will retry");
    }
}

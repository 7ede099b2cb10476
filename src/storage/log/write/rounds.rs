//! Runs one shard's part of the rounds in a log directory (rule 12).

use std::rc::{Rc, Weak};

use ringlog_base::metrics::{ShardCounter, Work};

use super::writer;
use crate::log::LogDirectory;
use crate::log::journal::placement::Stage;
use crate::log::log::{Core, LogInner};
use crate::log::plan::{Part, ROUND_TIME_MAX};

/// Writes the logs that wait for a round, until the directory stops or fails.
pub(in crate::log) async fn run(directory: LogDirectory) {
    let (router, reactor) = (directory.router(), directory.reactor());
    let mut joined = 0;
    while !directory.is_stopped() {
        if router.held.borrow().is_empty() {
            router.held_changed.notified().await;
            continue;
        }
        let disk = router.disk.borrow().clone();
        let outcome = disk.locked().rounds.join(reactor.now(), joined);
        match outcome {
            Ok(number) => joined = number,
            Err(start) => {
                let has_moved = || disk.locked().rounds.next_start(joined) != start;
                let moved = disk.rounds_changed.until(has_moved);
                reactor.timeout(start.since(reactor.now()), moved).await;
                continue;
            }
        }
        disk.rounds_changed.notify_all();
        directory.metrics().count_one(ShardCounter::DiskRounds);
        let mut part = directory
            .working(Work::Rounds, write_part(&directory))
            .await;
        part.wants_pause &= router.plan().rounds.is_some_and(|it| it.has_pauses);
        let has_ended = disk.locked().rounds.leave(reactor.now(), joined, part);
        if has_ended {
            disk.rounds_changed.notify_all();
        }
    }
}

/// Gives each waiting log its turn, and waits until their bytes can be acknowledged.
async fn write_part(directory: &LogDirectory) -> Part {
    let mut waiting = directory.router().held.take().into_iter();
    let mut part = Part::default();
    let writing = async {
        let mut started = Vec::with_capacity(waiting.len());
        while waiting.len() > 0 {
            directory.await_short_journal_queue().await;
            started.extend(waiting.next().and_then(|log| start(log, &mut part)));
        }
        for (log, bytes) in started {
            if let Some(log) = log.upgrade() {
                let is_done = |core: &Core| core.placement.acknowledged_bytes(&log) >= bytes;
                // An error has failed the directory.
                let _ = log.wait_until(is_done).await;
            }
        }
    };
    directory.reactor().timeout(ROUND_TIME_MAX, writing).await;
    for log in waiting {
        start(log, &mut part);
    }
    part
}

/// Starts the writes of a log that still waits. Returns it with the end of their bytes.
fn start(weak: Weak<LogInner>, part: &mut Part) -> Option<(Weak<LogInner>, u64)> {
    let log: Rc<LogInner> = weak.upgrade()?;
    let from = log
        .core
        .borrow_mut()
        .placement
        .end_wait(Stage::AwaitsRound)?;
    writer::submit_writes(&log);
    let placement = &log.core.borrow().placement;
    part.size += placement.offered_bytes - from;
    part.wants_pause |= placement.demanded_bytes > from;
    Some((weak, placement.offered_bytes))
}

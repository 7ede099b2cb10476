//! Decides for each append whether the journal takes it, its segment does, or it waits (rule 12).

use std::rc::Rc;

use ringlog_base::metrics::ShardCounter;

use super::tail::CachedBatch;
use super::{writer, zero_ahead};
use crate::log::LogError;
use crate::log::journal::placement::{Placement, Stage, acknowledge};
use crate::log::journal::{Journal, Rings, record};
use crate::log::landmark::WritePath;
use crate::log::log::{Core, LogInner};
use crate::log::plan::{
    LARGE_SIZE_MIN, Lane, MEDIUM_SIZE_MIN, QuietLane, RoundPlan, Route, Traffic, Waiting,
};

/// Where a log's new batches go.
#[derive(Clone, Copy, PartialEq, Debug)]
enum Choice {
    /// The log cannot use the journal now.
    Segment,
    /// The journal takes what the route allows and fits.
    Routed(Route),
    /// The disk is the limit.
    Planned(Lane, RoundPlan),
}

/// Returns the journal, unless the log's batches must wait for their segment.
fn usable_journal<'a>(log: &'a LogInner, core: &Core) -> Option<&'a Rc<Journal>> {
    // Acknowledged batches must not depend on space that the disk may not have.
    let is_held = log.directory.is_low_on_space() || log.transactions.awaits_format.get();
    // Producers must wait for rolls, or ever more segments would be open.
    let is_held = is_held || writer::is_sealing_behind(core, core.active());
    let is_usable = log.can_use_journal() && !is_held && !log.is_leaving.get();
    log.directory.journal().filter(|_| is_usable)
}

fn choose(log: &LogInner, journal: &Journal) -> Choice {
    let (router, is_power_safe) = (log.directory.router(), log.flushes_before_ack());
    let plan = router.plan();
    let is_planned = is_power_safe || log.directory.paces_kill_safe_logs();
    let Some(rounds) = plan.rounds.filter(|_| is_planned) else {
        let core = log.core.borrow();
        let backlog_size = core.appended_bytes - core.placement.durable.bytes;
        return match plan.route {
            _ if !is_power_safe => Choice::Routed(Route::All),
            route if route.takes_backlog(backlog_size) => Choice::Routed(route),
            _ => Choice::Segment,
        };
    };
    let is_quiet = QuietLane::is_for(&rounds, zero_ahead::bytes_per_second(log));
    let core = log.core.borrow();
    let placement = &core.placement;
    let new_size = core.appended_bytes - placement.offered_bytes;
    if is_quiet && placement.stage == Stage::Flowing && router.lets_pass(log, &rounds, new_size) {
        return Choice::Routed(Route::All);
    }
    let waiting = Waiting {
        new_size,
        write_size: core.unsubmitted_bytes(),
        is_queued: core.is_write_demanded(),
        is_due: matches!(placement.stage, Stage::Due | Stage::AwaitsRoom)
            || placement.is_hurried_after(placement.offered_bytes),
        is_journal_free: journal.is_separate(),
    };
    let lane = if is_power_safe {
        rounds.lane(waiting)
    } else {
        Lane::Journal
    };
    Choice::Planned(lane, rounds)
}

/// Gives a log's new batches to the journal or demands their segment writes, unless they are to
/// wait. The writer calls it before it submits anything.
pub(super) fn place(log: &Rc<LogInner>) {
    let core = log.core.borrow();
    if core.placement.offered_bytes == core.appended_bytes {
        return;
    }
    let journal = usable_journal(log, &core);
    drop(core);
    let choice = journal.map_or(Choice::Segment, |it| choose(log, it));
    let mut core = log.core.borrow_mut();
    let written_before = core.placement.written.bytes;
    core.placement.is_bulk = matches!(choice, Choice::Planned(..));
    let outcome = match choice {
        Choice::Planned(Lane::NextRound, _) => Ok(Stage::AwaitsRound),
        _ => place_batches(log, &mut core, journal, choice),
    };
    if let Ok(stage) = outcome {
        enter(log, &mut core, stage);
    }
    log.directory.unwritten().update(&mut core);
    let has_grown = core.placement.written.bytes > written_before;
    drop(core);
    match outcome {
        Err(error) => log.directory.fail(&error),
        Ok(_) if has_grown => acknowledge(log),
        Ok(_) => {}
    }
}

/// Puts a log on the list of those that wait like it, so that something ends its wait.
fn enter(log: &Rc<LogInner>, core: &mut Core, stage: Stage) {
    let is_placed = core.placement.offered_bytes == core.appended_bytes;
    assert_eq!(
        is_placed,
        stage == Stage::Flowing,
        "only a wait leaves batches"
    );
    assert!(
        is_placed || !core.is_write_demanded(),
        "a write takes all batches"
    );
    let (placement, directory) = (&mut core.placement, &log.directory);
    let is_new = std::mem::replace(&mut placement.stage, stage) != stage;
    let new_size = core.appended_bytes - placement.announced_bytes.max(placement.offered_bytes);
    placement.announced_bytes = core.appended_bytes;
    match stage {
        Stage::Flowing | Stage::Due => {}
        Stage::AwaitsRound => {
            directory.router().arrived_size.update(|it| it + new_size);
            if is_new {
                directory.landmarks().count_path(|| WritePath::Round);
                directory.router().hold(log);
            }
        }
        Stage::AwaitsRoom => {
            if !log.flushes_before_ack() {
                directory
                    .metrics()
                    .count(ShardCounter::JournalPacedBytes, new_size);
            }
            if is_new {
                let journal = directory.journal().expect("its ring is full");
                journal.await_room(log);
            }
        }
    }
}

/// Places batches in order. Returns what the others wait for.
fn place_batches(
    log: &Rc<LogInner>,
    core: &mut Core,
    journal: Option<&Rc<Journal>>,
    choice: Choice,
) -> Result<Stage, LogError> {
    let (router, is_power_safe) = (log.directory.router(), log.flushes_before_ack());
    let shares_disk = !log.directory.journal().is_some_and(|it| it.is_separate());
    let route = router.plan().route;
    while let Some(batch) = core.tail.get(core.placement.next_number) {
        let run = core.placement.next_run(batch.size(), batch.last_offset);
        let (mut taken, mut traffic) = (Rings::default(), Traffic::default());
        if let Some(journal) = journal {
            let wanted = wanted_rings(log, &core.placement, journal, choice, batch);
            if wanted != Rings::default() && log.link_to(journal) {
                traffic.is_ring_full = journal.is_full(wanted.awaited(), batch.size());
                if traffic.is_ring_full && waits_for_room(core, choice, wanted) {
                    router.count(traffic);
                    return Ok(Stage::AwaitsRoom);
                }
                let parts = [&batch.head, &batch.body];
                taken = record(journal, log, &mut core.placement, parts, run, wanted)?;
            }
        }
        let placement = &mut core.placement;
        if !taken.can_acknowledge(is_power_safe) {
            placement.demanded_bytes = placement.demanded_bytes.max(run.to);
            if placement.is_bulk || (is_power_safe && batch.size() >= MEDIUM_SIZE_MIN) {
                log.small_writes.set(0);
            }
        }
        let is_routed = is_power_safe && route.takes_batch(batch.size());
        traffic.batch_size = batch.size() as u64;
        if shares_disk && (is_routed || taken.has_direct) {
            traffic.routed_size = traffic.batch_size;
        }
        router.count(traffic);
        placement.next_number += 1;
        (placement.offered_bytes, placement.offered_end) = (run.to, run.end);
    }
    Ok(Stage::Flowing)
}

fn wanted_rings(
    log: &LogInner,
    placement: &Placement,
    journal: &Journal,
    choice: Choice,
    batch: &CachedBatch,
) -> Rings {
    let is_hurried = placement.is_hurried_after(placement.offered_bytes + batch.size() as u64 - 1);
    let is_journaled = match choice {
        Choice::Routed(route) => route.takes_batch(batch.size()),
        Choice::Planned(lane, _) => lane == Lane::Journal,
        Choice::Segment => false,
    };
    // Replay could not tell a gap from a lost batch.
    if batch.base_offset != placement.offered_end {
        Rings::default()
    } else if is_journaled {
        Rings {
            has_cached: is_hurried || !log.flushes_before_ack(),
            has_direct: log.flushes_before_ack() || !journal.has_cached_ring(),
        }
    } else {
        // `acks=1` does not wait for the logs that are queued before this one.
        Rings {
            has_cached: is_hurried && placement.is_bulk && batch.size() < LARGE_SIZE_MIN,
            has_direct: false,
        }
    }
}

/// Returns whether a batch waits for its full ring. Bypassing it would make a small segment write,
/// and so slow down the writes that free the ring.
fn waits_for_room(core: &Core, choice: Choice, wanted: Rings) -> bool {
    let Choice::Planned(Lane::Journal, rounds) = choice else {
        return false;
    };
    let placement = &core.placement;
    let is_hurried = wanted.has_direct && placement.is_hurried_after(placement.offered_bytes);
    !is_hurried && !core.is_write_demanded() && !rounds.is_efficient(core.unsubmitted_bytes())
}

//! The task that asks the scheduler of a log directory for orders, and carries them out.

use std::rc::Weak;

use futures_lite::future::or;
use ringlog_protocol::types::Monotonic;

use super::{committer, placing, writer};
use crate::log::LogDirectory;
use crate::log::flusher::measure::measure_again;
use crate::log::log::LogInner;
use crate::log::schedule::{Alarm, Order};
use crate::log::shared_disk::SAMPLE_TIME;

/// Carries out the scheduler's orders until the directory stops or fails.
pub(in crate::log) async fn run(directory: LogDirectory) {
    let (scheduling, reactor) = (directory.scheduling(), directory.reactor());
    let mut reported_at = Monotonic(0);
    while !directory.is_stopped() {
        let now = reactor.now();
        // New sizes may change the orders.
        if now.since(reported_at) >= SAMPLE_TIME / 10 {
            reported_at = now;
            scheduling.report_traffic();
            if let Some(doubt) = scheduling.take_doubt(now) {
                let own = directory.clone();
                let measuring =
                    async move { measure_again(&own, &own.scheduling().disk, doubt).await };
                reactor.spawn(measuring).detach();
            }
        }
        while let Some((log, order)) = next_order(&directory, now) {
            let log = log.upgrade().expect("a dropped log leaves its scheduler");
            match order {
                Order::Journal(bytes) => writer::journal(&log, bytes, placing::journal),
                Order::Cache(bytes) => writer::journal(&log, bytes, placing::cache),
                Order::Write => writer::write(&log),
                Order::Sync => reactor.spawn(committer::sync(log)).detach(),
            }
        }
        let changed = scheduling.changed.notified();
        directory.tail_budget().evict();
        let alarm = scheduling.scheduler().alarm();
        match alarm {
            _ if directory.is_stopped() => {}
            None => changed.await,
            Some(Alarm {
                at,
                round_version: None,
            }) => drop(reactor.timeout(at.since(now), changed).await),
            Some(Alarm {
                at,
                round_version: Some(version),
            }) => {
                let changed = or(changed, scheduling.disk.round.changed_since(version));
                reactor.timeout(at.since(now), changed).await;
            }
        }
    }
    scheduling.schedule(|it| it.close(reactor.now()));
}

fn next_order(directory: &LogDirectory, now: Monotonic) -> Option<(Weak<LogInner>, Order)> {
    if directory.has_failed() {
        return None;
    }
    let awaits_space = directory.journal().is_some_and(|it| it.awaits_space());
    directory.scheduling().schedule(|scheduler| {
        scheduler.set_awaits_ring_space(awaits_space);
        scheduler.next(now)
    })
}

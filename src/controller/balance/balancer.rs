//! The balancer's soft state: when to ask for reports, when to plan, and the latest result.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ringlog_config::{BalanceMode, BalanceSettings};
use ringlog_protocol::balance::{BalanceView, BrokerLoadView};
use ringlog_protocol::types::{Monotonic, NodeId, Withdrawal};
use ringlog_state::metadata::MetadataImage;

use super::conditions::{BrokerCondition, Conditions, Member};
use super::history::History;
use super::report::{DirectoryMove, LoadReport};
use super::round::Round;
use super::running::Revision;
use super::schedule::{Schedule, Start};
use crate::BrokerHealth;

/// The longest interval between reports, and between rounds, while partitions move.
const BUSY_INTERVAL_MAX: Duration = Duration::from_secs(4);

/// A copy must gain on its source within the lifetime of a report, or this time if it is shorter.
const STALL_PERIOD_MAX: Duration = Duration::from_secs(60);

/// The pause after a round is at least this many times its duration, up to an interval.
const PAUSE_FACTOR: u32 = 10;

#[derive(Debug, Default)]
struct Watch {
    broker_epoch: i64,
    /// When the broker was last active, or this controller first saw it.
    active_at: Monotonic,
    /// The same, but maintenance counts as activity.
    excused_at: Monotonic,
    /// When the broker was last inactive, or this controller first saw this incarnation.
    joined_at: Option<Monotonic>,
    /// It has been active for less than a session, so its connections may not be reported yet.
    is_joining: bool,
    /// The time of the open request for a report.
    asked_at: Option<Monotonic>,
    report: Option<Arc<LoadReport>>,
    health: BrokerHealth,
}

impl Watch {
    fn report_within(&self, now: Monotonic, age_max: Duration) -> Option<&Arc<LoadReport>> {
        self.report
            .as_ref()
            .filter(|it| now.since(Monotonic(it.request)) < age_max)
    }
}

/// Lives in the active controller, and starts empty in each term.
#[derive(Debug, Default)]
pub(crate) struct Balancer {
    conditions: Conditions,
    report_age_max: Duration,
    reassignment_count: usize,
    watches: BTreeMap<NodeId, Watch>,
    history: History,
    round: Option<Round>,
    schedule: Schedule,
    planned_at: Option<Monotonic>,
    paused_until: Monotonic,
    /// Something has changed that should not wait for the interval.
    is_outdated: bool,
    logged_outage: Option<String>,
}

impl Balancer {
    pub(crate) fn settings(&self) -> &BalanceSettings {
        &self.conditions.settings
    }

    /// Takes the current conditions, at every tick.
    pub(crate) fn observe(
        &mut self,
        now: Monotonic,
        conditions: Conditions,
        session_timeout: Duration,
    ) {
        self.report_age_max = conditions.settings.interval * 2 + session_timeout;
        self.history.stall_period = self.report_age_max.min(STALL_PERIOD_MAX);
        for broker in &conditions.brokers {
            let is_up = broker.is_active || !self.watches.contains_key(&broker.id);
            let watch = self.watches.entry(broker.id).or_default();
            if is_up {
                watch.active_at = now;
            }
            if is_up || broker.withdrawal == Some(Withdrawal::Maintenance) {
                watch.excused_at = now;
            }
            if !broker.is_active || watch.broker_epoch != broker.broker_epoch {
                (watch.broker_epoch, watch.asked_at, watch.report) =
                    (broker.broker_epoch, None, None);
                watch.health = BrokerHealth::default();
                watch.joined_at = None;
            }
            let is_joining = now.since(*watch.joined_at.get_or_insert(now)) < session_timeout;
            self.is_outdated |= watch.is_joining != is_joining;
            watch.is_joining = is_joining;
        }
        if conditions == self.conditions {
            return;
        }
        let (old, new) = (&self.conditions.brokers, &conditions.brokers);
        if old != new {
            self.history.restart_timers(now);
            self.watches
                .retain(|id, _| new.iter().any(|it| it.id == *id));
        }
        let role = |it: &BrokerCondition| (it.id, it.withdrawal == Some(Withdrawal::Drain));
        if !old.iter().map(role).eq(new.iter().map(role)) || conditions.settings != *self.settings()
        {
            self.history.reset_window();
            self.history.overflows.clear();
        }
        if !conditions.settings.is_auto() {
            self.history.end_episode();
        }
        self.conditions = conditions;
        self.discard_plan();
    }

    /// Makes optional moves wait a window after an operator has reassigned a partition.
    pub(crate) fn yield_to_operator(&mut self, now: Monotonic) {
        self.history.restart_timers(now);
        self.discard_plan();
    }

    fn discard_plan(&mut self) {
        self.round = None;
        self.schedule.starts.clear();
        self.schedule.revisions.clear();
        self.schedule.directory_moves.clear();
        self.is_outdated = true;
    }

    /// Returns how long a broker has been down, or `None` if it is not registered.
    pub(crate) fn down_for(&self, now: Monotonic, id: NodeId) -> Option<Duration> {
        Some(now.since(self.watches.get(&id)?.active_at))
    }

    fn is_enabled(&self) -> bool {
        let mut brokers = self.conditions.brokers.iter();
        self.settings().mode != BalanceMode::Off
            || brokers.any(|it| it.withdrawal == Some(Withdrawal::Drain))
    }

    fn interval(&self) -> Duration {
        if self.reassignment_count > 0 || !self.schedule.running.is_empty() {
            return self.settings().interval.min(BUSY_INTERVAL_MAX);
        }
        self.settings().interval
    }

    /// Takes a heartbeat's health. It is no part of the conditions, because a connection that is
    /// reopened must not restart the timers.
    pub(crate) fn record_health(&mut self, id: NodeId, health: &BrokerHealth) {
        if let Some(watch) = self.watches.get_mut(&id) {
            self.is_outdated |= watch.health.connected != health.connected;
            watch.health.clone_from(health);
        }
    }

    /// Takes a heartbeat's report. Returns the request for the next one once that is due, and the
    /// moves that the broker must start first.
    pub(crate) fn exchange(
        &mut self,
        now: Monotonic,
        id: NodeId,
        report: Option<LoadReport>,
    ) -> (Option<u64>, Vec<DirectoryMove>) {
        let (interval, is_enabled) = (self.interval(), self.is_enabled());
        let has_recent_plan = self.has_recent_plan(now);
        let Some(watch) = self.watches.get_mut(&id).filter(|_| is_enabled) else {
            return (None, Vec::new());
        };
        watch
            .asked_at
            .take_if(|at| now.since(*at) >= self.report_age_max);
        if let Some(report) = report.filter(|it| watch.asked_at == Some(Monotonic(it.request))) {
            self.is_outdated |= watch.report_within(now, self.report_age_max).is_none();
            (watch.asked_at, watch.report) = (None, Some(Arc::new(report)));
        }
        // A broker that is still measuring would ignore the moves.
        let can_start = has_recent_plan && watch.asked_at.is_none();
        let moves = self
            .schedule
            .directory_moves
            .extract_if(.., |it| can_start && it.0 == id);
        let moves: Vec<DirectoryMove> = moves.map(|it| it.1).collect();
        for one in &moves {
            self.history.record_departure(now, one);
            (watch.report, self.round) = (None, None);
        }
        let is_due = watch.report_within(now, interval).is_none();
        (is_due.then(|| watch.asked_at.get_or_insert(now).0), moves)
    }

    fn has_recent_plan(&self, now: Monotonic) -> bool {
        self.planned_at
            .is_some_and(|at| now.since(at) < self.report_age_max)
    }

    /// Returns the bytes per second that are written to the partitions that a broker is copying.
    pub(crate) fn inflow(&self, id: NodeId) -> Option<u64> {
        self.schedule.inflows.get(&id).map(|it| *it as u64)
    }

    /// Begins a round if one is due. `image` must include every move that has been started.
    pub(crate) fn plan_if_due(
        &mut self,
        now: Monotonic,
        image: &MetadataImage,
        reassignment_count: usize,
    ) {
        self.is_outdated |= self.reassignment_count != reassignment_count;
        self.reassignment_count = reassignment_count;
        if !self.is_enabled() {
            (self.schedule, self.planned_at) = (Schedule::default(), None);
            return;
        }
        let is_due = self
            .planned_at
            .is_none_or(|at| now.since(at) >= self.interval());
        if self.round.is_some() || now < self.paused_until || !(is_due || self.is_outdated) {
            return;
        }
        let members = self.conditions.brokers.iter().map(|broker| {
            let watch = &self.watches[&broker.id];
            Member {
                condition: broker.clone(),
                report: watch.report_within(now, self.report_age_max).cloned(),
                health: watch.health.clone(),
                down_for: now.since(watch.excused_at),
                is_joining: watch.is_joining,
                ..Member::default()
            }
        });
        let mut round = Round::new(now, image, self.settings().clone(), members);
        round.count_directory_moves(&mut self.history);
        self.round = Some(round);
        self.is_outdated = false;
    }

    /// Advances the round. Returns false if there is none.
    pub(crate) fn step(&mut self, now: Monotonic) -> bool {
        if let Some(round) = self.round.take_if(|it| !it.step(&mut self.history)) {
            let pause = now.since(round.now) * PAUSE_FACTOR;
            self.paused_until = now + pause.min(self.settings().interval);
            self.planned_at = Some(round.now);
            self.schedule = round.finish(&mut self.history);
        }
        self.round.is_some()
    }

    /// Returns the latest round's moves once, unless the controller was paused in the meantime.
    pub(crate) fn take_starts(&mut self, now: Monotonic) -> Vec<Start> {
        let mut starts = std::mem::take(&mut self.schedule.starts);
        self.is_outdated |= !starts.is_empty();
        starts.retain(|_| self.has_recent_plan(now));
        starts
    }

    /// Like [`Balancer::take_starts`], for the changes to running moves.
    pub(crate) fn take_revisions(&mut self, now: Monotonic) -> Vec<Revision> {
        let mut revisions = std::mem::take(&mut self.schedule.revisions);
        self.is_outdated |= !revisions.is_empty();
        revisions.retain(|_| self.has_recent_plan(now));
        revisions
    }

    pub(crate) fn record_start(&mut self, now: Monotonic, start: &Start) {
        self.history.count_move(start.of);
        let departures = start
            .vacated
            .iter()
            .map(|it| ((start.of, *it), (start.size, now)));
        self.history.departures.extend(departures);
    }

    /// Returns a sentence for the log when an outage has begun to hold up automatic moves.
    pub(crate) fn take_notice(&mut self) -> Option<String> {
        let outage = self
            .schedule
            .outage
            .clone()
            .filter(|_| self.settings().is_auto());
        let logged = std::mem::replace(&mut self.logged_outage, outage.clone());
        outage.filter(|it| Some(it) != logged.as_ref())
    }

    /// Returns only the totals of the latest plan.
    pub(crate) fn totals(&self) -> BalanceView {
        let mut view = BalanceView::default();
        view.move_count = self.schedule.move_count;
        view.stalled_move_count = self.schedule.stalled_count;
        view.remaining_bytes = self.schedule.remaining_bytes;
        view.shared_rack_partition_count = self.schedule.crowded_count;
        view
    }

    /// Returns the latest plan, with the brokers' current states and counts.
    pub(crate) fn describe(&self, now: Monotonic, image: &MetadataImage) -> BalanceView {
        let schedule = &self.schedule;
        let brokers = image.brokers().map(|broker| {
            let mut view = schedule
                .loads
                .get(&broker.node_id)
                .cloned()
                .unwrap_or_default();
            view.node_id = broker.node_id;
            view.rack = broker.rack.as_deref().map(str::to_owned);
            view.is_up = image.is_active(broker.node_id);
            view.withdrawal = image
                .withdrawal(broker.node_id)
                .map(|it| it.name().to_owned());
            view
        });
        let mut brokers: Vec<BrokerLoadView> = brokers.collect();
        for state in image.topics().flat_map(|topic| &topic.partitions) {
            for id in &state.replicas {
                if let Ok(index) = brokers.binary_search_by_key(id, |it| it.node_id) {
                    brokers[index].replica_count += 1;
                    brokers[index].leader_count += usize::from(*id == state.leader);
                }
            }
        }
        let mut view = self.totals();
        view.mode = self.settings().mode.name().to_owned();
        view.plan_age_ms = self.planned_at.map(|at| now.since(at).as_millis() as u64);
        view.brokers = brokers;
        view.moves = [&schedule.running[..], &schedule.waiting[..]].concat();
        view.notes = schedule
            .outage
            .iter()
            .chain(&schedule.notes)
            .cloned()
            .collect();
        view
    }
}

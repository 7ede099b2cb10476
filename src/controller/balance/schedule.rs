//! Decides which of a plan's moves start now, and explains why the others wait.

use std::collections::BTreeMap;

use ringlog_protocol::balance::{BrokerLoadView, MoveView};
use ringlog_protocol::types::{DirectoryId, MoveReason, NodeId, Release, TopicIdPartition};

use super::history::{History, Rates};
use super::planner::{Mobility, Replica};
use super::report::DirectoryMove;
use super::round::Round;
use super::running::Revision;
use crate::cluster::without;

/// The most running moves that are listed, and the most waiting ones.
const LISTED_MAX: usize = 200;

/// The most moves that one round starts. This also limits the leader changes at one moment.
pub(super) const STARTS_MAX: usize = 100;

/// A move that may start if its partition has not changed.
#[derive(Debug)]
pub(crate) struct Start {
    pub(crate) of: TopicIdPartition,
    pub(crate) partition_epoch: i32,
    pub(crate) reason: MoveReason,
    pub(crate) target: Vec<NodeId>,
    pub(crate) added: Vec<(NodeId, DirectoryId)>,
    pub(super) vacated: Vec<DirectoryId>,
    pub(super) size: f64,
}

/// The result of a round.
#[derive(Debug, Default)]
pub(super) struct Schedule {
    pub(super) starts: Vec<Start>,
    pub(super) revisions: Vec<Revision>,
    /// Each starts with its broker's next heartbeat.
    pub(super) directory_moves: Vec<(NodeId, DirectoryMove)>,
    pub(super) pinned_count: usize,
    pub(super) crowded_count: usize,
    pub(super) stalled_count: usize,
    /// The bytes per second that are written to the partitions that each broker is copying.
    pub(super) inflows: BTreeMap<NodeId, f64>,
    pub(super) loads: BTreeMap<NodeId, BrokerLoadView>,
    pub(super) running: Vec<MoveView>,
    pub(super) waiting: Vec<MoveView>,
    pub(super) move_count: usize,
    pub(super) remaining_bytes: u64,
    pub(super) outage: Option<String>,
    pub(super) notes: Vec<String>,
    pub(super) has_manual_moves: bool,
    pub(super) has_load_moves: bool,
    /// Whether the load is within the tolerance, or as even as moves can make it.
    ignores_load: bool,
    pub(super) delays: BTreeMap<MoveReason, String>,
    /// The number of moves that each broker sends or receives.
    busy: BTreeMap<NodeId, usize>,
}

impl Schedule {
    pub(super) fn list(&mut self, view: MoveView) {
        self.move_count += 1;
        let remaining = view.total_bytes.saturating_sub(view.copied_bytes);
        self.remaining_bytes = self.remaining_bytes.saturating_add(remaining);
        let list = if view.is_running {
            &mut self.running
        } else {
            &mut self.waiting
        };
        self.stalled_count += usize::from(view.is_stalled);
        let position = list.partition_point(|it| it.is_stalled || !view.is_stalled);
        list.insert(position, view);
        list.truncate(LISTED_MAX);
    }

    pub(super) fn free_slot(&mut self, id: NodeId) {
        *self.busy.get_mut(&id).expect("a move holds the slot") -= 1;
    }

    pub(super) fn count_copy(&mut self, leader: NodeId, to: NodeId, rates: Option<Rates>) {
        *self.busy.entry(leader).or_default() += 1;
        *self.busy.entry(to).or_default() += usize::from(to != leader);
        let inflow = rates.map_or(0.0, |it| it.written.max(it.recently_written));
        *self.inflows.entry(to).or_default() += inflow;
    }
}

impl Round {
    pub(super) fn view(&self, of: TopicIdPartition, reason: Option<MoveReason>) -> MoveView {
        let topic = self
            .image
            .topic(of.topic_id)
            .expect("the round has read it");
        let mut view = MoveView::default();
        view.topic = topic.name.to_string();
        view.partition = of.partition;
        view.from = topic.partitions[of.partition as usize].replicas.clone();
        view.reason = reason.map_or("operator", MoveReason::name).to_owned();
        view
    }

    /// Finds the reasons whose moves must wait, and begins an episode if one is due.
    pub(super) fn find_delays(&mut self, history: &mut History) {
        let (settings, delays) = (&self.planner.settings, &mut self.schedule.delays);
        let ban = if !settings.is_auto() {
            Some("the mode is not auto")
        } else {
            (self.image.finalized_release() < Release::V0_4)
                .then_some("the upgrade is not finalized")
        };
        let left = settings
            .window
            .saturating_sub(self.now.since(history.stable_since));
        if !left.is_zero() {
            let text = format!(
                "the brokers must be stable for {} s more",
                left.as_secs() + 1
            );
            delays.insert(MoveReason::Rack, text);
        }
        if !history.is_in_episode() {
            let lasted = history.track(self.now, self.planner.imbalances());
            match lasted.map(|it| history.window(settings.window).saturating_sub(it)) {
                None => self.schedule.ignores_load = true,
                Some(left) if left.is_zero() && ban.is_none() => {
                    history.begin_episode(self.now, settings.window);
                }
                Some(left) => {
                    let text = format!(
                        "the load must stay uneven for {} s more",
                        left.as_secs() + 1
                    );
                    delays.insert(MoveReason::Load, text);
                }
            }
        }
        for reason in MoveReason::ALL
            .into_iter()
            .filter(|it| *it != MoveReason::Drain)
        {
            delays.extend(ban.map(|text| (reason, text.to_owned())));
        }
    }

    /// Returns `None` if the plan leaves the partition as it is.
    fn start_of(&self, index: usize) -> Option<Start> {
        let (of, partition) = (self.keys[index], &self.planner.partitions[index]);
        let state = self.image.partition(of)?;
        let planned = &self.planner.planned[partition.slots.clone()];
        let id = |replica: &Replica| self.planner.brokers[replica.broker].id;
        let target: Vec<NodeId> = planned.iter().map(id).collect();
        let added = planned
            .iter()
            .filter(|it| !state.replicas.contains(&id(it)));
        let added = added.map(|replica| {
            let open = &self.open[replica.disk.expect("a new replica has a disk")];
            (id(replica), open[index % open.len()])
        });
        let vacated = state.replicas.iter().filter(|id| !target.contains(id));
        let start = Start {
            of,
            partition_epoch: state.partition_epoch,
            reason: partition.reason?,
            added: added.collect(),
            vacated: vacated.map(|id| state.directory_of(*id)).collect(),
            size: partition.size,
            target,
        };
        (!start.added.is_empty() || start.target[0] != state.replicas[0]).then_some(start)
    }

    /// Schedules the partition at this position of the planner's changes.
    pub(super) fn schedule_change(&mut self, position: usize, history: &mut History) {
        let index = self.planner.changed[position];
        self.schedule_directory_moves(index, history);
        let (of, partition) = (self.keys[index], &self.planner.partitions[index]);
        let mut view = self.view(of, partition.reason);
        if let Mobility::Blocked(cause) = partition.mobility {
            view.blocked_by = Some(cause.to_owned());
            view.is_stalled = true;
            return self.schedule.list(view);
        }
        let is_for_load = partition.reason == Some(MoveReason::Load);
        let start = self.start_of(index);
        let Some(start) = start.filter(|_| !(is_for_load && self.schedule.ignores_load)) else {
            return;
        };
        let leader = self.image.partition(of).map_or(-1, |it| it.leader);
        view.to.clone_from(&start.target);
        view.total_bytes = (start.size * start.added.len() as f64) as u64;
        let disconnection = start.target.iter().find_map(|id| {
            self.disconnection(*id, leader)
                .or_else(|| self.disconnection(*id, start.target[0]))
        });
        let obstacle = self.obstacle(&start, position, history);
        view.is_stalled =
            obstacle.is_none() && disconnection.is_some() && !start.reason.is_optional();
        view.blocked_by = obstacle
            .or(disconnection)
            .or_else(|| self.claim_slots(&start, leader, history));
        view.is_running = view.blocked_by.is_none();
        self.schedule.has_load_moves |= is_for_load;
        if view.is_running {
            let rates = history.rates[&of.topic_id][of.partition as usize];
            for (id, _) in &start.added {
                self.schedule.count_copy(leader, *id, Some(rates));
            }
            self.schedule.starts.push(start);
        }
        self.schedule.list(view);
    }

    fn obstacle(&self, start: &Start, position: usize, history: &History) -> Option<String> {
        let schedule = &self.schedule;
        if let Some(delay) = schedule.delays.get(&start.reason) {
            return Some(delay.clone());
        }
        // Leaders move before and after the copies. In between, a new broker would lead every
        // replica that it has so far, and give many of them back later.
        let assumes_copies = start.added.is_empty()
            && self.planner.load_copy_count > 0
            && (history.has_moved() || self.planner.first_load_copy <= Some(position));
        let must_wait = assumes_copies || schedule.starts.len() == STARTS_MAX;
        must_wait.then(|| "other moves go first".to_owned())
    }

    /// Frees the slots that a move needs, or returns why it must wait for them.
    fn claim_slots(
        &mut self,
        start: &Start,
        leader: NodeId,
        history: &mut History,
    ) -> Option<String> {
        let involved = Vec::from_iter(start.added.iter().flat_map(|(id, _)| [*id, leader]));
        if !start.reason.is_optional() {
            let removed = without(&self.state(start.of).replicas, &start.target);
            self.preempt(
                &involved,
                self.urgency(start.of, start.reason, &removed),
                history,
            );
        }
        involved.into_iter().find_map(|id| self.overload(id))
    }

    /// Returns how many of a broker's copies must end before it can take part in another.
    pub(super) fn missing_slots(&self, id: NodeId) -> usize {
        let count = self.schedule.busy.get(&id).copied().unwrap_or(0);
        (count + 1).saturating_sub(self.planner.settings.move_count_max)
    }

    /// Returns why a broker cannot take part in another copy.
    pub(super) fn overload(&self, id: NodeId) -> Option<String> {
        (self.missing_slots(id) > 0).then(|| format!("broker {id} is busy with other moves"))
    }

    pub(super) fn finish(mut self, history: &mut History) -> Schedule {
        history.copies.retain(|_, it| it.updated_at == self.now);
        if history.is_in_episode() && !self.schedule.has_load_moves {
            history.end_episode();
        }
        for (member, broker) in self.members.iter().zip(&self.planner.brokers) {
            let Some(report) = &member.report else {
                continue;
            };
            let disks = report.disks.iter();
            let percents =
                disks.map(|it| it.used_bytes.saturating_mul(100) / it.total_bytes.max(1));
            let mut load = BrokerLoadView::default();
            load.size_bytes = Some(member.size);
            load.bytes_per_second = Some(member.traffic as u64);
            load.disk_percent = percents.max().map(|it| it.min(100));
            self.schedule.loads.insert(broker.id, load);
            if !broker.can_open_replica() {
                self.schedule.notes.push(format!(
                    "Broker {} needs a higher limit of open files to take more replicas.",
                    broker.id
                ));
            }
            if broker.disks.clone().any(|it| self.planner.is_overfull(it)) {
                self.schedule.notes.push(format!(
                    "A disk of broker {} stays above cluster.balance.disk.max.percent.",
                    broker.id
                ));
            }
        }
        if self.planner.stays_uneven() && !self.schedule.has_load_moves {
            let note = "The load stays uneven, because no permitted move improves it enough.";
            self.schedule.notes.push(note.to_owned());
        }
        if let count @ 1.. = self.schedule.crowded_count {
            self.schedule.notes.push(format!(
                "Partitions that could span more racks: {count}. `ringlog cluster status` lists \
                 them."
            ));
        }
        if let count @ 1.. = self.schedule.pinned_count {
            self.schedule.notes.push(format!(
                "Partitions pinned by a manual reassignment: {count}. `ringlog cluster unpin` lets \
                 them move for load and racks."
            ));
        }
        self.schedule
    }
}

//! Schedules moves between the log directories of one broker.
//!
//! They are not in the metadata. A heartbeat response orders them and voids the broker's report,
//! and the next report lists them. No plan can therefore overlook the space that they will take.

use std::collections::BTreeSet;

use ringlog_protocol::balance::MoveView;
use ringlog_protocol::types::{MoveReason, NodeId};

use super::history::History;
use super::report::DirectoryMove;
use super::round::Round;
use super::schedule::STARTS_MAX;

impl Round {
    fn reported_directory_moves(&self) -> Vec<(NodeId, DirectoryMove)> {
        let all = self.members.iter().flat_map(|member| {
            let moves = member.report.iter().flat_map(|it| &it.directory_moves);
            moves.map(|it| (member.condition.id, *it))
        });
        all.filter(|it| self.image.partition(it.1.of).is_some())
            .collect()
    }

    /// Counts the reported moves as done. Call it before the first step.
    pub(super) fn count_directory_moves(&mut self, history: &mut History) {
        for (_, running) in self.reported_directory_moves() {
            if let Some(&disk) = self.disks.get(&running.to) {
                self.planner.disks[disk].used += running.sizes().remaining() as f64;
            }
            history.record_departure(self.now, &running);
        }
    }

    /// Lists the reported moves, and cancels those of the balancer that no longer fit.
    pub(super) fn review_directory_moves(&mut self, history: &mut History) {
        let mut all = self.reported_directory_moves();
        all.sort_by_key(|it| it.1.copied_bytes);
        let copying =
            BTreeSet::from_iter(all.iter().filter(|it| it.1.copied_bytes > 0).map(|it| it.0));
        for (id, running) in all {
            let (of, sizes) = (running.of, running.sizes());
            if running.is_automatic && sizes.remaining() > 0 && self.exceeds_limit(running.to) {
                self.discard_copy(running.to, sizes);
                history
                    .departures
                    .insert((of, running.to), (sizes.copy as f64, self.now));
                let cancellation = DirectoryMove {
                    to: running.from,
                    total_bytes: 0,
                    ..running
                };
                self.schedule.directory_moves.push((id, cancellation));
            }
            let mut view = self.count_directory_move(id, &running, None, history);
            // A broker copies only a few logs at a time, and the others wait with an empty copy.
            if sizes.copy > 0 || !copying.contains(&id) {
                let stall = history.track_copy(self.now, of, id, Some(sizes));
                view.is_stalled = stall.is_some();
                view.blocked_by = stall.map(|it| it.cause().to_owned());
            }
            self.schedule.list(view);
        }
    }

    /// Schedules the replicas of a partition that the plan gives another disk of the same broker.
    pub(super) fn schedule_directory_moves(&mut self, index: usize, history: &History) {
        let (of, partition) = (self.keys[index], self.planner.partitions[index].clone());
        for slot in partition.slots {
            let (old, new) = (self.planner.original[slot], self.planner.planned[slot]);
            let Some(disk) = new.disk.filter(|_| old.broker == new.broker && old != new) else {
                continue;
            };
            let (id, open) = (self.planner.brokers[new.broker].id, &self.open[disk]);
            let planned = DirectoryMove {
                of,
                from: self.state(of).directory_of(id),
                to: open[index % open.len()],
                total_bytes: partition.size as u64,
                copied_bytes: 0,
                is_automatic: true,
            };
            let is_full = self.schedule.directory_moves.len() >= STARTS_MAX;
            let obstacle = self
                .schedule
                .delays
                .get(&MoveReason::Disk)
                .cloned()
                .or_else(|| is_full.then(|| "other moves go first".to_owned()))
                .or_else(|| self.overload(id));
            if obstacle.is_none() {
                self.schedule.directory_moves.push((id, planned));
            }
            let view = self.count_directory_move(id, &planned, obstacle, history);
            self.schedule.list(view);
        }
    }

    /// Counts a move against the limits unless it is blocked, and describes it.
    fn count_directory_move(
        &mut self,
        id: NodeId,
        one: &DirectoryMove,
        blocked_by: Option<String>,
        history: &History,
    ) -> MoveView {
        if blocked_by.is_none() {
            let rates = history
                .rates
                .get(&one.of.topic_id)
                .filter(|_| one.is_automatic);
            let rates = rates.and_then(|it| it.get(one.of.partition as usize));
            self.schedule.count_copy(id, id, rates.copied());
        }
        let mut view = self.view(one.of, None);
        view.from = vec![id];
        view.to = vec![id];
        view.is_running = blocked_by.is_none();
        view.total_bytes = one.total_bytes;
        view.copied_bytes = one.copied_bytes.min(one.total_bytes);
        view.blocked_by = blocked_by;
        if one.is_automatic {
            view.reason = "log-dir".to_owned();
        }
        view
    }
}

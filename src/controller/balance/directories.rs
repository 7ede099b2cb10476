//! Schedules moves between the log directories of one broker.
//!
//! They are not in the metadata. A heartbeat response orders them and voids the broker's report,
//! and the next report lists them. No plan can therefore overlook the space that they will take.

use super::history::History;
use super::report::DirectoryMove;
use super::round::Round;
use super::schedule::STARTS_MAX;
use crate::protocol::balance::MoveView;
use crate::types::{MoveReason, NodeId};

impl Round {
    /// Counts the reported moves as done. Call it before the first step.
    pub(super) fn count_directory_moves(&mut self, history: &mut History) {
        let members = self.members.iter();
        let reports = members.filter_map(|it| Some((it.condition.id, it.report.clone()?)));
        for (id, report) in Vec::from_iter(reports) {
            for running in &report.directory_moves {
                if self.image.partition(running.of).is_none() {
                    continue;
                }
                if let Some(&disk) = self.disks.get(&running.to) {
                    let left = running.total_bytes.saturating_sub(running.copied_bytes);
                    self.planner.disks[disk].used += left as f64;
                }
                history.record_departure(self.now, running);
                self.list_directory_move(id, running, None, history);
            }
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
            let state = self.image.partition(of).expect("the round has read it");
            let planned = DirectoryMove {
                of,
                from: state.directory_of(id),
                to: open[index % open.len()],
                total_bytes: partition.size as u64,
                copied_bytes: 0,
                is_automatic: true,
            };
            let is_full = self.schedule.directory_moves.len() == STARTS_MAX;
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
            self.list_directory_move(id, &planned, obstacle, history);
        }
    }

    fn list_directory_move(
        &mut self,
        id: NodeId,
        one: &DirectoryMove,
        blocked_by: Option<String>,
        history: &History,
    ) {
        if blocked_by.is_none() {
            let rates = history
                .rates
                .get(&one.of.topic_id)
                .filter(|_| one.is_automatic);
            let rates = rates.and_then(|it| it.get(one.of.partition as usize));
            self.schedule.count_copy(id, id, rates.copied());
        }
        let mut view = MoveView {
            from: vec![id],
            to: vec![id],
            is_running: blocked_by.is_none(),
            total_bytes: one.total_bytes,
            copied_bytes: one.copied_bytes.min(one.total_bytes),
            blocked_by,
            ..self.view(one.of, None)
        };
        if one.is_automatic {
            view.reason = "log-dir".to_owned();
        }
        self.schedule.list(view);
    }
}

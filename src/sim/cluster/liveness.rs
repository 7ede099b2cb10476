//! Faults of one node that last until the others work without it.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use super::checker::{PartitionHistory, Verdict};
use super::event::Event;
use super::nodes::Cluster;
use super::plan::LOG_DIRECTORY;
use crate::io::sim::FaultPlan;
use crate::types::{NodeId, Offset, TopicIdPartition};

/// How long the other nodes may take to replace the faulty one, and then the clients to succeed.
const RESUME_TIME_MAX: Duration = Duration::from_secs(15);

/// The fault is renewed at this interval, each time for twice as long.
const RENEWAL_INTERVAL: Duration = Duration::from_millis(100);

/// Returns whether a partition has enough replicas to commit without node `id`.
fn can_do_without(history: &PartitionHistory, id: NodeId) -> bool {
    let others = history.latest.isr.iter().filter(|it| **it != id);
    others.count() >= history.topic.min_isr
}

impl Cluster {
    /// Hangs a node's disk or cuts it off from the other nodes, in an otherwise healthy cluster.
    /// Writes and offset commits must resume during the fault.
    pub(super) fn outlast(&mut self, id: NodeId, fault: Event) -> Option<()> {
        if self.shared.plan.controllers() == [id] {
            return None;
        }
        self.heal();
        self.wait_for_redundancy()?;
        self.sim.set_faults(FaultPlan::none());
        self.log(format_args!("{fault:?} on node {id}"));
        self.sustain(id, fault, |cluster| cluster.check_replaced(id));
        let (ends, commit_count) = (
            self.committed_ends(id),
            self.shared.count_of(Event::CommitAcknowledged),
        );
        self.sustain(id, fault, |cluster| {
            let mut current = cluster.committed_ends(id).into_iter();
            if let Some((of, _)) = current.find(|(of, end)| ends.get(of) == Some(end)) {
                return Err(format!("{} commits no records", cluster.shared.name(of)));
            }
            cluster.check_commits(id, commit_count)
        });
        self.sim
            .set_faults(self.shared.plan.background_faults.clone());
        Some(())
    }

    /// Keeps up the fault until `check` succeeds.
    fn sustain(&mut self, id: NodeId, fault: Event, check: impl Fn(&Cluster) -> Verdict) {
        let (deadline, machine) = (self.sim.now() + RESUME_TIME_MAX, self.machine(id));
        let duration = RENEWAL_INTERVAL * 2;
        while !self.shared.has_failed() {
            if fault == Event::HungDisk {
                self.sim
                    .hang_disk(machine, Path::new(LOG_DIRECTORY), duration);
            } else {
                for other in self.shared.plan.ids().into_iter().filter(|it| *it != id) {
                    self.block(machine, self.machine(other), duration);
                    self.block(self.machine(other), machine, duration);
                }
            }
            self.run_for(RENEWAL_INTERVAL);
            match check(self) {
                Ok(()) => return,
                Err(text) if self.sim.now() >= deadline => {
                    self.shared
                        .fail(format!("during {fault:?} on node {id}, {text}"));
                }
                Err(_) => {}
            }
        }
    }

    fn check_replaced(&self, id: NodeId) -> Verdict {
        for (_, history) in self.shared.metadata().live() {
            if history.latest.isr.contains(&id) && can_do_without(history, id) {
                return Err(format!("{} still has {:?}", history.name, history.latest));
            }
        }
        Ok(())
    }

    /// The progress of the first topic's partitions that can do without node `id`.
    fn committed_ends(&self, id: NodeId) -> BTreeMap<TopicIdPartition, Offset> {
        let (metadata, records) = (self.shared.metadata(), self.shared.records.borrow());
        let topic = self.shared.plan.topics()[0].name;
        let watched = metadata.live().filter(|(_, it)| {
            // The checker does not follow partitions that may lose records.
            it.topic.name == topic && can_do_without(it, id) && !it.loss.is_permitted
        });
        watched
            .filter_map(|(of, _)| Some((of, records.get(&of)?.committed_end)))
            .collect()
    }

    fn check_commits(&self, id: NodeId, count_before: u64) -> Verdict {
        let (metadata, topic) = (
            self.shared.metadata(),
            self.shared.plan.offsets_topic().name,
        );
        let partitions = metadata.live().filter(|(_, it)| it.topic.name == topic);
        let is_possible = partitions.map(|(_, it)| can_do_without(it, id)).min() == Some(true);
        if is_possible && self.shared.count_of(Event::CommitAcknowledged) == count_before {
            return Err("no group commits an offset".to_owned());
        }
        Ok(())
    }
}

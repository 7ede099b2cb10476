//! Faults that last until the work has resumed, where necessary without the faulty node.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use ringlog_broker::shard::transactions::MARKER_TIMEOUT;
use ringlog_io::sim::{DiskFault, FaultPlan, PortFault};
use ringlog_protocol::types::{Monotonic, NodeId, Offset, TopicIdPartition};

use super::checker::{PartitionHistory, Verdict};
use super::event::Event;
use super::faults::DiskErrors;
use super::nodes::{Cluster, Ending};
use super::plan::LOG_DIRECTORY;
use super::shared::Activity;
use crate::tiering::TieringEvent;

/// How long the other nodes may take to replace the faulty one, and then the clients to succeed.
const RESUME_TIME_MAX: Duration = Duration::from_secs(15);

/// Longer than a broker waits for a hung disk before it goes on without it.
const LONG_FAULT_TIME: Duration = Duration::from_secs(12);

/// The fault is renewed at this interval, each time for twice as long.
const RENEWAL_INTERVAL: Duration = Duration::from_millis(100);

/// Brokers replace the connections that earlier faults have broken within this time.
const RECONNECT_TIME_MAX: Duration = Duration::from_secs(5);

/// Stands for the faulty node when all nodes must keep working.
const NO_NODE: NodeId = 0;

/// Returns whether a partition has enough replicas to commit without node `id`.
fn can_do_without(history: &PartitionHistory, id: NodeId) -> bool {
    let others = history.latest.isr.iter().filter(|it| **it != id);
    others.count() >= history.topic.min_isr
}

#[derive(Clone, Copy, Debug)]
enum Lasting {
    HungDisk(&'static str),
    FailedDisk(&'static str),
    CutOff { inbound: bool, outbound: bool },
    Down,
    Port(PortFault),
}

impl Cluster {
    /// Ends the temporary faults, and suspends the random ones while `body` runs.
    pub(super) fn without_other_faults<T>(&mut self, body: impl FnOnce(&mut Cluster) -> T) -> T {
        self.heal();
        self.sim.set_faults(FaultPlan::none());
        let result = body(self);
        self.sim
            .set_faults(self.shared.plan.background_faults.clone());
        result
    }

    /// Injects a fault into an otherwise healthy cluster, and ends it after all work has resumed.
    /// The object store may be down throughout.
    pub(super) fn outlast(&mut self, id: NodeId, event: Event) -> Option<()> {
        if self.shared.plan.controllers() == [id] {
            return None;
        }
        let (root, inbound) = (
            self.shared.pick(self.shared.plan.directories),
            self.shared.one_in(2),
        );
        let fault = match event {
            Event::HungDisk => Lasting::HungDisk(root),
            Event::FailedDisk => Lasting::FailedDisk(root),
            Event::Isolation => Lasting::CutOff {
                inbound: true,
                outbound: true,
            },
            Event::OneWayIsolation => Lasting::CutOff {
                inbound,
                outbound: !inbound,
            },
            Event::BlockedPort => Lasting::Port(PortFault::Blocked),
            _ => Lasting::Down,
        };
        self.without_other_faults(|cluster| {
            cluster.wait_for_redundancy()?;
            cluster.log(format_args!("{fault:?} on node {id}"));
            let store = cluster.shared.store.clone();
            let failed_store = store.filter(|store| store.may_begin_outage());
            match fault {
                Lasting::FailedDisk(root) => {
                    let errors = DiskErrors {
                        root,
                        kind: DiskFault::Flush,
                        count: u64::MAX,
                    };
                    cluster.with_disk_errors(id, errors, |it| it.await_resumption(id, fault));
                }
                Lasting::Down => {
                    cluster.end_and_wait(id, Ending::Kill);
                    cluster.await_resumption(id, fault);
                    cluster.restart_after(id, Duration::ZERO);
                }
                Lasting::Port(port) => {
                    cluster.with_port_fault(&[id], port, |it| it.await_resumption(id, fault));
                }
                Lasting::HungDisk(_) if cluster.shared.one_in(4) => cluster.prolong(id, fault),
                _ => cluster.await_resumption(id, fault),
            }
            if let Some(store) = failed_store {
                store.end_outage();
                store.count(TieringEvent::LiveDuringOutage);
            }
            Some(())
        })
    }

    /// Requires all work to continue while connections between brokers are scarce or slow.
    pub(super) fn restrict_all_ports(&mut self, event: Event) -> Option<()> {
        self.without_other_faults(|cluster| {
            cluster.wait_for_redundancy()?;
            let fault = if event == Event::SlowLinks {
                PortFault::Slow(1 << cluster.shared.random().between(16, 19))
            } else {
                cluster.run_for(RECONNECT_TIME_MAX);
                PortFault::NoNewConnections
            };
            cluster.log(format_args!("{fault:?} between all brokers"));
            cluster.with_port_fault(&cluster.shared.plan.brokers(), fault, |cluster| {
                cluster.run_for(cluster.up_to(&[1_000, 5_000]));
                cluster.await_resumption(NO_NODE, Lasting::Port(fault));
            });
            Some(())
        })
    }

    /// Runs `body` while the nodes' connections to these brokers have a fault.
    pub(super) fn with_port_fault(
        &mut self,
        ids: &[NodeId],
        fault: PortFault,
        body: impl FnOnce(&mut Cluster),
    ) {
        let set = |cluster: &Cluster, fault| {
            let plan = &cluster.shared.plan;
            for from in &plan.nodes {
                for &id in ids {
                    cluster
                        .sim
                        .set_port_fault(from.machine, plan.address(id), fault);
                }
            }
        };
        set(self, Some(fault));
        body(self);
        set(self, None);
    }

    /// Requires the work to continue after a fault has outlasted the broker's own timeouts.
    fn prolong(&mut self, id: NodeId, fault: Lasting) {
        let end = self.sim.now() + LONG_FAULT_TIME;
        while self.sim.now() < end && !self.shared.has_failed() {
            self.renew(id, fault);
            self.run_for(RENEWAL_INTERVAL);
        }
        self.await_resumption(id, fault);
        if self.shared.one_in(2) {
            // The operations that have queued up for the disk never happen.
            self.end(id, Ending::PowerLoss);
            self.restart_after(id, RENEWAL_INTERVAL * 2);
        }
    }

    fn await_resumption(&mut self, id: NodeId, fault: Lasting) {
        let deadline = self.sim.now() + RESUME_TIME_MAX;
        self.sustain(id, fault, deadline, |cluster| {
            cluster.check_replaced(id, fault)
        });
        let (ends, successes) = (
            self.committed_ends(id),
            self.shared.successes.borrow().clone(),
        );
        let is_transactional = |it: &(Activity, u64)| matches!(it.0, Activity::Transactions(_));
        let (transactions, others): (BTreeMap<_, _>, BTreeMap<_, _>) =
            successes.into_iter().partition(is_transactional);
        let mut deadline = self.sim.now() + RESUME_TIME_MAX;
        self.sustain(id, fault, deadline, |cluster| {
            let mut current = cluster.committed_ends(id).into_iter();
            if let Some((of, _)) = current.find(|(of, end)| ends.get(of) == Some(end)) {
                return Err(format!("{} commits no records", cluster.shared.name(of)));
            }
            cluster.check_activities(id, &others)
        });
        // A marker may wait on a connection that an earlier fault left half open.
        if self.sim.fault_counts().half_open_connections > 0 {
            deadline = deadline + MARKER_TIMEOUT;
        }
        if !transactions.is_empty() {
            self.sustain(id, fault, deadline, |it| {
                it.check_activities(id, &transactions)
            });
        }
    }

    /// Keeps up the fault until `check` succeeds, which it must by `deadline`.
    fn sustain(
        &mut self,
        id: NodeId,
        fault: Lasting,
        deadline: Monotonic,
        check: impl Fn(&Cluster) -> Verdict,
    ) {
        while !self.shared.has_failed() {
            self.renew(id, fault);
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

    fn renew(&mut self, id: NodeId, fault: Lasting) {
        let duration = RENEWAL_INTERVAL * 2;
        match fault {
            Lasting::HungDisk(root) => {
                self.sim
                    .hang_disk(self.machine(id), Path::new(root), duration)
            }
            Lasting::CutOff { inbound, outbound } => {
                for other in self.shared.plan.ids().into_iter().filter(|it| *it != id) {
                    if outbound {
                        self.block(self.machine(id), self.machine(other), duration);
                    }
                    if inbound {
                        self.block(self.machine(other), self.machine(id), duration);
                    }
                }
            }
            Lasting::FailedDisk(_) | Lasting::Down | Lasting::Port(_) => {}
        }
    }

    fn check_replaced(&self, id: NodeId, fault: Lasting) -> Verdict {
        let is_affected = |history: &PartitionHistory| match fault {
            Lasting::HungDisk(root) | Lasting::FailedDisk(root) if root != LOG_DIRECTORY => {
                self.replica_directory(id, history).starts_with(root)
            }
            _ => true,
        };
        let metadata = self.shared.metadata();
        for (_, history) in metadata.live() {
            let state = &history.latest;
            let must_change = match fault {
                // Only two followers can depose it, and it may go on following.
                Lasting::Port(PortFault::Blocked) => {
                    state.leader == id && state.replicas.len() > 2 && history.topic.min_isr == 2
                }
                Lasting::Port(_) => {
                    state.isr.len() < history.topic.min_isr.min(state.replicas.len())
                }
                _ => state.isr.contains(&id) && can_do_without(history, id) && is_affected(history),
            };
            if must_change {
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

    /// Requires new successes of each activity whose partitions can do without node `id`.
    fn check_activities(&self, id: NodeId, before: &BTreeMap<Activity, u64>) -> Verdict {
        let (metadata, plan) = (self.shared.metadata(), &self.shared.plan);
        let partitions = || metadata.live().map(|(_, history)| history);
        let can_commit = partitions()
            .filter(|it| it.topic.name == plan.offsets_topic().name)
            .all(|it| can_do_without(it, id));
        // A partition that has lost a marker or an epoch may reject a producer for good.
        let can_transact = partitions()
            .filter(|it| it.topic.name != plan.topics()[0].name)
            .all(|it| can_do_without(it, id) && !it.loss.is_permitted);
        for (activity, count) in before {
            let required = match activity {
                // Only the second commit shows that the markers of the first were written.
                Activity::Transactions(_) if can_transact => 2,
                Activity::Commits(_) | Activity::Ownership(_) if can_commit => 1,
                _ => continue,
            };
            if self.shared.successes.borrow()[activity] < count + required {
                return Err(format!("{activity:?} did not resume"));
            }
        }
        if can_commit && !before.is_empty() {
            self.shared.count(Event::ClientResumed);
        }
        Ok(())
    }
}

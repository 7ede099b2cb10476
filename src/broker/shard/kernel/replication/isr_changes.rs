//! Sends the ISR changes that a shard's leaders propose to the controller, in batches.
//!
//! The result arrives as metadata. A proposal is repeated until its partition's epoch has moved,
//! because a request whose response was lost may still take effect.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use ringlog_controller::{ClusterRequest, IsrChange};
use ringlog_io::Notify;
use ringlog_protocol::types::TopicIdPartition;

use crate::shard::kernel::core::Core;
use crate::shard::kernel::replicas::replica::Replica;

const CHANGES_PER_REQUEST_MAX: usize = 5000;

/// The pause after each request, in which further proposals accumulate.
const REQUEST_INTERVAL: Duration = Duration::from_millis(20);

#[derive(Default)]
pub(super) struct IsrChanges {
    /// The partitions that may have a proposal.
    pending: RefCell<BTreeSet<TopicIdPartition>>,
    added: Notify,
}

impl Core {
    /// Queues a leader's proposal, if it has one.
    pub(in crate::shard) fn send_isr_proposal(&self, replica: &Replica) {
        let changes = &self.replication.isr_changes;
        if replica.leader().isr_proposal().is_some()
            && changes.pending.borrow_mut().insert(replica.partition())
        {
            changes.added.notify_all();
        }
    }
}

pub(super) async fn run(core: Rc<Core>) {
    let state = &core.replication.isr_changes;
    while !core.replication.is_stopping() {
        let changes = pending_changes(&core);
        if changes.is_empty() {
            state.added.notified().await;
            continue;
        }
        let request = ClusterRequest::AlterIsr {
            node_id: core.config.node_id,
            broker_epoch: core.broker_epoch(),
            changes,
        };
        if core.control_cluster(request).await.is_none() {
            return;
        }
        core.reactor.sleep(REQUEST_INTERVAL).await;
    }
}

fn pending_changes(core: &Core) -> Vec<IsrChange> {
    let mut changes = Vec::new();
    let mut pending = core.replication.isr_changes.pending.borrow_mut();
    pending.retain(|&partition| {
        let Some(replica) = core.replica(&partition) else {
            return false;
        };
        let leader = replica.leader();
        let proposal = leader.isr_proposal();
        if let Some(proposal) = proposal.filter(|_| changes.len() < CHANGES_PER_REQUEST_MAX) {
            changes.push(IsrChange {
                partition,
                leader_epoch: leader.leader_epoch(),
                partition_epoch: proposal.partition_epoch,
                isr: proposal.isr.clone(),
                added: proposal.added.clone(),
            });
        }
        proposal.is_some()
    });
    changes
}

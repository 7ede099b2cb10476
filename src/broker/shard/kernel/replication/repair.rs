//! Reports faulty replicas to the controller, and rebuilds corrupt ones from their leader.
//!
//! A replica stops fetching before its fault is reported, and its files stay untouched until the
//! controller has removed it from the ISR. They then move into quarantine, and are deleted when the
//! new copy is in sync. After an unclean election they may hold the only copy of committed records,
//! so nothing is rebuilt or deleted automatically.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use ringlog_controller::{ClusterReply, ClusterRequest, ReplicaFault};
use ringlog_io::{Notify, Semaphore};
use ringlog_protocol::types::{TopicIdPartition, TopicPartition};
use ringlog_state::metadata::MetadataImage;
use ringlog_storage::log::{LogDirectory, RecoveryReport};

use crate::shard::kernel::core::Core;
use crate::shard::kernel::replicas::replica::Replica;

const FAULTS_PER_REQUEST_MAX: usize = 5000;
const RETRY_INTERVAL: Duration = Duration::from_millis(250);

type Partitions = RefCell<BTreeSet<TopicIdPartition>>;

pub(super) struct Repairs {
    /// Faults that the controller has not confirmed yet.
    unreported: RefCell<BTreeMap<TopicIdPartition, ReplicaFault>>,
    /// Open logs that have lost segments below their end.
    incomplete: Partitions,
    /// Closed logs that wait for a leader to copy from.
    unusable: Partitions,
    /// Replicas with a copy in quarantine that goes when they are in sync.
    rebuilding: Partitions,
    /// Unusable replicas for which the log already says that they are not rebuilt.
    logged: Partitions,
    added: Notify,
    reported: Notify,
    /// Held while files are moved.
    moving: Semaphore,
}

impl Default for Repairs {
    fn default() -> Repairs {
        Repairs {
            unreported: RefCell::default(),
            incomplete: RefCell::default(),
            unusable: RefCell::default(),
            rebuilding: RefCell::default(),
            logged: RefCell::default(),
            added: Notify::new(),
            reported: Notify::new(),
            moving: Semaphore::new(1),
        }
    }
}

impl Repairs {
    pub(super) async fn ended(&self) {
        drop(self.moving.acquire(1).await);
    }

    fn sets(&self) -> [&Partitions; 4] {
        [
            &self.incomplete,
            &self.unusable,
            &self.rebuilding,
            &self.logged,
        ]
    }

    pub(super) fn forget(&self, partition: &TopicIdPartition) {
        self.unreported.borrow_mut().remove(partition);
        for set in self.sets() {
            set.borrow_mut().remove(partition);
        }
    }

    fn is_idle(&self) -> bool {
        self.unreported.borrow().is_empty()
            && self.unusable.borrow().is_empty()
            && self.rebuilding.borrow().is_empty()
    }
}

impl Core {
    /// Queues a fault for the controller. It does nothing on a single node.
    pub(in crate::shard) fn report_fault(&self, partition: TopicIdPartition, fault: ReplicaFault) {
        if self.is_cluster() {
            let repairs = &self.replication.repairs;
            repairs.unreported.borrow_mut().insert(partition, fault);
            repairs.added.notify_all();
        }
    }

    /// Reports a log that cannot be opened, and rebuilds it once another broker leads.
    pub(in crate::shard) fn report_unusable(
        &self,
        partition: TopicIdPartition,
        fault: ReplicaFault,
    ) {
        if self.is_cluster() {
            self.replication
                .repairs
                .unusable
                .borrow_mut()
                .insert(partition);
            self.report_fault(partition, fault);
        }
    }

    /// Waits until the controller knows of every fault that was found so far.
    pub(in crate::shard) async fn faults_reported(&self) {
        let repairs = &self.replication.repairs;
        while !repairs.unreported.borrow().is_empty() {
            repairs.reported.notified().await;
        }
    }

    /// Looks at what recovery found in a log that has just been opened.
    pub(in crate::shard) fn check_recovery(
        &self,
        image: &MetadataImage,
        replica: &Replica,
        directory: &LogDirectory,
        report: &RecoveryReport,
    ) {
        let (repairs, partition) = (&self.replication.repairs, replica.partition());
        if directory
            .quarantines()
            .contains(replica.log().partition(), partition.topic_id)
        {
            repairs.rebuilding.borrow_mut().insert(partition);
            repairs.added.notify_all();
        }
        if report.missing.is_some() {
            repairs.incomplete.borrow_mut().insert(partition);
        }
        let (extra, node_id) = (image.partition_extra(partition), self.config.node_id);
        let isr = image.partition(partition).map_or(&[][..], |it| &it.isr);
        let is_in_sync = isr.contains(&node_id);
        let is_electable =
            is_in_sync || extra.elr.contains(&node_id) || extra.last_known_elr.contains(&node_id);
        // Recovery cannot distinguish a torn write from corruption of acknowledged records. An ELR
        // member is unverified after a crash, so a comparison with another complete log exposes
        // that.
        let has_witness = !is_in_sync && isr.iter().chain(&extra.elr).any(|id| *id != node_id);
        let is_cut = report.dropped_bytes > 0 && !has_witness;
        if is_electable && report.created && !self.is_running() {
            self.report_fault(partition, ReplicaFault::Lost);
        } else if is_electable && (is_cut || report.lost_checkpoint || report.missing.is_some()) {
            self.report_fault(partition, ReplicaFault::MayLackTail);
        }
        // The fault must not reach the controller after the replica has rejoined the ISR.
        let is_faulty = repairs.unreported.borrow().contains_key(&partition);
        replica.state.role.is_paused.set(is_faulty);
    }

    /// Returns whether a replica has a fault, or a copy in quarantine.
    pub(in crate::shard) fn is_in_repair(&self, replica: &Replica) -> bool {
        let (repairs, partition) = (&self.replication.repairs, replica.partition());
        let (name, directories) = (replica.log().partition(), self.opened_directories());
        replica.state.role.is_paused.get()
            || repairs.unreported.borrow().contains_key(&partition)
            || repairs
                .sets()
                .iter()
                .any(|it| it.borrow().contains(&partition))
            || directories
                .iter()
                .any(|(_, it)| it.quarantines().contains(name, partition.topic_id))
    }

    /// Returns whether records below the end of a replica's log are missing or corrupt.
    pub(super) fn has_gaps(&self, replica: &Replica) -> bool {
        let incomplete = self.replication.repairs.incomplete.borrow();
        replica.log().has_corruption() || incomplete.contains(&replica.partition())
    }

    /// Reports an open replica whose log has failed, or is corrupt and can be replaced.
    pub(super) fn check_for_faults(self: &Rc<Core>, replica: &Rc<Replica>) {
        let (log, partition) = (replica.log(), replica.partition());
        let is_healthy = log.takes_batches() && !self.has_gaps(replica);
        if is_healthy || replica.state.role.is_paused.get() || log.is_closed() {
            return;
        }
        let (image, node_id) = (self.image(), self.config.node_id);
        let Some(state) = image.partition(partition) else {
            return;
        };
        let has_other_copy = state
            .isr
            .iter()
            .any(|&id| id != node_id && image.is_active(id));
        let fault = match log.takes_batches() {
            // Its other records are still served.
            _ if !has_other_copy => return,
            true if image.partition_extra(partition).has_unclean_history => return,
            true => ReplicaFault::Corrupt,
            false => ReplicaFault::MayLackTail,
        };
        replica.state.role.is_paused.set(true);
        self.assign_role(replica);
        self.report_fault(partition, fault);
    }
}

pub(super) async fn run(core: Rc<Core>) {
    let repairs = &core.replication.repairs;
    while !core.replication.is_stopping() {
        if repairs.is_idle() {
            repairs.added.notified().await;
        }
        report(&core).await;
        let moving = repairs.moving.acquire(1).await;
        let unusable = repairs.unusable.borrow().clone();
        for partition in unusable {
            rebuild(&core, partition).await;
        }
        let rebuilding = repairs.rebuilding.borrow().clone();
        for partition in rebuilding {
            release_quarantine(&core, partition).await;
        }
        drop(moving);
        core.reactor.sleep(RETRY_INTERVAL).await;
    }
}

async fn report(core: &Rc<Core>) {
    let repairs = &core.replication.repairs;
    let unreported = repairs.unreported.borrow().clone();
    let faults: Vec<_> = unreported
        .into_iter()
        .take(FAULTS_PER_REQUEST_MAX)
        .collect();
    if faults.is_empty() {
        return;
    }
    let request = ClusterRequest::ReplicasFailed {
        node_id: core.config.node_id,
        broker_epoch: core.broker_epoch(),
        replicas: faults.clone(),
    };
    let Some(Ok(ClusterReply::Released(released))) = core.control_cluster(request).await else {
        return;
    };
    let released = BTreeSet::from_iter(released);
    let _moving = repairs.moving.acquire(1).await;
    for (partition, fault) in faults {
        // Another fault of the replica may have been found meanwhile.
        if repairs.unreported.borrow().get(&partition) != Some(&fault) {
            continue;
        }
        repairs.unreported.borrow_mut().remove(&partition);
        let replica = core.replica(&partition);
        let Some(replica) = replica.filter(|_| !core.replication.is_stopping()) else {
            continue;
        };
        if fault == ReplicaFault::Corrupt && released.contains(&partition) {
            close_corrupt(core, partition).await;
        } else if replica.log().takes_batches() {
            replica.state.role.is_paused.set(false);
            core.assign_role(&replica);
        }
    }
    repairs.reported.notify_all();
}

async fn close_corrupt(core: &Rc<Core>, partition: TopicIdPartition) {
    let Some(replica) = core.close_replica(partition).await else {
        return;
    };
    let stopped = replica.log().stop().await;
    core.replicas.mark_offline(partition);
    core.release_replica(partition);
    let repairs = &core.replication.repairs;
    repairs.incomplete.borrow_mut().remove(&partition);
    match stopped {
        Ok(()) => repairs.unusable.borrow_mut().extend([partition]),
        Err(error) => logging::error!(partition = %replica.log().partition(), %error,
            "failed to close a corrupt replica; it is offline until the broker restarts"),
    }
}

/// Returns the name and the online log directory of this node's replica.
fn locate(
    core: &Core,
    image: &MetadataImage,
    of: TopicIdPartition,
) -> Option<(TopicPartition, LogDirectory)> {
    let name = TopicPartition::new(Arc::clone(&image.topic(of.topic_id)?.name), of.partition);
    let directory_id = image.partition(of)?.directory_of(core.config.node_id);
    Some((name, core.log_directory(directory_id)?))
}

/// Moves an unusable log into quarantine and opens an empty one, if the leader can replace it.
async fn rebuild(core: &Rc<Core>, partition: TopicIdPartition) {
    let (repairs, image) = (&core.replication.repairs, core.image());
    let is_due = repairs.unusable.borrow().contains(&partition)
        && !repairs.unreported.borrow().contains_key(&partition)
        && !core.replication.is_stopping();
    let state = image.partition(partition).filter(|_| is_due);
    let (Some(state), Some((name, directory))) = (state, locate(core, &image, partition)) else {
        return;
    };
    if state.leader < 0 || state.isr.contains(&core.config.node_id) {
        return;
    }
    if image.partition_extra(partition).has_unclean_history {
        if repairs.logged.borrow_mut().insert(partition) {
            logging::error!(partition = %name, directory = %directory.path().display(),
                "the corrupt replica is not rebuilt, because its leader was elected uncleanly and \
                 may lack some of its records. To rebuild it anyway, stop this broker and move the \
                 partition's directory away");
        }
        return;
    }
    core.hold_replica(partition);
    repairs.unusable.borrow_mut().remove(&partition);
    match directory.quarantines().add(&name, partition.topic_id).await {
        Ok(path) => {
            logging::warn!(partition = %name, quarantine = %path.display(), leader = state.leader,
                "rebuilding the corrupt replica from its leader");
            core.replicas.forget_offline(&partition);
            core.reopen_replica(partition).await;
        }
        Err(error) => {
            logging::error!(partition = %name, %error,
                "failed to move a corrupt replica into quarantine; it is offline until the broker \
                 restarts");
            core.release_replica(partition);
        }
    }
}

async fn release_quarantine(core: &Core, partition: TopicIdPartition) {
    let (rebuilding, image) = (&core.replication.repairs.rebuilding, core.image());
    let state = image.partition(partition);
    let (Some(state), Some((name, directory))) = (state, locate(core, &image, partition)) else {
        rebuilding.borrow_mut().remove(&partition);
        return;
    };
    if image.partition_extra(partition).has_unclean_history {
        // The metadata forgets the unclean election once every replica is in sync.
        match directory
            .quarantines()
            .keep(&name, partition.topic_id)
            .await
        {
            Ok(paths) => logging::warn!(partition = %name, ?paths,
                "keeping the replica's earlier copies, because the leader was elected uncleanly; \
                 delete them when you no longer need their records"),
            Err(error) => logging::error!(partition = %name, %error,
                "failed to rename a copy in quarantine; save it before the next restart if you \
                 need its records"),
        }
    } else if !state.isr.contains(&core.config.node_id) || core.replication.is_stopping() {
        return;
    } else if let Err(error) = directory
        .quarantines()
        .release(&name, partition.topic_id)
        .await
    {
        logging::warn!(partition = %name, %error, "failed to delete a copy in quarantine");
    } else {
        logging::info!(partition = %name,
            "the rebuilt replica is in sync; deleted the corrupt copy");
    }
    rebuilding.borrow_mut().remove(&partition);
}

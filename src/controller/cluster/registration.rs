//! Registration and unregistration of brokers.

use std::collections::BTreeMap;

use ringlog_protocol::types::{DirectoryId, KafkaErrorCode, NodeId, TopicIdPartition};
use ringlog_state::metadata::{
    BrokerState, BrokerStatus, ClusterRecord, MetadataRecord, RegisterBroker,
};

use super::draft::{Draft, all_partitions};
use super::request::{ClusterReply, Registration, Rejection, ReplicaFault};
use crate::directories::DirectoryPlacer;
use crate::{Controller, DirectorySpace};

/// The most listeners, and the most log directories, of one broker.
const LIST_SIZE_MAX: usize = 1024;

/// The longest string that Kafka's protocol can carry.
const TEXT_SIZE_MAX: usize = i16::MAX as usize;

impl Controller {
    /// Checks that a request comes from the current registration of a broker in a cluster.
    pub(super) fn check_broker_epoch(
        &self,
        node_id: NodeId,
        broker_epoch: i64,
    ) -> Result<(), Rejection> {
        let broker = self.image.broker(node_id);
        let broker = broker.filter(|_| !self.image.broker_directories(node_id).is_empty());
        match broker.map(|broker| broker.broker_epoch) {
            None => Err(Rejection::not_registered(node_id)),
            Some(current) if current == broker_epoch => Ok(()),
            Some(current) => Err(Rejection(
                KafkaErrorCode::STALE_BROKER_EPOCH,
                format!("Expected broker epoch {current}, but got broker epoch {broker_epoch}"),
            )),
        }
    }

    pub(super) fn register(
        &mut self,
        draft: &mut Draft,
        request: Registration,
    ) -> Result<ClusterReply, Rejection> {
        let session_timeout = self.cluster_settings()?.session_timeout;
        validate(&request)?;
        let node_id = request.broker.node_id;
        let previous = self.image.broker(node_id).cloned();
        let first_directory = self.image.broker_directories(node_id).first().copied();
        let is_replaced = first_directory.is_some_and(|first| first != request.directories[0]);
        if let Some(previous) = &previous
            && first_directory.is_some()
        {
            let broker_epoch = previous.broker_epoch;
            if previous.incarnation_id == request.broker.incarnation_id {
                self.soft.renew(draft.now, node_id, broker_epoch);
                return Ok(ClusterReply::Registered { broker_epoch });
            }
            // With the same directory and endpoints, the previous process cannot still be running.
            if (is_replaced || previous.endpoints != request.broker.endpoints)
                && self.image.is_unfenced(node_id)
                && self.soft.is_live(draft.now, node_id, session_timeout)
            {
                return Err(duplicate(previous));
            }
        }
        // A converted single node's epoch is an offset of its former metadata log.
        let lowest = previous.map_or(0, |previous| previous.broker_epoch.saturating_add(1));
        let broker_epoch = i64::try_from(draft.index).unwrap_or(i64::MAX).max(lowest);
        let broker = RegisterBroker {
            broker_epoch,
            ..request.broker.clone()
        };
        let status = BrokerStatus {
            state: BrokerState::Fenced,
            registered_at: draft.index,
            min_insync_replicas: Some(request.min_insync_replicas).filter(|it| *it > 0),
            directories: request.directories.clone(),
        };
        draft.apply(MetadataRecord::Cluster(ClusterRecord::Register(
            broker, status,
        )))?;
        self.review_replicas(draft, &request, is_replaced);
        let notice = self.notice_of_few_replicas(&draft.image);
        draft
            .notices
            .extend(notice.map(|it| format!("broker {node_id} is new: {it}")));
        // The restart may have repaired it, and a rolling upgrade waits until it is in sync.
        if self
            .image
            .degradation(node_id)
            .is_some_and(|it| !it.is_manual)
        {
            self.end_degradation(draft, node_id, "it has restarted")?;
        }
        self.soft
            .renew(draft.now, node_id, broker_epoch)
            .is_starting = true;
        Ok(ClusterReply::Registered { broker_epoch })
    }

    /// Takes a newly registered broker out of every ISR, and records where its replicas are and
    /// which of them lack records. `is_replaced` means that it has another first directory.
    fn review_replicas(&self, draft: &mut Draft, request: &Registration, is_replaced: bool) {
        let node_id = request.broker.node_id;
        let mut found: BTreeMap<_, _> = request.found.iter().copied().collect();
        found.retain(|_, directory| request.directories.contains(directory));
        let mut reported: BTreeMap<TopicIdPartition, Vec<ReplicaFault>> = BTreeMap::new();
        for &(of, fault) in &request.faults {
            reported.entry(of).or_default().push(fault);
        }
        let mut spaces = DirectorySpace::unmeasured(&request.directories);
        let cordoned = self.image.cordoned_directories(node_id);
        // A lost replica needs a directory even if all of them are cordoned.
        if !request.directories.iter().all(|id| cordoned.contains(id)) {
            spaces.retain(|space| !cordoned.contains(&space.directory_id));
        }
        let mut placer = DirectoryPlacer::new(&spaces, &self.image, node_id);
        let mut lost_count = 0;
        for (of, state) in all_partitions(&self.image) {
            if !state.replicas.contains(&node_id) {
                continue;
            }
            let mut faults = reported.remove(&of).unwrap_or_default();
            let moved = found.get(&of).copied();
            let mut directory = moved.unwrap_or(state.directory_of(node_id));
            if is_replaced && moved.is_none() {
                faults.push(ReplicaFault::Lost);
            }
            if draft.image.is_directory_offline(node_id, directory) {
                if request.has_offline_directories {
                    faults.push(ReplicaFault::MayLackTail);
                } else {
                    faults.push(ReplicaFault::Lost);
                    directory = placer.next(node_id);
                }
            }
            let is_lost = faults.contains(&ReplicaFault::Lost) && !request.unused.contains(&of);
            lost_count += usize::from(is_lost);
            let may_all_be_down = self.soft.may_all_be_down(&state.isr, node_id);
            draft.change(of, |change, image| {
                change.set_directory(node_id, directory);
                if may_all_be_down {
                    // The first broker to return must stay eligible, as the others may not return.
                    change.set_isr(Vec::new());
                }
                for fault in faults {
                    change.apply_fault(image, node_id, fault);
                }
            });
        }
        if lost_count > 0 {
            draft.notices.push(format!(
                "broker {node_id} registered without the logs of {lost_count} of its replicas"
            ));
        }
    }

    pub(super) fn unregister(
        &mut self,
        draft: &mut Draft,
        node_id: NodeId,
    ) -> Result<(), Rejection> {
        if self.image.broker(node_id).is_none() {
            return Err(Rejection::not_registered(node_id));
        }
        self.cluster_settings()?;
        draft.apply(MetadataRecord::Cluster(ClusterRecord::Unregister(node_id)))?;
        let mut replica_count = 0;
        for (of, state) in all_partitions(&self.image) {
            if !state.replicas.contains(&node_id) {
                continue;
            }
            replica_count += 1;
            draft.change(of, |change, image| {
                // No election waits for this broker, unless it has the only complete copy.
                let fault = if change.candidates().any(|id| id != node_id) {
                    ReplicaFault::Lost
                } else {
                    ReplicaFault::MayLackTail
                };
                change.apply_fault(image, node_id, fault)
            });
        }
        if replica_count > 0 {
            draft.notices.push(format!(
                "unregistered broker {node_id}, which is still assigned {replica_count} replicas; \
                 reassign their partitions"
            ));
        }
        self.soft.sessions.remove(&node_id);
        Ok(())
    }
}

fn validate(request: &Registration) -> Result<(), Rejection> {
    let (broker, directories) = (&request.broker, &request.directories);
    let endpoints = broker.endpoints.iter();
    let mut texts = endpoints
        .flat_map(|endpoint| [&endpoint.listener, &endpoint.host])
        .chain(&broker.rack);
    let problem = if broker.node_id < 0 {
        "its node ID is negative".to_owned()
    } else if directories.is_empty() || directories.contains(&DirectoryId::UNASSIGNED) {
        "it has no online log directory, or one without an ID".to_owned()
    } else if directories.len().max(broker.endpoints.len()) > LIST_SIZE_MAX {
        format!("it has more than {LIST_SIZE_MAX} log directories or listeners")
    } else if texts.any(|text| text.len() > TEXT_SIZE_MAX) {
        format!("a listener name, host or rack is longer than {TEXT_SIZE_MAX} bytes")
    } else {
        return Ok(());
    };
    let message = format!("Broker {} cannot register: {problem}.", broker.node_id);
    Err(Rejection::invalid(message))
}

fn duplicate(previous: &RegisterBroker) -> Rejection {
    let endpoint = previous.endpoints.first();
    let address = endpoint.map(|endpoint| format!(" at {}:{}", endpoint.host, endpoint.port));
    let message = format!(
        "Another broker{} is registered with node.id {}. Give each node its own node.id, or stop \
         the other broker.",
        address.unwrap_or_default(),
        previous.node_id
    );
    Rejection(KafkaErrorCode::DUPLICATE_BROKER_REGISTRATION, message)
}

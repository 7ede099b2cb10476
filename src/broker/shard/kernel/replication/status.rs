//! Reports the state of a node's replicas, for metrics and for elections.

use std::collections::BTreeMap;
use std::rc::Rc;

use ringlog_controller::{LogEndReport, LogEvidence};
use ringlog_protocol::types::{NodeId, Offset, TopicIdPartition};
use ringlog_state::metadata::MetadataImage;

use crate::shard::kernel::core::{Core, Shard};

/// The state of one open replica.
pub(crate) struct ReplicaStatus {
    pub(crate) partition: TopicIdPartition,
    pub(crate) is_leader: bool,
    /// It has been in the ISR since its log was opened.
    pub(crate) was_in_sync: bool,
    pub(crate) log_end_offset: Offset,
    pub(crate) is_under_min_isr: bool,
    /// On a leader: each follower and its log end offset, if it has fetched.
    pub(crate) followers: Vec<(NodeId, Option<Offset>)>,
    pub(crate) leader_high_watermark: Offset,
}

/// Returns why a replica that a reassignment adds keeps failing to fetch, if it does.
pub(in crate::shard) fn copy_error(
    core: &Core,
    image: &MetadataImage,
    of: TopicIdPartition,
) -> Option<String> {
    if !image
        .partition_extra(of)
        .adding
        .contains(&core.config.node_id)
    {
        return None;
    }
    let leader = Some(image.partition(of)?.leader).filter(|it| *it >= 0)?;
    core.replication
        .fetchers
        .followed(leader, &of)?
        .error
        .borrow()
        .clone()
}

impl Shard {
    /// Returns the open replicas of all shards.
    pub(crate) async fn replica_states(&self) -> Vec<ReplicaStatus> {
        let mut all = Vec::new();
        for reply in self.core.ask_all(async |core| core.replica_states()) {
            if let Some(of_shard) = reply.await {
                all.extend(of_shard);
            }
        }
        all
    }
}

impl Core {
    pub(in crate::shard) fn replica_states(&self) -> Vec<ReplicaStatus> {
        let replicas = self.replicas.all().into_iter();
        let states = replicas.map(|replica| {
            let (leader, is_leader) = (replica.leader(), replica.is_leader());
            let followers = leader.followers().iter().filter(|_| is_leader);
            ReplicaStatus {
                partition: replica.partition(),
                is_leader,
                was_in_sync: replica.state.role.was_in_sync(),
                log_end_offset: replica.log().state().log_end_offset,
                is_under_min_isr: is_leader && leader.is_under_min_isr(),
                followers: followers.map(|it| (it.node_id, it.end)).collect(),
                leader_high_watermark: replica.leader_high_watermark(),
            }
        });
        states.collect()
    }

    /// Asks the owners where the logs of partitions without a leader end.
    pub(in crate::shard) async fn log_ends(
        self: &Rc<Core>,
        partitions: Vec<TopicIdPartition>,
    ) -> Vec<LogEndReport> {
        let asked = self.ask_owners(
            partitions,
            |it| *it,
            |core, to, owned| {
                core.send_reply(to, owned.into_iter().map(|it| core.log_end(it)).collect())
            },
        );
        asked.await.into_iter().flatten().flatten().collect()
    }

    /// Returns `None` while the log may still change.
    pub(in crate::shard) fn log_end(&self, partition: TopicIdPartition) -> Option<LogEndReport> {
        let image = self.image();
        let state = image.partition(partition).filter(|it| it.leader < 0)?;
        let end = match self.replica(&partition) {
            Some(replica) if replica.state.role.is_busy() => return None,
            Some(replica) if replica.log().takes_batches() => {
                let epoch = replica.log().last_record_epoch().unwrap_or(-1);
                Some((epoch, replica.log().state().log_end_offset))
            }
            None if !self.replicas.is_offline(&partition) => return None,
            _ => None,
        };
        let evidence = self.replica(&partition).map(|replica| LogEvidence {
            is_unverified: !replica.state.role.was_in_sync(),
            is_unused: self.created_replicas().was_unused(partition)
                && !replica.state.role.was_in_sync(),
            has_gaps: self.has_gaps(&replica),
            high_watermark: replica.high_watermark(),
            log_start_offset: replica.log().state().log_start_offset,
        });
        Some(LogEndReport {
            partition,
            leader_epoch: state.leader_epoch,
            end,
            evidence: evidence.unwrap_or_default(),
        })
    }
}

/// The ends of the verified logs of the broker's previous process. It lives on shard 0.
#[derive(Default)]
pub(in crate::shard) struct RecordedEnds(pub(in crate::shard) BTreeMap<TopicIdPartition, Offset>);

impl RecordedEnds {
    pub(in crate::shard) fn accounts_for(&self, partition: TopicIdPartition, end: Offset) -> bool {
        self.0
            .get(&partition)
            .is_some_and(|recorded| end >= *recorded)
    }

    pub(in crate::shard) fn verify(&self, reports: &mut [LogEndReport]) {
        for report in reports {
            if let Some((_, end)) = report.end {
                report.evidence.is_unverified &= !self.accounts_for(report.partition, end);
            }
        }
    }
}

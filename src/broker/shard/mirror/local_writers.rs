//! Ends this cluster's transactions in a restored mirror, before its promotion writes markers.
//!
//! After a restore, an open transaction may have begun here. Its coordinator must decide the
//! outcome, or it would confirm a commit of records that the promotion has aborted.

use std::collections::BTreeMap;

use ringlog_controller::MirrorRejection;
use ringlog_protocol::StrBytes;
use ringlog_protocol::mirror::{LocalWriters, MirrorUpdate};
use ringlog_protocol::types::{KafkaErrorCode, NodeId, TopicIdPartition};
use ringlog_state::coordinator::transactions::{TransactionCall, TransactionResponse};
use ringlog_state::metadata::TRANSACTION_STATE_TOPIC;

use crate::shard::kernel::core::Shard;

impl Shard {
    /// Succeeds once no coordinator can still commit the records of a read-only partition.
    pub(super) async fn abort_local_writers(
        &self,
        partition: TopicIdPartition,
    ) -> Result<(), MirrorRejection> {
        let (image, mut by_leader) = (self.image(), BTreeMap::<NodeId, Vec<_>>::new());
        for of in self.partitions_of(TRANSACTION_STATE_TOPIC) {
            let leader = image
                .partition(of)
                .map(|it| it.leader)
                .filter(|it| *it >= 0);
            let leader = leader.ok_or(KafkaErrorCode::COORDINATOR_NOT_AVAILABLE)?;
            by_leader.entry(leader).or_default().push(of);
        }
        for (node, coordinators) in by_leader {
            let writers = LocalWriters {
                partition,
                coordinators,
            };
            if node == self.core.config().node_id {
                self.abort_coordinated_writers(writers).await?;
                continue;
            }
            match self
                .update_mirror_at::<()>(node, &MirrorUpdate::AbortWriters(writers))
                .await
            {
                Err(it) if it.code == KafkaErrorCode::INVALID_REQUEST => logging::warn!(
                    node,
                    "a coordinator of release 0.4.0 may confirm the commit of a transaction that \
                     this promotion aborts"
                ),
                outcome => outcome?,
            }
        }
        Ok(())
    }

    /// Does this broker's part of [`Shard::abort_local_writers`].
    pub(crate) async fn abort_coordinated_writers(
        &self,
        writers: LocalWriters,
    ) -> Result<(), MirrorRejection> {
        let (image, of) = (self.image(), writers.partition);
        let topic = image
            .mirrored_topic(of.topic_id)
            .and(image.topic(of.topic_id));
        let topic = topic.ok_or_else(|| MirrorRejection::not_ready("the topic is not mirrored"))?;
        let name = StrBytes::from_string(topic.name.to_string());
        for coordinator in writers.coordinators {
            image
                .partition(coordinator)
                .ok_or(KafkaErrorCode::NOT_COORDINATOR)?;
            let call = TransactionCall::AbortWriters(name.clone(), of.partition);
            let asked = self.ask_transaction_partition(coordinator, StrBytes::new(), call);
            if asked.await? != TransactionResponse::Listed(Vec::new()) {
                return Err(MirrorRejection::not_ready("a transaction is committing"));
            }
        }
        Ok(())
    }
}

//! Keeps mirrored topics read-only for every writer except their mirror.

use ringlog_log_state::TransactionStatus;
use ringlog_protocol::batch::TransactionMarker;
use ringlog_protocol::types::{KafkaErrorCode, MirrorPhase, TopicId};
use ringlog_state::metadata::MetadataImage;

use crate::shard::kernel::core::Core;
use crate::shard::kernel::replicas::append::Rejection;
use crate::shard::kernel::replicas::replica::Replica;
use crate::shard::kernel::seams::SoleWriter;

const MIRRORED: Rejection = (
    KafkaErrorCode::POLICY_VIOLATION,
    "The topic is mirrored from another cluster, and is read-only until `ringlog mirror promote`.",
);

const PROMOTING: Rejection = (
    KafkaErrorCode::NOT_LEADER_OR_FOLLOWER,
    "The topic's mirror is being promoted; retry.",
);

pub(in crate::shard) struct MirrorWriter;

impl SoleWriter for MirrorWriter {
    fn reserves(&self, image: &MetadataImage, topic_id: TopicId) -> bool {
        image.mirrored_topic(topic_id).is_some()
    }

    /// Another broker may already have reported to the operator that the promotion is complete.
    fn rejection(&self, core: &Core, replica: &Replica) -> Rejection {
        let image = core.image();
        match image
            .mirror_of(replica.partition().topic_id)
            .map(|it| it.phase)
        {
            Some(MirrorPhase::Running | MirrorPhase::Paused) => MIRRORED,
            _ => PROMOTING,
        }
    }

    fn admit_marker(
        &self,
        core: &Core,
        replica: &Replica,
        marker: &TransactionMarker,
        status: TransactionStatus,
        is_needed: Result<bool, KafkaErrorCode>,
    ) -> Result<bool, KafkaErrorCode> {
        if marker.coordinator_epoch < 0 {
            // An administrator's marker is rejected like any other batch.
            return if is_needed? {
                Err(self.rejection(core, replica).0)
            } else {
                Ok(false)
            };
        }
        // A local transaction has no batch in a copy, and its coordinator must be able to end it.
        if !(marker.is_commit && status.is_open && is_needed == Ok(true)) {
            return Ok(false);
        }
        // After a restore, the open transaction may be this one. The coordinator retries until the
        // restore is noticed, or the source's transaction with this producer ID ends.
        match core.image().mirror_of(replica.partition().topic_id) {
            Some(mirror) if mirror.is_restored => Ok(true),
            _ => Err(KafkaErrorCode::NOT_ENOUGH_REPLICAS),
        }
    }

    fn has_newer_log(&self, core: &Core, image: &MetadataImage) -> bool {
        core.open_replicas().into_iter().any(|replica| {
            let of = replica.partition();
            let known = image.mirrored_topic(of.topic_id).and(image.partition(of));
            // A single node's registration has just begun an epoch, which cannot have records yet.
            let latest = known.map(|it| it.leader_epoch - i32::from(!core.is_cluster()));
            latest.is_some() && replica.log().last_record_epoch() > latest
        })
    }
}

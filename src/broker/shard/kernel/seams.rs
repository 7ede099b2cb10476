//! Calls from the kernel to exactly one feature. The assembly chooses which feature handles each.

use std::rc::Rc;

use ringlog_controller::ClusterRequest;
use ringlog_io::Boxed;
use ringlog_log_state::TransactionStatus;
use ringlog_protocol::batch::TransactionMarker;
use ringlog_protocol::types::{KafkaErrorCode, TopicId, TopicIdPartition};
use ringlog_state::metadata::MetadataImage;

use super::calls::ReplyTo;
use super::core::{Core, Shard};
use super::history::History;
use super::metadata::control::Decided;
use super::replicas::append::Rejection;
use super::replicas::enlistment::Enlistment;
use super::replicas::replica::Replica;

pub(in crate::shard) type Outcome<'a, T> = Boxed<'a, Result<T, KafkaErrorCode>>;

type StartMarker =
    fn(&Core, ReplyTo<Result<(), KafkaErrorCode>>, TopicIdPartition, TransactionMarker);

pub(in crate::shard) struct Seams {
    pub(in crate::shard) sole_writer: &'static dyn SoleWriter,
    pub(in crate::shard) new_history: fn() -> Box<dyn History>,
    /// On shard 0: starts a request to the controller, wherever that runs.
    pub(in crate::shard) control: fn(&Rc<Core>, ReplyTo<Decided>, ClusterRequest),
    /// Has a transaction's coordinator add or verify a partition.
    pub(in crate::shard) enlist: fn(&Shard, Enlistment) -> Outcome<'_, ()>,
    /// Starts a marker for `__consumer_offsets`, whose coordinator must apply it first.
    pub(in crate::shard) offsets_marker: StartMarker,
    /// Notifies readers without a watch of a new high watermark or role. The caller is inside the
    /// replica.
    pub(in crate::shard) wake_readers: fn(&Core, &TopicIdPartition),
}

/// Controls appends: a feature can reserve topics for its own batches. An append to any other topic
/// only reads a flag.
pub(in crate::shard) trait SoleWriter {
    /// A reserved topic has no retention, because its writer also moves the log start.
    fn reserves(&self, image: &MetadataImage, topic_id: TopicId) -> bool;

    /// Returns the error for other writers of a reserved partition.
    fn rejection(&self, core: &Core, replica: &Replica) -> Rejection;

    /// Returns whether a reserved partition appends a marker. `is_needed` is what another would do.
    fn admit_marker(
        &self,
        core: &Core,
        replica: &Replica,
        marker: &TransactionMarker,
        status: TransactionStatus,
        is_needed: Result<bool, KafkaErrorCode>,
    ) -> Result<bool, KafkaErrorCode>;

    /// At startup: returns whether one of this shard's reserved logs was written after `image`.
    fn has_newer_log(&self, core: &Core, image: &MetadataImage) -> bool;
}

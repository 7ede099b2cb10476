//! WriteTxnMarkers (27), versions 1-2: appends the markers that commit or abort transactions.
//!
//! Transaction coordinators send it, and so do administrators who abort a hanging transaction. It
//! requires CLUSTER_ACTION or ALTER on the cluster. The response waits for the high watermark to
//! pass each marker, for at most 30 s.
//!
//! A marker with an old producer epoch gets INVALID_PRODUCER_EPOCH, and one with an old coordinator
//! epoch gets TRANSACTION_COORDINATOR_FENCED. A marker that ends an open transaction is accepted
//! even while the disk is too full for Produce.
//!
//! A marker of transaction version 2 (v2, KIP-1228) bumps the producer's epoch. A delayed duplicate
//! of such a marker succeeds without ending the producer's next transaction. Ringlog's coordinators
//! send v1, which every release accepts, and give that version in a tagged field.

use std::future::Future;
use std::time::Duration;

use ringlog_protocol::CheckedBody;
use ringlog_protocol::batch::TransactionMarker;
use ringlog_protocol::messages::write_txn_markers_response::{
    WritableTxnMarkerPartitionResult, WritableTxnMarkerResult, WritableTxnMarkerTopicResult,
};
use ringlog_protocol::messages::{WriteTxnMarkersRequest, WriteTxnMarkersResponse};
use ringlog_protocol::types::{KafkaErrorCode, TopicIdPartition};

use crate::server::answer::ReplyFuture;
use crate::server::call::Call;
use crate::server::call::authorization::{AclOperation, Resource};
use crate::server::close_reason::CloseReason;

/// The request has no timeout of its own. This is Kafka's default `request.timeout.ms`.
const TIMEOUT: Duration = Duration::from_secs(30);

pub(super) fn handle(call: Call, body: CheckedBody) -> Result<ReplyFuture, CloseReason> {
    let request: WriteTxnMarkersRequest = call.decode(body)?;
    let is_authorized = call.is_permitted(AclOperation::Alter, Resource::Cluster)
        || call.is_authorized(AclOperation::ClusterAction, Resource::Cluster);
    let mut writes = Vec::new();
    for entry in &request.markers {
        let marker = TransactionMarker::from_wire(entry);
        for topic in &entry.topics {
            let indexes = topic.partition_indexes.iter();
            writes.extend(indexes.map(|&index| {
                if is_authorized {
                    start(&call, &topic.name, index, marker)
                } else {
                    Err(KafkaErrorCode::CLUSTER_AUTHORIZATION_FAILED)
                }
            }));
        }
    }
    Ok(Box::pin(async move {
        let mut codes = Vec::with_capacity(writes.len());
        for write in writes {
            let outcome = async { write?.await }.await;
            codes.push(call.counted(outcome.err().map_or(0, |error| error.code())));
        }
        call.finish(&response(request, codes.into_iter()))
    }))
}

fn start(
    call: &Call,
    topic: &str,
    partition: i32,
    marker: TransactionMarker,
) -> Result<impl Future<Output = Result<(), KafkaErrorCode>> + use<>, KafkaErrorCode> {
    let shard = &call.node.shard;
    let view = shard.topic_by_name(topic);
    let view = view.filter(|view| view.has_partition(partition));
    let topic_id = view
        .ok_or(KafkaErrorCode::UNKNOWN_TOPIC_OR_PARTITION)?
        .topic_id;
    if marker.producer_id < 0 || marker.producer_epoch < 0 {
        return Err(KafkaErrorCode::INVALID_REQUEST);
    }
    let partition = TopicIdPartition {
        topic_id,
        partition,
    };
    Ok(shard.write_marker(partition, marker, TIMEOUT))
}

/// Returns one result for each marker, in the request's order.
fn response(
    request: WriteTxnMarkersRequest,
    mut codes: impl Iterator<Item = i16>,
) -> WriteTxnMarkersResponse {
    let markers = request.markers.into_iter().map(|marker| {
        let topics = marker.topics.into_iter().map(|topic| {
            let partitions = topic.partition_indexes.iter().map(|&index| {
                WritableTxnMarkerPartitionResult::default()
                    .with_partition_index(index)
                    .with_error_code(codes.next().expect("each partition has a code"))
            });
            WritableTxnMarkerTopicResult::default()
                .with_partitions(partitions.collect())
                .with_name(topic.name)
        });
        WritableTxnMarkerResult::default()
            .with_producer_id(marker.producer_id)
            .with_topics(topics.collect())
    });
    WriteTxnMarkersResponse::default().with_markers(markers.collect())
}

//! Writes the markers of the transactions that a coordinator has decided.
//!
//! A decision is final, so a marker is retried until it is written, its partition is deleted or the
//! coordinator is unloaded. The next coordinator then writes all markers again.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use ringlog_client::client::Backoff;
use ringlog_protocol::StrBytes;
use ringlog_protocol::batch::TransactionMarker;
use ringlog_protocol::messages::write_txn_markers_request::{
    WritableTxnMarker, WritableTxnMarkerTopic,
};
use ringlog_protocol::messages::write_txn_markers_response::WritableTxnMarkerResult;
use ringlog_protocol::messages::{WriteTxnMarkersRequest, WriteTxnMarkersResponse};
use ringlog_protocol::types::{KafkaErrorCode, NodeId, PartitionIndex, TopicIdPartition};
use ringlog_state::coordinator::transactions::{Decision, Partitions, TransactionResponse};

use super::coordinators::{TransactionHost, Transactions};
use crate::shard::coordinators::host::now;
use crate::shard::kernel::core::Shard;
use crate::shard::kernel::features::Feature;
use crate::shard::kernel::links::PeerCall;

/// How long a coordinator waits for a marker. Long, because in the old protocol a marker that
/// arrives after its retry could end the next transaction.
pub const MARKER_TIMEOUT: Duration = Duration::from_secs(30);

const BACKOFF_MIN: Duration = Duration::from_millis(2);
const BACKOFF_MAX: Duration = Duration::from_millis(500);

/// A transaction is logged when its markers have failed this many times.
const LOGGED_ATTEMPT: u32 = 40;

impl PeerCall for WritableTxnMarker {
    type Request = WriteTxnMarkersRequest;
    type Outcome = WritableTxnMarkerResult;
    const VERSION: i16 = 1;
    const TIMEOUT: Duration = MARKER_TIMEOUT;

    fn request(calls: Vec<Self>) -> WriteTxnMarkersRequest {
        WriteTxnMarkersRequest::default().with_markers(calls)
    }

    fn outcomes(response: WriteTxnMarkersResponse) -> Vec<WritableTxnMarkerResult> {
        response.markers
    }
}

/// Carries out a coordinator's decisions until it is unloaded.
pub(super) async fn run(shard: Shard, host: Rc<TransactionHost>) {
    while let Some(effect) = host.next_effect(&shard.core).await {
        let TransactionResponse::WriteMarkers(decision) = effect else {
            panic!("{effect:?} is not an effect");
        };
        let finishing = finish(shard.clone(), Rc::clone(&host), decision);
        shard.core.reactor().spawn(finishing).detach();
    }
}

async fn finish(shard: Shard, host: Rc<TransactionHost>, decision: Decision) {
    let (core, id) = (&shard.core, &decision.transactional_id);
    let mut backoff = Backoff::new(BACKOFF_MIN, BACKOFF_MAX);
    let mut attempt = Attempt {
        transactional_id: id,
        left: decision.partitions,
        failure: None,
    };
    while !host.is_unloaded() {
        let marker = TransactionMarker {
            producer_id: decision.producer.id,
            producer_epoch: decision.producer.epoch,
            coordinator_epoch: host.replica.leader().leader_epoch(),
            is_commit: decision.is_commit,
            is_epoch_bumped: decision.is_epoch_bumped,
        };
        attempt.write(&shard, marker).await;
        if attempt.left.is_empty() {
            let now = now(core);
            host.step(core, |runtime| {
                runtime.update(now, |it, output| it.markers_written(now, id, output));
            });
            return;
        }
        if backoff.attempts() == LOGGED_ATTEMPT
            && let Some((topic, partition, error)) = &attempt.failure
        {
            let error = error.camel_case_name();
            logging::warn!(transactional_id = ?&**id, topic = &**topic, partition, %error,
                "cannot write a transaction's marker; retrying");
        }
        core.reactor().sleep(backoff.next(core.reactor())).await;
    }
}

struct Attempt<'a> {
    transactional_id: &'a str,
    /// The partitions that still need the marker.
    left: Partitions,
    failure: Option<(StrBytes, PartitionIndex, KafkaErrorCode)>,
}

impl Attempt<'_> {
    /// Sends the marker to the leader of each partition that is left, and waits for them all.
    async fn write(&mut self, shard: &Shard, marker: TransactionMarker) {
        let (core, image) = (&shard.core, shard.core.image());
        let mut local = Vec::new();
        let mut remote = BTreeMap::<NodeId, Partitions>::new();
        self.left.retain(|name, indexes| {
            let Some(topic) = image.topic_by_name(name) else {
                return false;
            };
            indexes.retain(|&index| topic.partitions.get(index as usize).is_some());
            for &index in indexes.iter() {
                let leader = topic.partitions[index as usize].leader;
                if leader == core.config().node_id {
                    let partition = TopicIdPartition {
                        topic_id: topic.topic_id,
                        partition: index,
                    };
                    let written = shard.write_marker(partition, marker, MARKER_TIMEOUT);
                    local.push((name.clone(), index, written));
                    continue;
                }
                self.failure = Some((name.clone(), index, KafkaErrorCode::LEADER_NOT_AVAILABLE));
                if leader >= 0 && core.is_cluster() {
                    let topics = remote.entry(leader).or_default();
                    topics.entry(name.clone()).or_default().insert(index);
                }
            }
            !indexes.is_empty()
        });
        drop(image);
        let links = &Transactions::of(core).to_leaders;
        let send = |(leader, partitions)| links.call(core, leader, to_wire(marker, partitions));
        let remote: Vec<_> = remote.into_iter().map(send).collect();
        for (topic, index, written) in local {
            self.record(&topic, index, written.await.err());
        }
        for outcome in remote {
            for topic in outcome.await.unwrap_or_default().topics {
                for partition in topic.partitions {
                    let error = KafkaErrorCode::error_of(partition.error_code);
                    self.record(&topic.name, partition.partition_index, error);
                }
            }
        }
    }

    fn record(&mut self, topic: &StrBytes, partition: i32, error: Option<KafkaErrorCode>) {
        match error {
            None => {}
            // No retry can succeed, and the transactional ID must not stay blocked.
            Some(KafkaErrorCode::INVALID_PRODUCER_EPOCH) => {
                logging::warn!(transactional_id = ?self.transactional_id, topic = &**topic,
                    partition, "skipped a marker: the partition has a later epoch of its producer");
            }
            Some(error) => return self.failure = Some((topic.clone(), partition, error)),
        }
        if let Some(indexes) = self.left.get_mut(topic)
            && indexes.remove(&partition)
            && indexes.is_empty()
        {
            self.left.remove(topic);
        }
    }
}

fn to_wire(marker: TransactionMarker, partitions: Partitions) -> WritableTxnMarker {
    let topics = partitions.into_iter().map(|(name, indexes)| {
        WritableTxnMarkerTopic::default()
            .with_name(name.into())
            .with_partition_indexes(indexes.into_iter().collect())
    });
    marker.to_wire().with_topics(topics.collect())
}

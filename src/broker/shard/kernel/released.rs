//! Released items that mention [`ErrorCode`]. Each adapts a successor that uses `KafkaErrorCode`.

use std::future::Future;
use std::time::Duration;

use ringlog_base::metrics::StageClock;
use ringlog_base::types::{
    ErrorCode, KafkaErrorCode, LeaderEpoch, Offset, ProducerId, Timestamp, TopicIdPartition,
};
use ringlog_control::controller::{
    AlterConfigs, AlterResult, CreatePartitions, CreatePartitionsResult, CreateTopicResult,
    CreateTopics, DeleteTopicResult, DeleteTopics,
};
use ringlog_formats::log_state::ProducerEntry;
pub use ringlog_machines::partition::ProduceOutcome;

use super::core::Shard;
use super::items::{DeleteRecordsItem, EpochEndItem, ListOffsetsItem, OffsetResult, ProduceItem};
use super::replicas::delete_records::DEFAULT_TIMEOUT;
use super::replicas::leader_epochs::EpochEnd;
use super::replicas::produce_entry::ProduceEntries;

impl Shard {
    /// Appends batches to many partitions, wherever they are. They are sent to their owners, in
    /// order, before this returns. The future yields one outcome per item, in order, or `None` if
    /// the broker stops. The batches are slices of a request of `request_size` bytes. A
    /// transactional batch fails with TRANSACTIONAL_ID_AUTHORIZATION_FAILED, because it has no
    /// transactional ID here.
    pub fn produce(
        &self,
        (items, request_size): (Vec<ProduceItem>, usize),
        acks: i16,
        timeout: Duration,
        clock: StageClock,
    ) -> impl Future<Output = Option<(Vec<ProduceOutcome>, StageClock)>> + use<> {
        let entries = ProduceEntries::of_items(items, request_size);
        let produced = self.produce_in(None, entries, acks, timeout, clock);
        async move {
            let produced = produced.await?;
            let outcomes = produced
                .entries
                .iter()
                .map(|it| ProduceOutcome::from(it.result()));
            Some((outcomes.collect(), produced.clock))
        }
    }

    /// Looks up one offset for each item, in order. Yields `None` if the broker stops.
    pub fn list_offsets(
        &self,
        items: Vec<ListOffsetsItem>,
    ) -> impl Future<Output = Option<Vec<ListedOffset>>> + use<> {
        let results = self.look_up_offsets(items);
        async move { results.await.map(convert_all) }
    }

    /// Deletes the records before an offset of each partition, and yields the durable log start
    /// offsets in order. Yields `None` if the broker stops.
    pub fn delete_records(
        &self,
        items: Vec<DeleteRecordsItem>,
    ) -> impl Future<Output = Option<Vec<Result<Offset, ErrorCode>>>> + use<> {
        let results = self.delete_records_within(items, DEFAULT_TIMEOUT);
        async move { results.await.map(convert_errors) }
    }

    /// Lists the producers of each partition, in order. Yields `None` if the broker stops.
    pub fn describe_producers(
        &self,
        partitions: Vec<TopicIdPartition>,
    ) -> impl Future<Output = Option<Vec<Result<Vec<ProducerEntry>, ErrorCode>>>> + use<> {
        let results = self.query_producers(partitions);
        async move { results.await.map(convert_errors) }
    }

    /// Looks up the end of each item's leader epoch, in order. Yields `None` if the broker stops.
    pub fn epoch_ends(
        &self,
        items: Vec<EpochEndItem>,
    ) -> impl Future<Output = Option<Vec<Result<EpochEnd, ErrorCode>>>> + use<> {
        let results = self.query_epoch_ends(items);
        async move { results.await.map(convert_errors) }
    }

    /// Returns an ID that no producer has had.
    pub async fn next_producer_id(&self) -> Result<ProducerId, ErrorCode> {
        Ok(self.allocate_producer_id().await?)
    }

    /// Submits the request to the controller. Yields `None` if the broker stops.
    pub async fn create_topics(
        &self,
        request: CreateTopics,
    ) -> Option<Result<Vec<CreateTopicResult>, ErrorCode>> {
        let results = self.submit_create_topics(request).await?;
        Some(results.map(convert_all).map_err(ErrorCode::from))
    }

    /// Submits the request to the controller. Yields `None` if the broker stops.
    pub async fn delete_topics(
        &self,
        request: DeleteTopics,
    ) -> Option<Result<Vec<DeleteTopicResult>, ErrorCode>> {
        let results = self.submit_delete_topics(request).await?;
        Some(results.map(convert_all).map_err(ErrorCode::from))
    }

    /// Submits the request to the controller. Yields `None` if the broker stops.
    pub async fn create_partitions(
        &self,
        request: CreatePartitions,
    ) -> Option<Result<Vec<CreatePartitionsResult>, ErrorCode>> {
        let results = self.submit_create_partitions(request).await?;
        Some(results.map(convert_all).map_err(ErrorCode::from))
    }

    /// Submits the request to the controller. Yields `None` if the broker stops.
    pub async fn alter_configs(
        &self,
        request: AlterConfigs,
    ) -> Option<Result<Vec<AlterResult>, ErrorCode>> {
        let results = self.submit_alter_configs(request).await?;
        Some(results.map(convert_all).map_err(ErrorCode::from))
    }

    /// Creates topics that a client named, and returns those that failed. Yields `None` if the
    /// broker stops.
    pub async fn auto_create(&self, names: Vec<String>) -> Option<Vec<(String, ErrorCode)>> {
        let failed = self.auto_create_topics(names).await?.into_iter();
        Some(failed.map(|(name, error)| (name, error.into())).collect())
    }
}

/// The result of an offset lookup. Absent values are -1.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ListedOffset {
    pub error: ErrorCode,
    pub timestamp: Timestamp,
    pub offset: Offset,
    pub leader_epoch: LeaderEpoch,
}

impl ListedOffset {
    /// No offset matches, which is not an error.
    pub const NONE: ListedOffset = ListedOffset {
        error: ErrorCode::None,
        timestamp: -1,
        offset: -1,
        leader_epoch: -1,
    };

    pub fn failed(error: ErrorCode) -> ListedOffset {
        ListedOffset {
            error,
            ..ListedOffset::NONE
        }
    }
}

impl From<OffsetResult> for ListedOffset {
    fn from(result: OffsetResult) -> ListedOffset {
        ListedOffset {
            error: result.error.into(),
            timestamp: result.timestamp,
            offset: result.offset,
            leader_epoch: result.leader_epoch,
        }
    }
}

fn convert_all<T, U: From<T>>(results: Vec<T>) -> Vec<U> {
    results.into_iter().map(U::from).collect()
}

fn convert_errors<T>(results: Vec<Result<T, KafkaErrorCode>>) -> Vec<Result<T, ErrorCode>> {
    let results = results.into_iter();
    results.map(|it| it.map_err(ErrorCode::from)).collect()
}

//! The public handle of a fetcher.

use std::rc::Rc;

use ringlog_protocol::types::{Offset, PartitionIndex, TopicId, TopicPartition};

use super::fetched::FetchedPartition;
use super::options::{FetchOptions, Isolation, StartOffset};
use super::poll::Shared;
use crate::admin::{Admin, OffsetSpec};
use crate::error::ClientError;
use crate::routing::Client;

/// Reads assigned partitions. Dropping it ends its polls and its fetch sessions in the background;
/// [`Fetcher::close`] waits for that.
pub struct Fetcher {
    shared: Rc<Shared>,
}

impl Drop for Fetcher {
    fn drop(&mut self) {
        self.shared.close();
    }
}

impl Fetcher {
    pub fn new(client: &Client, options: FetchOptions) -> Fetcher {
        let shared = Shared::new(client, options);
        client.reactor().spawn(Rc::clone(&shared).run()).detach();
        Fetcher { shared }
    }

    /// Starts reading a partition, or seeks in it, and drops its buffered records. Returns the
    /// position.
    pub async fn assign(
        &self,
        topic: &str,
        partition: PartitionIndex,
        start: StartOffset,
    ) -> Result<Offset, ClientError> {
        let client = &self.shared.client;
        let view = client.topic_with(topic, partition).await?;
        let count = view.partitions.len();
        if usize::try_from(partition).map_or(true, |index| index >= count) {
            return Err(ClientError::UnknownPartition {
                topic: topic.into(),
                partition,
                count,
            });
        }
        let isolation = self.shared.options.isolation;
        let position = start_position(client, topic, partition, start, isolation).await?;
        let key = TopicPartition::new(view.name, partition);
        self.assign_at(key, view.topic_id, position);
        Ok(position)
    }

    /// As [`Fetcher::assign`], without lookups. The client must already want the topic.
    pub(crate) fn assign_at(&self, key: TopicPartition, id: TopicId, position: Offset) {
        self.unassign(&key.topic, key.partition);
        let backoff = self.shared.client.retry_backoff();
        self.shared
            .assignment
            .borrow_mut()
            .insert(key, (id, position), backoff);
        self.shared.work.notify_all();
    }

    /// Stops reading a partition, and drops its buffered records.
    pub fn unassign(&self, topic: &str, partition: PartitionIndex) {
        let key = TopicPartition::new(topic, partition);
        self.shared.assignment.borrow_mut().remove(&key);
        self.shared.forget(&key);
    }

    /// Returns the next batches of any partition, in offset order for each. Waits without a
    /// timeout.
    ///
    /// An error concerns one partition, which is then unassigned. Retriable errors are retried
    /// silently.
    pub async fn next(&self) -> Result<FetchedPartition, ClientError> {
        loop {
            let arrived = self.shared.arrived.notified();
            if let Some((_, fetched)) = self.shared.take() {
                return fetched;
            }
            arrived.await;
        }
    }

    /// As [`Fetcher::next`], but names the partition and does not wait.
    pub(crate) fn try_next(
        &self,
    ) -> Option<(TopicPartition, Result<FetchedPartition, ClientError>)> {
        self.shared.take()
    }

    /// Completes when the next result arrives.
    pub(crate) fn arrived(&self) -> impl Future<Output = ()> {
        self.shared.arrived.notified()
    }

    /// Ends the polls and the fetch sessions. Takes at most one second longer than a poll in
    /// flight.
    pub async fn close(self) {
        self.close_in_place().await;
    }

    pub(crate) async fn close_in_place(&self) {
        self.shared.close_and_wait().await;
    }

    /// Returns the offset of the next poll, which follows all buffered records.
    pub fn position(&self, topic: &str, partition: PartitionIndex) -> Option<Offset> {
        self.shared.assignment.borrow().position(topic, partition)
    }
}

/// Resolves a start position to an offset, for the given isolation level.
pub(super) async fn start_position(
    client: &Client,
    topic: &str,
    partition: PartitionIndex,
    start: StartOffset,
    isolation: Isolation,
) -> Result<Offset, ClientError> {
    let admin = Admin::new(client);
    let look_up = async |spec| {
        let offsets = admin.list_offsets(topic, &[(partition, spec)]).await?;
        Ok::<_, ClientError>(offsets.first().copied().flatten())
    };
    let spec = match start {
        StartOffset::Offset(offset) => return Ok(offset),
        StartOffset::Earliest => OffsetSpec::Earliest,
        StartOffset::Latest => isolation.end(),
        StartOffset::Timestamp(timestamp) => OffsetSpec::Timestamp(timestamp),
    };
    let found = match look_up(spec).await? {
        None if spec != OffsetSpec::Latest => look_up(OffsetSpec::Latest).await?,
        found => found,
    };
    Ok(found.unwrap_or(0))
}

//! The seam for what lies below a local log: older records that a feature keeps elsewhere.

use std::any::Any;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use ringlog_config::TopicConfig;
use ringlog_io::Boxed;
use ringlog_log_state::{AbortedTransaction, LeaderEpochCache, LogState, ProducerState};
use ringlog_protocol::types::{KafkaErrorCode, LeaderEpoch, Offset, Timestamp};
use ringlog_storage::log::{ReadRequest, TimestampOffset};

use super::core::Core;
use super::items::ListedOffset;
use super::replicas::replica::Replica;
use super::seams::Outcome;

/// Each replica has one, which follows it to another shard. Only `configure` is called for a topic
/// without a history.
pub(in crate::shard) trait History: Any + Send {
    /// Applies the topic's settings. `replica.state.has_history` still has its earlier value.
    fn configure(&self, core: &Core, replica: &Replica, settings: &TopicConfig);

    /// Returns the partition's first offset, if this replica knows it.
    fn start(&self, replica: &Replica) -> Option<Offset>;

    /// Returns the leader epochs of the history, if this replica knows them.
    fn epochs(&self, replica: &Replica) -> Option<LeaderEpochCache>;

    /// Returns the bytes of the history, if this replica knows them.
    fn size(&self, replica: &Replica) -> Option<u64>;

    /// Returns `None` until the records are in memory, and then wakes the partition's watchers.
    fn try_read(
        &self,
        core: &Rc<Core>,
        replica: &Rc<Replica>,
        request: ReadRequest,
    ) -> Result<Option<RemoteBatches>, KafkaErrorCode>;

    /// Like [`History::try_read`], but waits for a limited time.
    fn read<'a>(
        &self,
        core: &'a Rc<Core>,
        replica: &'a Rc<Replica>,
        request: ReadRequest,
    ) -> Outcome<'a, Option<RemoteBatches>>;

    fn offset<'a>(
        &self,
        core: &'a Rc<Core>,
        replica: &'a Rc<Replica>,
        wanted: HistoryOffset,
    ) -> Outcome<'a, ListedOffset>;

    /// Improves on `known`, the local log's result for a timestamp or for the largest one.
    fn search<'a>(
        &self,
        core: &'a Rc<Core>,
        replica: &'a Rc<Replica>,
        timestamp: Option<Timestamp>,
        known: Option<TimestampOffset>,
        timeout: Option<Duration>,
    ) -> Outcome<'a, Option<TimestampOffset>>;

    /// Moves the partition's start to `offset`. The caller then moves the local start.
    fn delete_before<'a>(
        &self,
        core: &'a Rc<Core>,
        replica: &'a Rc<Replica>,
        offset: Offset,
        timeout: Duration,
    ) -> Outcome<'a, ()>;

    /// Returns the producer state for a local log that starts at `offset`, or `None` to be asked
    /// again.
    fn producers_at<'a>(
        &self,
        core: &'a Core,
        replica: &'a Replica,
        offset: Offset,
    ) -> Boxed<'a, Option<ProducerState>>;
}

/// Whole batches.
pub(in crate::shard) struct RemoteBatches {
    /// Empty if the first batch reaches beyond the request's bound.
    pub(in crate::shard) records: Bytes,
    pub(in crate::shard) next_offset: Offset,
    /// The aborted transactions that overlap the batches.
    pub(in crate::shard) aborted: Vec<AbortedTransaction>,
}

/// The offsets that depend on the history.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(in crate::shard) enum HistoryOffset {
    Earliest,
    LatestTiered,
    EarliestPendingUpload,
}

impl Replica {
    #[inline]
    pub(in crate::shard) fn has_history(&self) -> bool {
        self.state.has_history.get()
    }

    pub(in crate::shard) fn history(&self) -> &dyn History {
        &*self.state.history
    }

    /// Returns the first offset of the local log. It borrows the log's state.
    pub(in crate::shard) fn local_start(&self) -> Offset {
        self.log().state().log_start_offset
    }

    /// Returns the first offset that consumers can read, in the history or locally. With a history,
    /// followers do not know it, and a new leader not at once.
    pub(in crate::shard) fn readable_start(&self) -> Option<Offset> {
        let local_start = self.local_start();
        if !self.has_history() || local_start == 0 {
            return Some(local_start);
        }
        self.history().start(self)
    }

    /// Returns an offset below which all records are known to be deleted.
    pub(in crate::shard) fn known_start(&self) -> Offset {
        self.readable_start().unwrap_or(0)
    }

    /// Returns whether `offset` is, or may be, only in the history.
    pub(in crate::shard) fn is_remote(&self, offset: Offset) -> bool {
        self.has_history() && offset < self.local_start() && offset >= self.known_start()
    }

    /// Returns the leader epochs of the remote and the local records, if `epoch` precedes the local
    /// ones. If the history is unavailable, the local epochs must do, so that an outage does not
    /// keep a consumer from validating its position in the local log.
    pub(in crate::shard) fn epochs_with_remote(
        &self,
        log: &LogState,
        epoch: LeaderEpoch,
    ) -> Option<LeaderEpochCache> {
        let local = log.epochs.entries();
        let is_earlier = local.first().is_none_or(|first| epoch < first.epoch);
        if !is_earlier || !self.has_history() {
            return None;
        }
        let mut epochs = self.history().epochs(self)?;
        epochs.truncate_from_end(log.log_start_offset);
        for entry in local {
            epochs.assign(entry.epoch, entry.start_offset);
        }
        Some(epochs)
    }

    /// Returns the bytes of the history, on a leader that knows them.
    pub(in crate::shard) fn remote_size(&self) -> Option<u64> {
        self.has_history().then(|| self.history().size(self))?
    }
}

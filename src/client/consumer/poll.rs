//! `poll`: applies rebalances, commits automatically and returns fetched records.

use std::time::Duration;

use bytes::Bytes;
use futures_lite::future::or;
use ringlog_protocol::types::{KafkaErrorCode, Monotonic, TopicId, TopicPartition};

use super::consumer_handle::Consumer;
use super::error::ConsumerError;
use super::options::AutoOffsetReset;
use super::record::{ConsumerRecord, Cursor};
use super::state::{Partition, Position, Shared};
use super::topics::INTERVAL_MIN;
use super::{membership, positions};
use crate::error::ClientError;
use crate::fetcher::StartOffset;
use crate::serialization::{Deserializer, SerdeError};

/// The longest single sleep, so that any timeout fits a timer.
const SLEEP_MAX: Duration = Duration::from_secs(3600);

/// The key and value for the caller, made from those of a raw record.
type Converted<K, V> = Result<(Option<K>, Option<V>), SerdeError>;

/// Marks the application as being inside `poll`, `unsubscribe` or `close`.
pub(super) struct Polling<'a>(&'a Shared);

impl Polling<'_> {
    pub(super) fn enter(shared: &Shared) -> Result<Polling<'_>, ConsumerError> {
        if std::mem::replace(&mut shared.state.borrow_mut().is_polling, true) {
            let reason = "cannot poll or unsubscribe during another poll, such as in a listener";
            return Err(ConsumerError::invalid(reason));
        }
        Ok(Polling(shared))
    }
}

impl Drop for Polling<'_> {
    fn drop(&mut self) {
        let mut state = self.0.state.borrow_mut();
        (state.is_polling, state.last_poll) = (false, self.0.reactor.now());
    }
}

impl Consumer {
    /// Returns up to `max.poll.records` records, in offset order within each partition, or none
    /// after `timeout`. The commits and listener calls of a rebalance can exceed the timeout.
    ///
    /// Dropping the future loses no records. An unreachable broker is retried, not reported.
    ///
    /// # Errors
    /// [`ConsumerError::Coordinator`] if the group rejects this consumer, which then stays outside
    /// it until it subscribes again. After other errors, polling can continue.
    pub async fn poll(&self, timeout: Duration) -> Result<Vec<ConsumerRecord>, ConsumerError> {
        let unchanged = |record: &mut ConsumerRecord| -> Converted<Bytes, Bytes> {
            Ok((record.key.take(), record.value.take()))
        };
        self.poll_and_convert(timeout, unchanged).await
    }

    /// As [`Consumer::poll`], but deserializes the keys and values that are not null.
    ///
    /// # Errors
    /// [`ConsumerError::Deserialization`], after the records before the invalid one were returned.
    pub async fn poll_with<K: Deserializer, V: Deserializer>(
        &self,
        keys: &K,
        values: &V,
        timeout: Duration,
    ) -> Result<Vec<ConsumerRecord<K::Output, V::Output>>, ConsumerError> {
        let deserialize = |record: &mut ConsumerRecord| -> Converted<K::Output, V::Output> {
            let topic = &record.topic;
            let key = record.key.as_ref().map(|it| keys.deserialize(topic, it));
            let key = key.transpose().map_err(|error| format!("key: {error}"))?;
            let value = record
                .value
                .as_ref()
                .map(|it| values.deserialize(topic, it));
            Ok((key, value.transpose()?))
        };
        self.poll_and_convert(timeout, deserialize).await
    }

    async fn poll_and_convert<K, V>(
        &self,
        timeout: Duration,
        convert: impl Fn(&mut ConsumerRecord) -> Converted<K, V>,
    ) -> Result<Vec<ConsumerRecord<K, V>>, ConsumerError> {
        let (shared, reactor) = (&self.shared, &self.shared.reactor);
        let deadline = reactor.now() + timeout;
        // Lets the background tasks run even if records are always ready.
        reactor.yield_now().await;
        let _polling = Polling::enter(shared)?;
        loop {
            let woken = or(shared.changed.notified(), self.fetcher.arrived());
            membership::start(shared);
            self.apply_rebalance().await?;
            self.take_error()?;
            let next_commit = self.auto_commit_if_due();
            positions::start_lookups(shared);
            self.start_fetching();
            let records = self.take_records(&convert)?;
            let now = reactor.now();
            if !records.is_empty() || now >= deadline {
                return Ok(records);
            }
            let sleep = (deadline.min(next_commit) - now).min(SLEEP_MAX);
            reactor.timeout(sleep, woken).await;
        }
    }

    fn take_error(&self) -> Result<(), ConsumerError> {
        let mut state = self.shared.state.borrow_mut();
        if state.subscription.is_none() && state.partitions.is_empty() {
            let reason = "the consumer has no partitions to poll; subscribe or assign first";
            return Err(ConsumerError::invalid(reason));
        }
        let error = state.failure.clone().or_else(|| {
            if !state.needs_scan {
                return None;
            }
            let mut active = state.partitions.values_mut().filter(|it| !it.is_paused);
            active.find_map(|partition| partition.error.take())
        });
        error.map_or(Ok(()), Err)
    }

    /// Starts an automatic commit if one is due, and returns when the next one is.
    fn auto_commit_if_due(&self) -> Monotonic {
        let options = &self.shared.options;
        if !options.commits_automatically() {
            return Monotonic::MAX;
        }
        let now = self.shared.reactor.now();
        if now >= self.next_commit.get() {
            let interval = options.auto_commit_interval.max(INTERVAL_MIN);
            self.next_commit.set(now + interval);
            // This fails only outside the group, where there is nothing to commit.
            drop(self.commit_async());
        }
        self.next_commit.get()
    }

    /// Passes the partitions that are ready to the fetcher. This is the last step of a scan.
    fn start_fetching(&self) {
        let mut state = self.shared.state.borrow_mut();
        if !std::mem::take(&mut state.needs_scan) {
            debug_assert!(!state.partitions.values().any(Partition::needs_poll));
            return;
        }
        let view = self.shared.client.view();
        for (key, partition) in &mut state.partitions {
            let is_held = partition.is_paused || partition.error.is_some();
            let Position::Known(offset) = partition.position else {
                continue;
            };
            if partition.is_fetching || is_held {
                continue;
            }
            if partition.topic_id == TopicId::ZERO
                && let Some(topic) = view.topics.get(&key.topic)
            {
                partition.topic_id = topic.topic_id;
            }
            partition.is_fetching = true;
            self.fetcher
                .assign_at(key.clone(), partition.topic_id, offset);
        }
    }

    /// Discards a partition's prefetched records. The next poll fetches from its position.
    pub(super) fn stop_fetching(&self, key: &TopicPartition) {
        self.fetcher.unassign(&key.topic, key.partition);
        let mut cursor = self.cursor.borrow_mut();
        cursor.take_if(|cursor| cursor.partition == *key);
        self.change(key, |partition| partition.is_fetching = false);
    }

    fn change(&self, key: &TopicPartition, change: impl FnOnce(&mut Partition)) {
        self.shared.state.borrow_mut().change(key, change);
    }

    /// Takes the records that have arrived, and advances the positions past them.
    fn take_records<K, V>(
        &self,
        convert: &impl Fn(&mut ConsumerRecord) -> Converted<K, V>,
    ) -> Result<Vec<ConsumerRecord<K, V>>, ConsumerError> {
        let mut records = Vec::new();
        while records.len() < self.shared.options.max_poll_records {
            let Some(mut cursor) = self.cursor.take().or_else(|| self.next_cursor()) else {
                break;
            };
            let earlier_count = records.len();
            let read = self.read(&mut cursor, convert, &mut records);
            let position = match read {
                Ok(true) => Some(cursor.next_offset),
                _ => records[earlier_count..].last().map(|it| it.offset + 1),
            };
            if let Some(offset) = position {
                self.change(&cursor.partition, |it| {
                    it.position = Position::Known(offset)
                });
            }
            match read {
                Ok(true) => {}
                Ok(false) => _ = self.cursor.replace(Some(cursor)),
                Err(ConsumerError::Client(error)) => self.recover(cursor.partition.clone(), error),
                Err(error) => {
                    // The cursor stays at the invalid record, so the next poll meets it again.
                    self.cursor.replace(Some(cursor));
                    return if records.is_empty() {
                        Err(error)
                    } else {
                        Ok(records)
                    };
                }
            }
        }
        Ok(records)
    }

    /// Appends records up to `max.poll.records`. Returns whether the cursor is exhausted.
    fn read<K, V>(
        &self,
        cursor: &mut Cursor,
        convert: &impl Fn(&mut ConsumerRecord) -> Converted<K, V>,
        records: &mut Vec<ConsumerRecord<K, V>>,
    ) -> Result<bool, ConsumerError> {
        let mut decompressor = self.decompressor.borrow_mut();
        while records.len() < self.shared.options.max_poll_records {
            let record = cursor.read(&mut decompressor);
            let record = record.map_err(|fault| ClientError::Corrupt {
                subject: cursor.partition.to_string().into(),
                reason: fault.to_string().into(),
            })?;
            let Some(mut record) = record else {
                return Ok(true);
            };
            match convert(&mut record) {
                Ok((key, value)) => records.push(record.with(key, value)),
                Err(reason) => {
                    let offset = cursor.held_back.insert(record).offset;
                    return Err(ConsumerError::Deserialization {
                        partition: cursor.partition.clone(),
                        offset,
                        reason: reason.to_string().into(),
                    });
                }
            }
        }
        Ok(false)
    }

    fn next_cursor(&self) -> Option<Cursor> {
        loop {
            match self.fetcher.try_next()? {
                (key, Ok(fetched)) => {
                    self.change(&key, |it| it.end_offset = Some(fetched.end_offset));
                    return Some(Cursor::new(&fetched));
                }
                (key, Err(error)) => self.recover(key, error),
            }
        }
    }

    /// Resets the position of a partition that cannot be fetched, or schedules its error.
    fn recover(&self, key: TopicPartition, error: ClientError) {
        self.stop_fetching(&key);
        let policy = self.shared.options.auto_offset_reset;
        let reset = policy.start(self.shared.reactor.wall_clock());
        let view = self.shared.client.view();
        let topic_id = view.topics.get(&key.topic).map(|topic| topic.topic_id);
        let topic_id = topic_id.filter(|id| *id != TopicId::ZERO);
        self.change(&key, |partition| {
            let is_recreated = partition.topic_id != TopicId::ZERO
                && topic_id.is_some_and(|id| id != partition.topic_id);
            match (error.broker_code(), reset) {
                // No record of the new topic has been read, whatever the policy.
                _ if is_recreated && policy != AutoOffsetReset::None => {
                    partition.topic_id = TopicId::ZERO;
                    partition.end_offset = None;
                    partition.position = Position::Start(StartOffset::Earliest);
                }
                (Some(KafkaErrorCode::OFFSET_OUT_OF_RANGE), Some(start)) => {
                    partition.position = Position::Start(start);
                }
                // The topic may appear, or a rebalance may revoke it.
                (
                    Some(
                        KafkaErrorCode::UNKNOWN_TOPIC_OR_PARTITION
                        | KafkaErrorCode::UNKNOWN_TOPIC_ID,
                    ),
                    _,
                ) if !is_recreated => {}
                _ => {
                    partition.error = Some(ConsumerError::Fetch {
                        partition: key.clone(),
                        error,
                    });
                }
            }
        });
        self.shared.changed.notify_all();
    }
}

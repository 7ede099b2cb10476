//! The consumer's public methods, except for polling.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::rc::Rc;

use regex_lite::Regex;
use ringlog_config::regex::{Dialect, Pattern};
use ringlog_protocol::batch::Decompressor;
use ringlog_protocol::types::{Monotonic, Offset, TOPIC_NAME_SIZE_MAX, TopicId, TopicPartition};

use super::commits::{self, Offsets, PendingCommit};
use super::error::ConsumerError;
use super::listener::{Change, DynListener, RebalanceListener};
use super::options::{ConsumerOptions, GroupProtocol};
use super::poll::Polling;
use super::record::Cursor;
use super::state::{Partition, Partitions, Position, Shared, Subscription, TaskState};
use super::{membership, positions};
use crate::fetcher::{FetchOptions, Fetcher, OffsetReset, StartOffset};
use crate::routing::Client;

/// Reads records from the partitions that a group or the application assigns, and commits offsets.
///
/// Heartbeats run as a task on the consumer's reactor, so they stop while its thread is blocked.
/// Run long synchronous work with [`Reactor::beside`](ringlog_io::Reactor::beside).
///
/// Call [`Consumer::close`] when done. A dropped consumer leaves its group in the background,
/// without a final commit or a listener call.
///
/// ```no_run
/// use std::time::Duration;
///
/// # use ringlog_client as ringlog;
/// use ringlog::client::{Client, Consumer, ConsumerError, ConsumerOptions};
///
/// async fn print_orders(client: &Client) -> Result<(), ConsumerError> {
///     let consumer = Consumer::new(client, ConsumerOptions::for_group("billing"))?;
///     consumer.subscribe(&["orders"])?;
///     for record in consumer.poll(Duration::from_secs(30)).await? {
///         println!("{}: {:?}", record.offset, record.value);
///     }
///     consumer.close().await
/// }
/// ```
pub struct Consumer {
    pub(super) shared: Rc<Shared>,
    /// The application's client, which may create topics.
    client: Client,
    pub(super) fetcher: Fetcher,
    /// The fetched records that the last poll left over.
    pub(super) cursor: RefCell<Option<Cursor>>,
    pub(super) decompressor: RefCell<Decompressor>,
    pub(super) listener: RefCell<Option<Rc<dyn DynListener>>>,
    pub(super) next_commit: Cell<Monotonic>,
}

impl Drop for Consumer {
    fn drop(&mut self) {
        membership::stop(&self.shared);
    }
}

impl Consumer {
    /// Creates a consumer without partitions. Fails if the options contradict each other.
    pub fn new(client: &Client, options: ConsumerOptions) -> Result<Consumer, ConsumerError> {
        options.check().map_err(ConsumerError::invalid)?;
        let fetch_options = FetchOptions {
            // The consumer applies its own reset policy.
            reset: OffsetReset::Error,
            ..options.fetch.clone()
        };
        let next_commit = client.reactor().now() + options.auto_commit_interval;
        let shared = Shared::new(client, options);
        Ok(Consumer {
            fetcher: Fetcher::new(&shared.client, fetch_options),
            shared,
            client: client.clone(),
            cursor: RefCell::default(),
            decompressor: RefCell::new(Decompressor::new()),
            listener: RefCell::default(),
            next_commit: Cell::new(next_commit),
        })
    }

    /// Replaces the listener for rebalances.
    pub fn set_listener(&self, listener: impl RebalanceListener + 'static) {
        self.listener.replace(Some(Rc::new(listener)));
    }

    /// Replaces the subscription with these topics. The next poll joins the group.
    pub fn subscribe(&self, topics: &[&str]) -> Result<(), ConsumerError> {
        topics.iter().try_for_each(|name| check_topic_name(name))?;
        if topics.is_empty() {
            return Err(ConsumerError::invalid(
                "specify topic names to subscribe to",
            ));
        }
        let topics: BTreeSet<&str> = topics.iter().copied().collect();
        let names = topics.iter().map(|&name| name.to_owned()).collect();
        self.replace_subscription(Subscription::Names, Some(names))?;
        self.create_missing(topics);
        Ok(())
    }

    /// Subscribes to the topics whose whole name matches `regex`. The consumer looks for new topics
    /// every `metadata.max.age.ms`. The syntax is that of `regex_lite`. A pattern that it rejects
    /// is read in Java's syntax, such as `\Q...\E` and `\p{Alpha}`.
    pub fn subscribe_regex(&self, regex: &str) -> Result<(), ConsumerError> {
        // The first compilation rejects unbalanced parentheses that the anchors' group would match.
        let anchored = Regex::new(regex).and_then(|_| Regex::new(&format!("^(?:{regex})$")));
        let anchored = anchored.or_else(|_| Pattern::parse(regex, Dialect::Java)?.whole());
        let anchored = anchored.map_err(|error| {
            ConsumerError::invalid(format!("invalid regular expression {regex:?}: {error}"))
        })?;
        self.replace_subscription(Subscription::Regex(anchored), None)
    }

    /// As [`Consumer::subscribe_regex`], but the broker evaluates the expression, which then also
    /// matches internal topics. Requires [`GroupProtocol::Consumer`].
    pub fn subscribe_broker_regex(&self, regex: &str) -> Result<(), ConsumerError> {
        if self.shared.options.group_protocol != GroupProtocol::Consumer || regex.is_empty() {
            let reason = "a broker-side regex must not be empty and needs group.protocol=consumer";
            return Err(ConsumerError::invalid(reason));
        }
        let subscription = Subscription::BrokerRegex(regex.to_owned());
        self.replace_subscription(subscription, Some(Vec::new()))
    }

    fn replace_subscription(
        &self,
        subscription: Subscription,
        topics: Option<Vec<String>>,
    ) -> Result<(), ConsumerError> {
        self.shared.coordinator()?;
        self.shared.update(|state| {
            if state.subscription.is_none() && !state.partitions.is_empty() {
                let reason = "the consumer has manually assigned partitions; unsubscribe first";
                return Err(ConsumerError::invalid(reason));
            }
            (state.subscription, state.topics) = (Some(Rc::new(subscription)), topics);
            state.existing = None;
            state.failure = None;
            Ok(())
        })
    }

    /// Applies `allow.auto.create.topics` to topics that the application has named.
    fn create_missing(&self, topics: BTreeSet<&str>) {
        if !self.client.options().allow_auto_create_topics {
            return;
        }
        for name in topics {
            self.client.want(name);
        }
        let client = self.client.clone();
        let create = async move {
            // The first call may join a refresh that started before the topics were wanted.
            let _ = client.refresh().await;
            let _ = client.refresh().await;
        };
        self.shared.reactor.spawn(create).detach();
    }

    /// Replaces the assignment without joining a group. Partitions that remain keep their position;
    /// new ones start at their committed offset or by `auto.offset.reset`.
    pub fn assign(&self, partitions: &[TopicPartition]) -> Result<(), ConsumerError> {
        if self.shared.state.borrow().subscription.is_some() {
            let reason = "the consumer has a subscription; unsubscribe before assigning partitions";
            return Err(ConsumerError::invalid(reason));
        }
        for partition in partitions {
            check_topic_name(&partition.topic)?;
        }
        if self.shared.options.commits_automatically() {
            self.commit_async()?;
        }
        let target: Partitions = partitions.iter().cloned().collect();
        let current = self.shared.state.borrow().assignment();
        current.difference(&target).for_each(|it| self.remove(it));
        target.difference(&current).for_each(|it| self.add(it));
        self.create_missing(target.iter().map(|it| &*it.topic).collect());
        self.shared.changed.notify_all();
        Ok(())
    }

    /// Returns the current assignment, sorted.
    pub fn assignment(&self) -> Vec<TopicPartition> {
        let state = self.shared.state.borrow();
        state.partitions.keys().cloned().collect()
    }

    /// Returns the ID that the consumer has in its group, while it is a member.
    pub fn member_id(&self) -> Option<String> {
        let state = self.shared.state.borrow();
        state.member.as_ref().map(|member| member.id.to_string())
    }

    fn with_partition<T>(
        &self,
        key: &TopicPartition,
        access: impl FnOnce(&mut Partition) -> T,
    ) -> Result<T, ConsumerError> {
        let mut state = self.shared.state.borrow_mut();
        let partition = state.change(key, access);
        partition.ok_or_else(|| ConsumerError::NotAssigned(key.clone()))
    }

    /// Moves a partition's position to an offset, a time, the beginning or the end. The next
    /// [`poll`](Consumer::poll) or [`position`](Consumer::position) looks up all but an offset.
    pub fn seek(&self, partition: &TopicPartition, to: StartOffset) -> Result<(), ConsumerError> {
        let position = match to {
            StartOffset::Offset(..0) | StartOffset::Timestamp(..0) => {
                let reason = format!("cannot seek {partition} to a negative offset or timestamp");
                return Err(ConsumerError::invalid(reason));
            }
            StartOffset::Offset(offset) => Position::Known(offset),
            start => Position::Start(start),
        };
        self.with_partition(partition, |it| {
            (it.position, it.topic_id, it.error) = (position, TopicId::ZERO, None);
        })?;
        self.stop_fetching(partition);
        self.shared.changed.notify_all();
        Ok(())
    }

    /// Returns the offset of the next record to read. Looks it up if necessary, for up to
    /// `default.api.timeout.ms`.
    pub async fn position(&self, partition: &TopicPartition) -> Result<Offset, ConsumerError> {
        let known = async {
            loop {
                let changed = self.shared.changed.notified();
                let found = self.with_partition(partition, |it| match it.position {
                    Position::Known(offset) => Some(Ok(offset)),
                    _ => it.error.take().map(Err),
                })?;
                if let Some(found) = found {
                    return found;
                }
                positions::start_lookups(&self.shared);
                changed.await;
            }
        };
        let timeout = self.client.options().api_timeout;
        let found = self.shared.reactor.timeout(timeout, known).await;
        found.unwrap_or_else(|| {
            let action = format!("find the position of {partition}").into();
            Err(ConsumerError::Timeout { action, timeout })
        })
    }

    /// Returns how far the position is from the end that the last fetch reported, in offsets.
    /// `None` if the partition is not assigned or has not been fetched.
    pub fn lag(&self, partition: &TopicPartition) -> Option<i64> {
        let state = self.shared.state.borrow();
        let partition = state.partitions.get(partition)?;
        match partition.position {
            Position::Known(offset) => Some(partition.end_offset?.saturating_sub(offset).max(0)),
            _ => None,
        }
    }

    /// Stops fetching and returning the records of these partitions, until they are resumed or
    /// revoked. Keep polling meanwhile, to stay in the group.
    pub fn pause(&self, partitions: &[TopicPartition]) -> Result<(), ConsumerError> {
        self.set_paused(partitions, true)?;
        partitions.iter().for_each(|it| self.stop_fetching(it));
        Ok(())
    }

    /// Continues paused partitions at their positions.
    pub fn resume(&self, partitions: &[TopicPartition]) -> Result<(), ConsumerError> {
        self.set_paused(partitions, false)
    }

    /// Returns the paused partitions, sorted.
    pub fn paused(&self) -> Vec<TopicPartition> {
        let state = self.shared.state.borrow();
        let paused = state.partitions.iter().filter(|(_, it)| it.is_paused);
        paused.map(|(key, _)| key.clone()).collect()
    }

    /// Changes all of the partitions, or none if one is not assigned.
    fn set_paused(&self, keys: &[TopicPartition], is_paused: bool) -> Result<(), ConsumerError> {
        for key in keys {
            self.with_partition(key, |_| ())?;
        }
        for key in keys {
            self.with_partition(key, |it| it.is_paused = is_paused)?;
        }
        self.shared.changed.notify_all();
        Ok(())
    }

    /// Commits the positions of all assigned partitions and waits for the result. Retries for up to
    /// `default.api.timeout.ms`.
    pub async fn commit(&self) -> Result<(), ConsumerError> {
        self.commit_async()?.wait().await
    }

    /// As [`Consumer::commit`], with explicit offsets.
    pub async fn commit_offsets(&self, offsets: Offsets) -> Result<(), ConsumerError> {
        self.commit_offsets_async(offsets)?.wait().await
    }

    /// Starts committing the positions of all assigned partitions. Commits take effect in the order
    /// of the calls, and complete before a partition is revoked or the consumer closes.
    pub fn commit_async(&self) -> Result<PendingCommit, ConsumerError> {
        self.commit_offsets_async(self.positions())
    }

    /// As [`Consumer::commit_async`], with explicit offsets.
    pub fn commit_offsets_async(&self, offsets: Offsets) -> Result<PendingCommit, ConsumerError> {
        commits::enqueue(&self.shared, offsets)
    }

    pub(super) async fn auto_commit_now(&self) -> Result<(), ConsumerError> {
        if self.shared.options.commits_automatically() {
            self.commit().await
        } else {
            Ok(())
        }
    }

    /// Fetches the group's committed offsets, after this consumer's earlier commits have completed.
    /// The partitions need not be assigned. Those without an offset are omitted.
    pub async fn committed(&self, partitions: &[TopicPartition]) -> Result<Offsets, ConsumerError> {
        commits::fetch(&self.shared, partitions).await
    }

    /// Commits if `enable.auto.commit` is set, revokes all partitions and leaves the group. A
    /// static member's partitions stay reserved until its session expires.
    ///
    /// All steps run even if one fails, and the first error is returned.
    pub async fn unsubscribe(&self) -> Result<(), ConsumerError> {
        let shared = &self.shared;
        let _polling = Polling::enter(shared)?;
        let mut result = Ok(());
        if !shared.state.borrow().is_lost {
            result = self.auto_commit_now().await;
        }
        if shared.state.borrow().is_lost {
            result = result.and(self.drop_lost().await);
        }
        if shared.state.borrow().subscription.is_some() {
            result = result.and(self.release(Change::Revoked, &self.assignment()).await);
        }
        shared.wait_until(|state| state.commits.is_idle()).await;
        self.assignment().iter().for_each(|it| self.remove(it));
        membership::stop(shared);
        shared.update(|state| {
            (state.subscription, state.topics, state.proposal) = (None, None, None);
        });
        shared.wait_until(|it| it.task == TaskState::Idle).await;
        shared.update(|state| (state.is_lost, state.failure) = (false, None));
        result
    }

    /// Unsubscribes as [`Consumer::unsubscribe`] does, and ends the fetch sessions.
    pub async fn close(self) -> Result<(), ConsumerError> {
        let result = self.unsubscribe().await;
        self.fetcher.close_in_place().await;
        result
    }
}

/// Rejects a name that no topic can have, for which the consumer would otherwise wait forever.
fn check_topic_name(name: &str) -> Result<(), ConsumerError> {
    let is_legal = |c: char| c.is_ascii_alphanumeric() || "._-".contains(c);
    if name.chars().all(is_legal)
        && name.len() <= TOPIC_NAME_SIZE_MAX
        && !["", ".", ".."].contains(&name)
    {
        return Ok(());
    }
    Err(ConsumerError::invalid(format!(
        "invalid topic name {name:?}; use up to {TOPIC_NAME_SIZE_MAX} ASCII letters, digits, `.`, \
         `_` and `-`"
    )))
}

//! The state that a connection keeps between Fetch requests, so that it reads only the partitions
//! that have changed.
//!
//! **Invariant:** a slot is quiet only while its watch is set or its mark is in the inbox. Changes
//! of ACLs, leaders and settings need no mark, because a new metadata image ends a subscription.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use ringlog_protocol::metrics::Counter;
use ringlog_protocol::types::{
    KafkaErrorCode, LeaderEpoch, Monotonic, Offset, ShardId, TopicId, TopicIdPartition,
};
use ringlog_state::metadata::MetadataImage;

use super::delivery::{self, DELIVERED_SIZE_MAX, Delivery};
use super::query::{FetchQuery, FetchReader, PartitionQuery, PartitionRead};
use super::watch::{Mark, Slot, Watcher};
use crate::shard::kernel::core::Shard;

/// Bytes of all subscriptions that a shard keeps between requests.
const KEPT_SIZE_MAX: usize = 16 << 20;
/// Bytes of a slot, with its watch and its entry in a session.
const SLOT_SIZE: usize = 200;
/// An older subscription is replaced, which drops the partitions that its client has left.
const AGE_MAX: Duration = Duration::from_secs(30);
/// For at most this time, the deliveries of a paused consumer keep chunks of the tail cache.
const UNSHARE_INTERVAL: Duration = Duration::from_millis(500);

/// The parameters that must be unchanged for a request to continue a subscription.
#[derive(PartialEq)]
pub(crate) struct SubscriptionTerms {
    /// `None` for requests that name all their partitions.
    pub(crate) session_id: Option<i32>,
    pub(crate) reader: FetchReader,
}

/// Lives on the connection's shard. A request holds it, and leaves it there for the next one.
pub(crate) struct Subscription {
    watcher: Watcher,
    terms: SubscriptionTerms,
    image: Weak<MetadataImage>,
    created_at: Monotonic,
    /// Indexed by partition.
    topics: BTreeMap<TopicId, Vec<Option<Slot>>>,
    slots: Vec<Watched>,
    /// From the last news, by slot.
    delivered: Vec<Delivered>,
    request_count: u64,
    /// It is not kept, because each request would add more slots.
    has_duplicates: bool,
    size: usize,
}

struct Watched {
    partition: TopicIdPartition,
    /// The last request that had the partition, and its index there.
    entry: (u64, usize),
    quiet: Option<Quiet>,
}

/// The result of a fetch that finds no records.
#[derive(Clone, Copy)]
struct Quiet {
    fetch_offset: Offset,
    current_leader_epoch: LeaderEpoch,
    /// The epoch with which the owner found no divergence at this offset, or -1.
    last_fetched_epoch: LeaderEpoch,
    high_watermark: Offset,
    last_stable_offset: Offset,
    log_start_offset: Offset,
}

impl Quiet {
    fn answers(&self, query: &PartitionQuery) -> bool {
        // The leader's own epoch has not ended, so no offset of its log diverges in it.
        let epochs = [-1, self.last_fetched_epoch, self.current_leader_epoch];
        query.fetch_offset == self.fetch_offset
            && query.current_leader_epoch == self.current_leader_epoch
            && epochs.contains(&query.last_fetched_epoch)
    }

    /// Returns `None` unless all marks of the slot are deliveries that follow without a gap.
    fn continued_by(self, marks: &mut [Mark]) -> Option<Delivered> {
        let (slot, mut end) = (marks[0].slot, self.fetch_offset);
        let deliveries = marks.iter_mut().map(|mark| {
            let delivery = mark.delivery.take().filter(|it| it.from == end)?;
            end = delivery.high_watermark;
            Some(delivery)
        });
        Some(Delivered {
            slot,
            after: self,
            deliveries: deliveries.collect::<Option<_>>()?,
        })
    }
}

/// Everything that has happened to a partition since it was quiet.
struct Delivered {
    slot: Slot,
    after: Quiet,
    deliveries: Vec<Delivery>,
}

/// A partition whose watch has fired.
pub(crate) struct News {
    pub(crate) slot: Slot,
    pub(crate) partition: TopicIdPartition,
    /// Its index in the current request, if it has been entered.
    pub(crate) index: Option<usize>,
}

/// The subscriptions of a shard's connections that have no Fetch request running.
#[derive(Default)]
pub(super) struct Subscriptions {
    kept: BTreeMap<u64, Box<Subscription>>,
    size: usize,
    unshared_at: Monotonic,
}

impl Subscriptions {
    pub(super) fn next_unshare_at(&self) -> Monotonic {
        if self.kept.is_empty() {
            Monotonic::MAX
        } else {
            self.unshared_at + UNSHARE_INTERVAL
        }
    }

    pub(super) fn unshare_if_due(&mut self, now: Monotonic) {
        if now.since(self.unshared_at) >= UNSHARE_INTERVAL {
            self.unshared_at = now;
            for subscription in self.kept.values() {
                subscription.watcher.unshare_deliveries();
            }
        }
    }
}

impl Subscription {
    pub(crate) fn id(&self) -> u64 {
        self.watcher.id
    }

    pub(crate) fn reader(&self) -> &FetchReader {
        &self.terms.reader
    }

    /// Returns the slot for an existing partition at `index` of the current request.
    pub(crate) fn enter(&mut self, partition: TopicIdPartition, index: usize) -> Slot {
        let (entry, number) = ((self.request_count, index), partition.partition as usize);
        let topic = self.topics.entry(partition.topic_id).or_default();
        if topic.len() <= number {
            self.size += (number + 1 - topic.len()) * size_of::<Option<Slot>>();
            topic.resize(number + 1, None);
        }
        // A partition that a request names twice gets a second slot.
        let known = topic[number].filter(|it| self.slots[*it as usize].entry.0 != entry.0);
        if let Some(slot) = known {
            self.slots[slot as usize].entry = entry;
            return slot;
        }
        let slot = self.slots.len() as Slot;
        self.has_duplicates |= *topic[number].get_or_insert(slot) != slot;
        self.slots.push(Watched {
            partition,
            entry,
            quiet: None,
        });
        self.size += SLOT_SIZE;
        slot
    }

    fn quiet(&self, query: &PartitionQuery) -> Option<Quiet> {
        self.slots[query.slot as usize]
            .quiet
            .filter(|it| it.answers(query))
    }

    /// Returns whether the query finds nothing until its partition has news.
    pub(crate) fn is_quiet(&self, query: &PartitionQuery) -> bool {
        self.quiet(query).is_some()
    }

    /// Returns the result of a query if the owner need not be asked.
    pub(crate) fn known_read(&self, query: &PartitionQuery) -> Option<PartitionRead> {
        let quiet = self.quiet(query)?;
        Some(PartitionRead {
            high_watermark: quiet.high_watermark,
            last_stable_offset: quiet.last_stable_offset,
            log_start_offset: quiet.log_start_offset,
            ..PartitionRead::failed(KafkaErrorCode::NONE)
        })
    }

    /// Records an owner's result. No news may be taken between the query and this call.
    pub(crate) fn record(&mut self, query: &PartitionQuery, read: &PartitionRead) {
        self.slots[query.slot as usize].quiet = read.quiet_from.map(|fetch_offset| Quiet {
            fetch_offset,
            current_leader_epoch: query.current_leader_epoch,
            last_fetched_epoch: if fetch_offset == query.fetch_offset {
                query.last_fetched_epoch
            } else {
                -1
            },
            high_watermark: read.high_watermark,
            last_stable_offset: read.last_stable_offset,
            log_start_offset: read.log_start_offset,
        });
    }

    /// Returns the result of a query from the last news, if that has all its records and they fit.
    pub(crate) fn delivered_read(
        &mut self,
        query: &PartitionQuery,
        size_max: usize,
    ) -> Option<PartitionRead> {
        let index = self
            .delivered
            .binary_search_by_key(&query.slot, |it| it.slot)
            .ok()?;
        let delivered = self
            .delivered
            .get_mut(index)
            .filter(|it| it.after.answers(query))?;
        let read = delivery::joined(
            std::mem::take(&mut delivered.deliveries),
            size_max.min(query.size_max),
        )?;
        self.record(query, &read);
        Some(read)
    }

    /// Returns each partition whose watch has fired, once.
    pub(crate) fn take_news(&mut self) -> Vec<News> {
        self.delivered.clear();
        let mut marks = self.watcher.take_marks();
        let news = marks
            .chunk_by_mut(|one, next| one.slot == next.slot)
            .map(|marks| {
                let slot = marks[0].slot;
                let watched = &mut self.slots[slot as usize];
                self.delivered
                    .extend(watched.quiet.take().and_then(|it| it.continued_by(marks)));
                let (request, index) = watched.entry;
                News {
                    slot,
                    partition: watched.partition,
                    index: (request == self.request_count).then_some(index),
                }
            });
        news.collect()
    }
}

impl Shard {
    /// Begins a request with the subscription `id` if that still applies, or else with a new one.
    pub(crate) fn subscribe(&self, id: Option<u64>, terms: SubscriptionTerms) -> Box<Subscription> {
        self.core.record_work();
        let now = self.core.reactor.recent();
        let kept = self.take_subscription(id).filter(|it| {
            it.terms == terms
                && now.since(it.created_at) < AGE_MAX
                && self.with_image(|image| std::ptr::eq(image, it.image.as_ptr()))
        });
        let mut subscription = kept.unwrap_or_else(|| {
            Box::new(Subscription {
                watcher: Watcher::new(&self.core, DELIVERED_SIZE_MAX),
                terms,
                image: Arc::downgrade(&self.core.image()),
                created_at: now,
                topics: BTreeMap::new(),
                slots: Vec::new(),
                delivered: Vec::new(),
                request_count: 0,
                has_duplicates: false,
                size: 0,
            })
        });
        subscription.request_count += 1;
        subscription
    }

    /// Keeps a subscription for its connection's next request, and returns its ID if there is
    /// space.
    pub(crate) fn keep_subscription(&self, mut subscription: Box<Subscription>) -> Option<u64> {
        subscription.delivered = Vec::new();
        if subscription.has_duplicates {
            return None;
        }
        let mut all = self.core.fetches.subscriptions.borrow_mut();
        let (id, now) = (subscription.id(), self.core.reactor.recent());
        while all.size + subscription.size > KEPT_SIZE_MAX {
            let oldest = all.kept.first_entry();
            let Some(expired) = oldest.filter(|it| now.since(it.get().created_at) >= AGE_MAX)
            else {
                self.core.metrics.count_one(Counter::FetchWatchOverflows);
                return None;
            };
            let freed_size = expired.remove().size;
            all.size -= freed_size;
        }
        all.size += subscription.size;
        all.kept.insert(id, subscription);
        Some(id)
    }

    pub(crate) fn take_subscription(&self, id: Option<u64>) -> Option<Box<Subscription>> {
        let mut all = self.core.fetches.subscriptions.borrow_mut();
        let subscription = all.kept.remove(&id?)?;
        all.size -= subscription.size;
        Some(subscription)
    }

    /// Waits until a subscription has news.
    pub(crate) async fn news_for(&self, subscription: &Subscription) {
        subscription.watcher.marked(&self.core).await;
        // This shard may have more batches of the same Produce request, and its response to send.
        if self.core.reactor.shard_count() > 1 {
            self.core.reactor.yield_now().await;
        }
    }

    /// Reads and watches partitions that one shard owns. The request is sent before this returns.
    /// The future yields one result per item, in order, or `None` if the broker stops.
    pub(crate) fn read_partitions(
        &self,
        owner: ShardId,
        query: FetchQuery,
        subscription: &Subscription,
    ) -> impl Future<Output = Option<Vec<PartitionRead>>> + use<> {
        self.core
            .ask_to_read(owner, query, Some(&subscription.watcher))
    }
}

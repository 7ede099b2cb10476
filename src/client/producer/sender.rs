//! The task that sends batches. Each producer has one.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::rc::Rc;
use std::sync::Arc;

use futures_lite::future::or;
use ringlog_io::{Notify, Reactor, Semaphore};
use ringlog_protocol::StrBytes;
use ringlog_protocol::types::{Monotonic, NodeId, ProducerEpoch, ProducerId};

use super::accumulator::{Partition, Readiness, TopicIdentity};
use super::batch::Batch;
use super::links::{Broker, Identity};
use super::options::ProducerOptions;
use super::partitioner::StickyPartitioner;
use super::request::Sent;
use super::transaction_state::Transactions;
use crate::backoff::Backoff;
use crate::cluster_view::TopicView;
use crate::error::ClientError;
use crate::routing::Client;

/// Such a request is written before the next one is compressed and checksummed. The broker can then
/// work meanwhile, and the bytes are still in the CPU's cache.
const LARGE_REQUEST_SIZE_MIN: usize = 128 << 10;

/// The earliest of several times.
#[derive(Default)]
pub(super) struct Wake {
    at: Option<Monotonic>,
}

impl Wake {
    pub(super) fn before(&mut self, at: Monotonic) {
        self.at = Some(self.at.map_or(at, |known| known.min(at)));
    }
}

/// The state that the handles of a producer share with its sender.
pub(super) struct Shared {
    pub(super) client: Client,
    pub(super) reactor: Reactor,
    pub(super) options: ProducerOptions,
    /// buffer.memory
    pub(super) memory: Semaphore,
    pub(super) topics: RefCell<BTreeMap<Arc<str>, Rc<TopicState>>>,
    /// The partitions that have batches to send, in round-robin order.
    pub(super) active: RefCell<VecDeque<Rc<Partition>>>,
    pub(super) brokers: RefCell<BTreeMap<NodeId, Broker>>,
    pub(super) identity: RefCell<Identity>,
    /// `None` without a `transactional.id`.
    pub(super) transactions: Option<Rc<Transactions>>,
    /// Highest epoch that any partition uses.
    pub(super) epoch: Cell<ProducerEpoch>,
    /// Batches that are neither acknowledged nor given up.
    pub(super) outstanding_count: Cell<usize>,
    /// No batch is outstanding any more, or the state of the transaction has changed.
    pub(super) idle: Notify,
    pub(super) flush_count: Cell<usize>,
    pub(super) is_closed: Cell<bool>,
    /// There is something for the sender to do.
    pub(super) work: Notify,
    /// When the sender wakes if no event occurs.
    pub(super) wakes_at: Cell<Option<Monotonic>>,
    /// The generation of the view from which the partitions' leaders come.
    pub(super) generation: Cell<u64>,
    pub(super) refresh_at: Cell<Monotonic>,
    pub(super) refresh_backoff: RefCell<Backoff>,
    /// Why nothing can be sent at present, for the message of a delivery timeout.
    pub(super) obstacle: RefCell<Option<Arc<str>>>,
}

/// A topic that this producer writes to.
pub(super) struct TopicState {
    pub(super) identity: Rc<TopicIdentity>,
    /// Every partition that the topic ever had, because batches may wait for one that is gone.
    pub(super) partitions: RefCell<Vec<Rc<Partition>>>,
    /// The topic's current number of partitions.
    pub(super) partition_count: Cell<usize>,
    pub(super) sticky: RefCell<StickyPartitioner>,
    /// The latest metadata without an error, if a custom partitioner needs it.
    pub(super) view: RefCell<Option<TopicView>>,
}

impl Shared {
    pub(super) fn new(client: &Client, options: ProducerOptions) -> Rc<Shared> {
        let (idle, work) = (Notify::new(), Notify::new());
        let transactions = options.transactional_id.as_deref().map(|id| {
            let timeout = options.transaction_timeout;
            let waiters = [idle.clone(), work.clone()];
            Rc::new(Transactions::new(client, id, timeout, waiters))
        });
        let identity = if options.is_idempotent && transactions.is_none() {
            Identity::Unknown
        } else {
            Identity::NotNeeded
        };
        Rc::new(Shared {
            client: client.clone(),
            reactor: client.reactor().clone(),
            memory: Semaphore::new(options.buffer_memory),
            options,
            topics: RefCell::default(),
            active: RefCell::default(),
            brokers: RefCell::default(),
            identity: RefCell::new(identity),
            transactions,
            epoch: Cell::new(0),
            outstanding_count: Cell::new(0),
            idle,
            flush_count: Cell::new(0),
            is_closed: Cell::new(false),
            work,
            wakes_at: Cell::new(None),
            generation: Cell::new(client.generation()),
            refresh_at: Cell::new(Monotonic::default()),
            refresh_backoff: RefCell::new(client.retry_backoff()),
            obstacle: RefCell::default(),
        })
    }

    /// The state of a topic, made on first use.
    pub(super) fn topic_state(&self, view: &TopicView) -> Rc<TopicState> {
        let mut topics = self.topics.borrow_mut();
        let state = topics.entry(Arc::clone(&view.name)).or_insert_with(|| {
            Rc::new(TopicState {
                identity: Rc::new(TopicIdentity {
                    name: Arc::clone(&view.name),
                    wire_name: StrBytes::from_string(view.name.to_string()),
                    id: Cell::new(view.topic_id),
                }),
                partitions: RefCell::default(),
                partition_count: Cell::new(0),
                sticky: RefCell::new(StickyPartitioner::new(self.options.batch_size)),
                view: RefCell::default(),
            })
        });
        self.adopt_topic(state, view);
        Rc::clone(state)
    }

    /// A batch was opened in `partition`, or one became full.
    pub(super) fn activate(&self, partition: &Rc<Partition>, is_full: bool) {
        if !partition.is_active.replace(true) {
            self.active.borrow_mut().push_back(Rc::clone(partition));
        }
        let due = self.reactor.now() + self.options.linger;
        if is_full || self.wakes_at.get().is_none_or(|at| due < at) {
            self.work.notify_all();
        }
    }

    /// Runs until the producer is closed.
    pub(super) async fn run(self: Rc<Self>) {
        let refreshed = self.client.refreshed();
        while !self.is_closed.get() {
            let work = self.work.notified();
            let news = refreshed.notified();
            let wakes_at = self.step(self.reactor.now());
            self.wakes_at.set(wakes_at);
            let events = or(work, news);
            match wakes_at {
                Some(at) => or(events, self.reactor.sleep(at - self.reactor.now())).await,
                None => events.await,
            }
        }
        self.shut_down();
    }

    /// Sends the ready batches. Returns when to run again if no event occurs.
    fn step(self: &Rc<Self>, now: Monotonic) -> Option<Monotonic> {
        self.client.refresh_if_old();
        self.adopt_view();
        self.serve_transaction();
        let mut wake = Wake::default();
        let mut by_leader = self.collect_ready(now, &mut wake);
        if by_leader.is_empty() {
            return wake.at;
        }
        let Some(id) = self.producer_id() else {
            return wake.at;
        };
        let mut sent_count = 0;
        for (leader, ready) in &mut by_leader {
            let Some(connection) = self.connection(*leader, now, &mut wake) else {
                self.offered(*leader, now, false);
                continue;
            };
            if let Some(until) = connection.throttled_until() {
                // Batches stay queued, where they can fill up or expire.
                self.obstruct(&"the broker is throttling this client because of a quota");
                self.offered(*leader, now, false);
                wake.before(until);
                continue;
            }
            let sent_before = sent_count;
            while let Some(slot) = connection.try_slot() {
                let batches = self.gather(ready, id, now);
                if batches.is_empty() {
                    break;
                }
                sent_count += batches.len();
                let size: usize = batches.iter().map(|it| it.bytes.len()).sum();
                self.send(&connection, slot, batches);
                if size >= LARGE_REQUEST_SIZE_MIN && !ready.is_empty() {
                    wake.before(now);
                    break;
                }
            }
            self.offered(*leader, now, sent_count > sent_before);
        }
        let mut active = self.active.borrow_mut();
        let count = active.len();
        // Partitions that did not send go first next time.
        active.rotate_left(sent_count.checked_rem(count).unwrap_or(0));
        wake.at
    }

    /// Gives up the batches of a transaction that cannot commit. Otherwise, with protocol 1, adds
    /// new partitions to the transaction while their batches linger.
    fn serve_transaction(&self) {
        let Some(transactions) = &self.transactions else {
            return;
        };
        if let Some(error) = transactions.cancellation() {
            return self.give_up_waiting(&error);
        }
        if transactions.is_v2.get() || transactions.is_adding.get() {
            return;
        }
        let active = self.active.borrow();
        let is_missing = |partition: &&Rc<Partition>| {
            !transactions.includes(partition) && !partition.queue.borrow().batches.is_empty()
        };
        let missing: Vec<_> = active.iter().filter(is_missing).cloned().collect();
        if missing.is_empty() {
            return;
        }
        transactions.is_adding.set(true);
        let transactions = Rc::clone(transactions);
        let task = async move {
            transactions.add_partitions(&missing).await;
            transactions.is_adding.set(false);
            transactions.notify();
        };
        self.reactor.spawn(task).detach();
    }

    /// Returns the leaders of batches whose `linger.ms` has ended. As in the Java client, their
    /// other batches share the request; keyed records would otherwise cause one for each batch.
    fn due_leaders(&self, now: Monotonic) -> BTreeSet<NodeId> {
        let active = self.active.borrow();
        let is_due = |it: &&Rc<Partition>| it.queue.borrow().has_lingered(now, self.options.linger);
        active
            .iter()
            .filter(is_due)
            .filter_map(|it| it.leader.get())
            .collect()
    }

    /// The partitions that may send, by leader. Gives up batches that are too old.
    fn collect_ready(
        &self,
        now: Monotonic,
        wake: &mut Wake,
    ) -> BTreeMap<NodeId, VecDeque<Rc<Partition>>> {
        let is_urgent = self.flush_count.get() > 0 || self.memory.waiter_count() > 0;
        let mut by_leader: BTreeMap<NodeId, VecDeque<Rc<Partition>>> = BTreeMap::new();
        let mut expired = Vec::new();
        let age = self.options.delivery_timeout.as_nanos();
        let limit = u64::try_from(age)
            .ok()
            .and_then(|age| now.0.checked_sub(age))
            .map(Monotonic);
        let due_leaders = self.due_leaders(now);
        let mut lacks_leader = false;
        let transactions = self.transactions.as_deref();
        self.active.borrow_mut().retain(|partition| {
            let mut queue = partition.queue.borrow_mut();
            while let Some(batch) = queue.expire(limit) {
                expired.push((Rc::clone(partition), batch));
            }
            if let Some(front) = queue.batches.front() {
                wake.before(front.created + self.options.delivery_timeout);
            }
            let is_due = partition
                .leader
                .get()
                .is_some_and(|it| due_leaders.contains(&it));
            match queue.readiness(now, self.options.linger, is_urgent || is_due) {
                Readiness::Empty => {
                    partition.is_active.set(false);
                    return false;
                }
                Readiness::Ready if transactions.is_some_and(|it| !it.includes(partition)) => {}
                Readiness::Ready => match partition.leader.get() {
                    Some(leader) => {
                        by_leader
                            .entry(leader)
                            .or_default()
                            .push_back(Rc::clone(partition));
                    }
                    None => lacks_leader = true,
                },
                Readiness::At(at) => wake.before(at),
                Readiness::Blocked => {}
            }
            true
        });
        if lacks_leader {
            self.obstruct(&"the partition has no leader");
            self.refresh(now, wake);
        }
        for (partition, batch) in expired {
            let error = self.expired(&batch);
            self.settle(&partition, batch, Err(error));
        }
        by_leader
    }

    fn expired(&self, batch: &Batch) -> ClientError {
        let reason = batch
            .last_fault
            .clone()
            .or_else(|| self.obstacle.borrow().clone());
        ClientError::DeliveryTimeout {
            timeout: self.options.delivery_timeout,
            reason: reason
                .unwrap_or_else(|| "the broker has not responded to earlier requests".into()),
        }
    }

    /// One batch of each ready partition, up to max.request.size. A partition that has more goes
    /// to the back.
    fn gather(
        &self,
        ready: &mut VecDeque<Rc<Partition>>,
        id: ProducerId,
        now: Monotonic,
    ) -> Vec<Sent> {
        let mut batches = Vec::new();
        let mut size = 0;
        for _ in 0..ready.len() {
            if size >= self.options.request_size_max {
                break;
            }
            let Some(partition) = ready.pop_front() else {
                break;
            };
            let mut queue = partition.queue.borrow_mut();
            if let Some(transactions) = &self.transactions {
                queue.adopt(transactions.producer.get());
                transactions.is_started.set(true);
            } else if self.options.is_idempotent && queue.must_restart() {
                let Some(epoch) = self.epoch_for(queue.is_new()) else {
                    break;
                };
                queue.restart(id, epoch);
            }
            let is_transactional = self.transactions.is_some();
            let (batch, bytes) = queue.take(now, self.options.is_idempotent, is_transactional);
            let is_urgent = self.flush_count.get() > 0;
            let more = queue.readiness(now, self.options.linger, is_urgent);
            drop(queue);
            if more == Readiness::Ready {
                ready.push_back(Rc::clone(&partition));
            }
            size += bytes.len();
            batches.push(Sent {
                partition,
                batch,
                bytes,
            });
        }
        batches
    }
}

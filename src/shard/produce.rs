//! Appending, on the shard that owns the partitions and on the one that waits for the answers.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::future::Future;
use std::rc::Rc;
use std::time::Duration;

use super::core::{Core, ReplyTo, Shard};
use super::hanging_disk::HANGS_AFTER;
use super::message::{Message, ProduceItem, Reply, Request};
use super::replica::{ProduceOutcome, Replica};
use crate::metrics::{Counter, Distribution, Stage, StageClock};
use crate::partition::{Acks, Event};
use crate::types::{ErrorCode, ShardId, TopicIdPartition};

/// How late the timeout of a produce request may be answered.
const EXPIRY_INTERVAL: Duration = Duration::from_millis(50);

/// A request waits at least so long for its leader's own disk, whatever its timeout: Kafka's
/// timeout is for the other replicas, and what the leader's flush takes is not counted there.
const OWN_DISK_TIME_MIN: Duration = Duration::from_secs(1);

/// A batch that is a smaller part of its request is copied.
const SLICES_OF_REQUEST_MAX: usize = 16;

/// Says that nothing was stored, which REQUEST_TIMED_OUT does not: after a timeout, librdkafka
/// treats an out-of-order error for the next batch as fatal.
const BACKLOG: Rejection = (
    ErrorCode::NotEnoughReplicas,
    "The log directory's disk has too many pending writes; retry later.",
);

const DISK_FULL: Rejection = (
    ErrorCode::KafkaStorageError,
    "The log directory's disk is full. Writes resume when space is freed: delete topics or \
     records, shorten retention, or add disk space.",
);

const AFTER_REJECTED: Rejection = (
    ErrorCode::OutOfOrderSequenceNumber,
    "An earlier batch of this producer was rejected; send that batch again first.",
);

/// A retriable error and its message.
type Rejection = (ErrorCode, &'static str);

/// The part of a Produce request that one shard owns, until all of it is answered.
pub(super) struct ProduceCall {
    to: RefCell<Option<ReplyTo>>,
    unanswered: Cell<usize>,
    unwritten: Cell<usize>,
    outcomes: RefCell<Vec<Option<ProduceOutcome>>>,
    clock: Cell<StageClock>,
}

impl ProduceCall {
    fn new(to: ReplyTo, count: usize, clock: StageClock) -> ProduceCall {
        ProduceCall {
            to: RefCell::new(Some(to)),
            unanswered: Cell::new(count),
            unwritten: Cell::new(0),
            outcomes: RefCell::new(vec![None; count]),
            clock: Cell::new(clock),
        }
    }

    fn lap(&self, core: &Core, stage: Stage) {
        let mut clock = self.clock.get();
        clock.lap(&core.metrics, stage, core.reactor.now());
        self.clock.set(clock);
    }

    /// One of its batches is on its way to the disk.
    pub(super) fn appended(&self) {
        self.unwritten.set(self.unwritten.get() + 1);
    }

    /// One of its batches is written.
    pub(super) fn written(&self, core: &Core) {
        self.unwritten.set(self.unwritten.get() - 1);
        if self.unwritten.get() == 0 && self.unanswered.get() > 0 {
            self.lap(core, Stage::Write);
        }
    }

    pub(super) fn complete(&self, core: &Core, slot: usize, outcome: ProduceOutcome) {
        let before = self.outcomes.borrow_mut()[slot].replace(outcome);
        assert!(before.is_none(), "a partition is answered once");
        self.unanswered.set(self.unanswered.get() - 1);
        if self.unanswered.get() > 0 {
            return;
        }
        // With one replica the flush is all that the high watermark waits for.
        self.lap(core, Stage::Flush);
        let outcomes = std::mem::take(&mut *self.outcomes.borrow_mut());
        let outcomes = outcomes
            .into_iter()
            .map(|outcome| outcome.expect("all are answered"));
        let to = self.to.borrow_mut().take().expect("answered once");
        core.answer(to, Reply::Produce(outcomes.collect(), self.clock.get()));
    }
}

impl Shard {
    /// Appends batches to many partitions, wherever they are. They are on their way, in order, when
    /// this returns; the future gives one outcome an item, in their order. `None` when the broker
    /// stops. The batches are slices of a request of `request_size` bytes.
    pub fn produce(
        &self,
        (items, request_size): (Vec<ProduceItem>, usize),
        acks: i16,
        timeout: Duration,
        clock: StageClock,
    ) -> impl Future<Output = Option<(Vec<ProduceOutcome>, StageClock)>> + use<> {
        let count = items.len();
        let part_min = self.part_min(size_of(&items), request_size);
        let mut by_owner: BTreeMap<ShardId, (Vec<usize>, Vec<ProduceItem>)> = BTreeMap::new();
        for (index, item) in items.into_iter().enumerate() {
            let (indexes, items) = by_owner.entry(self.core.owner(item.partition)).or_default();
            indexes.push(index);
            items.push(item);
        }
        let mut asked = Vec::with_capacity(by_owner.len());
        for (owner, (indexes, mut items)) in by_owner {
            let is_little = size_of(&items) < part_min;
            for batch in items.iter_mut().map(|item| &mut item.batch) {
                // Its owner may yet refuse the others.
                if is_little || batch.size_in_bytes() < request_size / SLICES_OF_REQUEST_MAX {
                    batch.detach();
                }
            }
            let request = Request::Produce {
                items,
                acks,
                timeout,
                clock,
            };
            asked.push((indexes, self.core.ask(owner, request)));
        }
        async move {
            let mut outcomes: Vec<Option<ProduceOutcome>> = vec![None; count];
            let mut last = clock;
            for (indexes, reply) in asked {
                let Some(Reply::Produce(produced, clock)) = reply.await else {
                    return None;
                };
                // The stages of the owner that answered last are the request's.
                last = clock;
                for (index, outcome) in indexes.into_iter().zip(produced) {
                    outcomes[index] = Some(outcome);
                }
            }
            Some((outcomes.into_iter().collect::<Option<_>>()?, last))
        }
    }

    /// An owner that gets fewer bytes of a request than this gets copies: a slice keeps the whole
    /// request in memory for as long as the tail of its log has it, and the tail's budget counts
    /// only the slice. Where most of a request was refused all get copies.
    fn part_min(&self, accepted_size: usize, request_size: usize) -> usize {
        match accepted_size < request_size / 2 {
            true => usize::MAX,
            false => request_size / 2 / self.core.reactor.shard_count(),
        }
    }
}

fn size_of(items: &[ProduceItem]) -> usize {
    items.iter().map(|item| item.batch.size_in_bytes()).sum()
}

/// Appends the items that this shard owns.
pub(super) fn start(
    core: &Rc<Core>,
    to: ReplyTo,
    items: Vec<ProduceItem>,
    (acks, timeout): (i16, Duration),
    clock: StageClock,
) {
    assert!(!items.is_empty(), "an owner is asked only for what it owns");
    let call = Rc::new(ProduceCall::new(to, items.len(), clock));
    call.lap(core, Stage::Enqueue);
    let deadline = core.reactor.now() + timeout.max(OWN_DISK_TIME_MIN);
    for (slot, item) in items.into_iter().enumerate() {
        let outcome = match (core.serving(&item.partition), Acks::from_wire(acks)) {
            (Ok(replica), Ok(acks)) => match core.refusal(&replica, &item) {
                Some((error, message)) => ProduceOutcome::failed(error, Some(message.into())),
                None => {
                    replica.produce(core, item, acks, deadline, (Rc::clone(&call), slot));
                    continue;
                }
            },
            (Err(error), Ok(_)) | (_, Err(error)) => ProduceOutcome::failed(error, None),
        };
        call.complete(core, slot, outcome);
    }
    if call.unanswered.get() > 0 {
        call.lap(core, Stage::Append);
    }
}

impl Core {
    /// Returns why a batch cannot be appended now, if it cannot.
    fn refusal(&self, replica: &Replica, item: &ProduceItem) -> Option<Rejection> {
        let log = replica.log();
        // The leader rejects batches for a log that is closed or has failed.
        let rejection = if !log.admit(item.batch.size_in_bytes()) && log.takes_batches() {
            Some(DISK_FULL)
        } else if self.has_too_much_unwritten(replica) {
            self.metrics.increment(Counter::ProducesExpired);
            Some(BACKLOG)
        } else {
            None
        };
        let (known, refused) = (&log.state().producers, &replica.refused_producers);
        let has_gap = refused.has_gap(item.batch.producer(), known, rejection.is_some());
        rejection.or(has_gap.then_some(AFTER_REJECTED))
    }

    /// Whether the disk of a partition owes more than all requests in flight can be, those of all
    /// shards: then some have timed out, whose batches are held still. Another would not be in time
    /// either, and without this a disk that hangs would let those that come again and again take
    /// all memory.
    ///
    /// A disk that hangs is given nothing more while it owes anything: whoever writes to others as
    /// well would wait for it each time until the time of the request is up. What it owes shows
    /// when it goes on.
    fn has_too_much_unwritten(&self, replica: &Replica) -> bool {
        let log = replica.log();
        if !log.takes_batches() {
            // Its disk is full or has failed, and owes what it does for good: the leader says so.
            return false;
        }
        let own_max = self.config.shard_request_memory_bytes as u64;
        let requests_max = own_max * self.reactor.shard_count() as u64;
        log.unwritten_bytes_of_directory() > requests_max || log.is_directory_stuck(HANGS_AFTER)
    }

    /// Tells every fetch that watches a partition, once.
    pub(super) fn wake_watchers(&self, partition: &TopicIdPartition) {
        if self.watchers.borrow().is_empty() {
            return;
        }
        let woken = self.watchers.borrow_mut().wake(partition);
        for watcher in woken {
            self.peers.tell(
                watcher.shard,
                Message::Wake {
                    fetch: watcher.fetch,
                },
            );
        }
    }
}

/// Steps the machines of the partitions whose logs have come further.
pub(super) async fn step_progressed(core: Rc<Core>) {
    loop {
        let changed = core.progress.notified();
        let progressed = std::mem::take(&mut *core.progressed.borrow_mut());
        if progressed.is_empty() {
            changed.await;
            continue;
        }
        for partition in progressed {
            if let Some(replica) = core.replica(&partition) {
                replica.is_noted.set(false);
                replica.log_progressed(&core);
            }
        }
    }
}

/// Gives the machines their timers: requests whose timeout has passed are answered.
pub(super) async fn expire_waiters(core: Rc<Core>) {
    while !core.has_ended.get() {
        let due_at = core.reactor.now() + EXPIRY_INTERVAL;
        core.reactor.sleep(EXPIRY_INTERVAL).await;
        let now = core.reactor.now();
        let late = now.since(due_at);
        core.metrics
            .record_time(Distribution::ReactorStallTime, late);
        // A shard without appends must still release frames that it shares with other shards.
        core.tail_budget.evict();
        let due: Vec<Rc<Replica>> = {
            let replicas = core.replicas.borrow();
            let due = replicas
                .values()
                .filter(|replica| replica.timer().is_some_and(|at| at <= now));
            due.cloned().collect()
        };
        for replica in due {
            replica.fire_timer(&core, now);
        }
    }
}

/// The partition is deleted: whoever waits for it is told.
pub(super) fn retire(core: &Core, replica: &Replica) {
    replica.step(core, Event::Deleted);
    core.wake_watchers(&replica.partition());
}

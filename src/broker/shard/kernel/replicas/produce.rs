//! Appending, on the shard that owns the partitions and on the one that waits for the answers.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::future::Future;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use super::append::{Append, Completion, Origin};
use super::enlistment::Transaction;
use super::replica::{ProduceResult, Replica};
use super::transactional_batch::TransactionalBatch;
use crate::log::COPIED_BODY_SIZE_MAX;
use crate::metrics::{RequestStage, StageClock};
use crate::partition::{Acks, Event};
use crate::shard::kernel::calls::ReplyTo;
use crate::shard::kernel::core::{Core, Shard};
use crate::shard::kernel::items::ProduceItem;
use crate::types::{KafkaErrorCode, Monotonic, NodeId, ShardId};

/// A request waits at least so long for its leader's own disk, whatever its timeout: Kafka's
/// timeout is for the other replicas, and what the leader's flush takes is not counted there.
pub(super) const OWN_DISK_TIME_MIN: Duration = Duration::from_secs(1);

/// A batch that is a smaller part of its request is copied.
const SLICES_OF_REQUEST_MAX: usize = 128;

/// The result of appending several batches.
pub(crate) struct Produced {
    /// One for each batch, in order.
    pub(crate) outcomes: Vec<ProduceResult>,
    /// Why batches were not admitted to their transactions, by index. The code in the response
    /// depends on the request's version.
    pub(crate) transaction_errors: BTreeMap<usize, KafkaErrorCode>,
    pub(crate) clock: StageClock,
}

/// The part of a Produce request that one shard owns, until all of it is answered.
pub(super) struct ProduceCall {
    to: RefCell<Option<ReplyTo<Produced>>>,
    sent_at: Monotonic,
    unanswered: Cell<usize>,
    unwritten: Cell<usize>,
    unflushed: Cell<usize>,
    /// It has acks=all, in a cluster.
    waits_for_followers: bool,
    /// The `flush` stage has ended, and only the followers are missing.
    is_replicating: Cell<bool>,
    follower: Cell<Option<NodeId>>,
    log_dir: Cell<Option<u16>>,
    outcomes: RefCell<Vec<Option<ProduceResult>>>,
    transaction_errors: RefCell<BTreeMap<usize, KafkaErrorCode>>,
    clock: Cell<StageClock>,
}

impl ProduceCall {
    fn new(
        to: ReplyTo<Produced>,
        count: usize,
        clock: StageClock,
        waits_for_followers: bool,
    ) -> ProduceCall {
        ProduceCall {
            to: RefCell::new(Some(to)),
            sent_at: clock.last_lap_at(),
            unanswered: Cell::new(count),
            unwritten: Cell::new(0),
            unflushed: Cell::new(0),
            waits_for_followers,
            is_replicating: Cell::new(false),
            follower: Cell::new(None),
            log_dir: Cell::new(None),
            outcomes: RefCell::new(vec![None; count]),
            transaction_errors: RefCell::default(),
            clock: Cell::new(clock),
        }
    }

    /// Appends one of the call's batches, or completes it with the reason why it cannot.
    pub(super) fn append(&self, core: &Core, replica: &Replica, append: Append) {
        let slot = append.slot;
        if let Err((error, message)) = core.append(replica, append) {
            self.complete(
                core,
                slot,
                ProduceResult::failed(error, Some(message.into())),
            );
        }
    }

    /// Completes a batch that was not admitted to its transaction.
    pub(super) fn reject(&self, core: &Core, slot: usize, error: KafkaErrorCode) {
        self.transaction_errors.borrow_mut().insert(slot, error);
        let outcome = ProduceResult::failed(error, None);
        self.complete(core, slot, outcome);
    }

    fn lap(&self, core: &Core, stage: RequestStage) {
        let mut clock = self.clock.get();
        let span = clock.last_lap_at()..core.reactor.now();
        clock.end_stage(&core.metrics, stage, span.end);
        core.recorder.stage_ended(span);
        self.clock.set(clock);
    }
}

impl Completion for ProduceCall {
    fn sent_at(&self) -> Option<Monotonic> {
        Some(self.sent_at)
    }

    fn appended(&self) {
        self.unwritten.set(self.unwritten.get() + 1);
        self.unflushed.set(self.unflushed.get() + 1);
    }

    fn written(&self, core: &Core, is_durable: bool) {
        self.unwritten.set(self.unwritten.get() - 1);
        if self.unwritten.get() > 0 || self.unanswered.get() == 0 {
            return;
        }
        if is_durable {
            // A journal's commit counts as `flush`.
            let mut clock = self.clock.get();
            clock.end_stage(&core.metrics, RequestStage::Write, clock.last_lap_at());
            self.clock.set(clock);
        } else {
            self.lap(core, RequestStage::Write);
        }
    }

    fn waits_for_followers(&self) -> bool {
        self.waits_for_followers
    }

    fn flushed(&self, core: &Core) {
        self.unflushed.set(self.unflushed.get() - 1);
        if self.unflushed.get() == 0 && self.unanswered.get() > 0 {
            self.lap(core, RequestStage::Flush);
            self.is_replicating.set(true);
        }
    }

    fn waited_for(&self, follower: Option<NodeId>) {
        self.follower.set(follower);
    }

    fn waited_for_disk(&self, log_dir: Option<u16>) {
        self.log_dir.set(log_dir);
    }

    fn complete(&self, core: &Core, slot: usize, outcome: ProduceResult) {
        let before = self.outcomes.borrow_mut()[slot].replace(outcome);
        assert!(before.is_none(), "a partition is answered once");
        self.unanswered.set(self.unanswered.get() - 1);
        if self.unanswered.get() > 0 {
            return;
        }
        if self.is_replicating.get() {
            self.lap(core, RequestStage::Replicate);
        } else if self.unwritten.get() > 0 {
            // The request has failed or timed out before its write completed.
            self.lap(core, RequestStage::Write);
        } else {
            self.lap(core, RequestStage::Flush);
        }
        let mut clock = self.clock.get();
        clock.set_owner(core.reactor.shard(), self.follower.get());
        clock.set_log_dir(self.log_dir.get());
        let outcomes = std::mem::take(&mut *self.outcomes.borrow_mut());
        let outcomes = outcomes
            .into_iter()
            .map(|outcome| outcome.expect("all are answered"));
        let to = self.to.borrow_mut().take().expect("answered once");
        let produced = Produced {
            outcomes: outcomes.collect(),
            transaction_errors: self.transaction_errors.take(),
            clock,
        };
        core.answer(to, produced);
    }
}

impl Shard {
    /// Appends batches, which are slices of a request of `request_size` bytes. They are sent to
    /// their owners, in order, before this returns. Yields `None` if the broker stops. Without a
    /// transaction, a transactional batch fails with TRANSACTIONAL_ID_AUTHORIZATION_FAILED.
    pub(crate) fn produce_in(
        &self,
        transaction: Option<Transaction>,
        (items, request_size): (Vec<ProduceItem>, usize),
        acks: i16,
        timeout: Duration,
        clock: StageClock,
    ) -> impl Future<Output = Option<Produced>> + use<> {
        let (count, transaction) = (items.len(), transaction.map(Arc::new));
        let part_min = self.part_min(size_of(&items), request_size);
        let mut by_owner: BTreeMap<ShardId, (Vec<usize>, Vec<ProduceItem>)> = BTreeMap::new();
        let capacity = count.min(2 * count.div_ceil(self.core.reactor.shard_count()));
        let new_part = || (Vec::with_capacity(capacity), Vec::with_capacity(capacity));
        for (index, item) in items.into_iter().enumerate() {
            let (indexes, items) = by_owner
                .entry(self.core.route_append(item.partition))
                .or_insert_with(new_part);
            indexes.push(index);
            items.push(item);
        }
        let mut asked = Vec::with_capacity(by_owner.len());
        for (owner, (indexes, mut items)) in by_owner {
            let is_little = size_of(&items) < part_min;
            let batches = items.iter_mut().map(|item| &mut item.batch);
            // The log copies small batches itself.
            for batch in batches.filter(|it| it.size_in_bytes() > COPIED_BODY_SIZE_MAX) {
                // Its owner may yet refuse the others.
                if is_little || batch.size_in_bytes() < request_size / SLICES_OF_REQUEST_MAX {
                    batch.detach();
                }
            }
            let batches = (items, transaction.clone());
            let reply = self.core.ask(owner, move |core, to| {
                start(core, to, batches, (acks, timeout), clock)
            });
            asked.push((indexes, reply));
        }
        async move {
            let mut outcomes: Vec<Option<ProduceResult>> = vec![None; count];
            let (mut last, mut transaction_errors) = (clock, BTreeMap::new());
            for (indexes, reply) in asked {
                let produced = reply.await?;
                // The stages of the owner that answered last are the request's.
                if produced.clock.last_lap_at() >= last.last_lap_at() {
                    last = produced.clock;
                }
                for (slot, error) in produced.transaction_errors {
                    transaction_errors.insert(indexes[slot], error);
                }
                for (index, outcome) in indexes.into_iter().zip(produced.outcomes) {
                    outcomes[index] = Some(outcome);
                }
            }
            Some(Produced {
                outcomes: outcomes.into_iter().collect::<Option<_>>()?,
                transaction_errors,
                clock: last,
            })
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
pub(in crate::shard) fn start(
    core: &Rc<Core>,
    to: ReplyTo<Produced>,
    (items, transaction): (Vec<ProduceItem>, Option<Arc<Transaction>>),
    (acks, timeout): (i16, Duration),
    clock: StageClock,
) {
    assert!(!items.is_empty(), "an owner is asked only for what it owns");
    let waits_for_followers = core.is_cluster() && Acks::decode(acks) == Ok(Acks::All);
    let call = Rc::new(ProduceCall::new(
        to,
        items.len(),
        clock,
        waits_for_followers,
    ));
    call.lap(core, RequestStage::Enqueue);
    let deadline = core.reactor.recent() + timeout.max(OWN_DISK_TIME_MIN);
    core.replicas.prefetch(items.iter().map(|it| &it.partition));
    for (slot, item) in items.into_iter().enumerate() {
        let (replica, acks) = match (core.serving(&item.partition), Acks::decode(acks)) {
            (Ok(replica), Ok(acks)) => (replica, acks),
            (Err(error), Ok(_)) | (_, Err(error)) => {
                call.complete(core, slot, ProduceResult::failed(error, None));
                continue;
            }
        };
        let append = Append {
            batch: item.batch,
            origin: Origin::Client { acks, deadline },
            completion: call.clone(),
            slot,
        };
        if !append.batch.header().is_transactional() {
            call.append(core, &replica, append);
        } else if let Some(transaction) = &transaction {
            let batch = TransactionalBatch {
                transaction: Arc::clone(transaction),
                replica: Rc::clone(&replica),
                call: Rc::clone(&call),
                append,
            };
            core.write_in_transaction(&replica, Box::new(batch));
        } else {
            call.reject(
                core,
                slot,
                KafkaErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED,
            );
        }
    }
    if call.unanswered.get() > 0 {
        call.lap(core, RequestStage::Append);
    }
}

/// Steps the machines of the partitions whose logs have come further.
pub(in crate::shard) async fn step_progressed(core: Rc<Core>) {
    let mut progressed = Vec::new();
    loop {
        let changed = core.replicas.progress.notified();
        std::mem::swap(&mut progressed, &mut *core.replicas.progressed.borrow_mut());
        if progressed.is_empty() {
            changed.await;
            continue;
        }
        for partition in progressed.drain(..) {
            if let Some(replica) = core.replica(&partition) {
                replica.is_noted.set(false);
                replica.log_progressed(&core);
            }
        }
    }
}

/// The partition is deleted: whoever waits for it is told.
pub(in crate::shard) fn retire(core: &Core, replica: &Replica) {
    replica.step(core, Event::Deleted);
    replica.withdraw(core);
}

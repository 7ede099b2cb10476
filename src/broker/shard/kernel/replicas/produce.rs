//! The produce path, on the shards that own the partitions and on the one that awaits the results.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::future::Future;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ringlog_protocol::metrics::{Stage, StageClock};
use ringlog_protocol::types::{KafkaErrorCode, Monotonic, NodeId, ShardId};
use ringlog_state::partition::{Acks, Event};
use ringlog_storage::log::COPIED_BODY_SIZE_MAX;

use super::append::{Append, BatchRef, Completion, Origin};
use super::enlistment::Transaction;
use super::produce_entry::{EntryState, ProduceEntries, ProduceEntry};
use super::replica::{ProduceResult, Replica};
use super::transactional_batch::TransactionalBatch;
use crate::shard::kernel::calls::ReplyTo;
use crate::shard::kernel::core::{Core, Shard};

/// A request waits at least this long for the leader's own disk, whatever its timeout. In Kafka,
/// the timeout covers only the other replicas, not the leader's flush.
pub(super) const OWN_DISK_TIME_MIN: Duration = Duration::from_secs(1);

/// A batch is copied if it is smaller than its request's size divided by this.
const SLICES_OF_REQUEST_MAX: usize = 128;

/// The state of more partitions would displace that of the first from the CPU's caches.
const PREFETCHED_COUNT_MAX: usize = 32;

/// One owner's part of a request.
struct Part {
    entries: Vec<ProduceEntry>,
    frame: Bytes,
    transaction: Option<Arc<Transaction>>,
    acks: i16,
    timeout: Duration,
    clock: StageClock,
}

/// The result of appending several batches.
pub(crate) struct Produced {
    /// In their original order. Each has its result.
    pub(crate) entries: Vec<ProduceEntry>,
    pub(crate) clock: StageClock,
}

impl Produced {
    fn merge(&mut self, part: Produced) {
        // The request reports the stage times of the owner that replied last.
        if part.clock.last_lap_at() >= self.clock.last_lap_at() {
            self.clock = part.clock;
        }
        for result in part.entries {
            let entry = &mut self.entries[result.request_index as usize];
            assert_eq!(entry.partition, result.partition);
            entry.complete(result.state);
        }
    }
}

/// The part of a Produce request that one shard owns, until all its entries have results.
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
    entries: RefCell<Vec<ProduceEntry>>,
    clock: RefCell<StageClock>,
}

impl ProduceCall {
    fn new(
        to: ReplyTo<Produced>,
        entries: Vec<ProduceEntry>,
        clock: StageClock,
        waits_for_followers: bool,
    ) -> ProduceCall {
        let count = entries.iter().filter_map(ProduceEntry::batch).count();
        assert!(count > 0, "an owner is asked only for what it owns");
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
            entries: RefCell::new(entries),
            clock: RefCell::new(clock),
        }
    }

    /// Returns the partition's replica for a slot with a batch. Fails the batch if there is none.
    fn find_replica(
        &self,
        core: &Core,
        slot: usize,
        acks: Result<Acks, KafkaErrorCode>,
    ) -> Option<Rc<Replica>> {
        let mut entries = self.entries.borrow_mut();
        // The entries are gone if the last batch has completed.
        let entry = entries.get_mut(slot).filter(|it| it.batch().is_some())?;
        match acks.and_then(|_| core.serving(&entry.partition)) {
            Ok(replica) => Some(replica),
            Err(error) => {
                let batch = entry.take_batch();
                core.add_early_rejection(entry.partition, &batch.header);
                drop(entries);
                self.complete(core, slot, ProduceResult::failed(error, None));
                None
            }
        }
    }

    /// Appends one of the call's batches, or completes it with the reason why it cannot.
    pub(super) fn append(
        self: &Rc<Self>,
        core: &Core,
        replica: &Replica,
        batch: BatchRef<'_>,
        origin: Origin,
        slot: usize,
    ) {
        let append = Append {
            batch,
            origin,
            completion: self.clone(),
            slot,
        };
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
        self.set_result(core, slot, EntryState::NotEnlisted(error));
    }

    fn set_result(&self, core: &Core, slot: usize, state: EntryState) {
        self.entries.borrow_mut()[slot].complete(state);
        assert!(self.unanswered.get() > 0, "a batch has one result");
        self.unanswered.set(self.unanswered.get() - 1);
        if self.unanswered.get() == 0 {
            self.reply(core);
        }
    }

    fn reply(&self, core: &Core) {
        if self.is_replicating.get() {
            self.lap(core, Stage::Replicate);
        } else if self.unwritten.get() > 0 {
            // A batch has failed or timed out before its write completed.
            self.lap(core, Stage::Write);
        } else {
            self.lap(core, Stage::Flush);
        }
        let (entries, mut clock) = (self.entries.take(), *self.clock.borrow());
        clock.set_owner(core.reactor.shard(), self.follower.get());
        clock.set_log_dir(self.log_dir.get());
        let to = self.to.take().expect("a call has one reply");
        core.send_reply(to, Produced { entries, clock });
    }

    fn lap(&self, core: &Core, stage: Stage) {
        let mut clock = self.clock.borrow_mut();
        let span = clock.last_lap_at()..core.reactor.now();
        clock.end_stage(&core.metrics, stage, span.end);
        core.recorder.stage_ended(span);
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
        if self.unwritten.get() > 0 {
            return;
        }
        if is_durable {
            // A journal's commit counts as `flush`.
            let mut clock = self.clock.borrow_mut();
            let appended_at = clock.last_lap_at();
            clock.end_stage(&core.metrics, Stage::Write, appended_at);
        } else {
            self.lap(core, Stage::Write);
        }
    }

    fn waits_for_followers(&self) -> bool {
        self.waits_for_followers
    }

    fn flushed(&self, core: &Core) {
        self.unflushed.set(self.unflushed.get() - 1);
        if self.unflushed.get() == 0 {
            self.lap(core, Stage::Flush);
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
        self.set_result(core, slot, EntryState::Complete(outcome));
    }
}

impl Shard {
    /// Appends the batches of a request. They are sent to their owners, in order, before this
    /// returns. Yields `None` if the broker stops. Without a transaction, a transactional batch
    /// fails with TRANSACTIONAL_ID_AUTHORIZATION_FAILED.
    pub(crate) fn produce_in(
        &self,
        transaction: Option<Transaction>,
        request: ProduceEntries,
        acks: i16,
        timeout: Duration,
        clock: StageClock,
    ) -> impl Future<Output = Option<Produced>> + use<> {
        let (mut entries, transaction) = (request.entries, transaction.map(Arc::new));
        let (frame, frame_size) = (request.frame, request.frame_size);
        let part_min = self.part_min(size_in_frame(&entries), frame_size);
        let send = |owner: ShardId, mut entries: Vec<ProduceEntry>, frame: Bytes| {
            // The owner may yet reject the other batches of its part.
            let slice_size_min = if size_in_frame(&entries) < part_min {
                usize::MAX
            } else {
                frame_size / SLICES_OF_REQUEST_MAX
            };
            detach_below(slice_size_min, &mut entries, &frame);
            let transaction = transaction.clone();
            let part = Part {
                entries,
                frame,
                transaction,
                acks,
                timeout,
                clock,
            };
            self.core.ask(owner, move |core, to| start(core, to, part))
        };
        let (mut sole_reply, mut replies) = (None, Vec::new());
        if let Some(owner) = self.sole_owner(&entries) {
            sole_reply = Some(send(owner, std::mem::take(&mut entries), frame));
        } else {
            let mut parts = self.split_by_owner(&mut entries);
            // This shard appends last, so that the others work at the same time.
            let local = parts.remove_entry(&self.core.reactor.shard());
            let parts = parts.into_iter().chain(local);
            replies = Vec::from_iter(parts.map(|(owner, part)| send(owner, part, frame.clone())));
        }
        async move {
            if let Some(reply) = sole_reply {
                return reply.await;
            }
            let mut all = Produced { entries, clock };
            for reply in replies {
                all.merge(reply.await?);
            }
            Some(all)
        }
    }

    /// Returns the route of the batches, if they have exactly one.
    fn sole_owner(&self, entries: &[ProduceEntry]) -> Option<ShardId> {
        let valid = entries.iter().filter(|it| it.batch().is_some());
        let mut routes = valid.map(|it| self.core.route_append(it.partition));
        let first = routes.next()?;
        routes.all(|it| it == first).then_some(first)
    }

    /// Moves the batches into a vector for each route, in their order.
    fn split_by_owner(&self, entries: &mut [ProduceEntry]) -> BTreeMap<ShardId, Vec<ProduceEntry>> {
        let count = entries.len();
        let capacity = count.min(2 * count.div_ceil(self.core.reactor.shard_count()));
        let mut parts = BTreeMap::new();
        for (request_index, entry) in (0..).zip(entries) {
            if entry.batch().is_some() {
                let part = parts
                    .entry(self.core.route_append(entry.partition))
                    .or_insert_with(|| Vec::with_capacity(capacity));
                part.push(ProduceEntry {
                    partition: entry.partition,
                    request_index,
                    sequences: entry.sequences,
                    state: EntryState::Valid(entry.take_batch()),
                });
            }
        }
        parts
    }

    /// Returns the size below which an owner gets copies instead of slices of the request. A slice
    /// keeps the whole request in memory while it is in the tail cache, whose budget counts only
    /// the slice. If most of the request was rejected, all owners get copies.
    fn part_min(&self, accepted_size: usize, frame_size: usize) -> usize {
        if accepted_size < frame_size / 2 {
            usize::MAX
        } else {
            frame_size / 2 / self.core.reactor.shard_count()
        }
    }
}

fn size_in_frame(entries: &[ProduceEntry]) -> usize {
    let batches = entries.iter().filter_map(ProduceEntry::batch);
    batches.map(|it| it.size_in_frame()).sum()
}

/// Copies the batches below `size` out of the frame, except those that the log copies itself.
fn detach_below(size: usize, entries: &mut [ProduceEntry], frame: &Bytes) {
    for entry in entries {
        if let EntryState::Valid(batch) = &mut entry.state
            && (COPIED_BODY_SIZE_MAX + 1..size).contains(&batch.size_in_frame())
        {
            batch.detach(frame);
        }
    }
}

/// Appends the batches that this shard owns.
fn start(core: &Rc<Core>, to: ReplyTo<Produced>, part: Part) {
    let (count, acks) = (part.entries.len(), Acks::decode(part.acks));
    let waits_for_followers = core.is_cluster() && acks == Ok(Acks::All);
    let call = Rc::new(ProduceCall::new(
        to,
        part.entries,
        part.clock,
        waits_for_followers,
    ));
    call.lap(core, Stage::Enqueue);
    let deadline = core.reactor.recent() + part.timeout.max(OWN_DISK_TIME_MIN);
    let mut replicas: [Option<Rc<Replica>>; PREFETCHED_COUNT_MAX] = [const { None }; _];
    for first in (0..count).step_by(PREFETCHED_COUNT_MAX) {
        let replicas = &mut replicas[..PREFETCHED_COUNT_MAX.min(count - first)];
        for (slot, replica) in (first..).zip(replicas.iter_mut()) {
            *replica = call.find_replica(core, slot, acks);
        }
        Replica::prefetch_all(replicas.iter().flatten());
        for (slot, replica) in (first..).zip(replicas) {
            let (Some(replica), Ok(acks)) = (replica.take(), acks) else {
                continue;
            };
            let batch = call.entries.borrow_mut()[slot].take_batch();
            let origin = Origin::Client { acks, deadline };
            if !batch.header.is_transactional() {
                call.append(core, &replica, batch.within(&part.frame), origin, slot);
            } else if let Some(transaction) = &part.transaction {
                let batch = TransactionalBatch {
                    transaction: Arc::clone(transaction),
                    replica: Rc::clone(&replica),
                    call: Rc::clone(&call),
                    slot,
                    origin,
                    batch,
                    frame: part.frame.clone(),
                };
                core.write_in_transaction(&replica, Box::new(batch));
            } else {
                let error = KafkaErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED;
                call.reject(core, slot, error);
            }
        }
    }
    if call.unanswered.get() > 0 {
        call.lap(core, Stage::Append);
    }
}

/// Steps the state machines of the partitions whose logs have made progress.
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
                replica.is_recorded.set(false);
                replica.log_progressed(&core);
            }
        }
    }
}

/// Fails the requests that wait for a deleted partition.
pub(in crate::shard) fn retire(core: &Core, replica: &Replica) {
    replica.step(core, Event::Deleted);
    replica.withdraw(core);
}

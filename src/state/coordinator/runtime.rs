//! Batches a state machine's records, and holds its responses until they are committed.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use ringlog_log_state::TransactionStatus;
use ringlog_protocol::batch::{
    BatchBuilder, BatchOptions, Producer, TransactionMarker, ValidatedBatch,
};
use ringlog_protocol::types::{KafkaErrorCode, Monotonic, ProducerEpoch, ProducerId, Timestamp};

use super::machine::{Failure, Loader, Now, Output, Record, StateMachine, Token};
use crate::metadata::{MetadataDelta, MetadataImage};

/// A batch takes no further operations beyond this many bytes. One operation can be larger.
const BATCH_SIZE_MAX: usize = 512 << 10;

/// Requests are rejected while this many bytes of records are not committed.
const UNCOMMITTED_SIZE_MAX: usize = 16 << 20;

/// While this many bytes are not committed, each slice of the backlog waits for the commit of the
/// previous one. Its records thus neither delay responses for long nor get requests rejected.
const BACKLOG_UNCOMMITTED_SIZE_MAX: usize = 256 << 10;

/// Numbers the batches of one runtime, from 1.
pub(crate) type BatchNumber = usize;

type Outcome<M> = Result<<M as StateMachine>::Response, Failure>;

struct UncommittedBatch {
    size: usize,
    /// When the responses that wait for this batch time out.
    deadline: Monotonic,
}

struct Waiting<M: StateMachine> {
    batch: BatchNumber,
    token: Token,
    outcome: Outcome<M>,
}

/// A loaded coordinator. Lives on the shard that owns its partition.
pub struct Runtime<M: StateMachine> {
    machine: M,
    output: Output<M::Response>,
    commit_timeout: Duration,
    /// The batch that takes new records, and their timestamp.
    open: Option<(BatchBuilder, Timestamp)>,
    /// Closed batches that the driver has not appended yet.
    closed: VecDeque<ValidatedBatch>,
    /// The producers of the transactional batches in `closed`, each with its last batch there.
    unappended: BTreeMap<ProducerId, (BatchNumber, TransactionStatus)>,
    /// Every batch after `committed`, including the open one.
    uncommitted: VecDeque<UncommittedBatch>,
    uncommitted_size: usize,
    appended: BatchNumber,
    committed: BatchNumber,
    waiting: VecDeque<Waiting<M>>,
    ready: VecDeque<(Token, Outcome<M>)>,
    /// Each with the batch that must be committed first.
    effects: VecDeque<(BatchNumber, M::Response)>,
    /// The work since [`Runtime::take_work`].
    work: usize,
    /// The last batch at the end of the latest slice of the backlog.
    backlog_batch: BatchNumber,
}

impl<M: StateMachine> Runtime<M> {
    /// Starts the state machine of a loader that has replayed the whole log.
    pub fn new(
        loader: impl Loader<Machine = M>,
        now: Now,
        image: Arc<MetadataImage>,
        commit_timeout: Duration,
    ) -> Runtime<M> {
        let mut output = Output::default();
        let mut runtime = Runtime {
            machine: loader.finish(now, image, &mut output),
            output,
            commit_timeout,
            open: None,
            closed: VecDeque::new(),
            unappended: BTreeMap::new(),
            uncommitted: VecDeque::new(),
            uncommitted_size: 0,
            appended: 0,
            committed: 0,
            waiting: VecDeque::new(),
            ready: VecDeque::new(),
            effects: VecDeque::new(),
            work: 0,
            backlog_batch: 0,
        };
        runtime.take_output(now);
        runtime
    }

    /// The state, including changes that are not committed. For metrics only.
    pub fn machine(&self) -> &M {
        &self.machine
    }

    pub fn into_machine(self) -> M {
        self.machine
    }

    /// Applies new settings. The deadline may change.
    pub fn configure(&mut self, configure: impl FnOnce(&mut M)) {
        configure(&mut self.machine);
    }

    /// Returns the work since the last call; see [`WORK_PER_SLICE`](super::WORK_PER_SLICE).
    pub fn take_work(&mut self) -> usize {
        std::mem::take(&mut self.work)
    }

    fn can_run_backlog(&self) -> bool {
        self.machine.has_backlog()
            && (self.uncommitted_size < BACKLOG_UNCOMMITTED_SIZE_MAX
                || self.backlog_batch <= self.committed)
    }

    /// Asserts the invariants that hold between any two steps, here and in the state machine.
    pub fn check_invariants(&self) {
        let last = self.committed + self.uncommitted.len();
        assert_eq!(
            last,
            self.appended + self.closed.len() + usize::from(self.open.is_some())
        );
        assert_eq!(
            self.uncommitted_size,
            self.uncommitted.iter().map(|it| it.size).sum::<usize>()
        );
        assert!(
            self.waiting
                .iter()
                .all(|it| it.batch > self.committed && it.batch <= last)
        );
        assert!(self.unappended.values().all(|it| it.0 > self.appended));
        self.machine.check_invariants();
    }

    pub fn handle(&mut self, now: Now, token: Token, request: M::Request) {
        if self.is_stalled(now) || self.uncommitted_size > UNCOMMITTED_SIZE_MAX {
            return self.ready.push_back((token, Err(unavailable())));
        }
        self.machine.handle(now, token, request, &mut self.output);
        self.take_output(now);
    }

    /// Changes the state for the driver. Unlike a request, this is never rejected.
    pub fn update(&mut self, now: Now, update: impl FnOnce(&mut M, &mut Output<M::Response>)) {
        update(&mut self.machine, &mut self.output);
        self.take_output(now);
    }

    pub fn on_metadata(&mut self, now: Now, image: Arc<MetadataImage>, delta: &MetadataDelta) {
        self.machine
            .on_metadata(now, image, delta, &mut self.output);
        self.take_output(now);
    }

    pub fn on_timer(&mut self, now: Now) {
        self.machine.on_timer(now, &mut self.output);
        self.take_output(now);
        if self.can_run_backlog() {
            self.machine.run_backlog(now, &mut self.output);
            self.take_output(now);
            self.backlog_batch = self.committed + self.uncommitted.len();
        }
        if self.is_stalled(now) {
            let timed_out = self.waiting.drain(..);
            self.ready
                .extend(timed_out.map(|waiting| (waiting.token, Err(unavailable()))));
        }
    }

    /// When to call [`Runtime::on_timer`].
    pub fn next_deadline(&self) -> Monotonic {
        if self.can_run_backlog() {
            return Monotonic(0);
        }
        let oldest = self
            .uncommitted
            .front()
            .filter(|_| !self.waiting.is_empty());
        let timeout = oldest.map_or(Monotonic::MAX, |batch| batch.deadline);
        timeout.min(self.machine.next_deadline())
    }

    pub fn has_batch(&self) -> bool {
        self.open.is_some() || !self.closed.is_empty()
    }

    /// Returns the next batch to append. It stays the next one until [`Runtime::batch_appended`].
    pub fn next_batch(&mut self) -> Option<(BatchNumber, ValidatedBatch)> {
        if self.closed.is_empty() {
            self.close_batch();
        }
        Some((self.appended + 1, self.closed.front()?.clone()))
    }

    pub fn batch_appended(&mut self) {
        let batch = self.closed.pop_front().expect("a batch was taken");
        self.appended += 1;
        let (id, appended) = (batch.header().producer_id, self.appended);
        if (self.unappended.get(&id)).is_some_and(|(last, _)| *last == appended) {
            self.unappended.remove(&id);
        }
    }

    /// Returns the status that a producer's batches give it which the log does not have yet.
    pub fn unappended_status(&self, id: ProducerId) -> Option<TransactionStatus> {
        self.unappended.get(&id).map(|(_, status)| *status)
    }

    /// The high watermark has passed this batch and all earlier ones.
    pub fn batch_committed(&mut self, number: BatchNumber) {
        while self.committed < number {
            let batch = self.uncommitted.pop_front().expect("the batch was written");
            self.uncommitted_size -= batch.size;
            self.committed += 1;
        }
        while let Some(waiting) = self.waiting.pop_front_if(|next| next.batch <= number) {
            self.ready.push_back((waiting.token, waiting.outcome));
        }
    }

    /// Returns a response that may be sent.
    pub fn next_response(&mut self) -> Option<(Token, Outcome<M>)> {
        self.ready.pop_front()
    }

    pub fn has_effect(&self) -> bool {
        let next = self.effects.front();
        next.is_some_and(|(batch, _)| *batch <= self.committed)
    }

    /// Returns an effect whose records are committed.
    pub fn next_effect(&mut self) -> Option<M::Response> {
        let committed = self.committed;
        let next = self.effects.pop_front_if(|(batch, _)| *batch <= committed);
        next.map(|(_, effect)| effect)
    }

    /// Whether a batch has waited for its commit longer than the timeout.
    fn is_stalled(&self, now: Now) -> bool {
        let oldest = self.uncommitted.front();
        oldest.is_some_and(|batch| batch.deadline <= now.monotonic)
    }

    fn take_output(&mut self, now: Now) {
        let records = std::mem::take(&mut self.output.records);
        self.work += std::mem::take(&mut self.output.work);
        let mut split_points = std::mem::take(&mut self.output.split_points);
        match self.output.transaction.take() {
            Some(producer) => {
                let (plain, transactional) = records.split_at(self.output.transaction_start);
                split_points.retain(|&point| point <= plain.len());
                self.write_split(now, plain, split_points);
                self.write_in_transaction(now, producer, transactional);
            }
            None => self.write_split(now, &records, split_points),
        }
        if let Some(marker) = self.output.marker.take() {
            self.write_marker(now, marker);
        }
        let batch = self.committed + self.uncommitted.len();
        let effects = self.output.effects.drain(..);
        self.effects.extend(effects.map(|effect| (batch, effect)));
        for (token, outcome) in self.output.responses.drain(..) {
            if self.uncommitted.is_empty() {
                self.ready.push_back((token, outcome))
            } else {
                self.waiting.push_back(Waiting {
                    batch,
                    token,
                    outcome,
                })
            }
        }
    }

    fn write_split(&mut self, now: Now, records: &[Record], split_points: Vec<usize>) {
        let (mut start, mut end, mut size) = (0, 0, 0);
        for point in split_points {
            size += records[end..point].iter().map(Record::size).sum::<usize>();
            end = point;
            if size >= BATCH_SIZE_MAX {
                self.write_atomically(now, &records[start..end]);
                (start, size) = (end, 0);
            }
        }
        self.write_atomically(now, &records[start..]);
    }

    fn write_in_transaction(
        &mut self,
        now: Now,
        (id, epoch): (ProducerId, ProducerEpoch),
        records: &[Record],
    ) {
        if records.is_empty() {
            return;
        }
        let mut builder = BatchBuilder::new(BatchOptions::default(), 0);
        // As in Kafka. Nothing checks the sequence of a coordinator's batches.
        let producer = Producer {
            id,
            epoch,
            base_sequence: 0,
        };
        builder.set_producer(producer, true);
        for record in records {
            let value = record.value.as_deref();
            builder.append(now.wall.max(0), Some(&record.key), value, &[]);
        }
        let status = TransactionStatus {
            producer_epoch: epoch,
            is_open: true,
            ..TransactionStatus::UNKNOWN
        };
        self.write_of_producer(now, builder.close_validated(), status);
    }

    fn write_marker(&mut self, now: Now, marker: TransactionMarker) {
        let status = TransactionStatus {
            producer_epoch: marker.producer_epoch,
            coordinator_epoch: marker.coordinator_epoch,
            is_open: false,
        };
        self.write_of_producer(now, marker.batch(now.wall), status);
    }

    /// Queues a producer's batch after all earlier records. `status` is the producer's resulting
    /// status.
    fn write_of_producer(
        &mut self,
        now: Now,
        mut batch: ValidatedBatch,
        status: TransactionStatus,
    ) {
        self.close_batch();
        batch.detach();
        let (id, size) = (batch.header().producer_id, batch.size_in_bytes());
        let deadline = now.monotonic + self.commit_timeout;
        self.uncommitted
            .push_back(UncommittedBatch { size, deadline });
        self.uncommitted_size += size;
        self.closed.push_back(batch);
        let before = self.unappended_status(id);
        let status = before.map_or(status, |before| before.followed_by(status));
        self.unappended
            .insert(id, (self.appended + self.closed.len(), status));
    }

    fn write_atomically(&mut self, now: Now, records: &[Record]) {
        if records.is_empty() {
            return;
        }
        let size: usize = records.iter().map(Record::size).sum();
        let open_size = self
            .open
            .as_ref()
            .map_or(0, |(open, _)| open.size_in_bytes());
        if open_size + size > BATCH_SIZE_MAX {
            self.close_batch();
        }
        let (builder, timestamp) = self.open.get_or_insert_with(|| {
            let deadline = now.monotonic + self.commit_timeout;
            self.uncommitted
                .push_back(UncommittedBatch { size: 0, deadline });
            (
                BatchBuilder::new(BatchOptions::default(), 0),
                now.wall.max(0),
            )
        });
        for record in records {
            builder.append(*timestamp, Some(&record.key), record.value.as_deref(), &[]);
        }
        self.uncommitted.back_mut().expect("a batch is open").size += size;
        self.uncommitted_size += size;
    }

    fn close_batch(&mut self) {
        if let Some((builder, _)) = self.open.take() {
            let mut batch = builder.close_validated();
            // The tail cache counts a batch's size, not the spare capacity of its buffer.
            batch.detach();
            self.closed.push_back(batch);
        }
    }
}

fn unavailable() -> Failure {
    Failure::new(
        KafkaErrorCode::COORDINATOR_NOT_AVAILABLE,
        "The coordinator cannot commit its records because its disk is full or slow; retry later.",
    )
}

#[cfg(test)]
mod tests;

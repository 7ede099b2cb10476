//! Applies requests and timeouts to the transactional IDs of one partition.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use ringlog_config::TransactionSettings;
use ringlog_protocol::StrBytes;
use ringlog_protocol::messages::describe_transactions_response::{TopicData, TransactionState};
use ringlog_protocol::types::{KafkaErrorCode, Monotonic, PartitionIndex, ProducerId};

use super::record::record;
use super::request::{
    Decision, Partitions, Producer, Summary, TransactionCall, TransactionRequest,
    TransactionResponse,
};
use super::transaction::{EPOCH_MAX, Rejection, State, Transaction};
use crate::coordinator::machine::{Now, Output, StateMachine, Token};
use crate::coordinator::memory::MemoryShare;
use crate::coordinator::wire::own;
use crate::metadata::{MetadataDelta, MetadataImage};

/// For this long after a decision, requests wait for its markers instead of being rejected.
pub(super) const HOLD_TIME: Duration = Duration::from_secs(1);

/// The estimated memory of a transactional ID, a topic and a partition, without the names.
const ID_SIZE: usize = 384;
const TOPIC_SIZE: usize = 128;
const PARTITION_SIZE: usize = 8;

/// The estimated memory of one transaction. Its record is at most as large, so followers and
/// loaders can read it as one batch.
pub(super) const TRANSACTION_SIZE_MAX: usize = 1_000_000;

/// The work of logging an abort and starting its markers.
const ABORT_WORK: usize = 64;

/// The longest time from a load to its first pass.
const FIRST_EXPIRY_MAX: Duration = Duration::from_secs(60);

const WARNING_INTERVAL: Duration = Duration::from_secs(60);

type Out = Output<TransactionResponse>;

pub(super) struct Entry {
    transaction: Transaction,
    /// While Ongoing, when it times out. In a Prepare state, until when requests are held.
    deadline: Monotonic,
    /// The bytes that its partitions have taken from the memory budget.
    partitions_size: usize,
}

impl Entry {
    pub(super) fn new(transaction: Transaction) -> Entry {
        Entry {
            transaction,
            deadline: Monotonic::MAX,
            partitions_size: 0,
        }
    }

    fn has_timed_out(&self, now: Now) -> bool {
        self.transaction.state == State::Ongoing && self.deadline <= now.monotonic
    }
}

/// The transactional IDs that a loader has read.
#[derive(Default)]
pub(super) struct Loaded {
    pub(super) entries: BTreeMap<StrBytes, Entry>,
    pub(super) unfinished: BTreeSet<StrBytes>,
    /// The sum of [`id_size`] over `entries`.
    pub(super) size: usize,
}

pub struct TransactionCoordinator {
    settings: Arc<TransactionSettings>,
    memory: MemoryShare,
    entries: BTreeMap<StrBytes, Entry>,
    /// The IDs in the Ongoing and Prepare states, so that timeouts need no scan of idle IDs.
    unfinished: BTreeSet<StrBytes>,
    /// The IDs that the last abort check found, and that the backlog has yet to abort.
    timed_out: BTreeSet<StrBytes>,
    /// The ID at which the current expiry pass continues.
    expiry_cursor: Option<StrBytes>,
    /// The requests that wait for markers, in order, by their entry's deadline and ID. Bounded by
    /// the requests that connections have admitted.
    held: BTreeMap<(Monotonic, StrBytes), Vec<(Token, TransactionRequest)>>,
    abort_check_at: Monotonic,
    /// When the last expiry pass began, or the coordinator was loaded.
    expiry_checked_at: Monotonic,
    is_first_expiry: bool,
    next_warning_at: Monotonic,
}

pub(super) fn id_size(id: &str) -> usize {
    ID_SIZE + id.len()
}

fn size_of_partitions(partitions: &Partitions) -> usize {
    let topics = partitions.iter();
    let sizes = topics.map(|(name, it)| TOPIC_SIZE + name.len() + it.len() * PARTITION_SIZE);
    sizes.sum()
}

fn millis(ms: i64) -> Duration {
    Duration::from_millis(ms.max(0).unsigned_abs())
}

impl TransactionCoordinator {
    pub(super) fn new(
        now: Now,
        settings: Arc<TransactionSettings>,
        mut memory: MemoryShare,
        loaded: Loaded,
        output: &mut Out,
    ) -> Self {
        memory.resize(0, loaded.size);
        let mut coordinator = TransactionCoordinator {
            memory,
            entries: loaded.entries,
            unfinished: BTreeSet::new(),
            timed_out: BTreeSet::new(),
            expiry_cursor: None,
            held: BTreeMap::new(),
            // Leadership may move more often than the intervals pass.
            abort_check_at: now.monotonic,
            expiry_checked_at: now.monotonic,
            is_first_expiry: true,
            next_warning_at: now.monotonic,
            settings,
        };
        for id in &loaded.unfinished {
            coordinator.resume(now, id, output);
        }
        coordinator
    }

    /// Continues a loaded transaction.
    fn resume(&mut self, now: Now, id: &StrBytes, output: &mut Out) {
        let entry = self.entry(id).expect("the ID was loaded");
        let timeout_ms = i64::from(entry.transaction.timeout_ms);
        let elapsed_ms = now.wall.saturating_sub(entry.transaction.started_at).max(0);
        entry.deadline = now.monotonic + millis(timeout_ms.saturating_sub(elapsed_ms));
        self.settle(now, id, output);
    }

    pub fn configure(&mut self, settings: Arc<TransactionSettings>) {
        self.settings = settings;
    }

    pub fn id_count(&self) -> usize {
        self.entries.len()
    }

    /// The shard has written the markers of a [`Decision`].
    pub fn markers_written(&mut self, now: Now, id: &StrBytes, output: &mut Out) {
        let entry = self.entry(id).expect("a prepared ID does not expire");
        entry.transaction.complete(now.wall);
        let key = (entry.deadline, id.clone());
        self.store(now, id, output);
        for (token, request) in self.held.remove(&key).unwrap_or_default() {
            self.handle(now, token, request, output);
        }
    }

    fn entry(&mut self, id: &StrBytes) -> Result<&mut Entry, KafkaErrorCode> {
        self.entries
            .get_mut(id)
            .ok_or(KafkaErrorCode::INVALID_PRODUCER_ID_MAPPING)
    }

    /// Writes the record of an ID whose state has changed.
    fn store(&mut self, now: Now, id: &StrBytes, output: &mut Out) {
        output.write(record(id, Some(&self.entries[id].transaction)));
        output.allow_split();
        self.settle(now, id, output);
    }

    /// Accounts for an ID's memory, and starts its markers if it is in a Prepare state.
    fn settle(&mut self, now: Now, id: &StrBytes, output: &mut Out) {
        let entry = self.entries.get_mut(id).expect("the ID exists");
        let transaction = &entry.transaction;
        let size = size_of_partitions(&transaction.partitions);
        self.memory.resize_activity(entry.partitions_size, size);
        entry.partitions_size = size;
        if transaction.is_idle() {
            self.unfinished.remove(id);
        } else if !self.unfinished.contains(id) {
            self.unfinished.insert(own(id));
        }
        if let State::Prepare { is_commit } = transaction.state {
            entry.deadline = now.monotonic + HOLD_TIME;
            output.after_commit(TransactionResponse::WriteMarkers(Decision {
                transactional_id: own(id),
                producer: transaction.producer,
                is_commit,
                is_epoch_bumped: transaction.is_version_2,
                partitions: transaction.partitions.clone(),
            }));
        }
    }

    fn warn(&mut self, now: Now, id: &str, reason: &str) {
        if now.monotonic >= self.next_warning_at {
            self.next_warning_at = now.monotonic + WARNING_INTERVAL;
            logging::warn!(transactional_id = ?id, "rejected a request: {reason}");
        }
    }

    fn out_of_memory(&mut self, now: Now, id: &str) -> KafkaErrorCode {
        let reason = "the transaction coordinators are out of memory; raise \
            transaction.coordinator.memory.bytes or lower transactional.id.expiration.ms";
        self.warn(now, id, reason);
        KafkaErrorCode::COORDINATOR_NOT_AVAILABLE
    }

    /// Returns the key under which a request waits for markers, if it should.
    fn hold_key(&self, now: Now, request: &TransactionRequest) -> Option<(Monotonic, StrBytes)> {
        use TransactionCall::{Add, End, Init};
        let (id, entry) = self.entries.get_key_value(&request.transactional_id)?;
        let waits = matches!(request.call, Init { .. } | Add { .. } | End { .. })
            && matches!(entry.transaction.state, State::Prepare { .. })
            && now.monotonic < entry.deadline;
        waits.then(|| (entry.deadline, id.clone()))
    }

    fn init(
        &mut self,
        now: Now,
        (id, spare_id): (&StrBytes, Option<ProducerId>),
        timeout_ms: i32,
        current: Option<Producer>,
        output: &mut Out,
    ) -> Result<Producer, Rejection> {
        if timeout_ms <= 0 || millis(timeout_ms.into()) > self.settings.timeout_max {
            return Err(KafkaErrorCode::INVALID_TRANSACTION_TIMEOUT.into());
        }
        if let Ok(Entry { transaction, .. }) = self.entry(id) {
            transaction.init(now.wall, timeout_ms, current, spare_id)?;
        } else {
            if !self.memory.admits_entry(id_size(id)) {
                return Err(self.out_of_memory(now, id).into());
            }
            let producer_id = spare_id.ok_or(Rejection::NeedsProducerId)?;
            let entry = Entry::new(Transaction::new(producer_id, timeout_ms, now.wall));
            self.memory.resize(0, id_size(id));
            self.entries.insert(own(id), entry);
        }
        self.store(now, id, output);
        let transaction = &self.entries[id].transaction;
        match transaction.state {
            State::Empty => Ok(transaction.producer),
            _ => Err(KafkaErrorCode::CONCURRENT_TRANSACTIONS.into()),
        }
    }

    fn add(
        &mut self,
        now: Now,
        (id, producer): (&StrBytes, Producer),
        partitions: Partitions,
        is_implicit: bool,
        output: &mut Out,
    ) -> Result<(), KafkaErrorCode> {
        let entry = self.entry(id)?;
        entry.transaction.check(producer)?;
        if producer.epoch > EPOCH_MAX {
            return Err(KafkaErrorCode::PRODUCER_FENCED);
        }
        let is_open = entry.transaction.state == State::Ongoing;
        let missing = entry.transaction.missing(partitions);
        if is_open && missing.is_empty() {
            return Ok(());
        }
        let size = size_of_partitions(&missing);
        if id_size(id) + entry.partitions_size + size > TRANSACTION_SIZE_MAX {
            self.warn(now, id, "the transaction has too many partitions");
            return Err(KafkaErrorCode::UNKNOWN_SERVER_ERROR);
        }
        if !self.memory.admits_activity(size) {
            return Err(self.out_of_memory(now, id));
        }
        let entry = self.entry(id)?;
        if !is_open {
            entry.deadline = now.monotonic + millis(entry.transaction.timeout_ms.into());
        }
        entry.transaction.add(now.wall, missing, is_implicit);
        self.store(now, id, output);
        Ok(())
    }

    fn apply(
        &mut self,
        now: Now,
        request: &mut TransactionRequest,
        output: &mut Out,
    ) -> Result<TransactionResponse, Rejection> {
        let (id, spare_id) = (&request.transactional_id, request.spare_producer_id);
        Ok(match request.call {
            TransactionCall::Init {
                timeout_ms,
                current,
            } => {
                let producer = self.init(now, (id, spare_id), timeout_ms, current, output)?;
                TransactionResponse::Producer(producer)
            }
            TransactionCall::Add {
                producer,
                ref mut partitions,
                is_implicit,
            } => {
                let partitions = std::mem::take(partitions);
                self.add(now, (id, producer), partitions, is_implicit, output)?;
                TransactionResponse::Producer(producer)
            }
            TransactionCall::Verify {
                producer,
                ref mut partitions,
            } => {
                let transaction = &self.entry(id)?.transaction;
                transaction.check(producer)?;
                TransactionResponse::Missing(transaction.missing(std::mem::take(partitions)))
            }
            TransactionCall::End {
                producer,
                is_commit,
                bumps_epoch,
            } => {
                let transaction = &mut self.entry(id)?.transaction;
                let has_changed = if bumps_epoch {
                    transaction.end_with_bump(now.wall, producer, is_commit, spare_id)?
                } else {
                    transaction.end_in_epoch(now.wall, producer, is_commit)?
                };
                let successor = transaction.successor();
                if has_changed {
                    self.store(now, id, output);
                }
                TransactionResponse::Producer(successor)
            }
            TransactionCall::Describe => {
                let entry = self
                    .entries
                    .get(id)
                    .ok_or(KafkaErrorCode::TRANSACTIONAL_ID_NOT_FOUND)?;
                TransactionResponse::Described(Box::new(describe(&entry.transaction)))
            }
            TransactionCall::AbortWriters(ref topic, index) => {
                TransactionResponse::Listed(self.abort_writers(now, topic, index, output))
            }
            TransactionCall::List => {
                output.add_work(self.entries.len());
                TransactionResponse::Listed(self.entries.iter().map(summarize).collect())
            }
        })
    }

    fn unfinished_where(&self, is_wanted: impl Fn(&Entry) -> bool) -> BTreeSet<StrBytes> {
        let ids = self.unfinished.iter();
        ids.filter(|id| is_wanted(&self.entries[*id]))
            .cloned()
            .collect()
    }

    fn abort_writers(
        &mut self,
        now: Now,
        topic: &StrBytes,
        index: PartitionIndex,
        output: &mut Out,
    ) -> Vec<Summary> {
        let is_writer = |Entry { transaction, .. }: &Entry, state| {
            let indexes = transaction.partitions.get(topic);
            transaction.state == state && indexes.is_some_and(|it| it.contains(&index))
        };
        for id in self.unfinished_where(|it| is_writer(it, State::Ongoing)) {
            logging::info!(transactional_id = ?&*id, "aborting a transaction for a promotion");
            let entry = self.entry(&id).expect("the ID exists");
            entry.transaction.fence(now.wall);
            self.store(now, &id, output);
        }
        let committing = State::Prepare { is_commit: true };
        let ids = self.unfinished_where(|it| is_writer(it, committing));
        ids.iter()
            .map(|id| summarize((id, &self.entries[id])))
            .collect()
    }

    fn abort_timed_out(&mut self, now: Now, output: &mut Out) {
        while !output.is_slice_full()
            && let Some(id) = self.timed_out.pop_first()
        {
            // The transaction may have ended since the check.
            let Some(entry) = self.entries.get_mut(&id).filter(|it| it.has_timed_out(now)) else {
                continue;
            };
            let timeout_ms = entry.transaction.timeout_ms;
            logging::info!(transactional_id = ?&*id, timeout_ms,
                "aborting a timed-out transaction");
            entry.transaction.fence(now.wall);
            output.add_work(ABORT_WORK);
            self.store(now, &id, output);
        }
    }

    fn expiry_check_at(&self) -> Monotonic {
        let interval = self.settings.expiry_check_interval;
        if self.is_first_expiry {
            return self.expiry_checked_at + interval.min(FIRST_EXPIRY_MAX);
        }
        self.expiry_checked_at + interval
    }

    fn expire_ids(&mut self, now: Now, output: &mut Out) {
        let Some(cursor) = self.expiry_cursor.take().filter(|_| now.may_expire) else {
            return;
        };
        let mut expired = Vec::new();
        for (id, Entry { transaction, .. }) in self.entries.range(cursor..) {
            if output.is_slice_full() {
                self.expiry_cursor = Some(id.clone());
                break;
            }
            output.add_work(1);
            let idle_time = millis(now.wall.saturating_sub(transaction.updated_at));
            if transaction.is_idle() && idle_time >= self.settings.id_expiration {
                output.write(record(id, None));
                output.allow_split();
                expired.push(id.clone());
            }
        }
        for id in expired {
            self.entries.remove(&id);
            self.memory.resize(id_size(&id), 0);
        }
    }
}

fn describe(transaction: &Transaction) -> TransactionState {
    let topics = transaction.partitions.iter().map(|(topic, indexes)| {
        TopicData::default()
            .with_topic(topic.clone().into())
            .with_partitions(indexes.iter().copied().collect())
    });
    TransactionState::default()
        .with_transaction_state(StrBytes::from_static_str(transaction.state.name()))
        .with_transaction_timeout_ms(transaction.timeout_ms)
        .with_transaction_start_time_ms(transaction.started_at)
        .with_producer_id(transaction.producer.id.into())
        .with_producer_epoch(transaction.producer.epoch)
        .with_topics(topics.collect())
}

fn summarize((id, entry): (&StrBytes, &Entry)) -> Summary {
    Summary {
        transactional_id: id.clone(),
        producer_id: entry.transaction.producer.id,
        state: entry.transaction.state.name(),
        started_at: entry.transaction.started_at,
    }
}

impl StateMachine for TransactionCoordinator {
    type Request = TransactionRequest;
    type Response = TransactionResponse;

    fn handle(&mut self, now: Now, token: Token, mut request: Self::Request, output: &mut Out) {
        if let Some(key) = self.hold_key(now, &request) {
            return self.held.entry(key).or_default().push((token, request));
        }
        let response = match self.apply(now, &mut request, output) {
            Ok(response) => Ok(response),
            Err(Rejection::Error(error)) => Err(error.into()),
            Err(Rejection::NeedsProducerId) => {
                Ok(TransactionResponse::NeedsProducerId(Box::new(request)))
            }
        };
        output.respond(token, response);
    }

    /// The shard skips the markers of deleted topics, so the state needs no metadata.
    fn on_metadata(&mut self, _: Now, _: Arc<MetadataImage>, _: &MetadataDelta, _: &mut Out) {}

    fn on_timer(&mut self, now: Now, output: &mut Out) {
        while let Some(held) = self.held.first_entry()
            && held.key().0 <= now.monotonic
        {
            for (token, request) in held.remove() {
                self.handle(now, token, request, output);
            }
        }
        if self.abort_check_at <= now.monotonic {
            self.abort_check_at = now.monotonic + self.settings.abort_check_interval;
            self.timed_out = self.unfinished_where(|it| it.has_timed_out(now));
            output.add_work(self.unfinished.len());
        }
        if self.expiry_check_at() <= now.monotonic {
            (self.expiry_checked_at, self.is_first_expiry) = (now.monotonic, false);
            self.expiry_cursor.get_or_insert_default();
        }
    }

    fn has_backlog(&self) -> bool {
        !self.timed_out.is_empty() || self.expiry_cursor.is_some()
    }

    fn run_backlog(&mut self, now: Now, output: &mut Out) {
        self.abort_timed_out(now, output);
        self.expire_ids(now, output);
    }

    fn memory_size(&self) -> usize {
        self.memory.size()
    }

    fn check_invariants(&self) {
        let mut total = 0;
        for (id, entry) in &self.entries {
            let transaction = &entry.transaction;
            assert_ne!(transaction.is_idle(), self.unfinished.contains(id));
            let is_prepared = matches!(transaction.state, State::Prepare { .. });
            let is_open = transaction.state == State::Ongoing;
            assert!(
                is_open || is_prepared || transaction.partitions.is_empty(),
                "{transaction:?}"
            );
            assert!(
                is_prepared || transaction.next_producer_id.is_none(),
                "{transaction:?}"
            );
            assert!(
                !is_open || transaction.producer.epoch <= EPOCH_MAX,
                "{transaction:?}"
            );
            total += id_size(id) + entry.partitions_size;
        }
        assert_eq!(total, self.memory.size());
        for (deadline, id) in self.held.keys() {
            let entry = &self.entries[id];
            let is_prepared = matches!(entry.transaction.state, State::Prepare { .. });
            assert!(
                is_prepared && entry.deadline == *deadline,
                "{id:?} holds requests in vain"
            );
        }
    }

    fn next_deadline(&self) -> Monotonic {
        let held = self.held.keys().next().map_or(Monotonic::MAX, |key| key.0);
        held.min(self.abort_check_at).min(self.expiry_check_at())
    }
}

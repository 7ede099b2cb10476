//! The traits of a coordinator's state machine and its loader.

use std::sync::Arc;

use ringlog_protocol::batch::TransactionMarker;
use ringlog_protocol::types::{
    KafkaErrorCode, Monotonic, Offset, ProducerEpoch, ProducerId, Timestamp,
};

use crate::metadata::{MetadataDelta, MetadataImage};

/// The work after which a coordinator lets other tasks run. One unit of work is about one lookup
/// in a map, or one allocation.
pub const WORK_PER_SLICE: usize = 4096;

/// The work of writing a record, and the bytes that add one unit to it.
const RECORD_WORK: usize = 4;
const BYTES_PER_WORK: usize = 32;

/// Identifies a request until its response. Each token gets exactly one response.
pub type Token = u64;

/// Both clocks, read by the driver.
#[derive(Clone, Copy, Debug)]
pub struct Now {
    pub monotonic: Monotonic,
    pub wall: Timestamp,
    /// Whether state may be deleted for its age by `wall`. Only timer steps allow that, and only
    /// while the driver trusts the clock.
    pub may_expire: bool,
}

/// Why a whole request failed.
#[derive(Clone, PartialEq, Eq)]
pub struct Failure {
    pub error: KafkaErrorCode,
    /// For the APIs whose responses carry a message.
    pub message: Option<String>,
}

impl Failure {
    pub fn new(error: KafkaErrorCode, message: impl Into<String>) -> Failure {
        Failure {
            error,
            message: Some(message.into()),
        }
    }
}

impl std::fmt::Debug for Failure {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Failure")
            .field("error", &self.error.camel_case_name())
            .field("message", &self.message)
            .finish()
    }
}

impl From<KafkaErrorCode> for Failure {
    fn from(error: KafkaErrorCode) -> Failure {
        Failure {
            error,
            message: None,
        }
    }
}

/// A record of a coordinator's log. Without a value it is a tombstone.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Record {
    pub key: Vec<u8>,
    pub value: Option<Vec<u8>>,
}

impl Record {
    pub fn size(&self) -> usize {
        self.key.len() + self.value.as_ref().map_or(0, Vec::len)
    }
}

/// The result of one step of a state machine.
#[derive(Debug)]
pub struct Output<R> {
    /// Appended atomically, in one batch, unless they are large and `split_points` divides them.
    pub(super) records: Vec<Record>,
    /// Ascending indexes into `records` at which a new batch may begin.
    pub(super) split_points: Vec<usize>,
    pub(super) responses: Vec<(Token, Result<R, Failure>)>,
    pub(super) effects: Vec<R>,
    /// The producer whose transaction the records from `transaction_start` on belong to. They are
    /// never split.
    pub(super) transaction: Option<(ProducerId, ProducerEpoch)>,
    pub(super) transaction_start: usize,
    /// Appended after `records`.
    pub(super) marker: Option<TransactionMarker>,
    /// In the units of [`WORK_PER_SLICE`].
    pub(super) work: usize,
}

impl<R> Default for Output<R> {
    fn default() -> Self {
        Output {
            records: Vec::new(),
            split_points: Vec::new(),
            responses: Vec::new(),
            effects: Vec::new(),
            transaction: None,
            transaction_start: 0,
            marker: None,
            work: 0,
        }
    }
}

impl<R> Output<R> {
    pub fn write(&mut self, record: Record) {
        self.add_work(RECORD_WORK + record.size() / BYTES_PER_WORK);
        self.records.push(record);
    }

    pub fn has_records(&self) -> bool {
        !self.records.is_empty()
    }

    /// Makes the remaining records of this step part of a producer's transaction.
    pub fn write_in_transaction(&mut self, id: ProducerId, epoch: ProducerEpoch) {
        assert!(self.transaction.is_none(), "a step has one transaction");
        self.transaction = Some((id, epoch));
        self.transaction_start = self.records.len();
    }

    pub(super) fn has_transactional_records(&self) -> bool {
        self.transaction.is_some() && self.records.len() > self.transaction_start
    }

    /// Counts work other than writing records.
    pub(super) fn add_work(&mut self, work: usize) {
        self.work += work;
    }

    /// Returns whether this step should leave further work to a later one.
    pub(super) fn is_slice_full(&self) -> bool {
        self.work >= WORK_PER_SLICE
    }

    pub fn write_marker(&mut self, marker: TransactionMarker) {
        assert!(self.marker.is_none(), "a step writes at most one marker");
        self.marker = Some(marker);
    }

    /// States that the records written so far leave a consistent state without the later ones.
    pub(crate) fn allow_split(&mut self) {
        self.split_points.push(self.records.len());
    }

    pub fn respond(&mut self, token: Token, response: Result<R, Failure>) {
        self.responses.push((token, response));
    }

    /// Gives the driver work to do after the records of this step are committed. Unlike a
    /// response, an effect never times out.
    pub(crate) fn after_commit(&mut self, effect: R) {
        self.effects.push(effect);
    }
}

/// The state of one partition of an internal topic.
pub trait StateMachine: Send + 'static {
    type Request: Send;
    type Response: Send;

    /// Handles a request. The response may come from a later step.
    fn handle(
        &mut self,
        now: Now,
        token: Token,
        request: Self::Request,
        output: &mut Output<Self::Response>,
    );

    fn on_metadata(
        &mut self,
        now: Now,
        image: Arc<MetadataImage>,
        delta: &MetadataDelta,
        output: &mut Output<Self::Response>,
    );

    /// Runs the timers that are due. Early calls do nothing.
    fn on_timer(&mut self, now: Now, output: &mut Output<Self::Response>);

    fn next_deadline(&self) -> Monotonic;

    /// Returns whether [`StateMachine::run_backlog`] has work to do.
    fn has_backlog(&self) -> bool {
        false
    }

    /// Continues deferred work until the slice is full.
    fn run_backlog(&mut self, _now: Now, _output: &mut Output<Self::Response>) {}

    /// Returns the estimated memory of the state in bytes.
    fn memory_size(&self) -> usize;

    /// Asserts the invariants that hold between any two steps. Only simulations call it.
    fn check_invariants(&self);
}

/// A record that a loader cannot parse.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{0}")]
pub struct Unreadable(pub &'static str);

/// A record read from a coordinator's log.
#[derive(Clone, Copy, Debug)]
pub struct StoredRecord<'a> {
    pub offset: Offset,
    /// The producer, if the record belongs to a transaction.
    pub transaction: Option<ProducerId>,
    pub key: &'a [u8],
    pub value: Option<&'a [u8]>,
}

/// Rebuilds a state machine from its log. Compaction may have removed any superseded record, so the
/// loader of a compacted topic must not depend on the order of records with different keys.
pub trait Loader {
    type Machine: StateMachine;

    fn replay(&mut self, record: StoredRecord<'_>) -> Result<(), Unreadable>;

    fn end_transaction(&mut self, producer_id: ProducerId, is_commit: bool);

    /// Does one slice of the work of [`Loader::finish`] in advance, after the last record. Returns
    /// whether more is left.
    fn prepare(&mut self) -> bool {
        false
    }

    fn finish(
        self,
        now: Now,
        image: Arc<MetadataImage>,
        output: &mut Output<<Self::Machine as StateMachine>::Response>,
    ) -> Self::Machine;
}

//! The object store that all nodes of a seed share. It survives their kills and power losses.
//!
//! # Non-obvious
//! - A write whose request failed, or whose process ended, may be held back. It then takes effect
//!   between two later requests for its partition, preferably those of another process, because
//!   that is where it can do harm. No write is held back beyond [`Store::heal`].

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use ringlog_io::Reactor;
use ringlog_io::sim::{MachineId, Random, Simulation};
use ringlog_io::store::{
    Lane, ObjectStore, Pending, StoreBackend, StoreError, StoreErrorKind, StoreRequest,
    StoreResponse,
};
use ringlog_protocol::types::{NodeId, Offset, PartitionIndex, TopicId};

use super::bucket::{Bucket, Writer};
use super::event::Event;
use super::faults::{Condition, Effect, Failure, Faults};
use super::layout;
use super::plan::URL;
use crate::{Tally, Violation};

/// Further writes that would be held back never take effect.
const LATE_WRITE_COUNT_MAX: usize = 32;

/// The probabilities that a held write takes effect before a request for its partition, from the
/// same process and from another one.
const OWN_RELEASE_CHANCE: f64 = 0.03;
const OTHER_RELEASE_CHANCE: f64 = 0.15;

/// A request, and what the invariants need to know about its sender.
struct Sent {
    request: StoreRequest,
    writer: Writer,
}

struct State {
    bucket: Bucket,
    faults: Faults,
    random: Random,
    late_writes: Vec<Sent>,
    process_count: u64,
}

/// A handle of the store, for the driver and the clients.
#[derive(Clone)]
pub(crate) struct Store(Arc<Mutex<State>>);

impl Store {
    pub(crate) fn new(mut random: Random) -> Store {
        Store(Arc::new(Mutex::new(State {
            bucket: Bucket::new(&mut random),
            faults: Faults::draw(&mut random),
            random,
            late_writes: Vec::new(),
            process_count: 0,
        })))
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the store as a new process of a node sees it.
    pub(crate) fn connect(&self, node: NodeId) -> ObjectStore {
        let mut state = self.state();
        state.process_count += 1;
        Arc::new(Connection {
            store: self.clone(),
            node,
            process: state.process_count,
        })
    }

    /// Lets outages come and go until the store heals. `machine` must never lose power.
    pub(crate) fn start_outages(&self, sim: &Simulation, machine: MachineId, nodes: &[NodeId]) {
        sim.start(machine, 1, |reactor| {
            let (store, nodes) = (self.clone(), nodes.to_vec());
            async move {
                while let Some(duration) = store.change_outage(&nodes) {
                    reactor.sleep(duration).await;
                }
            }
        });
    }

    fn change_outage(&self, nodes: &[NodeId]) -> Option<std::time::Duration> {
        let state = &mut *self.state();
        if state.faults.is_healed {
            return None;
        }
        let duration = state.faults.change(&mut state.random, nodes);
        logging::debug!("store outage for {duration:?}: {:?}", state.faults.passing);
        Some(duration)
    }

    /// Half of the time, fails all requests until [`Store::end_outage`]. Returns whether it does.
    pub(crate) fn may_begin_outage(&self) -> bool {
        let mut state = self.state();
        let conditions = [Condition::Down, Condition::Hanging, Condition::Rejecting];
        state.faults.lasting = conditions.get(state.random.below(6) as usize).copied();
        logging::debug!("lasting store outage: {:?}", state.faults.lasting);
        state.faults.lasting.is_some()
    }

    pub(crate) fn end_outage(&self) {
        self.state().faults.lasting = None;
    }

    /// Ends all faults, and applies the writes that are held back.
    pub(crate) fn heal(&self) {
        logging::debug!("healing the store");
        let mut state = self.state();
        state.faults.heal();
        for sent in std::mem::take(&mut state.late_writes) {
            state.bucket.write_late(&sent.request, sent.writer);
        }
    }

    /// Call before a client asks for the deletion of a topic.
    pub(crate) fn permit_removal(&self, topic_id: TopicId) {
        self.state().bucket.permit_removal(topic_id);
    }

    /// The first invariant of the store that did not hold.
    pub(crate) fn violation(&self) -> Option<Violation> {
        self.state().bucket.violation.clone()
    }

    /// Whether the store has returned corrupt bytes or denied that an object exists.
    pub(crate) fn has_corrupted_reads(&self) -> bool {
        let counts = &self.state().bucket.counts;
        counts.of(Event::CorruptRead) + counts.of(Event::MissingRead) > 0
    }

    pub(crate) fn count(&self, event: Event) {
        self.state().bucket.counts.add(event);
    }

    /// Counts a client's read at an offset, if a node has had to download a segment that starts
    /// there or later.
    pub(crate) fn count_if_remote(
        &self,
        event: Event,
        partition: (&str, PartitionIndex),
        offset: Offset,
    ) {
        let bucket = &mut self.state().bucket;
        if bucket.was_downloaded(partition, offset) {
            bucket.counts.add(event);
        }
    }

    pub(crate) fn add_to(&self, tally: &mut Tally) {
        self.state().bucket.counts.add_to(tally);
    }

    pub(super) fn with_bucket<T>(&self, inspect: impl FnOnce(&mut Bucket) -> T) -> T {
        inspect(&mut self.state().bucket)
    }
}

impl State {
    fn execute(
        &mut self,
        sent: Sent,
        failure: Option<Failure>,
    ) -> Result<StoreResponse, StoreError> {
        self.release_late_writes(&sent);
        let Some(failure) = failure else {
            let response = self.bucket.execute(&sent.request, sent.writer)?;
            return self.corrupt(response, &sent.request);
        };
        let key = layout::first_key(&sent.request);
        let message = format!("{URL}/{key}: simulated failure ({:?})", failure.kind);
        logging::debug!("{message}: {failure:?}");
        if let Some(event) = failure.event {
            self.bucket.counts.add(event);
        }
        if is_write(&sent.request) {
            self.write_despite_failure(sent, failure.effect);
        }
        Err(StoreError::new(failure.kind, message))
    }

    fn write_despite_failure(&mut self, mut sent: Sent, effect: Effect) {
        let event = match (effect, &mut sent.request) {
            (Effect::None, _) => return,
            (Effect::Late, _) => return self.hold_back(sent),
            (Effect::Partial, StoreRequest::Delete { keys }) => {
                keys.retain(|_| self.random.coin());
                Event::PartialDeletion
            }
            (Effect::Partial | Effect::Immediate, _) => Event::FailedAfterEffect,
        };
        self.bucket.counts.add(event);
        self.bucket.write(&sent.request, sent.writer);
    }

    fn hold_back(&mut self, sent: Sent) {
        if !self.faults.is_healed && self.late_writes.len() < LATE_WRITE_COUNT_MAX {
            self.late_writes.push(sent);
        }
    }

    fn release_late_writes(&mut self, next: &Sent) {
        let directory = layout::directory_of(layout::first_key(&next.request));
        let released = self.late_writes.extract_if(.., |late| {
            let is_own = late.writer.process == next.writer.process;
            let chance = [OTHER_RELEASE_CHANCE, OWN_RELEASE_CHANCE][usize::from(is_own)];
            layout::first_key(&late.request).starts_with(directory) && self.random.chance(chance)
        });
        for late in released {
            self.bucket.write_late(&late.request, late.writer);
        }
    }

    /// Sometimes flips a bit of a download, or claims that its object is missing.
    fn corrupt(
        &mut self,
        response: StoreResponse,
        request: &StoreRequest,
    ) -> Result<StoreResponse, StoreError> {
        let StoreResponse::Bytes(bytes) = &response else {
            return Ok(response);
        };
        let key = layout::first_key(request);
        if self.random.chance(self.faults.missing_chance) {
            logging::debug!("store hides {key}");
            self.bucket.counts.add(Event::MissingRead);
            let message = format!("{URL}/{key}: simulated missing object");
            return Err(StoreError::new(StoreErrorKind::NotFound, message));
        }
        if bytes.is_empty() || !self.random.chance(self.faults.corruption_chance) {
            return Ok(response);
        }
        // A batch's own checksum does not cover its first 21 bytes.
        let size = [bytes.len(), bytes.len().min(21)][self.random.below(2) as usize];
        let (mut bytes, position) = (bytes.to_vec(), self.random.below(size as u64) as usize);
        bytes[position] ^= 1 << self.random.below(8);
        logging::debug!("store corrupts byte {position} of a read of {key}");
        self.bucket.counts.add(Event::CorruptRead);
        Ok(StoreResponse::Bytes(Bytes::from(bytes)))
    }
}

fn is_write(request: &StoreRequest) -> bool {
    matches!(
        request,
        StoreRequest::Put { .. } | StoreRequest::Delete { .. }
    )
}

/// The store as one process sees it.
struct Connection {
    store: Store,
    node: NodeId,
    process: u64,
}

/// A request that has not reached the store yet. If its future is dropped, it may arrive later.
struct InFlight {
    store: Store,
    sent: Option<Sent>,
}

impl Drop for InFlight {
    fn drop(&mut self) {
        if let Some(sent) = self.sent.take().filter(|it| is_write(&it.request)) {
            self.store.state().hold_back(sent);
        }
    }
}

impl StoreBackend for Connection {
    fn url(&self) -> &str {
        URL
    }

    fn call(&self, reactor: &Reactor, _: Lane, request: StoreRequest) -> Pending {
        let state = &mut *self.store.state();
        let fate = state.faults.draw_fate(&mut state.random, self.node);
        let writer = state.bucket.writer_of(self.process, &request);
        let mut in_flight = InFlight {
            store: self.store.clone(),
            sent: Some(Sent { request, writer }),
        };
        let reactor = reactor.clone();
        Box::pin(async move {
            reactor.sleep(fate.delays[0]).await;
            let sent = in_flight.sent.take().expect("a request arrives once");
            let result = in_flight.store.state().execute(sent, fate.failure);
            reactor.sleep(fate.delays[1]).await;
            result
        })
    }
}

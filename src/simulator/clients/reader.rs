//! Reading by assignment with long polls, from the beginning, from the end, from anywhere.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::Duration;

use ringlog_client::client::{
    Client, ClientError, FetchOptions, Fetcher, OffsetReset, StartOffset,
};
use ringlog_protocol::types::{KafkaErrorCode, PartitionIndex, TopicId};

use super::cast::Cast;
use crate::checker::{Invariant, KnownBounds, NameState, Survives};
use crate::tally::State;
use crate::tiering::Store;

/// Longest pause before another assignment, ms.
const PAUSE_MS_MAX: u64 = 10;

/// How long a reader waits before it checks the simulation's state again.
const LOOK_INTERVAL: Duration = Duration::from_millis(100);

/// Longest that a poll at the end of a log waits for records.
const POLL_TIME_MAX: Duration = Duration::from_secs(1);

/// One in this many polls ends an assignment.
const REASSIGN_EVERY: u64 = 25;

pub(super) async fn run(cast: Cast) {
    let client = cast.connect(cast.options(5)).await;
    while !cast.is_over() && !cast.ledger.is_violated() {
        cast.ledger.step();
        Round::begin(&cast, &client).read().await;
        cast.pause(PAUSE_MS_MAX).await;
    }
}

/// One assignment, with the state of its topics when it began.
struct Round<'a> {
    cast: &'a Cast,
    fetcher: Fetcher,
    states: BTreeMap<String, NameState>,
    /// The last known lower bounds of each partition's start and end.
    bounds: RefCell<BTreeMap<(TopicId, PartitionIndex), KnownBounds>>,
    loss_count: u64,
}

impl<'a> Round<'a> {
    fn begin(cast: &'a Cast, client: &Client) -> Round<'a> {
        let ledger = &cast.ledger;
        // Scale the wait with the pace, because a calm incarnation would otherwise consist mostly
        // of polls.
        let max_wait = Duration::from_millis(1 << ledger.below(9)) * ledger.pace.get();
        let max_wait = max_wait.min(POLL_TIME_MAX);
        let mut options = FetchOptions::default();
        options.max_wait = max_wait;
        options.min_bytes = 1 << ledger.below(10);
        options.max_bytes = 256 << ledger.below(10);
        options.partition_max_bytes = 128 << ledger.below(10);
        options.reset = OffsetReset::Error;
        let names = ledger.scenario.names();
        let states = names.into_iter().filter_map(|name| {
            let state = ledger.name_state(name)?;
            Some((name.to_owned(), state))
        });
        let states: BTreeMap<_, _> = states.collect();
        let bounds = states.values().flat_map(|state| {
            let known = (0..).zip(ledger.known_bounds(state.topic_id));
            known.map(|(partition, known)| ((state.topic_id, partition), known))
        });
        Round {
            fetcher: Fetcher::new(client, options),
            bounds: RefCell::new(bounds.collect()),
            states,
            loss_count: ledger.loss_count.get(),
            cast,
        }
    }

    async fn read(&self) {
        if self.assign().await.is_err() {
            return;
        }
        let ledger = &self.cast.ledger;
        while !self.cast.is_over() && !ledger.one_in(REASSIGN_EVERY) {
            let reactor = &self.cast.reactor;
            let next = reactor.timeout(LOOK_INTERVAL, self.fetcher.next()).await;
            if !self.is_current() {
                return;
            }
            match next {
                None => {}
                Some(Ok(fetched)) => {
                    let topic_id = self.states[&*fetched.topic].topic_id;
                    ledger.read(topic_id, &fetched);
                    let mut bounds = self.bounds.borrow_mut();
                    let known = bounds.entry((topic_id, fetched.partition)).or_default();
                    ledger.bounds(topic_id, &fetched, *known);
                    known.start = known.start.max(fetched.log_start_offset);
                    known.end = fetched.end_offset;
                }
                Some(Err(error)) => return self.refused(&error),
            }
        }
    }

    async fn assign(&self) -> Result<(), ClientError> {
        let ledger = &self.cast.ledger;
        for (name, state) in &self.states {
            let ends: Vec<_> = {
                let topics = ledger.topics.borrow();
                let topic = topics.get(state.topic_id).expect("a name's topic is known");
                let known = topic.partitions.iter().take(topic.partition_count);
                known.map(|p| p.end_floor()).collect()
            };
            for (partition, end) in (0..).zip(ends) {
                let start = match ledger.below(4) {
                    0 => StartOffset::Earliest,
                    1 => StartOffset::Latest,
                    _ => StartOffset::Offset(ledger.below(end as u64 + 1) as i64),
                };
                if end > 0 && start == StartOffset::Earliest {
                    ledger.reached(State::ReadAgain);
                }
                self.fetcher.assign(name, partition, start).await?;
            }
        }
        Ok(())
    }

    /// Whether what arrives is about the topics of this round, and from after the last loss.
    fn is_current(&self) -> bool {
        let ledger = &self.cast.ledger;
        let mut states = self.states.iter();
        self.loss_count == ledger.loss_count.get()
            && states.all(|(name, state)| ledger.name_state(name) == Some(*state))
    }

    /// Checks an error that ends the reading of a partition of an existing topic.
    fn refused(&self, error: &ClientError) {
        let ledger = &self.cast.ledger;
        let may_be = match error {
            // Records that were not power-safe may have been lost after the position had passed
            // them.
            _ if error.broker_code() == Some(KafkaErrorCode::OFFSET_OUT_OF_RANGE) => {
                // Records may also have been deleted.
                let topics = ledger.topics.borrow();
                let has_cut = ledger.power_cut_count.get() > 0;
                self.states.values().any(|state| {
                    let seen = crate::checker::Seen::Read;
                    let is_kept = topics.survives(state.topic_id, seen) == Survives::PowerCut;
                    let topic = topics.get(state.topic_id).expect("a name's topic is known");
                    let is_deleted = topic.partitions.iter().any(|p| p.may_be_deleted());
                    let is_corrupt = topic.partitions.iter().any(|p| p.is_corrupt());
                    has_cut && !is_kept || is_deleted || is_corrupt
                })
            }
            ClientError::Corrupt { .. } => return ledger.got_corruption(error),
            _ if error.broker_code() == Some(KafkaErrorCode::CORRUPT_MESSAGE) => {
                let topic_ids = self.states.values().map(|state| state.topic_id);
                ledger.may_be_corrupt(topic_ids)
                    || ledger.is_disk_suspect.get()
                    || (ledger.store.as_ref()).is_some_and(Store::has_corrupted_reads)
            }
            ClientError::Broker { code, .. } => code.is_retriable(),
            _ => true,
        };
        if !may_be {
            ledger.violated(
                Invariant::NotRefused.broken(format!("a consumer received an error: {error}")),
            );
        }
    }
}

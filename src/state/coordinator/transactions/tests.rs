//! Tests of the transaction coordinator. The differential test covers Kafka's error codes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ringlog_config::BrokerConfig;
use ringlog_protocol::StrBytes;
use ringlog_protocol::types::{KafkaErrorCode, Monotonic};

use super::coordinator::HOLD_TIME;
use super::record::{parse_value, record};
use super::transaction::{EPOCH_MAX, State, Transaction};
use super::*;
use crate::coordinator::MemoryBudget;
use crate::coordinator::machine::{Loader, Now, Output, Record, StateMachine, StoredRecord, Token};

type Outcome = Result<Producer, KafkaErrorCode>;

const TIMEOUT: Duration = Duration::from_secs(60);

struct Harness {
    coordinator: TransactionCoordinator,
    options: Vec<String>,
    id: StrBytes,
    log: Vec<Record>,
    responses: BTreeMap<Token, Result<TransactionResponse, KafkaErrorCode>>,
    decisions: Vec<Decision>,
    now: Now,
    next_number: u64,
}

fn loader(options: &[String]) -> TransactionLoader {
    let settings = BrokerConfig::load(None, options).unwrap();
    let settings = settings.transaction_settings();
    let memory = MemoryBudget::new(settings.memory_bytes);
    TransactionLoader::new(Arc::new(settings), memory)
}

fn partitions(indexes: impl IntoIterator<Item = i32>) -> Partitions {
    Partitions::from([("t".into(), indexes.into_iter().collect())])
}

fn add(producer: Producer, indexes: impl IntoIterator<Item = i32>) -> TransactionCall {
    TransactionCall::Add {
        producer,
        partitions: partitions(indexes),
        is_implicit: true,
    }
}

fn end(producer: Producer, is_commit: bool, bumps_epoch: bool) -> TransactionCall {
    TransactionCall::End {
        producer,
        is_commit,
        bumps_epoch,
    }
}

fn init(current: Option<Producer>) -> TransactionCall {
    TransactionCall::Init {
        timeout_ms: TIMEOUT.as_millis() as i32,
        current,
    }
}

fn bumped(producer: Producer) -> Producer {
    let epoch = producer.epoch + 1;
    Producer { epoch, ..producer }
}

impl Harness {
    fn new(options: &[&str]) -> Harness {
        let options: Vec<_> = options.iter().map(|it| (*it).to_owned()).collect();
        let now = Now {
            monotonic: Monotonic(0),
            wall: 1_000_000,
            may_expire: true,
        };
        Harness {
            coordinator: loader(&options).finish(now, Arc::default(), &mut Output::default()),
            options,
            id: "x".into(),
            log: Vec::new(),
            responses: BTreeMap::new(),
            decisions: Vec::new(),
            now,
            next_number: 0,
        }
    }

    /// A coordinator whose ID has no transaction and this epoch.
    fn at_epoch(epoch: i16) -> (Harness, Producer) {
        let mut harness = Harness::new(&[]);
        let mut transaction = Transaction::new(9000, 60_000, harness.now.wall);
        transaction.producer.epoch = epoch;
        harness.log.push(record("x", Some(&transaction)));
        harness.reload();
        (harness, transaction.producer)
    }

    fn take(&mut self, output: Output<TransactionResponse>) {
        self.log.extend(output.records);
        for (token, response) in output.responses {
            let response = response.map_err(|failure| failure.error);
            assert!(self.responses.insert(token, response).is_none());
        }
        for effect in output.effects {
            let TransactionResponse::WriteMarkers(decision) = effect else {
                panic!("{effect:?}");
            };
            self.decisions.push(decision);
        }
    }

    fn send(&mut self, call: TransactionCall) -> Token {
        let mut request = TransactionRequest {
            transactional_id: self.id.clone(),
            call,
            spare_producer_id: None,
        };
        loop {
            self.next_number += 1;
            let (token, length) = (self.next_number, self.log.len());
            let mut output = Output::default();
            self.coordinator
                .handle(self.now, token, request.clone(), &mut output);
            self.take(output);
            let Some(Ok(TransactionResponse::NeedsProducerId(_))) = self.responses.get(&token)
            else {
                return token;
            };
            assert_eq!((self.log.len(), request.spare_producer_id), (length, None));
            request.spare_producer_id = Some(token as i64);
        }
    }

    fn outcome(&self, token: Token) -> Option<Outcome> {
        let response = self.responses.get(&token)?.clone();
        Some(response.map(|response| match response {
            TransactionResponse::Producer(producer) => producer,
            other => panic!("{other:?}"),
        }))
    }

    fn call(&mut self, call: TransactionCall) -> Outcome {
        let token = self.send(call);
        self.outcome(token).expect("the request is not held")
    }

    fn write_markers(&mut self) -> Decision {
        let decision = self.decisions.pop().unwrap();
        let mut output = Output::default();
        self.coordinator
            .markers_written(self.now, &decision.transactional_id, &mut output);
        self.take(output);
        decision
    }

    fn fire_timers_after(&mut self, time: Duration) {
        self.now.monotonic = self.now.monotonic + time;
        self.now.wall += time.as_millis() as i64;
        let mut output = Output::default();
        self.coordinator.on_timer(self.now, &mut output);
        assert!(self.coordinator.next_deadline() > self.now.monotonic);
        self.take(output);
    }

    /// Runs one slice of the backlog, and returns the number of its records.
    fn run_slice(&mut self) -> usize {
        let mut output = Output::default();
        self.coordinator.run_backlog(self.now, &mut output);
        self.coordinator.check_invariants();
        let count = output.records.len();
        self.take(output);
        count
    }

    fn advance(&mut self, time: Duration) {
        self.fire_timers_after(time);
        while self.coordinator.has_backlog() {
            self.run_slice();
        }
    }

    /// Loads `count` idle IDs besides the existing ones. They sort before `x`.
    fn load_idle_ids(&mut self, count: i64) {
        for number in 0..count {
            let transaction = Transaction::new(number, 60_000, self.now.wall);
            self.log
                .push(record(&format!("{number:080}"), Some(&transaction)));
        }
        self.reload();
    }

    fn reload(&mut self) {
        let mut loader = loader(&self.options);
        for record in &self.log {
            let stored = StoredRecord {
                offset: 0,
                transaction: None,
                key: &record.key,
                value: record.value.as_deref(),
            };
            loader.replay(stored).unwrap();
        }
        let mut output = Output::default();
        self.coordinator = loader.finish(self.now, Arc::default(), &mut output);
        self.decisions.clear();
        self.take(output);
    }

    fn describe(&mut self) -> Result<TransactionResponse, KafkaErrorCode> {
        let token = self.send(TransactionCall::Describe);
        self.responses[&token].clone()
    }

    fn stored(&self) -> Transaction {
        parse_value(self.log.last().unwrap().value.as_ref().unwrap()).unwrap()
    }
}

#[test]
fn a_new_coordinator_writes_the_markers_again_and_recognizes_a_retry() {
    let (mut harness, producer) = Harness::at_epoch(3);
    harness.call(add(producer, [0, 2])).unwrap();
    let commit = end(producer, true, true);
    assert_eq!(harness.call(commit.clone()), Ok(bumped(producer)));
    let before = harness.decisions.clone();
    harness.reload();
    assert_eq!(harness.decisions, before);
    let decision = harness.write_markers();
    assert_eq!(decision.partitions, partitions([0, 2]));
    assert_eq!(decision.producer, bumped(producer));
    assert!(decision.is_commit && decision.is_epoch_bumped);
    harness.reload();
    assert_eq!(harness.call(commit), Ok(bumped(producer)));
    assert!(harness.decisions.is_empty());
}

#[test]
fn the_next_transaction_waits_for_the_markers_but_not_for_long() {
    let (mut harness, producer) = Harness::at_epoch(0);
    harness.call(add(producer, [0])).unwrap();
    let producer = harness.call(end(producer, true, true)).unwrap();
    let held = harness.send(add(producer, [1]));
    assert_eq!(harness.outcome(held), None);
    harness.write_markers();
    assert_eq!(harness.outcome(held), Some(Ok(producer)));
    assert_eq!(harness.stored().partitions, partitions([1]));

    let producer = harness.call(end(producer, false, true)).unwrap();
    let held = harness.send(add(producer, [2]));
    harness.advance(HOLD_TIME);
    assert_eq!(
        harness.outcome(held),
        Some(Err(KafkaErrorCode::CONCURRENT_TRANSACTIONS))
    );
    let abort = end(producer, false, true);
    assert_eq!(
        harness.call(abort),
        Err(KafkaErrorCode::CONCURRENT_TRANSACTIONS)
    );
}

#[test]
fn a_timeout_counts_from_the_start_across_coordinators_and_fences_the_producer() {
    let (mut harness, producer) = Harness::at_epoch(0);
    harness.call(add(producer, [0])).unwrap();
    harness.advance(TIMEOUT / 2);
    harness.call(add(producer, [1])).unwrap();
    harness.reload();
    harness.advance(TIMEOUT / 4);
    assert!(harness.decisions.is_empty());
    harness.advance(TIMEOUT / 4);
    assert!(!harness.write_markers().is_commit);
    let commit = end(producer, true, true);
    assert_eq!(
        harness.call(commit),
        Err(KafkaErrorCode::INVALID_PRODUCER_EPOCH)
    );
    assert_eq!(
        harness.call(end(producer, true, false)),
        Err(KafkaErrorCode::PRODUCER_FENCED)
    );
    assert_eq!(harness.call(init(Some(producer))), Ok(bumped(producer)));
}

#[test]
fn a_zombie_cannot_abort_its_successors_transaction() {
    let (mut harness, zombie) = Harness::at_epoch(0);
    let successor = harness.call(init(None)).unwrap();
    harness.call(add(successor, [0])).unwrap();
    assert_eq!(
        harness.call(init(Some(zombie))),
        Err(KafkaErrorCode::PRODUCER_FENCED)
    );
    assert_eq!(harness.stored().state, State::Ongoing);
}

#[test]
fn the_last_epoch_is_followed_by_a_new_producer_id() {
    let (mut harness, last) = Harness::at_epoch(EPOCH_MAX);
    harness.call(add(last, [0])).unwrap();
    let next = harness.call(end(last, true, true)).unwrap();
    assert!(next.id != last.id && next.epoch == 0);
    harness.reload();
    assert_eq!(harness.write_markers().producer, bumped(last));
    harness.reload();
    assert_eq!(harness.call(end(last, true, true)), Ok(next));
    assert_eq!(harness.call(add(next, [0])), Ok(next));

    for recovery in [end(last, false, true), init(Some(last)), init(None)] {
        let (mut harness, _) = Harness::at_epoch(EPOCH_MAX);
        harness.call(add(last, [0])).unwrap();
        harness.advance(TIMEOUT);
        assert_eq!(harness.write_markers().producer, bumped(last));
        assert_eq!(
            harness.call(add(bumped(last), [0])),
            Err(KafkaErrorCode::PRODUCER_FENCED)
        );
        let next = harness.call(recovery).unwrap();
        assert!(next.id != last.id && next.epoch == 0);
        assert_eq!(harness.call(add(next, [0])), Ok(next));
    }
}

#[test]
fn only_idle_ids_expire_and_their_memory_is_reused() {
    let mut harness = Harness::new(&[
        "transactional.id.expiration.ms=1000",
        "transaction.remove.expired.transaction.cleanup.interval.ms=1000",
        "transaction.coordinator.memory.bytes=1048576",
    ]);
    let open = harness.call(init(None)).unwrap();
    let mut init_as = |number: usize| {
        harness.id = StrBytes::from_string(format!("{number:01000}"));
        harness.call(init(None))
    };
    let rejected =
        (0..1000).find(|&it| init_as(it) == Err(KafkaErrorCode::COORDINATOR_NOT_AVAILABLE));
    assert!(rejected.is_some_and(|count| count > 500), "{rejected:?}");
    let rejected_id = std::mem::replace(&mut harness.id, "x".into());
    harness.call(add(open, 0..1000)).unwrap();
    harness.advance(Duration::from_secs(1));
    assert!(harness.describe().is_ok());
    harness.id = rejected_id;
    harness.call(init(None)).unwrap();
    harness.reload();
    let token = harness.send(TransactionCall::List);
    let listed = &harness.responses[&token];
    assert!(matches!(listed, Ok(TransactionResponse::Listed(it)) if it.len() == 2));
}

#[test]
fn an_existing_id_can_transact_while_loaded_ids_exceed_the_limit() {
    let mut harness = Harness::new(&["transaction.coordinator.memory.bytes=1048576"]);
    harness.call(init(None)).unwrap();
    harness.load_idle_ids(3000);
    assert!(harness.coordinator.memory_size() > 1 << 20);
    let producer = harness.call(init(None)).unwrap();
    assert_eq!(harness.call(add(producer, 0..100)), Ok(producer));
    let rejected = Err(KafkaErrorCode::COORDINATOR_NOT_AVAILABLE);
    assert_eq!(
        harness.call(add(producer, 0..20_000)),
        rejected,
        "beyond the reserve"
    );
    harness.id = "new".into();
    assert_eq!(harness.call(init(None)), rejected);
}

#[test]
fn ids_expire_in_slices_and_an_id_that_is_used_meanwhile_stays() {
    let (mut harness, _) = Harness::at_epoch(0);
    harness.load_idle_ids(3000);
    harness.fire_timers_after(Duration::from_secs(7 * 24 * 3600));
    assert!((1..1000).contains(&harness.run_slice()));
    harness.call(init(None)).unwrap();
    harness.advance(Duration::ZERO);
    harness.reload();
    assert_eq!(harness.coordinator.id_count(), 1);
    assert!(harness.describe().is_ok());
}

#[test]
fn a_transaction_that_begins_after_the_abort_check_is_not_aborted() {
    let (mut harness, producer) = Harness::at_epoch(0);
    harness.call(add(producer, [0])).unwrap();
    harness.fire_timers_after(TIMEOUT);
    let producer = harness.call(end(producer, true, true)).unwrap();
    harness.write_markers();
    harness.call(add(producer, [0])).unwrap();
    assert_eq!(harness.run_slice(), 0);
}

#[test]
fn the_default_limit_of_8_gib_admits_a_million_ids() {
    let mut config = BrokerConfig::default();
    ringlog_config::MemoryBudget::apply(&mut config, Some(8 << 30), 2);
    let budget = MemoryBudget::new(config.transaction_settings().memory_bytes);
    let mut harness = Harness::new(&[]);
    harness.load_idle_ids(1);
    assert!(
        budget
            .share()
            .admits_entry(1_000_000 * harness.coordinator.memory_size())
    );
}

#[test]
fn a_transaction_has_a_size_limit() {
    let (mut harness, producer) = Harness::at_epoch(0);
    harness.call(add(producer, 0..100_000)).unwrap();
    let more = add(producer, 100_000..130_000);
    assert_eq!(
        harness.call(more),
        Err(KafkaErrorCode::UNKNOWN_SERVER_ERROR)
    );
    assert!(harness.call(end(producer, true, true)).is_ok());
}

#[test]
fn version_0_values_are_read_and_truncated_values_are_rejected() {
    let value = [
        &[0, 0][..],
        &7_i64.to_be_bytes(),
        &[0, 2, 0, 0, 3, 232, 1],
        &[0, 0, 0, 1, 0, 1, b't', 0, 0, 0, 1, 0, 0, 0, 5],
        &20_i64.to_be_bytes(),
        &10_i64.to_be_bytes(),
    ]
    .concat();
    let mut expected = Transaction::new(7, 1000, 10);
    expected.producer.epoch = 2;
    expected.add(10, partitions([5]), false);
    expected.updated_at = 20;
    assert_eq!(parse_value(&value), Ok(expected.clone()));
    let latest = record("x", Some(&expected)).value.unwrap();
    assert_eq!(parse_value(&latest), Ok(expected));
    for value in [value, latest] {
        assert!((0..value.len()).all(|size| parse_value(&value[..size]).is_err()));
    }
}

/// Random calls of current and old producers, around the last epoch.
#[test]
fn rejected_calls_change_nothing_and_a_reload_restores_the_state() {
    for seed in 0..40 {
        let mut random = fastrand::Rng::with_seed(seed);
        let (mut harness, first) = Harness::at_epoch(EPOCH_MAX - random.i16(0..6));
        let mut producers = vec![first];
        for _ in 0..80 {
            let age = random.usize(..8).saturating_sub(4).min(producers.len() - 1);
            let producer = producers[producers.len() - 1 - age];
            let call = match random.u8(..8) {
                0 => init(random.bool().then_some(producer)),
                1..4 => add(producer, [random.i32(0..4)]),
                _ => end(producer, random.bool(), random.bool()),
            };
            let (before, length) = (harness.describe(), harness.log.len());
            match harness.call(call) {
                Ok(next) => {
                    assert!(next.epoch <= EPOCH_MAX, "seed {seed}");
                    producers.extend((!producers.contains(&next)).then_some(next));
                }
                // An Init that has aborted a transaction.
                Err(KafkaErrorCode::CONCURRENT_TRANSACTIONS) => {
                    assert_eq!(harness.decisions.len(), 1)
                }
                Err(_) => assert_eq!((harness.describe(), harness.log.len()), (before, length)),
            }
            if random.u8(..8) == 0 {
                harness.advance(TIMEOUT);
            }
            if random.u8(..4) == 0 {
                let before = (harness.describe(), harness.decisions.clone());
                harness.reload();
                let after = (harness.describe(), harness.decisions.clone());
                assert_eq!(after, before, "seed {seed}");
            }
            if !harness.decisions.is_empty() {
                harness.write_markers();
            }
        }
    }
}

//! Runs Ringlog's own producer in every configuration.

use std::collections::VecDeque;
use std::time::Duration;

use ringlog_client::client::{Acks, Delivery, Producer, ProducerOptions, ProducerRecord};
use ringlog_protocol::batch::{Codec, Compression};

use super::cast::Cast;
use crate::checker::{Guarantee, NameState, Record, Seen, Survives};
use crate::tally::State;

/// Records sent together at most.
const BURST_COUNT_MAX: u64 = 8;

/// Records whose acknowledgement is waited for before more are sent.
const OUTSTANDING_COUNT_MAX: usize = 40;

/// Longest pause between two bursts, ms.
const PAUSE_MS_MAX: u64 = 5;

/// One in this many bursts is flushed.
const FLUSH_EVERY: u64 = 5;

/// A record on its way, and what was known when it was sent.
struct Outstanding {
    name: String,
    state: Option<NameState>,
    loss_count: u64,
    record: Record,
    delivery: Delivery,
}

struct Sending {
    cast: Cast,
    producer: Producer,
    /// The producer's number in the ledger.
    number: u32,
    acks: Acks,
    names: Vec<String>,
    outstanding: VecDeque<Outstanding>,
}

pub(super) async fn run(cast: Cast) {
    let ledger = &cast.ledger;
    let scenario = &ledger.scenario;
    let is_auto = !scenario.auto_topics.is_empty() && ledger.one_in(3);
    let names: Vec<String> = if is_auto {
        scenario.auto_topics.clone()
    } else {
        scenario.topics.iter().map(|t| t.name.clone()).collect()
    };
    if is_auto {
        let mut topics = ledger.topics.borrow_mut();
        names.iter().for_each(|name| topics.creating(name));
    }
    let mut client_options = cast.options([1, 2, 5, 5][ledger.below(4) as usize]);
    client_options.allow_auto_create_topics = is_auto;
    let client = cast.connect(client_options).await;
    let mut options = draw_options(&cast);
    if let Some(load) = scenario.regular {
        (options.batch_size, options.compression.codec) = (load.batch_size, Codec::None);
    }
    let guarantee = if options.is_idempotent {
        Guarantee::OnceInOrder
    } else {
        Guarantee::Any
    };
    let mut sending = Sending {
        number: ledger.add_producer(guarantee),
        acks: options.acks,
        producer: Producer::new(&client, options).expect("options that go together"),
        names,
        outstanding: VecDeque::new(),
        cast: cast.clone(),
    };
    while !cast.is_over() {
        sending.burst().await;
        cast.pause(PAUSE_MS_MAX).await;
    }
    sending.producer.flush().await;
    sending.collect(0).await;
}

fn draw_options(cast: &Cast) -> ProducerOptions {
    let ledger = &cast.ledger;
    let (acks, is_idempotent) = match ledger.below(8) {
        0..=4 => (Acks::All, true),
        5 => (Acks::All, false),
        6 => (Acks::Leader, false),
        _ => (Acks::None, false),
    };
    let mut options = ProducerOptions::default();
    options.acks = acks;
    options.is_idempotent = is_idempotent;
    options.batch_size = 256 << ledger.below(6);
    options.linger = Duration::from_micros(ledger.below(3) * 700);
    options.compression = Compression {
        codec: [Codec::None, Codec::None, Codec::Lz4][ledger.below(3) as usize],
        level: None,
    };
    options.delivery_timeout = Duration::from_millis(300 << ledger.below(7));
    options
}

impl Sending {
    async fn burst(&mut self) {
        let ledger = &self.cast.ledger;
        let name = self.names[ledger.below(self.names.len() as u64) as usize].clone();
        let Ok(topic) = self.producer.topic(&name).await else {
            return;
        };
        ledger.step();
        for _ in 0..=ledger.below(BURST_COUNT_MAX) {
            let record = ledger.next_record(self.number);
            let partition = ledger.below(topic.partition_count().max(1) as u64) as i32;
            let now = self.cast.reactor.wall_clock();
            let (key, value) = (record.key(), record.value(now));
            let sent = ProducerRecord {
                partition: Some(partition),
                key,
                value: Some(&value),
                headers: record.headers(),
                timestamp: Some(now),
            };
            let (state, loss_count) = (ledger.name_state(&name), ledger.loss_count.get());
            let Ok(delivery) = topic.send(&sent).await else {
                break;
            };
            self.outstanding.push_back(Outstanding {
                name: name.clone(),
                state,
                loss_count,
                record,
                delivery,
            });
        }
        if ledger.one_in(FLUSH_EVERY) {
            self.producer.flush().await;
        }
        self.collect(OUTSTANDING_COUNT_MAX).await;
    }

    /// Records the acknowledgements that have arrived, and waits until at most `count_max` are
    /// outstanding.
    async fn collect(&mut self, count_max: usize) {
        while let Some(oldest) = self.outstanding.front() {
            let is_settled = oldest.delivery.result().is_some();
            if !is_settled && self.outstanding.len() <= count_max {
                return;
            }
            let oldest = self.outstanding.pop_front().expect("there is a front");
            let result = oldest.delivery.wait().await;
            if let Ok(metadata) = result {
                self.acknowledged(&oldest, metadata.partition, metadata.offset);
            }
        }
    }

    fn acknowledged(&self, sent: &Outstanding, partition: i32, offset: i64) {
        let ledger = &self.cast.ledger;
        if self.acks == Acks::None {
            return ledger.reached(State::SentWithoutAcknowledgement);
        }
        let Some(state) = sent
            .state
            .filter(|_| sent.state == ledger.name_state(&sent.name))
        else {
            return;
        };
        let seen = match self.acks {
            Acks::All => Seen::AcknowledgedByAll,
            Acks::Leader | Acks::None => Seen::AcknowledgedByLeader,
        };
        let survives = ledger.topics.borrow().survives(state.topic_id, seen);
        // An acknowledgement from before a loss cannot be distinguished from one after it.
        let is_kept = survives == Survives::PowerCut && !ledger.may_be_corrupt([state.topic_id]);
        let is_certain = is_kept || sent.loss_count == ledger.loss_count.get();
        // Offset -1 means that the broker has the record, but no longer remembers its offset.
        if is_certain && offset != -1 {
            ledger.acknowledged(state.topic_id, partition, offset, &[sent.record], seen);
        }
    }
}

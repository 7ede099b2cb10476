//! The client of the compacted topic: Ringlog's own producer and fetcher.

use std::ops::ControlFlow;
use std::time::Duration;

use ringlog_client::client::{
    Acks, Admin, Client, ClientError, FetchOptions, Fetcher, NewTopic, Producer, ProducerOptions,
    ProducerRecord, StartOffset,
};
use ringlog_protocol::batch::{Codec, Decompressor, Header, Record};
use ringlog_protocol::types::{KafkaErrorCode, Offset};

use super::checker::{Checker, Entry};
use super::setup::TOPIC;
use crate::checker::Invariant;
use crate::clients::Cast;
use crate::tally::State;

/// Only keys from the second half get tombstones, so the first half must always have a value.
const KEY_COUNT: u64 = 24;

const BURST_COUNT_MAX: u64 = 8;
const PAUSE_MS_MAX: u64 = 4;

/// One in this many bursts is followed by a complete read.
const READ_EVERY: u64 = 6;

/// A read is abandoned after this long without a response.
const POLL_TIME_MAX: Duration = Duration::from_secs(5);

/// Attempts at the last read. The first may still run into an earlier fault.
const LAST_READ_COUNT_MAX: u32 = 5;

struct Workload {
    cast: Cast,
    client: Client,
    checker: Checker,
    next_id: u64,
}

pub(crate) async fn run_client(cast: Cast) {
    let client = cast.connect(cast.options(5)).await;
    if !create_topic(&cast, &client).await {
        return;
    }
    let ledger = &cast.ledger;
    let mut options = ProducerOptions::default();
    options.acks = Acks::All;
    options.is_idempotent = !ledger.one_in(3);
    options.batch_size = 256 << ledger.below(4);
    options.linger = Duration::ZERO;
    options.compression = Codec::ALL[ledger.below(5) as usize].into();
    options.delivery_timeout = Duration::from_millis(300 << ledger.below(5));
    let producer = Producer::new(&client, options).expect("valid options");
    let mut workload = Workload {
        cast: cast.clone(),
        client,
        checker: Checker::default(),
        next_id: 0,
    };
    while !cast.is_over() && !ledger.is_violated() {
        workload.write(&producer).await;
        if ledger.one_in(READ_EVERY) {
            workload.check().await;
        }
        cast.pause(PAUSE_MS_MAX).await;
    }
    for _ in 0..LAST_READ_COUNT_MAX {
        if workload.check().await {
            return;
        }
    }
    let text = "the compacted topic could not be read after faults stopped";
    ledger.violated(Invariant::Liveness.broken(text));
}

/// Returns `false` if the seed ends first.
async fn create_topic(cast: &Cast, client: &Client) -> bool {
    let ledger = &cast.ledger;
    let max_lag_ms = [20, i64::MAX][ledger.below(2) as usize];
    let configs = [
        ("cleanup.policy", "compact".to_owned()),
        ("flush.before.ack", "true".to_owned()),
        ("index.interval.bytes", "64".to_owned()),
        ("segment.index.bytes", ledger.below(100).max(36).to_string()),
        (
            "min.cleanable.dirty.ratio",
            format!("0.{}", ledger.below(5)),
        ),
        ("delete.retention.ms", (10 * ledger.below(10)).to_string()),
        ("file.delete.delay.ms", (10 * ledger.below(5)).to_string()),
        ("max.compaction.lag.ms", max_lag_ms.to_string()),
    ];
    let topics = [NewTopic {
        name: TOPIC.to_owned(),
        partition_count: Some(1),
        replication_factor: None,
        configs: configs.map(|(key, value)| (key.to_owned(), value)).into(),
    }];
    let admin = Admin::new(client);
    while !cast.is_over() {
        let called = admin.create_topics(&topics, false).await;
        match called.and_then(|mut results| results.remove(0).result) {
            Err(error) if error.broker_code() != Some(KafkaErrorCode::TOPIC_ALREADY_EXISTS) => {}
            _ => return true,
        }
        cast.pause(PAUSE_MS_MAX).await;
    }
    false
}

fn value_of(id: u64) -> Vec<u8> {
    id.to_be_bytes().repeat(id as usize % 40)
}

/// Returns `None` unless the record has the form that this client sends.
fn decode(record: &Record<'_>) -> Option<Entry> {
    let number = |bytes: &[u8]| bytes.try_into().ok().map(u64::from_be_bytes);
    let mut headers = record.headers;
    let entry = Entry {
        key: number(record.key?)?,
        id: number(headers.next()?.value?)?,
        is_tombstone: record.value.is_none(),
    };
    let is_intact = record.value.is_none_or(|value| value == value_of(entry.id));
    is_intact.then_some(entry)
}

impl Workload {
    async fn write(&mut self, producer: &Producer) {
        let Ok(topic) = producer.topic(TOPIC).await else {
            return;
        };
        let (ledger, mut deliveries) = (&self.cast.ledger, Vec::new());
        for _ in 0..=ledger.below(BURST_COUNT_MAX) {
            // Low keys are rare, so that their only value lives through many passes.
            let key = ledger.below(KEY_COUNT).max(ledger.below(KEY_COUNT));
            let entry = Entry {
                key,
                id: self.next_id,
                is_tombstone: key >= KEY_COUNT / 2 && ledger.one_in(4),
            };
            self.next_id += 1;
            self.checker.sent(entry);
            let (key, id, value) = (
                key.to_be_bytes(),
                entry.id.to_be_bytes(),
                value_of(entry.id),
            );
            let headers = [Header {
                key: b"id",
                value: Some(&id),
            }];
            let record = ProducerRecord {
                partition: Some(0),
                key: Some(&key),
                value: (!entry.is_tombstone).then_some(&value[..]),
                headers: &headers,
                timestamp: Some(self.cast.reactor.wall_clock()),
            };
            match topic.send(&record).await {
                Ok(delivery) => deliveries.push((entry, delivery)),
                Err(_) => break,
            }
        }
        for (entry, delivery) in deliveries {
            if let Ok(metadata) = delivery.wait().await
                && metadata.offset >= 0
            {
                ledger.check(self.checker.placed(metadata.offset, entry));
            }
        }
    }

    /// Reads the whole topic and checks it. Returns `false` if a fault interrupted the read.
    async fn check(&mut self) -> bool {
        let ledger = &self.cast.ledger;
        let records = match self.read().await {
            Ok(Some(records)) => records,
            Err(error) if is_corrupt(&error) => {
                let text = format!("the compacted topic is unreadable: {error}");
                ledger.violated(Invariant::Kept.broken(text));
                return true;
            }
            Ok(None) | Err(_) => return false,
        };
        for removed in ledger
            .check(self.checker.read(&records))
            .unwrap_or_default()
        {
            ledger.reached(if removed.is_tombstone {
                State::TombstoneRemoved
            } else {
                State::ValueRemoved
            });
        }
        true
    }

    async fn read(&self) -> Result<Option<Vec<(Offset, Entry)>>, ClientError> {
        let ledger = &self.cast.ledger;
        let mut options = FetchOptions::default();
        options.max_wait = Duration::from_millis(1);
        options.partition_max_bytes = 256 << ledger.below(8);
        let fetcher = Fetcher::new(&self.client, options);
        fetcher.assign(TOPIC, 0, StartOffset::Offset(0)).await?;
        let (mut records, mut decompressor) = (Vec::new(), Decompressor::new());
        while let Some(fetched) = self
            .cast
            .reactor
            .timeout(POLL_TIME_MAX, fetcher.next())
            .await
        {
            let fetched = fetched?;
            fetched.for_each_record(&mut decompressor, |record| {
                match decode(record) {
                    Some(entry) => records.push((record.offset, entry)),
                    None => {
                        ledger.violated(Invariant::Sent.broken(format!("{record:?} is unknown")))
                    }
                }
                ControlFlow::Continue(())
            })?;
            if fetched.is_end() {
                return Ok(Some(records));
            }
        }
        Ok(None)
    }
}

fn is_corrupt(error: &ClientError) -> bool {
    matches!(error, ClientError::Corrupt { .. })
        || error.broker_code() == Some(KafkaErrorCode::CORRUPT_MESSAGE)
}

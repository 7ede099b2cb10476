//! Exactly-once processing: a worker reads words, writes them in upper case to another topic, and
//! commits its input offsets in the same transaction. The first worker stalls in the middle of a
//! transaction. Its successor fences it, and the output still has each word once.
//!
//! ```text
//! cargo run --example consume_transform_produce [-- HOST:PORT]
//! ```

#![allow(clippy::print_stdout, reason = "the example reports to the terminal")]

mod local_broker;

use std::time::Duration;

use anyhow::{Result, bail, ensure};
use ringlog::client::{
    AutoOffsetReset, Client, Consumer, ConsumerOptions, ConsumerRecord, Isolation, Producer,
    ProducerOptions, ProducerRecord, StartOffset, TopicProducer, TransactionError,
    TransactionErrorKind,
};
use ringlog::types::TopicPartition;

const INPUT: &str = "words";
const OUTPUT: &str = "upper-case-words";
const WORDS: [&str; 6] = ["one", "two", "three", "four", "five", "six"];

fn main() -> Result<()> {
    local_broker::run(example)
}

async fn example(client: Client) -> Result<()> {
    local_broker::create_topic(&client, INPUT, 1).await?;
    local_broker::create_topic(&client, OUTPUT, 1).await?;
    let producer = Producer::new(&client, ProducerOptions::default())?;
    let input = producer.topic(INPUT).await?;
    for word in WORDS {
        input.send(&record(word.as_bytes())).await?.wait().await?;
    }

    let first = Worker::start(&client).await?;
    let mut committed_count = first.process_next().await?;
    first.write(&poll(&first.consumer).await?).await?;
    first.producer.flush().await;
    println!("the first worker stalls before its commit");
    first.consumer.close().await?;

    let second = Worker::start(&client).await?;
    let Err(error) = first.producer.commit_transaction().await else {
        bail!("the first worker was not fenced");
    };
    ensure!(error.kind() == TransactionErrorKind::Fenced, error);
    println!("the first worker cannot commit: {error}");
    while committed_count < WORDS.len() {
        committed_count += second.process_next().await?;
    }
    second.consumer.close().await?;
    check_output(&client).await
}

struct Worker {
    consumer: Consumer,
    producer: Producer,
    output: TopicProducer,
}

impl Worker {
    async fn start(client: &Client) -> Result<Worker> {
        // Each worker that runs at the same time needs its own ID, and keeps it across restarts.
        let builder = Producer::builder(ProducerOptions::default());
        let producer = builder.transactional_id("upper-case-0").build(client)?;
        // This fences the previous worker with that ID and aborts its open transaction.
        producer.init_transactions().await?;
        let consumer = Consumer::new(client, consumer_options())?;
        consumer.subscribe(&[INPUT])?;
        Ok(Worker {
            consumer,
            output: producer.topic(OUTPUT).await?,
            producer,
        })
    }

    /// Processes the records of one poll in one transaction. Returns how many were committed.
    async fn process_next(&self) -> Result<usize> {
        let records = poll(&self.consumer).await?;
        let outcome = match self.write(&records).await {
            Ok(()) => self.commit().await,
            failed => failed,
        };
        match outcome {
            Ok(()) => {
                println!("committed {} records", records.len());
                Ok(records.len())
            }
            Err(error) => {
                println!("aborting: {error}");
                // This fails if the error was fatal. The worker must then be replaced.
                self.producer.abort_transaction().await?;
                self.rewind().await?;
                Ok(0)
            }
        }
    }

    /// Begins a transaction, and adds the results and the input offsets to it.
    async fn write(&self, records: &[ConsumerRecord]) -> Result<()> {
        self.producer.begin_transaction()?;
        for input in records {
            let result = input
                .value
                .as_deref()
                .unwrap_or_default()
                .to_ascii_uppercase();
            // The commit waits for the delivery and fails if the delivery fails.
            self.output.send(&record(&result)).await?;
        }
        let (offsets, group) = (self.consumer.positions(), self.consumer.group_metadata()?);
        let sending = self.producer.send_offsets_to_transaction(&offsets, &group);
        Ok(sending.await?)
    }

    /// Repeats a commit that timed out. If its outcome stays unknown, the abort is rejected too.
    async fn commit(&self) -> Result<()> {
        use TransactionErrorKind::{OutcomeUnknown, Retriable};
        let may_retry =
            |error: &TransactionError| matches!(error.kind(), OutcomeUnknown | Retriable);
        match self.producer.commit_transaction().await {
            Err(error) if may_retry(&error) => Ok(self.producer.commit_transaction().await?),
            result => Ok(result?),
        }
    }

    /// Moves the consumer back to the start of the aborted transaction's input.
    async fn rewind(&self) -> Result<()> {
        let committed = self.consumer.committed(&self.consumer.assignment()).await?;
        for partition in self.consumer.assignment() {
            let offset = committed.get(&partition).map(|it| it.offset);
            let start = offset.map_or(StartOffset::Earliest, StartOffset::Offset);
            self.consumer.seek(&partition, start)?;
        }
        Ok(())
    }
}

fn consumer_options() -> ConsumerOptions {
    let mut options = ConsumerOptions::for_group("upper-case");
    options.fetch.isolation = Isolation::ReadCommitted;
    // Only transactions may commit offsets.
    options.enable_auto_commit = false;
    options.auto_offset_reset = AutoOffsetReset::Earliest;
    options.max_poll_records = 2;
    options
}

fn record(value: &[u8]) -> ProducerRecord<'_> {
    ProducerRecord {
        value: Some(value),
        ..ProducerRecord::default()
    }
}

async fn poll(consumer: &Consumer) -> Result<Vec<ConsumerRecord>> {
    let records = consumer.poll(Duration::from_secs(60)).await?;
    ensure!(!records.is_empty(), "records are missing");
    Ok(records)
}

async fn check_output(client: &Client) -> Result<()> {
    let consumer = Consumer::new(client, consumer_options())?;
    consumer.assign(&[TopicPartition::new(OUTPUT, 0)])?;
    let mut words = Vec::new();
    while words.len() < WORDS.len() {
        for record in poll(&consumer).await? {
            words.push(String::from_utf8(
                record.value.unwrap_or_default().to_vec(),
            )?);
        }
    }
    println!("output: {words:?}");
    ensure!(words == WORDS.map(str::to_uppercase), "the output is wrong");
    Ok(consumer.close().await?)
}

//! `bench groups compaction`: the latency of a steady producer, first alone and then while the
//! broker compacts another topic.
//!
//! That topic holds every key twice. The second measurement lasts from the change of its
//! `cleanup.policy` until its size has halved, so it includes the cleaner's backoff.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use anyhow::{Result, ensure};
use clap::{Args, value_parser};
use ringlog_client::client::{
    Admin, Client, ConfigEdit, ConfigTarget, Delivery, NewTopic, Producer, ProducerOptions,
    ProducerRecord, TopicProducer,
};

use super::command::Figures;
use super::requests::Cluster;
use crate::measurement::latency_log::{LatencyLog, LatencySummary};
use crate::options::rate::Rate;
use crate::options::seconds;
use crate::records::payload::PayloadWriter;

/// Of the topic whose latency is measured.
pub(super) const PARTITION_COUNT: u16 = 16;

const RECORD_SIZE: usize = 1024;
const RECORDS_PER_S_MAX: u64 = 1_000_000;

/// The producer sends a burst of records to one partition at this interval.
const BURST_INTERVAL: Duration = Duration::from_millis(1);

/// How often the compacted topic's size is requested.
const SIZE_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Args, Clone, Debug)]
pub(super) struct CompactionArgs {
    /// Size of the log that is compacted
    #[arg(long, value_name = "MB", default_value_t = 1000)]
    #[arg(value_parser = value_parser!(u64).range(8..=100_000))]
    megabytes: u64,
    /// Rate of the measured producer, with acks=all: records of 1 KiB per second, or bytes such as
    /// 20MB/s
    #[arg(long, default_value_t = 20_000, value_parser = records_per_s)]
    rate: u64,
    /// Length of the measurement without compaction: seconds, or a duration such as 5m
    #[arg(long, value_name = "TIME", default_value_t = 5.0, value_parser = seconds)]
    seconds: f64,
    /// Length of the warm-up, which is not measured
    #[arg(long, value_name = "TIME", default_value_t = 2.0, value_parser = seconds)]
    warmup_seconds: f64,
}

fn records_per_s(text: &str) -> Result<u64, String> {
    let rate = Some(Rate::parse(text)?.records_per_s(RECORD_SIZE));
    rate.filter(|it| *it <= RECORDS_PER_S_MAX)
        .ok_or_else(|| format!("must be at most {RECORDS_PER_S_MAX} records per second"))
}

pub(super) fn dirty_topic(topic: &str) -> String {
    format!("{topic}-dirty")
}

pub(super) async fn run(cluster: &Cluster, args: &CompactionArgs, topic: &str) -> Result<Figures> {
    let (reactor, client) = (&cluster.reactor, cluster.client().await?);
    let dirty = dirty_topic(topic);
    let segment_size = (args.megabytes * 1_000_000 / 32).clamp(1 << 20, 1 << 30);
    fill(cluster, &client, &dirty, args.megabytes, segment_size).await?;
    let full_size = topic_size(&client, &dirty).await?;
    // The active segment is not cleaned, and batch headers do not shrink.
    let cleaned_size = full_size / 2 + segment_size / 2 + full_size / 50;

    let mut options = ProducerOptions::default();
    options.linger = Duration::ZERO;
    let producer = Producer::new(&client, options)?;
    let latencies = Rc::new(RefCell::new(LatencyLog::new()));
    let sender = producer.topic(topic).await?;
    let load = produce(cluster.clone(), sender, args.rate, Rc::clone(&latencies));
    let load = reactor.spawn(load);
    let take = || -> LatencySummary { latencies.replace(LatencyLog::new()).summary() };
    let sleep = |seconds| reactor.sleep(Duration::from_secs_f64(seconds));
    sleep(args.warmup_seconds).await;
    take();
    sleep(args.seconds).await;
    let alone = take();

    let start = reactor.now();
    let policy = ConfigEdit::Set("compact".to_owned());
    let (target, edits) = (
        ConfigTarget::Topic(dirty.clone()),
        [("cleanup.policy".to_owned(), policy)],
    );
    Admin::new(&client)
        .alter_configs(&target, &edits, false)
        .await?;
    let cleaned = cluster.until("the log to be compacted", async || {
        reactor.sleep(SIZE_INTERVAL).await;
        let is_cleaned = topic_size(&client, &dirty).await? <= cleaned_size;
        Ok((is_cleaned || load.is_finished()).then_some(()))
    });
    cleaned.await?;
    let (during, elapsed) = (take(), reactor.now() - start);
    if load.is_finished() {
        load.await?;
    }
    ensure!(
        alone.count > 0 && during.count > 0,
        "a measurement has no records; raise --megabytes, --seconds or --rate"
    );
    let figures = [
        ("produce_p99_alone_ms", alone.p99 / 1e3),
        ("produce_p99_compacting_ms", during.p99 / 1e3),
        ("records_compacting", during.count as f64),
        ("compaction_s", elapsed.as_secs_f64()),
    ];
    Ok(Figures(figures.into()))
}

async fn fill(
    cluster: &Cluster,
    client: &Client,
    topic: &str,
    megabytes: u64,
    segment_size: u64,
) -> Result<()> {
    let new = NewTopic {
        name: topic.to_owned(),
        partition_count: Some(1),
        replication_factor: None,
        configs: BTreeMap::from([
            ("cleanup.policy".to_owned(), "delete".to_owned()),
            ("segment.bytes".to_owned(), segment_size.to_string()),
        ]),
    };
    for created in Admin::new(client).create_topics(&[new], false).await? {
        created.result?;
    }
    client.created_topic(topic).await?;
    let mut options = ProducerOptions::default();
    options.batch_size = 256 << 10;
    let producer = Producer::new(client, options)?;
    let sender = producer.topic(topic).await?;
    let mut payload = PayloadWriter::new(std::process::id(), 0, RECORD_SIZE);
    let mut deliveries = Vec::new();
    for sequence in 0..megabytes * 1_000_000 / RECORD_SIZE as u64 {
        cluster.check_interrupt()?;
        let key = (sequence / 2).to_be_bytes();
        let record = ProducerRecord {
            key: Some(&key),
            value: Some(payload.value(0, sequence)),
            ..ProducerRecord::default()
        };
        let delivery = sender.send(&record).await?;
        // A batch has more records than this, so every full batch is checked.
        if sequence % 100 == 0 {
            deliveries.push(delivery);
        }
    }
    producer.flush().await;
    for delivery in deliveries {
        delivery.wait().await?;
    }
    // A local broker that does not flush would otherwise write back during the measurement.
    cluster.reactor.beside(nix::unistd::sync).await;
    Ok(())
}

/// Returns the size of the topic's largest replica.
async fn topic_size(client: &Client, topic: &str) -> Result<u64> {
    let mut size = 0;
    for broker in client.view().brokers.keys() {
        for directory in Admin::new(client).describe_log_dirs(*broker).await? {
            let replicas = directory.replicas.iter();
            let own = replicas.filter(|(partition, _)| &*partition.topic == topic);
            size = own.fold(size, |size, (_, replica)| size.max(replica.size));
        }
    }
    Ok(size)
}

/// Produces on a fixed schedule until it is dropped or fails. Latency counts from when a burst was
/// due, which avoids coordinated omission.
async fn produce(
    cluster: Cluster,
    sender: TopicProducer,
    rate: u64,
    latencies: Rc<RefCell<LatencyLog>>,
) -> Result<()> {
    let reactor = &cluster.reactor;
    let mut payload = PayloadWriter::new(std::process::id(), 1, RECORD_SIZE);
    let failure = Rc::new(RefCell::new(None));
    let (start, mut sent) = (reactor.now(), 0);
    for burst in 1..u32::MAX {
        cluster.check_interrupt()?;
        let due = start + BURST_INTERVAL * burst;
        reactor.sleep(due.since(reactor.now())).await;
        let total = (rate as f64 * (due - start).as_secs_f64()) as u64;
        let partition = burst % u32::from(PARTITION_COUNT);
        let mut last: Option<Delivery> = None;
        for sequence in sent..total {
            let record = ProducerRecord {
                partition: Some(partition as i32),
                value: Some(payload.value(partition, sequence)),
                ..ProducerRecord::default()
            };
            last = Some(sender.send(&record).await?);
        }
        let count = total - std::mem::replace(&mut sent, total);
        if let Some(error) = failure.take() {
            return Err(error);
        }
        let Some(last) = last else { continue };
        let (clock, latencies, failure) = (reactor.clone(), latencies.clone(), failure.clone());
        let acknowledged = async move {
            match last.wait().await {
                Ok(_) => latencies
                    .borrow_mut()
                    .record_many(clock.now().since(due), count),
                Err(error) => drop(failure.replace(Some(error.into()))),
            }
        };
        reactor.spawn(acknowledged).detach();
    }
    Ok(())
}

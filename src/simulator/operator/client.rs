//! Writes and reads records. Each batch has one, whose key identifies it.

use std::cell::{Cell, RefCell};
use std::net::SocketAddr;
use std::rc::Rc;

use kafka_protocol::protocol::Request;
use ringlog_io::Reactor;
use ringlog_protocol::batch::{BatchBuilder, BatchIter, BatchOptions, CrcCheck, RecordIter};
use ringlog_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use ringlog_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use ringlog_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use ringlog_protocol::messages::{CreateTopicsRequest, FetchRequest, ProduceRequest};

use super::broker::MACHINE;
use crate::wire::{Wire, text, topic_name};

pub(super) const PORT: u16 = 9092;
const TIMEOUT_MS: i32 = 1_000;

pub(super) type RecordId = u64;

/// The only partition of a topic, and what it may and must contain.
#[derive(Default)]
pub(super) struct Partition {
    pub(super) topic: String,
    pub(super) is_power_safe: bool,
    /// By offset. The log must be a prefix of these.
    pub(super) sent: RefCell<Vec<RecordId>>,
    pub(super) acknowledged_count: Cell<usize>,
    /// The records that the last recovery found, which are durable in either mode.
    pub(super) recovered_count: Cell<usize>,
}

impl Partition {
    pub(super) fn name(&self) -> String {
        format!("{}-0", self.topic)
    }

    pub(super) fn lost_power(&self) {
        if !self.is_power_safe {
            self.acknowledged_count.set(self.recovered_count.get());
        }
    }

    pub(super) async fn create(self: Rc<Self>, reactor: Reactor) -> Option<()> {
        let mode = CreatableTopicConfig::default()
            .with_name(text("flush.before.ack"))
            .with_value(Some(text(&self.is_power_safe.to_string())));
        let topic = CreatableTopic::default()
            .with_name(topic_name(&self.topic))
            .with_num_partitions(1)
            .with_replication_factor(1)
            .with_configs(vec![mode]);
        let request = CreateTopicsRequest::default()
            .with_topics(vec![topic])
            .with_timeout_ms(TIMEOUT_MS);
        let response = call(&mut connect(&reactor).await?, 7, &request).await?;
        (response.topics[0].error_code == 0).then_some(())
    }

    /// Sends up to `count` records, each after the previous one was acknowledged.
    pub(super) async fn write(self: Rc<Self>, reactor: Reactor, count: u64) -> Option<()> {
        let mut wire = connect(&reactor).await?;
        for _ in 0..count {
            let id = reactor.random();
            // The largest batches bypass the journal.
            let size = if id.is_multiple_of(40) {
                66 << 10
            } else {
                id as usize % 3_000
            };
            let mut builder = BatchBuilder::new(BatchOptions::default(), size);
            builder.append(
                reactor.wall_clock(),
                Some(&id.to_be_bytes()),
                Some(&vec![7; size]),
                &[],
            );
            let data = PartitionProduceData::default().with_records(Some(builder.close()));
            let topic = TopicProduceData::default()
                .with_name(topic_name(&self.topic))
                .with_partition_data(vec![data]);
            let request = ProduceRequest::default()
                .with_acks(-1)
                .with_timeout_ms(TIMEOUT_MS)
                .with_topic_data(vec![topic]);
            self.sent.borrow_mut().push(id);
            let response = call(&mut wire, 9, &request).await?;
            (response.responses[0].partition_responses[0].error_code == 0).then_some(())?;
            self.acknowledged_count.set(self.sent.borrow().len());
        }
        Some(())
    }

    /// Returns all records, or `None` if the partition is not served.
    pub(super) async fn read(self: Rc<Self>, reactor: Reactor) -> Option<Vec<RecordId>> {
        let (mut wire, mut ids) = (connect(&reactor).await?, Vec::new());
        loop {
            let partition = FetchPartition::default()
                .with_fetch_offset(ids.len() as i64)
                .with_partition_max_bytes(1 << 20);
            let topic = FetchTopic::default()
                .with_topic(topic_name(&self.topic))
                .with_partitions(vec![partition]);
            let request = FetchRequest::default()
                .with_max_wait_ms(20)
                .with_min_bytes(1)
                .with_topics(vec![topic]);
            let response = call(&mut wire, 12, &request).await?;
            let data = response
                .responses
                .first()?
                .partitions
                .first()
                .filter(|it| it.error_code == 0)?;
            ids.extend(ids_in(data.records.as_deref().unwrap_or_default()));
            if ids.len() as i64 >= data.high_watermark {
                return Some(ids);
            }
        }
    }
}

/// Returns the records of the valid batches at the start of a file or a response.
pub(super) fn ids_in(bytes: &[u8]) -> Vec<RecordId> {
    let ids = BatchIter::new(bytes, CrcCheck::Verify).filter_map(|batch| {
        let record = RecordIter::new(batch.header(), batch.payload())
            .next()?
            .ok()?;
        Some(RecordId::from_be_bytes(record.key?.try_into().ok()?))
    });
    ids.collect()
}

async fn connect(reactor: &Reactor) -> Option<Wire> {
    Wire::connect(reactor, SocketAddr::new(MACHINE.address(), PORT))
        .await
        .ok()
}

async fn call<R: Request>(wire: &mut Wire, version: i16, request: &R) -> Option<R::Response> {
    wire.call(version, request).await.ok()?.ok()
}

//! The prepared Produce requests, and the check of their responses.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Write;
use std::ops::Range;
use std::time::SystemTime;

use anyhow::{Context, Result, bail, ensure};
use bytes::Bytes;
use nix::sys::memfd::{MFdFlags, memfd_create};
use ringlog_client::client::BrokerAddress;
use ringlog_protocol::batch::{BatchBuilder, BatchOptions};
use ringlog_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use ringlog_protocol::messages::{ProduceRequest, ProduceResponse};
use ringlog_protocol::types::KafkaErrorCode;
use ringlog_protocol::{StrBytes, encode_request};

use crate::options::replay::ReplayLoad;
use crate::records::payload::next_random;

/// The first version with the encoding that current clients use. Kafka has it since 2.8.
pub(super) const VERSION: i16 = 9;
const REPLICATION_TIMEOUT_MS: i32 = 30_000;
/// The limit of the batches of all partitions together, which stay in memory.
const PREPARED_SIZE_MAX: usize = 1 << 30;

/// The partitions of each leader, in ascending order.
pub(super) type Leaders = BTreeMap<BrokerAddress, Vec<i32>>;

/// The batch that every partition gets.
pub(super) struct Batch {
    pub(super) bytes: Bytes,
    pub(super) record_count: u64,
}

impl Batch {
    pub(super) fn new(load: &ReplayLoad) -> Result<Batch> {
        let now = i64::try_from(SystemTime::UNIX_EPOCH.elapsed()?.as_millis())?;
        let mut builder = BatchBuilder::new(BatchOptions::default(), load.batch_size);
        let (mut value, mut random) = (vec![0_u8; load.record_size], 1);
        while builder.is_empty()
            || builder.size_with(now, None, Some(&value), &[]) <= load.batch_size
        {
            value.fill_with(|| next_random(&mut random) as u8);
            builder.append(now, None, Some(&value), &[]);
        }
        ensure!(
            builder.size_in_bytes() * load.partitions <= PREPARED_SIZE_MAX,
            "one batch for each partition exceeds {PREPARED_SIZE_MAX} bytes; lower --partitions \
             or --batch-size"
        );
        Ok(Batch {
            record_count: builder.record_count().try_into()?,
            bytes: builder.close(),
        })
    }
}

pub(super) struct Request {
    pub(super) correlation_id: i32,
    /// The frame's bytes in [`Prepared::file`].
    pub(super) positions: Range<i64>,
    /// In ascending order.
    pub(super) partitions: Vec<i32>,
}

/// Requests that together have one batch for each partition.
pub(super) struct Prepared {
    /// In memory. It must not change, because the sockets refer to its pages.
    pub(super) file: File,
    pub(super) by_leader: BTreeMap<BrokerAddress, Vec<Request>>,
    pub(super) records_per_batch: u64,
}

impl Prepared {
    pub(super) fn new(
        topic: &str,
        leaders: &Leaders,
        batch: &Batch,
        request_size: usize,
    ) -> Result<Prepared> {
        let file = memfd_create("requests", MFdFlags::MFD_CLOEXEC);
        let mut file = File::from(file.context("cannot create a file in memory")?);
        let batch_count_max = (request_size / batch.bytes.len()).max(1);
        let (mut by_leader, mut end) = (BTreeMap::new(), 0);
        for (leader, all) in leaders {
            // Requests of similar size have comparable latencies.
            let batch_count = all.len().div_ceil(all.len().div_ceil(batch_count_max));
            let mut requests = Vec::new();
            for (correlation_id, partitions) in (0..).zip(all.chunks(batch_count)) {
                let frame = encode(correlation_id, topic, partitions, batch)?;
                file.write_all(&frame).context("cannot store a request")?;
                let start = end;
                end += frame.len() as i64;
                requests.push(Request {
                    correlation_id,
                    positions: start..end,
                    partitions: partitions.to_vec(),
                });
            }
            by_leader.insert(leader.clone(), requests);
        }
        Ok(Prepared {
            file,
            by_leader,
            records_per_batch: batch.record_count,
        })
    }
}

fn encode(correlation_id: i32, topic: &str, partitions: &[i32], batch: &Batch) -> Result<Bytes> {
    let partitions = partitions.iter().map(|index| {
        PartitionProduceData::default()
            .with_index(*index)
            .with_records(Some(batch.bytes.clone()))
    });
    let topic = TopicProduceData::default()
        .with_name(StrBytes::from_string(topic.to_owned()).into())
        .with_partition_data(partitions.collect());
    let request = ProduceRequest::default()
        .with_acks(-1)
        .with_timeout_ms(REPLICATION_TIMEOUT_MS)
        .with_topic_data(vec![topic]);
    let client_id = Some("ringlog-bench");
    Ok(encode_request(
        VERSION,
        correlation_id,
        client_id,
        &request,
    )?)
}

/// The acknowledged records of one partition.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Acknowledged {
    pub(super) record_count: u64,
    /// The offset after the last of them.
    pub(super) end_offset: i64,
}

impl Request {
    /// Checks that `response` acknowledges every batch after the connection's earlier ones, and
    /// adds the batches to `acknowledged`, which has an entry for each partition of the topic.
    pub(super) fn acknowledge(
        &self,
        response: &ProduceResponse,
        records_per_batch: u64,
        acknowledged: &mut [Acknowledged],
    ) -> Result<()> {
        let topics = response.responses.iter();
        let mut results = Vec::from_iter(topics.flat_map(|it| &it.partition_responses));
        // Kafka does not keep the order of the request.
        results.sort_unstable_by_key(|it| it.index);
        ensure!(
            results.iter().map(|it| &it.index).eq(&self.partitions),
            "a response names other partitions than its request"
        );
        for result in results {
            let (index, offset) = (result.index, result.base_offset);
            if let Some(error) = KafkaErrorCode::error_of(result.error_code) {
                bail!("partition {index} rejected a batch with {error}");
            }
            let partition = &mut acknowledged[index as usize];
            ensure!(
                offset >= partition.end_offset,
                "partition {index} acknowledged a batch at offset {offset}, but the previous one \
                 ended at {}",
                partition.end_offset
            );
            partition.record_count += records_per_batch;
            partition.end_offset = offset.saturating_add_unsigned(records_per_batch);
        }
        Ok(())
    }
}

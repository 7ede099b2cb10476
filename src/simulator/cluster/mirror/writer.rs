//! The producers: one idempotent and two transactional ones.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;

use ringlog_protocol::batch::{BatchBuilder, BatchOptions, Codec, Producer};
use ringlog_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use ringlog_protocol::messages::{
    EndTxnRequest, FindCoordinatorRequest, InitProducerIdRequest, ProduceRequest, TransactionalId,
};
use ringlog_protocol::types::{NodeId, Offset, Timestamp};

use super::pair::{COMPACTED, Partition, TRANSACTIONAL, Verdict, check_code, leader_of};
use crate::cluster::clients::Link;
use crate::wire::{text, topic_name};

const KEY_COUNT: u64 = 24;

/// Longer than a seed, so that an open transaction stays open.
const TRANSACTION_TIMEOUT_MS: i32 = 900_000;

#[derive(Clone, Default)]
pub(super) struct Batch {
    /// Each record's key, and the size of its value unless it is a tombstone.
    pub(super) records: Vec<(u64, Option<u64>)>,
    pub(super) producer: Option<Producer>,
    pub(super) timestamp: Option<Timestamp>,
    pub(super) transactional_id: Option<TransactionalId>,
}

impl Batch {
    pub(super) fn of_one(key: u64, size: Option<u64>) -> Batch {
        Batch {
            records: vec![(key, size)],
            ..Batch::default()
        }
    }

    /// Sends the batch once, and returns its base offset.
    pub(super) async fn send(self, link: &mut Link, partition: Partition) -> Verdict<Offset> {
        // The comparison of compacted replicas does not decompress.
        let is_compressed = partition.0 != COMPACTED && self.records.len() > 2;
        let options = BatchOptions {
            compression: if is_compressed {
                Codec::Snappy
            } else {
                Codec::None
            }
            .into(),
            producer: self.producer,
            is_transactional: self.transactional_id.is_some(),
            ..BatchOptions::default()
        };
        let mut builder = BatchBuilder::new(options, 1 << 10);
        for (key, size) in self.records {
            let value = size.map(|it| link.reactor.random().to_be_bytes().repeat(it as usize / 8));
            let now = self.timestamp.unwrap_or(link.reactor.wall_clock());
            builder.append(now, Some(&key.to_be_bytes()), value.as_deref(), &[]);
        }
        let data = PartitionProduceData::default()
            .with_index(partition.1)
            .with_records(Some(builder.close()));
        let topic = TopicProduceData::default().with_name(topic_name(partition.0));
        let request = ProduceRequest::default()
            .with_transactional_id(self.transactional_id)
            .with_acks(-1)
            .with_timeout_ms(1_000)
            .with_topic_data(vec![topic.with_partition_data(vec![data])]);
        let leader = leader_of(&link.shared, partition)?;
        let response = link
            .call(leader, 12, request)
            .await
            .ok_or("no Produce response")?;
        let result = &response.responses[0].partition_responses[0];
        check_code(result.error_code).map(|()| result.base_offset)
    }
}

/// Returns any node for a producer without a transactional ID.
async fn find_coordinator(link: &mut Link, name: Option<&str>) -> Verdict<NodeId> {
    let mut coordinator = link.shared.pick(&link.shared.plan.ids());
    if let Some(name) = name {
        let request = FindCoordinatorRequest::default()
            .with_key_type(1)
            .with_key(text(name));
        let found = link
            .call(coordinator, 3, request)
            .await
            .ok_or("no coordinator")?;
        check_code(found.error_code)?;
        coordinator = found.node_id.0;
    }
    Ok(coordinator)
}

/// One epoch of a producer, and at most one transaction.
#[derive(Clone)]
pub(super) struct Session {
    transactional_id: Option<TransactionalId>,
    coordinator: NodeId,
    producer: Producer,
    sequences: BTreeMap<Partition, i32>,
}

impl Session {
    /// Succeeds only after the markers of the previous transaction are written.
    pub(super) async fn begin(link: &mut Link, name: Option<&str>) -> Verdict<Session> {
        let coordinator = find_coordinator(link, name).await?;
        let transactional_id = name.map(|it| TransactionalId(text(it)));
        let request = InitProducerIdRequest::default()
            .with_transactional_id(transactional_id.clone())
            .with_transaction_timeout_ms(TRANSACTION_TIMEOUT_MS);
        let response = link
            .call(coordinator, 5, request)
            .await
            .ok_or("no producer ID")?;
        check_code(response.error_code)?;
        Ok(Session {
            transactional_id,
            coordinator,
            producer: Producer {
                id: response.producer_id.0,
                epoch: response.producer_epoch,
                base_sequence: 0,
            },
            sequences: BTreeMap::new(),
        })
    }

    /// Writes a random batch, and returns the offset after it. An error ends the session.
    pub(super) async fn write(&mut self, link: &mut Link, partition: Partition) -> Verdict<Offset> {
        let shared = &link.shared;
        let count = 1 + shared.below(4) as i32;
        let records = (0..count).map(|_| {
            // Low keys are rare, so that their values outlive many cleaner passes.
            let key = shared.below(KEY_COUNT).max(shared.below(KEY_COUNT));
            (key, (!shared.one_in(8)).then(|| shared.below(1_000)))
        });
        let sequence = self.sequences.entry(partition).or_default();
        let batch = Batch {
            timestamp: None,
            records: records.collect(),
            producer: Some(Producer {
                base_sequence: *sequence,
                ..self.producer
            }),
            transactional_id: self.transactional_id.clone(),
        };
        *sequence += count;
        Ok(batch.send(link, partition).await? + Offset::from(count))
    }

    /// Commits in the cluster of `link`, which may be another one.
    pub(super) async fn repeat_commit(mut self, link: &mut Link) -> Verdict {
        let name = self.transactional_id.as_ref().map(|it| it.as_str());
        self.coordinator = find_coordinator(link, name).await?;
        self.end(link, true).await
    }

    pub(super) async fn end(self, link: &mut Link, is_commit: bool) -> Verdict {
        let request = EndTxnRequest::default()
            .with_transactional_id(self.transactional_id.expect("a transactional session"))
            .with_producer_id(self.producer.id.into())
            .with_producer_epoch(self.producer.epoch)
            .with_committed(is_commit);
        let response = link.call(self.coordinator, 5, request).await;
        check_code(response.ok_or("no EndTxn response")?.error_code)
    }
}

/// The source's producers. The driver shares this with their process.
#[derive(Default)]
pub(super) struct Writers {
    pub(super) is_enabled: Cell<bool>,
    /// No request and no marker is pending. Transactions may be open.
    pub(super) is_idle: Cell<bool>,
    /// The partitions to write, and their acknowledged end offsets.
    pub(super) ends: RefCell<BTreeMap<Partition, Offset>>,
}

impl Writers {
    pub(super) async fn run(self: Rc<Self>, mut link: Link) {
        let mut sessions = [Some("first"), Some("second"), None].map(|name| (name, None));
        loop {
            link.sleep_up_to(120).await;
            for (name, slot) in &mut sessions {
                match slot.take() {
                    None => *slot = Session::begin(&mut link, *name).await.ok(),
                    Some(session)
                        if self.is_enabled.get() && (name.is_none() || link.shared.one_in(3)) =>
                    {
                        self.is_idle.set(false);
                        *slot = self.step(&mut link, session).await;
                    }
                    idle => *slot = idle,
                }
            }
            self.is_idle.set(sessions.iter().all(|it| it.1.is_some()));
        }
    }

    /// Returns the session unless it has ended.
    async fn step(&self, link: &mut Link, mut session: Session) -> Option<Session> {
        let is_transactional = session.transactional_id.is_some();
        if is_transactional && !session.sequences.is_empty() && link.shared.one_in(3) {
            let is_commit = link.shared.one_in(2);
            // The next session aborts the transaction if this fails.
            let _ = session.end(link, is_commit).await;
            return None;
        }
        let mut partitions = Vec::from_iter(self.ends.borrow().keys().copied());
        partitions.retain(|it| it.0 == COMPACTED || (it.0 == TRANSACTIONAL) == is_transactional);
        let partition = link.shared.pick(&partitions);
        let end = session.write(link, partition).await.ok()?;
        self.ends.borrow_mut().insert(partition, end);
        Some(session)
    }
}

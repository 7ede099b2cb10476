//! Producers, each of which writes to one partition.

use std::collections::VecDeque;

use bytes::Bytes;
use ringlog_protocol::batch::{BatchOptions, Producer};
use ringlog_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use ringlog_protocol::messages::{InitProducerIdRequest, ProduceRequest, ProduceResponse};
use ringlog_protocol::to_uuid;
use ringlog_protocol::types::{KafkaErrorCode, NodeId, Offset, PartitionIndex, TopicIdPartition};

use super::consumer::check_log_start;
use super::link::{Link, Route, TIMEOUT_MS};
use super::record;
use crate::cluster::checker::{RecordId, SentRecord};
use crate::cluster::event::Event;
use crate::cluster::plan::{Cleanup, TopicPlan};

/// The first version that names topics by ID.
const VERSION: i16 = 13;
const KEY_COUNT: u64 = 16;
const IN_FLIGHT_MAX: u64 = 3;

struct Batch {
    ids: Vec<RecordId>,
    bytes: Bytes,
    first_sent_to: NodeId,
    is_after_healing: bool,
}

impl Batch {
    fn new(link: &Link, route: &Route, producer: Option<Producer>) -> Batch {
        let shared = &link.shared;
        let mut checker = shared.records.borrow_mut();
        let checker = checker.entry(route.partition).or_default();
        let records = (0..=shared.below(4)).map(|_| {
            let sent = SentRecord {
                producer: producer.map(|producer| producer.id),
                // Low keys are rare, so that their values outlive many cleaner passes.
                key: shared.below(KEY_COUNT).max(shared.below(KEY_COUNT)),
                is_tombstone: shared.one_in(10),
            };
            (checker.send(sent), sent)
        });
        let records: Vec<_> = records.collect();
        let options = BatchOptions {
            producer,
            ..BatchOptions::default()
        };
        Batch {
            ids: records.iter().map(|(id, _)| *id).collect(),
            bytes: record::encode(options, link.reactor.wall_clock(), &records),
            first_sent_to: route.leader,
            is_after_healing: shared.is_healed.get(),
        }
    }

    fn request(&self, to: TopicIdPartition, acks: i16) -> ProduceRequest {
        let partition = PartitionProduceData::default()
            .with_index(to.partition)
            .with_records(Some(self.bytes.clone()));
        let topic = TopicProduceData::default()
            .with_topic_id(to_uuid(to.topic_id))
            .with_partition_data(vec![partition]);
        ProduceRequest::default()
            .with_acks(acks)
            .with_timeout_ms(TIMEOUT_MS)
            .with_topic_data(vec![topic])
    }

    fn acknowledged(&self, link: &Link, of: TopicIdPartition, base: Offset, is_committed: bool) {
        let shared = &link.shared;
        logging::trace!("{}: {:?} acknowledged at {base}", shared.name(of), self.ids);
        if shared.may_lose(of) {
            return;
        }
        let mut checker = shared.records.borrow_mut();
        let checker = checker.entry(of).or_default();
        for (offset, &id) in (base..).zip(&self.ids) {
            let verdict = if is_committed {
                checker.commit(offset, id)
            } else {
                checker.appended(offset, id)
            };
            shared.check_partition(of, verdict);
        }
    }
}

fn result_of(response: &ProduceResponse) -> (i16, Offset) {
    let partition = &response.responses[0].partition_responses[0];
    (partition.error_code, partition.base_offset)
}

fn log_start_of(response: &ProduceResponse) -> Offset {
    response.responses[0].partition_responses[0].log_start_offset
}

/// Sends with `acks=all`, and retries each batch until it is acknowledged. Returns when a batch
/// from after the fault phase is.
pub(super) async fn run_idempotent(mut link: Link, topic: TopicPlan, index: PartitionIndex) {
    loop {
        let request = InitProducerIdRequest::default().with_transactional_id(None);
        if let Some(response) = link.call_any(4, request).await
            && link.succeeded("InitProducerId", response.error_code, &[])
            && let Some(route) = link.route(topic.name, index).await
        {
            let mut session = Session {
                route,
                producer: Producer {
                    id: response.producer_id.0,
                    epoch: response.producer_epoch,
                    base_sequence: 0,
                },
                pending: VecDeque::new(),
            };
            if session.run(&mut link, &topic).await {
                return;
            }
        }
        link.back_off().await;
    }
}

/// The use of one producer ID.
struct Session {
    route: Route,
    /// Has the sequence number of the next new batch.
    producer: Producer,
    pending: VecDeque<Batch>,
}

impl Session {
    /// Returns `false` if the topic was deleted or the partition has lost this producer's batches.
    async fn run(&mut self, link: &mut Link, topic: &TopicPlan) -> bool {
        let of = self.route.partition;
        loop {
            if self.pending.is_empty() {
                link.sleep_up_to(link.shared.pick(&[2, 100, 300])).await;
                self.fill(link, topic);
            }
            let requests: Vec<_> = self.pending.iter().map(|it| it.request(of, -1)).collect();
            for response in link.call_all(self.route.leader, VERSION, &requests).await {
                let (code, offset) = result_of(&response);
                let is_out_of_order = code == KafkaErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER.code();
                if is_out_of_order && link.shared.may_lose(of) {
                    return false;
                }
                if !link.succeeded(&format!("Produce ({})", topic.name), code, &[]) {
                    break;
                }
                let batch = self.pending.pop_front().expect("one response per batch");
                check_log_start(&link.shared, topic, of, log_start_of(&response));
                batch.acknowledged(link, of, offset, true);
                link.shared.count(Event::Acknowledged);
                if batch.first_sent_to != self.route.leader {
                    link.shared.count(Event::RetriedAcrossLeaders);
                }
                if batch.is_after_healing {
                    return true;
                }
            }
            if !self.pending.is_empty() {
                link.back_off().await;
                if link.shared.metadata().deleted.contains(&of.topic_id) {
                    return false;
                }
                let route = link.route(topic.name, of.partition).await;
                // Like Kafka's clients, it never returns to a deposed leader.
                let is_current = |it: &Route| it.leader_epoch >= self.route.leader_epoch;
                if let Some(route) = route.filter(|it| it.partition == of && is_current(it)) {
                    self.route = route;
                }
            }
        }
    }

    fn fill(&mut self, link: &Link, topic: &TopicPlan) {
        // As in Kafka, a leader accepts any sequence number from a producer that it does not know.
        // Pipelining is safe only while every replica has one of the producer's earlier batches.
        let is_known = self.producer.base_sequence > 0 && topic.cleanup == Cleanup::Never;
        let extra_count = link.shared.below(if is_known { IN_FLIGHT_MAX } else { 1 });
        for _ in 0..=extra_count {
            let batch = Batch::new(link, &self.route, Some(self.producer));
            self.producer.base_sequence += batch.ids.len() as i32;
            self.pending.push_back(batch);
        }
    }
}

/// Sends each batch once with `acks=1`, which leaves uncommitted records for truncation.
pub(super) async fn run_leader_only(mut link: Link, topic: TopicPlan, index: PartitionIndex) {
    while !link.shared.is_healed.get() {
        let route = link.route(topic.name, index).await;
        while let Some(route) = route.as_ref().filter(|_| !link.shared.is_healed.get()) {
            let batch = Batch::new(&link, route, None);
            let request = batch.request(route.partition, 1);
            let Some(response) = link.call(route.leader, VERSION, request).await else {
                break;
            };
            let (code, offset) = result_of(&response);
            if !link.succeeded("Produce (acks=1)", code, &[]) {
                break;
            }
            batch.acknowledged(&link, route.partition, offset, false);
            link.shared.count(Event::AcknowledgedByLeader);
            link.sleep_up_to(300).await;
        }
        link.back_off().await;
    }
}

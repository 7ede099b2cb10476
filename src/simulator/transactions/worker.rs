//! The workers of a share group that consumes the transactional topics with `read_committed`.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use kafka_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use kafka_protocol::messages::share_fetch_response::PartitionData;
use kafka_protocol::messages::{
    GroupId, IncrementalAlterConfigsRequest, MetadataRequest, ShareAcknowledgeRequest,
    ShareFetchRequest, ShareGroupHeartbeatRequest, share_acknowledge_request as acknowledge,
    share_fetch_request as fetch,
};
use ringlog_protocol::batch::{BatchIter, CrcCheck, RecordIter};
use ringlog_protocol::types::{KafkaErrorCode, LeaderEpoch, Monotonic, NodeId, Offset};
use uuid::Uuid;

use super::dead_letters::DeadLetters;
use super::deliveries::DELIVERY_COUNT_MAX;
use super::event::Event;
use super::history::RecordId;
use super::link::{Link, Target};
use super::plan::{DEAD_LETTER_TOPIC, Policy, SHARE_GROUP};
use super::reader::identify;
use super::world::Partition;
use crate::tiering::TieringEvent;
use crate::wire::{text, topic_name};

const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(200);
/// The fetches of one attempt to drain the queue.
const DRAIN_FETCHES_MAX: usize = 200;
/// Every worker releases the records whose ID is a multiple of this, until they reach the limit.
const POISON_EVERY: RecordId = 61;

const GROUP_RESOURCE: i8 = 32;
const GAP: i8 = 0;
const ACCEPT: i8 = 1;
const RELEASE: i8 = 2;
const REJECT: i8 = 3;

/// The errors of an acknowledgement after the lock has expired or the leader has changed.
const NOT_HELD: [KafkaErrorCode; 2] = [
    KafkaErrorCode::INVALID_RECORD_STATE,
    KafkaErrorCode::INVALID_REQUEST,
];

/// Acknowledge types by partition and offset.
type Acknowledgements = BTreeMap<Partition, BTreeMap<Offset, i8>>;

/// A share session with one broker.
#[derive(Default)]
struct Session {
    epoch: i32,
    unsent: Acknowledgements,
}

pub(super) struct Worker {
    link: Link,
    member_id: String,
    member_epoch: i32,
    next_heartbeat: Monotonic,
    topics: BTreeMap<Uuid, &'static str>,
    assignment: Vec<Partition>,
    sessions: BTreeMap<NodeId, Session>,
    dead_letters: DeadLetters,
}

/// Sets the group's options. A broker that knows a topic created afterwards also knows them.
pub(super) async fn configure(mut link: Link) {
    let mut options = vec![
        ("share.auto.offset.reset", "earliest"),
        ("share.isolation.level", "read_committed"),
    ];
    if let Some(topic) = &link.world.plan.dead_letter_topic {
        options.push(("errors.deadletterqueue.topic.name", topic.name));
        options.push(("errors.deadletterqueue.copy.record.enable", "true"));
    }
    let configs = options.into_iter().map(|(key, value)| {
        let config = AlterableConfig::default().with_name(text(key));
        config.with_value(Some(text(value)))
    });
    let resource = AlterConfigsResource::default()
        .with_resource_type(GROUP_RESOURCE)
        .with_resource_name(text(SHARE_GROUP))
        .with_configs(configs.collect());
    let request = IncrementalAlterConfigsRequest::default().with_resources(vec![resource]);
    loop {
        let response = link.call(link.any_broker(), 1, &request).await;
        if response.is_some_and(|it| it.responses[0].error_code == 0) {
            return;
        }
        link.back_off().await;
    }
}

/// Works, stalls and restarts until the fault phase ends.
pub(super) async fn run(link: Link) {
    let world = Rc::clone(&link.world);
    if world.host.store().is_some() {
        // The first records should leave the local log before the group starts.
        link.sleep_up_to(&[4_000]).await;
    }
    let mut worker = Worker::new(&link);
    while !world.host.is_healed() {
        link.sleep_up_to(&[5, 60]).await;
        if !worker.poll().await {
            continue;
        }
        match world.below(40) {
            // Longer than the lock lasts.
            0 => link.sleep_up_to(&[2_500]).await,
            1 => {
                world.count(Event::WorkerRestarted);
                worker = Worker::new(&link);
            }
            2 => worker.acknowledge(true).await,
            3..20 => worker.acknowledge(false).await,
            // The next fetch carries the acknowledgements.
            _ => {}
        }
    }
}

impl Worker {
    pub(super) fn new(link: &Link) -> Worker {
        let instance = link.world.history.borrow_mut().new_instance();
        Worker {
            link: link.fork(),
            member_id: format!("worker-{instance}"),
            member_epoch: 0,
            next_heartbeat: link.reactor.now(),
            topics: BTreeMap::new(),
            assignment: Vec::new(),
            sessions: BTreeMap::new(),
            dead_letters: DeadLetters::default(),
        }
    }

    /// Works on the remaining records. Returns one that is still due. Call after the final reads,
    /// which establish the outcome of every transaction.
    pub(super) async fn drain(&mut self) -> Result<(), String> {
        let world = Rc::clone(&self.link.world);
        let mut due: Vec<(Partition, Offset)> = Vec::new();
        for partition in world.partitions() {
            let committed = world.history.borrow().committed_offsets(partition);
            let kept = match world.policy(partition) {
                _ if world.may_lose_deliveries(partition) => &[][..],
                Policy::Keep => &committed[..],
                // No later record has replaced the last one.
                Policy::Compaction => &committed[committed.len().saturating_sub(1)..],
                Policy::Retention => &[],
            };
            due.extend(kept.iter().map(|offset| (partition, *offset)));
        }
        let has_records = !due.is_empty();
        for _ in 0..DRAIN_FETCHES_MAX {
            due.retain(|record| world.deliveries.borrow().is_due(*record));
            if due.is_empty() || !self.poll().await {
                break;
            }
            self.acknowledge(false).await;
        }
        if let Some((partition, offset)) = due.first() {
            return Err(format!(
                "the share group lacks offset {offset} of {partition:?}"
            ));
        }
        if let Err(reason) = self.dead_letters.inspect(&mut self.link).await {
            // A new leader resumes the dead letters with the group's next fetch.
            self.poll().await;
            self.acknowledge(false).await;
            return Err(reason);
        }
        if has_records {
            world.count(Event::QueueDrained);
        }
        Ok(())
    }

    /// Sends a heartbeat if one is due, and fetches once. Returns whether records arrived.
    async fn poll(&mut self) -> bool {
        if self.link.reactor.now() >= self.next_heartbeat {
            self.next_heartbeat = self.link.reactor.now() + HEARTBEAT_INTERVAL;
            self.heartbeat().await;
        }
        let mut leaders: BTreeMap<NodeId, Vec<Partition>> = BTreeMap::new();
        for partition in self.assignment.clone() {
            if let Some(node) = self.link.route(Target::Leader(partition)).await {
                leaders.entry(node).or_default().push(partition);
            }
        }
        let mut has_records = false;
        for (node, partitions) in leaders {
            has_records |= self.fetch(node, &partitions).await == Some(true);
        }
        has_records
    }

    async fn heartbeat(&mut self) -> Option<()> {
        let world = Rc::clone(&self.link.world);
        if self.topics.len() < world.plan.topics.len() {
            let request = MetadataRequest::default().with_topics(None);
            let response = self.link.call(self.link.any_broker(), 12, &request).await?;
            let known = response.topics.iter().filter_map(|topic| {
                let planned = world.plan.topic(topic.name.as_ref()?.as_str())?;
                (planned.name != DEAD_LETTER_TOPIC).then_some((topic.topic_id, planned.name))
            });
            self.topics.extend(known);
        }
        (self.topics.len() == world.plan.topics.len()).then_some(())?;
        let names = self.topics.values().map(|name| topic_name(name));
        let request = ShareGroupHeartbeatRequest::default()
            .with_group_id(GroupId(text(SHARE_GROUP)))
            .with_member_id(text(&self.member_id))
            .with_member_epoch(self.member_epoch)
            .with_subscribed_topic_names(Some(names.collect()));
        // A lost response may have carried an assignment. Joining again repeats it.
        self.member_epoch = 0;
        let target = Target::ShareGroupCoordinator;
        let node = self.link.route(target).await?;
        let response = self.link.call(node, 1, &request).await?;
        let expired = [
            KafkaErrorCode::UNKNOWN_MEMBER_ID,
            KafkaErrorCode::FENCED_MEMBER_EPOCH,
            KafkaErrorCode::GROUP_ID_NOT_FOUND,
        ];
        let code = response.error_code;
        (self
            .link
            .result::<ShareGroupHeartbeatRequest>(target, code, &expired))
        .ok()?;
        self.member_epoch = response.member_epoch;
        let assigned = response.assignment?.topic_partitions;
        self.assignment.clear();
        for topic in assigned {
            let name = self.topics[&topic.topic_id];
            (self.assignment).extend(topic.partitions.iter().map(|index| (name, *index)));
        }
        Some(())
    }

    /// Returns whether records arrived, or `None` if the session has ended.
    async fn fetch(&mut self, node: NodeId, partitions: &[Partition]) -> Option<bool> {
        let world = Rc::clone(&self.link.world);
        let Session { epoch, mut unsent } = self.sessions.remove(&node).unwrap_or_default();
        for partition in partitions {
            unsent.entry(*partition).or_default();
        }
        let topics = self.topics.iter().map(|(id, name)| {
            let own = unsent.iter().filter(|(it, _)| it.0 == *name);
            let partitions = own.map(|(partition, types)| {
                let batches = types.iter().map(|(offset, kind)| {
                    fetch::AcknowledgementBatch::default()
                        .with_first_offset(*offset)
                        .with_last_offset(*offset)
                        .with_acknowledge_types(vec![*kind])
                });
                fetch::FetchPartition::default()
                    .with_partition_index(partition.1)
                    .with_acknowledgement_batches(batches.collect())
            });
            let topic = fetch::FetchTopic::default().with_topic_id(*id);
            topic.with_partitions(partitions.collect())
        });
        let request = ShareFetchRequest::default()
            .with_forgotten_topics_data(self.forgotten(epoch, &unsent))
            .with_group_id(Some(GroupId(text(SHARE_GROUP))))
            .with_member_id(Some(text(&self.member_id)))
            .with_share_session_epoch(epoch)
            .with_max_wait_ms(world.pick(&[0, 100]))
            .with_min_bytes(1)
            .with_max_bytes(256 << world.below(10))
            .with_max_records(world.pick(&[1, 5, 200]))
            .with_batch_size(world.pick(&[1, 200]))
            .with_topics(topics.filter(|it| !it.partitions.is_empty()).collect());
        let led = |partition| world.host.epoch_led_by(node, partition);
        let epochs: BTreeMap<Partition, Option<LeaderEpoch>> =
            (world.partitions().into_iter().map(|it| (it, led(it)))).collect();
        self.announce(&unsent);
        let sent_at = world.deliveries.borrow().now();
        let response = self.link.call(node, 1, &request).await?;
        (response.error_code == 0).then_some(())?;
        let mut received = Acknowledgements::new();
        for topic in &response.responses {
            for data in &topic.partitions {
                let partition = (self.topics[&topic.topic_id], data.partition_index);
                self.settle(partition, &unsent, data.acknowledge_error_code);
                if self.is_ok::<ShareFetchRequest>(partition, data.error_code, &[]) {
                    // A deposed leader may still deliver from its memory.
                    let is_current =
                        led(partition).is_some() && led(partition) == epochs[&partition];
                    let types = self.receive(partition, data, if is_current { sent_at } else { 0 });
                    received.extend((!types.is_empty()).then_some((partition, types)));
                }
            }
        }
        let (has_records, epoch, unsent) = (!received.is_empty(), epoch + 1, received);
        self.sessions.insert(node, Session { epoch, unsent });
        Some(has_records)
    }

    /// Returns the partitions that other brokers lead. Their errors would end every long poll.
    fn forgotten(&self, epoch: i32, fetched: &Acknowledgements) -> Vec<fetch::ForgottenTopic> {
        let topics = self.topics.iter().map(|(id, name)| {
            let others = self
                .assignment
                .iter()
                .filter(|it| it.0 == *name && !fetched.contains_key(it));
            fetch::ForgottenTopic::default()
                .with_topic_id(*id)
                .with_partitions(others.map(|it| it.1).collect())
        });
        topics
            .filter(|it| epoch > 0 && !it.partitions.is_empty())
            .collect()
    }

    /// Checks the acquired records, and decides how to acknowledge each offset.
    fn receive(
        &self,
        partition: Partition,
        data: &PartitionData,
        sent_at: u64,
    ) -> BTreeMap<Offset, i8> {
        let world = &self.link.world;
        let mut records = BTreeMap::new();
        for batch in BatchIter::new(
            data.records.as_deref().unwrap_or_default(),
            CrcCheck::Verify,
        ) {
            for record in RecordIter::new(batch.header(), batch.payload()).flatten() {
                let id = identify(record.value.unwrap_or_default());
                records.insert(record.offset, id.unwrap_or(RecordId::MAX));
            }
        }
        let mut types = BTreeMap::new();
        for acquired in &data.acquired_records {
            let range = acquired.first_offset..acquired.last_offset + 1;
            let (count, member) = (acquired.delivery_count, &self.member_id);
            (self.link).log(format_args!(
                "{member} acquired {range:?} of {partition:?} ({count})"
            ));
            world.count_if_remote(TieringEvent::RemoteDelivery, partition, range.start);
            let visible = records.range(range.clone()).map(|(at, id)| (*at, *id));
            let visible: BTreeMap<Offset, RecordId> = visible.collect();
            types.extend(range.clone().map(|offset| (offset, GAP)));
            if !world.may_lose(partition) {
                let policy = world.policy(partition);
                world.observe(|history| history.read((partition, policy), range, &visible));
            }
            for (offset, id) in visible {
                let mut deliveries = world.deliveries.borrow_mut();
                if let Err(violation) = deliveries.delivered((partition, offset), count, sent_at)
                    && !world.may_lose_deliveries(partition)
                {
                    world.fail(violation);
                }
                deliveries.identify((partition, offset), id);
                world.count(match count {
                    1 => Event::Delivered,
                    DELIVERY_COUNT_MAX => Event::LastDelivery,
                    _ => Event::Redelivered,
                });
                let kind = match world.below(12) {
                    _ if id.is_multiple_of(POISON_EVERY) => RELEASE,
                    0 => RELEASE,
                    1 => REJECT,
                    _ => ACCEPT,
                };
                types.insert(offset, kind);
            }
        }
        types
    }

    /// Sends the pending acknowledgements of every session with ShareAcknowledge.
    async fn acknowledge(&mut self, closes: bool) {
        for (node, mut session) in std::mem::take(&mut self.sessions) {
            if session.unsent.is_empty() && !closes {
                self.sessions.insert(node, session);
                continue;
            }
            let sent = std::mem::take(&mut session.unsent);
            let topics = self.topics.iter().map(|(id, name)| {
                let own = sent.iter().filter(|(it, _)| it.0 == *name);
                let partitions = own.map(|(partition, types)| {
                    acknowledge::AcknowledgePartition::default()
                        .with_partition_index(partition.1)
                        .with_acknowledgement_batches(runs(types))
                });
                let topic = acknowledge::AcknowledgeTopic::default().with_topic_id(*id);
                topic.with_partitions(partitions.collect())
            });
            let request = ShareAcknowledgeRequest::default()
                .with_group_id(Some(GroupId(text(SHARE_GROUP))))
                .with_member_id(Some(text(&self.member_id)))
                .with_share_session_epoch(if closes { -1 } else { session.epoch })
                .with_topics(topics.filter(|it| !it.partitions.is_empty()).collect());
            self.announce(&sent);
            let response = self.link.call(node, 1, &request).await;
            let Some(response) = response.filter(|it| it.error_code == 0) else {
                continue;
            };
            for topic in &response.responses {
                for data in &topic.partitions {
                    let partition = (self.topics[&topic.topic_id], data.partition_index);
                    self.settle(partition, &sent, data.error_code);
                }
            }
            session.epoch += 1;
            self.sessions.extend((!closes).then_some((node, session)));
        }
    }

    /// Reports to the checker which records may be finished from now on.
    fn announce(&self, sent: &Acknowledgements) {
        let mut deliveries = self.link.world.deliveries.borrow_mut();
        for (partition, types) in sent {
            finishing(types).for_each(|offset| {
                deliveries.processed((*partition, offset), types[&offset] == REJECT)
            });
        }
    }

    /// Handles the result of a partition's acknowledgements.
    fn settle(&mut self, partition: Partition, sent: &Acknowledgements, code: i16) {
        let Some(types) = sent.get(&partition).filter(|types| !types.is_empty()) else {
            return;
        };
        let world = Rc::clone(&self.link.world);
        if !self.is_ok::<ShareAcknowledgeRequest>(partition, code, &NOT_HELD) {
            return world.count(Event::AcknowledgementFailed);
        }
        let member = &self.member_id;
        (self.link).log(format_args!(
            "{member} acknowledged {types:?} of {partition:?}"
        ));
        for offset in finishing(types) {
            world.count(Event::Finished);
            world
                .deliveries
                .borrow_mut()
                .confirmed((partition, offset), types[&offset] == REJECT);
        }
    }

    fn is_ok<R: kafka_protocol::protocol::Request>(
        &mut self,
        partition: Partition,
        code: i16,
        expected: &[KafkaErrorCode],
    ) -> bool {
        let mut expected = expected.to_vec();
        // A share partition whose state is lost cannot be fetched.
        if self.link.world.may_lose_deliveries(partition) {
            expected.push(KafkaErrorCode::UNKNOWN_SERVER_ERROR);
        }
        let target = Target::Leader(partition);
        self.link.result::<R>(target, code, &expected).is_ok()
    }
}

/// Returns the offsets that are accepted or rejected.
fn finishing(types: &BTreeMap<Offset, i8>) -> impl Iterator<Item = Offset> {
    let finishing = types
        .iter()
        .filter(|(_, it)| [ACCEPT, REJECT].contains(*it));
    finishing.map(|(offset, _)| *offset)
}

/// Returns one batch for each run of consecutive offsets.
fn runs(types: &BTreeMap<Offset, i8>) -> Vec<acknowledge::AcknowledgementBatch> {
    let mut batches: Vec<acknowledge::AcknowledgementBatch> = Vec::new();
    for (&offset, &kind) in types {
        if batches.last().is_none_or(|it| it.last_offset + 1 != offset) {
            batches.push(acknowledge::AcknowledgementBatch::default().with_first_offset(offset));
        }
        let batch = batches.last_mut().expect("one was just added");
        batch.last_offset = offset;
        batch.acknowledge_types.push(kind);
    }
    batches
}

//! Consumers: `read_committed` fetches from leaders and followers, ListOffsets and OffsetFetch.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use ringlog_protocol::batch::{BatchIter, ControlRecord, CrcCheck, RecordIter};
use ringlog_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use ringlog_protocol::messages::fetch_response::PartitionData;
use ringlog_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use ringlog_protocol::messages::offset_fetch_request::OffsetFetchRequestTopic;
use ringlog_protocol::messages::{
    BrokerId, FetchRequest, GroupId, ListOffsetsRequest, OffsetFetchRequest,
};
use ringlog_protocol::types::{KafkaErrorCode, NodeId, Offset};

use super::event::Event;
use super::history::{OffsetKey, RecordId};
use super::link::{Link, Target};
use super::plan::{GROUP_COUNT, ID_COUNT, KEPT_TOPIC, Policy, group_id};
use super::session::value_of;
use super::world::{Partition, World};
use crate::Invariant;
use crate::tiering::TieringEvent;
use crate::wire::{text, topic_name};

const READ_COMMITTED: i8 = 1;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Bound {
    LogStart,
    LastStable,
    HighWatermark,
}

/// Reads random partitions and offsets until the fault phase ends.
pub(super) async fn run(mut link: Link) {
    let world = Rc::clone(&link.world);
    let mut positions: BTreeMap<Partition, Offset> = BTreeMap::new();
    while !world.host.is_healed() {
        link.sleep_up_to(&[10, 150]).await;
        if world.one_in(3) {
            let (group, id) = (
                world.below(GROUP_COUNT as u64),
                world.below(ID_COUNT as u64),
            );
            fetch_offset(&mut link, (group as usize, id as usize), !world.one_in(4)).await;
            continue;
        }
        let partition = world.pick(&world.partitions());
        let position = positions.entry(partition).or_default();
        match world.below(8) {
            0 => *position = world.below(*position as u64 + 1) as Offset,
            1 | 2 => {
                if let Some(end) = list_offset(&mut link, partition, Bound::LastStable).await {
                    *position = (end - world.below(12) as Offset).max(0);
                }
            }
            _ => {}
        }
        let node = if world.one_in(3) {
            Some(link.any_broker())
        } else {
            link.route(Target::Leader(partition)).await
        };
        if let Some(node) = node
            && let Some(next) = read(&mut link, node, partition, *position).await
        {
            *position = next;
        }
    }
}

pub(super) async fn list_offset(
    link: &mut Link,
    partition: Partition,
    bound: Bound,
) -> Option<Offset> {
    let listed = ListOffsetsPartition::default()
        .with_partition_index(partition.1)
        .with_timestamp(if bound == Bound::LogStart { -2 } else { -1 });
    let topic = ListOffsetsTopic::default()
        .with_name(topic_name(partition.0))
        .with_partitions(vec![listed]);
    let request = ListOffsetsRequest::default()
        .with_replica_id(BrokerId(-1))
        .with_isolation_level((bound == Bound::LastStable).into())
        .with_topics(vec![topic]);
    let target = Target::Leader(partition);
    let node = link.route(target).await?;
    let response = link.call(node, 7, &request).await?;
    let result = &response.topics[0].partitions[0];
    (link.result::<ListOffsetsRequest>(target, result.error_code, &[])).ok()?;
    if bound == Bound::LastStable {
        observe_stable(&link.world, partition, result.offset);
    }
    Some(result.offset)
}

fn observe_stable(world: &World, partition: Partition, end: Offset) {
    // Retention can move the last stable offset past the start of an open transaction.
    if world.policy(partition) != Policy::Retention && !world.may_lose(partition) {
        world.observe(|history| history.stable_up_to(partition, end));
    }
}

/// Fetches once from `node`, checks the response, and returns the next offset to read.
pub(super) async fn read(
    link: &mut Link,
    node: NodeId,
    partition: Partition,
    position: Offset,
) -> Option<Offset> {
    let (world, target) = (Rc::clone(&link.world), Target::Leader(partition));
    let fetched = FetchPartition::default()
        .with_partition(partition.1)
        .with_fetch_offset(position)
        .with_partition_max_bytes(256 << world.below(8));
    let topic = FetchTopic::default()
        .with_topic(topic_name(partition.0))
        .with_partitions(vec![fetched]);
    let request = FetchRequest::default()
        .with_max_wait_ms(world.pick(&[0, 50]))
        .with_min_bytes(1)
        .with_isolation_level(READ_COMMITTED)
        .with_topics(vec![topic]);
    let response = link.call(node, world.pick(&[11, 12]), &request).await?;
    let data = response.responses.first()?.partitions.first()?;
    if data.error_code == KafkaErrorCode::OFFSET_OUT_OF_RANGE.code() {
        let start = list_offset(link, partition, Bound::LogStart).await?;
        if start > position {
            world.count(Event::LogStartAdvanced);
        }
        return Some(start);
    }
    (link.result::<FetchRequest>(target, data.error_code, &[])).ok()?;
    let (next, visible) = consume(&world, data, position);
    let (stable, high_watermark) = (data.last_stable_offset, data.high_watermark);
    link.log(format_args!(
        "read {position}..{next} of {partition:?} on node {node}, stable to {stable} of \
         {high_watermark}"
    ));
    if stable > high_watermark || (next > position && next > stable) {
        world.host.fail(Invariant::HighWatermark.broken(format!(
            "{partition:?}: node {node} returned offsets {position}..{next} with the last stable \
             offset {stable} and the high watermark {high_watermark}"
        )));
    } else if stable < high_watermark {
        world.count(Event::ReadHeldBack);
    }
    if next > position {
        world.count_if_remote(TieringEvent::RemoteRead, partition, position);
        world.count_if_remote(TieringEvent::RemoteCommittedRead, partition, position);
    }
    observe_stable(&world, partition, stable);
    if !world.may_lose(partition) {
        let policy = world.policy(partition);
        world.observe(|history| history.read((partition, policy), position..next, &visible));
    }
    Some(next)
}

/// Applies the algorithm of Kafka's consumers. Returns the next offset and the visible records.
fn consume(
    world: &World,
    data: &PartitionData,
    position: Offset,
) -> (Offset, BTreeMap<Offset, RecordId>) {
    let aborted = data.aborted_transactions.iter().flatten();
    let mut aborted: BTreeSet<_> =
        (aborted.map(|it| (it.first_offset, it.producer_id.0))).collect();
    let (mut next, mut visible, mut aborting) = (position, BTreeMap::new(), BTreeSet::new());
    let bytes = data.records.as_deref().unwrap_or_default();
    for batch in BatchIter::new(bytes, CrcCheck::Verify) {
        let header = batch.header();
        if header.base_offset > next {
            world.count(Event::Compacted);
        }
        next = next.max(header.next_offset());
        let begun = aborted.extract_if(.., |(first, _)| *first <= header.last_offset());
        aborting.extend(begun.map(|(_, producer_id)| producer_id));
        let mut records = RecordIter::new(header, batch.payload()).flatten();
        if header.is_control() {
            if let Some(Ok(ControlRecord::EndTransaction { is_commit, .. })) =
                records.next().map(|record| ControlRecord::parse(&record))
                && !is_commit
            {
                aborting.remove(&header.producer_id);
            }
        } else if header.is_transactional() && aborting.contains(&header.producer_id) {
            world.count(Event::AbortedSkipped);
        } else {
            for record in records.filter(|record| record.offset >= position) {
                world.count(Event::CommittedRead);
                let id = identify(record.value.unwrap_or_default());
                visible.insert(record.offset, id.unwrap_or(RecordId::MAX));
            }
        }
    }
    (next, visible)
}

pub(super) fn identify(value: &[u8]) -> Option<RecordId> {
    let id = u64::from_be_bytes(*value.first_chunk()?) as RecordId;
    (value == value_of(id)).then_some(id)
}

/// Fetches and checks one committed offset. Returns `None` if the request fails.
pub(super) async fn fetch_offset(link: &mut Link, key: OffsetKey, is_stable: bool) -> Option<()> {
    let (world, (group, id)) = (Rc::clone(&link.world), key);
    let topic = OffsetFetchRequestTopic::default()
        .with_name(topic_name(KEPT_TOPIC))
        .with_partition_indexes(vec![id as i32]);
    let request = OffsetFetchRequest::default()
        .with_group_id(GroupId(text(&group_id(group))))
        .with_topics(Some(vec![topic]))
        .with_require_stable(is_stable);
    let (target, partition) = (
        Target::GroupCoordinator(group),
        world.offsets_partition(group),
    );
    let node = link.route(target).await?;
    let epoch = world.host.epoch_led_by(node, partition);
    let commit_count = world.history.borrow().offset_commit_count(key);
    let response = link.call(node, 7, &request).await?;
    (link.result::<OffsetFetchRequest>(target, response.error_code, &[])).ok()?;
    let result = &response.topics[0].partitions[0];
    if result.error_code == KafkaErrorCode::UNSTABLE_OFFSET_COMMIT.code() {
        world.count(Event::UnstableOffset);
        return None;
    }
    (link.result::<OffsetFetchRequest>(target, result.error_code, &[])).ok()?;
    let offset = result.committed_offset;
    link.log(format_args!("node {node} has offset {offset} for {key:?}"));
    if !world.may_lose(partition) {
        // A deposed coordinator may return an earlier offset.
        let is_current = epoch.is_some() && epoch == world.host.epoch_led_by(node, partition);
        let mut settled_count = 0;
        if is_stable && is_current {
            world.count(Event::StableOffset);
            settled_count = commit_count;
        }
        world.observe(|history| history.offset_fetched(key, offset, settled_count));
    }
    Some(())
}

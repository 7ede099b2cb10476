//! Consumers, which read from leaders and followers and check every record.

use std::collections::BTreeMap;
use std::rc::Rc;

use ringlog_protocol::batch::{BatchIter, BatchView, CrcCheck, RecordIter, ScanEnd};
use ringlog_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use ringlog_protocol::messages::fetch_response::PartitionData;
use ringlog_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use ringlog_protocol::messages::{BrokerId, FetchRequest, ListOffsetsRequest};
use ringlog_protocol::to_uuid;
use ringlog_protocol::types::{KafkaErrorCode, NodeId, Offset, TopicIdPartition};

use super::link::{Link, Route, topic_name};
use super::record;
use crate::cluster::checker::{PartitionRecords, Verdict};
use crate::cluster::event::Event;
use crate::cluster::plan::{Cleanup, TopicPlan};
use crate::cluster::shared::Shared;
use crate::tiering::TieringEvent;

const LATEST: i64 = -1;
const EARLIEST: i64 = -2;

/// Reads random partitions until the fault phase ends.
pub(super) async fn run(mut link: Link) {
    let mut positions: BTreeMap<TopicIdPartition, Offset> = BTreeMap::new();
    while !link.shared.is_healed.get() {
        link.sleep_up_to(150).await;
        let topic = link.shared.pick(link.shared.plan.topics());
        let index = link.shared.below(topic.partition_count as u64) as i32;
        let Some(route) = link.route(topic.name, index).await else {
            continue;
        };
        // ListOffsets names topics, so its response might describe another topic of this name.
        if topic.cleanup != Cleanup::DeleteTopic {
            let which = link.shared.pick(&[LATEST, LATEST, EARLIEST]);
            list_offset(&mut link, &topic, &route, which).await;
            if topic.local_retention.is_some() && link.shared.one_in(4) {
                look_up_by_time(&mut link, &topic, &route).await;
            }
        }
        let position = positions.entry(route.partition).or_default();
        if link.shared.one_in(6) {
            *position = link.shared.below(*position as u64 + 1) as Offset;
        }
        let node = if link.shared.one_in(2) {
            route.leader
        } else {
            link.shared.pick(&route.replicas)
        };
        if let Some(next) = read(&mut link, &topic, &route, node, *position).await {
            *position = next;
        }
    }
}

/// Reads every partition from its leader, from the log start offset to the latest offset.
pub(in crate::cluster) async fn read_everything(mut link: Link) {
    for topic in link.shared.plan.topics().to_vec() {
        for index in 0..topic.partition_count {
            while read_partition(&mut link, &topic, index).await.is_none() {
                link.back_off().await;
            }
        }
    }
}

async fn read_partition(link: &mut Link, topic: &TopicPlan, index: i32) -> Option<()> {
    let route = link.route(topic.name, index).await?;
    let end = list_offset(link, topic, &route, LATEST).await?;
    let mut position = list_offset(link, topic, &route, EARLIEST).await?;
    while position < end {
        let next = read(link, topic, &route, route.leader, position).await?;
        if next == position {
            // The response did not wait for a download.
            link.back_off().await;
        }
        position = next;
    }
    Some(())
}

/// Looks up the timestamp of a record that was read.
async fn look_up_by_time(link: &mut Link, topic: &TopicPlan, route: &Route) -> Option<()> {
    let (shared, of) = (Rc::clone(&link.shared), route.partition);
    let (wanted, floor) = with_records(&shared, of, |records| {
        let end = records.timestamps.keys().last()?;
        let mut later = (records.timestamps).range(shared.below(*end as u64 + 1) as Offset..);
        Some((*later.next()?.1, records.deleted_end))
    })?;
    let found = request_offset(link, topic, route, wanted).await?;
    // The record may have been deleted meanwhile.
    let start = list_offset(link, topic, route, EARLIEST).await?;
    if is_reliable(&shared, route) {
        let verdict = with_records(&shared, of, |records| {
            if (0..floor).contains(&found) {
                return Err(format!(
                    "a lookup by time returned the deleted offset {found}"
                ));
            }
            records.found_by_time(wanted, found, start.max(records.deletable_end))
        });
        shared.check_partition(of, verdict);
        let store = shared.store.as_ref().filter(|_| found >= 0)?;
        store.count_if_remote(
            TieringEvent::RemoteLookup,
            (topic.name, of.partition),
            found,
        );
    }
    Some(())
}

/// Returns whether the route's leader still leads, and the partition must keep its records.
fn is_reliable(shared: &Shared, route: &Route) -> bool {
    let epoch = shared
        .metadata()
        .epoch_led_by(route.leader, route.partition);
    epoch == Some(route.leader_epoch) && !shared.may_lose(route.partition)
}

async fn request_offset(
    link: &mut Link,
    topic: &TopicPlan,
    route: &Route,
    which: i64,
) -> Option<Offset> {
    let partition = ListOffsetsPartition::default()
        .with_partition_index(route.partition.partition)
        .with_current_leader_epoch(route.leader_epoch)
        .with_timestamp(which);
    let listed = ListOffsetsTopic::default()
        .with_name(topic_name(topic.name))
        .with_partitions(vec![partition]);
    let request = ListOffsetsRequest::default()
        .with_replica_id(BrokerId(-1))
        .with_topics(vec![listed]);
    let response = link.call(route.leader, 7, request).await?;
    let result = &response.topics[0].partitions[0];
    link.succeeded("ListOffsets", result.error_code, &[])
        .then_some(result.offset)
}

async fn list_offset(
    link: &mut Link,
    topic: &TopicPlan,
    route: &Route,
    which: i64,
) -> Option<Offset> {
    let of = route.partition;
    let floor = with_records(&link.shared, of, |records| match which {
        LATEST => records.committed_end,
        _ => records.deleted_end,
    });
    let offset = request_offset(link, topic, route, which).await?;
    let shared = &link.shared;
    if is_reliable(shared, route) {
        let name = if which == LATEST {
            "latest"
        } else {
            "earliest"
        };
        if offset < floor {
            let text = format!("the {name} offset went back from {floor} to {offset}");
            shared.check_partition(of, Err(text));
        }
        if which == LATEST {
            shared.count(Event::LatestOffsetChecked);
            with_records(shared, of, |it| {
                it.committed_end = it.committed_end.max(offset)
            });
        } else {
            check_log_start(shared, topic, of, offset);
        }
    }
    Some(offset)
}

/// Only DeleteRecords and retention may advance a log start offset.
pub(super) fn check_log_start(
    shared: &Shared,
    topic: &TopicPlan,
    of: TopicIdPartition,
    start: Offset,
) {
    let deletable_end = with_records(shared, of, |records| {
        if topic.cleanup == Cleanup::Retention {
            records.deletable_end = records.deletable_end.max(start);
        }
        records.deletable_end
    });
    if start > deletable_end && !shared.may_lose(of) {
        let text = format!("the log starts at {start}, but must keep offset {deletable_end}");
        shared.check_partition(of, Err(text));
    }
}

/// Fetches once from `node`, and returns the next offset to read.
async fn read(
    link: &mut Link,
    topic: &TopicPlan,
    route: &Route,
    node: NodeId,
    position: Offset,
) -> Option<Offset> {
    let of = route.partition;
    let partition = FetchPartition::default()
        .with_partition(of.partition)
        .with_current_leader_epoch(link.shared.pick(&[route.leader_epoch, -1]))
        .with_fetch_offset(position)
        .with_partition_max_bytes(1_024 << link.shared.below(5));
    let fetched = FetchTopic::default()
        .with_topic_id(to_uuid(of.topic_id))
        .with_partitions(vec![partition]);
    let request = FetchRequest::default()
        .with_max_wait_ms(link.shared.pick(&[0, 50]))
        .with_min_bytes(1)
        .with_topics(vec![fetched]);
    let response = link.call(node, 15, request).await?;
    if !link.succeeded("Fetch", response.error_code, &[]) {
        return None;
    }
    let data = response.responses.first()?.partitions.first()?;
    if data.error_code == KafkaErrorCode::OFFSET_OUT_OF_RANGE.code() {
        let start = match topic.cleanup {
            Cleanup::DeleteTopic => 0,
            _ => list_offset(link, topic, route, EARLIEST).await?,
        };
        if start > position {
            link.shared.count(Event::LogStartAdvanced);
        }
        return Some(start);
    }
    if data.error_code == KafkaErrorCode::CORRUPT_MESSAGE.code() && node == route.leader {
        check_corruption(&link.shared, route, position);
    }
    if !link.succeeded("Fetch", data.error_code, &[]) {
        return None;
    }
    let shared = &link.shared;
    check_log_start(shared, topic, of, data.log_start_offset);
    let mut read = Read {
        shared,
        is_compacted: topic.cleanup == Cleanup::Compaction,
        may_lose: shared.may_lose(of),
        next: position,
    };
    let verdict = with_records(shared, of, |records| read.check(records, data));
    let verdict = verdict.map_err(|text| format!("in a fetch from node {node}, {text}"));
    shared.check_partition(of, verdict);
    if read.next > position {
        shared.count(if node == route.leader {
            Event::LeaderRead
        } else {
            Event::FollowerRead
        });
        if let Some(store) = &shared.store {
            store.count_if_remote(
                TieringEvent::RemoteRead,
                (topic.name, of.partition),
                position,
            );
        }
    }
    Some(read.next)
}

/// Consumers fail on CORRUPT_MESSAGE, so a race with the deletion of an object must not cause it.
fn check_corruption(shared: &Shared, route: &Route, position: Offset) {
    let is_intact = (shared.store.as_ref()).is_some_and(|store| !store.has_corrupted_reads())
        && shared.count_of(Event::ReplicaCorrupted) == 0;
    let is_deleted = (shared.metadata().deleted).contains(&route.partition.topic_id);
    if is_intact && !is_deleted && is_reliable(shared, route) {
        let text = format!("a fetch of the intact offset {position} failed with CORRUPT_MESSAGE");
        shared.check_partition(route.partition, Err(text));
    }
}

fn with_records<T>(
    shared: &Shared,
    of: TopicIdPartition,
    use_them: impl FnOnce(&mut PartitionRecords) -> T,
) -> T {
    use_them(shared.records.borrow_mut().entry(of).or_default())
}

/// Checks one Fetch response.
struct Read<'a> {
    shared: &'a Shared,
    is_compacted: bool,
    may_lose: bool,
    next: Offset,
}

impl Read<'_> {
    fn check(&mut self, records: &mut PartitionRecords, data: &PartitionData) -> Verdict {
        let high_watermark = data.high_watermark;
        records.committed_end = records.committed_end.max(high_watermark);
        let bytes = data.records.as_deref().unwrap_or_default();
        let mut batches = BatchIter::new(bytes, CrcCheck::Verify);
        for batch in &mut batches {
            let last = batch.header().last_offset();
            if last >= high_watermark {
                return Err(format!(
                    "offset {last} is not below the high watermark {high_watermark}"
                ));
            }
            self.check_batch(records, &batch)?;
        }
        // Batches in the page cache are not verified again, so a client's CRC check finds these.
        let may_be_corrupt = self.shared.count_of(Event::ReplicaCorrupted) > 0;
        match batches.end() {
            Some(ScanEnd::Corrupt(_)) if may_be_corrupt => Ok(()),
            Some(end @ (ScanEnd::Corrupt(_) | ScanEnd::Zeros)) => {
                Err(format!("the records end with {end:?}"))
            }
            _ => Ok(()),
        }
    }

    fn check_batch(&mut self, records: &mut PartitionRecords, batch: &BatchView<'_>) -> Verdict {
        let header = batch.header();
        for read in RecordIter::new(header, batch.payload()) {
            let read = read.map_err(|error| error.to_string())?;
            let id = record::identify(&read, records);
            let id = id.ok_or_else(|| format!("no producer sent {read:?}"))?;
            records.written_in(header.partition_leader_epoch, read.offset, id)?;
            if !self.may_lose {
                records.commit(read.offset, id)?;
                records.timestamps.insert(read.offset, read.timestamp);
            }
            self.skip_to(records, read.offset)?;
            self.next = self.next.max(read.offset + 1);
        }
        self.skip_to(records, header.next_offset())
    }

    fn skip_to(&mut self, records: &PartitionRecords, offset: Offset) -> Verdict {
        let skipped = self.next..offset;
        if skipped.is_empty() {
            return Ok(());
        }
        if !self.is_compacted {
            return Err(format!("offsets {skipped:?} are missing"));
        }
        self.next = offset;
        self.shared.count(Event::Compacted);
        if self.may_lose {
            Ok(())
        } else {
            records.compacted(skipped)
        }
    }
}

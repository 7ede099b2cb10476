//! Builds the topics and brokers of a snapshot from the responses of one poll.

use std::collections::BTreeMap;
use std::sync::Arc;

use ringlog_client::client::TopicView;
use ringlog_protocol::RemoteLog;
use ringlog_protocol::messages::{DescribeLogDirsResponse, ListOffsetsResponse};
use ringlog_protocol::types::{NodeId, Offset, PartitionIndex};

use super::collector::Responses;
use super::error::KafkaError;
use super::snapshot::{Disk, Move, Partition, Snapshot, Topic};

/// What one broker reported about its logs.
pub(super) struct Logs {
    pub(super) starts: Result<ListOffsetsResponse, KafkaError>,
    /// Of the partitions of tiered topics, if the broker leads any.
    pub(super) local_starts: Option<Result<ListOffsetsResponse, KafkaError>>,
    pub(super) ends: Result<ListOffsetsResponse, KafkaError>,
    pub(super) directories: Result<DescribeLogDirsResponse, KafkaError>,
}

/// `seconds` have passed since the previous snapshot.
pub(super) fn build(snapshot: &mut Snapshot, from: &Responses, previous: &Snapshot, seconds: f64) {
    for view in &from.topics {
        let topic = topic_of(view, previous.topics.get(&view.name));
        snapshot.topics.insert(Arc::clone(&topic.name), topic);
    }
    let mut copied = BTreeMap::new();
    for (&node, logs) in &from.logs {
        set_offsets(snapshot, &logs.starts, |it| &mut it.start_offset);
        set_offsets(snapshot, &logs.ends, |it| &mut it.end_offset);
        if let Some(local_starts) = &logs.local_starts {
            set_offsets(snapshot, local_starts, |it| &mut it.local_start_offset);
        }
        if let Ok(directories) = &logs.directories {
            set_sizes(snapshot, node, directories, &mut copied);
        }
        if let Some(error) = logs.ends.as_ref().and(logs.directories.as_ref()).err() {
            snapshot.warnings.push(format!("broker {node}: {error}"));
        }
        if let (Err(KafkaError::Unavailable(_)), Some(broker)) =
            (&logs.ends, snapshot.brokers.get_mut(&node))
        {
            broker.is_up = false;
        }
    }
    for topic in snapshot.topics.values_mut() {
        let earlier = previous.topics.get(&topic.name);
        summarize(topic, earlier.filter(|it| it.id == topic.id), seconds);
    }
    for (key, reassignment) in &from.reassignments {
        let partition = snapshot.partition(&key.topic, key.partition);
        let size = partition.map_or(0, |partition| partition.size);
        let copy = |node: &NodeId| copied.get(&(&*key.topic, key.partition, *node)).copied();
        let least = reassignment.adding.iter().map(|it| copy(it).unwrap_or(0));
        let share = least.min().unwrap_or(size) as f64 / size.max(1) as f64;
        snapshot.moves.push(Move {
            topic: Arc::clone(&key.topic),
            partition: key.partition,
            from: reassignment.original(),
            to: reassignment.target(),
            copied_percent: share.min(1.0) * 100.0,
        });
    }
    count_by_broker(snapshot, previous);
    count_totals(snapshot);
}

/// Starts from the previous offsets and sizes, which remain if a leader does not respond.
fn topic_of(view: &TopicView, earlier: Option<&Topic>) -> Topic {
    let id = view.topic_id.to_string();
    let earlier = earlier.filter(|earlier| earlier.id == id);
    let partitions = view.partitions.iter().map(|partition| {
        let earlier = earlier.and_then(|topic| topic.partition(partition.partition));
        Partition {
            index: partition.partition,
            leader: partition.leader,
            replicas: partition.replicas.clone(),
            isr: partition.isr.clone(),
            start_offset: earlier.and_then(|it| it.start_offset),
            local_start_offset: earlier.and_then(|it| it.local_start_offset),
            end_offset: earlier.and_then(|it| it.end_offset),
            size: earlier.map_or(0, |it| it.size),
            remote_size: earlier.and_then(|it| it.remote_size),
            ..Partition::default()
        }
    });
    Topic {
        name: Arc::clone(&view.name),
        id,
        is_internal: view.is_internal,
        is_tiered: earlier.is_some_and(|it| it.is_tiered),
        partitions: partitions.collect(),
        ..Topic::default()
    }
}

fn partition_mut(topic: &mut Topic, index: PartitionIndex) -> Option<&mut Partition> {
    topic.partitions.get_mut(usize::try_from(index).ok()?)
}

fn set_offsets(
    snapshot: &mut Snapshot,
    response: &Result<ListOffsetsResponse, KafkaError>,
    field: fn(&mut Partition) -> &mut Option<Offset>,
) {
    for listed in response.iter().flat_map(|response| &response.topics) {
        let Some(topic) = snapshot.topics.get_mut(listed.name.as_str()) else {
            continue;
        };
        for found in &listed.partitions {
            if let Some(partition) = partition_mut(topic, found.partition_index)
                && found.error_code == 0
                && found.offset >= 0
            {
                *field(partition) = Some(found.offset);
            }
        }
    }
}

/// `copied` receives the sizes of the replicas that are not in sync.
fn set_sizes<'a>(
    snapshot: &mut Snapshot,
    node: NodeId,
    response: &'a DescribeLogDirsResponse,
    copied: &mut BTreeMap<(&'a str, PartitionIndex, NodeId), u64>,
) {
    for directory in &response.results {
        let mut disk = Disk {
            path: directory.log_dir.to_string(),
            is_online: directory.error_code == 0,
            total_bytes: u64::try_from(directory.total_bytes).ok(),
            usable_bytes: u64::try_from(directory.usable_bytes).ok(),
            ..Disk::default()
        };
        for listed in &directory.topics {
            let Some(topic) = snapshot.topics.get_mut(listed.name.as_str()) else {
                continue;
            };
            for replica in &listed.partitions {
                let size = u64::try_from(replica.partition_size).unwrap_or(0);
                disk.size += size;
                disk.replicas += 1;
                topic.size += size;
                let index = replica.partition_index;
                match partition_mut(topic, index).filter(|_| !replica.is_future_key) {
                    Some(partition) if partition.leader == Some(node) => {
                        let remote = RemoteLog::from_tags(&replica.unknown_tagged_fields);
                        partition.size = size;
                        partition.remote_size = remote.and_then(|it| it.size);
                        topic.is_tiered = remote.is_some();
                    }
                    Some(partition) if !partition.isr.contains(&node) => {
                        copied.insert((listed.name.as_str(), index, node), size);
                    }
                    _ => {}
                }
            }
        }
        if let Some(broker) = snapshot.brokers.get_mut(&node) {
            broker.size += disk.size;
            broker.disks.push(disk);
        }
    }
}

fn summarize(topic: &mut Topic, earlier: Option<&Topic>, seconds: f64) {
    for partition in &mut topic.partitions {
        if !topic.is_tiered {
            (partition.local_start_offset, partition.remote_size) = (None, None);
        }
        if let Some(earlier) = earlier.and_then(|topic| topic.partition(partition.index)) {
            set_rates(partition, earlier, seconds);
        }
        topic.records += partition.records();
        topic.records_per_second += partition.records_per_second.get();
        topic.bytes_per_second += partition.bytes_per_second.get();
        topic.under_replicated += usize::from(partition.is_under_replicated());
        topic.offline += usize::from(partition.leader.is_none());
    }
    if topic.is_tiered {
        topic.remote_size = topic.partitions.iter().map(|it| it.remote_size).sum();
    }
    topic.partition_count = topic.partitions.len();
    // A partition has extra replicas while it is being reassigned.
    let factors = topic.partitions.iter().map(|it| it.replicas.len());
    topic.replication_factor = factors.min().unwrap_or(0);
}

/// The client API reports no byte counters, so the byte rate comes from the growth of the log.
fn set_rates(partition: &mut Partition, earlier: &Partition, seconds: f64) {
    let Some((end, earlier_end)) = partition.end_offset.zip(earlier.end_offset) else {
        return;
    };
    let records = (end - earlier_end).max(0) as f64;
    let has_only_grown = partition.start_offset == earlier.start_offset
        && partition.local_start_offset == earlier.local_start_offset
        && partition.leader == earlier.leader
        && partition.size >= earlier.size;
    let bytes = if has_only_grown {
        (partition.size - earlier.size) as f64
    } else {
        records * partition.size as f64 / partition.local_records().max(1) as f64
    };
    partition.records_per_second = earlier.records_per_second.updated(records, seconds);
    partition.bytes_per_second = earlier.bytes_per_second.updated(bytes, seconds);
}

fn count_by_broker(snapshot: &mut Snapshot, previous: &Snapshot) {
    for topic in snapshot.topics.values() {
        for partition in &topic.partitions {
            for (position, &id) in partition.replicas.iter().enumerate() {
                // Kafka before 4.0 does not list a broker that is down.
                let broker = snapshot.brokers.entry(id).or_default();
                broker.id = id;
                broker.replicas += 1;
                broker.preferred_leaders += usize::from(position == 0);
                broker.out_of_sync += usize::from(!partition.isr.contains(&id));
                broker.leaders += usize::from(partition.leader == Some(id));
                if partition.leader == Some(id) && !topic.is_internal {
                    broker.records_per_second += partition.records_per_second.get();
                    broker.bytes_per_second += partition.bytes_per_second.get();
                }
            }
        }
    }
    for broker in snapshot.brokers.values_mut() {
        if let Some(earlier) = previous.brokers.get(&broker.id)
            && broker.address.is_empty()
        {
            broker.address.clone_from(&earlier.address);
        }
    }
}

fn count_totals(snapshot: &mut Snapshot) {
    let totals = &mut snapshot.totals;
    for broker in snapshot.brokers.values() {
        totals.brokers_up += usize::from(broker.is_up);
        totals.brokers_down += usize::from(!broker.is_up);
        totals.records_per_second += broker.records_per_second;
        totals.bytes_per_second += broker.bytes_per_second;
    }
    for topic in snapshot.topics.values() {
        totals.topics += usize::from(!topic.is_internal);
        totals.partitions += topic.partition_count;
        if topic.is_internal {
            totals.internal_partitions += topic.partition_count;
        }
        totals.under_replicated += topic.under_replicated;
        totals.offline += topic.offline;
        totals.size += topic.size;
    }
}

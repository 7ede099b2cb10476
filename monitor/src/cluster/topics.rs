//! Builds the topics and brokers of a snapshot from the responses of one poll.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ringlog_client::client::{Admin, Reassignment, TopicView};
use ringlog_protocol::messages::DescribeLogDirsResponse;
use ringlog_protocol::types::{KafkaErrorCode, NodeId, Offset, PartitionIndex, TopicPartition};
use ringlog_protocol::{LogDirUsage, RemoteLog};

use super::bridge::ListedOffsets;
use super::collector::Responses;
use super::error::KafkaError;
use super::handle::Cluster;
use super::rate::Rate;
use super::snapshot::{Disk, Move, Partition, Snapshot, Topic};

/// What one broker reported about its logs.
pub(super) struct Logs {
    pub(super) starts: Result<ListedOffsets, KafkaError>,
    /// Of the partitions of tiered topics, if the broker leads any.
    pub(super) local_starts: Option<Result<ListedOffsets, KafkaError>>,
    pub(super) ends: Result<ListedOffsets, KafkaError>,
    pub(super) directories: Result<DescribeLogDirsResponse, KafkaError>,
}

/// The sizes of the replicas that are not in sync.
type Copied<'a> = BTreeMap<(&'a str, PartitionIndex, NodeId), u64>;

impl Cluster {
    /// Asks a broker for the partitions and replicas of these topics, or of all. A change needs
    /// them, because the snapshot can be out of date. Offsets and sizes are unknown, and topics
    /// that do not exist are omitted.
    pub async fn current_topics(
        &self,
        names: Option<Vec<Arc<str>>>,
    ) -> Result<Vec<Topic>, KafkaError> {
        let describe = async move |admin: Admin| {
            let names: Option<Vec<&str>> =
                (names.as_ref()).map(|names| names.iter().map(|name| &**name).collect());
            admin.describe_topics(names.as_deref()).await
        };
        let mut topics = Vec::new();
        for view in self.admin(describe).await? {
            if view.error != KafkaErrorCode::UNKNOWN_TOPIC_OR_PARTITION {
                KafkaError::check(view.error.code(), || format!("topic `{}`", view.name))?;
                topics.push(topic_of(&view, None));
            }
        }
        Ok(topics)
    }

    /// As [`Cluster::current_topics`], for a topic that must exist.
    pub async fn current_topic(&self, name: &str) -> Result<Topic, KafkaError> {
        let topic = self.current_topics(Some(vec![name.into()])).await?.pop();
        topic.ok_or_else(|| KafkaError::Rejected(format!("topic `{name}` does not exist")))
    }
}

/// `seconds` have passed since the previous snapshot.
pub(super) fn build(snapshot: &mut Snapshot, from: &Responses, previous: &Snapshot, seconds: f64) {
    for view in &from.topics {
        let topic = topic_of(view, previous.topics.get(&view.name));
        snapshot.topics.insert(Arc::clone(&topic.name), topic);
    }
    let mut copied = Copied::new();
    let mut measured = BTreeSet::new();
    for (&node, logs) in &from.logs {
        set_offsets(snapshot, &logs.starts, |it, start| {
            it.start_offset = Some(start);
        });
        set_offsets(snapshot, &logs.ends, |it, end| {
            it.end_offset = Some(end);
            it.is_stale = false;
        });
        if let Some(local_starts) = &logs.local_starts {
            set_offsets(snapshot, local_starts, |it, start| {
                it.local_start_offset = Some(start);
            });
        }
        if let Ok(directories) = &logs.directories {
            set_sizes(snapshot, node, directories, &mut copied);
            measured.insert(node);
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
        let earlier = earlier.filter(|it| it.id == topic.id);
        topic.size = total_size(topic, earlier, &measured);
        summarize(topic, earlier, seconds);
    }
    snapshot.moves = match &from.reassignments {
        Some(all) => moves(snapshot, all, &copied),
        None => previous.moves.clone(),
    };
    count_by_broker(snapshot, previous);
    count_totals(snapshot);
}

fn moves(
    snapshot: &Snapshot,
    reassignments: &BTreeMap<TopicPartition, Reassignment>,
    copied: &Copied,
) -> Vec<Move> {
    let moves = reassignments.iter().map(|(key, reassignment)| {
        let partition = snapshot.partition(&key.topic, key.partition);
        let percent = |size: u64| {
            let is_behind = |node: &&NodeId| partition.is_some_and(|it| !it.isr.contains(node));
            let copy = |node: &NodeId| copied.get(&(&*key.topic, key.partition, *node)).copied();
            let copies = reassignment.adding.iter().filter(is_behind);
            let least = copies.map(|it| copy(it).unwrap_or(0)).min();
            (least.unwrap_or(size) as f64 / size.max(1) as f64).min(1.0) * 100.0
        };
        Move {
            topic: Arc::clone(&key.topic),
            partition: key.partition,
            from: reassignment.original(),
            to: reassignment.target(),
            copied_percent: partition.and_then(|it| it.size).map(percent),
        }
    });
    moves.collect()
}

/// Starts from the previous offsets, which remain if a leader does not respond.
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
            is_stale: true,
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
        partition_count: view.partitions.len(),
        ..Topic::default()
    }
}

fn partition_mut(topic: &mut Topic, index: PartitionIndex) -> Option<&mut Partition> {
    topic.partitions.get_mut(usize::try_from(index).ok()?)
}

fn set_offsets(
    snapshot: &mut Snapshot,
    response: &Result<ListedOffsets, KafkaError>,
    set: fn(&mut Partition, Offset),
) {
    for (key, offset) in response.iter().flatten() {
        if let Ok(Some(offset)) = offset
            && let Some(topic) = snapshot.topics.get_mut(&key.topic)
            && let Some(partition) = partition_mut(topic, key.partition)
        {
            set(partition, *offset);
        }
    }
}

fn set_sizes<'a>(
    snapshot: &mut Snapshot,
    node: NodeId,
    response: &'a DescribeLogDirsResponse,
    copied: &mut Copied<'a>,
) {
    let mut disks = Vec::new();
    let mut broker_size = 0;
    for directory in &response.results {
        let mut disk_size = 0;
        let mut replicas = 0;
        for listed in &directory.topics {
            let Some(topic) = snapshot.topics.get_mut(listed.name.as_str()) else {
                continue;
            };
            for replica in &listed.partitions {
                let size = u64::try_from(replica.partition_size).unwrap_or(0);
                disk_size += size;
                replicas += 1;
                *topic.broker_sizes.entry(node).or_default() += size;
                let index = replica.partition_index;
                match partition_mut(topic, index).filter(|_| !replica.is_future_key) {
                    Some(partition) if partition.leader == Some(node) => {
                        let remote = RemoteLog::from_tags(&replica.unknown_tagged_fields);
                        partition.size = Some(size);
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
        let usage = LogDirUsage::from_tags(&directory.unknown_tagged_fields);
        let is_online = directory.error_code == 0;
        broker_size += disk_size;
        disks.push(Disk {
            path: directory.log_dir.to_string(),
            is_online,
            is_full: usage.is_some_and(|it| it.is_full),
            total_bytes: u64::try_from(directory.total_bytes).ok(),
            usable_bytes: u64::try_from(directory.usable_bytes).ok(),
            reserved_bytes: usage.map(|it| it.reserved_bytes),
            size: is_online.then_some(disk_size),
            replicas: is_online.then_some(replicas),
        });
    }
    if let Some(broker) = snapshot.brokers.get_mut(&node) {
        broker.size = Some(broker_size);
        broker.disks = disks;
    }
}

/// Adds the last known sizes on the brokers that are not among `measured`, and sums up all.
fn total_size(
    topic: &mut Topic,
    earlier: Option<&Topic>,
    measured: &BTreeSet<NodeId>,
) -> Option<u64> {
    let mut is_known = true;
    for node in topic.partitions.iter().flat_map(|it| &it.replicas) {
        let size = if measured.contains(node) {
            Some(0)
        } else {
            earlier.and_then(|it| it.broker_sizes.get(node).copied())
        };
        match size {
            Some(size) => _ = topic.broker_sizes.entry(*node).or_insert(size),
            None => is_known = false,
        }
    }
    is_known.then(|| topic.broker_sizes.values().sum())
}

fn summarize(topic: &mut Topic, earlier: Option<&Topic>, seconds: f64) {
    let unread = Partition::default();
    for partition in &mut topic.partitions {
        if !topic.is_tiered {
            (partition.local_start_offset, partition.remote_size) = (None, None);
        }
        let earlier = earlier.and_then(|topic| topic.partition(partition.index));
        set_rates(partition, earlier.unwrap_or(&unread), seconds);
        topic.under_replicated += usize::from(partition.is_under_replicated());
        topic.offline += usize::from(partition.leader.is_none());
    }
    let partitions = topic.partitions.iter();
    topic.records = partitions.clone().map(Partition::records).sum();
    [topic.records_per_second, topic.bytes_per_second] = rates(partitions.clone());
    if topic.is_tiered {
        topic.remote_size = partitions.clone().map(|it| it.remote_size).sum();
    }
    // A partition has extra replicas while it is being reassigned.
    topic.replication_factor = partitions.map(|it| it.replicas.len()).min().unwrap_or(0);
}

/// Returns the records and the bytes per second.
fn rates<'a>(partitions: impl Iterator<Item = &'a Partition> + Clone) -> [Option<f64>; 2] {
    [
        Rate::sum(partitions.clone().map(|it| it.records_per_second)),
        Rate::sum(partitions.map(|it| it.bytes_per_second)),
    ]
}

fn set_rates(partition: &mut Partition, earlier: &Partition, seconds: f64) {
    let (records, bytes) = match partition.end_offset.zip(earlier.end_offset) {
        // Nothing can be written without a leader.
        _ if partition.leader.is_none() => (Some(0.0), Some(0.0)),
        _ if partition.is_stale => (None, None),
        Some((end, earlier_end)) => {
            let records = (end - earlier_end).max(0) as f64;
            (Some(records), added_bytes(partition, earlier, records))
        }
        None => return,
    };
    let next = |rate: Rate, amount| match amount {
        Some(amount) => rate.updated(amount, seconds),
        None => rate.missed(seconds),
    };
    partition.records_per_second = next(earlier.records_per_second, records);
    partition.bytes_per_second = next(earlier.bytes_per_second, bytes);
}

/// The client API reports no byte counters, so the byte rate comes from the growth of the log.
fn added_bytes(partition: &Partition, earlier: &Partition, records: f64) -> Option<f64> {
    let size = partition.size?;
    let is_same_log = partition.start_offset == earlier.start_offset
        && partition.local_start_offset == earlier.local_start_offset
        && partition.leader == earlier.leader;
    let growth = earlier.size.and_then(|earlier| size.checked_sub(earlier));
    Some(match growth.filter(|_| is_same_log) {
        Some(growth) => growth as f64,
        None => records * size as f64 / partition.local_records()?.max(1) as f64,
    })
}

fn count_by_broker(snapshot: &mut Snapshot, previous: &Snapshot) {
    let mut led: BTreeMap<NodeId, Vec<&Partition>> = BTreeMap::new();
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
                    led.entry(id).or_default().push(partition);
                }
            }
        }
    }
    for broker in snapshot.brokers.values_mut() {
        if broker.is_up {
            let led = led.remove(&broker.id).unwrap_or_default();
            [broker.records_per_second, broker.bytes_per_second] = rates(led.into_iter());
        }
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
    }
    for topic in snapshot.topics.values() {
        totals.topics += usize::from(!topic.is_internal);
        totals.partitions += topic.partition_count;
        if topic.is_internal {
            totals.internal_partitions += topic.partition_count;
        }
        totals.under_replicated += topic.under_replicated;
        totals.offline += topic.offline;
    }
    let topics = snapshot.topics.values();
    totals.size = topics.clone().map(|it| it.size).sum();
    let own = topics.filter(|it| !it.is_internal);
    [totals.records_per_second, totals.bytes_per_second] = rates(own.flat_map(|it| &it.partitions));
}

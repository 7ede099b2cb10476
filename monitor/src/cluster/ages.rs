//! Measures lag in seconds by reading the timestamp of each first unconsumed record.
//!
//! A timestamp is read once for each committed offset. A poll reads a bounded amount, beginning
//! with the partition of each group that lags most. The other partitions keep their last value.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use ringlog_protocol::types::{NodeId, Offset, PartitionIndex, Timestamp};
use tokio::time::Instant;

use super::bridge::{Bridge, Lane};
use super::records::{self, FetchLimits, Fetched, Positions};
use super::snapshot::{GroupPartition, Snapshot};

/// A poll starts no further fetch after this many bytes or this much time.
const POLL_BYTES_MAX: usize = 16 << 20;
const POLL_TIME_MAX: Duration = Duration::from_secs(1);

/// The pause after a round without any records, which are then on their way from a remote store.
const REMOTE_PAUSE: Duration = Duration::from_millis(100);

/// The partitions in one round of fetches.
const ROUND_PARTITIONS_MAX: usize = 1000;

/// The bytes for each partition in the first round. It doubles while batches do not fit.
const PARTITION_BYTES_MIN: usize = 16 << 10;
const ROUND_BYTES_MAX: usize = 4 << 20;

type Position = (Arc<str>, PartitionIndex, Offset);

/// What follows a position in the log.
#[derive(Clone, Copy)]
enum Next {
    Record(Timestamp),
    /// Only transaction markers, up to this end offset.
    Nothing(Offset),
    Unreadable,
}

/// The timestamps at the positions of lagging groups.
#[derive(Default)]
pub(super) struct Ages {
    known: BTreeMap<Position, Next>,
}

impl Ages {
    /// Sets `lag_seconds` of the partitions whose next record is known or can be read in time.
    pub(super) async fn measure(&mut self, bridge: &Bridge, snapshot: &mut Snapshot) {
        let mut pending = self.plan(snapshot);
        let (deadline, mut bytes) = (Instant::now() + POLL_TIME_MAX, 0);
        let mut partition_bytes = PARTITION_BYTES_MIN;
        while !pending.is_empty() && bytes < POLL_BYTES_MAX && Instant::now() < deadline {
            let (size, has_missed) = self.read(bridge, &pending, partition_bytes).await;
            let count = pending.len();
            pending.retain(|(_, position)| !self.known.contains_key(position));
            bytes += size;
            if has_missed && size == 0 {
                tokio::time::sleep(REMOTE_PAUSE).await;
            } else if has_missed {
                partition_bytes = (partition_bytes * 2).min(ROUND_BYTES_MAX);
            } else if pending.len() == count {
                break;
            }
        }
        let mut groups = std::mem::take(&mut snapshot.groups);
        for partition in groups.values_mut().flat_map(|group| &mut group.partitions) {
            let next = position(snapshot, partition).and_then(|it| self.known.get(&it.1));
            match next {
                Some(Next::Record(time @ 0..)) => {
                    let age = (snapshot.taken_at - time).max(0);
                    partition.lag_seconds = Some(age as f64 / 1000.0);
                }
                Some(Next::Nothing(_)) => {
                    partition.lag_seconds = Some(0.0);
                    partition.progressed_at = snapshot.taken_at;
                }
                Some(_) => partition.lag_seconds = None,
                None => {}
            }
        }
        snapshot.groups = groups;
    }

    /// Forgets the positions that no group is at, and returns the unknown ones by priority.
    fn plan(&mut self, snapshot: &Snapshot) -> Vec<(NodeId, Position)> {
        let mut earlier = std::mem::take(&mut self.known);
        let mut ranked = Vec::new();
        for group in snapshot.groups.values() {
            let mut partitions: Vec<&GroupPartition> = group.partitions.iter().collect();
            partitions.sort_by_key(|partition| Reverse(partition.lag));
            for (rank, partition) in partitions.into_iter().enumerate() {
                let Some((leader, position)) = position(snapshot, partition) else {
                    continue;
                };
                let is_current = |next: &Next| match next {
                    Next::Nothing(end) => Some(*end) >= partition.end_offset,
                    _ => true,
                };
                if let Some(next) = earlier.remove(&position).filter(is_current) {
                    self.known.insert(position, next);
                } else if !self.known.contains_key(&position)
                    && let Some(leader) = leader
                {
                    // The random part gives every group a turn when the limits are reached.
                    ranked.push(((rank, fastrand::u32(..)), leader, position));
                }
            }
        }
        ranked.sort_unstable_by_key(|entry| entry.0);
        ranked.into_iter().map(|it| (it.1, it.2)).collect()
    }

    /// Fetches once at the first pending position of each partition. Returns the bytes read, and
    /// whether a partition returned nothing, for lack of room or because its records are remote.
    async fn read(
        &mut self,
        bridge: &Bridge,
        pending: &[(NodeId, Position)],
        partition_bytes: usize,
    ) -> (usize, bool) {
        let mut leaders: BTreeMap<NodeId, Positions> = BTreeMap::new();
        for (leader, (topic, index, offset)) in pending.iter().take(ROUND_PARTITIONS_MAX) {
            let offsets = leaders.entry(*leader).or_default();
            let offsets = offsets.entry(Arc::clone(topic)).or_default();
            offsets.entry(*index).or_insert(*offset);
        }
        let limits = FetchLimits {
            partition_bytes,
            total_bytes: ROUND_BYTES_MAX / leaders.len().max(1),
            is_committed_only: false,
        };
        let mut requests = Vec::new();
        for (&leader, positions) in &leaders {
            let route = (leader, Lane::Collector);
            requests.push(records::fetch(
                bridge,
                route,
                positions,
                limits,
                Duration::ZERO,
            ));
        }
        let wanted: BTreeSet<&Position> = pending.iter().map(|it| &it.1).collect();
        let (mut size, mut has_missed) = (0, false);
        for fetched in join_all(requests).await.into_iter().flatten().flatten() {
            size += fetched.size();
            has_missed |= !self.learn(&fetched, &wanted);
        }
        (size, has_missed)
    }

    /// Resolves the wanted positions that the batches cover. Returns false if they were empty.
    fn learn(&mut self, fetched: &Fetched, wanted: &BTreeSet<&Position>) -> bool {
        let at = |offset| (Arc::clone(&fetched.topic), fetched.partition, offset);
        let (first, last) = (at(fetched.fetch_offset), at(Offset::MAX));
        let mut wanted = wanted.range::<&Position, _>(&first..=&last).peekable();
        let read = fetched.read(|record| {
            while let Some(&position) = wanted.next_if(|it| it.2 <= record.offset) {
                let next = Next::Record(record.timestamp);
                self.known.insert(position.clone(), next);
            }
            match wanted.peek() {
                Some(_) => ControlFlow::Continue(()),
                None => ControlFlow::Break(()),
            }
        });
        let rest = match read {
            Ok(next) if next >= fetched.end_offset => Next::Nothing(fetched.end_offset),
            Ok(_) => return self.known.contains_key(&first),
            Err(super::KafkaError::Unavailable(_)) => return true,
            Err(_) => {
                self.known.entry(first.clone()).or_insert(Next::Unreadable);
                return true;
            }
        };
        self.known.extend(wanted.map(|&it| (it.clone(), rest)));
        true
    }
}

/// Returns the leader, if it is up, and the first unconsumed position of a partition with lag.
fn position(snapshot: &Snapshot, of: &GroupPartition) -> Option<(Option<NodeId>, Position)> {
    of.lag.filter(|lag| *lag > 0)?;
    let partition = snapshot.partition(&of.topic, of.partition)?;
    // The start of a tiered log is unknown until its leader has read the manifest.
    let start = partition
        .start_offset
        .or(partition.local_start_offset.map(|_| 0))?;
    let offset = of.committed_offset?.max(start);
    let is_up = |id: &NodeId| snapshot.brokers.get(id).is_some_and(|it| it.is_up);
    let position = (Arc::clone(&of.topic), of.partition, offset);
    Some((partition.leader.filter(is_up), position))
}

//! Derives the lag, rates and progress of groups from committed offsets and end offsets.

use std::collections::BTreeMap;
use std::sync::Arc;

use ringlog_protocol::types::{NodeId, PartitionIndex};

use super::requests::{Committed, Listed};
use crate::cluster::error::KafkaError;
use crate::cluster::snapshot::{CatchUp, Group, GroupPartition, Snapshot};

/// Rates over less time may not include a commit, and predict nothing.
const OBSERVED_SECONDS_MIN: f64 = 6.0;

/// Rates that differ by less than this share count as equal.
const PACE_TOLERANCE: f64 = 0.05;

/// A group that consumes and is at most this far behind is only waiting for its next commit.
const COMMIT_DELAY_SECONDS: f64 = 10.0;

/// Adds the groups. `seconds` have passed since the previous snapshot.
pub(in crate::cluster) fn build(
    snapshot: &mut Snapshot,
    responses: BTreeMap<NodeId, Result<Vec<Listed>, KafkaError>>,
    previous: &Snapshot,
    seconds: f64,
) {
    let mut is_complete = true;
    for (node, response) in responses {
        let listed = response.unwrap_or_else(|error| {
            let warning = format!("groups of broker {node}: {error}");
            snapshot.warnings.push(warning);
            is_complete = false;
            Vec::new()
        });
        for listed in listed {
            add(snapshot, listed, previous, seconds);
        }
    }
    // A group whose coordinator is failing over has not been deleted.
    let offsets_topic = snapshot.topics.get("__consumer_offsets");
    if !is_complete || offsets_topic.is_some_and(|topic| topic.offline > 0) {
        for group in previous.groups.values() {
            if !snapshot.groups.contains_key(&group.id) {
                let (group, committed) = (group.clone(), None);
                add(snapshot, Listed { group, committed }, previous, seconds);
            }
        }
    }
}

fn add(snapshot: &mut Snapshot, listed: Listed, previous: &Snapshot, seconds: f64) {
    let mut group = listed.group;
    let earlier = previous.groups.get(&group.id);
    let committed = listed.committed.or_else(|| earlier.map(committed_of));
    group.partitions = partitions(snapshot, &group, &committed.unwrap_or_default());
    let (mut consumed, mut produced) = (0.0, 0.0);
    for partition in &mut group.partitions {
        let log = snapshot.partition(&partition.topic, partition.partition);
        produced += log.map_or(0.0, |log| log.records_per_second.get());
        partition.end_offset = log.and_then(|log| log.end_offset);
        let offsets = partition.committed_offset.zip(partition.end_offset);
        partition.lag = offsets.map(|(committed, end)| (end - committed).max(0));
        partition.progressed_at = snapshot.taken_at;
        let before = earlier.and_then(|group| find(group, partition));
        if partition.lag == Some(0) {
            partition.lag_seconds = Some(0.0);
        } else if let Some(before) = before.filter(|it| it.lag > Some(0)) {
            partition.lag_seconds = before.lag_seconds;
            if before.committed_offset == partition.committed_offset {
                partition.progressed_at = before.progressed_at;
            }
        }
        let before = before.and_then(|before| before.committed_offset);
        if let Some((before, (committed, end))) = before.zip(offsets) {
            consumed += (committed.min(end) - before).max(0) as f64;
        }
    }
    group.produced_per_second = produced;
    if let Some(earlier) = earlier {
        group.consumed_per_second = earlier.consumed_per_second.updated(consumed, seconds);
    }
    snapshot.groups.insert(Arc::clone(&group.id), group);
}

fn committed_of(group: &Group) -> Committed {
    let topics = group.partitions.chunk_by(|a, b| a.topic == b.topic);
    let topics = topics.map(|partitions| {
        let offsets = partitions.iter();
        let offsets = offsets.filter_map(|it| Some((it.partition, it.committed_offset?)));
        (partitions[0].topic.to_string(), offsets.collect())
    });
    topics.collect()
}

/// Returns the existing partitions that have a committed offset or an owner.
fn partitions(snapshot: &Snapshot, group: &Group, committed: &Committed) -> Vec<GroupPartition> {
    let mut all: BTreeMap<(&str, PartitionIndex), GroupPartition> = BTreeMap::new();
    for (topic, offsets) in committed {
        for &(index, offset) in offsets {
            all.entry((topic, index)).or_default().committed_offset = Some(offset);
        }
    }
    for (position, member) in group.members.iter().enumerate() {
        for (topic, indexes) in &member.assignment {
            for &index in indexes {
                all.entry((topic, index)).or_default().member = Some(position);
            }
        }
    }
    let existing = all.into_iter().filter_map(|((topic, index), partition)| {
        let topic = snapshot.topics.get(topic)?;
        Some(GroupPartition {
            topic: Arc::clone(&topic.name),
            partition: topic.partition(index)?.index,
            ..partition
        })
    });
    existing.collect()
}

fn find<'a>(group: &'a Group, wanted: &GroupPartition) -> Option<&'a GroupPartition> {
    let key = (&wanted.topic, wanted.partition);
    let all = &group.partitions;
    let position = all.binary_search_by(|it| (&it.topic, it.partition).cmp(&key));
    all.get(position.ok()?)
}

/// Sums up each group's partitions, after their lag in seconds has been measured.
pub(in crate::cluster) fn summarize(snapshot: &mut Snapshot) {
    for group in snapshot.groups.values_mut() {
        let partitions = &group.partitions;
        let topics = partitions.chunk_by(|a, b| a.topic == b.topic);
        group.topics = topics.map(|it| Arc::clone(&it[0].topic)).collect();
        group.lag = partitions.iter().filter_map(|it| it.lag).sum();
        let lagging = partitions.iter().filter(|it| it.lag > Some(0));
        group.lag_seconds = match group.lag {
            0 => Some(0.0),
            _ => lagging.filter_map(|it| it.lag_seconds).reduce(f64::max),
        };
        let progressed_at = partitions.iter().map(|it| it.progressed_at).min();
        let stalled = snapshot.taken_at - progressed_at.unwrap_or(snapshot.taken_at);
        group.stalled_seconds = stalled.max(0) as f64 / 1000.0;
        group.catch_up = catch_up(group);
        for name in &group.topics {
            if let Some(topic) = snapshot.topics.get_mut(name) {
                topic.group_count += 1;
            }
        }
        snapshot.totals.lag += group.lag;
        snapshot.totals.consumed_per_second += group.consumed_per_second.get();
    }
    snapshot.totals.groups = snapshot.groups.len();
}

fn catch_up(group: &Group) -> CatchUp {
    let (consumed, produced) = (group.consumed_per_second.get(), group.produced_per_second);
    let is_close = group
        .lag_seconds
        .is_some_and(|it| it <= COMMIT_DELAY_SECONDS);
    if group.lag == 0 {
        CatchUp::UpToDate
    } else if group.consumed_per_second.observed_seconds() < OBSERVED_SECONDS_MIN {
        CatchUp::Unknown
    } else if consumed == 0.0 {
        CatchUp::NotConsuming
    } else if is_close || (consumed - produced).abs() <= produced * PACE_TOLERANCE {
        CatchUp::KeepingPace
    } else if consumed > produced {
        CatchUp::CatchingUp(group.lag as f64 / (consumed - produced))
    } else {
        CatchUp::FallingBehind
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::rate::Rate;
    use crate::cluster::snapshot::{Partition, Topic};

    /// Polls ten seconds after `previous`. The topic receives ten records per second.
    fn poll(previous: &Snapshot, end: i64, committed: Result<i64, KafkaError>) -> Snapshot {
        let partition = Partition {
            end_offset: Some(end),
            records_per_second: Rate::default().updated(100.0, 10.0),
            ..Partition::default()
        };
        let topic = Topic {
            name: "t".into(),
            partitions: vec![partition],
            ..Topic::default()
        };
        let mut snapshot = Snapshot {
            taken_at: previous.taken_at + 10_000,
            topics: BTreeMap::from([("t".into(), topic)]),
            ..Snapshot::default()
        };
        let listed = committed.map(|offset| {
            let group = Group {
                id: "g".into(),
                ..Group::default()
            };
            let offsets = |topic: &str| (topic.to_owned(), vec![(0, offset)]);
            let committed = Some(vec![offsets("deleted"), offsets("t")]);
            vec![Listed { group, committed }]
        });
        build(&mut snapshot, BTreeMap::from([(1, listed)]), previous, 10.0);
        summarize(&mut snapshot);
        snapshot
    }

    #[test]
    fn the_time_to_catch_up_follows_from_both_rates() {
        let first = poll(&Snapshot::default(), 1000, Ok(0));
        assert_eq!(first.groups["g"].catch_up, CatchUp::Unknown);
        let after = |committed| poll(&first, 1100, Ok(committed)).groups["g"].catch_up;
        assert_eq!(after(0), CatchUp::NotConsuming);
        assert_eq!(after(50), CatchUp::FallingBehind);
        assert_eq!(after(100), CatchUp::KeepingPace);
        assert_eq!(after(300), CatchUp::CatchingUp(40.0));
        assert_eq!(after(1100), CatchUp::UpToDate);
        assert_eq!(after(i64::MAX), CatchUp::UpToDate);
    }

    #[test]
    fn a_group_stalls_while_it_has_lag_and_no_new_commit() {
        let mut snapshot = Snapshot::default();
        let polls = [
            (5, 5, 0),
            (5, 5, 0),
            (9, 5, 0),
            (9, 5, 10),
            (12, 5, 20),
            (12, 6, 0),
        ];
        for (end, committed, stalled) in polls {
            snapshot = poll(&snapshot, end, Ok(committed));
            assert_eq!(snapshot.groups["g"].stalled_seconds, f64::from(stalled));
        }
    }

    #[test]
    fn a_group_keeps_its_offsets_while_its_coordinator_fails() {
        let first = poll(&Snapshot::default(), 10, Ok(4));
        let second = poll(&first, 20, Err(KafkaError::Unavailable("down".into())));
        assert_eq!(second.groups["g"].lag, 16);
        assert_eq!(second.groups["g"].topics, [Arc::from("t")]);
        assert_eq!(second.warnings, ["groups of broker 1: down"]);
    }
}

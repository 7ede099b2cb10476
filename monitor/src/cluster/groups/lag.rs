//! Derives the lag, rates and progress of groups from committed offsets and end offsets.

use std::collections::BTreeMap;
use std::sync::Arc;

use ringlog_protocol::types::{NodeId, PartitionIndex, Timestamp};

use super::requests::{Committed, Listed};
use crate::cluster::error::KafkaError;
use crate::cluster::rate::Rate;
use crate::cluster::snapshot::{CatchUp, Group, GroupPartition, Lag, Snapshot};

/// Rates over less time may not include a commit, and predict nothing.
const OBSERVED_SECONDS_MIN: f64 = 6.0;

/// Rates that differ by less than this share count as equal.
const PACE_TOLERANCE: f64 = 0.05;

/// A group that consumes and is at most this far behind is only waiting for its next commit.
const COMMIT_DELAY_SECONDS: f64 = 10.0;

/// A group without members commits for one of two reasons: an operator resets it, or a consumer
/// assigns its own partitions. Only the latter commits this many times with shorter pauses.
const MEMBERLESS_COMMITS_MIN: u32 = 3;
const MEMBERLESS_PAUSE_SECONDS_MAX: f64 = 600.0;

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
            // A group that is moving can come from both of its coordinators.
            if listed.committed.is_some() || !snapshot.groups.contains_key(&listed.group.id) {
                add(snapshot, listed, previous, seconds);
            }
        }
    }
    let offsets_topic = snapshot.topics.get("__consumer_offsets");
    if offsets_topic.is_some_and(|topic| topic.offline > 0) {
        let warning = "groups: some have no coordinator".to_owned();
        snapshot.warnings.push(warning);
        is_complete = false;
    }
    snapshot.totals.has_all_groups = is_complete;
    // A group whose coordinator is failing over has not been deleted.
    if !is_complete {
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
    group.is_stale = listed.committed.is_none();
    let committed = listed.committed.or_else(|| earlier.map(committed_of));
    group.partitions = partitions(snapshot, &group, &committed.unwrap_or_default());
    let mut advance = None;
    let mut produced = Vec::new();
    for partition in &mut group.partitions {
        let Some(log) = snapshot.partition(&partition.topic, partition.partition) else {
            continue;
        };
        produced.push(log.records_per_second);
        partition.end_offset = log.end_offset;
        partition.is_empty = !log.is_stale && log.records() == Some(0);
        let end = log.end_offset.filter(|_| !log.is_stale);
        let committed = partition.committed_offset.filter(|_| !group.is_stale);
        partition.lag = committed.zip(end).map(|(it, end)| (end - it).max(0));
        let before = earlier.and_then(|group| find(group, partition));
        set_progress(partition, before, snapshot.taken_at);
        if let Some((before, now)) = before.and_then(|it| it.committed_offset).zip(committed) {
            let records = end.map_or(now, |end| now.min(end)) - before;
            *advance.get_or_insert(0.0) += records.max(0) as f64;
        }
    }
    group.produced_per_second = Rate::sum(produced);
    if let Some(earlier) = earlier {
        set_consumption(&mut group, earlier, advance, seconds);
    }
    snapshot.groups.insert(Arc::clone(&group.id), group);
}

/// A stall continues through polls that cannot read the lag.
fn set_progress(partition: &mut GroupPartition, before: Option<&GroupPartition>, now: Timestamp) {
    partition.progressed_at = now;
    if partition.lag == Some(0) {
        partition.lag_seconds = Some(0.0);
    } else if let Some(before) = before.filter(|it| it.lag != Some(0)) {
        partition.lag_seconds = partition.lag.and(before.lag_seconds);
        if before.committed_offset == partition.committed_offset {
            partition.progressed_at = before.progressed_at;
        }
    }
}

/// `advance` is the growth of the committed offsets, if both polls have read any.
fn set_consumption(group: &mut Group, earlier: &Group, advance: Option<f64>, seconds: f64) {
    let rate = earlier.consumed_per_second;
    let is_memberless = group.member_count == 0 && earlier.member_count == 0;
    group.memberless_commits = earlier.memberless_commits;
    if !is_memberless || rate.idle_seconds() > MEMBERLESS_PAUSE_SECONDS_MAX {
        group.memberless_commits = 0;
    }
    if is_memberless && advance > Some(0.0) {
        group.memberless_commits = group.memberless_commits.saturating_add(1);
    }
    let is_stopped = group.member_count == 0 && group.memberless_commits < MEMBERLESS_COMMITS_MIN;
    let has_started = group.member_count > 0 && earlier.member_count == 0;
    group.consumed_per_second = match advance {
        _ if group.is_stale => rate.missed(seconds),
        Some(records) if is_stopped => rate.updated(records, seconds).halted(),
        Some(records) if !has_started => rate.updated(records, seconds),
        _ => Rate::default(),
    };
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
        let lag = Lag::of(partitions.iter());
        group.lag = lag.records;
        group.is_lag_partial = lag.is_partial;
        group.lag_seconds = lag.seconds;
        group.is_age_partial = lag.is_age_partial;
        let lagging = partitions.iter().filter(|it| it.lag > Some(0));
        let progressed_at = lagging.map(|it| it.progressed_at).min();
        let stalled = snapshot.taken_at - progressed_at.unwrap_or(snapshot.taken_at);
        group.stalled_seconds = stalled.max(0) as f64 / 1000.0;
        group.catch_up = catch_up(group).unwrap_or_default();
        for name in &group.topics {
            if let Some(topic) = snapshot.topics.get_mut(name) {
                topic.group_count += 1;
            }
        }
    }
    let totals = &mut snapshot.totals;
    let groups = snapshot.groups.values();
    totals.groups = groups.len();
    let lacks_groups = !totals.has_all_groups || groups.clone().any(|it| it.is_stale);
    totals.is_lag_partial = lacks_groups || groups.clone().any(|it| it.is_lag_partial);
    let known = groups.clone().filter_map(|it| it.lag);
    let without_known = (!totals.is_lag_partial).then_some(0);
    totals.lag = known.reduce(i64::saturating_add).or(without_known);
    let consuming = groups.filter(|it| !it.partitions.is_empty());
    let consumed = Rate::sum(consuming.map(|it| it.consumed_per_second));
    totals.consumed_per_second = consumed.filter(|_| !lacks_groups);
}

/// Returns `None` if a figure that it needs is unknown.
fn catch_up(group: &Group) -> Option<CatchUp> {
    let lag = group.lag?;
    if lag == 0 {
        return (!group.is_lag_partial).then_some(CatchUp::UpToDate);
    }
    if group.consumed_per_second.observed_seconds() < OBSERVED_SECONDS_MIN {
        return None;
    }
    let consumed = group.consumed_per_second.get()?;
    let produced = group.produced_per_second?;
    let age = group.lag_seconds.filter(|_| group.is_age_measured());
    let is_close = age.is_some_and(|it| it <= COMMIT_DELAY_SECONDS);
    Some(if consumed == 0.0 {
        CatchUp::NotConsuming
    } else if !group.is_measured() {
        CatchUp::Unknown
    } else if is_close || (consumed - produced).abs() <= produced * PACE_TOLERANCE {
        CatchUp::KeepingPace
    } else if consumed > produced {
        CatchUp::CatchingUp(lag as f64 / (consumed - produced))
    } else {
        CatchUp::FallingBehind
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::snapshot::{Member, Partition, Topic};

    fn poll(previous: &Snapshot, end: i64, committed: Result<i64, KafkaError>) -> Snapshot {
        poll_with(previous, Some(end), committed.map(Some), 1)
    }

    /// Polls ten seconds after `previous`. The topic receives ten records per second. Without
    /// `end`, its leader does not respond.
    fn poll_with(
        previous: &Snapshot,
        end: Option<i64>,
        committed: Result<Option<i64>, KafkaError>,
        member_count: usize,
    ) -> Snapshot {
        let partition = Partition {
            end_offset: end.or(Some(0)),
            is_stale: end.is_none(),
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
            let member = Member {
                assignment: BTreeMap::from([("t".to_owned(), vec![0])]),
                ..Member::default()
            };
            let group = Group {
                id: "g".into(),
                members: vec![member; member_count],
                member_count,
                ..Group::default()
            };
            let offsets = |name: &str| (name.to_owned(), Vec::from_iter(offset.map(|it| (0, it))));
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
    fn a_group_with_an_unknown_part_does_not_keep_pace() {
        let first = poll(&Snapshot::default(), 1000, Ok(0));
        let mut group = poll(&first, 1100, Ok(50)).groups["g"].clone();
        group.lag_seconds = Some(1.0);
        assert_eq!(catch_up(&group), Some(CatchUp::FallingBehind));
        group.partitions[0].lag_seconds = Some(1.0);
        assert_eq!(catch_up(&group), Some(CatchUp::KeepingPace));
        group.partitions.push(GroupPartition {
            committed_offset: Some(0),
            ..GroupPartition::default()
        });
        assert_eq!(catch_up(&group), Some(CatchUp::Unknown));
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
    fn a_lag_is_unknown_without_a_commit_a_coordinator_or_a_leader() {
        let first = poll(&Snapshot::default(), 10, Ok(4));
        let failed = poll(&first, 20, Err(KafkaError::Unavailable("down".into())));
        assert_eq!(failed.groups["g"].partitions[0].committed_offset, Some(4));
        assert_eq!(failed.groups["g"].topics, [Arc::from("t")]);
        assert_eq!(failed.warnings, ["groups of broker 1: down"]);
        assert_eq!(failed.totals.consumed_per_second, None);
        let uncommitted = poll_with(&first, Some(20), Ok(None), 1);
        let leaderless = poll_with(&first, None, Ok(Some(4)), 1);
        for (snapshot, is_measured) in
            [(&failed, false), (&uncommitted, true), (&leaderless, false)]
        {
            let group = &snapshot.groups["g"];
            assert_eq!((group.lag, group.lag_seconds), (None, None));
            assert_eq!(
                (group.catch_up, snapshot.totals.lag),
                (CatchUp::Unknown, None)
            );
            assert_eq!(group.is_measured(), is_measured);
        }
        assert_eq!(poll(&failed, 30, Ok(4)).groups["g"].stalled_seconds, 20.0);
    }

    #[test]
    fn only_repeated_commits_without_members_are_consumption() {
        let mut snapshot = poll(&poll(&Snapshot::default(), 9000, Ok(0)), 9000, Ok(500));
        // The consumer stops, an operator resets twice, and then a consumer commits again.
        for (committed, is_consuming) in [(600, false), (700, false), (800, false), (900, true)] {
            snapshot = poll_with(&snapshot, Some(9000), Ok(Some(committed)), 0);
            let group = &snapshot.groups["g"];
            assert_eq!(group.consumed_per_second.get() > Some(0.0), is_consuming);
            assert_eq!(group.catch_up != CatchUp::NotConsuming, is_consuming);
        }
        // A reset just before a member joins.
        let joined = poll(&snapshot, 9000, Ok(8000));
        assert_eq!(joined.groups["g"].consumed_per_second.get(), None);
    }
}

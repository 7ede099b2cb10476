//! How long the records of each partition have waited for their fetch and for their commit.

use std::collections::BTreeMap;

use ringlog_protocol::group_evidence::{
    FetchTimes, GroupEvidence, GroupKind, Mark, Member, Partition, Position, Reader,
};
use ringlog_protocol::types::Offset;

use super::history::{age_ms, offset_at};

/// A record that waits for less occurs in a healthy group.
pub(super) const DELAY_MS: u64 = 2000;

/// `fetch.min.bytes` may keep records back for the default `fetch.max.wait.ms`, and half again.
const HELD_US_MIN: u64 = 750_000;

/// The commit interval is taken to be at least the clients' default, and at most a minute.
const COMMIT_INTERVAL_MS_MIN: u64 = 5000;
const COMMIT_INTERVAL_MS_MAX: u64 = 60_000;

/// Rates cover at least this time, if the history does.
pub(super) const PERIOD_MS: u64 = 10_000;

/// A queue's member that spends this share of its time on its records has no capacity left.
const BUSY_SHARE_MIN: f64 = 0.9;

/// One partition of a group, with the connection that reads it.
pub(super) struct Standing<'a> {
    pub(super) group: &'a GroupEvidence,
    pub(super) partition: &'a Partition,
    /// An index into the group's members.
    pub(super) owner: Option<usize>,
    pub(super) reader: Option<&'a Reader>,
    /// A queue has none.
    pub(super) position: Option<&'a Position>,
    /// Several connections could be the member's.
    pub(super) is_ambiguous: bool,
}

/// Returns the share of a connection's time that `us` is.
pub(super) fn share_of(times: &FetchTimes, us: u64) -> f64 {
    let parts = [
        times.wait_us,
        times.client_us,
        times.quota_us,
        times.disk_us,
        times.remote_us,
        times.broker_us,
    ];
    us as f64 / parts.iter().map(|it| *it as f64).sum::<f64>().max(1.0)
}

impl<'a> Standing<'a> {
    pub(super) fn all(group: &'a GroupEvidence) -> Vec<Standing<'a>> {
        let mut positions = vec![Vec::new(); group.partitions.len()];
        let mut by_member = BTreeMap::new();
        for reader in &group.readers {
            for position in &reader.positions {
                if let Some(of_partition) = positions.get_mut(position.partition) {
                    of_partition.push((reader, position));
                }
            }
            if let Some(id) = &reader.member_id {
                by_member.insert((Some(reader.node_id), id.as_str()), reader);
            }
        }
        let standings = group.partitions.iter().zip(positions);
        let standings = standings.map(|(partition, positions)| {
            let mut standing = Standing {
                group,
                partition,
                owner: (partition.owners.first().copied()).filter(|it| *it < group.members.len()),
                reader: None,
                position: None,
                is_ambiguous: false,
            };
            if standing.is_queue() {
                standing.find_idlest(|id| by_member.get(&(partition.leader, id)).copied());
            } else {
                standing.find_reader(positions);
            }
            standing
        });
        standings.collect()
    }

    /// Takes the queue's member that waits most. If even that one is busy, all are.
    fn find_idlest(&mut self, reader_of: impl Fn(&'a str) -> Option<&'a Reader>) {
        let (members, owners) = (&self.group.members, self.partition.owners.iter());
        let readers = owners.filter_map(|&it| Some((it, reader_of(&members.get(it)?.id)?)));
        let waiting = |it: &(usize, &Reader)| share_of(&it.1.times, it.1.times.wait_us);
        if let Some((owner, reader)) = readers.max_by(|a, b| waiting(a).total_cmp(&waiting(b))) {
            self.owner = Some(owner);
            self.reader = Some(reader);
        }
    }

    /// Takes the connection of the owner's client ID and host. If earlier owners or other groups
    /// have the same, takes the one that is closest to the committed offset.
    fn find_reader(&mut self, mut positions: Vec<(&'a Reader, &'a Position)>) {
        let Some(member) = self.member() else {
            return;
        };
        positions.retain(|(it, _)| it.client_id == member.client_id && it.host == member.host);
        let committed = self.committed().map(|it| it.offset);
        let rebalanced_ms_ago = self.rebalanced_ms_ago();
        let is_abandoned = |reader: &Reader, fetched: Mark| {
            let is_passed = Some(fetched.offset) < committed || fetched.ms_ago > rebalanced_ms_ago;
            let has_moved = Some(reader.node_id) != self.partition.leader;
            fetched.ms_ago > DELAY_MS && (is_passed || has_moved)
        };
        let closest = positions.iter().min_by_key(|(reader, it)| {
            let distance = committed.map(|offset| offset.abs_diff(it.fetched.offset));
            (
                is_abandoned(reader, it.fetched),
                distance,
                it.fetched.ms_ago,
            )
        });
        let current = positions.iter().filter(|(reader, it)| {
            !is_abandoned(reader, it.fetched) && it.fetched.ms_ago <= PERIOD_MS
        });
        self.is_ambiguous = current.count() > 1;
        (self.reader, self.position) = closest.copied().unzip();
    }

    pub(super) fn is_queue(&self) -> bool {
        self.group.kind == GroupKind::Queue
    }

    pub(super) fn member(&self) -> Option<&'a Member> {
        self.group.members.get(self.owner?)
    }

    pub(super) fn rebalanced_ms_ago(&self) -> u64 {
        let latest = self.group.rebalances_ms_ago.first();
        latest.copied().unwrap_or(u64::MAX)
    }

    pub(super) fn committed(&self) -> Option<Mark> {
        self.partition.commits.last().copied()
    }

    /// Returns for how long, at least, the partition has had its owner.
    fn assigned_ms(&self) -> Option<u64> {
        let ms = self.rebalanced_ms_ago().min(COMMIT_INTERVAL_MS_MAX);
        self.owner.map(|_| ms)
    }

    /// Returns the committed offset, or else the first one that was fetched, or else the first that
    /// has arrived since the assignment.
    pub(super) fn first_uncommitted(&self) -> Option<Offset> {
        let committed = self.committed().map(|it| it.offset);
        let known = committed.or(self.position.map(|it| it.first_offset));
        known.or_else(|| Some(offset_at(self.ends(), self.assigned_ms()?)?.ceil() as Offset))
    }

    pub(super) fn first_unread(&self) -> Option<Offset> {
        let queued = self.partition.queue.as_ref().map(|it| it.next_offset);
        let fetched = queued.or(self.position.map(|it| it.fetched.offset))?;
        Some(fetched.max(self.committed().map_or(fetched, |it| it.offset)))
    }

    fn ends(&self) -> &'a [Mark] {
        self.partition.log.as_ref().map_or(&[], |it| &it.ends)
    }

    fn count_from(&self, offset: Offset) -> Option<u64> {
        let end = self.partition.log.as_ref()?.high_watermark;
        Some(u64::try_from(end.saturating_sub(offset)).unwrap_or(0))
    }

    /// Returns the lag as other tools show it, which needs a committed offset.
    pub(super) fn lag(&self) -> Option<u64> {
        let backlog = self.partition.queue.as_ref().map(|it| it.backlog);
        backlog.or_else(|| self.count_from(self.committed()?.offset))
    }

    /// Returns whether the partition has no lag because it has neither a commit nor a record.
    pub(super) fn is_unused(&self) -> bool {
        self.lag().is_none() && self.count_from(0) == Some(0)
    }

    pub(super) fn uncommitted_count(&self) -> u64 {
        let count = self.first_uncommitted().and_then(|it| self.count_from(it));
        count.unwrap_or(0)
    }

    /// Returns whether records may wait for which the leader has reported no times.
    pub(super) fn is_blind(&self) -> bool {
        self.partition.log.is_none() || (self.ends().is_empty() && self.uncommitted_count() > 1)
    }

    /// Returns how long the first record that has not been fetched has waited.
    pub(super) fn unread_ms(&self) -> u64 {
        self.first_unread().map_or(0, |it| age_ms(self.ends(), it))
    }

    /// Returns the same for the commit. One record does not count, because many applications stay
    /// before a transaction's marker, or commit the offset of their last record.
    pub(super) fn uncommitted_ms(&self) -> u64 {
        match self.first_uncommitted() {
            Some(_) if self.is_blind() => self.unchanged_ms(),
            Some(offset) => age_ms(self.ends(), offset.saturating_add(1)),
            None => 0,
        }
    }

    /// Returns how long the committed offset has not changed.
    pub(super) fn unchanged_ms(&self) -> u64 {
        let committed = self.committed().map(|it| it.ms_ago);
        let reading = self.reader.map(|it| it.age_ms);
        committed.or(reading).or(self.assigned_ms()).unwrap_or(0)
    }

    /// Returns how long a record had waited that the last commit left uncommitted.
    pub(super) fn commit_delay_ms(&self) -> u64 {
        let delay = |it: Mark| self.uncommitted_ms().saturating_sub(it.ms_ago);
        self.committed().map_or(0, delay)
    }

    /// Returns how long the consumer lets the broker keep records back.
    pub(super) fn fill_wait_ms(&self) -> u64 {
        let limits = self.reader.map(|it| it.limits);
        let wait_ms = limits.filter(|it| it.min_bytes > 1);
        wait_ms.map_or(0, |it| u64::try_from(it.max_wait_ms).unwrap_or(0))
    }

    /// Returns the time within which a healthy member commits a record.
    pub(super) fn commit_due_ms(&self) -> u64 {
        let interval_ms = self.partition.commit_interval_ms.unwrap_or(0);
        let interval_ms = interval_ms.clamp(COMMIT_INTERVAL_MS_MIN, COMMIT_INTERVAL_MS_MAX);
        DELAY_MS + interval_ms * 3 / 2 + self.fill_wait_ms()
    }

    pub(super) fn is_overdue(&self) -> bool {
        self.unchanged_ms().min(self.uncommitted_ms()) > self.commit_due_ms()
    }

    /// Returns whether `fetch.min.bytes` has recently kept this partition's records back.
    pub(super) fn is_held(&self) -> bool {
        let is_holding = self
            .reader
            .is_some_and(|it| it.times.held_us >= HELD_US_MIN);
        is_holding && self.arrivals_per_second() > 0.0
    }

    /// Returns whether consumers that are no members have just committed, twice in a row.
    pub(super) fn is_self_assigned(&self) -> bool {
        let commits = self.committed().zip(self.partition.commit_interval_ms);
        let is_current = |(last, interval_ms): (Mark, u64)| {
            last.ms_ago.saturating_add(interval_ms) < self.rebalanced_ms_ago()
        };
        self.owner.is_none() && commits.is_some_and(is_current)
    }

    /// Returns whether a member has missed its heartbeat, and does not fetch this partition either.
    pub(super) fn is_dead(&self, member: &Member) -> bool {
        let is_fetching = self.member() == Some(member)
            && self.reader.is_some_and(|it| {
                it.idle_ms < DELAY_MS + u64::try_from(it.limits.max_wait_ms).unwrap_or(0)
            });
        member.silent_ms >= member.heartbeat_interval_ms + DELAY_MS && !is_fetching
    }

    pub(super) fn has_only_dead_owners(&self) -> bool {
        let owners = self.partition.owners.iter();
        let mut owners = owners.filter_map(|it| self.group.members.get(*it));
        self.owner.is_some() && owners.all(|it| self.is_dead(it))
    }

    pub(super) fn is_behind(&self) -> bool {
        let is_busy = |it: &Reader| share_of(&it.times, it.times.client_us) >= BUSY_SHARE_MIN;
        let is_unattended =
            (self.owner.is_none() && !self.is_self_assigned()) || self.has_only_dead_owners();
        // One long job keeps a queue's start offset back while all other records pass.
        let is_late = if self.partition.queue.is_some() {
            self.uncommitted_ms() >= DELAY_MS && self.reader.is_some_and(is_busy)
        } else {
            self.commit_delay_ms() >= DELAY_MS || self.is_overdue()
        };
        is_late
            || self.unread_ms() >= DELAY_MS
            || (is_unattended && self.uncommitted_ms() >= DELAY_MS)
            || self.is_held()
            || self.is_blind()
    }

    pub(super) fn arrivals_per_second(&self) -> f64 {
        let end_at = |ms_ago| offset_at(self.ends(), ms_ago).unwrap_or(0.0);
        (end_at(0) - end_at(PERIOD_MS)) * 1e3 / PERIOD_MS as f64
    }

    /// Returns how fast the lag grows: between two commits, or up to now if commits have stopped.
    pub(super) fn growth_per_second(&self, is_halted: bool) -> Option<f64> {
        if self.ends().is_empty() {
            return None;
        }
        if is_halted || self.is_overdue() {
            return Some(self.arrivals_per_second());
        }
        let (last, earlier) = self.partition.commits.split_last()?;
        let span_ms = |it: &Mark| it.ms_ago.saturating_sub(last.ms_ago);
        let first = earlier.iter().rfind(|it| span_ms(it) >= PERIOD_MS);
        let first = first.or(earlier.first());
        let first = first.filter(|it| span_ms(it) >= DELAY_MS)?;
        let lag_at = |it: &Mark| Some(offset_at(self.ends(), it.ms_ago)? - it.offset as f64);
        Some((lag_at(last)? - lag_at(first)?) * 1e3 / span_ms(first) as f64)
    }
}

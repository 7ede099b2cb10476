//! The share coordinator's state machine: fencing, snapshots, deletion and pruning.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ringlog_config::ShareSettings;
use ringlog_protocol::types::{KafkaErrorCode, LeaderEpoch, Monotonic, Offset};

use super::record::{self, Snapshot};
use super::request::{
    SharePartitionKey, ShareStateCall, ShareStateRequest, ShareStateResponse, StateOutcome,
    unknown_partition,
};
use super::state::{ShareState, StateBatch, merge};
use crate::coordinator::machine::{Failure, Now, Output, Record, StateMachine, Token};
use crate::coordinator::memory::MemoryShare;
use crate::coordinator::wire::{STRING_SIZE_MAX, own};
use crate::metadata::{MetadataDelta, MetadataImage};

/// The state batches of one share partition.
pub(super) const BATCHES_MAX: usize = 20_000;

/// The estimated memory of a share partition, without its group ID and its batches.
const ENTRY_SIZE: usize = 320;

/// One round of pruning writes this many bytes of snapshots, and resumes after the pause.
const ROUND_SIZE_MAX: usize = 4 << 20;
const ROUND_PAUSE: Duration = Duration::from_secs(1);

type Out = Output<ShareStateResponse>;

/// Counts the records that the coordinator writes. No one else appends to its partition, so it
/// knows the offset of each record in advance.
pub(super) struct Log {
    pub(super) end_offset: Offset,
}

impl Log {
    /// Writes a record, and returns its offset.
    fn write(&mut self, record: Record, output: &mut Out) -> Offset {
        output.write(record);
        output.allow_split();
        self.end_offset += 1;
        self.end_offset - 1
    }
}

pub(super) struct Entry {
    /// The latest snapshot, with the later updates applied.
    pub(super) current: Snapshot,
    pub(super) snapshot_offset: Offset,
    /// The updates after the snapshot.
    pub(super) update_count: usize,
    /// The start offset with which the state epoch was initialized. The log does not have it, so
    /// after a load it is 0 or -1, the only ones that a group coordinator repeats by itself.
    initial_offset: Offset,
}

impl Entry {
    pub(super) fn new(current: Snapshot, snapshot_offset: Offset) -> Entry {
        Entry {
            initial_offset: current.state.start_offset.min(0),
            current,
            snapshot_offset,
            update_count: 0,
        }
    }

    fn size(&self, key: &SharePartitionKey) -> usize {
        let batches = self.current.state.batches.len();
        ENTRY_SIZE + key.group_id.len() + batches * size_of::<StateBatch>()
    }

    /// Writes the whole state, and returns the size of the record.
    fn write_snapshot(
        &mut self,
        now: Now,
        key: &SharePartitionKey,
        log: &mut Log,
        output: &mut Out,
    ) -> usize {
        self.current.snapshot_epoch = self.current.snapshot_epoch.wrapping_add(1);
        self.current.written_at = now.wall;
        let record = record::snapshot(key, &self.current);
        let size = record.size();
        (self.snapshot_offset, self.update_count) = (log.write(record, output), 0);
        size
    }
}

/// The state machine of one partition of `__share_group_state`.
pub struct ShareCoordinator {
    pub(super) entries: BTreeMap<SharePartitionKey, Entry>,
    settings: Arc<ShareSettings>,
    image: Arc<MetadataImage>,
    memory: MemoryShare,
    log: Log,
    next_prune: Monotonic,
}

fn uninitialized(operation: &str) -> Failure {
    let message = format!("{operation} operation on uninitialized share partition not allowed.");
    Failure::new(KafkaErrorCode::INVALID_REQUEST, message)
}

fn fenced_leader() -> Failure {
    let message = "The leader epoch in the request is older than the epoch on the broker.";
    Failure::new(KafkaErrorCode::FENCED_LEADER_EPOCH, message)
}

fn fenced_state() -> Failure {
    let message = "The share coordinator rejected the request because the share-group state epoch \
                   did not match.";
    Failure::new(KafkaErrorCode::FENCED_STATE_EPOCH, message)
}

impl ShareCoordinator {
    /// Starts with the share partitions that were loaded from the log.
    pub(super) fn new(
        now: Now,
        settings: Arc<ShareSettings>,
        image: Arc<MetadataImage>,
        mut memory: MemoryShare,
        log: Log,
        entries: BTreeMap<SharePartitionKey, Entry>,
        output: &mut Out,
    ) -> ShareCoordinator {
        memory.resize(0, entries.iter().map(|(key, entry)| entry.size(key)).sum());
        let mut coordinator = ShareCoordinator {
            entries,
            settings,
            image,
            memory,
            log,
            // A partition whose leader changes often must be pruned too.
            next_prune: now.monotonic,
        };
        coordinator.delete_unknown_partitions(output);
        coordinator
    }

    fn dispatch(&mut self, now: Now, request: ShareStateRequest, output: &mut Out) -> StateOutcome {
        let ShareStateRequest { key, call } = request;
        if key.partition.partition < 0 {
            let message = "The partition id cannot be a negative number.";
            return Err(Failure::new(KafkaErrorCode::INVALID_REQUEST, message));
        }
        let is_known = self.image.partition(key.partition).is_some();
        match call {
            ShareStateCall::Read(leader_epoch) => {
                return self.read(now, &key, leader_epoch, output);
            }
            ShareStateCall::Write(changes) => self.write(now, &key, &changes, output)?,
            _ if !is_known => return Err(unknown_partition()),
            ShareStateCall::Initialize {
                state_epoch,
                start_offset,
            } => {
                self.initialize(now, key, state_epoch, start_offset.max(-1), output)?;
            }
            ShareStateCall::Delete => self.delete(&key, output),
            ShareStateCall::Summarize => {
                let state = self.entries.get(&key).map(|it| it.current.state.summary());
                return Ok(state.unwrap_or_default());
            }
        }
        Ok(ShareState::default())
    }

    fn initialize(
        &mut self,
        now: Now,
        key: SharePartitionKey,
        state_epoch: i32,
        start_offset: Offset,
        output: &mut Out,
    ) -> Result<(), Failure> {
        let before = self.entries.get(&key);
        let stored_epoch = before.map(|entry| entry.current.state.state_epoch);
        if state_epoch != -1 && stored_epoch.is_some_and(|stored| stored > state_epoch) {
            return Err(fenced_state());
        }
        // A retry that arrives late must not undo the progress that has been made since.
        let is_repeated = before.is_some_and(|it| [-1, it.initial_offset].contains(&start_offset));
        if is_repeated && stored_epoch == Some(state_epoch) {
            return Ok(());
        }
        if key.group_id.len() > STRING_SIZE_MAX {
            return Err(Failure::new(
                KafkaErrorCode::INVALID_REQUEST,
                "The group ID is too long.",
            ));
        }
        if before.is_none() && !self.memory.has_room(ENTRY_SIZE + key.group_id.len()) {
            let message = "The share partitions of the coordinator's broker have reached \
                           share.coordinator.memory.bytes; delete unused share groups or raise \
                           the limit.";
            return Err(Failure::new(KafkaErrorCode::POLICY_VIOLATION, message));
        }
        let snapshot = Snapshot {
            snapshot_epoch: before.map_or(0, |it| it.current.snapshot_epoch.wrapping_add(1)),
            created_at: now.wall,
            written_at: now.wall,
            state: ShareState {
                state_epoch: state_epoch.max(stored_epoch.unwrap_or(state_epoch)),
                start_offset,
                ..ShareState::default()
            },
        };
        let size_before = before.map_or(0, |entry| entry.size(&key));
        let offset = self.log.write(record::snapshot(&key, &snapshot), output);
        let mut entry = Entry::new(snapshot, offset);
        entry.initial_offset = start_offset;
        self.memory.resize(size_before, entry.size(&key));
        let group_id = own(&key.group_id);
        self.entries
            .insert(SharePartitionKey { group_id, ..key }, entry);
        Ok(())
    }

    fn read(
        &mut self,
        now: Now,
        key: &SharePartitionKey,
        leader_epoch: LeaderEpoch,
        output: &mut Out,
    ) -> StateOutcome {
        let entry = self.entries.get(key).ok_or_else(|| uninitialized("Read"))?;
        let mut state = entry.current.state.clone();
        if leader_epoch < state.leader_epoch {
            return Err(fenced_leader());
        }
        if leader_epoch > state.leader_epoch {
            state.leader_epoch = leader_epoch;
            let changes = ShareState {
                batches: Vec::new(),
                ..state
            };
            self.write(now, key, &changes, output)?;
        }
        Ok(state)
    }

    fn write(
        &mut self,
        now: Now,
        key: &SharePartitionKey,
        changes: &ShareState,
        output: &mut Out,
    ) -> Result<(), Failure> {
        let entry = self
            .entries
            .get_mut(key)
            .ok_or_else(|| uninitialized("Write"))?;
        let size_before = entry.size(key);
        let state = &mut entry.current.state;
        if changes.leader_epoch != -1 && changes.leader_epoch < state.leader_epoch {
            return Err(fenced_leader());
        }
        // Kafka accepts a higher epoch, but only the leader of a deleted state can have one.
        if ![-1, state.state_epoch].contains(&changes.state_epoch) {
            return Err(fenced_state());
        }
        if !changes.batches.iter().all(StateBatch::is_valid) {
            let message = "A state batch has a negative offset, or ends before it begins.";
            return Err(Failure::new(KafkaErrorCode::INVALID_REQUEST, message));
        }
        let start_offset = state.start_offset.max(changes.start_offset);
        let changed = merge(&[], &changes.batches, start_offset);
        let batches = merge(&state.batches, &changed, start_offset);
        if batches.len() > BATCHES_MAX.max(state.batches.len()) {
            let message = format!("A share partition stores at most {BATCHES_MAX} state batches.");
            return Err(Failure::new(KafkaErrorCode::MESSAGE_TOO_LARGE, message));
        }
        state.leader_epoch = state.leader_epoch.max(changes.leader_epoch);
        (state.start_offset, state.batches) = (start_offset, batches);
        if entry.update_count >= self.settings.updates_per_snapshot {
            entry.current.created_at = now.wall;
            entry.write_snapshot(now, key, &mut self.log, output);
        } else {
            entry.update_count += 1;
            self.log
                .write(record::update(key, &entry.current, &changed), output);
        }
        self.memory.resize(size_before, entry.size(key));
        Ok(())
    }

    fn delete(&mut self, key: &SharePartitionKey, output: &mut Out) {
        if let Some(entry) = self.entries.remove(key) {
            self.memory.resize(entry.size(key), 0);
            self.log.write(record::tombstone(key), output);
        }
    }

    fn delete_unknown_partitions(&mut self, output: &mut Out) {
        let keys = self.entries.keys();
        let unknown = keys.filter(|key| self.image.partition(key.partition).is_none());
        for key in unknown.cloned().collect::<Vec<_>>() {
            self.delete(&key, output);
        }
    }

    /// Returns the offset of the oldest record that a load needs.
    fn first_needed_offset(&self) -> Offset {
        let offsets = self.entries.values().map(|entry| entry.snapshot_offset);
        offsets.min().unwrap_or(self.log.end_offset)
    }

    /// Writes old snapshots again if they retain more than two records for each share partition. A
    /// coordinator without traffic therefore stops writing. Returns whether it wrote them all.
    fn renew_cold_snapshots(&mut self, now: Now, output: &mut Out) -> bool {
        let retained = self.log.end_offset - self.first_needed_offset();
        if retained <= 2 * self.entries.len() as i64 {
            return true;
        }
        let cold_ms = self.settings.cold_snapshot_interval.as_millis();
        let mut size = 0;
        for (key, entry) in &mut self.entries {
            // A timestamp can lie in the future after the clock was set back.
            if u128::from(now.wall.abs_diff(entry.current.written_at)) < cold_ms {
                continue;
            } else if size >= ROUND_SIZE_MAX {
                return false;
            }
            size += entry.write_snapshot(now, key, &mut self.log, output);
        }
        true
    }
}

impl StateMachine for ShareCoordinator {
    type Request = ShareStateRequest;
    type Response = ShareStateResponse;

    fn handle(&mut self, now: Now, token: Token, request: ShareStateRequest, output: &mut Out) {
        let outcome = self.dispatch(now, request, output);
        output.respond(token, outcome.map(ShareStateResponse::State));
    }

    fn on_metadata(
        &mut self,
        _: Now,
        image: Arc<MetadataImage>,
        delta: &MetadataDelta,
        output: &mut Out,
    ) {
        self.image = image;
        if !delta.topics_deleted.is_empty() {
            self.delete_unknown_partitions(output);
        }
    }

    fn on_timer(&mut self, now: Now, output: &mut Out) {
        if now.monotonic < self.next_prune {
            return;
        }
        let pause = if self.renew_cold_snapshots(now, output) {
            self.settings.prune_interval
        } else {
            self.settings.prune_interval.min(ROUND_PAUSE)
        };
        self.next_prune = now.monotonic + pause;
        output.after_commit(ShareStateResponse::Prune(self.first_needed_offset()));
    }

    fn check_invariants(&self) {
        let mut total = 0;
        for (key, entry) in &self.entries {
            let (state, batches) = (&entry.current.state, &entry.current.state.batches);
            assert!(
                batches.is_sorted_by(|a, b| a.last_offset < b.first_offset),
                "{state:?}"
            );
            assert!(
                batches
                    .first()
                    .is_none_or(|it| it.first_offset >= state.start_offset),
                "{state:?}"
            );
            assert!(entry.snapshot_offset < self.log.end_offset);
            total += entry.size(key);
        }
        assert_eq!(total, self.memory.size());
    }

    fn memory_size(&self) -> usize {
        self.memory.size()
    }

    fn next_deadline(&self) -> Monotonic {
        self.next_prune
    }
}

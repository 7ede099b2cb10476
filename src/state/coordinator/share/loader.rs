//! Rebuilds the share partitions of a coordinator from its log.

use std::collections::BTreeMap;
use std::sync::Arc;

use ringlog_config::ShareSettings;
use ringlog_protocol::types::{Offset, ProducerId};

use super::coordinator::{Entry, Log, ShareCoordinator};
use super::record::{self, Change};
use super::request::{SharePartitionKey, ShareStateResponse};
use super::state::merge;
use crate::coordinator::machine::{Loader, Now, Output, StoredRecord, Unreadable};
use crate::coordinator::memory::MemoryBudget;
use crate::metadata::MetadataImage;

/// Unlike other loaders, it needs every record in order: the topic is pruned, not compacted.
pub struct ShareLoader {
    settings: Arc<ShareSettings>,
    memory: MemoryBudget,
    log_end_offset: Offset,
    entries: BTreeMap<SharePartitionKey, Entry>,
}

impl ShareLoader {
    pub fn new(
        settings: Arc<ShareSettings>,
        memory: MemoryBudget,
        log_end_offset: Offset,
    ) -> ShareLoader {
        ShareLoader {
            settings,
            memory,
            log_end_offset,
            entries: BTreeMap::new(),
        }
    }
}

impl Loader for ShareLoader {
    type Machine = ShareCoordinator;

    fn replay(&mut self, stored: StoredRecord<'_>) -> Result<(), Unreadable> {
        let (key, change) = record::decode(stored.key, stored.value)?;
        match change {
            Change::Snapshot(mut snapshot) => {
                let state = &mut snapshot.state;
                state.batches = merge(&[], &state.batches, state.start_offset);
                self.entries
                    .insert(key, Entry::new(snapshot, stored.offset));
            }
            Change::Update(changes) => {
                // If its snapshot was pruned, a later snapshot or tombstone replaces the update.
                let Some(entry) = self.entries.get_mut(&key) else {
                    return Ok(());
                };
                entry.update_count += 1;
                let state = &mut entry.current.state;
                state.leader_epoch = state.leader_epoch.max(changes.leader_epoch);
                if changes.start_offset != -1 {
                    state.start_offset = changes.start_offset;
                }
                state.batches = merge(&state.batches, &changes.batches, state.start_offset);
            }
            Change::Tombstone => drop(self.entries.remove(&key)),
        }
        Ok(())
    }

    /// The records of `__share_group_state` are never part of a transaction.
    fn end_transaction(&mut self, _: ProducerId, _: bool) {}

    fn finish(
        self,
        now: Now,
        image: Arc<MetadataImage>,
        output: &mut Output<ShareStateResponse>,
    ) -> ShareCoordinator {
        let log = Log {
            end_offset: self.log_end_offset,
        };
        let memory = self.memory.share();
        ShareCoordinator::new(now, self.settings, image, memory, log, self.entries, output)
    }
}

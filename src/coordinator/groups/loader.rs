//! Rebuilds the groups of a partition from its log.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::classic::ClassicGroup;
use super::consumer::{ConsumerGroup, StoredConsumerGroup};
use super::context::{Shared, own};
use super::coordinator::GroupCoordinator;
use super::group::{Group, Membership};
use super::offsets::{Committed, Offsets};
use super::records::{self, Key, Subject};
use super::request::GroupResponse;
use crate::config::GroupSettings;
use crate::coordinator::machine::{Loader, Now, Output, StoredRecord, Unreadable};
use crate::coordinator::memory::MemoryBudget;
use crate::metadata::MetadataImage;
use crate::protocol::StrBytes;
use crate::types::{Monotonic, Offset, ProducerId};

/// The latest value of each key of one group.
#[derive(Default)]
struct StoredGroup {
    classic: Option<ClassicGroup>,
    consumer: StoredConsumerGroup,
    offsets: Offsets,
}

impl StoredGroup {
    fn is_deleted(&self) -> bool {
        self.offsets.is_empty() && self.classic.is_none() && self.consumer.is_deleted()
    }
}

/// A group, a topic and a partition.
type OffsetKey = (StrBytes, StrBytes, i32);

pub(crate) struct GroupLoader {
    settings: Arc<GroupSettings>,
    memory: MemoryBudget,
    seed: [u64; 2],
    groups: BTreeMap<StrBytes, Box<StoredGroup>>,
    /// The offsets of open transactions in an imported log, with the offsets of their records.
    transactions: BTreeMap<ProducerId, BTreeMap<OffsetKey, (Offset, Committed)>>,
}

impl GroupLoader {
    /// `seed` must be random: member IDs derive from it.
    pub(crate) fn new(settings: Arc<GroupSettings>, memory: MemoryBudget, seed: [u64; 2]) -> Self {
        GroupLoader {
            settings,
            memory,
            seed,
            groups: BTreeMap::new(),
            transactions: BTreeMap::new(),
        }
    }

    fn update(&mut self, group_id: &str, change: impl FnOnce(&mut StoredGroup)) {
        let group = match self.groups.get_mut(group_id.as_bytes()) {
            Some(group) => group,
            None => self.groups.entry(own(group_id)).or_default(),
        };
        change(group);
        if group.is_deleted() {
            self.groups.remove(group_id.as_bytes());
        }
    }

    /// Drops the offsets of open transactions that the record at `offset` supersedes.
    fn supersede(&mut self, key: &OffsetKey, offset: Offset) {
        for pending in self.transactions.values_mut() {
            if pending
                .get(key)
                .is_some_and(|(earlier, _)| *earlier < offset)
            {
                pending.remove(key);
            }
        }
    }

    fn replay_offset(
        &mut self,
        record: StoredRecord<'_>,
        group_id: &str,
        topic: &str,
        partition: i32,
    ) -> Result<(), Unreadable> {
        let committed = record.value.map(records::offset::decode).transpose()?;
        let key = || (own(group_id), own(topic), partition);
        if let (Some(producer_id), Some(committed)) = (record.transaction, &committed) {
            let pending = self.transactions.entry(producer_id).or_default();
            pending.insert(key(), (record.offset, committed.clone()));
            return Ok(());
        }
        if !self.transactions.is_empty() {
            self.supersede(&key(), record.offset);
        }
        self.update(group_id, |group| match committed {
            Some(committed) => group.offsets.insert(topic, partition, committed),
            None => drop(group.offsets.remove(topic, partition)),
        });
        Ok(())
    }
}

impl Loader for GroupLoader {
    type Machine = GroupCoordinator;

    fn replay(&mut self, record: StoredRecord<'_>) -> Result<(), Unreadable> {
        let Key { group_id, subject } = Key::decode(record.key)?;
        let mut outcome = Ok(());
        match subject {
            Subject::Offset(topic, partition) => {
                self.replay_offset(record, group_id, topic, partition)?;
            }
            Subject::ClassicGroup => {
                let classic = record.value.map(records::classic::decode).transpose()?;
                self.update(group_id, |group| group.classic = classic);
            }
            _ => self.update(group_id, |group| {
                outcome = group.consumer.replay(subject, record.value);
            }),
        }
        outcome
    }

    fn end_transaction(&mut self, producer_id: ProducerId, is_commit: bool) {
        let pending = self.transactions.remove(&producer_id).filter(|_| is_commit);
        for (key, (offset, committed)) in pending.into_iter().flatten() {
            self.supersede(&key, offset);
            let (group_id, topic, partition) = key;
            self.update(&group_id, |group| {
                group.offsets.insert(&topic, partition, committed)
            });
        }
    }

    fn finish(
        self,
        now: Now,
        image: Arc<MetadataImage>,
        output: &mut Output<GroupResponse>,
    ) -> GroupCoordinator {
        let shared = Shared {
            settings: self.settings,
            image,
            topics_version: 1,
            memory: self.memory.share(),
            random: self.seed,
            next_warning: Monotonic(0),
        };
        let groups = self.groups.into_iter().map(|(group_id, stored)| {
            let StoredGroup {
                classic,
                consumer,
                offsets,
            } = *stored;
            let membership = match classic {
                None if !consumer.is_deleted() => {
                    Membership::Consumer(ConsumerGroup::from(consumer))
                }
                classic => Membership::Classic(classic.unwrap_or_default()),
            };
            (
                group_id,
                Group {
                    membership,
                    offsets,
                },
            )
        });
        GroupCoordinator::new(shared, groups, now, output)
    }
}

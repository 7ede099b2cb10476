//! Rebuilds the groups of a partition from its log.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ringlog_config::GroupSettings;
use ringlog_protocol::StrBytes;
use ringlog_protocol::types::{Monotonic, ProducerId};

use super::classic::ClassicGroup;
use super::consumer::{ConsumerGroup, StoredConsumerGroup};
use super::context::{Shared, own};
use super::coordinator::{Entry, GroupCoordinator};
use super::group::{Group, Membership};
use super::offsets::Offsets;
use super::records::{self, Key, Subject};
use super::request::GroupResponse;
use super::share::{DeletedEpochs, ShareGroup, StoredShareGroup};
use super::streams::StoredStreamsGroup;
use crate::coordinator::machine::{Loader, Now, Output, StoredRecord, Unreadable, WORK_PER_SLICE};
use crate::coordinator::memory::{MemoryBudget, MemoryShare};
use crate::metadata::MetadataImage;

/// The latest value of each key of one group.
#[derive(Default)]
struct StoredGroup {
    classic: Option<ClassicGroup>,
    consumer: StoredConsumerGroup,
    share: StoredShareGroup,
    streams: StoredStreamsGroup,
    offsets: Offsets,
}

impl StoredGroup {
    fn is_deleted(&self) -> bool {
        self.offsets.is_empty()
            && self.classic.is_none()
            && self.consumer.is_deleted()
            && self.share.is_deleted()
            && self.streams.is_deleted()
    }

    fn into_group(self) -> Group {
        let membership = match self.classic {
            None if !self.consumer.is_deleted() => {
                Membership::Consumer(ConsumerGroup::from(self.consumer))
            }
            None if !self.share.is_deleted() && self.offsets.is_empty() => {
                Membership::Share(Box::new(ShareGroup::from(self.share)))
            }
            None => self
                .streams
                .into_group()
                .map(Membership::Streams)
                .unwrap_or_default(),
            Some(classic) => Membership::Classic(classic),
        };
        Group {
            membership,
            offsets: self.offsets,
        }
    }
}

pub struct GroupLoader {
    settings: Arc<GroupSettings>,
    memory: MemoryShare,
    seed: [u64; 2],
    groups: BTreeMap<StrBytes, Box<StoredGroup>>,
    /// The groups that [`Loader::prepare`] has taken from `groups`.
    entries: BTreeMap<StrBytes, Box<Entry>>,
    /// The groups to which each open transaction has written.
    transactions: BTreeMap<ProducerId, BTreeSet<StrBytes>>,
    deleted_share_groups: DeletedEpochs,
}

impl GroupLoader {
    /// `seed` must be random: member IDs derive from it.
    pub fn new(settings: Arc<GroupSettings>, memory: MemoryBudget, seed: [u64; 2]) -> Self {
        GroupLoader {
            settings,
            memory: memory.share(),
            seed,
            groups: BTreeMap::new(),
            entries: BTreeMap::new(),
            transactions: BTreeMap::new(),
            deleted_share_groups: DeletedEpochs::default(),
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

    fn replay_offset(
        &mut self,
        record: StoredRecord<'_>,
        group_id: &str,
        topic: &str,
        partition: i32,
    ) -> Result<(), Unreadable> {
        let committed = record.value.map(records::offset::decode).transpose()?;
        if let Some(producer_id) = record.transaction {
            let groups = self.transactions.entry(producer_id).or_default();
            groups.insert(own(group_id));
        }
        self.update(group_id, |group| match committed {
            Some(committed) => {
                group
                    .offsets
                    .insert(record.transaction, topic, partition, committed)
            }
            None => drop(group.offsets.remove(topic, partition)),
        });
        Ok(())
    }
}

impl Loader for GroupLoader {
    type Machine = GroupCoordinator;

    fn replay(&mut self, record: StoredRecord<'_>) -> Result<(), Unreadable> {
        let Key { group_id, subject } = Key::decode(record.key)?;
        if matches!(subject, Subject::ShareGroupEpoch)
            && record.value.is_none()
            && let Some(group) = self.groups.get(group_id.as_bytes())
            && let Some(epoch) = group.share.epoch
        {
            self.deleted_share_groups.insert(group_id, epoch);
        }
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
                // Each ignores the others' records.
                outcome = (group.consumer.replay(subject, record.value))
                    .and_then(|()| group.share.replay(subject, record.value))
                    .and_then(|()| group.streams.replay(subject, record.value));
            }),
        }
        outcome
    }

    fn end_transaction(&mut self, producer_id: ProducerId, is_commit: bool) {
        for group_id in self.transactions.remove(&producer_id).into_iter().flatten() {
            self.update(&group_id, |group| {
                group.offsets.end_transaction(producer_id, is_commit);
            });
        }
    }

    fn prepare(&mut self) -> bool {
        let mut work = 0;
        while work < WORK_PER_SLICE
            && let Some((group_id, stored)) = self.groups.pop_first()
        {
            let entry = Entry::loaded(&group_id, stored.into_group(), &mut self.memory);
            work += entry.scan_work();
            self.entries.insert(group_id, entry);
        }
        !self.groups.is_empty()
    }

    fn finish(
        mut self,
        now: Now,
        image: Arc<MetadataImage>,
        output: &mut Output<GroupResponse>,
    ) -> GroupCoordinator {
        while self.prepare() {}
        let shared = Shared {
            settings: self.settings,
            image,
            topics_version: 1,
            memory: self.memory,
            random: self.seed,
            next_warning: Monotonic(0),
            deleted_share_groups: self.deleted_share_groups,
        };
        let mut coordinator = GroupCoordinator::new(shared, self.entries, now, output);
        for (producer_id, group_ids) in self.transactions {
            for group_id in group_ids {
                coordinator.add_to_transaction(producer_id, &group_id);
            }
        }
        coordinator
    }
}

//! Keeps the corrupt copy of a replica while the replica is rebuilt.
//!
//! A copy is a directory named `TOPIC-PARTITION.TOPIC_ID.NUMBER-corrupt`, with the topic ID in hex.
//! Its name alone identifies it, because any file in it may be corrupt.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::rc::Rc;

use ringlog_protocol::types::{TopicId, TopicIdPartition, TopicPartition};

use crate::log::LogError;
use crate::log::directory_io::DirectoryIo;
use crate::log::names::{QUARANTINE_SUFFIX, identified_name, parse_identified_name};
use crate::log::partitions::PartitionDirectories;

/// Copies of one replica. A further one replaces the newest, as the oldest is the most complete.
const COPY_COUNT_MAX: usize = 4;

fn key(name: &TopicPartition, topic_id: TopicId) -> TopicIdPartition {
    TopicIdPartition {
        topic_id,
        partition: name.partition,
    }
}

fn parse_copy_name(name: &str) -> Option<(TopicIdPartition, u32)> {
    let (rest, number) = name.strip_suffix(QUARANTINE_SUFFIX)?.rsplit_once('.')?;
    Some((parse_identified_name(rest)?, number.parse().ok()?))
}

/// The quarantined copies in one log directory, as one shard sees them.
pub struct Quarantines {
    directory: Rc<DirectoryIo>,
    partitions: Rc<PartitionDirectories>,
    /// Their names, by partition and number.
    copies: RefCell<BTreeMap<TopicIdPartition, BTreeMap<u32, String>>>,
}

impl Quarantines {
    pub(super) fn new(
        directory: &Rc<DirectoryIo>,
        partitions: &Rc<PartitionDirectories>,
    ) -> Quarantines {
        Quarantines {
            directory: Rc::clone(directory),
            partitions: Rc::clone(partitions),
            copies: RefCell::default(),
        }
    }

    /// Forgets a replica's copies, which another shard may have changed.
    pub(super) fn forget(&self, partition: TopicIdPartition) {
        self.copies.borrow_mut().remove(&partition);
    }

    /// Finds the copies that earlier processes left. The directory scan reports an unreadable
    /// directory.
    pub(super) async fn find(&self) {
        let disk = self.directory.disk();
        let entries = disk
            .list_dir(self.directory.path())
            .await
            .unwrap_or_default();
        let mut quarantines = self.copies.borrow_mut();
        for entry in entries.into_iter().filter(|entry| entry.is_dir) {
            if let Some((partition, number)) = parse_copy_name(&entry.name) {
                let copies = quarantines.entry(partition).or_default();
                copies.insert(number, entry.name);
            }
        }
    }

    /// Durably renames a partition's directory, whose log must not be open. Returns its new path.
    pub async fn add(&self, name: &TopicPartition, topic_id: TopicId) -> Result<PathBuf, LogError> {
        self.directory.check_works()?;
        self.partitions.save_unserved(name).await?;
        let key = key(name, topic_id);
        let copies = self.copies.borrow().get(&key).cloned();
        let mut copies = copies.unwrap_or_default();
        if copies.len() >= COPY_COUNT_MAX
            && let Some((_, newest)) = copies.pop_last()
        {
            self.partitions.discard(&newest).await?;
        }
        let number = (0..).find(|number| copies.range(number..).next().is_none());
        let number = number.unwrap_or(0);
        let copy = identified_name(name, topic_id, &format!(".{number}{QUARANTINE_SUFFIX}"));
        let from = self.directory.path().join(name.to_string());
        let to = self.directory.path().join(&copy);
        self.partitions.move_directory(&from, &to).await?;
        self.partitions.forget(name);
        copies.insert(number, copy);
        self.copies.borrow_mut().insert(key, copies);
        self.partitions.sync_names().await?;
        Ok(to)
    }

    /// Deletes a replica's copies. Returns whether there were any.
    pub async fn release(
        &self,
        name: &TopicPartition,
        topic_id: TopicId,
    ) -> Result<bool, LogError> {
        self.release_of(key(name, topic_id)).await
    }

    /// As [`Quarantines::release`], for a partition whose name is no longer known.
    pub async fn release_of(&self, partition: TopicIdPartition) -> Result<bool, LogError> {
        let Some(copies) = self.copies.borrow().get(&partition).cloned() else {
            return Ok(false);
        };
        for copy in copies.values() {
            self.partitions.discard(copy).await?;
        }
        self.copies.borrow_mut().remove(&partition);
        Ok(true)
    }

    /// Leaves a replica's copies to the operator. Returns their new paths.
    pub async fn keep(
        &self,
        name: &TopicPartition,
        topic_id: TopicId,
    ) -> Result<Vec<PathBuf>, LogError> {
        let copies = self.copies.borrow_mut().remove(&key(name, topic_id));
        let mut paths = Vec::new();
        for copy in copies.unwrap_or_default().values() {
            paths.push(self.partitions.mark_stray(copy).await?);
        }
        Ok(paths)
    }

    /// Leaves the copies of reassigned replicas to the operator, if they may have unique records.
    pub async fn keep_where(
        &self,
        is_unique: impl Fn(&TopicIdPartition) -> bool,
    ) -> Result<(), LogError> {
        let kept: Vec<_> = (self.copies.borrow_mut())
            .extract_if(.., |partition, _| is_unique(partition))
            .flat_map(|(_, copies)| copies.into_values())
            .collect();
        for copy in kept {
            let path = self.partitions.mark_stray(&copy).await?;
            logging::warn!(path = %path.display(),
                "keeping a reassigned replica's quarantined copy, because the other replicas may \
                 lack its records; delete it when you no longer need them");
        }
        Ok(())
    }

    pub fn contains(&self, name: &TopicPartition, topic_id: TopicId) -> bool {
        let quarantines = self.copies.borrow();
        quarantines.contains_key(&key(name, topic_id))
    }

    /// Deletes the copies of replicas that were deleted or reassigned while the broker was down.
    pub async fn release_where(
        &self,
        is_gone: impl Fn(&TopicIdPartition) -> bool,
    ) -> Result<(), LogError> {
        let all: Vec<_> = self.copies.borrow().keys().copied().collect();
        for partition in all.into_iter().filter(is_gone) {
            self.release_of(partition).await?;
        }
        Ok(())
    }
}

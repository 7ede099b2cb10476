//! Keeps the corrupt copy of a replica while the replica is rebuilt.
//!
//! A copy is a directory named `TOPIC-PARTITION.TOPIC_ID.NUMBER-corrupt`, with the topic ID in hex.
//! Its name alone identifies it, because any file in it may be corrupt.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use ringlog_base::types::{FILE_NAME_SIZE_MAX, TopicId, TopicIdPartition, TopicPartition};

use crate::log::{DELETED_SUFFIX, LogDirectory, LogError, move_by_entry};

pub(in crate::log) const QUARANTINE_SUFFIX: &str = "-corrupt";

/// Copies of one replica. A further one replaces the newest, as the oldest is the most complete.
const COPY_COUNT_MAX: usize = 4;

/// The names of a log directory's copies, by partition and number.
pub(in crate::log) type Quarantines = RefCell<BTreeMap<TopicIdPartition, BTreeMap<u32, String>>>;

fn key(name: &TopicPartition, topic_id: TopicId) -> TopicIdPartition {
    TopicIdPartition {
        topic_id,
        partition: name.partition,
    }
}

/// Returns `TOPIC-PARTITION.TOPIC_ID` and `suffix`, with the topic shortened to fit a file name.
pub(in crate::log) fn identified_name(
    name: &TopicPartition,
    topic_id: TopicId,
    suffix: &str,
) -> String {
    let (partition, id) = (name.partition, u128::from_be_bytes(topic_id.0));
    let added = format!("-{partition}.{id:032x}{suffix}");
    let topic = &name.topic;
    let kept = topic.floor_char_boundary(FILE_NAME_SIZE_MAX - added.len());
    format!("{}{added}", &topic[..kept])
}

/// Parses such a name without its suffix.
pub(in crate::log) fn parse_identified_name(name: &str) -> Option<TopicIdPartition> {
    let (rest, id) = name.rsplit_once('.').filter(|(_, id)| id.len() == 32)?;
    Some(TopicIdPartition {
        topic_id: TopicId(u128::from_str_radix(id, 16).ok()?.to_be_bytes()),
        partition: rest.rsplit_once('-')?.1.parse().ok()?,
    })
}

fn parse_copy_name(name: &str) -> Option<(TopicIdPartition, u32)> {
    let (rest, number) = name.strip_suffix(QUARANTINE_SUFFIX)?.rsplit_once('.')?;
    Some((parse_identified_name(rest)?, number.parse().ok()?))
}

impl LogDirectory {
    /// Finds the copies that earlier processes left. The directory scan reports an unreadable
    /// directory.
    pub(in crate::log) async fn find_quarantines(&self) {
        let entries = self.disk().list_dir(self.path()).await.unwrap_or_default();
        let mut quarantines = self.quarantines().borrow_mut();
        for entry in entries.into_iter().filter(|entry| entry.is_dir) {
            if let Some((partition, number)) = parse_copy_name(&entry.name) {
                let copies = quarantines.entry(partition).or_default();
                copies.insert(number, entry.name);
            }
        }
    }

    /// Durably renames a partition's directory, whose log must not be open. Returns its new path.
    pub async fn quarantine(
        &self,
        name: &TopicPartition,
        topic_id: TopicId,
    ) -> Result<PathBuf, LogError> {
        self.check_works()?;
        self.save_unserved(name).await?;
        let key = key(name, topic_id);
        let copies = self.quarantines().borrow().get(&key).cloned();
        let mut copies = copies.unwrap_or_default();
        if copies.len() >= COPY_COUNT_MAX
            && let Some((_, newest)) = copies.pop_last()
        {
            self.discard(&newest).await?;
        }
        let number = (0..).find(|number| copies.range(number..).next().is_none());
        let number = number.unwrap_or(0);
        let copy = identified_name(name, topic_id, &format!(".{number}{QUARANTINE_SUFFIX}"));
        let (from, to) = (self.path().join(name.to_string()), self.path().join(&copy));
        self.move_directory(&from, &to).await?;
        self.removals().forget_below(&from);
        self.forget_stopped(name);
        copies.insert(number, copy);
        self.quarantines().borrow_mut().insert(key, copies);
        self.sync_names().await?;
        Ok(to)
    }

    /// Deletes a replica's copies. Returns whether there were any.
    pub async fn release_quarantine(
        &self,
        name: &TopicPartition,
        topic_id: TopicId,
    ) -> Result<bool, LogError> {
        self.release_quarantine_of(key(name, topic_id)).await
    }

    /// As [`LogDirectory::release_quarantine`], for a partition whose name is no longer known.
    pub async fn release_quarantine_of(
        &self,
        partition: TopicIdPartition,
    ) -> Result<bool, LogError> {
        let Some(copies) = self.quarantines().borrow().get(&partition).cloned() else {
            return Ok(false);
        };
        for copy in copies.values() {
            self.discard(copy).await?;
        }
        self.quarantines().borrow_mut().remove(&partition);
        Ok(true)
    }

    /// Leaves a replica's copies to the operator. Returns their new paths.
    pub async fn keep_quarantine(
        &self,
        name: &TopicPartition,
        topic_id: TopicId,
    ) -> Result<Vec<PathBuf>, LogError> {
        let copies = self.quarantines().borrow_mut().remove(&key(name, topic_id));
        let mut paths = Vec::new();
        for copy in copies.unwrap_or_default().values() {
            paths.push(self.mark_stray(copy).await?);
        }
        Ok(paths)
    }

    /// Leaves the copies of reassigned replicas to the operator, if they may have unique records.
    pub async fn keep_quarantines_where(
        &self,
        is_unique: impl Fn(&TopicIdPartition) -> bool,
    ) -> Result<(), LogError> {
        let kept: Vec<_> = (self.quarantines().borrow_mut())
            .extract_if(.., |partition, _| is_unique(partition))
            .flat_map(|(_, copies)| copies.into_values())
            .collect();
        for copy in kept {
            let path = self.mark_stray(&copy).await?;
            logging::warn!(path = %path.display(),
                "keeping a reassigned replica's quarantined copy, because the other replicas may \
                 lack its records; delete it when you no longer need them");
        }
        Ok(())
    }

    /// Leaves the closed log of another broker's partition to the operator.
    pub async fn keep_unassigned(&self, name: &TopicPartition) -> Result<(), LogError> {
        let path = self.mark_stray(&name.to_string()).await?;
        self.removals()
            .forget_below(&self.path().join(name.to_string()));
        self.forget_stopped(name);
        logging::warn!(partition = %name, path = %path.display(),
            "keeping a replica that is not assigned to this broker, because it is newer than the \
             metadata or the other replicas may lack its records; delete it if you do not need \
             them");
        Ok(())
    }

    /// Durably gives a directory a name that the broker neither opens nor deletes.
    pub async fn mark_stray(&self, name: &str) -> Result<PathBuf, LogError> {
        let to = self.path_aside(name, "-stray");
        self.move_directory(&self.path().join(name), &to).await?;
        self.sync_names().await?;
        Ok(to)
    }

    pub(super) async fn move_directory(&self, from: &Path, to: &Path) -> Result<(), LogError> {
        let disk = self.disk();
        match self.space_wait().retry(|| disk.rename(from, to)).await {
            Err(error) if error.kind() == ErrorKind::CrossesDevices => {
                move_by_entry(disk, from, to).await
            }
            renamed => renamed.map_err(|error| LogError::io(from, error)),
        }
    }

    pub fn has_quarantine(&self, name: &TopicPartition, topic_id: TopicId) -> bool {
        let quarantines = self.quarantines().borrow();
        quarantines.contains_key(&key(name, topic_id))
    }

    /// Deletes the copies of replicas that were deleted or reassigned while the broker was down.
    pub async fn release_quarantines_where(
        &self,
        is_gone: impl Fn(&TopicIdPartition) -> bool,
    ) -> Result<(), LogError> {
        let all: Vec<_> = self.quarantines().borrow().keys().copied().collect();
        for partition in all.into_iter().filter(is_gone) {
            self.release_quarantine_of(partition).await?;
        }
        Ok(())
    }

    /// Durably renames a directory out of use, and removes it in the background.
    pub async fn discard(&self, name: &str) -> Result<(), LogError> {
        let (path, disk) = (self.path().join(name), self.disk());
        let aside = self.path_aside(name, DELETED_SUFFIX);
        match self.space_wait().retry(|| disk.rename(&path, &aside)).await {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
            Err(error) if error.kind() == ErrorKind::CrossesDevices => {
                return crate::log::lower_layer::remove_in_place(disk, &path).await;
            }
            renamed => renamed.map_err(|error| LogError::io(&path, error))?,
        }
        self.removals().forget_below(&path);
        self.sync_names().await?;
        self.remove_leftover(aside);
        Ok(())
    }

    /// Makes the names in this directory durable. A failure is final.
    pub async fn sync_names(&self) -> Result<(), LogError> {
        let synced = self.disk().sync_dir(self.path()).await;
        let synced = synced.map_err(|error| LogError::flush(self.path(), error));
        synced.inspect_err(|error| self.fail_if_flush(error))
    }
}

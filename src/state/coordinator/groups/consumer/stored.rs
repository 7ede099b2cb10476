//! A consumer group while its records are loaded.

use std::collections::BTreeMap;

use ringlog_protocol::StrBytes;

use super::group::ConsumerGroup;
use super::member::{ConsumerMember, Current, MemberMetadata};
use super::partitions::Partitions;
use crate::coordinator::groups::context::own;
use crate::coordinator::groups::records::{Subject, consumer as record};
use crate::coordinator::groups::subscriptions::{Subscriptions, TopicNames};
use crate::coordinator::machine::Unreadable;

/// The latest value of each key.
#[derive(Default)]
pub(in crate::coordinator::groups) struct StoredConsumerGroup {
    /// The group epoch and the metadata hash.
    epoch: Option<(i32, i64)>,
    target_epoch: Option<i32>,
    metadata: BTreeMap<StrBytes, MemberMetadata>,
    targets: BTreeMap<StrBytes, Partitions>,
    currents: BTreeMap<StrBytes, Current>,
    regexes: BTreeMap<StrBytes, TopicNames>,
    /// Shares the lists of `metadata` already during the load.
    subscriptions: Subscriptions,
}

/// Applies the value or the tombstone of a record about a member.
pub(in crate::coordinator::groups) fn set_or_remove<T>(
    map: &mut BTreeMap<StrBytes, T>,
    key: &str,
    value: Option<Result<T, Unreadable>>,
) -> Result<(), Unreadable> {
    match value.transpose()? {
        Some(value) => map.insert(own(key), value),
        None => map.remove(key.as_bytes()),
    };
    Ok(())
}

impl StoredConsumerGroup {
    pub(in crate::coordinator::groups) fn replay(
        &mut self,
        subject: Subject<'_>,
        value: Option<&[u8]>,
    ) -> Result<(), Unreadable> {
        let epoch = || value.map(record::decode_epoch).transpose();
        match subject {
            Subject::GroupEpoch => self.epoch = epoch()?,
            Subject::TargetEpoch => self.target_epoch = epoch()?.map(|(epoch, _)| epoch),
            Subject::MemberMetadata(id) => {
                let replaced = match value.map(record::decode_metadata).transpose()? {
                    Some(mut metadata) => {
                        self.subscriptions.add(&mut metadata.topics);
                        self.metadata.insert(own(id), metadata)
                    }
                    None => self.metadata.remove(id.as_bytes()),
                };
                if let Some(replaced) = replaced {
                    self.subscriptions.remove(&replaced.topics);
                }
            }
            Subject::TargetAssignment(id) => {
                set_or_remove(&mut self.targets, id, value.map(record::decode_target))?;
            }
            Subject::CurrentAssignment(id) => {
                set_or_remove(&mut self.currents, id, value.map(record::decode_current))?;
            }
            Subject::Regex(regex) => {
                set_or_remove(&mut self.regexes, regex, value.map(record::decode_regex))?
            }
            _ => {}
        }
        Ok(())
    }

    pub(in crate::coordinator::groups) fn is_deleted(&self) -> bool {
        self.epoch.is_none()
            && self.target_epoch.is_none()
            && self.metadata.is_empty()
            && self.targets.is_empty()
            && self.currents.is_empty()
            && self.regexes.is_empty()
    }
}

impl From<StoredConsumerGroup> for ConsumerGroup {
    fn from(mut stored: StoredConsumerGroup) -> ConsumerGroup {
        let (epoch, metadata_hash) = stored.epoch.unwrap_or_default();
        let mut group = ConsumerGroup {
            epoch,
            metadata_hash,
            target_epoch: stored.target_epoch.unwrap_or(0),
            regexes: stored.regexes,
            ..ConsumerGroup::default()
        };
        for (id, metadata) in stored.metadata {
            let member = ConsumerMember {
                metadata,
                target: stored.targets.remove(&id).unwrap_or_default(),
                current: stored.currents.remove(&id).unwrap_or_default(),
                ..ConsumerMember::default()
            };
            group.insert(id, member);
        }
        group
    }
}

//! A share group while its records are loaded.

use std::collections::BTreeMap;

use ringlog_protocol::StrBytes;

use super::group::{Assigned, ShareGroup, ShareMember, Subscription};
use super::tasks::Topics;
use crate::coordinator::groups::consumer::{Partitions, set_or_remove};
use crate::coordinator::groups::context::own;
use crate::coordinator::groups::records::{Subject, consumer, share as record};
use crate::coordinator::groups::subscriptions::Subscriptions;
use crate::coordinator::machine::Unreadable;

/// The latest value of each key.
#[derive(Default)]
pub(in crate::coordinator::groups) struct StoredShareGroup {
    pub(in crate::coordinator::groups) epoch: Option<i32>,
    target_epoch: Option<i32>,
    topics: Option<Topics>,
    subscriptions: BTreeMap<StrBytes, Subscription>,
    /// The lists of topics in `subscriptions`.
    lists: Subscriptions,
    targets: BTreeMap<StrBytes, Partitions>,
    assigned: BTreeMap<StrBytes, Assigned>,
}

impl StoredShareGroup {
    pub(in crate::coordinator::groups) fn replay(
        &mut self,
        subject: Subject<'_>,
        value: Option<&[u8]>,
    ) -> Result<(), Unreadable> {
        let epoch = || value.map(record::decode_epoch).transpose();
        match subject {
            Subject::ShareGroupEpoch => self.epoch = epoch()?,
            Subject::ShareTargetEpoch => self.target_epoch = epoch()?,
            Subject::ShareTopics => self.topics = value.map(record::decode_topics).transpose()?,
            Subject::ShareMember(id) => {
                let replaced = match value.map(record::decode_subscription).transpose()? {
                    Some(mut subscription) => {
                        self.lists.add(&mut subscription.topics);
                        self.subscriptions.insert(own(id), subscription)
                    }
                    None => self.subscriptions.remove(id.as_bytes()),
                };
                if let Some(replaced) = replaced {
                    self.lists.remove(&replaced.topics);
                }
            }
            Subject::ShareTarget(id) => {
                set_or_remove(&mut self.targets, id, value.map(consumer::decode_target))?;
            }
            Subject::ShareAssignment(id) => {
                set_or_remove(&mut self.assigned, id, value.map(record::decode_assigned))?;
            }
            _ => {}
        }
        Ok(())
    }

    pub(in crate::coordinator::groups) fn is_deleted(&self) -> bool {
        self.epoch.is_none()
            && self.target_epoch.is_none()
            && self.topics.is_none()
            && self.subscriptions.is_empty()
            && self.targets.is_empty()
            && self.assigned.is_empty()
    }
}

impl From<StoredShareGroup> for ShareGroup {
    fn from(mut stored: StoredShareGroup) -> ShareGroup {
        let members = stored.subscriptions.into_iter().map(|(id, subscription)| {
            let member = ShareMember {
                subscription,
                target: stored.targets.remove(&id).unwrap_or_default(),
                assigned: stored.assigned.remove(&id).unwrap_or_default(),
                ..ShareMember::default()
            };
            (id, member)
        });
        ShareGroup {
            members: members.collect(),
            subscriptions: stored.lists,
            epoch: stored.epoch.unwrap_or(0),
            target_epoch: stored.target_epoch.unwrap_or(0),
            topics: stored.topics.unwrap_or_default(),
            ..ShareGroup::default()
        }
    }
}

//! The group metadata that a transactional producer needs to commit a consumer's offsets.

use ringlog_protocol::StrBytes;

use super::commits::{CommittedOffset, Offsets, not_a_member};
use super::consumer_handle::Consumer;
use super::error::ConsumerError;
use super::state::Position;

/// A consumer's identity in its group, for
/// [`send_offsets_to_transaction`](crate::client::Producer::send_offsets_to_transaction). The group
/// coordinator uses it to reject the offsets of a member that has lost its partitions (KIP-447).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupMetadata {
    group_id: String,
    /// The generation or the member epoch.
    pub(crate) generation_id: i32,
    pub(crate) member_id: StrBytes,
    pub(crate) instance_id: Option<StrBytes>,
}

impl GroupMetadata {
    /// Names a group without a member, for partitions that are assigned manually. Only the
    /// producer's `transactional.id` then fences an earlier instance.
    pub fn without_member(group_id: &str) -> GroupMetadata {
        GroupMetadata {
            group_id: group_id.to_owned(),
            generation_id: -1,
            member_id: StrBytes::default(),
            instance_id: None,
        }
    }

    pub fn group_id(&self) -> &str {
        &self.group_id
    }
}

impl Consumer {
    /// Returns the consumer's current identity in its group. It changes with rebalances, so get it
    /// for each transaction, with no `poll` between reading the records and this call.
    ///
    /// # Errors
    /// [`ConsumerError::NotAMember`] if the consumer has subscribed but is outside its group. Abort
    /// the transaction, because another member may be processing the same records.
    pub fn group_metadata(&self) -> Result<GroupMetadata, ConsumerError> {
        let shared = &self.shared;
        let metadata = GroupMetadata::without_member(&shared.coordinator()?.group_id());
        let state = shared.state.borrow();
        if state.subscription.is_none() {
            return Ok(metadata);
        }
        let member = state.member.as_ref().filter(|_| !state.is_lost);
        let member = member.ok_or_else(|| not_a_member(shared))?;
        Ok(GroupMetadata {
            generation_id: member.epoch,
            member_id: member.id.clone(),
            instance_id: shared.instance_id(),
            ..metadata
        })
    }

    /// Returns the offset of the next record for each assigned partition whose position is known.
    /// These are the offsets that [`Consumer::commit`] commits.
    pub fn positions(&self) -> Offsets {
        let mut offsets = Offsets::new();
        for (key, partition) in &self.shared.state.borrow().partitions {
            if let Position::Known(offset) = partition.position {
                offsets.insert(key.clone(), CommittedOffset::new(offset));
            }
        }
        offsets
    }
}

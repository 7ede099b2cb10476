//! The last epochs of recently deleted share groups.
//!
//! A partition's leader can still have a deleted group's state, and write it when a lock expires. A
//! new group with the same ID continues the epoch, so that its state epoch fences that write.

use std::collections::VecDeque;

const DELETED_GROUPS_MAX: usize = 256;

/// Pairs of a group ID's checksum and an epoch, oldest first. A collision only raises an epoch.
#[derive(Default)]
pub(in crate::coordinator::groups) struct DeletedEpochs(VecDeque<(u32, i32)>);

impl DeletedEpochs {
    pub(in crate::coordinator::groups) fn insert(&mut self, group_id: &str, epoch: i32) {
        if self.0.len() == DELETED_GROUPS_MAX {
            self.0.pop_front();
        }
        let checksum = crc32c::crc32c(group_id.as_bytes());
        self.0.push_back((checksum, epoch));
    }

    /// Returns 0 if no group with this ID was deleted recently.
    pub(in crate::coordinator::groups) fn last_epoch(&self, group_id: &str) -> i32 {
        let checksum = crc32c::crc32c(group_id.as_bytes());
        let deleted = self.0.iter().filter(|it| it.0 == checksum);
        deleted.map(|it| it.1).max().unwrap_or(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_oldest_deletion_is_forgotten() {
        let mut deleted = DeletedEpochs::default();
        for index in 0..=DELETED_GROUPS_MAX {
            deleted.insert(&index.to_string(), 7);
        }
        assert_eq!(["0", "1"].map(|id| deleted.last_epoch(id)), [0, 7]);
    }
}

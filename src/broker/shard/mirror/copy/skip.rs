//! Continues a copy at the source's log start, after the source has expired records that it lacks.
//!
//! # Non-obvious
//! - The marker of an open transaction may have expired too, so each is aborted at one of the
//!   skipped offsets. Later batches of such a transaction begin a new one, which the source's
//!   marker ends.
//! - The old records are deleted first. A crash or a promotion therefore leaves neither a hole
//!   between records, nor records that the source has committed and the skip has aborted.

use std::rc::Rc;

use ringlog_protocol::types::{MirrorPhase, Offset, Timestamp};
use ringlog_state::metadata::MetadataImage;

use super::partition::{PartitionCopy, Setback};
use super::upkeep::STORE_WAIT_MAX;
use crate::shard::kernel::core::Core;
use crate::shard::kernel::replicas::delete_records::raise_start;
use crate::shard::mirror::rules;

impl PartitionCopy {
    fn is_catching_up(&self, image: &MetadataImage) -> bool {
        let topic = image.mirrored_topic(self.id.topic_id);
        topic.is_some_and(|it| it.catching_up.contains(&self.id.partition))
    }

    /// Returns whether the copy has reached the source's end, which the metadata has yet to record.
    pub(super) fn has_just_caught_up(&self, image: &MetadataImage) -> bool {
        let cursor = self.cursor.borrow();
        self.is_catching_up(image)
            && cursor
                .as_ref()
                .zip(self.leader())
                .is_some_and(|(cursor, replica)| cursor.has_caught_up(replica.high_watermark()))
    }

    pub(super) fn may_skip(&self, image: &MetadataImage) -> bool {
        let mirror = image.mirror_of(self.id.topic_id);
        mirror.is_some_and(|it| {
            it.phase == MirrorPhase::Running
                && (self.is_catching_up(image) || it.allows_skips(&self.name.topic))
        })
    }

    /// Deletes all records, ends all transactions, and makes the log end at `next`.
    pub(super) async fn restart_at(
        &self,
        core: &Rc<Core>,
        next: Offset,
        sent_at: Timestamp,
    ) -> Result<(), Setback> {
        let end = self.cursor().end();
        let replica = self
            .leader()
            .filter(|it| it.high_watermark() == end && self.may_skip(&core.image()));
        let replica =
            replica.ok_or_else(|| Setback::retry("a skip waits for the replicas here"))?;
        let batches = rules::skip(&replica.log().state(), end, next, sent_at);
        let (records, last) = batches.map_err(|markers_end| {
            Setback::retry(format!(
                "a skip needs an offset for each open transaction, so it waits until the source's \
                 first batch begins at {markers_end} or later"
            ))
        })?;
        let raised = raise_start(core, &replica, end, STORE_WAIT_MAX).await;
        raised.map_err(|it| Setback::retry(format!("cannot delete expired records: {it}")))?;
        self.append(core, MirrorPhase::Running, records, last, sent_at)
            .await?;
        let open_count = replica.log().state().producers.transactions.open_count();
        debug_assert_eq!(open_count, 0, "a skip leaves no transaction open");
        self.cursor().restarted(sent_at);
        let (mirror, partition) = (&self.mirror, &self.name);
        logging::warn!(%mirror, %partition, offsets = ?(end..next), "skipped expired records");
        Ok(())
    }
}

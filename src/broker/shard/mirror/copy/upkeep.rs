//! The work on a mirrored partition that needs no source. Whatever fails is tried again.

use std::rc::Rc;
use std::time::Duration;

use ringlog_protocol::batch::BatchHeader;
use ringlog_protocol::types::{MirrorPhase, Offset, Release};
use ringlog_state::partition::MirrorCursor;
use ringlog_storage::log::{LogError, ReadRequest};

use super::partition::{PartitionCopy, Setback};
use crate::shard::kernel::core::{Core, Shard};
use crate::shard::kernel::replicas::delete_records::raise_start;
use crate::shard::kernel::replicas::replica::Replica;
use crate::shard::mirror::commands::stop_mirroring;
use crate::shard::mirror::rules;

/// How long a new log start waits for the object store.
pub(super) const STORE_WAIT_MAX: Duration = Duration::from_secs(5);

/// The pause after a failure to raise the log start offset.
const RAISE_PAUSE: Duration = Duration::from_secs(30);

impl PartitionCopy {
    pub(super) fn start_upkeep(self: &Rc<Self>, core: &Rc<Core>) {
        let Some(replica) = self.leader() else { return };
        let has_work = self.cursor.borrow().is_none()
            || (self.lasting_stop().is_some() && !self.is_stop_stored.get())
            || self.higher_start(core, &replica).is_some()
            || self.must_seal(core, &replica);
        if !has_work || self.is_in_upkeep.replace(true) {
            return;
        }
        let (copy, task_core) = (Rc::clone(self), Rc::clone(core));
        let task = async move {
            if let Err(setback) = copy.keep_up(&task_core, &replica).await {
                copy.set_back(&task_core, setback);
            }
            copy.is_in_upkeep.set(false);
        };
        core.reactor().spawn(task).detach();
    }

    async fn keep_up(&self, core: &Rc<Core>, replica: &Rc<Replica>) -> Result<(), Setback> {
        if self.cursor.borrow().is_none() {
            let end = replica.log().state().log_end_offset;
            let last = last_batch(replica, end).await.map_err(Setback::retry)?;
            let cursor = MirrorCursor::new(end, last, self.created_at, core.reactor().wall_clock());
            self.cursor.replace(Some(cursor));
        }
        if let Some(start) = self.higher_start(core, replica) {
            // It logs its failures, which hold up neither copying nor a promotion.
            let raised = raise_start(core, replica, start, STORE_WAIT_MAX).await;
            self.raise_at
                .set(raised.is_err().then(|| core.reactor().now() + RAISE_PAUSE));
        }
        if self.must_seal(core, replica) {
            let open_count = replica.log().state().producers.transactions.open_count();
            if open_count > 0 && self.is_restored(core) {
                let shard = Shard {
                    core: Rc::clone(core),
                };
                let aborted = Box::pin(shard.abort_local_writers(self.id)).await;
                aborted.map_err(|it| Setback::retry(format!("cannot end transactions: {it}")))?;
            }
        }
        // A coordinator's marker may have ended the last transaction meanwhile.
        if self.must_seal(core, replica) {
            let now = core.reactor().wall_clock();
            let (records, last) =
                rules::seal(&replica.log().state(), needs_reset_record(core), now);
            self.append(core, MirrorPhase::Promoting, records, last, now)
                .await?;
        }
        if let Some(stop) = self.lasting_stop().filter(|_| !self.is_stop_stored.get()) {
            // The next review finds it in the metadata.
            stop_mirroring(core, self.id, stop).await;
        }
        Ok(())
    }

    fn higher_start(&self, core: &Core, replica: &Replica) -> Option<Offset> {
        if self
            .raise_at
            .get()
            .is_some_and(|it| core.reactor().now() < it)
        {
            return None;
        }
        self.leader().filter(|_| self.lasting_stop().is_none())?;
        let start = self.cursor.borrow().as_ref()?.start_to_follow()?;
        rules::next_start(start, replica.readable_start()?, replica.high_watermark())
    }

    fn must_seal(&self, core: &Core, replica: &Replica) -> bool {
        self.phase(core) == Some(MirrorPhase::Promoting)
            && !self.is_appending.get()
            && !self.is_sealed(core, replica)
    }

    /// Returns whether the log has all the batches that a promotion adds.
    pub(super) fn is_sealed(&self, core: &Core, replica: &Replica) -> bool {
        if !needs_reset_record(core) {
            let open_count = replica.log().state().producers.transactions.open_count();
            return open_count == 0 && !self.is_appending.get();
        }
        let is_reset = |it: &BatchHeader| it.is_control() && it.producer().is_none();
        let cursor = self.cursor.borrow();
        cursor
            .as_ref()
            .is_some_and(|it| it.end() == 0 || it.last().is_some_and(is_reset))
    }
}

async fn last_batch(replica: &Replica, end: Offset) -> Result<Option<BatchHeader>, LogError> {
    if replica.log().state().log_start_offset >= end {
        return Ok(None);
    }
    let request = ReadRequest {
        offset: end - 1,
        size_max: 1,
        end_bound: end,
    };
    let read = replica.log().read_cold(request).await?;
    Ok(BatchHeader::parse(&read.chunks.concat()).ok())
}

/// Release 0.4.0 forgets the source's producers only at a control batch, which takes an offset.
fn needs_reset_record(core: &Core) -> bool {
    core.image().finalized_release() < Release::V0_5
}

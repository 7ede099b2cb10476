//! Looks up the end offsets of leader epochs, on the shard that owns the partitions.

use std::future::Future;
use std::rc::Rc;

use ringlog_protocol::types::{KafkaErrorCode, LeaderEpoch, Offset};

use crate::shard::kernel::calls::ReplyTo;
use crate::shard::kernel::core::{Core, Shard};
use crate::shard::kernel::items::EpochEndItem;

/// The log's largest epoch that is not above the requested one, and its end offset; `None` if the
/// log has no such epoch.
pub type EpochEnd = Option<(LeaderEpoch, Offset)>;

impl Shard {
    /// Yields one result per item, in order, or `None` if the broker stops.
    pub(crate) fn epoch_ends(
        &self,
        items: Vec<EpochEndItem>,
    ) -> impl Future<Output = Option<Vec<Result<EpochEnd, KafkaErrorCode>>>> + use<> {
        self.core.ask_owners(items, |item| item.partition, start)
    }
}

pub(in crate::shard) fn start(
    core: &Rc<Core>,
    to: ReplyTo<Vec<Result<EpochEnd, KafkaErrorCode>>>,
    items: Vec<EpochEndItem>,
) {
    let ends = items.iter().map(|item| {
        let replica = core.serving(&item.partition)?;
        replica
            .leader()
            .check_leadership(item.current_leader_epoch)?;
        let (state, epoch) = (replica.log().state(), item.leader_epoch);
        let with_remote = replica.epochs_with_remote(&state, epoch);
        let epochs = with_remote.as_ref().unwrap_or(&state.epochs);
        Ok(epochs.end_offset_for(epoch, state.log_end_offset))
    });
    core.send_reply(to, ends.collect());
}

//! Finds the Produce requests that hold request memory while they wait for a hung disk.
//!
//! A request takes its memory before its partitions are known, and a busy disk may use all of it.
//! So the memory is not divided among the log directories, but reclaimed from one that stops.
//!
//! **Invariant:** an owner that reports a hung disk appends nothing more to its directory until the
//! disk completes an operation. The reclaimed memory therefore cannot go to the same backlog again.

use std::rc::Rc;
use std::time::Duration;

use ringlog_protocol::types::{Monotonic, Offset, TopicIdPartition};

use super::replica::Replica;
use crate::shard::kernel::calls::ReplyTo;
use crate::shard::kernel::core::{Core, Shard};

/// While requests wait for memory, a disk counts as hung after this time without progress.
const HANGS_UNDER_PRESSURE_AFTER: Duration = Duration::from_secs(1);

/// One batch of a request.
struct SentBatch {
    partition: TopicIdPartition,
    sent_at: Monotonic,
}

impl Shard {
    /// Returns whether the request that was sent to the owners of `partitions` at `sent_at` waits
    /// for disks that have stopped. Those count as hung from now on.
    pub(crate) async fn declare_hung_disks(
        &self,
        partitions: &[TopicIdPartition],
        sent_at: Monotonic,
    ) -> bool {
        let batches = partitions
            .iter()
            .map(|&partition| SentBatch { partition, sent_at });
        let asked = self
            .core
            .ask_owners(batches.collect(), |it| it.partition, start);
        asked.await.is_some_and(|it| it.contains(&true))
    }
}

fn start(core: &Rc<Core>, to: ReplyTo<Vec<bool>>, batches: Vec<SentBatch>) {
    let declared = batches.into_iter().map(|batch| {
        let replica = core.replica(&batch.partition);
        replica.is_some_and(|it| declare_if_hung(&it, batch.sent_at))
    });
    core.send_reply(to, declared.collect());
}

fn declare_if_hung(replica: &Replica, sent_at: Monotonic) -> bool {
    let (log, leader, recipients) = (replica.log(), replica.leader(), replica.recipients.borrow());
    // A request whose batch was rejected here waits for something else, and keeps its memory.
    let is_hung = log.is_directory_stuck(HANGS_UNDER_PRESSURE_AFTER)
        && leader
            .waiting_between(0, Offset::MAX)
            .any(|(ticket, _)| recipients.get(ticket).completion.sent_at() == Some(sent_at));
    if is_hung {
        log.declare_directory_stuck();
    }
    is_hung
}

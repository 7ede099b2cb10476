//! Adds the aborted transactions to the records that a `read_committed` fetch has read.

use std::ops::Range;

use ringlog_log_state::AbortedTransaction;
use ringlog_protocol::types::Offset;
use ringlog_storage::log::Log;

use super::query::PartitionRead;
use crate::shard::kernel::core::Core;
use crate::shard::kernel::hanging_disk::{HANGS_AFTER, unless_it_hangs};

/// Records that must not be returned without their aborted transactions.
pub(super) struct AbortLookup {
    pub(super) log: Log,
    pub(super) offsets: Range<Offset>,
}

impl AbortLookup {
    /// Completes `read` unless that needs the disk, and returns whether it did.
    pub(super) fn try_complete(&self, read: &mut PartitionRead) -> bool {
        let found = self.log.loaded_aborts(&self.offsets);
        found.map(|found| self.attach(read, found)).is_some()
    }

    /// Completes `read`. It loses its records if the transactions cannot be read.
    pub(super) async fn complete(self, core: &Core, read: &mut PartitionRead) {
        if self.try_complete(read) {
            return;
        }
        let mut found = None;
        if self.log.may_read_cold(HANGS_AFTER) {
            let (log, offsets) = (self.log.clone(), self.offsets.clone());
            let task = core
                .reactor
                .spawn(async move { log.aborts(&offsets).await });
            found = unless_it_hangs(&core.reactor, &self.log, (core.reactor.now(), task)).await;
        }
        match found {
            Some(Ok(found)) => self.attach(read, found),
            Some(Err(error)) => {
                core.report_unreadable(&error);
                read.leave_out();
                read.error = error.kafka_code();
            }
            None => {
                read.leave_out();
                // Waiting for other partitions keeps the consumer from polling a hung disk.
                read.is_cut_short = false;
            }
        }
    }

    fn attach(&self, read: &mut PartitionRead, found: Vec<AbortedTransaction>) {
        if self.log.has_same_batches(read.generation, &self.offsets) {
            read.aborted = found
        } else {
            // Transactions may have been deleted with the records; the consumer fetches again.
            read.leave_out()
        }
    }
}

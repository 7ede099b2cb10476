//! Rebuilds the transactional IDs of a partition from its log.

use std::sync::Arc;

use ringlog_config::TransactionSettings;
use ringlog_protocol::types::ProducerId;

use super::coordinator::{Entry, Loaded, TransactionCoordinator, id_size};
use super::record::{parse_key, parse_value};
use super::request::TransactionResponse;
use crate::coordinator::machine::{Loader, Now, Output, StoredRecord, Unreadable};
use crate::coordinator::memory::MemoryBudget;
use crate::coordinator::wire::own;
use crate::metadata::MetadataImage;

pub struct TransactionLoader {
    settings: Arc<TransactionSettings>,
    memory: MemoryBudget,
    loaded: Loaded,
}

impl TransactionLoader {
    pub fn new(settings: Arc<TransactionSettings>, memory: MemoryBudget) -> Self {
        TransactionLoader {
            settings,
            memory,
            loaded: Loaded::default(),
        }
    }
}

impl Loader for TransactionLoader {
    type Machine = TransactionCoordinator;

    fn replay(&mut self, record: StoredRecord<'_>) -> Result<(), Unreadable> {
        let id = parse_key(record.key)?;
        let transaction = record.value.map(parse_value).transpose()?;
        let loaded = &mut self.loaded;
        if transaction.as_ref().is_some_and(|it| !it.is_idle()) {
            loaded.unfinished.insert(own(id));
        } else {
            loaded.unfinished.remove(id.as_bytes());
        }
        let replaced = match transaction {
            Some(transaction) => {
                loaded.size += id_size(id);
                loaded.entries.insert(own(id), Entry::new(transaction))
            }
            None => loaded.entries.remove(id.as_bytes()),
        };
        if replaced.is_some() {
            loaded.size -= id_size(id);
        }
        Ok(())
    }

    /// The records of `__transaction_state` are never part of a transaction.
    fn end_transaction(&mut self, _: ProducerId, _: bool) {}

    fn finish(
        self,
        now: Now,
        _: Arc<MetadataImage>,
        output: &mut Output<TransactionResponse>,
    ) -> TransactionCoordinator {
        TransactionCoordinator::new(now, self.settings, self.memory.share(), self.loaded, output)
    }
}

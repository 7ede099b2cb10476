//! Rebuilds the transactional IDs of a partition from its log.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::coordinator::TransactionCoordinator;
use super::record::{parse_key, parse_value};
use super::request::TransactionResponse;
use super::transaction::Transaction;
use crate::config::TransactionSettings;
use crate::coordinator::machine::{Loader, Now, Output, StoredRecord, Unreadable};
use crate::coordinator::memory::MemoryBudget;
use crate::coordinator::wire::own;
use crate::metadata::MetadataImage;
use crate::protocol::StrBytes;
use crate::types::ProducerId;

pub struct TransactionLoader {
    settings: Arc<TransactionSettings>,
    memory: MemoryBudget,
    transactions: BTreeMap<StrBytes, Transaction>,
}

impl TransactionLoader {
    pub fn new(settings: Arc<TransactionSettings>, memory: MemoryBudget) -> Self {
        TransactionLoader {
            settings,
            memory,
            transactions: BTreeMap::new(),
        }
    }
}

impl Loader for TransactionLoader {
    type Machine = TransactionCoordinator;

    fn replay(&mut self, record: StoredRecord<'_>) -> Result<(), Unreadable> {
        let id = parse_key(record.key)?;
        match record.value.map(parse_value).transpose()? {
            Some(transaction) => self.transactions.insert(own(id), transaction),
            None => self.transactions.remove(id.as_bytes()),
        };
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
        let mut coordinator = TransactionCoordinator::new(now, self.settings, self.memory.share());
        for (id, transaction) in self.transactions {
            coordinator.resume(now, id, transaction, output);
        }
        coordinator
    }
}

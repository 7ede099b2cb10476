//! The checker. Responses and reads each imply that a transaction committed or aborted, and all of
//! them must agree. That covers atomicity, aborted and unstable reads, and fencing.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use ringlog_protocol::types::{Offset, ProducerId};

use super::plan::Policy;
use super::world::Partition;
use crate::{Invariant, Violation};

pub(super) type Verdict = Result<(), Violation>;

/// Transactions are numbered in the order in which they begin. A transaction that commits an offset
/// uses its own number as that offset.
pub(super) type TransactionNumber = usize;
pub(super) type RecordId = usize;

/// A group, and the transactional ID that commits this offset of the group.
pub(super) type OffsetKey = (usize, usize);

/// A producer ID and epoch that a coordinator granted for a transactional ID.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Identity {
    pub(super) id: usize,
    pub(super) producer_id: ProducerId,
    pub(super) epoch: i16,
}

#[derive(Clone, Debug)]
enum Outcome {
    Open,
    CommitRequested,
    /// With the observation that showed it.
    Committed(String),
    Aborted(String),
}

struct Transaction {
    identity: Identity,
    outcome: Outcome,
    records: Vec<RecordId>,
    group: Option<usize>,
}

struct Record {
    /// `None` for a record that is not transactional.
    transaction: Option<TransactionNumber>,
    partition: Partition,
    key: u64,
    offset: Option<Offset>,
}

#[derive(Default)]
pub(super) struct History {
    transactions: Vec<Transaction>,
    /// The transactions whose outcome is `Open`.
    open: BTreeSet<TransactionNumber>,
    records: Vec<Record>,
    /// The records that were acknowledged or read.
    logs: BTreeMap<Partition, BTreeMap<Offset, RecordId>>,
    /// The transactions whose TxnOffsetCommit was acknowledged, in that order.
    offset_commits: BTreeMap<OffsetKey, Vec<TransactionNumber>>,
    /// The highest epoch that InitProducerId returned for each transactional ID.
    initialized: BTreeMap<usize, Identity>,
    /// The producer instance that received each epoch of each transactional ID.
    holders: BTreeMap<(usize, i16), u64>,
    instance_count: u64,
}

impl History {
    pub(super) fn new_instance(&mut self) -> u64 {
        self.instance_count += 1;
        self.instance_count
    }

    /// InitProducerId or EndTxn returned an epoch.
    pub(super) fn granted(&mut self, instance: u64, identity: Identity) -> Verdict {
        let holder = self.holders.entry((identity.id, identity.epoch));
        let first = self.initialized.get(&identity.id).unwrap_or(&identity);
        let fault = if first.producer_id != identity.producer_id {
            "the producer ID of a transactional ID changed"
        } else if *holder.or_insert(instance) != instance {
            "two producers received the same epoch"
        } else {
            return Ok(());
        };
        Err(Invariant::Answers.broken(format!("{fault}: {identity:?}")))
    }

    /// InitProducerId succeeded, which fences all earlier epochs.
    pub(super) fn initialized(&mut self, instance: u64, identity: Identity) -> Verdict {
        self.granted(instance, identity)?;
        if !self.is_fenced(identity) {
            self.initialized.insert(identity.id, identity);
        }
        for number in self.open.clone() {
            if self.is_fenced(self.transactions[number].identity) {
                self.aborted(number, || format!("epoch {} fenced it", identity.epoch))?;
            }
        }
        Ok(())
    }

    pub(super) fn is_initialized(&self, id: usize) -> bool {
        self.initialized.contains_key(&id)
    }

    pub(super) fn is_fenced(&self, identity: Identity) -> bool {
        let latest = self.initialized.get(&identity.id);
        latest.is_some_and(|latest| latest.epoch > identity.epoch)
    }

    pub(super) fn begin(&mut self, identity: Identity) -> TransactionNumber {
        let number = self.transactions.len();
        let outcome = if self.is_fenced(identity) {
            Outcome::Aborted("a later epoch had fenced it before it began".to_owned())
        } else {
            self.open.insert(number);
            Outcome::Open
        };
        self.transactions.push(Transaction {
            identity,
            outcome,
            records: Vec::new(),
            group: None,
        });
        number
    }

    pub(super) fn send(
        &mut self,
        transaction: Option<TransactionNumber>,
        partition: Partition,
        key: u64,
    ) -> RecordId {
        let id = self.records.len();
        self.records.push(Record {
            transaction,
            partition,
            key,
            offset: None,
        });
        if let Some(number) = transaction {
            self.transactions[number].records.push(id);
        }
        id
    }

    /// A record was acknowledged or read at an offset.
    pub(super) fn placed(&mut self, id: RecordId, offset: Offset, policy: Policy) -> Verdict {
        let record = &mut self.records[id];
        let (partition, first) = (record.partition, *record.offset.get_or_insert(offset));
        // A replica that was rebuilt after retention does not know the deleted batches.
        if first != offset && policy != Policy::Retention {
            return Err(Invariant::Once.broken(format!(
                "{partition:?}: record {id} is duplicated, at offsets {first} and {offset}"
            )));
        }
        let log = self.logs.entry(partition).or_default();
        match *log.entry(offset).or_insert(id) {
            other if other != id => Err(Invariant::Unchanged.broken(format!(
                "{partition:?}: record {id} replaced record {other} at offset {offset}"
            ))),
            _ => Ok(()),
        }
    }

    pub(super) fn send_offset(&mut self, number: TransactionNumber, group: usize) {
        self.transactions[number].group = Some(group);
    }

    pub(super) fn offset_acknowledged(&mut self, number: TransactionNumber, key: OffsetKey) {
        self.offset_commits.entry(key).or_default().push(number);
    }

    pub(super) fn offset_commit_count(&self, key: OffsetKey) -> usize {
        self.offset_commits.get(&key).map_or(0, Vec::len)
    }

    pub(super) fn request_commit(&mut self, number: TransactionNumber) {
        if self.open.remove(&number) {
            self.transactions[number].outcome = Outcome::CommitRequested;
        }
    }

    pub(super) fn committed(
        &mut self,
        number: TransactionNumber,
        evidence: impl Fn() -> String,
    ) -> Verdict {
        let transaction = &mut self.transactions[number];
        let contradiction = match &transaction.outcome {
            Outcome::Committed(_) => return Ok(()),
            Outcome::CommitRequested => {
                transaction.outcome = Outcome::Committed(evidence());
                return Ok(());
            }
            Outcome::Open => "is still open".to_owned(),
            Outcome::Aborted(reason) => format!("is aborted ({reason})"),
        };
        let (identity, evidence) = (transaction.identity, evidence());
        Err(Invariant::Sent.broken(format!(
            "transaction {number} of {identity:?} {contradiction}, but {evidence}"
        )))
    }

    pub(super) fn aborted(
        &mut self,
        number: TransactionNumber,
        evidence: impl Fn() -> String,
    ) -> Verdict {
        self.open.remove(&number);
        let transaction = &mut self.transactions[number];
        match &transaction.outcome {
            Outcome::Aborted(_) => {}
            Outcome::Committed(reason) => {
                let (identity, evidence) = (transaction.identity, evidence());
                return Err(Invariant::Kept.broken(format!(
                    "transaction {number} of {identity:?} is committed ({reason}), but {evidence}"
                )));
            }
            _ => transaction.outcome = Outcome::Aborted(evidence()),
        }
        Ok(())
    }

    /// A `read_committed` consumer read `range`, and received exactly the `visible` records.
    pub(super) fn read(
        &mut self,
        (partition, policy): (Partition, Policy),
        range: Range<Offset>,
        visible: &BTreeMap<Offset, RecordId>,
    ) -> Verdict {
        for (&offset, &id) in visible {
            let record = self.records.get(id).filter(|it| it.partition == partition);
            let Some(transaction) = record.map(|record| record.transaction) else {
                let text = format!("{partition:?}: nobody sent the record at offset {offset}");
                return Err(Invariant::Sent.broken(text));
            };
            self.placed(id, offset, policy)?;
            if let Some(number) = transaction {
                self.committed(number, || {
                    format!("offset {offset} of {partition:?} is visible")
                })?;
            }
        }
        let known = self.logs.entry(partition).or_default().range(range);
        let hidden = known.filter(|(offset, _)| !visible.contains_key(offset));
        for (offset, id) in hidden.map(|(at, id)| (*at, *id)).collect::<Vec<_>>() {
            let evidence = || format!("offset {offset} of {partition:?} is not visible");
            match self.records[id].transaction {
                _ if policy == Policy::Compaction && self.may_be_replaced(id, offset) => {}
                Some(number) => self.aborted(number, evidence)?,
                None => return Err(Invariant::Kept.broken(evidence())),
            }
        }
        Ok(())
    }

    /// Whether a later record with the same key may be committed.
    fn may_be_replaced(&self, id: RecordId, offset: Offset) -> bool {
        let record = &self.records[id];
        let later = self.logs[&record.partition].range(offset + 1..);
        let later = later.map(|(_, id)| &self.records[*id]);
        later.filter(|it| it.key == record.key).any(|later| {
            later.transaction.is_none_or(|number| {
                let outcome = &self.transactions[number].outcome;
                matches!(outcome, Outcome::CommitRequested | Outcome::Committed(_))
            })
        })
    }

    /// A broker reported a last stable offset. Transactions that wrote below it have ended.
    pub(super) fn stable_up_to(&mut self, partition: Partition, end: Offset) -> Verdict {
        for number in self.open.clone() {
            let records = self.transactions[number].records.iter();
            let mut records = records.map(|id| &self.records[*id]);
            if records.any(|it| it.partition == partition && it.offset.is_some_and(|at| at < end)) {
                self.aborted(number, || {
                    format!("the last stable offset {end} of {partition:?} passed it while open")
                })?;
            }
        }
        Ok(())
    }

    /// The offsets of the known records that are committed or not transactional.
    pub(super) fn committed_offsets(&self, partition: Partition) -> Vec<Offset> {
        let is_committed = |number: TransactionNumber| {
            matches!(self.transactions[number].outcome, Outcome::Committed(_))
        };
        let known = self.logs.get(&partition).into_iter().flatten();
        let known = known.filter(|(_, id)| self.records[**id].transaction.is_none_or(is_committed));
        known.map(|(offset, _)| *offset).collect()
    }

    /// The end of the records that were acknowledged or read.
    pub(super) fn known_end(&self, partition: Partition) -> Offset {
        let last = self.logs.get(&partition).and_then(|log| log.keys().last());
        last.map_or(0, |offset| offset + 1)
    }

    /// OffsetFetch returned `offset`. If the request required stable offsets, `settled_count` is
    /// [`History::offset_commit_count`] from before the request; otherwise it is 0.
    pub(super) fn offset_fetched(
        &mut self,
        key: OffsetKey,
        offset: Offset,
        settled_count: usize,
    ) -> Verdict {
        let evidence = || format!("OffsetFetch returned {offset} for group {}", key.0);
        if let Ok(number) = usize::try_from(offset) {
            let transaction = self.transactions.get(number);
            if transaction.is_none_or(|it| (it.group, it.identity.id) != (Some(key.0), key.1)) {
                return Err(Invariant::Sent.broken(format!("{}, which nobody sent", evidence())));
            }
            self.committed(number, evidence)?;
        }
        let settled = self.offset_commits.entry(key).or_default()[..settled_count].to_vec();
        let mut later = settled.into_iter().filter(|it| *it as Offset > offset);
        later.try_for_each(|number| self.aborted(number, evidence))
    }
}

//! Checks which record is at which offset of one partition.
//!
//! An acknowledgement or a read establishes a *fact*: this record is at this offset. A power cut
//! makes the facts that were not durable *doubtful*, from some offset on, because a log is
//! truncated at a single point. A doubtful fact that is seen again becomes certain. One that is
//! contradicted is dropped, along with the facts at higher offsets that predate the same power cut.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::ops::Range;

use ringlog_protocol::types::Offset;

use super::damage::{Corruption, Corruptions};
use super::invariant::{Invariant, Violation};
use super::records::{Guarantee, Record};

/// The failures that a fact survives.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Survives {
    /// Any end of the process. Applies to acks=1, and to everything in kill-safe mode.
    Kill,
    /// Any failure. Applies to acks=all and to records that were read, in power-safe mode.
    PowerCut,
}

#[derive(Clone, Copy, Debug)]
struct Fact {
    record: Record,
    survives: Survives,
    /// Below a high watermark that some client saw.
    is_visible: bool,
    /// The number of power cuts before the fact was established.
    made_after: u64,
    /// The number of the power cut that may have removed the record.
    doubtful_since: Option<u64>,
}

impl Fact {
    fn is_doubtful(&self) -> bool {
        self.doubtful_since.is_some()
    }
}

/// A log's known bounds when a request was sent. The response is checked against them.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct KnownBounds {
    /// The lowest possible log start offset.
    pub(crate) start: Offset,
    /// The lowest possible high watermark.
    pub(crate) end: Offset,
    start_epoch: u64,
}

/// See the module.
#[derive(Debug, Default)]
pub(crate) struct PartitionChecker {
    facts: BTreeMap<Offset, Fact>,
    /// The least offset that was seen with [`Survives::Kill`] since the log was last opened.
    unflushed_from: Option<Offset>,
    /// The offsets of the idempotent records.
    offsets: BTreeMap<Record, Offset>,
    /// The largest high watermark that was seen, and what it survives.
    end_seen: Offset,
    end_survives: Option<Survives>,
    power_cut_count: u64,
    /// The lowest possible log start offset, from observations and deletions.
    start_floor: Offset,
    /// How often corruption has reset `start_floor`.
    start_epoch: u64,
    /// Records before this offset may be deleted, because a client has requested it.
    start_ceiling: Offset,
    corruptions: Corruptions,
    /// The log stays offline in this broker incarnation.
    is_offline: bool,
}

impl PartitionChecker {
    /// Records that a client requests the deletion of the records before `before`.
    pub(crate) fn deleting(&mut self, before: Offset) {
        self.start_ceiling = self.start_ceiling.max(before);
    }

    /// Records an acknowledged deletion, after which the log starts at `start`. `known` is as for
    /// [`PartitionChecker::observe_start`]: other clients may have seen a later start meanwhile.
    pub(crate) fn deleted(
        &mut self,
        before: Offset,
        start: Offset,
        known: KnownBounds,
    ) -> Result<(), Violation> {
        if start < before {
            return Err(Invariant::LogStart.broken(format!(
                "the log starts at {start} after records before {before} were deleted"
            )));
        }
        self.observe_start(start, known)
    }

    /// Returns the lowest log start offset and high watermark that any later request may get,
    /// unless data is lost.
    pub(crate) fn known_bounds(&self) -> KnownBounds {
        KnownBounds {
            start: self.start_floor,
            end: self.end_floor(),
            start_epoch: self.start_epoch,
        }
    }

    /// Whether a position within the log may be before its start.
    pub(crate) fn may_be_deleted(&self) -> bool {
        self.start_ceiling > 0
    }

    /// Checks an observed log start offset. `known` are the [`PartitionChecker::known_bounds`] from
    /// when it was requested. The start must not be lower, unless corruption has invalidated them.
    pub(crate) fn observe_start(
        &mut self,
        start: Offset,
        known: KnownBounds,
    ) -> Result<(), Violation> {
        let ceiling = self.start_ceiling;
        if start > ceiling {
            return Err(Invariant::LogStart.broken(format!(
                "the log starts at {start}, but only records before {ceiling} were deleted"
            )));
        }
        if known.start_epoch != self.start_epoch {
            // The response may come from the broker before or after the corruption.
            let floor = self.start_floor;
            logging::debug!(
                start,
                ?known,
                floor,
                "the log start offset was requested before the corruption"
            );
            return Ok(());
        }
        let floor = known.start.min(self.start_floor);
        if start < floor {
            return Err(Invariant::LogStart.broken(format!(
                "the log starts at {start}, but previously started at {floor}"
            )));
        }
        self.start_floor = self.start_floor.max(start);
        Ok(())
    }

    /// Checks the complete offset range of a log. `known` is as for
    /// [`PartitionChecker::observe_start`], from when the start was requested, because retention
    /// may continue while the rest is read.
    pub(crate) fn observe_all(
        &mut self,
        offsets: Range<Offset>,
        known: KnownBounds,
    ) -> Result<(), Violation> {
        self.observe_start(offsets.start, known)?;
        self.check_end(offsets.end)
    }

    /// Forgets the facts of a deleted topic. Keeps the corruption, because responses in flight may
    /// reflect a truncation that it caused.
    pub(crate) fn forget_facts(&mut self) {
        let corruptions = std::mem::take(&mut self.corruptions);
        *self = PartitionChecker {
            corruptions,
            ..PartitionChecker::default()
        };
    }

    /// Records the corruption of one of the log's files.
    pub(crate) fn corrupted(&mut self, corruption: Corruption) {
        if corruption.brings_back() {
            self.start_floor = 0;
            self.start_epoch += 1;
            self.corruptions.judge_again(self.certain_end(|_| true));
        }
        self.corruptions.add(corruption);
    }

    /// Returns whether any of the log's files was ever corrupted.
    pub(crate) fn is_corrupt(&self) -> bool {
        !self.corruptions.is_empty()
    }

    /// Records that the broker has reported corruption, with its file and position.
    pub(crate) fn corruption_reported(&mut self) {
        self.corruptions.reported();
    }

    pub(crate) fn is_corruption_reported(&self) -> bool {
        self.corruptions.is_reported()
    }

    /// Returns where reading may resume after a failure at `offset`, or `None` if it must not fail
    /// there.
    pub(crate) fn readable_after(&self, offset: Offset) -> Option<Offset> {
        self.corruptions.readable_after(offset)
    }

    /// Called when a broker serves after corruption. `truncated_end` is where its recovery has
    /// reported a truncation, if it has; records whose loss was not reported must still exist.
    /// Returns whether any may be lost.
    pub(crate) fn judge_corruption(&mut self, truncated_end: Option<Offset>) -> bool {
        let Some(from) = self.corruptions.judge(truncated_end) else {
            return false;
        };
        self.doubt_from(from);
        self.end_seen = self.end_seen.min(from);
        true
    }

    /// Sets whether corruption keeps the log offline in this broker incarnation.
    pub(crate) fn set_offline(&mut self, is_offline: bool) {
        self.is_offline = is_offline;
    }

    /// A record was acknowledged at an offset, or (`is_visible`) read there.
    pub(crate) fn observe(
        &mut self,
        offset: Offset,
        record: Record,
        guarantee: Guarantee,
        survives: Survives,
        is_visible: bool,
    ) -> Result<(), Violation> {
        if offset < 0 {
            return Err(
                Invariant::Answers.broken(format!("{record} was acknowledged at offset {offset}"))
            );
        }
        if survives == Survives::Kill {
            self.unflushed_from = Some(self.unflushed_from.unwrap_or(offset).min(offset));
        }
        if let Some(fact) = self.facts.get_mut(&offset) {
            if fact.record == record {
                if fact.doubtful_since.take().is_some() {
                    // The record may have been lost and stored again, so only this observation
                    // counts.
                    fact.made_after = self.power_cut_count;
                    (fact.survives, fact.is_visible) = (survives, is_visible);
                }
                fact.survives = fact.survives.max(survives);
                fact.is_visible |= is_visible;
                return Ok(());
            }
            if !fact.is_doubtful() {
                return Err(Invariant::Unchanged.broken(format!(
                    "the record at offset {offset} changed from {} to {record}",
                    fact.record
                )));
            }
            self.lose_from(offset);
        }
        match guarantee {
            Guarantee::OnceInOrder => self.check_order(offset, record)?,
            Guarantee::AtMostOnce => self.check_once(offset, record)?,
            Guarantee::Any | Guarantee::Never => {}
        }
        if guarantee != Guarantee::Any {
            self.offsets.insert(record, offset);
        }
        let fact = Fact {
            record,
            survives,
            is_visible,
            made_after: self.power_cut_count,
            doubtful_since: None,
        };
        self.facts.insert(offset, fact);
        Ok(())
    }

    /// A high watermark was seen; `floor` is [`PartitionChecker::end_floor`] when it was asked for.
    pub(crate) fn observe_end(
        &mut self,
        end: Offset,
        floor: Offset,
        survives: Survives,
    ) -> Result<(), Violation> {
        if end < floor {
            return Err(Invariant::HighWatermark.broken(format!(
                "the high watermark is {end} after it was at least {floor}"
            )));
        }
        if end > self.end_seen {
            self.end_seen = end;
            self.end_survives = Some(survives);
        }
        Ok(())
    }

    /// Returns the lowest possible high watermark from now on, unless there is a power cut.
    pub(crate) fn end_floor(&self) -> Offset {
        self.end_seen.max(self.certain_end(|fact| fact.is_visible))
    }

    /// Returns the offset after the last certain fact that `counts`, or 0 if there is none.
    fn certain_end(&self, counts: impl Fn(&Fact) -> bool) -> Offset {
        let mut facts = self.facts.iter();
        let last = facts.rfind(|(_, fact)| counts(fact) && !fact.is_doubtful());
        last.map_or(0, |(offset, _)| offset + 1)
    }

    /// Checks that no record that was read or acknowledged is lost if the log ends at `end`.
    pub(crate) fn check_end(&self, end: Offset) -> Result<(), Violation> {
        let mut after = self.facts.range(end..);
        match after.find(|(_, fact)| !fact.is_doubtful()) {
            Some((offset, fact)) if self.corruptions.touch_records() => {
                let text = format!(
                    "the log ends at {end}: {} at offset {offset} is missing, and the loss was not \
                     reported",
                    fact.record
                );
                Err(Invariant::NotCutSilently.broken(text))
            }
            Some((offset, fact)) => Err(Invariant::Kept.broken(format!(
                "the log ends at {end}: {} at offset {offset} is lost",
                fact.record
            ))),
            None => Ok(()),
        }
    }

    /// The machine lost its power.
    pub(crate) fn power_cut(&mut self) {
        let safe_end = self.safe_end();
        self.doubt_from(safe_end);
        if self.end_survives == Some(Survives::Kill) {
            self.end_seen = safe_end;
        }
        self.corruptions.power_cut();
    }

    fn doubt_from(&mut self, offset: Offset) {
        self.power_cut_count += 1;
        self.corruptions.may_end_from(offset);
        for fact in self.facts.range_mut(offset..).map(|(_, fact)| fact) {
            fact.doubtful_since.get_or_insert(self.power_cut_count);
        }
    }

    /// The broker has recovered or opened the log: what it found is durable.
    pub(crate) fn opened(&mut self) {
        if self.is_offline {
            return;
        }
        let Some(from) = self.unflushed_from.take() else {
            return;
        };
        let facts = self.facts.range_mut(from..).map(|(_, fact)| fact);
        for fact in facts.filter(|fact| !fact.is_doubtful()) {
            fact.survives = Survives::PowerCut;
        }
    }

    /// Returns the number of facts that a power cut has made doubtful.
    #[cfg(test)]
    fn doubtful_count(&self) -> usize {
        self.facts
            .values()
            .filter(|fact| fact.is_doubtful())
            .count()
    }

    /// Returns the end of the facts that survive a power cut. All records before such a fact
    /// survive too.
    fn safe_end(&self) -> Offset {
        self.certain_end(|fact| fact.survives == Survives::PowerCut)
    }

    /// Drops the doubtful fact at `offset`, which a power cut has removed, and the facts that
    /// followed it at the time of that power cut.
    fn lose_from(&mut self, offset: Offset) {
        let since = self.facts[&offset].doubtful_since;
        let since = since.expect("only what is doubtful may be lost");
        let after = self.facts.range(offset..);
        let lost: Vec<_> = after
            .filter(|(_, fact)| fact.is_doubtful() && fact.made_after < since)
            .map(|(&offset, fact)| (offset, fact.record))
            .collect();
        for (offset, record) in lost {
            self.facts.remove(&offset);
            if self.offsets.get(&record) == Some(&offset) {
                self.offsets.remove(&record);
            }
        }
    }

    fn is_doubtful(&self, offset: Offset) -> bool {
        self.facts.get(&offset).is_some_and(Fact::is_doubtful)
    }

    /// Checks that a record is not duplicated.
    fn check_once(&mut self, offset: Offset, record: Record) -> Result<(), Violation> {
        match self.offsets.get(&record) {
            Some(&other) if self.is_doubtful(other) => self.lose_from(other),
            Some(&other) => {
                return Err(Invariant::Once.broken(format!(
                    "{record} is duplicated at offsets {other} and {offset}"
                )));
            }
            None => {}
        }
        Ok(())
    }

    /// Checks that a record is not duplicated, and that its producer's records are in order.
    fn check_order(&mut self, offset: Offset, record: Record) -> Result<(), Violation> {
        self.check_once(offset, record)?;
        while let Some((before, at)) = self.neighbour(record, true)
            && at > offset
        {
            self.must_be_lost(before, at, record, offset)?;
        }
        while let Some((after, at)) = self.neighbour(record, false)
            && at < offset
        {
            self.must_be_lost(after, at, record, offset)?;
        }
        Ok(())
    }

    fn must_be_lost(
        &mut self,
        other: Record,
        at: Offset,
        record: Record,
        offset: Offset,
    ) -> Result<(), Violation> {
        if !self.is_doubtful(at) {
            return Err(Invariant::InOrder.broken(format!(
                "out of order: {record} at offset {offset}, {other} at offset {at}"
            )));
        }
        self.lose_from(at);
        Ok(())
    }

    /// Returns the same producer's nearest known record that was sent before or after this one.
    fn neighbour(&self, record: Record, before: bool) -> Option<(Record, Offset)> {
        let found = if before {
            self.offsets.range(..record).next_back()
        } else {
            self.offsets
                .range((
                    std::ops::Bound::Excluded(record),
                    std::ops::Bound::Unbounded,
                ))
                .next()
        };
        found
            .filter(|(other, _)| other.producer == record.producer)
            .map(|(other, offset)| (*other, *offset))
    }
}

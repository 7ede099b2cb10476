//! The checker of the share group: what its workers received, and what they finished.

use std::collections::BTreeMap;

use ringlog_protocol::types::Offset;

use super::history::{RecordId, Verdict};
use super::world::Partition;
use crate::Invariant;

/// `group.share.delivery.count.limit`.
pub(super) const DELIVERY_COUNT_MAX: i16 = 10;

/// A record that a worker saw with this count may reach the limit in responses that get lost.
const MAY_REACH_LIMIT: i16 = DELIVERY_COUNT_MAX / 2;

#[derive(Default)]
struct Delivery {
    count_max: i16,
    /// Whether a worker has tried to accept or reject the record.
    is_processed: bool,
    /// Which of the two it has tried. As in Kafka, an acknowledgement below the start offset
    /// succeeds without effect, so either may have been the one that counted.
    may_be_accepted: bool,
    may_be_rejected: bool,
    /// The number of confirmations before the one that finished this record.
    confirmed_at: Option<u64>,
    /// Whether a broker has confirmed its acceptance, and its rejection.
    is_accepted: bool,
    is_rejected: bool,
    id: Option<RecordId>,
    has_dead_letter: bool,
}

#[derive(Default)]
pub(super) struct Deliveries {
    records: BTreeMap<(Partition, Offset), Delivery>,
    confirmation_count: u64,
}

impl Deliveries {
    /// Returns a logical time. Take it before a fetch is sent.
    pub(super) fn now(&self) -> u64 {
        self.confirmation_count
    }

    /// Checks a record in the response to a fetch that was sent at `sent_at`.
    pub(super) fn delivered(
        &mut self,
        (partition, offset): (Partition, Offset),
        count: i16,
        sent_at: u64,
    ) -> Verdict {
        let delivery = self.records.entry((partition, offset)).or_default();
        delivery.count_max = delivery.count_max.max(count);
        if !(1..=DELIVERY_COUNT_MAX).contains(&count) {
            let text = format!("{partition:?}: offset {offset} has the delivery count {count}");
            return Err(Invariant::Answers.broken(text));
        }
        if delivery.confirmed_at.is_some_and(|at| at < sent_at) {
            return Err(Invariant::Once.broken(format!(
                "{partition:?}: offset {offset} was delivered after the share group finished it"
            )));
        }
        Ok(())
    }

    /// Records that a worker is about to accept or reject a record.
    pub(super) fn processed(&mut self, record: (Partition, Offset), is_rejected: bool) {
        let delivery = self.records.entry(record).or_default();
        delivery.is_processed = true;
        delivery.may_be_accepted |= !is_rejected;
        delivery.may_be_rejected |= is_rejected;
    }

    /// Records that a broker has confirmed the acceptance or rejection of a record.
    pub(super) fn confirmed(&mut self, record: (Partition, Offset), is_rejected: bool) {
        let delivery = self.records.entry(record).or_default();
        delivery.confirmed_at.get_or_insert(self.confirmation_count);
        delivery.is_accepted |= !is_rejected;
        delivery.is_rejected |= is_rejected;
        self.confirmation_count += 1;
    }

    /// Records which record a worker received at an offset.
    pub(super) fn identify(&mut self, record: (Partition, Offset), id: RecordId) {
        self.records.entry(record).or_default().id = Some(id);
    }

    /// Checks a dead letter, which has a copy of record `copied`.
    pub(super) fn dead_lettered(
        &mut self,
        record: (Partition, Offset),
        copied: Option<RecordId>,
    ) -> Verdict {
        let delivery = self.records.entry(record).or_default();
        delivery.has_dead_letter = true;
        let may_be_dead = delivery.may_be_rejected || delivery.count_max >= MAY_REACH_LIMIT;
        if delivery.is_accepted && !may_be_dead {
            return Err(
                Invariant::Once.broken(format!("{record:?} is accepted and has a dead letter"))
            );
        }
        if copied
            .zip(delivery.id)
            .is_some_and(|(copied, id)| copied != id)
        {
            return Err(
                Invariant::Sent.broken(format!("the dead letter of {record:?} has another value"))
            );
        }
        Ok(())
    }

    /// Returns the records that were rejected, or delivered for the last time and never processed,
    /// and whose dead letter has not been read.
    pub(super) fn without_dead_letter(&self) -> impl Iterator<Item = (Partition, Offset)> {
        let is_dead = |it: &Delivery| {
            (it.is_rejected && !it.may_be_accepted)
                || (it.count_max == DELIVERY_COUNT_MAX && !it.is_processed)
        };
        let missing = self
            .records
            .iter()
            .filter(move |(_, it)| is_dead(it) && !it.has_dead_letter);
        missing.map(|(record, _)| *record)
    }

    /// Returns whether the broker must still deliver a record.
    pub(super) fn is_due(&self, record: (Partition, Offset)) -> bool {
        let delivery = self.records.get(&record);
        delivery.is_none_or(|it| !it.is_processed && it.count_max < MAY_REACH_LIMIT)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const RECORD: (Partition, Offset) = (("t", 0), 7);

    #[test]
    fn only_a_fetch_sent_after_the_confirmation_must_not_return_the_record() {
        let mut deliveries = Deliveries::default();
        let before = deliveries.now();
        deliveries.confirmed(RECORD, false);
        assert_eq!(deliveries.delivered(RECORD, 2, before), Ok(()));
        let after = deliveries.now();
        let violation = deliveries.delivered(RECORD, 2, after).unwrap_err();
        assert_eq!(violation.invariant, Invariant::Once);
    }

    #[test]
    fn a_rejected_record_needs_its_own_dead_letter_and_an_accepted_one_has_none() {
        let (mut deliveries, accepted) = (Deliveries::default(), (RECORD.0, 8));
        deliveries.identify(RECORD, 1);
        deliveries.confirmed(RECORD, true);
        deliveries.confirmed(accepted, false);
        assert!(deliveries.without_dead_letter().eq([RECORD]));
        assert_eq!(deliveries.dead_lettered(RECORD, Some(1)), Ok(()));
        assert_eq!(deliveries.without_dead_letter().count(), 0);
        assert!(deliveries.dead_lettered(RECORD, Some(2)).is_err());
        assert!(deliveries.dead_lettered(accepted, None).is_err());
        deliveries.processed(accepted, true);
        assert_eq!(deliveries.dead_lettered(accepted, None), Ok(()));
    }

    #[test]
    fn a_record_is_due_until_it_is_processed_or_near_the_limit() {
        let mut deliveries = Deliveries::default();
        deliveries.delivered(RECORD, 1, 0).unwrap();
        assert!(deliveries.is_due(RECORD));
        deliveries.processed(RECORD, false);
        assert!(!deliveries.is_due(RECORD));
        let other = (RECORD.0, 8);
        assert!(deliveries.is_due(other));
        deliveries.delivered(other, DELIVERY_COUNT_MAX, 0).unwrap();
        assert!(!deliveries.is_due(other));
        assert!(
            deliveries
                .delivered(other, DELIVERY_COUNT_MAX + 1, 0)
                .is_err()
        );
    }
}

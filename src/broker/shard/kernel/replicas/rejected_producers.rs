//! Tracks producers whose first batch was rejected temporarily, and that may have sent later ones.
//!
//! A partition accepts any sequence from an unknown producer, because its earlier batches may have
//! been deleted. If one batch were rejected and the next accepted, every retry of the first would
//! be out of order, and its records would be lost. [`super::early_rejections`] has the batches that
//! were rejected without an open leader.

use std::cell::RefCell;
use std::collections::VecDeque;

use ringlog_log_state::ProducerState;
use ringlog_protocol::batch::Producer;

/// The limit per partition. Beyond it the oldest producer is forgotten, because most of its batches
/// have arrived by then.
const REJECTED_PRODUCERS_MAX: usize = 256;

/// The first rejected batch of each producer, oldest first.
#[derive(Default)]
pub(in crate::shard) struct RejectedProducers(RefCell<VecDeque<Producer>>);

impl RejectedProducers {
    /// Returns whether a batch follows a rejected first batch of its producer. The client then
    /// sends that batch again, or starts a new epoch. Remembers a first batch that `is_rejected`.
    pub(in crate::shard) fn has_gap(
        &self,
        producer: Option<Producer>,
        known: &ProducerState,
        is_rejected: bool,
    ) -> bool {
        let mut rejected = self.0.borrow_mut();
        if !is_rejected && rejected.is_empty() {
            return false;
        }
        let Some(producer) = producer.filter(|producer| known.get(producer.id).is_none()) else {
            return false;
        };
        if rejected.iter().any(|first| comes_after(first, &producer)) {
            return true;
        }
        rejected.retain(|first| first.id != producer.id);
        if is_rejected {
            if rejected.len() == REJECTED_PRODUCERS_MAX {
                rejected.pop_front();
            }
            rejected.push_back(producer);
        }
        false
    }
}

/// Returns whether a batch comes after another one of its producer. Sequences restart in a new
/// epoch, and wrap to 0 after the largest.
pub(super) fn comes_after(first: &Producer, producer: &Producer) -> bool {
    let distance = producer.base_sequence.wrapping_sub(first.base_sequence) & i32::MAX;
    (first.id, first.epoch) == (producer.id, producer.epoch)
        && (1..=i32::MAX / 2).contains(&distance)
}

//! Gives a producer's batches to partitions, so that each gets its recorded share of the records.
//!
//! A shape does not say which partition had which batches. The largest go to the partitions that
//! lack the most records, which gives busy partitions large batches, as keys do.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use super::sequence::EvenSequence;

/// A partition may run ahead of the most overdue one by the records of this many bursts. Less would
/// split bursts into more requests than were recorded.
const LEAD_BURSTS_MAX: f64 = 4.0;

pub(super) struct Partitioner {
    shares: Vec<f64>,
    /// The partitions with a share, by the producer's record count at which each is due. The bits
    /// of a positive float have its order.
    queue: BinaryHeap<Reverse<(u64, usize)>>,
}

impl Partitioner {
    pub(super) fn new(records: &[u64], records_per_batch: f64, producer: usize) -> Partitioner {
        let total = records.iter().sum::<u64>() as f64;
        let shares = Vec::from_iter(records.iter().map(|it| *it as f64 / total));
        let mut phases = EvenSequence::new(producer);
        let used = shares.iter().enumerate().filter(|(_, share)| **share > 0.0);
        let queue = used.map(|(partition, share)| {
            let due = phases.next() * records_per_batch / share;
            Reverse((due.to_bits(), partition))
        });
        Partitioner {
            queue: queue.collect(),
            shares,
        }
    }

    /// Returns the number of partitions that get records.
    pub(super) fn used_count(&self) -> usize {
        self.queue.len()
    }

    /// Takes the record counts of batches in descending order, and returns distinct partitions for
    /// the first of them: at least one, and all unless too few partitions are due.
    pub(super) fn assign(&mut self, counts: &[u64]) -> Vec<usize> {
        let total = counts.iter().sum::<u64>() as f64;
        let now = self.queue.peek().map_or(0.0, |it| f64::from_bits(it.0.0));
        let mut chosen = Vec::with_capacity(counts.len());
        while let Some(&Reverse((bits, partition))) = self.queue.peek() {
            let due = f64::from_bits(bits);
            if chosen.len() == counts.len() || due > now + LEAD_BURSTS_MAX * total {
                break;
            }
            self.queue.pop();
            chosen.push((due, partition));
        }
        let lack = |(due, partition): &(f64, usize)| (now + total - due) * self.shares[*partition];
        chosen.sort_by(|a, b| lack(b).total_cmp(&lack(a)));
        for (&(due, partition), &count) in chosen.iter().zip(counts) {
            let next_due = due + count as f64 / self.shares[partition];
            self.queue.push(Reverse((next_due.to_bits(), partition)));
        }
        chosen.into_iter().map(|(_, partition)| partition).collect()
    }
}

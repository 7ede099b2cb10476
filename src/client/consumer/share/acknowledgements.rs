//! Acknowledgements that wait to be sent, as ranges of offsets.

use std::collections::BTreeMap;

use ringlog_protocol::types::{Offset, TopicIdPartition, TopicPartition};

/// The type for acquired offsets at which the log has no record for the application.
pub(super) const GAP: i8 = 0;

/// The outcome of processing a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum AcknowledgeType {
    /// The record was processed.
    Accept = 1,
    /// The record should be delivered again, unless it has reached the delivery count limit.
    Release = 2,
    /// The record cannot be processed and must not be delivered again.
    Reject = 3,
    /// The record is still being processed. Its lock starts again, and it needs another outcome.
    Renew = 4,
}

/// Consecutive offsets with the same acknowledgement type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Run {
    pub(super) first: Offset,
    pub(super) last: Offset,
    pub(super) kind: i8,
}

impl Run {
    pub(super) fn is_renewal(&self) -> bool {
        self.kind == AcknowledgeType::Renew as i8
    }

    fn is_release(&self) -> bool {
        self.kind == AcknowledgeType::Release as i8
    }
}

/// Splits each release and renewal at the offsets where a run begins that may override it.
fn split_yielding(runs: Vec<Run>) -> Vec<Run> {
    let others = runs.iter().filter(|run| !run.is_renewal());
    let mut starts: Vec<Offset> = others.map(|run| run.first).collect();
    starts.sort_unstable();
    starts.dedup();
    let mut split = Vec::with_capacity(runs.len());
    for mut run in runs {
        if run.is_release() || run.is_renewal() {
            let index = starts.partition_point(|&start| start <= run.first);
            let end = starts.partition_point(|&start| start <= run.last);
            for &start in &starts[index..end] {
                let last = start - 1;
                split.push(Run { last, ..run });
                run.first = start;
            }
        }
        split.push(run);
    }
    split
}

/// The acknowledgements for one partition.
pub(super) struct Runs {
    pub(super) partition: TopicPartition,
    pub(super) runs: Vec<Run>,
}

pub(super) type Acknowledgements = BTreeMap<TopicIdPartition, Runs>;

impl Runs {
    /// Appends a run, or extends the last one.
    pub(super) fn push(&mut self, run: Run) {
        match self.runs.last_mut() {
            Some(last) if last.kind == run.kind && last.last.checked_add(1) == Some(run.first) => {
                last.last = run.last;
            }
            _ => self.runs.push(run),
        }
    }

    /// Sorts the runs and removes overlaps, as brokers require. Runs overlap if a record was
    /// delivered again while the application still had it. A release then yields to a final type,
    /// because the record must not return after a commit has confirmed its acceptance. A renewal
    /// yields to every outcome.
    pub(super) fn normalize(&mut self) {
        let mut runs = split_yielding(std::mem::take(&mut self.runs));
        runs.sort_by_key(|run| (run.first, run.is_renewal(), run.is_release()));
        for mut run in runs {
            match self.runs.last() {
                Some(previous) if previous.last >= run.last => continue,
                Some(previous) => run.first = run.first.max(previous.last + 1),
                None => {}
            }
            self.push(run);
        }
    }

    pub(super) fn accepted_count(&self) -> u64 {
        let runs = self.runs.iter();
        let accepted = runs.filter(|run| run.kind == AcknowledgeType::Accept as i8);
        accepted.map(|run| run.last.abs_diff(run.first) + 1).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn runs_are_sorted_merged_and_disjoint() {
        let run = |(first, last, kind): (Offset, Offset, i8)| Run { first, last, kind };
        let mut runs = Runs {
            partition: TopicPartition::new(std::sync::Arc::<str>::from("t"), 0),
            runs: Vec::new(),
        };
        for it in [
            (7, 7, 1),
            (0, 1, 1),
            (3, 4, 3),
            (2, 2, 1),
            (4, 5, 2),
            (1, 1, 2),
            (8, 8, 1),
        ] {
            runs.push(run(it));
        }
        runs.normalize();
        assert_eq!(
            runs.runs,
            [(0, 2, 1), (3, 4, 3), (5, 5, 2), (7, 8, 1)].map(run)
        );
        assert_eq!(runs.accepted_count(), 5);
    }

    #[test]
    fn an_acceptance_overrides_the_release_of_another_delivery() {
        let run = |(first, last, kind): (Offset, Offset, i8)| Run { first, last, kind };
        let mut runs = Runs {
            partition: TopicPartition::new("t", 0),
            runs: Vec::from([(0, 5, 2), (0, 0, 1), (3, 4, 1)].map(run)),
        };
        runs.normalize();
        let expected = [(0, 0, 1), (1, 2, 2), (3, 4, 1), (5, 5, 2)];
        assert_eq!(runs.runs, expected.map(run));
    }
}

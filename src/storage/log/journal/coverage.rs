//! The prefix of a log that has a guarantee, from its segments and the journal together.

use std::collections::VecDeque;

use ringlog_base::types::Offset;

/// Consecutive bytes of a log, counted since it was opened.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(in crate::log) struct Run {
    pub(in crate::log) from: u64,
    pub(in crate::log) to: u64,
    /// The offset after the last batch that ends at or before `to`.
    pub(in crate::log) end: Offset,
}

impl Run {
    /// Returns the run from the opening of the log up to `to`.
    pub(in crate::log) fn prefix(to: u64, end: Offset) -> Run {
        Run { from: 0, to, end }
    }
}

/// **Invariant:** a run counts only when everything before it does.
pub(in crate::log) struct Coverage {
    pub(in crate::log) bytes: u64,
    pub(in crate::log) end: Offset,
    /// Runs after a batch that bypassed the journal, in order. The rings' size bounds them.
    waiting: VecDeque<Run>,
}

impl Coverage {
    pub(super) fn new(end: Offset) -> Coverage {
        Coverage {
            bytes: 0,
            end,
            waiting: VecDeque::new(),
        }
    }

    /// Adds a run, in any order. Returns whether the prefix has grown.
    pub(in crate::log) fn add(&mut self, run: Run) -> bool {
        if run.from > self.bytes {
            let index = self.waiting.partition_point(|it| it.from < run.from);
            self.waiting.insert(index, run);
            return false;
        }
        let (before, mut next) = (self.bytes, Some(run));
        while let Some(run) = next {
            if run.to > self.bytes {
                assert!(run.end >= self.end, "offsets grow with the bytes");
                (self.bytes, self.end) = (run.to, run.end);
            }
            next = self.waiting.pop_front_if(|it| it.from <= self.bytes);
        }
        self.bytes > before
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn the_prefix_ends_at_the_first_missing_run(
            order in Just((0..12).collect::<Vec<u64>>()).prop_shuffle(),
        ) {
            let mut coverage = Coverage::new(0);
            for (count, &index) in order.iter().enumerate() {
                let (from, to, end) = (index * 10, index * 10 + 10, index as Offset + 1);
                let before = coverage.bytes;
                let has_grown = coverage.add(Run { from, to, end });
                let missing = (0..).find(|it| !order[..=count].contains(it)).unwrap();
                prop_assert_eq!((coverage.bytes, coverage.end), (missing * 10, missing as Offset));
                prop_assert_eq!(has_grown, coverage.bytes > before);
            }
        }
    }
}

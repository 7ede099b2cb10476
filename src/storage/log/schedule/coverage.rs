//! The prefix of a log that has a guarantee, from its segments and the journal together.

use std::collections::VecDeque;

use ringlog_protocol::types::Offset;

/// A prefix of a log. Its bytes count from the opening of the log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(in crate::log) struct Mark {
    pub(in crate::log) bytes: u64,
    /// The offset after the last batch that ends within it.
    pub(in crate::log) end: Offset,
}

/// Consecutive bytes of a log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(in crate::log) struct Run {
    pub(in crate::log) from: u64,
    pub(in crate::log) to: Mark,
}

/// **Invariant:** a run counts only when everything before it does.
pub(super) struct Coverage {
    pub(super) prefix: Mark,
    /// Runs after a batch that bypassed the journal, in order. The rings' size bounds them.
    waiting: VecDeque<Run>,
}

impl Coverage {
    pub(super) fn new(prefix: Mark) -> Coverage {
        let waiting = VecDeque::new();
        Coverage { prefix, waiting }
    }

    /// Adds a run, in any order. Returns whether the prefix has grown.
    pub(super) fn add(&mut self, run: Run) -> bool {
        if run.from > self.prefix.bytes {
            let index = self.waiting.partition_point(|it| it.from < run.from);
            self.waiting.insert(index, run);
            return false;
        }
        let before = self.prefix;
        let mut next = Some(run);
        while let Some(run) = next {
            if run.to.bytes > self.prefix.bytes {
                assert!(run.to.end >= self.prefix.end, "offsets grow with the bytes");
                self.prefix = run.to;
            }
            next = self.waiting.pop_front_if(|it| it.from <= self.prefix.bytes);
        }
        self.prefix != before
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
            let mark = |count: u64| Mark { bytes: count * 10, end: count as Offset };
            let mut coverage = Coverage::new(mark(0));
            for (count, &index) in order.iter().enumerate() {
                let before = coverage.prefix;
                let has_grown = coverage.add(Run { from: index * 10, to: mark(index + 1) });
                let missing = (0..).find(|it| !order[..=count].contains(it)).unwrap();
                prop_assert_eq!(coverage.prefix, mark(missing));
                prop_assert_eq!(has_grown, coverage.prefix != before);
            }
        }
    }
}

//! Finds records that are lost, doubled, reordered, damaged or in the wrong partition.

use std::collections::BTreeMap;

use crate::records::payload::PayloadHeader;

/// Faults that are described one by one; the rest is only counted.
const DESCRIBED_MAX: usize = 10;

/// How many records each producer of a run wrote to each partition: what must be there.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub(crate) struct Written {
    pub(crate) run: u32,
    /// `[producer][partition]`
    pub(crate) counts: Vec<Vec<u64>>,
}

/// What was wrong with the records that were read.
#[derive(Clone, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub(crate) struct Faults {
    /// Written, and not there.
    pub(crate) lost: u64,
    /// There again.
    pub(crate) doubled: u64,
    /// There, behind a later one of the same producer.
    pub(crate) reordered: u64,
    /// Wrong CRC, or not a record of this program.
    pub(crate) damaged: u64,
    /// In another partition than it was sent to.
    pub(crate) misplaced: u64,
    /// The first ones in words.
    pub(crate) described: Vec<String>,
}

impl Faults {
    pub(crate) fn count(&self) -> u64 {
        self.lost + self.doubled + self.reordered + self.damaged + self.misplaced
    }

    fn describe(&mut self, text: impl FnOnce() -> String) {
        if self.described.len() < DESCRIBED_MAX {
            self.described.push(text());
        }
    }

    /// Adds what another checker found.
    pub(crate) fn merge(&mut self, other: Faults) {
        self.lost += other.lost;
        self.doubled += other.doubled;
        self.reordered += other.reordered;
        self.damaged += other.damaged;
        self.misplaced += other.misplaced;
        for text in other.described {
            self.describe(|| text);
        }
    }
}

/// The records of one producer in one partition.
#[derive(Default, serde::Serialize, serde::Deserialize)]
struct Sequence {
    /// Behind the highest that was seen.
    next: u64,
    /// Not seen, though later ones were: first to behind the last.
    gaps: BTreeMap<u64, u64>,
}

enum Seen {
    InOrder,
    Late,
    Again,
}

impl Sequence {
    fn see(&mut self, sequence: u64) -> Seen {
        if sequence >= self.next {
            if sequence > self.next {
                self.gaps.insert(self.next, sequence);
            }
            self.next = sequence + 1;
            return Seen::InOrder;
        }
        let gap = self.gaps.range(..=sequence).next_back();
        let Some((&first, &end)) = gap.filter(|(_, end)| **end > sequence) else {
            return Seen::Again;
        };
        self.gaps.remove(&first);
        if first < sequence {
            self.gaps.insert(first, sequence);
        }
        if sequence + 1 < end {
            self.gaps.insert(sequence + 1, end);
        }
        Seen::Late
    }

    fn seen_count(&self) -> u64 {
        self.next
            - self
                .gaps
                .iter()
                .map(|(first, end)| end - first)
                .sum::<u64>()
    }

    /// Adds the records that `other` has seen. Returns how many both have seen.
    fn merge(&mut self, mut other: Sequence) -> u64 {
        let (sum, next) = (
            self.seen_count() + other.seen_count(),
            self.next.max(other.next),
        );
        for sequence in [&mut *self, &mut other] {
            if sequence.next < next {
                sequence.gaps.insert(sequence.next, next);
            }
        }
        self.next = next;
        for (first, end) in std::mem::take(&mut self.gaps) {
            let overlapping = other
                .gaps
                .range(..end)
                .rev()
                .take_while(|gap| *gap.1 > first);
            self.gaps
                .extend(overlapping.map(|gap| (first.max(*gap.0), end.min(*gap.1))));
        }
        sum - self.seen_count()
    }
}

/// Which records these are.
#[derive(
    Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, serde::Serialize, serde::Deserialize,
)]
struct Source {
    partition: u32,
    run: u32,
    producer: u32,
}

/// Takes the records of some partitions in the order of their offsets.
#[derive(Default)]
pub(crate) struct Checker {
    sequences: BTreeMap<Source, Sequence>,
    faults: Faults,
    is_unordered: bool,
}

/// What a checker on an agent has seen.
#[derive(serde::Serialize, serde::Deserialize)]
pub(crate) struct CheckerPart {
    sequences: Vec<(Source, Sequence)>,
    faults: Faults,
}

impl Checker {
    pub(crate) fn into_part(self) -> CheckerPart {
        CheckerPart {
            sequences: self.sequences.into_iter().collect(),
            faults: self.faults,
        }
    }

    /// Adds what another member of the same group has read.
    pub(crate) fn add_part(&mut self, part: CheckerPart) {
        self.faults.merge(part.faults);
        for (source, sequence) in part.sequences {
            let count = self.sequences.entry(source).or_default().merge(sequence);
            self.faults.doubled += count;
            if count > 0 {
                let partition = source.partition;
                let text = || format!("partition {partition}: two agents read {count} records");
                self.faults.describe(text);
            }
        }
    }

    /// Returns a checker for a share group, which delivers records in any order.
    pub(crate) fn unordered() -> Checker {
        Checker {
            is_unordered: true,
            ..Checker::default()
        }
    }

    /// A record's value, or none.
    pub(crate) fn record(&mut self, partition: u32, offset: i64, value: Option<&[u8]>) {
        let header = match PayloadHeader::read(value.unwrap_or_default()) {
            Ok(header) => header,
            Err(fault) => {
                self.faults.damaged += 1;
                let text = || format!("partition {partition} offset {offset}: {fault}");
                return self.faults.describe(text);
            }
        };
        let PayloadHeader {
            producer, sequence, ..
        } = header;
        let what = || {
            format!(
                "partition {partition} offset {offset}: record {sequence} of producer {producer}"
            )
        };
        if header.partition != partition {
            self.faults.misplaced += 1;
            let sent_to = header.partition;
            return self
                .faults
                .describe(|| format!("{} was sent to partition {sent_to}", what()));
        }
        let source = Source {
            partition,
            run: header.run,
            producer,
        };
        match self.sequences.entry(source).or_default().see(sequence) {
            Seen::InOrder => {}
            Seen::Late if self.is_unordered => {}
            Seen::Late => {
                self.faults.reordered += 1;
                self.faults
                    .describe(|| format!("{} is out of order", what()));
            }
            Seen::Again => {
                self.faults.doubled += 1;
                self.faults
                    .describe(|| format!("{} is a duplicate", what()));
            }
        }
    }

    /// Returns whether every record that was written to `partition` has been seen.
    pub(crate) fn has_all(&self, partition: u32, written: &Written) -> bool {
        (0..).zip(&written.counts).all(|(producer, counts)| {
            let count = counts.get(partition as usize).copied().unwrap_or(0);
            let source = Source {
                partition,
                run: written.run,
                producer,
            };
            let seen = self.sequences.get(&source);
            seen.map_or(count == 0, |seen| {
                seen.next >= count && seen.gaps.is_empty()
            })
        })
    }

    /// The faults, with what is missing in `partitions`: gaps, and when it is known what was
    /// written, the rest.
    pub(crate) fn finish(mut self, partitions: &[u32], written: Option<&Written>) -> Faults {
        if let Some(written) = written {
            for (producer, counts) in written.counts.iter().enumerate() {
                for &partition in partitions {
                    let source = Source {
                        partition,
                        run: written.run,
                        producer: producer as u32,
                    };
                    let count = counts.get(partition as usize).copied().unwrap_or(0);
                    let sequence = self.sequences.entry(source).or_default();
                    if sequence.next < count {
                        sequence.gaps.insert(sequence.next, count);
                        sequence.next = count;
                    }
                }
            }
        }
        for (source, sequence) in &self.sequences {
            for (first, end) in &sequence.gaps {
                self.faults.lost += end - first;
                let Source {
                    partition,
                    producer,
                    ..
                } = source;
                let last = end - 1;
                self.faults.describe(|| {
                    format!(
                        "partition {partition}: records {first} to {last} of producer {producer} \
                         are lost"
                    )
                });
            }
        }
        self.faults
    }
}

#[cfg(test)]
mod tests;

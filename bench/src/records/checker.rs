//! Finds records that are lost, doubled, reordered, damaged or in the wrong partition.

use std::collections::BTreeMap;
use std::ops::Range;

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

/// What the log of a topic still holds. The default has removed nothing.
#[derive(Clone, Debug, Default)]
pub(crate) struct Retained {
    /// By partition, from the log start offset to the high watermark.
    pub(crate) offsets: BTreeMap<u32, Range<u64>>,
    pub(crate) is_compacted: bool,
}

impl Retained {
    /// Returns the most records that the broker can have removed before they were read.
    ///
    /// A removed record leaves an offset that was not read, unlike one that an unclean election
    /// overwrote. Without compaction, which keeps the last record, that offset is below the start.
    fn removable_count(&self, partition: u32, read_count: u64) -> u64 {
        let Some(offsets) = self.offsets.get(&partition) else {
            return 0;
        };
        let unread_count = offsets.end.saturating_sub(read_count);
        if self.is_compacted && read_count > 0 {
            unread_count
        } else {
            unread_count.min(offsets.start)
        }
    }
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
    /// Deleted by retention, compaction or DeleteRecords before they were read. It is no fault.
    #[serde(default)]
    pub(crate) removed: u64,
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
        self.removed += other.removed;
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

    /// Returns the sequences of a partition.
    fn sources(&self, partition: u32) -> impl Iterator<Item = (&Source, &Sequence)> {
        let [first, last] = [0, u32::MAX].map(|it| Source {
            partition,
            run: it,
            producer: it,
        });
        self.sequences.range(first..=last)
    }

    /// Returns the sequence numbers that a partition lacks, with their producers: the gaps, and
    /// the ends if it is known what was written.
    fn missing(&self, partition: u32, written: Option<&Written>) -> Vec<(u32, Range<u64>)> {
        let mut missing = Vec::new();
        for (source, sequence) in self.sources(partition) {
            let gaps = sequence.gaps.iter();
            missing.extend(gaps.map(|(first, end)| (source.producer, *first..*end)));
        }
        let Some(written) = written else {
            return missing;
        };
        for (producer, counts) in (0..).zip(&written.counts) {
            let source = Source {
                partition,
                run: written.run,
                producer,
            };
            let next = self.sequences.get(&source).map_or(0, |it| it.next);
            let count = counts.get(partition as usize).copied().unwrap_or(0);
            missing.extend((next < count).then_some((producer, next..count)));
        }
        missing
    }

    /// Returns how many of a partition's missing records are lost, and how many were removed.
    fn judge(&self, partition: u32, missing: &[(u32, Range<u64>)], log: &Retained) -> [u64; 2] {
        let count: u64 = missing.iter().map(|(_, it)| it.end - it.start).sum();
        let read_count = self.sources(partition).map(|it| it.1.seen_count()).sum();
        let removed = count.min(log.removable_count(partition, read_count));
        [count - removed, removed]
    }

    /// Returns whether every record of `partition` has been seen, or was removed from the log.
    pub(crate) fn has_all(
        &self,
        partition: u32,
        written: Option<&Written>,
        log: &Retained,
    ) -> bool {
        let [lost, _] = self.judge(partition, &self.missing(partition, written), log);
        lost == 0
    }

    /// Returns whether `partitions` lack any record. Only then does [`Checker::finish`] need to
    /// know what the log retains.
    pub(crate) fn lacks_records(&self, partitions: &[u32], written: Option<&Written>) -> bool {
        (partitions.iter()).any(|it| !self.missing(*it, written).is_empty())
    }

    /// Returns the faults, with the records that `partitions` lack. Look up `log` after reading.
    pub(crate) fn finish(
        mut self,
        partitions: &[u32],
        written: Option<&Written>,
        log: &Retained,
    ) -> Faults {
        for &partition in partitions {
            let missing = self.missing(partition, written);
            let [lost, removed] = self.judge(partition, &missing, log);
            self.faults.lost += lost;
            self.faults.removed += removed;
            if removed == 0 {
                for (producer, Range { start, end }) in missing {
                    let last = end - 1;
                    self.faults.describe(|| {
                        format!(
                            "partition {partition}: records {start} to {last} of producer \
                             {producer} are lost"
                        )
                    });
                }
            } else if lost > 0 {
                self.faults.describe(|| {
                    format!(
                        "partition {partition}: {lost} records are lost, besides {removed} that \
                         retention or compaction removed"
                    )
                });
            }
        }
        self.faults
    }
}

#[cfg(test)]
mod tests;

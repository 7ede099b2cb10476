//! Checks the two indexes of a segment against its batches, like `--index-sanity-check` and
//! `--verify-index-only` of Kafka's DumpLogSegments.

use std::path::{Path, PathBuf};

use ringlog_log_state::{OffsetIndexEntry, TimeIndexEntry};
use ringlog_protocol::batch::BatchHeader;
use ringlog_protocol::types::{Offset, Timestamp};

use super::report::{Report, Severity};

/// Wrong entries that are reported per file. Further ones are only counted.
const FINDINGS_MAX: u64 = 10;

/// Checks the entries of one index file while its segment is scanned.
pub(super) struct IndexCheck {
    path: PathBuf,
    base_offset: Offset,
    entries: Vec<Entry>,
    /// The first entry that the scan has not reached.
    next: usize,
    /// Largest timestamp of the batches so far.
    max_timestamp: Timestamp,
    fault_count: u64,
    is_settled: bool,
    ends_with_latest: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Entry {
    Offset(OffsetIndexEntry),
    Time(TimeIndexEntry),
}

impl Entry {
    fn is_zero(self) -> bool {
        match self {
            Entry::Offset(entry) => entry.relative_offset == 0 && entry.position == 0,
            Entry::Time(entry) => entry.relative_offset == 0 && entry.timestamp == 0,
        }
    }

    fn grows_from(self, last: Entry) -> bool {
        match (last, self) {
            (Entry::Offset(last), Entry::Offset(entry)) => {
                entry.relative_offset > last.relative_offset && entry.position > last.position
            }
            (Entry::Time(last), Entry::Time(entry)) => {
                entry.timestamp > last.timestamp && entry.relative_offset >= last.relative_offset
            }
            _ => unreachable!("a file has one kind of entries"),
        }
    }
}

impl IndexCheck {
    /// Loads the entries of a `.index` file. Trailing zeros and entries for missing batches are
    /// errors only in a settled file. They are normal while a broker runs and after a crash.
    pub(super) fn of_offsets(
        (path, bytes): (&Path, &[u8]),
        base_offset: Offset,
        is_settled: bool,
        report: &mut Report<'_>,
    ) -> IndexCheck {
        let chunks = bytes.as_chunks::<{ OffsetIndexEntry::SIZE }>().0;
        let entries = chunks.iter().map(OffsetIndexEntry::decode);
        let mut check = IndexCheck::new(path, base_offset, is_settled);
        check.load(entries.map(Entry::Offset));
        check.inspect_tail(bytes, OffsetIndexEntry::SIZE, report);
        check
    }

    /// Loads the entries of a `.timeindex` file.
    pub(super) fn of_times(
        (path, bytes): (&Path, &[u8]),
        base_offset: Offset,
        is_settled: bool,
        report: &mut Report<'_>,
    ) -> IndexCheck {
        let chunks = bytes.as_chunks::<{ TimeIndexEntry::SIZE }>().0;
        let entries = chunks.iter().map(TimeIndexEntry::decode);
        let mut check = IndexCheck::new(path, base_offset, is_settled);
        check.load(entries.map(Entry::Time));
        check.inspect_tail(bytes, TimeIndexEntry::SIZE, report);
        check
    }

    /// Requires the last entry to have the largest timestamp, as in a sealed segment. Retention by
    /// time relies on that entry.
    pub(super) fn ending_with_latest(mut self) -> IndexCheck {
        self.ends_with_latest = true;
        self
    }

    fn new(path: &Path, base_offset: Offset, is_settled: bool) -> IndexCheck {
        IndexCheck {
            path: path.to_owned(),
            base_offset,
            entries: Vec::new(),
            next: 0,
            max_timestamp: -1,
            fault_count: 0,
            is_settled,
            ends_with_latest: false,
        }
    }

    /// Loads entries as long as they increase.
    fn load(&mut self, entries: impl Iterator<Item = Entry>) {
        for entry in entries {
            let grows = |&last: &Entry| entry.grows_from(last);
            if entry.is_zero() || !self.entries.last().is_none_or(grows) {
                return;
            }
            self.entries.push(entry);
        }
    }

    /// Checks that only zeros follow the entries, and nothing at all in a settled file.
    fn inspect_tail(&mut self, bytes: &[u8], entry_size: usize, report: &mut Report<'_>) {
        let kept_size = self.entries.len() * entry_size;
        let after = &bytes[kept_size..];
        let are_zeros = after.iter().all(|&byte| byte == 0);
        if after.is_empty() || (are_zeros && !self.is_settled) {
            return;
        }
        let text = if are_zeros {
            format!("{} zero bytes after the last entry", after.len())
        } else if after.len() < entry_size {
            "the file ends inside an entry".to_owned()
        } else {
            let count = self.entries.len();
            format!("entry {count} is not greater than the previous entry")
        };
        report.add(Severity::Problem, &self.path, Some(kept_size as u64), text);
    }

    /// How many entries the file has.
    pub(super) fn entry_count(&self) -> usize {
        self.entries.len()
    }

    /// Checks the entries for the segment's next batch.
    pub(super) fn batch(&mut self, position: u64, batch: &BatchHeader, report: &mut Report<'_>) {
        self.max_timestamp = self.max_timestamp.max(batch.max_timestamp);
        while let Some(&entry) = self.entries.get(self.next) {
            let fault = match entry {
                Entry::Offset(entry) => match u64::from(entry.position) {
                    later if later > position => return,
                    same if same == position => self.wrong_offset(entry, batch),
                    inside => Some(format!("no batch starts at byte {inside} of the segment")),
                },
                Entry::Time(entry) => {
                    let offset = self.base_offset + i64::from(entry.relative_offset);
                    if offset > batch.last_offset() {
                        return;
                    }
                    self.wrong_time(entry, offset)
                }
            };
            if let Some(fault) = fault {
                self.fault(Severity::Problem, fault, report);
            }
            self.next += 1;
        }
    }

    fn wrong_offset(&self, entry: OffsetIndexEntry, batch: &BatchHeader) -> Option<String> {
        let offset = self.base_offset + i64::from(entry.relative_offset);
        let last = batch.last_offset();
        (offset != last).then(|| {
            format!(
                "the entry has offset {offset}, but the batch at its position ends at offset {last}"
            )
        })
    }

    fn wrong_time(&self, entry: TimeIndexEntry, offset: Offset) -> Option<String> {
        let (said, found) = (entry.timestamp, self.max_timestamp);
        (said != found).then(|| {
            format!(
                "the entry has timestamp {said}, but the largest timestamp through offset {offset} \
                 is {found}"
            )
        })
    }

    /// Completes the check after the last batch.
    pub(super) fn finish(mut self, report: &mut Report<'_>) {
        self.check_last_time(report);
        let left = self.entries.len() - self.next;
        if left > 0 {
            let text = format!(
                "{left} entries, starting with this one, refer to batches that do not exist"
            );
            let severity = if self.is_settled {
                Severity::Problem
            } else {
                Severity::Note
            };
            self.fault(severity, text, report);
        }
        let unsaid = self.fault_count.saturating_sub(FINDINGS_MAX);
        if unsaid > 0 {
            report.problem(&self.path, format!("{unsaid} more entries are invalid"));
        }
    }

    fn check_last_time(&self, report: &mut Report<'_>) {
        let last = match self.entries.last() {
            Some(Entry::Time(last)) => last.timestamp,
            _ => -1,
        };
        if self.ends_with_latest && last < self.max_timestamp {
            let found = self.max_timestamp;
            let text = format!(
                "the last entry has timestamp {last}, but a batch has the later timestamp {found}"
            );
            report.problem(&self.path, text);
        }
    }

    fn fault(&mut self, severity: Severity, fault: String, report: &mut Report<'_>) {
        self.fault_count += 1;
        if self.fault_count <= FINDINGS_MAX {
            let text = format!("entry {}: {fault}", self.next);
            report.add(severity, &self.path, None, text);
        }
    }
}

//! Measures a query against its limits, and records what it leaves out.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use ringlog_protocol::types::Timestamp;
use rusqlite::ffi;

use super::outcome::{Limit, Outcome, ReadTime, RecordId, SqlError};
use super::source::Chunk;
use crate::records::Rendered;

/// After this, the tables end early and the query completes on what has been read.
pub(super) const SCAN_TIME_MAX: Duration = Duration::from_secs(10);

/// SQLite counts memory for the whole process. Queries are interrupted at this limit, which leaves
/// free space for the monitor's own database.
const MEMORY_MAX: i64 = 40 << 20;

/// Bounds each list in an [`Outcome`].
pub(super) const LISTED_COUNT_MAX: usize = 10;

#[derive(Clone, Copy)]
pub(super) struct Limits {
    pub(super) rows: usize,
    pub(super) scan_bytes: u64,
    pub(super) query_time: Duration,
}

pub(super) struct Meter {
    started: Instant,
    limits: Limits,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    outcome: Outcome,
    /// The part of the scanned bytes that was outside the time bounds.
    skipped_bytes: u64,
    /// The cause of an error that SQLite reports only as text, or not at all.
    failure: Option<SqlError>,
}

impl Meter {
    pub(super) fn new(started: Instant, limits: Limits) -> Meter {
        Meter {
            started,
            limits,
            state: Mutex::default(),
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn count(&self, chunk: &Chunk) {
        let state = &mut *self.state();
        let outcome = &mut state.outcome;
        let records = &chunk.records;
        outcome.scanned_records += records.len() as u64 + chunk.skipped_count;
        let has_error = |it: &&Rendered| it.parts().any(|part| part.error().is_some());
        outcome.undecoded_records += records.iter().filter(has_error).count() as u64;
        let size = records.iter().map(Rendered::data_size).sum::<usize>() as u64;
        outcome.scanned_bytes += size + chunk.skipped_bytes;
        state.skipped_bytes += chunk.skipped_bytes;
    }

    /// Returns false, and marks the result as incomplete, once a scan limit has been reached.
    ///
    /// Skipped records count only against the search for backdated ones (`is_late`), which thus
    /// cannot use up the bytes of the query's other scans.
    pub(super) fn may_read(&self, is_late: bool, unread_count: u64) -> bool {
        let state = &mut *self.state();
        let outcome = &mut state.outcome;
        let is_overdue = self.started.elapsed() >= SCAN_TIME_MAX;
        let limit = if is_late && (is_overdue || outcome.scanned_bytes >= self.limits.scan_bytes) {
            Limit::LateRecords
        } else if outcome.scanned_bytes - state.skipped_bytes >= self.limits.scan_bytes {
            Limit::ScanBytes
        } else if is_overdue {
            Limit::ScanTime
        } else {
            return true;
        };
        outcome.limits.insert(limit);
        outcome.unread_records = outcome.unread_records.max(unread_count);
        false
    }

    pub(super) fn mark(&self, limit: Limit) {
        self.state().outcome.limits.insert(limit);
    }

    pub(super) fn omit(&self, topic: &str, record: &Rendered) {
        self.mark(Limit::ValueSize);
        let id = RecordId {
            topic: topic.to_owned(),
            partition: record.partition,
            offset: record.offset,
        };
        list(&mut self.state().outcome.oversized_records, id);
    }

    pub(super) fn list_time(&self, text: &str, timestamp: Timestamp) {
        let text = text.to_owned();
        list(
            &mut self.state().outcome.times,
            ReadTime { text, timestamp },
        );
    }

    /// Makes the query fail. Returns an error that stops SQLite before its next check.
    pub(super) fn fail(&self, error: SqlError) -> rusqlite::Error {
        let message = error.to_string();
        self.state().failure.get_or_insert(error);
        rusqlite::Error::ModuleError(message)
    }

    pub(super) fn must_interrupt(&self) -> bool {
        // SAFETY: the function takes no arguments and is thread-safe.
        if unsafe { ffi::sqlite3_memory_used() } > MEMORY_MAX {
            self.fail(SqlError::Memory);
        } else if self.started.elapsed() > self.limits.query_time {
            self.fail(SqlError::Timeout);
        }
        self.state().failure.is_some()
    }

    /// Adds the measurements to the columns and rows of `result`.
    pub(super) fn finish(&self, result: Result<Outcome, SqlError>) -> Result<Outcome, SqlError> {
        let state = std::mem::take(&mut *self.state());
        let result = state.failure.map_or(result, Err)?;
        Ok(Outcome {
            columns: result.columns,
            time_columns: result.time_columns,
            rows: result.rows,
            milliseconds: self.started.elapsed().as_millis() as u64,
            limited_by: state.outcome.limits.first().copied(),
            ..state.outcome
        })
    }
}

fn list<T: PartialEq>(listed: &mut Vec<T>, item: T) {
    if listed.len() < LISTED_COUNT_MAX && !listed.contains(&item) {
        listed.push(item);
    }
}

//! A topic as an SQLite virtual table.

use std::borrow::Cow;
use std::collections::{BTreeMap, VecDeque};
use std::ffi::{CStr, c_int};
use std::sync::{Arc, Mutex, PoisonError};

use ringlog_protocol::types::{PartitionIndex, Timestamp};
use rusqlite::types::{ToSqlOutput, ValueRef};
use rusqlite::vtab::{
    Context, Filters, IndexInfo, Module, VTab, VTabConnection, VTabCursor, sqlite3_vtab,
    sqlite3_vtab_cursor,
};
use rusqlite::{Connection, Error, Result};
use serde::de::IgnoredAny;

use super::bounds::{self, Bounds};
use super::engine::{Meter, VALUE_BYTES_MAX};
use super::source::Source;
use crate::cluster::KafkaError;
use crate::records::{Part, Payload, Ranges, Rendered, time_text};

const SCHEMA: &CStr = c"CREATE TABLE x(\"partition\" INTEGER, \"offset\" INTEGER, \
    time UTC_TEXT COLLATE instant, \"key\" TEXT, value TEXT, headers TEXT, \
    timestamp INTEGER HIDDEN, json TEXT HIDDEN, size INTEGER HIDDEN, \
    raw_key BLOB HIDDEN, raw_value BLOB HIDDEN, decode_error TEXT HIDDEN)";
/// The declared type and the collation of the column `time`.
pub(super) const TIME_TYPE: &str = "UTC_TEXT";
pub(super) const TIME_COLLATION: &str = "instant";

pub(super) const PARTITION: c_int = 0;
pub(super) const OFFSET: c_int = 1;
pub(super) const TIME: c_int = 2;
const KEY: c_int = 3;
const VALUE: c_int = 4;
const HEADERS: c_int = 5;
pub(super) const TIMESTAMP: c_int = 6;
const JSON: c_int = 7;
const RAW_KEY: c_int = 9;
const RAW_VALUE: c_int = 10;
const DECODE_ERROR: c_int = 11;

/// Timestamps need not rise with offsets, so one late record does not end a scan with an upper
/// time bound. In a long scan, this many in a row end that of their partition.
pub(super) const LATE_RECORDS_MAX: usize = 1000;

/// What a table's cursors share.
#[derive(Clone)]
pub(super) struct Topic {
    name: String,
    source: Arc<Mutex<Box<dyn Source>>>,
    meter: Arc<Meter>,
}

impl Topic {
    fn with<T>(&self, call: impl FnOnce(&mut dyn Source) -> Result<T, KafkaError>) -> Result<T> {
        let mut source = self.source.lock().unwrap_or_else(PoisonError::into_inner);
        call(source.as_mut()).map_err(|error| {
            self.meter.fail(error.clone());
            Error::ModuleError(error.to_string())
        })
    }
}

/// Makes `source` available as the table `name`.
pub(super) fn register(
    connection: &Connection,
    name: &str,
    source: Box<dyn Source>,
    meter: &Arc<Meter>,
) -> Result<()> {
    const MODULE: Module<Table> = Module::eponymous_only_module();
    let topic = Topic {
        name: name.to_owned(),
        source: Arc::new(Mutex::new(source)),
        meter: Arc::clone(meter),
    };
    connection.create_module(name, &MODULE, Some(topic))
}

#[repr(C)]
struct Table {
    base: sqlite3_vtab,
    topic: Topic,
}

// SAFETY: the struct is `repr(C)` and begins with `sqlite3_vtab`.
unsafe impl VTab<'_> for Table {
    type Aux = Topic;
    type Cursor = Cursor;

    fn connect(
        _: &mut VTabConnection,
        topic: Option<&Topic>,
        _: &[u8],
        _: &[u8],
        _: &[u8],
        _: &[&[u8]],
    ) -> Result<(Cow<'static, CStr>, Table)> {
        let topic = topic.cloned().ok_or(Error::InvalidQuery)?;
        let base = sqlite3_vtab::default();
        Ok((Cow::Borrowed(SCHEMA), Table { base, topic }))
    }

    fn best_index(&self, info: &mut IndexInfo) -> Result<bool> {
        bounds::plan(info);
        Ok(true)
    }

    fn open(&mut self) -> Result<Cursor> {
        Ok(Cursor {
            base: sqlite3_vtab_cursor::default(),
            topic: self.topic.clone(),
            unread: Ranges::new(),
            records: VecDeque::new(),
            time_max: Timestamp::MAX,
            late_counts: BTreeMap::new(),
        })
    }
}

#[repr(C)]
struct Cursor {
    base: sqlite3_vtab_cursor,
    topic: Topic,
    unread: Ranges,
    /// The first is the current row.
    records: VecDeque<Rendered>,
    time_max: Timestamp,
    late_counts: BTreeMap<PartitionIndex, usize>,
}

impl Cursor {
    /// Reads until there is a row, or the ranges or the query's limits are exhausted.
    fn fill(&mut self) -> Result<()> {
        while self.records.is_empty() {
            self.unread.retain(|_, range| !range.is_empty());
            if self.unread.is_empty() || !self.topic.meter.may_read() {
                return Ok(());
            }
            let records = self.topic.with(|source| source.read(&mut self.unread))?;
            self.topic.meter.count(&records);
            for record in &records {
                let count = self.late_counts.entry(record.partition).or_default();
                *count = if record.timestamp > self.time_max {
                    *count + 1
                } else {
                    0
                };
            }
            let is_past = |index: &_| self.late_counts.get(index) >= Some(&LATE_RECORDS_MAX);
            self.unread.retain(|index, range| {
                range.is_empty() || !is_past(index) || !self.topic.meter.gives_up_on_late_records()
            });
            self.records = records.into();
        }
        Ok(())
    }

    /// Returns `None` for bytes that would make SQLite fail the query, and reports their record.
    fn fitting<'a>(&self, record: &Rendered, bytes: Option<&'a [u8]>) -> Option<&'a [u8]> {
        if bytes?.len() <= VALUE_BYTES_MAX as usize {
            return bytes;
        }
        self.topic.meter.omit(&self.topic.name, record);
        None
    }

    fn record(&self) -> Result<&Rendered> {
        self.records.front().ok_or(Error::QueryReturnedNoRows)
    }
}

// SAFETY: the struct is `repr(C)` and begins with `sqlite3_vtab_cursor`.
unsafe impl VTabCursor for Cursor {
    fn filter(&mut self, _: c_int, plan: Option<&str>, values: &Filters<'_>) -> Result<()> {
        let bounds = Bounds::new(plan.unwrap_or_default(), values);
        self.records.clear();
        self.late_counts.clear();
        self.unread.clear();
        if bounds.offset.is_empty() || bounds.timestamp.is_empty() {
            return Ok(());
        }
        let select = |index: PartitionIndex| bounds.partition.contains(&i64::from(index));
        let mut ranges = self.topic.with(|source| source.ranges(&select))?;
        for range in ranges.values_mut() {
            range.start = range.start.max(*bounds.offset.start());
            range.end = range.end.min(bounds.offset.end().saturating_add(1));
        }
        if let time @ 1.. = *bounds.timestamp.start() {
            let partitions: Vec<_> = ranges.keys().copied().collect();
            let starts = self.topic.with(|it| it.offsets_at(&partitions, time))?;
            for (index, range) in &mut ranges {
                range.start = range.start.max(*starts.get(index).unwrap_or(&range.end));
            }
        }
        (self.unread, self.time_max) = (ranges, *bounds.timestamp.end());
        self.fill()
    }

    fn next(&mut self) -> Result<()> {
        self.records.pop_front();
        self.fill()
    }

    fn eof(&self) -> bool {
        self.records.is_empty()
    }

    fn column(&self, context: &mut Context, column: c_int) -> Result<()> {
        let record = self.record()?;
        let (key, value) = (record.key.as_ref(), record.value.as_ref());
        let fitting = |bytes| self.fitting(record, bytes);
        match column {
            PARTITION => context.set_result(record.partition),
            OFFSET => context.set_result(record.offset),
            TIME => context.set_result(time_text(record.timestamp)),
            KEY => context.set_result(text_or_blob(fitting(key.map(Part::content)))),
            VALUE => context.set_result(text_or_blob(fitting(value.map(Part::content)))),
            HEADERS => {
                let text = headers(record);
                context.set_result(text_or_blob(self.fitting(record, Some(text.as_bytes()))))
            }
            TIMESTAMP => context.set_result(record.timestamp),
            JSON => {
                let text = fitting(value.map(Part::content)).and_then(Payload::text);
                context.set_result(text.filter(|it| serde_json::from_str::<IgnoredAny>(it).is_ok()))
            }
            RAW_KEY => context.set_result(fitting(key.map(|it| &it.bytes[..]))),
            RAW_VALUE => context.set_result(fitting(value.map(|it| &it.bytes[..]))),
            DECODE_ERROR => context.set_result(record.parts().filter_map(Part::error).last()),
            _ => context.set_result(record.parts().map(|it| it.bytes.len() as i64).sum::<i64>()),
        }
    }

    /// SQLite removes duplicates by row ID when it scans once for each side of an `OR`.
    fn rowid(&self) -> Result<i64> {
        let record = self.record()?;
        Ok(i64::from(record.partition).rotate_left(44) ^ record.offset)
    }
}

fn text_or_blob(bytes: Option<&[u8]>) -> ToSqlOutput<'_> {
    ToSqlOutput::Borrowed(match bytes {
        None => ValueRef::Null,
        Some(bytes) if Payload::text(bytes).is_some() => ValueRef::Text(bytes),
        Some(bytes) => ValueRef::Blob(bytes),
    })
}

/// Returns a JSON object. Of headers with the same key, it has the last.
fn headers(record: &Rendered) -> String {
    let entries = record.headers.iter().map(|(key, value)| {
        let value = value.as_deref().map(String::from_utf8_lossy);
        (String::from_utf8_lossy(key).into_owned(), value.into())
    });
    serde_json::Value::Object(entries.collect()).to_string()
}

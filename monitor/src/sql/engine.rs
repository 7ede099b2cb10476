//! Runs one query within its limits.

use std::collections::BTreeSet;
use std::fmt::Write;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use ringlog_protocol::types::{Offset, PartitionIndex};
use rusqlite::hooks::{AuthAction, AuthContext, Authorization};
use rusqlite::limits::Limit as SqliteLimit;
use rusqlite::types::ValueRef;
use rusqlite::{Connection, ErrorCode, ffi};
use serde::Serialize;
use serde_json::Value;
use tokio::runtime::Handle;
use tokio::sync::Semaphore;

use super::bounds::comparable_time;
use super::source::{Source, TopicSource};
use super::{decimal, table};
use crate::cluster::{Cluster, KafkaError, Topic};
use crate::records::{Reader, Rendered, parse_time};

pub(crate) const QUERY_SIZE_MAX: usize = 8000;

/// After either limit, the tables end early and the query completes on what has been read.
const SCAN_BYTES_MAX: u64 = 512 << 20;
const SCAN_TIME_MAX: Duration = Duration::from_secs(10);

/// A query spends one part in this many of its limits before it gives up on backdated records.
const EXACT_SCAN_DIVISOR: u32 = 10;

/// After this, the query is interrupted.
const QUERY_TIME_MAX: Duration = Duration::from_secs(15);

const RESULT_BYTES_MAX: usize = 8 << 20;
pub(super) const VALUE_BYTES_MAX: i32 = 4 << 20;
const OMITTED_LISTED_MAX: usize = 10;
const TOPICS_MAX: usize = 8;

/// SQLite counts memory for the whole process. Queries are interrupted at the first limit, which
/// leaves room for the monitor's own database. The second stops what grows between two checks.
const MEMORY_MAX: i64 = 40 << 20;
const HEAP_MAX: i64 = 64 << 20;

/// SQLite instructions between checks of the time and the memory.
const CHECK_INTERVAL: i32 = 500;

/// Queries that run at once.
static TURNS: Semaphore = Semaphore::const_new(2);

/// The limit that made a result incomplete.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Limit {
    /// The rows are correct, but there are more.
    ResultSize,
    /// Only part of the topic was read.
    ScanBytes,
    ScanTime,
    /// A partition's scan ended after many records beyond the upper time bound.
    LateRecords,
    /// A record's key, value or headers were too large, and were read as NULL.
    ValueSize,
}

#[derive(Debug, Default, Serialize)]
pub(crate) struct Outcome {
    pub(crate) columns: Vec<String>,
    /// A blob is a string of the form `x'00ff'`.
    pub(crate) rows: Vec<Vec<Value>>,
    pub(crate) scanned_records: u64,
    pub(crate) scanned_bytes: u64,
    pub(crate) milliseconds: u64,
    pub(crate) limited_by: Option<Limit>,
    /// The first records that had a part above the size limit.
    pub(crate) oversized_records: Vec<RecordId>,
    /// Scanned records whose key or value could not be decoded.
    pub(crate) undecoded_records: u64,
    /// The result's columns that are a topic's `time`.
    #[serde(skip)]
    time_columns: Vec<usize>,
}

#[derive(Debug, PartialEq, Eq, Serialize)]
pub(crate) struct RecordId {
    pub(crate) topic: String,
    pub(crate) partition: PartitionIndex,
    pub(crate) offset: Offset,
}

impl Outcome {
    /// Appends a name of UTC to the values of `time`, for people and spreadsheets.
    pub(crate) fn show_zone(&mut self, zone: &str) {
        for row in &mut self.rows {
            for &column in &self.time_columns {
                // A compound query can put other text into the column.
                if let Value::String(text) = &mut row[column]
                    && parse_time(&format!("{text}{zone}")).is_some()
                {
                    text.push_str(zone);
                }
            }
        }
    }
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum SqlError {
    #[error("{0}")]
    Invalid(String),
    #[error("only one SELECT statement over topics is allowed")]
    Forbidden,
    #[error("topic `{0}` does not exist; put a name with `.` or `-` in double quotes")]
    UnknownTopic(String),
    #[error("put the name of topic `{0}` in double quotes")]
    UnquotedTopic(String),
    #[error("the query exceeded its time limit; add conditions on partition, offset or time")]
    Timeout,
    #[error("the query exceeded its memory limit; sort or group fewer rows")]
    Memory,
    #[error("other queries are running; try again shortly")]
    Busy,
    #[error(transparent)]
    Kafka(KafkaError),
}

#[derive(Clone, Copy)]
pub(super) struct Limits {
    pub(super) rows: usize,
    pub(super) scan_bytes: u64,
    pub(super) query_time: Duration,
}

/// What a query has used.
pub(super) struct Meter {
    started: Instant,
    limits: Limits,
    state: Mutex<(Outcome, Option<SqlError>)>,
}

impl Meter {
    fn state(&self) -> MutexGuard<'_, (Outcome, Option<SqlError>)> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn count(&self, records: &[Rendered]) {
        let outcome = &mut self.state().0;
        outcome.scanned_records += records.len() as u64;
        let has_error = |it: &&Rendered| it.parts().any(|part| part.error().is_some());
        outcome.undecoded_records += records.iter().filter(has_error).count() as u64;
        outcome.scanned_bytes += records.iter().map(Rendered::data_size).sum::<usize>() as u64;
    }

    /// Returns false, and marks the result as incomplete, once a scan limit has been reached.
    pub(super) fn may_read(&self) -> bool {
        let outcome = &mut self.state().0;
        if outcome.scanned_bytes >= self.limits.scan_bytes {
            outcome.limited_by = Some(Limit::ScanBytes);
        } else if self.started.elapsed() >= SCAN_TIME_MAX {
            outcome.limited_by = Some(Limit::ScanTime);
        }
        matches!(outcome.limited_by, None | Some(Limit::LateRecords))
    }

    /// Returns true, and marks the result as incomplete, once the query can no longer afford to
    /// search for backdated records.
    pub(super) fn gives_up_on_late_records(&self) -> bool {
        let outcome = &mut self.state().0;
        let is_spent = outcome.scanned_bytes
            >= self.limits.scan_bytes / u64::from(EXACT_SCAN_DIVISOR)
            || self.started.elapsed() >= self.limits.query_time / EXACT_SCAN_DIVISOR;
        if is_spent {
            outcome.limited_by.get_or_insert(Limit::LateRecords);
        }
        is_spent
    }

    pub(super) fn omit(&self, topic: &str, record: &Rendered) {
        let listed = &mut self.state().0.oversized_records;
        let id = RecordId {
            topic: topic.to_owned(),
            partition: record.partition,
            offset: record.offset,
        };
        if listed.len() < OMITTED_LISTED_MAX && !listed.contains(&id) {
            listed.push(id);
        }
    }

    pub(super) fn fail(&self, error: KafkaError) {
        self.state().1 = Some(SqlError::Kafka(error));
    }

    fn must_interrupt(&self) -> bool {
        // SAFETY: the function takes no arguments and is thread-safe.
        let error = if unsafe { ffi::sqlite3_memory_used() } > MEMORY_MAX {
            SqlError::Memory
        } else if self.started.elapsed() > self.limits.query_time {
            SqlError::Timeout
        } else {
            return false;
        };
        self.state().1 = Some(error);
        true
    }
}

/// Runs a query over the cluster's topics, and returns at most `rows` rows.
pub(crate) async fn run(
    cluster: &Arc<Cluster>,
    query: &str,
    rows: usize,
    open: impl Fn(&Topic) -> Option<Reader> + Send + 'static,
) -> Result<Outcome, SqlError> {
    let turn = tokio::time::timeout(SCAN_TIME_MAX, TURNS.acquire()).await;
    let turn = turn.map_err(|_| SqlError::Busy)?;
    let (cluster, query, runtime) = (Arc::clone(cluster), query.to_owned(), Handle::current());
    let limits = Limits {
        rows,
        scan_bytes: SCAN_BYTES_MAX,
        query_time: QUERY_TIME_MAX,
    };
    let task = tokio::task::spawn_blocking(move || {
        let (_turn, snapshot) = (turn, cluster.snapshot());
        if let Some(error) = &snapshot.error {
            return Err(SqlError::Kafka(KafkaError::Unavailable(error.clone())));
        }
        execute(&query, limits, &|name| {
            Some(Box::new(TopicSource {
                reader: open(snapshot.topics.get(name)?)?,
                runtime: runtime.clone(),
                known: Default::default(),
            }))
        })
    });
    // SQLite cannot be interrupted inside one function call.
    match tokio::time::timeout(QUERY_TIME_MAX * 2, task).await {
        Ok(finished) => finished.map_err(|error| SqlError::Invalid(error.to_string()))?,
        Err(_) => Err(SqlError::Timeout),
    }
}

/// Opens a topic by its exact name.
type Open<'a> = &'a dyn Fn(&str) -> Option<Box<dyn Source>>;

pub(super) fn execute(query: &str, limits: Limits, open: Open<'_>) -> Result<Outcome, SqlError> {
    if query.len() > QUERY_SIZE_MAX {
        let message = format!("the query is longer than {QUERY_SIZE_MAX} bytes");
        return Err(SqlError::Invalid(message));
    }
    let meter = Arc::new(Meter {
        started: Instant::now(),
        limits,
        state: Mutex::default(),
    });
    let result = connect(&meter).map_err(SqlError::from).and_then(|mut db| {
        register_topics(&mut db, query, open, &meter)?;
        read_rows(&db, query, limits.rows)
    });
    let (used, cause) = std::mem::take(&mut *meter.state());
    let result = result.map_err(|error| cause.unwrap_or(error))?;
    let omitted = used.oversized_records.first().map(|_| Limit::ValueSize);
    Ok(Outcome {
        scanned_records: used.scanned_records,
        scanned_bytes: used.scanned_bytes,
        milliseconds: meter.started.elapsed().as_millis() as u64,
        limited_by: match used.limited_by {
            None | Some(Limit::LateRecords) => result.limited_by.or(used.limited_by).or(omitted),
            scan_limit => scan_limit,
        },
        oversized_records: used.oversized_records,
        undecoded_records: used.undecoded_records,
        ..result
    })
}

fn connect(meter: &Arc<Meter>) -> rusqlite::Result<Connection> {
    let mut db = Connection::open_in_memory()?;
    db.execute_batch(&format!(
        "PRAGMA temp_store = MEMORY; PRAGMA query_only = ON; PRAGMA hard_heap_limit = {HEAP_MAX}"
    ))?;
    db.set_limit(SqliteLimit::SQLITE_LIMIT_ATTACHED, 0)?;
    db.set_limit(SqliteLimit::SQLITE_LIMIT_LENGTH, VALUE_BYTES_MAX)?;
    db.set_limit(SqliteLimit::SQLITE_LIMIT_COLUMN, 100)?;
    db.set_limit(SqliteLimit::SQLITE_LIMIT_EXPR_DEPTH, 100)?;
    db.set_limit(SqliteLimit::SQLITE_LIMIT_LIKE_PATTERN_LENGTH, 500)?;
    db.create_collation(table::TIME_COLLATION, |a, b| {
        comparable_time(a).cmp(&comparable_time(b))
    })?;
    decimal::register(&db)?;
    let meter = Arc::clone(meter);
    db.progress_handler(CHECK_INTERVAL, Some(move || meter.must_interrupt()))?;
    Ok(db)
}

/// Compiles the query repeatedly, and adds each table that SQLite reports as missing.
fn register_topics(
    db: &mut Connection,
    query: &str,
    open: Open<'_>,
    meter: &Arc<Meter>,
) -> Result<(), SqlError> {
    let mut names = BTreeSet::new();
    loop {
        let readable = names.clone();
        db.authorizer(Some(move |context: AuthContext<'_>| {
            authorize(context.action, &readable)
        }))?;
        let Err(error) = db.prepare(query).map(drop) else {
            return Ok(());
        };
        if let Some(name) = name_at_error(&error).filter(|name| open(name).is_some()) {
            return Err(SqlError::UnquotedTopic(name.to_owned()));
        }
        let error = SqlError::from(error);
        let SqlError::UnknownTopic(name) = &error else {
            return Err(error);
        };
        if names.len() == TOPICS_MAX {
            let message = format!("a query can read at most {TOPICS_MAX} topics");
            return Err(SqlError::Invalid(message));
        }
        match open(name) {
            Some(source) if names.insert(name.clone()) => table::register(db, name, source, meter)?,
            // SQLite reads `a.b` as table `b` of database `a`.
            Some(_) if name.contains('.') => return Err(SqlError::UnquotedTopic(name.clone())),
            _ => return Err(error),
        }
    }
}

/// Returns the text around a syntax error that can be the name of a topic.
fn name_at_error(error: &rusqlite::Error) -> Option<&str> {
    let rusqlite::Error::SqlInputError {
        sql, offset, msg, ..
    } = error
    else {
        return None;
    };
    let is_name = |c: char| c.is_ascii_alphanumeric() || "._-".contains(c);
    let (before, after) = sql.split_at_checked(usize::try_from(*offset).ok()?)?;
    let start = before.trim_end_matches(is_name).len();
    let end = sql.len() - after.trim_start_matches(is_name).len();
    let is_syntax = msg.ends_with("syntax error") || msg.starts_with("unrecognized token");
    is_syntax.then(|| &sql[start..end])
}

fn authorize(action: AuthAction<'_>, topics: &BTreeSet<String>) -> Authorization {
    const JSON_TABLES: [&str; 4] = ["json_each", "json_tree", "jsonb_each", "jsonb_tree"];
    let is_allowed = match action {
        AuthAction::Select | AuthAction::Recursive => true,
        // A read without a column also stands for counting the rows of a subquery.
        AuthAction::Read {
            table_name,
            column_name,
        } => {
            column_name.is_empty()
                || topics.contains(table_name)
                || JSON_TABLES.contains(&table_name)
        }
        AuthAction::Function { function_name } => {
            !["load_extension", "fts3_tokenizer"].contains(&function_name)
        }
        _ => false,
    };
    if is_allowed {
        Authorization::Allow
    } else {
        Authorization::Deny
    }
}

fn read_rows(db: &Connection, query: &str, rows_max: usize) -> Result<Outcome, SqlError> {
    let mut statement = db.prepare(query)?;
    if statement.column_count() == 0 || !statement.readonly() {
        return Err(SqlError::Forbidden);
    }
    let mut outcome = Outcome {
        columns: statement.column_names().map(str::to_owned).collect(),
        time_columns: (statement.columns().enumerate())
            .filter_map(|(index, it)| (it.decl_type() == Some(table::TIME_TYPE)).then_some(index))
            .collect(),
        ..Outcome::default()
    };
    let (mut rows, mut size) = (statement.query([])?, 0);
    while let Some(row) = rows.next()? {
        let mut cells = Vec::new();
        for column in 0..outcome.columns.len() {
            let cell = json(row.get_ref(column)?);
            size += size_of::<Value>() + cell.as_str().map_or(0, str::len);
            if size > RESULT_BYTES_MAX || outcome.rows.len() == rows_max {
                outcome.limited_by = Some(Limit::ResultSize);
                return Ok(outcome);
            }
            cells.push(cell);
        }
        outcome.rows.push(cells);
    }
    Ok(outcome)
}

fn json(value: ValueRef<'_>) -> Value {
    match value {
        ValueRef::Null => Value::Null,
        ValueRef::Integer(number) => number.into(),
        ValueRef::Real(number) => number.into(),
        ValueRef::Text(text) => String::from_utf8_lossy(text).into(),
        ValueRef::Blob(bytes) => {
            let mut text = "x'".to_owned();
            for byte in bytes {
                _ = write!(text, "{byte:02x}");
            }
            (text + "'").into()
        }
    }
}

impl From<rusqlite::Error> for SqlError {
    fn from(error: rusqlite::Error) -> SqlError {
        let message = match &error {
            rusqlite::Error::MultipleStatement => return SqlError::Forbidden,
            rusqlite::Error::SqlInputError { msg, .. } => msg.clone(),
            other => other.to_string(),
        };
        match (
            error.sqlite_error_code(),
            message.strip_prefix("no such table: "),
        ) {
            (_, Some(name)) => SqlError::UnknownTopic(name.to_owned()),
            (Some(ErrorCode::AuthorizationForStatementDenied), _) => SqlError::Forbidden,
            (Some(ErrorCode::OutOfMemory), _) => SqlError::Memory,
            _ => SqlError::Invalid(message),
        }
    }
}

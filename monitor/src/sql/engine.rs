//! Runs one query within its limits.

use std::collections::BTreeSet;
use std::fmt::Write;
use std::sync::Arc;
use std::time::{Duration, Instant};

use rusqlite::hooks::{AuthAction, AuthContext, Authorization};
use rusqlite::limits::Limit as SqliteLimit;
use rusqlite::types::ValueRef;
use rusqlite::{Connection, ErrorCode, Statement};
use serde_json::Value;
use tokio::runtime::Handle;
use tokio::sync::Semaphore;

use super::meter::{Limits, Meter, SCAN_TIME_MAX};
use super::outcome::{Limit, Outcome, SqlError};
use super::source::{Source, TopicSource};
use super::times::Times;
use super::{decimal, fold, grouping, table};
use crate::cluster::{Cluster, KafkaError, Topic};
use crate::records::Reader;

pub(crate) const QUERY_SIZE_MAX: usize = 8000;

/// After this, the tables end early and the query completes on what has been read.
const SCAN_BYTES_MAX: u64 = 512 << 20;

/// After this, the query is interrupted.
const QUERY_TIME_MAX: Duration = Duration::from_secs(15);

const RESULT_BYTES_MAX: usize = 8 << 20;
pub(super) const VALUE_BYTES_MAX: i32 = 4 << 20;
const TOPICS_MAX: usize = 8;

/// Stops what grows between two of the meter's checks of SQLite's memory.
const HEAP_MAX: i64 = 64 << 20;

/// SQLite instructions between checks of the time and the memory.
const CHECK_INTERVAL: i32 = 500;

/// Queries that run at once.
static TURNS: Semaphore = Semaphore::const_new(2);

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
    let started = Instant::now();
    let attempt = |may_fold| {
        let meter = Arc::new(Meter::new(started, limits));
        meter.finish(evaluate(query, may_fold, limits.rows, open, &meter))
    };
    match attempt(true) {
        // Sorting needs less memory if most groups are a single narrow row.
        Err(SqlError::TooManyGroups) => attempt(false),
        result => result,
    }
}

fn evaluate(
    query: &str,
    may_fold: bool,
    rows_max: usize,
    open: Open<'_>,
    meter: &Arc<Meter>,
) -> Result<Outcome, SqlError> {
    let times = Arc::new(Times::new(meter));
    let mut db = connect(meter, &times)?;
    let aggregates = grouping::aggregate_names(&db)?;
    register_topics(&mut db, query, open, meter, &times)?;
    let mut statement = db.prepare(query)?;
    if statement.column_count() == 0 || !statement.readonly() {
        return Err(SqlError::Forbidden);
    }
    let columns = statement.column_names().map(str::to_owned).collect();
    let time_columns = (statement.columns().enumerate())
        .filter_map(|(index, it)| (it.decl_type() == Some(table::TIME_TYPE)).then_some(index))
        .collect();
    // The user's query has compiled without these functions, so it cannot call them.
    fold::register(&db, meter)?;
    if may_fold && let Some(folded) = grouping::rewrite(query, &db, &aggregates) {
        statement = db.prepare(&folded)?;
    }
    Ok(Outcome {
        columns,
        time_columns,
        rows: read_rows(&mut statement, rows_max, meter)?,
        ..Outcome::default()
    })
}

fn connect(meter: &Arc<Meter>, times: &Arc<Times>) -> rusqlite::Result<Connection> {
    let mut db = Connection::open_in_memory()?;
    db.execute_batch(&format!(
        "PRAGMA temp_store = MEMORY; PRAGMA query_only = ON; PRAGMA hard_heap_limit = {HEAP_MAX}"
    ))?;
    db.set_limit(SqliteLimit::SQLITE_LIMIT_ATTACHED, 0)?;
    db.set_limit(SqliteLimit::SQLITE_LIMIT_LENGTH, VALUE_BYTES_MAX)?;
    db.set_limit(SqliteLimit::SQLITE_LIMIT_COLUMN, 100)?;
    db.set_limit(SqliteLimit::SQLITE_LIMIT_EXPR_DEPTH, 100)?;
    db.set_limit(SqliteLimit::SQLITE_LIMIT_LIKE_PATTERN_LENGTH, 500)?;
    let times = Arc::clone(times);
    db.create_collation(table::TIME_COLLATION, move |a, b| {
        // The meter holds the error, which a collation cannot return.
        times.convert(a).ok().cmp(&times.convert(b).ok())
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
    times: &Arc<Times>,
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
            Some(source) if names.insert(name.clone()) => {
                table::register(db, name, source, meter, times)?;
            }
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

fn read_rows(
    statement: &mut Statement<'_>,
    rows_max: usize,
    meter: &Meter,
) -> Result<Vec<Vec<Value>>, SqlError> {
    let column_count = statement.column_count();
    let mut rows = statement.query([])?;
    let mut result = Vec::new();
    let mut size = 0;
    while let Some(row) = rows.next()? {
        let mut cells = Vec::new();
        for column in 0..column_count {
            let cell = json(row.get_ref(column)?);
            size += size_of::<Value>() + cell.as_str().map_or(0, str::len);
            if size > RESULT_BYTES_MAX || result.len() == rows_max {
                meter.mark(Limit::ResultSize);
                return Ok(result);
            }
            cells.push(cell);
        }
        result.push(cells);
    }
    Ok(result)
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

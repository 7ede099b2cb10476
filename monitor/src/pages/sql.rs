//! The SQL page. A query is a GET request, so it has a URL and viewers can run it.

use askama::Template;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Redirect, Response};
use axum::routing::get;
use serde::Serialize;
use serde_json::Value;

use super::messages::attachment;
use super::shared;
use crate::clock::now_ms;
use crate::cluster::Topic;
use crate::records::{csv_line, csv_note};
use crate::sql::{self, Limit, Outcome, QUERY_SIZE_MAX, SqlError};
use crate::store::SavedQuery;
use crate::web::{Context, Error, Result, Routes, encode, format};

const ROWS_MAX: usize = 1000;
const EXPORT_ROWS_MAX: usize = 100_000;

/// Longer cells are cut on the page, but not in the JSON or in an export.
const CELL_BYTES_MAX: usize = 1000;

/// Catalogue keys and queries, with `{}` for the topic.
const EXAMPLES: [(&str, &str); 5] = [
    ("sql.example_first", "SELECT * FROM {}\nLIMIT 100"),
    (
        "sql.example_recent",
        "SELECT * FROM {}\nWHERE time >= datetime('now', '-5 minutes')\n\
         ORDER BY time DESC\nLIMIT 100",
    ),
    (
        "sql.example_keys",
        "SELECT key, count(*) AS records, sum(size) AS bytes\nFROM {}\n\
         GROUP BY key\nORDER BY records DESC\nLIMIT 20",
    ),
    (
        "sql.example_minutes",
        "SELECT substr(time, 1, 16) AS minute, count(*) AS records\nFROM {}\n\
         WHERE time >= datetime('now', '-1 hour')\nGROUP BY minute",
    ),
    (
        "sql.example_fields",
        "SELECT field.key AS field, field.type, count(*) AS records\n\
         FROM {} AS record, json_each(record.json) AS field\nGROUP BY 1, 2",
    ),
];

pub(super) fn routes() -> Routes {
    Routes::new()
        .route("/clusters/{cluster}/sql", get(show))
        .route("/clusters/{cluster}/sql/export", get(export))
}

#[derive(Template, Serialize)]
#[template(path = "sql/query.html")]
struct SqlPage<'a> {
    #[serde(skip)]
    cx: &'a Context,
    query: String,
    result: Option<Outcome>,
    /// The JSON has an error status instead.
    #[serde(skip)]
    error: Option<String>,
    /// The user's queries, newest first. Empty while the database is down.
    history: Vec<SavedQuery>,
    #[serde(skip)]
    topics: Vec<&'a str>,
    /// The topic of the examples.
    #[serde(skip)]
    topic: &'a str,
}

fn example(query: &str, topic: &str) -> String {
    query.replace("{}", &format!("\"{topic}\""))
}

fn link(cx: &Context, topic: &str, query: &str, is_committed_only: bool) -> String {
    let topic = encode(topic);
    let query = encode(query);
    let committed = if is_committed_only {
        "&committed=true"
    } else {
        ""
    };
    cx.link(format!("/sql?topic={topic}&query={query}{committed}"))
}

/// Returns a sentence for each part that a result leaves out.
fn omissions(cx: &Context, result: &Outcome) -> Vec<String> {
    let unread = format::count(result.unread_records);
    let mut sentences: Vec<String> = Vec::new();
    for limit in &result.limits {
        sentences.push(match limit {
            Limit::ScanBytes | Limit::ScanTime => cx.t1("sql.partial", &unread),
            Limit::ResultSize => cx.t1("sql.more_rows", format::count(result.rows.len())),
            Limit::LateRecords => cx.t1("sql.late_records", &unread),
            Limit::ValueSize => cx.t("sql.oversized"),
            Limit::Undecoded => continue,
        });
    }
    if result.undecoded_records > 0 {
        let count = format::count(result.undecoded_records);
        sentences.push(cx.t1("schemas.undecoded_records", count));
    }
    sentences.dedup();
    sentences
}

impl SqlPage<'_> {
    fn examples(&self) -> [&'static str; 5] {
        EXAMPLES.map(|it| it.0)
    }

    /// Returns whether the editor holds nothing of the user's.
    fn is_example(&self) -> bool {
        let query = self.query.replace("\r\n", "\n");
        EXAMPLES.iter().any(|it| example(it.1, self.topic) == query)
    }

    fn history_link(&self, saved: &SavedQuery) -> String {
        link(
            self.cx,
            self.topic,
            &saved.statement,
            saved.is_committed_only,
        )
    }

    fn is_chosen(&self, topic: &str) -> bool {
        topic == self.topic
    }

    fn export_link(&self) -> String {
        self.cx.url().replacen("/sql?", "/sql/export?", 1)
    }

    fn cell(&self, value: &Value) -> String {
        match value {
            Value::String(text) if text.len() > CELL_BYTES_MAX => {
                text[..text.floor_char_boundary(CELL_BYTES_MAX)].to_owned() + "…"
            }
            Value::String(text) => text.clone(),
            Value::Null => "NULL".to_owned(),
            other => other.to_string(),
        }
    }

    /// Returns the CSS class of each column, which follows its first value.
    fn classes(&self, result: &Outcome) -> Vec<&'static str> {
        let class = |column: usize| {
            let mut values = result.rows.iter().map(|row| &row[column]);
            match values.find(|value| !value.is_null()) {
                Some(Value::Number(_)) => "num",
                Some(Value::String(text)) if text.len() > 40 => "wrap",
                _ => "",
            }
        };
        (0..result.columns.len()).map(class).collect()
    }

    fn omissions(&self, result: &Outcome) -> Vec<String> {
        omissions(self.cx, result)
    }

    /// Returns the name and the link of each record that was too large.
    fn oversized(&self, result: &Outcome) -> Vec<(String, String)> {
        let records = result.oversized_records.iter().map(|it| {
            let (partition, offset) = (it.partition, it.offset);
            let link = self.cx.messages_link(&it.topic);
            (
                format!("{}-{partition}@{offset}", it.topic),
                format!("{link}&partition={partition}&offset={offset}&order=oldest&limit=1"),
            )
        });
        records.collect()
    }

    fn seconds(&self, result: &Outcome) -> f64 {
        result.milliseconds as f64 / 1000.0
    }
}

impl From<SqlError> for Error {
    fn from(error: SqlError) -> Error {
        match error {
            SqlError::Invalid(cause) => Error::invalid("sql.invalid").with(cause),
            SqlError::Forbidden => Error::invalid("sql.forbidden"),
            SqlError::UnknownTopic(name) => Error::invalid("sql.unknown_topic").with(name),
            SqlError::UnquotedTopic(name) => Error::invalid("sql.unquoted_topic").with(name),
            SqlError::Timeout => Error::invalid("sql.timeout"),
            SqlError::NotATime(text) => Error::invalid("sql.not_a_time").with(text),
            SqlError::NotATimestamp(text) => Error::invalid("sql.not_a_timestamp").with(text),
            SqlError::Memory | SqlError::TooManyGroups => Error::invalid("sql.memory"),
            SqlError::Busy => Error::new(StatusCode::TOO_MANY_REQUESTS, "sql.busy"),
            SqlError::Kafka(error) => error.into(),
        }
    }
}

fn is_committed_only(cx: &Context) -> bool {
    cx.param("committed") == "true"
}

async fn run(cx: &Context, rows_max: usize) -> Result<Outcome> {
    let query = cx.param("query");
    let is_committed_only = is_committed_only(cx);
    let owned = cx.clone();
    let open = move |topic: &Topic| {
        let may_read = owned.cluster.rights.reads(&topic.name);
        may_read.then(|| owned.reader(topic, is_committed_only))
    };
    Ok(sql::run(&cx.cluster, query, rows_max, open).await?)
}

async fn remember(cx: &Context, result: &Result<Outcome>) {
    let (statement, outcome) = (cx.param("query").trim(), result.as_ref().ok());
    let error = result.as_ref().err().map(|it| it.message(cx.language));
    let query = SavedQuery {
        time_ms: now_ms(),
        cluster: cx.cluster.name().to_owned(),
        statement: statement.to_owned(),
        is_committed_only: is_committed_only(cx),
        row_count: outcome.map_or(0, |it| it.rows.len() as i64),
        is_incomplete: outcome.is_some_and(|it| it.limited_by.is_some()),
        duration_ms: outcome.map_or(0, |it| it.milliseconds as i64),
        error: error.unwrap_or_default(),
    };
    if statement.len() <= QUERY_SIZE_MAX {
        // Queries keep working while the database is down, and the page says that it is.
        _ = cx.app.store.add_query(cx.user(), &query).await;
    }
}

async fn show(cx: Context) -> Result<Response> {
    let snapshot = cx.cluster.snapshot();
    let mut topics = shared::topic_names(&snapshot);
    topics.retain(|name| cx.cluster.rights.reads(name));
    let chosen = topics.iter().find(|name| **name == cx.param("topic"));
    let topic = chosen.or(topics.first()).copied().unwrap_or("my-topic");
    if let Some((_, query)) = EXAMPLES.iter().find(|it| it.0 == cx.param("example")) {
        let link = link(&cx, topic, &example(query, topic), false);
        return Ok(Redirect::to(&link).into_response());
    }
    let (mut query, mut result) = (example(EXAMPLES[0].1, topic), Ok(None));
    if !cx.param("query").trim().is_empty() {
        let outcome = run(&cx, ROWS_MAX).await;
        remember(&cx, &outcome).await;
        (query, result) = (cx.param("query").to_owned(), outcome.map(Some));
    }
    let (result, error) = match result {
        Ok(Some(mut result)) if !cx.is_api => {
            result.show_zone(" UTC");
            (Some(result), None)
        }
        Ok(result) => (result, None),
        Err(error) if cx.is_api => return Err(error),
        Err(error) => (None, Some(error.message(cx.language))),
    };
    let history = cx.app.store.queries(cx.user(), cx.cluster.name()).await;
    cx.render(&SqlPage {
        cx: &cx,
        query,
        result,
        error,
        history: history.unwrap_or_default(),
        topics,
        topic,
    })
}

async fn export(cx: Context) -> Result<Response> {
    let mut outcome = run(&cx, EXPORT_ROWS_MAX).await?;
    outcome.show_zone("Z");
    let columns: Vec<Value> = outcome
        .columns
        .iter()
        .map(|it| it.as_str().into())
        .collect();
    let mut text = "\u{feff}".to_owned() + &csv_line(&columns);
    text.extend(outcome.rows.iter().map(|row| csv_line(row)));
    let mut name = "query.csv";
    if outcome.limited_by.is_some() {
        name = "query-incomplete.csv";
        let note = |it| csv_note(&cx.t1("messages.export_incomplete", it));
        text.extend(omissions(&cx, &outcome).into_iter().map(note));
    }
    Ok(attachment(name, "text/csv; charset=utf-8", text))
}

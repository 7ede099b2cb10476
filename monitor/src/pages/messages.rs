//! Browses, tails and exports a topic's records.

use std::io;
use std::time::Duration;

use askama::Template;
use axum::Json;
use axum::body::Body;
use axum::http::header;
use axum::response::{Html, IntoResponse, Response};
use axum::routing::get;
use futures_util::{StreamExt, stream};
use ringlog_protocol::types::{Offset, PartitionIndex};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::shared;
use crate::cluster::{Snapshot, Topic};
use crate::decode::{Choice, Format};
use crate::records::{
    self, Cursor, Field, Filter, JsonRecord, Order, Page, Part, Payload, Reader, Rendered, Search,
    Start, browse,
};
use crate::web::{Context, Error, Key, Result, Routes, Table, format};

const PAGE_SIZE: usize = 50;
const PAGE_SIZE_MAX: usize = 1000;

const EXPORT_RECORDS_MAX: usize = 100_000;
const EXPORT_TIME_MAX: Duration = Duration::from_secs(600);

/// The bytes that a page shows, shared among its records.
const SHOWN_BYTES_MAX: usize = 512 << 10;
const PREVIEW_BYTES_MAX: usize = 240;
/// The part of a preview that fits a phone, and the part before a match that is further on.
const VISIBLE_BYTES: usize = 40;
const CONTEXT_BYTES: usize = 12;
const HEADERS_SHOWN_MAX: usize = 50;

pub(super) fn routes() -> Routes {
    Routes::new()
        .route("/clusters/{cluster}/messages", get(show))
        .route("/clusters/{cluster}/messages/export", get(export))
        .route("/clusters/{cluster}/messages/value", get(download))
}

#[derive(Clone, Copy, Default, PartialEq, Deserialize)]
#[serde(rename_all = "snake_case")]
enum View {
    /// Indented JSON where possible, otherwise text, and hexadecimal for binary data.
    #[default]
    Json,
    Text,
    Hex,
}

#[derive(Deserialize)]
struct Query {
    partition: Option<PartitionIndex>,
    #[serde(default)]
    order: Order,
    offset: Option<Offset>,
    time: Option<String>,
    cursor: Option<String>,
    #[serde(default)]
    after: String,
    #[serde(default)]
    filter: String,
    #[serde(default, rename = "in")]
    field: Field,
    #[serde(default)]
    committed: bool,
    #[serde(default)]
    view: View,
    limit: Option<usize>,
}

impl Query {
    fn search(&self, cx: &Context) -> Result<Search> {
        let invalid = |name| Error::invalid("error.malformed").with(name);
        let cursor = |text: &str| text.parse::<Cursor>().map_err(|()| invalid("cursor"));
        let start = match (&self.cursor, self.offset, &self.time) {
            (Some(text), _, _) => Start::Cursor(cursor(text)?),
            (_, Some(offset), _) => Start::Offset(offset),
            (_, _, Some(text)) => {
                Start::Time(records::parse_time(text).ok_or(Error::invalid("ui.time_rule"))?)
            }
            _ => Start::Edge,
        };
        let filter = Filter::new(&self.filter, self.field);
        Ok(Search {
            partition: self.partition,
            order: self.order,
            start,
            after: cursor(&self.after)?,
            filter: filter.map_err(|cause| Error::invalid("messages.filter_rule").with(cause))?,
            limit: self.limit.unwrap_or(PAGE_SIZE).clamp(1, PAGE_SIZE_MAX),
            time_max: cx.app.config.search_time(),
        })
    }
}

#[derive(Template, Serialize)]
#[template(path = "messages/choose.html")]
struct ChoicePage<'a> {
    #[serde(skip)]
    cx: &'a Context,
    topics: Table<&'a Topic>,
}

#[derive(Template)]
#[template(path = "messages/browse.html")]
struct BrowsePage<'a> {
    cx: &'a Context,
    topic: &'a Topic,
    page: Page,
    view: View,
    filter: Filter,
    /// Why there are no records. The form stays, so that the user can correct it.
    error: Option<String>,
}

#[derive(Serialize)]
struct JsonPage<'a> {
    records: Vec<JsonRecord<'a>>,
    cursor: Option<String>,
    ends: String,
    scanned: u64,
    offline_partitions: &'a [PartitionIndex],
}

/// A key, a value or a header value as the page shows it.
struct Shown {
    text: String,
    is_json: bool,
    is_cut: bool,
}

/// One line of a key, a value or a header value, split at the filter's match.
#[derive(Default)]
struct Preview {
    before: String,
    found: String,
    after: String,
}

impl Preview {
    fn joined(self) -> String {
        self.before + &self.found + &self.after
    }
}

impl BrowsePage<'_> {
    fn content<'p>(&self, part: &'p Part) -> &'p [u8] {
        match self.view {
            View::Hex => &part.bytes,
            _ => part.content(),
        }
    }

    /// Returns whether a test record should be encoded with a schema by default.
    fn has_schema(&self) -> bool {
        let values = self.page.records.iter().filter_map(|it| it.value.as_ref());
        let mut formats = values.filter_map(Part::decoded).map(|it| it.format);
        formats.any(|it| matches!(it, Format::Avro | Format::Protobuf | Format::JsonSchema))
    }

    /// Returns each format that the key or the value can have, its label and whether it is chosen.
    fn choices(&self, field: Field) -> Vec<(Choice, String, bool)> {
        let format = self.cx.codecs().format(&self.topic.name);
        let chosen = if field == Field::Key {
            format.key
        } else {
            format.value
        };
        let options = self.cx.codecs().choices().into_iter().map(|choice| {
            let label = match &choice {
                Choice::Auto => self.cx.t("schemas.auto"),
                Choice::Raw => self.cx.t("schemas.raw"),
                Choice::Registry => self.cx.t("schemas.registry"),
                other => other.to_string(),
            };
            let is_chosen = choice == chosen;
            (choice, label, is_chosen)
        });
        options.collect()
    }

    fn shown(&self, field: Field, bytes: &[u8]) -> Shown {
        let size_max = SHOWN_BYTES_MAX / self.page.records.len().max(1);
        let (text, is_cut) = (Payload::text(bytes), bytes.len() > size_max);
        let json = text.filter(|_| self.view == View::Json && !is_cut);
        let json = json.and_then(records::indent_json);
        let part = &bytes[..bytes.len().min(size_max)];
        Shown {
            is_json: json.is_some(),
            text: json.unwrap_or_else(|| match (self.view, text) {
                (View::Hex, _) | (View::Json, None) => records::hex_dump(part),
                (_, Some(text)) if is_cut => self.excerpt(field, text, size_max, size_max).joined(),
                _ => String::from_utf8_lossy(part).into_owned(),
            }),
            is_cut,
        }
    }

    fn preview(&self, field: Field, bytes: &[u8]) -> Preview {
        let after = match (self.view, Payload::text(bytes)) {
            (View::Hex, _) | (View::Json, None) => {
                let part = bytes.iter().take(PREVIEW_BYTES_MAX / 3);
                part.map(|byte| format!("{byte:02x} ")).collect()
            }
            (_, Some(text)) => return self.excerpt(field, text, VISIBLE_BYTES, PREVIEW_BYTES_MAX),
            _ => String::from_utf8_lossy(&bytes[..bytes.len().min(PREVIEW_BYTES_MAX)]).into(),
        };
        Preview {
            after,
            ..Preview::default()
        }
    }

    /// Returns up to `size_max` bytes from the start of the text, or from shortly before the match
    /// if that ends after the first `visible` bytes.
    fn excerpt(&self, field: Field, text: &str, visible: usize, size_max: usize) -> Preview {
        let found = self.filter.find(field, text).unwrap_or_default();
        let start = if found.end > visible { found.start } else { 0 };
        let start = text.floor_char_boundary(start.saturating_sub(CONTEXT_BYTES));
        let end = text.floor_char_boundary(start + size_max);
        let (from, to) = (found.start.min(end), found.end.min(end));
        let ellipsis = if start > 0 { "…" } else { "" };
        Preview {
            before: format!("{ellipsis}{}", &text[start..from]),
            found: text[from..to].to_owned(),
            after: text[to..end].to_owned(),
        }
    }

    fn headers(&self, record: &Rendered) -> Vec<(String, Option<String>)> {
        let headers = record.headers.iter().take(HEADERS_SHOWN_MAX);
        let headers = headers.map(|(key, value)| {
            let key = String::from_utf8_lossy(&key[..key.len().min(PREVIEW_BYTES_MAX)]);
            let value = value.as_deref().map(|it| self.preview(Field::Headers, it));
            (key.into(), value.map(Preview::joined))
        });
        headers.collect()
    }

    fn record_link(&self, record: &Rendered, page: &str) -> String {
        let (topic, partition, offset) = (&self.topic.name, record.partition, record.offset);
        let place = format!("topic={topic}&partition={partition}&offset={offset}");
        self.cx
            .link(format!("/messages{page}?{place}&order=oldest&limit=1"))
    }

    fn format_link(&self) -> String {
        self.cx.topic_link(&self.topic.name) + "/format"
    }

    fn next_link(&self) -> Option<String> {
        let cursor = self.page.next.as_ref()?.to_string();
        Some(self.cx.url_with(&[("cursor", &cursor), ("live", "")]))
    }

    fn live_link(&self) -> String {
        let cleared = ["cursor", "order", "from", "offset", "time"].map(|name| (name, ""));
        let live = ("live", if self.is_live() { "" } else { "true" });
        self.cx.url_with(&[&cleared[..], &[live]].concat())
    }

    fn export_link(&self, format: &str) -> String {
        let url = self.cx.url_with(&[("format", format), ("limit", "")]);
        url.replacen("/messages?", "/messages/export?", 1)
    }

    fn is_masked(&self) -> bool {
        self.cx.cluster.rights.mask(&self.topic.name).is_some()
            || self.page.records.iter().any(|it| it.is_masked)
    }

    fn is_live(&self) -> bool {
        self.cx.param("live") == "true"
    }

    /// Returns which of the fields `offset` and `time` the form shows.
    fn start(&self) -> &str {
        let mut names = ["offset", "time"].into_iter();
        let name = names.find(|name| !self.cx.param(name).is_empty());
        name.unwrap_or("edge")
    }
}

fn choose(cx: &Context, snapshot: &Snapshot) -> Result<Response> {
    let topics = snapshot.topics.values().filter(|it| !it.is_internal);
    let topics = topics.filter(|it| cx.cluster.rights.reads(&it.name));
    let topics: Vec<&Topic> = topics.collect();
    let topics = Table::new(cx, topics, "name", |it, column| match column {
        "records" => Key::number(it.records),
        "rate" => Key::number(it.records_per_second),
        _ => Key::Text(&it.name),
    });
    cx.render(&ChoicePage { cx, topics })
}

async fn show(cx: Context) -> Result<Response> {
    let snapshot = cx.cluster.snapshot();
    if cx.param("topic").is_empty() {
        return choose(&cx, &snapshot);
    }
    let (topic, query) = (
        shared::topic(&snapshot, cx.param("topic"))?,
        cx.params::<Query>()?,
    );
    let mut reader = cx.reader(topic, query.committed);
    let found = async { Ok::<_, Error>(browse(&mut reader, query.search(&cx)?).await?) }.await;
    if cx.is_api {
        let page = found?;
        let body = JsonPage {
            records: page.records.iter().map(JsonRecord::new).collect(),
            cursor: page.next.as_ref().map(Cursor::to_string),
            ends: page.ends.to_string(),
            scanned: page.scanned,
            offline_partitions: &page.offline,
        };
        return Ok(Json(body).into_response());
    }
    let page = BrowsePage {
        cx: &cx,
        topic,
        view: query.view,
        filter: Filter::new(&query.filter, query.field).unwrap_or_default(),
        error: found.as_ref().err().map(|it| it.message(cx.language)),
        page: found.unwrap_or_default(),
    };
    Ok(Html(page.render().map_err(Error::internal)?).into_response())
}

/// Responds with a file to save. Topic names need no quoting.
pub(super) fn attachment(name: &str, content_type: &str, body: impl Into<Body>) -> Response {
    let headers = [
        (header::CONTENT_TYPE, content_type.to_owned()),
        (
            header::CONTENT_DISPOSITION,
            format!("attachment; filename=\"{name}\""),
        ),
    ];
    (headers, body.into()).into_response()
}

async fn download(cx: Context) -> Result<Response> {
    let (snapshot, query) = (cx.cluster.snapshot(), cx.params::<Query>()?);
    let topic = shared::topic(&snapshot, cx.param("topic"))?;
    let (partition, offset) = (query.partition.unwrap_or(0), query.offset.unwrap_or(0));
    let search = Search {
        partition: Some(partition),
        order: Order::Oldest,
        start: Start::Offset(offset),
        limit: 1,
        time_max: cx.app.config.search_time(),
        ..Search::default()
    };
    let page = browse(&mut cx.reader(topic, false), search).await?;
    let name = format!("{}-{partition}-{offset}", topic.name);
    let record = page.records.into_iter().find(|it| it.offset == offset);
    let value = record
        .ok_or(Error::not_found(&name))?
        .value
        .unwrap_or_default();
    Ok(attachment(
        &(name + ".bin"),
        "application/octet-stream",
        value.bytes,
    ))
}

/// An export in progress. It reads one page at a time, as the client receives them.
struct Export {
    reader: Reader,
    /// `None` at the end.
    search: Option<Search>,
    is_csv: bool,
    remaining: usize,
}

impl Export {
    async fn next(&mut self) -> Result<Option<Vec<u8>>> {
        let Some(mut search) = self.search.take().filter(|_| self.remaining > 0) else {
            return Ok(None);
        };
        search.limit = self.remaining.min(PAGE_SIZE_MAX);
        let page = browse(&mut self.reader, search.clone()).await?;
        if let [partition, ..] = page.offline[..] {
            let name = &self.reader.topic().name;
            return Err(Error::unreachable(format!(
                "{name}-{partition} has no leader"
            )));
        }
        self.remaining -= page.records.len();
        self.search = page.next.map(|cursor| Search {
            start: Start::Cursor(cursor),
            ..search
        });
        let mut lines = Vec::new();
        // Each record is freed as soon as it is encoded.
        for record in page.records {
            if self.is_csv {
                lines.extend_from_slice(records::csv_record(&record).as_bytes());
            } else {
                let json = JsonRecord::new(&record);
                serde_json::to_writer(&mut lines, &json).map_err(Error::internal)?;
                lines.push(b'\n');
            }
        }
        Ok(Some(lines))
    }
}

async fn export(cx: Context) -> Result<Response> {
    let (snapshot, query) = (cx.cluster.snapshot(), cx.params::<Query>()?);
    let topic = shared::topic(&snapshot, cx.param("topic"))?;
    let (extension, content_type, head) = match cx.param("format") {
        "csv" => ("csv", "text/csv; charset=utf-8", records::CSV_HEADER),
        "jsonl" | "" => ("jsonl", "application/jsonl", ""),
        _ => return Err(Error::invalid("error.malformed").with("format")),
    };
    let mut export = Export {
        reader: cx.reader(topic, query.committed),
        search: Some(query.search(&cx)?),
        is_csv: extension == "csv",
        remaining: query
            .limit
            .unwrap_or(EXPORT_RECORDS_MAX)
            .min(EXPORT_RECORDS_MAX),
    };
    // An error in the first page gets an error response. A later one aborts the download.
    let first = export.next().await?.unwrap_or_default();
    let deadline = Instant::now() + EXPORT_TIME_MAX;
    let rest = stream::try_unfold(export, move |mut export| async move {
        match tokio::time::timeout_at(deadline, export.next()).await {
            Ok(Ok(lines)) => Ok(lines.map(|lines| (lines, export))),
            _ => Err(io::Error::other("the export failed or took too long")),
        }
    });
    let body = Body::from_stream(stream::iter([Ok(Vec::from(head)), Ok(first)]).chain(rest));
    let name = format!("{}.{extension}", topic.name);
    Ok(attachment(&name, content_type, body))
}

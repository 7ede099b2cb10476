//! The subjects of the schema registry, their versions and the differences between them.

use std::time::Duration;

use askama::Template;
use axum::http::StatusCode;
use axum::response::Response;
use axum::routing::get;
use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use similar::{ChangeTag, TextDiff};
use tokio::time::{Instant, timeout_at};

use crate::decode::{
    Reference, Registry, RegistryError, Summary, Version, qualify_subject, subject_topic,
};
use crate::records::indent_json;
use crate::web::{Context, Error, Key, Result, Routes, Table, encode};

/// The list requests each subject's latest version, this many at once and for at most this long.
const REQUESTS_MAX: usize = 8;
const LIST_TIME_MAX: Duration = Duration::from_secs(10);

/// After this, a difference is correct but not minimal.
const DIFF_TIME_MAX: Duration = Duration::from_secs(1);
const LINES_MAX: usize = 20_000;

pub(super) fn routes() -> Routes {
    Routes::new()
        .route("/clusters/{cluster}/schemas", get(list))
        .route("/clusters/{cluster}/schemas/subject", get(show))
}

impl From<RegistryError> for Error {
    fn from(error: RegistryError) -> Error {
        let status = match error {
            RegistryError::NotFound => StatusCode::NOT_FOUND,
            _ => StatusCode::BAD_GATEWAY,
        };
        Error::new(status, "schemas.failed").with(error)
    }
}

#[derive(Template, Serialize)]
#[template(path = "schemas/list.html")]
struct ListPage<'a> {
    #[serde(skip)]
    cx: &'a Context,
    has_registry: bool,
    subjects: Table<Subject>,
}

#[derive(Serialize)]
struct Subject {
    name: String,
    topic: Option<String>,
    /// `None` if the registry did not return it in time.
    latest: Option<Summary>,
}

#[derive(Template, Serialize)]
#[template(path = "schemas/subject.html")]
struct SubjectPage<'a> {
    #[serde(skip)]
    cx: &'a Context,
    name: String,
    topic: Option<String>,
    versions: Vec<i32>,
    shown: Version,
    compare: Option<i32>,
    lines: Vec<Line>,
}

#[derive(Serialize)]
struct Line {
    /// `same`, `added` or `removed`.
    change: &'static str,
    text: String,
}

#[derive(Deserialize)]
struct Query {
    name: Option<String>,
    id: Option<i32>,
    /// Selects the context of `id`.
    topic: Option<String>,
    version: Option<i32>,
    compare: Option<i32>,
}

impl Context {
    fn subject_link(&self, name: &str) -> String {
        self.link(format!("/schemas/subject?name={}", encode(name)))
    }
}

impl SubjectPage<'_> {
    fn references(&self) -> &[Reference] {
        self.shown
            .definition
            .references
            .as_deref()
            .unwrap_or_default()
    }

    fn reference_link(&self, subject: &str) -> String {
        self.cx.subject_link(&qualify_subject(subject, &self.name))
    }

    /// Returns each version, newest first, and whether it is the shown and the compared one.
    fn options(&self) -> Vec<(i32, bool, bool)> {
        let versions = self.versions.iter().rev();
        versions
            .map(|&it| (it, it == self.shown.version, Some(it) == self.compare))
            .collect()
    }
}

fn existing_topic(cx: &Context, subject: &str) -> Option<String> {
    let topic = subject_topic(subject)?;
    cx.cluster
        .snapshot()
        .topics
        .contains_key(topic)
        .then(|| topic.to_owned())
}

async fn list(cx: Context) -> Result<Response> {
    let registry = cx.codecs().registry.as_ref();
    let mut names = match registry {
        Some(registry) => registry.subjects().await?,
        None => Vec::new(),
    };
    names.retain(|name| cx.cluster.rights.sees_subject(name));
    let names = Table::new(&cx, names, "name", |it: &String, _| Key::Text(it));
    let mut subjects = names.map(|name| Subject {
        topic: existing_topic(&cx, &name),
        name,
        latest: None,
    });
    if let Some(registry) = registry {
        let deadline = Instant::now() + LIST_TIME_MAX;
        _ = timeout_at(deadline, add_latest(registry, &mut subjects.rows)).await;
    }
    cx.render(&ListPage {
        cx: &cx,
        has_registry: registry.is_some(),
        subjects,
    })
}

async fn add_latest(registry: &Registry, subjects: &mut [Subject]) {
    for chunk in subjects.chunks_mut(REQUESTS_MAX) {
        let requests: Vec<_> = chunk
            .iter()
            .map(|it| registry.summary(it.name.clone()))
            .collect();
        for (latest, subject) in join_all(requests).await.into_iter().zip(chunk) {
            subject.latest = latest.ok().flatten();
        }
    }
}

async fn show(cx: Context) -> Result<Response> {
    let query = cx.params::<Query>()?;
    let registry = cx.codecs().registry.as_ref();
    let registry = registry.ok_or(Error::new(StatusCode::NOT_FOUND, "schemas.no_registry"))?;
    let (name, version) = match (query.name, query.id) {
        (Some(name), _) => (name, query.version),
        (None, Some(id)) => {
            let part = if cx.param("part") == "key" {
                "key"
            } else {
                "value"
            };
            let subject = query.topic.map(|topic| format!("{topic}-{part}"));
            let usages = registry.usages(id, subject.as_deref()).await?.into_iter();
            let usages = usages.filter(|it| cx.cluster.rights.sees_subject(&it.subject));
            let usage =
                usages.min_by_key(|it| subject_topic(&it.subject) != Some(cx.param("topic")));
            let usage = usage.ok_or(RegistryError::NotFound)?;
            (usage.subject, Some(usage.version))
        }
        (None, None) => return Err(Error::invalid("error.malformed").with("name")),
    };
    if !cx.cluster.rights.sees_subject(&name) {
        return Err(RegistryError::NotFound.into());
    }
    let mut versions = registry.versions(&name).await?;
    versions.extend(version);
    versions.sort_unstable();
    versions.dedup();
    let version = version.or(versions.last().copied());
    let shown = registry
        .version(&name, version.ok_or(RegistryError::NotFound)?)
        .await?;
    let (old, new) = match query.compare {
        Some(other) => (
            comparable(&registry.version(&name, other).await?),
            comparable(&shown),
        ),
        None => (formatted(&shown), formatted(&shown)),
    };
    let lines = tokio::task::spawn_blocking(move || difference(&old, &new)).await;
    cx.render(&SubjectPage {
        cx: &cx,
        topic: existing_topic(&cx, &name),
        name,
        versions,
        shown,
        compare: query.compare,
        lines: lines.map_err(Error::internal)?,
    })
}

fn formatted(version: &Version) -> String {
    let text = &version.definition.schema;
    indent_json(text).unwrap_or_else(|| text.trim_end().to_owned()) + "\n"
}

/// Includes the references, because two versions can differ only in those.
fn comparable(version: &Version) -> String {
    let references = version.definition.references.iter().flatten();
    let lines = references.map(|it| format!("// {}: {} v{}\n", it.name, it.subject, it.version));
    lines.chain([formatted(version)]).collect()
}

fn difference(old: &str, new: &str) -> Vec<Line> {
    let diff = TextDiff::configure()
        .timeout(DIFF_TIME_MAX)
        .diff_lines(old, new);
    let lines = diff.iter_all_changes().take(LINES_MAX).map(|it| Line {
        change: match it.tag() {
            ChangeTag::Equal => "same",
            ChangeTag::Insert => "added",
            ChangeTag::Delete => "removed",
        },
        text: it.value().trim_end().to_owned(),
    });
    lines.collect()
}

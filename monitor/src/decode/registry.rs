//! A read-only client of a Confluent-compatible schema registry.
//!
//! # Non-obvious
//! An ID is unique only within a context. Given a subject, the registry searches all contexts for
//! it, and otherwise returns the default context's schema, which need not be the writer's.
//! The search starts in the default context and ends at the first match. A record does not name its
//! context, so masks can rely on that match only if no other context has a different one.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use anyhow::anyhow;
use reqwest::{Client, header};
use ringlog_config::security::tls::client_config;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use url::Url;

use super::cache::Cache;
use super::schema::{Definition, Schema, SchemaId, SchemaType};
use super::subject::{self, qualify_subject};
use crate::config::SchemaRegistryConfig;
use crate::outbound;

const RESPONSE_SIZE_MAX: usize = 8 << 20;
const MESSAGE_LENGTH_MAX: usize = 200;

/// Limits of one schema with all its references.
const SCHEMA_SIZE_MAX: usize = 2 << 20;
const REFERENCES_MAX: usize = 100;
const LOAD_TIME_MAX: Duration = Duration::from_secs(15);

/// Limits of the comparison with other contexts. A schema that exceeds them is ambiguous.
const ALTERNATIVE_COUNT_MAX: usize = 100;
const COMPARISON_TIME_MAX: Duration = Duration::from_secs(5);

/// An ID changes its meaning only if the registry is recreated, or another context reuses it.
const SCHEMA_AGE_MAX: Duration = Duration::from_secs(300);
const SUMMARY_AGE_MAX: Duration = Duration::from_secs(30);
const FAILURE_AGE_MAX: Duration = Duration::from_secs(5);

#[derive(Clone, Debug, thiserror::Error)]
pub(crate) enum RegistryError {
    #[error("not found in the schema registry")]
    NotFound,
    #[error("the schema registry is unavailable: {0}")]
    Unavailable(String),
    /// A server error that may concern only this request.
    #[error("the schema registry failed: {0}")]
    Failed(String),
    #[error("the schema registry denied access ({0}); check the credentials in schema_registry")]
    Denied(String),
    #[error("the schema registry's response is unusable: {0}")]
    Response(String),
    #[error("the schema is invalid: {0}")]
    Invalid(String),
}

type Result<T> = std::result::Result<T, RegistryError>;

/// One version of a subject.
#[derive(Deserialize, Serialize)]
pub(crate) struct Version {
    pub(crate) id: i32,
    pub(crate) version: i32,
    #[serde(flatten)]
    pub(crate) definition: Definition,
}

/// The latest version of a subject, without its text.
#[derive(Clone, Copy, Deserialize, Serialize)]
pub(crate) struct Summary {
    pub(crate) id: i32,
    pub(crate) version: i32,
    #[serde(default, alias = "schemaType")]
    pub(crate) schema_type: SchemaType,
}

#[derive(Deserialize)]
pub(crate) struct Usage {
    pub(crate) subject: String,
    pub(crate) version: i32,
}

/// The response for an ID. Older registries omit the subject.
#[derive(Deserialize)]
struct Found {
    subject: Option<String>,
    #[serde(flatten)]
    definition: Definition,
    #[serde(skip)]
    is_ambiguous: bool,
    #[serde(skip)]
    alternatives: Vec<Alternative>,
}

/// Where another context may have the writer's schema.
struct Alternative {
    id: i32,
    /// With the context's prefix. The prefix alone stands for any subject.
    subject: String,
}

/// The ID of a GUID in one context.
#[derive(Deserialize)]
struct ContextId {
    context: String,
    id: i32,
}

#[derive(Clone, PartialEq)]
enum Contexts {
    /// The registry has no others, or the URL selects one.
    One,
    /// Names such as `.` and `.eu`.
    Several(Vec<String>),
    /// The registry rejects the request for the list.
    Unknown,
}

/// The name and the value of a query parameter.
type Query<'a> = Option<(&'a str, &'a str)>;

pub(crate) struct Registry {
    config: SchemaRegistryConfig,
    servers: Vec<(Url, Client)>,
    /// The index of the server to try first.
    preferred: AtomicUsize,
    outage: Cache<(), RegistryError>,
    contexts: Cache<(), Contexts>,
    /// By ID and subject.
    schemas: Cache<(SchemaId, String), Arc<Schema>>,
    failures: Cache<(SchemaId, String), RegistryError>,
    summaries: Cache<String, Option<Summary>>,
}

impl Registry {
    /// Reads the certificates, but does not connect.
    pub(super) fn new(config: &SchemaRegistryConfig) -> anyhow::Result<Registry> {
        let (tls, mut servers) = (load_tls(config)?, Vec::new());
        for url in &config.url {
            let url = Url::parse(url)?;
            let mut builder = outbound::builder(&url, true);
            if let Some(tls) = &tls {
                builder = builder.tls_backend_preconfigured(tls.clone());
            }
            servers.push((url, builder.build()?));
        }
        Ok(Registry {
            config: config.clone(),
            servers,
            preferred: AtomicUsize::new(0),
            outage: Cache::default(),
            contexts: Cache::default(),
            schemas: Cache::default(),
            failures: Cache::default(),
            summaries: Cache::default(),
        })
    }

    pub(crate) async fn subjects(&self) -> Result<Vec<String>> {
        self.get(&["subjects"], None).await
    }

    pub(crate) async fn versions(&self, subject: &str) -> Result<Vec<i32>> {
        self.get(&["subjects", subject, "versions"], None).await
    }

    /// Also finds a soft-deleted version, which old records can still need.
    pub(crate) async fn version(&self, subject: &str, version: i32) -> Result<Version> {
        let path = ["subjects", subject, "versions", &version.to_string()];
        self.get(&path, Some(("deleted", "true"))).await
    }

    /// Lists the versions that have an ID, in the context that `subject` selects.
    pub(crate) async fn usages(&self, id: i32, subject: Option<&str>) -> Result<Vec<Usage>> {
        let path = ["schemas", "ids", &id.to_string(), "versions"];
        Ok(self.get_for(&path, subject).await?.0)
    }

    pub(super) async fn latest(&self, subject: &str) -> Result<Summary> {
        self.get(&["subjects", subject, "versions", "latest"], None)
            .await
    }

    /// As [`Registry::latest`], but cached. Returns `None` if the subject does not exist.
    pub(crate) async fn summary(&self, subject: String) -> Result<Option<Summary>> {
        if let Some(summary) = self.summaries.get_recent(&subject, SUMMARY_AGE_MAX) {
            return Ok(summary);
        }
        let summary = match self.latest(&subject).await {
            Ok(summary) => Some(summary),
            Err(RegistryError::NotFound) => None,
            Err(error) => self.summaries.get(&subject).ok_or(error)?,
        };
        let size = subject.len();
        self.summaries.insert(subject, summary, size);
        Ok(summary)
    }

    pub(super) fn cached_schema(&self, id: SchemaId, subject: &str) -> Option<Arc<Schema>> {
        self.schemas.get(&(id, subject.to_owned()))
    }

    /// Keeps using a cached schema while the registry is unavailable.
    pub(super) async fn schema(&self, id: SchemaId, subject: &str) -> Result<Arc<Schema>> {
        let key = (id, subject.to_owned());
        if let Some(schema) = self.schemas.get_recent(&key, SCHEMA_AGE_MAX) {
            return Ok(schema);
        }
        if let Some(error) = self.failures.get_recent(&key, FAILURE_AGE_MAX) {
            return Err(error);
        }
        let loaded = tokio::time::timeout(LOAD_TIME_MAX, self.load(id, subject)).await;
        let too_slow = RegistryError::Unavailable("loading the schema took too long".to_owned());
        let result = match loaded.unwrap_or(Err(too_slow)) {
            Err(error @ (RegistryError::Unavailable(_) | RegistryError::Failed(_))) => {
                self.schemas.get(&key).ok_or(error)
            }
            other => other.map(Arc::new),
        };
        match &result {
            Ok(schema) => self.schemas.insert(key, Arc::clone(schema), schema.size),
            Err(error) => self.failures.insert(key, error.clone(), 0),
        }
        result
    }

    async fn contexts(&self) -> Result<Contexts> {
        if self
            .servers
            .iter()
            .all(|it| it.0.path().contains("/contexts/"))
        {
            return Ok(Contexts::One);
        }
        if let Some(known) = self.contexts.get_recent(&(), SUMMARY_AGE_MAX) {
            return Ok(known);
        }
        let found = match self.get::<Vec<String>>(&["contexts"], None).await {
            Ok(names) if names.len() > 1 => Contexts::Several(names),
            Ok(_) | Err(RegistryError::NotFound) => Contexts::One,
            Err(error @ RegistryError::Unavailable(_)) => return Err(error),
            Err(_) => Contexts::Unknown,
        };
        self.contexts.insert((), found.clone(), 0);
        Ok(found)
    }

    async fn find_id(&self, id: i32, subject: &str) -> Result<Found> {
        let path = ["schemas", "ids", &id.to_string(), "versions"];
        let (mut found, query) = self.get_for::<Found>(&path[..3], Some(subject)).await?;
        // JSON has its own field names.
        if found.definition.schema_type == SchemaType::Json {
            return Ok(found);
        }
        let contexts = self.contexts().await?;
        if contexts == Contexts::One {
            return Ok(found);
        }
        let name = subject::split(subject).1;
        let is_own = |it: &String| subject::split(it).1 == name;
        if !found.subject.as_ref().is_some_and(is_own) {
            let usages: Vec<Usage> = optional(self.get(&path, query).await)?;
            let own = usages.into_iter().map(|it| it.subject).find(is_own);
            found.subject = own.or(found.subject);
        }
        match (found.subject.clone().filter(is_own), contexts) {
            (Some(own), Contexts::Several(contexts)) => {
                let named = contexts.iter().filter(|it| *it != ".");
                let subjects = named.map(|context| format!(":{context}:{name}"));
                let others = subjects.filter(|it| *it != own);
                found.alternatives = others.map(|subject| Alternative { id, subject }).collect();
            }
            _ => found.is_ambiguous = true,
        }
        Ok(found)
    }

    /// A GUID is the same in all contexts, but the schema's references are relative to one.
    async fn find_guid(&self, guid: &str) -> Result<Found> {
        let path = ["schemas", "guids", guid, "ids"];
        let mut found: Found = self.get(&path[..3], None).await?;
        let has_references = found.definition.references.iter().any(|it| !it.is_empty());
        if has_references && self.contexts().await? != Contexts::One {
            let ids: Vec<ContextId> = optional(self.get(&path, None).await)?;
            let mut all = ids.into_iter().map(|it| Alternative {
                id: it.id,
                subject: format!(":{}:", it.context),
            });
            found.subject = all.next().map(|it| it.subject);
            found.is_ambiguous = found.subject.is_none();
            found.alternatives = all.collect();
        }
        Ok(found)
    }

    /// Returns whether each alternative is known to be absent or to have the same `texts`.
    async fn all_agree(&self, alternatives: Vec<Alternative>, texts: &[(String, String)]) -> bool {
        if alternatives.len() > ALTERNATIVE_COUNT_MAX {
            return false;
        }
        for Alternative { id, subject } in alternatives {
            let path = ["schemas", "ids", &id.to_string()];
            let query = Some(("subject", subject.as_str()));
            let definition = match self.get::<Definition>(&path, query).await {
                Ok(definition) => definition,
                Err(RegistryError::NotFound) => continue,
                Err(_) => return false,
            };
            let other = self.with_references(definition, subject).await;
            if !other.is_ok_and(|it| it == texts) {
                return false;
            }
        }
        true
    }

    async fn load(&self, id: SchemaId, subject: &str) -> Result<Schema> {
        let root = match id {
            SchemaId::Number(id) => self.find_id(id, subject).await?,
            SchemaId::Guid(guid) => self.find_guid(&guid.to_string()).await?,
        };
        let (schema_type, subject) = (
            root.definition.schema_type,
            root.subject.unwrap_or_default(),
        );
        let mut texts = self.with_references(root.definition, subject).await?;
        let comparison = self.all_agree(root.alternatives, &texts);
        let all_agree = tokio::time::timeout(COMPARISON_TIME_MAX, comparison).await;
        let text = texts.pop().unwrap_or_default().1;
        let compile = move || Schema::compile(schema_type, &text, &texts);
        let compiled = tokio::task::spawn_blocking(compile).await;
        let compiled = compiled.unwrap_or_else(|error| Err(error.into()));
        let mut schema =
            compiled.map_err(|error| RegistryError::Invalid(shorten(&format!("{error:#}"))))?;
        schema.is_ambiguous = root.is_ambiguous || !all_agree.unwrap_or(false);
        Ok(schema)
    }

    /// Returns the names and texts of a schema's references, each after those that it uses, and
    /// then the schema itself.
    async fn with_references(
        &self,
        root: Definition,
        subject: String,
    ) -> Result<Vec<(String, String)>> {
        if root.schema_type == SchemaType::Json {
            // JSON is readable without its schema.
            return Ok(Vec::new());
        }
        let (mut size, mut seen, mut texts) = (root.schema.len(), BTreeSet::new(), Vec::new());
        let mut stack = vec![(String::new(), subject, root)];
        while let Some((_, parent, top)) = stack.last() {
            if size > SCHEMA_SIZE_MAX || seen.len() > REFERENCES_MAX {
                let message = format!("it exceeds 2 MiB or {REFERENCES_MAX} references");
                return Err(RegistryError::Invalid(message));
            }
            let mut references = top.references.iter().flatten();
            let Some(next) = references.find(|it| seen.insert(it.name.clone())).cloned() else {
                texts.extend(stack.pop().map(|(name, _, it)| (name, it.schema)));
                continue;
            };
            let subject = qualify_subject(&next.subject, parent);
            let found = self.version(&subject, next.version).await;
            if let Err(RegistryError::NotFound) = found {
                let message = format!("version {} of {subject} is missing", next.version);
                return Err(RegistryError::Invalid(shorten(&message)));
            }
            let definition = found?.definition;
            size += definition.schema.len();
            stack.push((next.name, subject, definition));
        }
        Ok(texts)
    }

    /// Repeats a rejected request without the subject, because other naming strategies do not
    /// register it. Also returns the query that succeeded.
    async fn get_for<'a, T: DeserializeOwned>(
        &self,
        path: &[&str],
        subject: Option<&'a str>,
    ) -> Result<(T, Query<'a>)> {
        let query = subject.map(|it| ("subject", it));
        match self.get(path, query).await {
            Err(RegistryError::NotFound | RegistryError::Denied(_)) if query.is_some() => {}
            other => return Ok((other?, query)),
        }
        Ok((self.get(path, None).await?, None))
    }

    /// Tries each server once. If all are unavailable, requests fail at once for a short time.
    async fn get<T: DeserializeOwned>(&self, path: &[&str], query: Query<'_>) -> Result<T> {
        if let Some(error) = self.outage.get_recent(&(), FAILURE_AGE_MAX) {
            return Err(error);
        }
        let (first, count) = (self.preferred.load(Ordering::Relaxed), self.servers.len());
        let (mut cause, mut failure) = (String::new(), None);
        for index in first..first + count {
            match self.get_from(index % count, path, query).await {
                Err(RegistryError::Unavailable(message)) => cause = message,
                Err(error @ RegistryError::Failed(_)) => failure = Some(error),
                other => {
                    let parsed = serde_json::from_str(&other?);
                    return parsed.map_err(|it| RegistryError::Response(shorten(&it.to_string())));
                }
            }
            self.preferred.store((index + 1) % count, Ordering::Relaxed);
        }
        if let Some(error) = failure {
            return Err(error);
        }
        let error = RegistryError::Unavailable(cause);
        self.outage.insert((), error.clone(), 0);
        Err(error)
    }

    async fn get_from(&self, server: usize, path: &[&str], query: Query<'_>) -> Result<String> {
        let (mut url, client) = self.servers[server].clone();
        if let Ok(mut segments) = url.path_segments_mut() {
            segments.pop_if_empty().extend(path);
        }
        url.set_query(None);
        if let Some((name, value)) = query {
            url.query_pairs_mut().append_pair(name, value);
        }
        let types = "application/vnd.schemaregistry.v1+json, application/json";
        let mut request = client.get(url).header(header::ACCEPT, types);
        if let Some(token) = &self.config.token {
            request = request.bearer_auth(token);
        } else if let Some(name) = &self.config.username {
            request = request.basic_auth(name, self.config.password.as_ref());
        }
        let sent = outbound::send(request, RESPONSE_SIZE_MAX).await;
        let (status, body) = sent.map_err(|it| RegistryError::Unavailable(it.to_string()))?;
        match status.as_u16() {
            200 => Ok(body),
            404 => Err(RegistryError::NotFound),
            401 | 403 => Err(RegistryError::Denied(status.to_string())),
            408 | 429 | 502..=504 => Err(RegistryError::Unavailable(status.to_string())),
            _ => {
                let body: Value = serde_json::from_str(&body).unwrap_or_default();
                let message = format!("{status} {}", body["message"].as_str().unwrap_or_default());
                let message = shorten(message.trim_end());
                if status.is_server_error() {
                    return Err(RegistryError::Failed(message));
                }
                Err(RegistryError::Response(message))
            }
        }
    }
}

/// Reads the certificates as a broker does. Returns `None` if the settings name none.
fn load_tls(config: &SchemaRegistryConfig) -> anyhow::Result<Option<rustls::ClientConfig>> {
    let certificate = match config.tls_key {
        Some(_) => "ssl.certificate.location",
        None => "ssl.keystore.location",
    };
    let files = [
        ("ssl.truststore.location", "tls_ca", &config.tls_ca),
        (certificate, "tls_certificate", &config.tls_certificate),
        ("ssl.key.location", "tls_key", &config.tls_key),
    ];
    if files.iter().all(|it| it.2.is_none()) {
        return Ok(None);
    }
    let pairs = files
        .iter()
        .filter_map(|(key, _, path)| Some((*key, path.as_ref()?.to_string_lossy())));
    client_config(pairs).map(Some).map_err(|error| {
        let text = files
            .iter()
            .fold(error.to_string(), |text, (kafka, own, _)| {
                text.replace(kafka, own)
            });
        anyhow!("cannot load the certificates (unencrypted PEM): {text}")
    })
}

/// Returns an empty result for a request that the registry lacks or forbids.
fn optional<T: Default>(result: Result<T>) -> Result<T> {
    match result {
        Err(error @ (RegistryError::Unavailable(_) | RegistryError::Failed(_))) => Err(error),
        other => Ok(other.unwrap_or_default()),
    }
}

fn shorten(message: &str) -> String {
    message.chars().take(MESSAGE_LENGTH_MAX).collect()
}

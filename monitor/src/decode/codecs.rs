//! A cluster's sources of schemas and its topics' formats, and the encoding of test records.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use anyhow::{Context, Result, ensure};
use prost_reflect::{DescriptorPool, MessageDescriptor};
use serde_json::Value;
use tokio::task::spawn_blocking;
use uuid::Uuid;

use super::format::{Choice, TopicFormat};
use super::protobuf;
use super::registry::Registry;
use super::schema::SchemaId;
use crate::config::ClusterConfig;
use crate::store::{Store, StoreError};

/// Bounds the JSON of a test record, whose parsed form is much larger.
const JSON_SIZE_MAX: usize = 1 << 20;

pub(crate) struct Codecs {
    cluster: String,
    pub(crate) registry: Option<Registry>,
    files: DescriptorPool,
    /// A copy of the database's rows, so that records stay readable during its outage.
    formats: Mutex<BTreeMap<String, TopicFormat>>,
    /// Keeps changes to the copy in the same order as those to the database.
    update: tokio::sync::Mutex<()>,
}

/// How to encode a key or a value.
pub(crate) struct Target {
    pub(crate) choice: Choice,
    /// For [`Choice::Auto`] and [`Choice::Registry`], which use its latest version.
    pub(crate) subject: String,
    pub(crate) message_type: Option<String>,
}

impl Codecs {
    /// Reads the files that the settings name, but does not connect.
    pub(crate) fn new(config: &ClusterConfig) -> Result<Codecs> {
        let context = |key| format!("cluster {:?}: {key}", config.name);
        let registry = config.schema_registry.as_ref().map(Registry::new);
        Ok(Codecs {
            cluster: config.name.clone(),
            registry: registry.transpose().context(context("schema_registry"))?,
            files: protobuf::load(&config.protobuf_paths).context(context("protobuf_paths"))?,
            formats: Mutex::default(),
            update: tokio::sync::Mutex::default(),
        })
    }

    fn formats(&self) -> MutexGuard<'_, BTreeMap<String, TopicFormat>> {
        self.formats.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn format(&self, topic: &str) -> TopicFormat {
        self.formats().get(topic).cloned().unwrap_or_default()
    }

    pub(crate) async fn load_formats(&self, store: &Store) -> Result<(), StoreError> {
        let _exclusive = self.update.lock().await;
        let formats = store.topic_formats(&self.cluster).await?;
        *self.formats() = formats;
        Ok(())
    }

    pub(crate) async fn save_format(
        &self,
        store: &Store,
        topic: &str,
        format: TopicFormat,
    ) -> Result<(), StoreError> {
        let _exclusive = self.update.lock().await;
        store
            .save_topic_format(&self.cluster, topic, &format)
            .await?;
        self.formats().insert(topic.to_owned(), format);
        Ok(())
    }

    /// Returns the choices that work with this cluster's settings.
    pub(crate) fn choices(&self) -> Vec<Choice> {
        let types = self.files.all_messages();
        let types = types.filter(|it| !it.is_map_entry() && it.package_name() != "google.protobuf");
        let mut names: Vec<_> = types.map(|it| it.full_name().to_owned()).collect();
        names.sort_unstable();
        let mut choices = Choice::BUILT_IN.to_vec();
        choices.retain(|it| *it != Choice::Registry || self.registry.is_some());
        choices.extend(names.into_iter().map(Choice::Protobuf));
        choices
    }

    pub(super) fn require_registry(&self) -> Result<&Registry> {
        (self.registry.as_ref()).context("no schema_registry is configured for this cluster")
    }

    pub(super) fn message_type(&self, name: &str) -> Result<MessageDescriptor> {
        let found = self.files.get_message_by_name(name);
        found.with_context(|| format!("protobuf_paths has no message type {name}"))
    }

    /// Encodes text of the form that decoding returns.
    pub(crate) async fn encode(&self, target: Target, text: String) -> Result<Vec<u8>> {
        ensure!(text.len() <= JSON_SIZE_MAX, "the text exceeds 1 MiB");
        let word = text.trim();
        Ok(match &target.choice {
            Choice::Raw => text.into_bytes(),
            Choice::Int32 => i32::to_be_bytes(word.parse().context("expected an int32")?).into(),
            Choice::Int64 => i64::to_be_bytes(word.parse().context("expected an int64")?).into(),
            Choice::Uuid => Uuid::into_bytes(word.parse().context("expected a UUID")?).into(),
            Choice::Protobuf(name) => {
                let descriptor = self.message_type(name)?;
                spawn_blocking(move || protobuf::encode(&descriptor, &text)).await??
            }
            Choice::Auto | Choice::Registry => {
                let context = format!("subject {}", target.subject);
                self.encode_latest(target, text).await.context(context)?
            }
        })
    }

    async fn encode_latest(&self, target: Target, text: String) -> Result<Vec<u8>> {
        let registry = self.require_registry()?;
        let id = registry.latest(&target.subject).await?.id;
        let schema = registry
            .schema(SchemaId::Number(id), &target.subject)
            .await?;
        let task = spawn_blocking(move || {
            let encode = |json: &str| schema.encode(id, target.message_type.as_deref(), json);
            match encode(&text) {
                // A single string is shown without quotes, so it can be entered without them.
                Err(error) if !text.trim_start().starts_with(['{', '[', '"']) => {
                    encode(&Value::from(text).to_string()).or(Err(error))
                }
                other => other,
            }
        });
        task.await?
    }
}

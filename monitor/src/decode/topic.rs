//! Detects the format of each key and value of a topic, and decodes it.

use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use tokio::runtime::Handle;
use uuid::Uuid;

use super::cache::Cache;
use super::codecs::Codecs;
use super::format::{Choice, Decoded, Decoding, Format, TopicFormat};
use super::json::{Json, JsonWriter, SIZE_MAX};
use super::registry::RegistryError;
use super::schema::{Frame, Schema, SchemaId};
use super::{offsets, protobuf};
use crate::cluster::Record;
use crate::records::Payload;

/// After either limit, a request uses only cached schemas. Binary data of another format can seem
/// to have a different schema ID in every record.
const FAILED_LOOKUPS_MAX: usize = 20;
const LOOKUP_TIME_MAX: Duration = Duration::from_secs(10);

const REASON_LENGTH_MAX: usize = 300;

/// Decodes for one request. Its calls block while they wait for the registry.
pub(crate) struct TopicDecoder {
    codecs: Arc<Codecs>,
    topic: String,
    format: TopicFormat,
    runtime: Handle,
    /// By ID, and by whether it is that of a key.
    schemas: Cache<(SchemaId, bool), Result<Arc<Schema>, RegistryError>>,
    has_key_subject: OnceLock<Result<bool, RegistryError>>,
    lookups: Mutex<Lookups>,
    /// Shows decimals that the schema declares as records or messages with their fields.
    pub(crate) keeps_decimal_fields: bool,
}

#[derive(Default)]
struct Lookups {
    failed_count: usize,
    time: Duration,
}

impl TopicDecoder {
    pub(crate) fn new(codecs: &Arc<Codecs>, topic: &str) -> TopicDecoder {
        TopicDecoder {
            codecs: Arc::clone(codecs),
            topic: topic.to_owned(),
            format: codecs.format(topic),
            runtime: Handle::current(),
            schemas: Cache::default(),
            has_key_subject: OnceLock::new(),
            lookups: Mutex::default(),
            keeps_decimal_fields: false,
        }
    }

    /// Decodes the key and the value.
    pub(crate) fn decode(&self, record: &Record) -> (Decoding, Decoding) {
        let decode = |is_key| match self.decode_part(record, is_key) {
            Ok(decoded) => decoded.map_or(Decoding::Plain, Decoding::Decoded),
            Err(error) => Decoding::Failed(shorten(&format!("{error:#}"))),
        };
        (decode(true), decode(false))
    }

    /// Returns whether a key was taken for a number or a UUID only because it looks like one.
    pub(crate) fn is_guessed_key(&self, key: &Decoded) -> bool {
        self.format.key == Choice::Auto
            && matches!(key.format, Format::Int32 | Format::Int64 | Format::Uuid)
    }

    fn decode_part(&self, record: &Record, is_key: bool) -> Result<Option<Decoded>> {
        let (bytes, mut choice, header) = if is_key {
            (&record.key, &self.format.key, "__key_schema_id")
        } else {
            (&record.value, &self.format.value, "__value_schema_id")
        };
        let Some(bytes) = bytes.as_deref() else {
            return Ok(None);
        };
        if *choice == Choice::Auto && self.topic == offsets::TOPIC {
            let json = if is_key {
                offsets::decode_key(bytes)?
            } else {
                offsets::decode_value(record.key.as_deref().unwrap_or_default(), bytes)?
            };
            return Ok(Some(decoded(Format::ConsumerOffsets, json)));
        }
        let header = record.headers.iter().rfind(|it| it.0 == header.as_bytes());
        let header = header.and_then(|it| it.1.as_deref());
        let frame = Frame::find(bytes, header);
        if *choice == Choice::Auto {
            let number = (is_key && header.is_none()).then(|| detect_number(bytes));
            choice = match (number.flatten(), &frame) {
                (Some(number), None) => number,
                // A number can begin like a schema ID.
                (Some(number), Some(_)) if !self.has_key_subject()? => number,
                (_, Some(_)) => &Choice::Registry,
                (None, None) => &Choice::Raw,
            };
        }
        self.decode_as(choice, bytes, frame, is_key)
    }

    fn decode_as(
        &self,
        choice: &Choice,
        bytes: &[u8],
        frame: Option<Frame<'_>>,
        is_key: bool,
    ) -> Result<Option<Decoded>> {
        ensure!(
            *choice == Choice::Raw || bytes.len() <= SIZE_MAX,
            "the data exceeds 4 MiB"
        );
        let mut out = JsonWriter::default();
        out.keeps_decimal_fields = self.keeps_decimal_fields;
        Ok(Some(match choice {
            Choice::Auto | Choice::Raw => return Ok(None),
            Choice::Int32 => decoded(Format::Int32, i32::from_be_bytes(exact(bytes)?).to_string()),
            Choice::Int64 => decoded(Format::Int64, i64::from_be_bytes(exact(bytes)?).to_string()),
            Choice::Uuid => {
                // Kafka's UUIDSerializer writes text.
                let text = Uuid::try_parse_ascii(bytes);
                let uuid = text.or_else(|_| exact(bytes).map(Uuid::from_bytes))?;
                decoded(Format::Uuid, uuid.to_string())
            }
            Choice::Protobuf(name) => {
                // No message starts with a zero byte, so a prefix is unambiguous.
                let framed = frame.map(|it| it.split_protobuf()).transpose()?;
                let data = framed.map_or(bytes, |it| it.1);
                let json = protobuf::decode(&self.codecs.message_type(name)?, data, out);
                decoded(Format::Protobuf, json.with_context(|| name.clone())?)
            }
            Choice::Registry => {
                let frame = frame.context("the data does not start with a schema ID")?;
                let schema = self.schema(frame.id, is_key).context(frame.id)?;
                let json = schema.decode(&frame, out).context(frame.id)?;
                let mut result = decoded(schema.format, json);
                result.is_ambiguous = schema.is_ambiguous;
                if let SchemaId::Number(id) = frame.id {
                    result.schema_id = Some(id);
                }
                result
            }
        }))
    }

    fn subject(&self, is_key: bool) -> String {
        format!("{}-{}", self.topic, if is_key { "key" } else { "value" })
    }

    fn has_key_subject(&self) -> Result<bool, RegistryError> {
        let Some(registry) = &self.codecs.registry else {
            return Ok(false);
        };
        let look_up = || {
            let summary = registry.summary(self.subject(true));
            Ok(self.runtime.block_on(summary)?.is_some())
        };
        self.has_key_subject.get_or_init(look_up).clone()
    }

    fn schema(&self, id: SchemaId, is_key: bool) -> Result<Arc<Schema>> {
        if let Some(known) = self.schemas.get(&(id, is_key)) {
            return Ok(known?);
        }
        let registry = self.codecs.require_registry()?;
        let mut lookups = self.lookups.lock().unwrap_or_else(PoisonError::into_inner);
        if lookups.failed_count >= FAILED_LOOKUPS_MAX || lookups.time >= LOOKUP_TIME_MAX {
            let cached = registry.cached_schema(id, &self.subject(is_key));
            return cached.context("not requested, because too many lookups failed or were slow");
        }
        let started = Instant::now();
        let found = self
            .runtime
            .block_on(registry.schema(id, &self.subject(is_key)));
        lookups.time += started.elapsed();
        lookups.failed_count += match &found {
            Ok(_) => 0,
            // The ID was looked up with and without the subject.
            Err(RegistryError::NotFound | RegistryError::Denied(_)) => 2,
            Err(_) => 1,
        };
        let size = found.as_ref().map_or(0, |it| it.size);
        self.schemas.insert((id, is_key), found.clone(), size);
        Ok(found?)
    }
}

/// Recognizes a key that is not text by its size, and a UUID also by its version and variant.
fn detect_number(bytes: &[u8]) -> Option<&'static Choice> {
    let choice = match bytes.len() {
        4 => &Choice::Int32,
        8 => &Choice::Int64,
        16 if (1..=8).contains(&(bytes[6] >> 4)) && bytes[8] >> 6 == 2 => &Choice::Uuid,
        _ => return None,
    };
    Payload::text(bytes).is_none().then_some(choice)
}

fn exact<const N: usize>(bytes: &[u8]) -> Result<[u8; N]> {
    let array = bytes.try_into().ok();
    array.with_context(|| format!("expected {N} bytes, found {}", bytes.len()))
}

fn shorten(reason: &str) -> String {
    reason.chars().take(REASON_LENGTH_MAX).collect()
}

/// Removes the quotes of a single string, so that a key compares equal to the same plain key.
fn decoded(format: Format, json: impl Into<Json>) -> Decoded {
    let Json {
        text,
        type_name,
        problem,
    } = json.into();
    let string = text
        .starts_with('"')
        .then(|| serde_json::from_str::<String>(&text).ok());
    let string = string
        .flatten()
        .filter(|it| Payload::text(it.as_bytes()).is_some());
    Decoded {
        format,
        schema_id: None,
        text: string.unwrap_or(text),
        type_name,
        problem: problem.as_deref().map(shorten),
        is_ambiguous: false,
    }
}

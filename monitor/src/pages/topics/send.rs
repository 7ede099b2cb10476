//! Sends test records.

use std::time::Duration;

use axum::response::Response;
use ringlog_client::client::{
    Client, ClientError, Producer, ProducerOptions, ProducerRecord, RecordMetadata,
};
use ringlog_protocol::batch::Header;
use ringlog_protocol::types::PartitionIndex;
use serde::Deserialize;

use super::changes::user_topic;
use crate::cluster::KafkaError;
use crate::decode::{Choice, Target};
use crate::records::parse_hex;
use crate::web::{Context, Error, Input, Result, format};

const COPIES_MAX: usize = 10_000;

/// Bounds the keys, values and headers of all copies.
const TOTAL_BYTES_MAX: usize = 16 << 20;

const DELIVERY_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Clone, Copy, Default, PartialEq, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Format {
    #[default]
    Text,
    /// Text that must be valid JSON.
    Json,
    /// Both the key and the value are hexadecimal.
    Hex,
    /// JSON that is encoded in the topic's format, or with the latest schema of a subject.
    Schema,
    /// A tombstone.
    Null,
}

#[derive(Deserialize)]
pub(super) struct Form {
    key: Option<String>,
    #[serde(default)]
    value: String,
    #[serde(default)]
    format: Format,
    /// `auto` is the topic's key format, or else its key subject.
    key_format: Option<Choice>,
    subject: Option<String>,
    message_type: Option<String>,
    /// One `key=value` on each line.
    #[serde(default)]
    headers: String,
    partition: Option<PartitionIndex>,
    copies: Option<usize>,
}

struct Outgoing {
    key: Option<Vec<u8>>,
    value: Option<Vec<u8>>,
    headers: Vec<(String, String)>,
    partition: Option<PartitionIndex>,
    copies: usize,
}

impl Form {
    async fn encode_key(&self, cx: &Context, topic: &str) -> Result<Option<Vec<u8>>> {
        let (Some(key), Some(choice)) = (&self.key, &self.key_format) else {
            return self
                .key
                .as_deref()
                .map(|it| self.bytes("key", it))
                .transpose();
        };
        let target = Target {
            choice: match choice {
                Choice::Auto => cx.codecs().format(topic).key,
                other => other.clone(),
            },
            subject: format!("{topic}-key"),
            message_type: None,
        };
        let encoded = cx.codecs().encode(target, key.clone()).await.map(Some);
        let rejected = Error::invalid("schemas.key_rule").at("key");
        encoded.map_err(|error| rejected.with(format!("{error:#}")))
    }

    async fn encode_value(&self, cx: &Context, topic: &str) -> Result<Option<Vec<u8>>> {
        let (choice, subject) = match (self.format, &self.subject) {
            (Format::Null, _) => return Ok(None),
            (Format::Schema, Some(subject)) if !cx.cluster.rights.sees_subject(subject) => {
                return Err(Error::not_found(subject));
            }
            (Format::Schema, Some(subject)) => (Choice::Registry, subject.clone()),
            (Format::Schema, None) => (cx.codecs().format(topic).value, format!("{topic}-value")),
            _ => return self.bytes("value", &self.value).map(Some),
        };
        let target = Target {
            choice,
            subject,
            message_type: self.message_type.clone(),
        };
        let encoded = cx
            .codecs()
            .encode(target, self.value.clone())
            .await
            .map(Some);
        let rejected = Error::invalid("schemas.value_rule").at("value");
        encoded.map_err(|error| rejected.with(format!("{error:#}")))
    }

    fn bytes(&self, field: &str, text: &str) -> Result<Vec<u8>> {
        match self.format {
            Format::Hex => parse_hex(text).ok_or(Error::invalid("topics.hex_rule").at(field)),
            _ => Ok(text.as_bytes().to_vec()),
        }
    }

    async fn parse(self, cx: &Context, topic: &str) -> Result<Outgoing> {
        let key = self.encode_key(cx, topic).await?;
        let value = self.encode_value(cx, topic).await?;
        if self.format == Format::Json {
            let parsed = serde_json::from_str::<serde::de::IgnoredAny>(&self.value);
            parsed.map_err(|error| Error::invalid("topics.json_rule").with(error).at("value"))?;
        }
        let lines = self.headers.lines().filter(|it| !it.trim().is_empty());
        let headers = lines.map(|line| match line.split_once('=') {
            Some((key, value)) => Ok((key.trim().to_owned(), value.trim().to_owned())),
            None => Err(Error::invalid("topics.line_rule").with(line).at("headers")),
        });
        let copies = self.copies.unwrap_or(1);
        let size = key.iter().chain(&value).map(Vec::len).sum::<usize>() + self.headers.len();
        if !(1..=COPIES_MAX).contains(&copies) || copies * size > TOTAL_BYTES_MAX {
            let error = Error::invalid("topics.copies_rule").with(format::count(COPIES_MAX));
            return Err(error.with(format::bytes(TOTAL_BYTES_MAX)).at("copies"));
        }
        Ok(Outgoing {
            key,
            value,
            headers: headers.collect::<Result<_>>()?,
            partition: self.partition,
            copies,
        })
    }
}

pub(super) async fn send(cx: Context, Input(form): Input<Form>) -> Result<Response> {
    let topic = user_topic(&cx)?;
    let outgoing = form.parse(&cx, &topic.name).await?;
    let (name, copies) = (topic.name.clone(), outgoing.copies);
    let send = async move |client: Client| produce(&client, &name, &outgoing).await;
    let send = async { all_sent(cx.cluster.run(send).await?, copies) };
    let detail = format!("records={copies}");
    let last = cx.audited("topic.send", &topic.name, &detail, send).await?;
    let message = match copies {
        1 => cx.t2("topics.sent_one", last.partition, last.offset),
        _ => cx.t1("topics.sent", format::count(copies)),
    };
    cx.done(cx.messages_link(&topic.name), message)
}

/// Returns where the last copy was written. An error also says how many copies were.
fn all_sent(
    deliveries: Vec<Result<RecordMetadata, KafkaError>>,
    copies: usize,
) -> Result<RecordMetadata> {
    let sent_count = deliveries.iter().flatten().count();
    match deliveries
        .into_iter()
        .collect::<Result<Vec<_>, KafkaError>>()
    {
        Ok(mut sent) => sent
            .pop()
            .ok_or_else(|| Error::internal("no record was sent")),
        Err(error) if sent_count == 0 => Err(error.into()),
        Err(error) => {
            let partial = Error::new(Error::from(error.clone()).status, "messages.partly_sent");
            Err(partial.with(sent_count).with(copies).with(error))
        }
    }
}

/// Returns the result of each copy, up to the first that the producer does not accept.
async fn produce(
    shared: &Client,
    topic: &str,
    outgoing: &Outgoing,
) -> Result<Vec<Result<RecordMetadata, KafkaError>>, ClientError> {
    // A new client has current metadata, so keys go where other producers send them.
    let (options, security) = (shared.options().clone(), shared.security().clone());
    let client = Client::with_security(shared.reactor(), options, security).await?;
    let mut options = ProducerOptions::default();
    options.delivery_timeout = DELIVERY_TIMEOUT;
    options.request_size_max = TOTAL_BYTES_MAX;
    let producer = Producer::new(&client, options)?;
    let topic = producer.topic(topic).await?;
    let headers = outgoing.headers.iter().map(|(key, value)| Header {
        key: key.as_bytes(),
        value: Some(value.as_bytes()),
    });
    let record = ProducerRecord {
        partition: outgoing.partition,
        key: outgoing.key.as_deref(),
        value: outgoing.value.as_deref(),
        headers: &headers.collect::<Vec<_>>(),
        timestamp: None,
    };
    let mut deliveries = Vec::new();
    let mut results = Vec::new();
    while deliveries.len() < outgoing.copies && results.is_empty() {
        match topic.send(&record).await {
            Ok(delivery) => deliveries.push(delivery),
            Err(error) => results.push(Err(error.into())),
        }
    }
    for delivery in deliveries {
        results.push(delivery.wait().await.map_err(KafkaError::from));
    }
    Ok(results)
}

//! The demo's Avro and Protobuf topics, and a read-only registry of their schemas.

use anyhow::Result;
use axum::http::{StatusCode, Uri};
use axum::{Json, Router};
use fastrand::Rng;
use futures_util::FutureExt;
use serde_json::{Value, json};
use tokio::sync::oneshot;

use crate::clock::now_ms;
use crate::decode::{Schema, SchemaType};

const REVIEW_1: &str = r#"{"type": "record", "name": "Review", "namespace": "shop", "fields": [
    {"name": "sku", "type": "int"}, {"name": "stars", "type": "int"},
    {"name": "written", "type": {"type": "long", "logicalType": "timestamp-millis"}}]}"#;
const REVIEW_2: &str = r#"{"type": "record", "name": "Review", "namespace": "shop", "fields": [
    {"name": "sku", "type": "int"}, {"name": "stars", "type": "int"},
    {"name": "comment", "type": ["null", "string"], "default": null},
    {"name": "written", "type": {"type": "long", "logicalType": "timestamp-millis"}}]}"#;
const REFUND: &str = r#"syntax = "proto3";
package shop;

message Refund {
  int64 order = 1;
  double amount = 2;
  Reason reason = 3;

  enum Reason {
    OTHER = 0;
    DAMAGED = 1;
    WRONG_SIZE = 2;
  }
}
"#;

/// The ID, the subject, the version, the type and the text.
const SCHEMAS: [(i32, &str, i32, SchemaType, &str); 3] = [
    (1, "reviews-value", 1, SchemaType::Avro, REVIEW_1),
    (2, "reviews-value", 2, SchemaType::Avro, REVIEW_2),
    (3, "refunds-value", 1, SchemaType::Protobuf, REFUND),
];

/// Dropping it stops the server.
pub(super) struct Registry {
    pub(super) url: String,
    _stop: oneshot::Sender<()>,
}

impl Registry {
    pub(super) fn start() -> Result<Registry> {
        let listener = std::net::TcpListener::bind("127.0.0.1:0")?;
        listener.set_nonblocking(true)?;
        let url = format!("http://{}", listener.local_addr()?);
        let (_stop, stopped) = oneshot::channel();
        let serve = async move {
            let listener = tokio::net::TcpListener::from_std(listener)?;
            let server = axum::serve(listener, Router::new().fallback(respond));
            server.with_graceful_shutdown(stopped.map(drop)).await
        };
        // The demo does not require its caller to have a runtime.
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()?;
        std::thread::spawn(move || runtime.block_on(serve));
        Ok(Registry { url, _stop })
    }
}

async fn respond(uri: Uri) -> Result<Json<Value>, StatusCode> {
    let all = SCHEMAS.map(|(id, subject, version, kind, text)| {
        json!({
            "id": id, "subject": subject, "version": version, "schemaType": kind, "schema": text,
        })
    });
    let number = |text: &str| json!(text.parse::<i32>().ok());
    let with = |key: &'static str, value: Value| all.iter().filter(move |it| it[key] == value);
    let path: Vec<&str> = uri.path().split('/').skip(1).collect();
    let found: Option<Value> = match path[..] {
        ["subjects"] => Some(
            with("version", json!(1))
                .map(|it| it["subject"].clone())
                .collect(),
        ),
        ["subjects", name, "versions"] => Some(
            with("subject", json!(name))
                .map(|it| it["version"].clone())
                .collect(),
        ),
        ["subjects", name, "versions", version] => with("subject", json!(name))
            .rfind(|it| version == "latest" || it["version"] == number(version))
            .cloned(),
        ["schemas", "ids", id] => with("id", number(id)).next().cloned(),
        ["schemas", "ids", id, "versions"] => Some(with("id", number(id)).cloned().collect()),
        _ => None,
    };
    found.map(Json).ok_or(StatusCode::NOT_FOUND)
}

/// Makes the records of a topic that has a schema.
pub(super) struct Generator {
    id: i32,
    kind: SchemaType,
    schema: Schema,
}

impl Generator {
    pub(super) fn new(topic: &str) -> Result<Option<Generator>> {
        let subject = format!("{topic}-value");
        let Some(&(id, _, _, kind, text)) = SCHEMAS.iter().rfind(|it| it.1 == subject) else {
            return Ok(None);
        };
        let schema = Schema::compile(kind, text, &[])?;
        Ok(Some(Generator { id, kind, schema }))
    }

    /// Returns a key, which is an int64, and a value.
    pub(super) fn record(&self, random: &mut Rng) -> Result<(Vec<u8>, Vec<u8>)> {
        let order = random.i64(100_000..999_999);
        let value = if self.kind == SchemaType::Avro {
            let (sku, stars) = (random.u32(1..200), random.u32(1..=5));
            let comment = random.choice([None, Some("As described"), Some("Arrived late")]);
            json!({ "sku": sku, "stars": stars, "comment": comment, "written": now_ms() })
        } else {
            let amount = f64::from(random.u32(300..30_000)) / 100.0;
            json!({ "order": order, "amount": amount, "reason": random.u32(..3) })
        };
        let value = self.schema.encode(self.id, None, &value.to_string())?;
        Ok((order.to_be_bytes().into(), value))
    }
}

//! Decoding and encoding, with a mock registry and bytes from confluent-kafka's serializers.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, LazyLock};

use axum::http::{HeaderMap, StatusCode, Uri};
use axum::{Json, Router};
use ringlog_monitor::SchemaRegistryConfig;
use serde_json::{Value, json};

use crate::harness::{Site, Visitor};

const SEND: &str = "/clusters/test/topics/t/records";
const FORMAT: &str = "/clusters/test/topics/t/format";
const NEWEST: &str = "/clusters/test/messages?topic=t&limit=1";

/// Written by `monitor/tests/serialize`.
static SAMPLES: LazyLock<Value> = LazyLock::new(|| {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/data/serialized.json");
    serde_json::from_slice(&std::fs::read(path).unwrap()).unwrap()
});

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// Starts a monitor with the topic `t`. Also returns the count of requests to the registry.
async fn start(password: &str) -> (Site, Visitor, Arc<AtomicUsize>) {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (address, requests) = (
        listener.local_addr().unwrap(),
        Arc::new(AtomicUsize::new(0)),
    );
    let counter = requests.clone();
    let respond = move |uri: Uri, headers: HeaderMap| async move {
        if uri.path().starts_with("/down/") {
            return Err(StatusCode::SERVICE_UNAVAILABLE);
        }
        counter.fetch_add(1, Ordering::Relaxed);
        if headers["authorization"] != "Basic dTpw" {
            return Err(StatusCode::UNAUTHORIZED);
        }
        let found = SAMPLES["registry"].get(uri.path()).cloned();
        found.map(Json).ok_or(StatusCode::NOT_FOUND)
    };
    tokio::spawn(axum::serve(listener, Router::new().fallback(respond)).into_future());
    let mut registry =
        SchemaRegistryConfig::new(&format!("http://{address}/down,http://{address}"));
    (registry.username, registry.password) = (Some("u".into()), Some(password.into()));
    let (site, admin) = start_with(registry).await;
    (site, admin, requests)
}

async fn start_with(registry: SchemaRegistryConfig) -> (Site, Visitor) {
    let site = Site::start_with(|it| it.clusters[0].schema_registry = Some(registry)).await;
    let admin = site.admin().await;
    admin
        .change(
            "/clusters/test/topics",
            &[("name", "t"), ("partitions", "1")],
        )
        .await;
    admin
        .json_when("/clusters/test/topics", |it| it["topics"]["total"] == 1)
        .await;
    (site, admin)
}

async fn send(admin: &Visitor, form: &[(&str, &str)]) -> Value {
    admin.change(SEND, form).await;
    admin.json(NEWEST).await["records"][0].take()
}

async fn decode(admin: &Visitor, hex: &str) -> Value {
    send(admin, &[("format", "hex"), ("value", hex)]).await["value"].take()
}

async fn query(admin: &Visitor, query: &str) -> Value {
    let query = serde_urlencoded::to_string([("query", query)]).unwrap();
    admin.json(&format!("/clusters/test/sql?{query}")).await["result"].take()
}

#[tokio::test]
async fn serialized_records_decode_on_every_path_and_encode_to_the_same_bytes() {
    let (_site, admin, requests) = start("p").await;
    for sample in SAMPLES["records"].as_array().unwrap() {
        let value = decode(&admin, text(&sample["hex"])).await;
        assert_eq!(value["decoded"]["text"], sample["value"], "{value}");
        let form = ["value", "subject", "message_type"].map(|it| (it, text(&sample[it])));
        let form = [&form[..], &[("format", "schema")]].concat();
        assert_eq!(send(&admin, &form).await["value"], value);
    }
    let before = requests.load(Ordering::Relaxed);
    let found = admin
        .json("/clusters/test/messages?topic=t&filter=SHIPPED")
        .await;
    assert_eq!(found["records"].as_array().unwrap().len(), 2);
    let result = query(
        &admin,
        "SELECT sum(json->>'amount'), count(decode_error) FROM t",
    )
    .await;
    assert_eq!(result["rows"], json!([[-25.0, 0]]));
    for format in ["csv", "jsonl"] {
        let path = format!("/clusters/test/messages/export?topic=t&format={format}");
        assert!(admin.html(&path).await.contains("SHIPPED"));
    }
    assert_eq!(
        requests.load(Ordering::Relaxed),
        before,
        "schemas are cached"
    );
    let form = [
        ("format", "schema"),
        ("subject", "avro-value"),
        ("value", r#"{"id":"x"}"#),
    ];
    let (status, body) = admin.try_change(SEND, &form).await;
    assert!(
        status == 400 && body.to_string().contains("field id"),
        "{body}"
    );
}

#[tokio::test]
async fn bad_records_and_schemas_give_a_reason() {
    let (_site, admin, requests) = start("p").await;
    let bad = SAMPLES["bad"].as_array().unwrap();
    for sample in bad {
        let value = decode(&admin, text(&sample["hex"])).await;
        assert!(
            text(&value["decode_error"]).contains(text(&sample["reason"])),
            "{sample} {value}"
        );
    }
    assert_eq!(
        query(&admin, "SELECT count(*) FROM t").await["undecoded_records"],
        bad.len()
    );
    for id in 1000..1030 {
        admin
            .change(SEND, &[("format", "hex"), ("value", &format!("{id:010x}"))])
            .await;
    }
    let before = requests.load(Ordering::Relaxed);
    query(
        &admin,
        &format!("SELECT * FROM t WHERE offset >= {}", bad.len()),
    )
    .await;
    assert!(requests.load(Ordering::Relaxed) <= before + 20);
}

#[tokio::test]
async fn a_wrong_password_is_reported() {
    let (_site, admin, _) = start("wrong").await;
    let value = decode(&admin, "0000000001").await;
    assert!(
        text(&value["decode_error"]).contains("denied access"),
        "{value}"
    );
    assert_eq!(admin.get("/clusters/test/schemas").await.status(), 502);
}

#[tokio::test]
async fn keys_are_detected_and_an_override_survives_a_restart() {
    let (mut site, admin, _) = start("p").await;
    // This int64 begins like schema ID 1.
    let uuid = "00b1f0c2-7a55-4c1e-9d3a-5f6e7d8c9b0a";
    for (format, key) in [("int32", "-7"), ("int64", "20000000"), ("uuid", uuid)] {
        let record = send(&admin, &[("key_format", format), ("key", key)]).await;
        let decoded = &record["key"]["decoded"];
        assert_eq!([&decoded["format"], &decoded["text"]], [format, key]);
    }
    let form = [("key", "raw"), ("value", "protobuf:Point")];
    assert_eq!(admin.try_change(FORMAT, &form).await.0, 400);
    let directory = tempfile::tempdir().unwrap();
    let source = "\u{feff}syntax = 'proto3';\r\nmessage Point { int32 x = 1; }";
    std::fs::write(directory.path().join("point.proto"), source).unwrap();
    site.config.clusters[0].protobuf_paths = vec![directory.path().to_owned()];
    site.restart_monitor().await;
    admin
        .json_when("/clusters/test/topics", |it| it["topics"]["total"] == 1)
        .await;
    admin.change(FORMAT, &form).await;
    site.restart_monitor().await;
    admin
        .json_when("/clusters/test/topics", |it| it["topics"]["total"] == 1)
        .await;
    let record = send(
        &admin,
        &[
            ("format", "hex"),
            ("key", "00000001"),
            ("value", "08071001"),
        ],
    )
    .await;
    assert_eq!(record["key"]["decoded"], Value::Null);
    assert_eq!(
        record["value"]["decoded"]["text"],
        r#"{"x":7,"@unknown_fields":[2]}"#
    );
}

/// Registers the samples' latest schema of `subject`, and returns its ID.
async fn register(registry: &Visitor, subject: &str) -> u64 {
    let path = format!("/subjects/{subject}/versions");
    let mut schema = SAMPLES["registry"][format!("{path}/latest")].clone();
    let fields = schema.as_object_mut().unwrap();
    fields.retain(|name, _| name.starts_with("schema") || name == "references");
    let request = registry.request(reqwest::Method::POST, &path);
    let request = request.header("content-type", "application/vnd.schemaregistry.v1+json");
    let response = request.body(schema.to_string()).send().await.unwrap();
    let body: Value = serde_json::from_str(&response.text().await.unwrap()).unwrap();
    body["id"]
        .as_u64()
        .unwrap_or_else(|| panic!("{subject}: {body}"))
}

#[tokio::test]
#[ignore = "needs an empty schema registry; monitor/tests/apicurio starts one"]
async fn records_decode_and_encode_with_a_real_registry() {
    let url = std::env::var("SCHEMA_REGISTRY_URL").unwrap();
    let (_site, admin) = start_with(SchemaRegistryConfig::new(&url)).await;
    let registry = Visitor::new(url, None);
    for referenced in ["shop.Address", "place.proto"] {
        register(&registry, referenced).await;
    }
    for sample in SAMPLES["records"].as_array().unwrap() {
        let id = register(&registry, text(&sample["subject"])).await;
        let value = decode(&admin, &format!("{id:010x}{}", &text(&sample["hex"])[10..])).await;
        assert_eq!(value["decoded"]["text"], sample["value"], "{value}");
        let form = ["value", "subject", "message_type"].map(|it| (it, text(&sample[it])));
        let form = [&form[..], &[("format", "schema")]].concat();
        assert_eq!(send(&admin, &form).await["value"], value);
    }
    assert!(
        admin
            .html("/clusters/test/schemas")
            .await
            .contains("parcel-value")
    );
}

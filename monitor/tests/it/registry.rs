//! Contexts, failover, TLS and masks, with a mock that looks up IDs like Confluent's registry.

use std::collections::BTreeMap;

use axum::extract::Query;
use axum::http::{StatusCode, Uri};
use axum::{Json, Router};
use ringlog_config::security::tls::ServerTls;
use ringlog_config::security::tls::generate::Authority;
use ringlog_monitor::{Config, SchemaRegistryConfig};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::harness::{Site, Visitor, host, issue};

const WITHHELD: &str = "(withheld: cannot be masked)";
const DECIMAL: &str =
    "import 'confluent/type/decimal.proto'; message Pay { confluent.type.Decimal sum = 1; }";

/// The context, the subject, the ID and the text of each schema.
const SCHEMAS: [(&str, &str, i32, &str); 14] = [
    ("", "stock-value", 1, "message Item { string sku = 1; }"),
    ("", "leaf", 2, "message Item { string sku = 1; }"),
    ("", "t-key", 3, "message Key { string id = 1; }"),
    (
        ":.eu:",
        "t-value",
        1,
        "message User { string email = 1; string city = 2; }",
    ),
    (":.eu:", "leaf", 2, "message Leaf { string email = 1; }"),
    (":.eu:", "t-value", 3, "import public 'leaf';"),
    (":.eu:", "t-value", 4, DECIMAL),
    ("", "t-value", 5, "message A { string sku = 1; }"),
    (":.eu:", "t-value", 5, "message A { string email = 1; }"),
    ("", "t-value", 6, "message B { string email = 1; }"),
    (":.eu:", "t-value", 6, "message B { string email = 1; }"),
    ("", "t-value", 7, "import public 'leaf';"),
    (":.eu:", "t-value", 7, "import public 'leaf';"),
    ("", "t-value", 8, "message C { string email = 1; }"),
];

/// The first segment of the path selects the server's behaviour.
async fn respond(
    uri: Uri,
    Query(query): Query<BTreeMap<String, String>>,
) -> Result<Json<Value>, StatusCode> {
    let path: Vec<&str> = uri.path().split('/').skip(1).collect();
    let subject = query.get("subject").map(String::as_str);
    let qualified = subject.filter(|it| it.starts_with(':'));
    let (pinned, rest) = match &path[..] {
        ["unlisted", "contexts"] => return Err(StatusCode::FORBIDDEN),
        ["restricted", ..] if qualified.is_some() => return Err(StatusCode::FORBIDDEN),
        ["broken", ..] | [.., "500"] => return Err(StatusCode::INTERNAL_SERVER_ERROR),
        [_, "contexts", ".eu", rest @ ..] => (":.eu:", rest),
        _ => ("", &path[1..]),
    };
    let found = match rest {
        ["contexts"] => return Ok(Json(json!([".", ".eu"]))),
        ["subjects", _, "versions"] => return Ok(Json(json!([1]))),
        ["subjects", name, ..] => SCHEMAS.iter().find(|it| [it.0, it.1].concat() == *name),
        // A GUID ends with the ID that it has under `t-value`.
        ["schemas", "guids", guid, tail @ ..] => {
            let mut same = SCHEMAS
                .iter()
                .filter(|it| it.1 == "t-value" && guid.ends_with(&it.2.to_string()));
            if !tail.is_empty() {
                let ids = same.map(|it| {
                    let context = if it.0.is_empty() { "." } else { ".eu" };
                    json!({ "context": context, "id": it.2 })
                });
                return Ok(Json(Value::Array(ids.collect())));
            }
            same.next()
        }
        ["schemas", "ids", id] if qualified.is_some() => SCHEMAS.iter().find(|it| {
            let name = qualified.and_then(|name| name.strip_prefix(it.0));
            it.2.to_string() == *id && name.is_some_and(|name| name.is_empty() || name == it.1)
        }),
        ["schemas", "ids", id, ..] => {
            let mut same = SCHEMAS
                .iter()
                .filter(|it| it.2.to_string() == *id && it.0.starts_with(pinned));
            let own = same.clone().find(|it| Some(it.1) == subject);
            own.or(same.find(|it| it.0 == pinned && (pinned.is_empty() || subject.is_none())))
        }
        _ => None,
    };
    let (context, subject, id, text) = found.ok_or(StatusCode::NOT_FOUND)?;
    let leaf = json!([{ "name": "leaf", "subject": "leaf", "version": 1 }]);
    let mut body = json!({
        "subject": format!("{context}{subject}"), "id": id, "version": 1, "schemaType": "PROTOBUF",
        "schema": format!("syntax = 'proto3'; {text}"),
        "references": text.contains("leaf").then_some(leaf),
    });
    if path.ends_with(&["versions"]) {
        body = json!([body]);
    } else if path[0] == "old" {
        body.as_object_mut().unwrap().remove("subject");
    }
    Ok(Json(body))
}

/// Returns an admin, and a viewer for whom the topic `t` is masked.
async fn start(path: &str) -> (Site, Visitor, Visitor) {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(axum::serve(listener, Router::new().fallback(respond)).into_future());
    let pin = path.find('/').map_or("", |start| &path[start..]);
    let urls = format!("http://{address}/broken{pin},http://{address}/{path}");
    let masks = "[[masks]]\ntopics = 't'\nfields = ['email', 'sum.value']\nexcept = 'role:admin'";
    let site = Site::start_with(|config| {
        let old = std::mem::replace(config, Config::parse(masks).unwrap());
        (config.listen, config.database) = (old.listen, old.database);
        (config.clusters, config.interval_seconds) = (old.clusters, old.interval_seconds);
        (config.admin_password, config.search_seconds) = (old.admin_password, old.search_seconds);
        config.clusters[0].schema_registry = Some(SchemaRegistryConfig::new(&urls));
    })
    .await;
    let (admin, viewer) = (site.admin().await, site.user("viewer").await);
    let topics = "/clusters/test/topics";
    admin
        .change(topics, &[("name", "t"), ("partitions", "1")])
        .await;
    admin
        .json_when(topics, |it| it["topics"]["total"] == 1)
        .await;
    (site, admin, viewer)
}

async fn send(admin: &Visitor, id: i32, message: &[u8]) {
    let hex = message.iter().fold(format!("{id:010x}00"), |hex, byte| {
        format!("{hex}{byte:02x}")
    });
    let form = [
        ("format", "hex"),
        ("key", "0000000003000a016b"),
        ("value", &hex),
    ];
    admin.change("/clusters/test/topics/t/records", &form).await;
}

async fn values(visitor: &Visitor) -> Vec<Value> {
    let page = visitor
        .json("/clusters/test/sql?query=SELECT value FROM t")
        .await;
    let rows = page["result"]["rows"].as_array().unwrap();
    rows.iter().map(|row| row[0].clone()).collect()
}

#[tokio::test]
async fn ids_and_references_are_looked_up_in_the_context_of_the_topic() {
    for server in ["current", "old"] {
        let (_site, admin, viewer) = start(server).await;
        // A server error for one ID does not affect the others.
        for id in [500, 1, 3, 2] {
            send(&admin, id, b"\x0a\x06secret").await;
        }
        let masked = [
            WITHHELD,
            r#"{"email":"***","city":""}"#,
            r#"{"email":"***"}"#,
            WITHHELD,
        ];
        assert_eq!(values(&viewer).await, masked);
        let page = admin.html("/clusters/test/messages?topic=t").await;
        assert!(page.contains("Protobuf · Leaf") && page.contains("Protobuf · Key"));
        for (part, subject) in [("key", "t-key"), ("value", ":.eu:t-value")] {
            let link = format!("/clusters/test/schemas/subject?id=3&topic=t&part={part}");
            let page = admin.json(&link).await;
            assert_eq!([&page["name"], &page["topic"]], [subject, "t"]);
        }
    }
}

#[tokio::test]
async fn a_mask_withholds_records_whose_schema_may_differ_between_contexts() {
    let (email, sku) = (r#"{"email":"secret"}"#, r#"{"sku":"secret"}"#);
    let masked = r#"{"email":"***"}"#;
    for (server, unambiguous) in [
        ("current", masked),
        ("old", masked),
        ("unlisted", WITHHELD),
        ("restricted", WITHHELD),
    ] {
        let (_site, admin, viewer) = start(server).await;
        // In the other context: another text, the same one, another import, and no schema.
        for id in 5..=8 {
            send(&admin, id, b"\x0a\x06secret").await;
        }
        let expected = [WITHHELD, unambiguous, WITHHELD, unambiguous];
        assert_eq!(values(&viewer).await, expected, "{server}");
        assert_eq!(values(&admin).await, [sku, email, sku, email], "{server}");
    }
}

#[tokio::test]
async fn a_mask_withholds_a_guid_whose_references_differ_between_contexts() {
    let (_site, admin, viewer) = start("current").await;
    for id in [3, 7] {
        let header = format!("__value_schema_id=\x01{id:016}\0");
        let form = [("format", "hex"), ("value", "0a0178"), ("headers", &header)];
        admin.change("/clusters/test/topics/t/records", &form).await;
    }
    assert_eq!(values(&viewer).await, [r#"{"email":"***"}"#, WITHHELD]);
    assert_eq!(values(&admin).await, [r#"{"email":"x"}"#, r#"{"sku":"x"}"#]);
}

#[tokio::test]
async fn a_context_in_the_url_resolves_ids_of_other_subjects() {
    let (_site, admin, viewer) = start("current/contexts/.eu").await;
    for id in [2, 5] {
        send(&admin, id, b"\x0a\x06secret").await;
    }
    assert_eq!(values(&viewer).await, [r#"{"email":"***"}"#; 2]);
}

#[tokio::test]
async fn partly_decoded_records_and_decimals_show_no_masked_field() {
    let (_site, admin, viewer) = start("current").await;
    for message in [
        &b"\x12\x07secret\xff"[..],
        b"\x08\x01\x12\x06secret",
        b"\x12\x06secret\x0a",
    ] {
        send(&admin, 1, message).await;
    }
    send(&admin, 4, b"\x0a\x06\x0a\x02\x04\xd2\x18\x02").await;
    let decimal = r#"{"sum":{"value":"***","precision":0,"scale":2}}"#;
    assert_eq!(
        values(&viewer).await,
        [WITHHELD, WITHHELD, WITHHELD, decimal]
    );
    let query = "/clusters/test/sql?query=SELECT sum(json->>'sum'), count(decode_error) FROM t";
    assert_eq!(
        admin.json(query).await["result"]["rows"],
        json!([[12.34, 3]])
    );
    for page in ["?", "/export?format=csv&", "/export?format=jsonl&"] {
        let path = format!("/clusters/test/messages{page}topic=t");
        assert!(admin.html(&path).await.contains("secret"));
        let masked = viewer.html(&path).await;
        assert!(!masked.contains("secret") && !masked.contains("not UTF-8"));
    }
}

#[tokio::test]
async fn mutual_tls_trusts_the_servers_own_certificate_or_its_authority() {
    let (directory, authority) = (tempfile::tempdir().unwrap(), Authority::new("CA").unwrap());
    let (server, client) = (issue(&authority), issue(&authority));
    let write = |name: &str, text: &str| {
        std::fs::write(directory.path().join(name), text).unwrap();
        directory.path().join(name)
    };
    let tls = ServerTls::from_pairs([
        (
            "ssl.keystore.location",
            write("server", &server.key_store_pem()).to_str().unwrap(),
        ),
        ("ssl.truststore.certificates", authority.certificate_pem()),
        ("ssl.client.auth", "required"),
    ]);
    let acceptor = tokio_rustls::TlsAcceptor::from(tls.unwrap().config());
    let listener = tokio::net::TcpListener::bind((host(), 0)).await.unwrap();
    let url = format!("https://{}", listener.local_addr().unwrap());
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            if let Ok(mut stream) = acceptor.accept(stream).await {
                _ = stream.read_u8().await;
                _ = stream.write_all(b"HTTP/1.0 200 OK\r\n\r\n[]").await;
                _ = stream.shutdown().await;
            }
        }
    });
    let mut site = Site::start().await;
    for (trusted, is_key_separate, status) in [
        (&*server.certificate_pem, true, 200),
        (authority.certificate_pem(), false, 200),
        (&*client.certificate_pem, false, 502),
    ] {
        let mut registry = SchemaRegistryConfig::new(&url);
        registry.tls_ca = Some(write("ca", trusted));
        registry.tls_certificate = Some(write("client", &client.key_store_pem()));
        registry.tls_key = is_key_separate.then(|| write("key", &client.key_pem));
        site.config.clusters[0].schema_registry = Some(registry);
        site.restart_monitor().await;
        let response = site.admin().await.get("/clusters/test/schemas").await;
        assert_eq!(response.status(), status);
    }
}

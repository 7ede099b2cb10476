//! Requests to the identity provider: the broker's key set and the client's token.

#![allow(clippy::disallowed_methods, reason = "it writes key and token files")]

use serde_json::json;

use super::oauth::{EXP, NOW_MS, load, present};
use super::provider::{Endpoint, SigningKey, claims, key_set};
use super::{authenticate, no_credentials, properties};
use crate::security::sasl::SaslClient;
use crate::security::sasl::oauth::InitialResponse;
use crate::security::sasl::outcome::LoginError;
use crate::security::tls::ServerTls;
use crate::security::tls::generate::{Authority, Subject, Validity};

const MODULE: &str = "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required";

fn client(url: &str, options: &str) -> SaslClient {
    let jaas = format!("{MODULE} clientId=\"app\" clientSecret=\"hunter2\" {options};");
    let settings = [
        ("sasl.oauthbearer.token.endpoint.url", url),
        ("sasl.jaas.config", &jaas),
    ];
    SaslClient::load(&properties(&settings), "OAUTHBEARER").unwrap()
}

fn token_at(client: &SaslClient, now_ms: i64) -> Result<String, LoginError> {
    let (_, message) = client.start("broker", now_ms)?;
    Ok(InitialResponse::parse(&message).unwrap().token.to_owned())
}

fn granted(token: &str) -> String {
    json!({"access_token": token, "expires_in": 100}).to_string()
}

#[test]
fn an_unknown_key_causes_a_rate_limited_refresh() {
    let [old, new] = ["old", "new"].map(|id| SigningKey::new("EdDSA", id));
    let endpoint = Endpoint::start(&key_set(&[&old]));
    let server = load(&endpoint.url, &[]).unwrap();
    let accepts = |key: &SigningKey| present(&server, &key.sign(&claims(EXP))).is_ok();
    let request_count_at = |now_ms| {
        server.maintain(now_ms).unwrap();
        endpoint.requests().len()
    };
    endpoint.respond(200, &key_set(&[&new]));
    assert!(accepts(&old));
    assert_eq!(request_count_at(0), 1);
    assert!(!accepts(&new));
    assert_eq!(request_count_at(1000), 2);
    assert!(accepts(&new) && !accepts(&old));
    assert_eq!(request_count_at(10_999), 2);
    assert_eq!(request_count_at(11_000), 3);
    assert_eq!(request_count_at(3_610_999), 3);
    assert_eq!(request_count_at(3_611_000), 4);
}

#[test]
fn a_failed_refresh_keeps_the_keys_and_an_empty_key_set_revokes_them() {
    let key = SigningKey::new("EdDSA", "k1");
    let endpoint = Endpoint::start(&key_set(&[&key]));
    let server = load(&format!("{}?key=hunter2", endpoint.url), &[]).unwrap();
    server.maintain(0).unwrap();
    let huge = " ".repeat(2 << 20);
    let mut now_ms = 3_600_000;
    for (status, body, expected, is_kept) in [
        (503, "", "HTTP status 503", true),
        (302, "", "redirects are not followed", true),
        (200, "<html>", "expected a JSON Web Key Set", true),
        (200, &*huge, "larger than", true),
        (200, r#"{"keys":[]}"#, "no usable signing key", false),
    ] {
        endpoint.respond(status, body);
        let error = server.maintain(now_ms).unwrap_err().to_string();
        assert!(
            error.contains(expected) && !error.contains("hunter2"),
            "{error}"
        );
        assert_eq!(present(&server, &key.sign(&claims(EXP))).is_ok(), is_kept);
        now_ms += 10_000;
    }
    assert_eq!(endpoint.requests().len(), 6);
}

#[test]
fn key_and_token_files_are_read_again() {
    let directory = tempfile::tempdir().unwrap();
    let [keys, token] = ["keys", "token"].map(|name| directory.path().join(name));
    let rotate = |id| {
        let key = SigningKey::new("ES256", id);
        std::fs::write(&keys, key_set(&[&key])).unwrap();
        std::fs::write(&token, key.sign(&claims(EXP)) + "\n").unwrap();
    };
    rotate("old");
    let server = load(&format!("file://{}", keys.display()), &[]).unwrap();
    let client = client(&format!("file:{}", token.display()), "");
    let attempt = || authenticate(&server, &client, NOW_MS, &no_credentials);
    server.maintain(0).unwrap();
    assert_eq!(attempt(), Ok("alice".to_owned()));
    rotate("new");
    server.maintain(1000).unwrap();
    assert_eq!(attempt(), Ok("alice".to_owned()));
    std::fs::write(&token, "two words").unwrap();
    assert!(!token_at(&client, 0).unwrap_err().is_retriable);
}

#[test]
fn key_and_token_files_may_have_a_byte_order_mark() {
    let directory = tempfile::tempdir().unwrap();
    let [keys, token] = ["keys", "token"].map(|name| directory.path().join(name));
    let key = SigningKey::new("ES256", "k1");
    for is_utf16 in [false, true] {
        let saved = |text: String| -> Vec<u8> {
            let text = format!("\u{feff}{text} \r\n");
            if is_utf16 {
                text.encode_utf16().flat_map(u16::to_le_bytes).collect()
            } else {
                text.into_bytes()
            }
        };
        std::fs::write(&keys, saved(key_set(&[&key]))).unwrap();
        std::fs::write(&token, saved(key.sign(&claims(EXP)))).unwrap();
        let server = load(&format!("file:{}", keys.display()), &[]).unwrap();
        let client = client(&format!("file:{}", token.display()), "");
        let user = authenticate(&server, &client, NOW_MS, &no_credentials);
        assert_eq!(user, Ok("alice".to_owned()));
    }
}

#[test]
fn https_verifies_the_providers_certificate() {
    let [trusted, foreign] = ["Trusted", "Foreign"].map(|name| Authority::new(name).unwrap());
    let subject = Subject {
        common_name: "provider",
        hosts: &["127.0.0.1"],
        validity: Validity::Days(1),
    };
    let issued = trusted.issue(&subject).unwrap();
    let tls = ServerTls::from_pairs([
        ("ssl.keystore.type".to_owned(), "PEM".to_owned()),
        ("ssl.keystore.key".to_owned(), issued.key_pem),
        (
            "ssl.keystore.certificate.chain".to_owned(),
            issued.certificate_pem,
        ),
    ]);
    let keys = key_set(&[&SigningKey::new("EdDSA", "k1")]);
    let endpoint = Endpoint::start_with_tls(&keys, Some(tls.unwrap().config()));
    let file = tempfile::NamedTempFile::new().unwrap();
    let path = file.path().display();
    let jaas = format!("{MODULE} ssl.truststore.type=PEM ssl.truststore.location=\"{path}\";");
    let load_trusting = |authority: &Authority| {
        std::fs::write(file.path(), authority.certificate_pem()).unwrap();
        load(&endpoint.url, &[("oauthbearer.sasl.jaas.config", &jaas)]).map(|_| ())
    };
    assert_eq!(load_trusting(&trusted), Ok(()));
    let error = load_trusting(&foreign).unwrap_err().to_string();
    assert!(error.contains("ssl.truststore.location"), "{error}");
    assert_eq!(endpoint.requests().len(), 1);
}

#[test]
fn the_client_credentials_grant_follows_rfc_6749() {
    let endpoint = Endpoint::start(&granted("abc"));
    let client = client(&endpoint.url, "scope=\"read a:b\" extension_pool=\"p1\"");
    let (_, message) = client.start("broker", 0).unwrap();
    assert_eq!(message, b"n,,\x01auth=Bearer abc\x01pool=p1\x01\x01");
    let request = endpoint.requests().remove(0);
    assert!(request.starts_with("POST /path "), "{request}");
    assert!(
        request.contains(": Basic YXBwOmh1bnRlcjI=\r\n"),
        "{request}"
    );
    assert!(request.ends_with("\r\n\r\ngrant_type=client_credentials&scope=read+a%3Ab"));
}

#[test]
fn a_token_is_cached_and_bridges_an_outage() {
    let endpoint = Endpoint::start(&granted("first"));
    let client = client(&endpoint.url, "");
    assert_eq!(token_at(&client, 0).unwrap(), "first");
    endpoint.respond(200, &granted("second"));
    assert_eq!(token_at(&client.clone(), 79_999).unwrap(), "first");
    assert_eq!(token_at(&client, 80_000).unwrap(), "second");
    endpoint.respond(503, "");
    assert_eq!(token_at(&client, 179_500).unwrap(), "second");
    assert!(token_at(&client, 180_000).unwrap_err().is_retriable);
    assert_eq!(endpoint.requests().len(), 3);
    endpoint.respond(200, &granted("third"));
    assert_eq!(token_at(&client, 180_500).unwrap(), "third");
}

#[test]
fn a_token_is_replaced_before_its_exp_claim_and_after_a_rejection() {
    let short = SigningKey::new("EdDSA", "k1").sign(&claims(10));
    let endpoint = Endpoint::start(&granted(&short));
    let client = client(&endpoint.url, "");
    assert_eq!(token_at(&client, 0).unwrap(), short);
    endpoint.respond(200, &granted("second"));
    let (mut exchange, _) = client.start("broker", 8000).unwrap();
    endpoint.respond(200, &granted("third"));
    assert_eq!(token_at(&client, 9000).unwrap(), "second");
    assert_eq!(exchange.step(b"{}"), Ok(Some(vec![1])));
    assert!(exchange.step(b"").is_err());
    assert_eq!(token_at(&client, 9000).unwrap(), "third");
}

#[test]
fn a_rejected_token_request_is_not_retriable() {
    let endpoint = Endpoint::start("");
    let denied = r#"{"error":"invalid_client","error_description":"hunter2 is wrong"}"#;
    for (status, body, expected) in [
        (401, denied, "401 (invalid_client); check the client ID"),
        (307, "", "redirects are not followed"),
        (200, r#"{"access_token":"a\u0001b"}"#, "no access token"),
    ] {
        endpoint.respond(status, body);
        let error = token_at(&client(&endpoint.url, ""), 0).unwrap_err();
        assert!(
            !error.is_retriable && error.to_string().contains(expected),
            "{error}"
        );
        assert!(!error.to_string().contains("hunter2"));
    }
}

//! The broker's validation of tokens.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use super::provider::{Endpoint, SigningKey, claims, encode, key_set, unsigned};
use super::{no_credentials, properties};
use crate::security::SecurityError;
use crate::security::sasl::jwks::KeySet;
use crate::security::sasl::jwt::{Jwt, decode_base64};
use crate::security::sasl::oauth::{INVALID_TOKEN, InitialResponse, client_message};
use crate::security::sasl::{SaslServer, Step};
use crate::security::scram::ScramMechanism;

/// The time of these tests, in milliseconds, and a later expiry time, in seconds.
pub(super) const NOW_MS: i64 = 1_000_000;
pub(super) const EXP: i64 = 2000;

pub(super) fn load(url: &str, more: &[(&str, &str)]) -> Result<SaslServer, SecurityError> {
    let settings = [
        ("sasl.enabled.mechanisms", "OAUTHBEARER"),
        ("oauthbearer.sasl.oauthbearer.jwks.endpoint.url", url),
        ("sasl.oauthbearer.expected.issuer", "issuer"),
        ("sasl.oauthbearer.expected.audience", "other, kafka"),
    ];
    SaslServer::load(&properties(&[&settings[..], more].concat()))
}

fn server(keys: &str) -> SaslServer {
    load(&Endpoint::start(keys).url, &[]).unwrap()
}

/// Returns the user and the end of the session, or the logged reason after checking that the
/// broker follows RFC 7628's failure sequence.
pub(super) fn present(server: &SaslServer, token: &str) -> Result<(String, i64), String> {
    let mut exchange = server.start("OAUTHBEARER").unwrap();
    match exchange.step(&client_message(token, &[]), NOW_MS, &no_credentials) {
        Ok(Step::Done {
            user,
            expires_at_ms,
            ..
        }) => return Ok((user, expires_at_ms.unwrap())),
        other => assert_eq!(other, Ok(Step::Challenge(INVALID_TOKEN.into()))),
    }
    let pending = exchange.pending_rejection().cloned().unwrap();
    assert_eq!(
        exchange.step(b"\x01", NOW_MS, &no_credentials),
        Err(pending.clone())
    );
    assert_eq!(pending.message, INVALID_TOKEN);
    assert!(!pending.reason.contains(token));
    Err(pending.reason)
}

fn alice(end_ms: i64) -> Result<(String, i64), String> {
    Ok(("alice".to_owned(), end_ms))
}

#[test]
fn the_first_message_follows_rfc_7628() {
    let token = "vF9dft4qmTc2Nvb3RlckBhbHRhdmlzdGEuY29tCg==";
    let message = format!(
        "n,a=user@example.com,\x01host=server.example.com\x01port=143\x01auth=Bearer \
         {token}\x01\x01"
    );
    let parsed = InitialResponse::parse(message.as_bytes()).unwrap();
    assert_eq!(parsed.authorization_id.as_deref(), Some("user@example.com"));
    assert_eq!(parsed.token, token);
    for invalid in [
        "n,,\x01auth=Basic abc\x01\x01",
        "n,,\x01auth=Bearer \x01\x01",
        "n,,\x01auth=Bearer abc\x01",
        "n,,\x01auth=Bearer abc\x01auth=Bearer def\x01\x01",
        "n,,\x01host=a\x01\x01",
        "\x01",
    ] {
        assert!(
            InitialResponse::parse(invalid.as_bytes()).is_none(),
            "{invalid:?}"
        );
    }
}

#[test]
fn the_signature_of_rfc_8037_verifies() {
    let x = "11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo";
    let keys = json!({"keys": [{"kty": "OKP", "crv": "Ed25519", "x": x}]}).to_string();
    let token = "eyJhbGciOiJFZERTQSJ9.RXhhbXBsZSBvZiBFZDI1NTE5IHNpZ25pbmc.hgyY0il_MGCjP0JzlnLWG1PP\
                 Ot7-09PGcvMg3AIbQR6dWbhijcNR4ki4iylGjg5BhVsPt9g7sVvpAr_MuM0KAg";
    let keys = KeySet::parse(keys.as_bytes()).unwrap();
    assert_eq!(keys.verify(&Jwt::parse(token).unwrap()), Ok(()));
}

#[test]
fn every_accepted_algorithm_authenticates() {
    let fixture = include_str!("rsa_tokens.json");
    let (rsa, fixture) = (
        server(fixture),
        serde_json::from_str::<Value>(fixture).unwrap(),
    );
    for algorithm in ["RS256", "RS384", "RS512", "PS256", "PS384", "PS512"] {
        let token = fixture["tokens"][algorithm].as_str().unwrap();
        assert_eq!(present(&rsa, token), alice(EXP * 1000), "{algorithm}");
    }
    let keys = ["ES256", "ES384", "ES512", "EdDSA"].map(|name| SigningKey::new(name, name));
    let server = server(&key_set(&keys.each_ref()));
    for key in keys {
        assert_eq!(present(&server, &key.sign(&claims(EXP))), alice(EXP * 1000));
    }
}

#[test]
fn numbers_of_keys_may_have_any_length_and_either_base64_alphabet() {
    let number = |text: &Value| decode_base64(text.as_str().unwrap()).unwrap();
    let with_sign_byte = |text: &Value| STANDARD.encode([&[0][..], &number(text)].concat());
    let mut rsa: Value = serde_json::from_str(include_str!("rsa_tokens.json")).unwrap();
    for name in ["n", "e"] {
        rsa["keys"][0][name] = with_sign_byte(&rsa["keys"][0][name]).into();
    }
    let token = rsa["tokens"]["RS256"].as_str().unwrap();
    assert_eq!(present(&server(&rsa.to_string()), token), alice(EXP * 1000));

    // Half of all P-521 coordinates begin with a zero.
    let mut keys = (0..100).map(|_| SigningKey::new("ES512", "k1"));
    let mut key = keys.find(|it| number(&it.jwk["x"])[0] == 0).unwrap();
    key.jwk["x"] = encode(&number(&key.jwk["x"])[1..]).into();
    key.jwk["y"] = with_sign_byte(&key.jwk["y"]).into();
    let token = key.sign(&claims(EXP));
    assert_eq!(
        present(&server(&key_set(&[&key])), &token),
        alice(EXP * 1000)
    );
}

#[test]
fn a_token_of_an_unusable_key_is_rejected_with_the_keys_fault() {
    let usable = SigningKey::new("ES256", "usable");
    let mut key = SigningKey::new("ES256", "odd");
    let intact = key.jwk.clone();
    let short_rsa = json!({"kty": "RSA", "n": encode([0xff; 128]), "e": "AQAB"});
    for (changes, expected) in [
        (json!({"crv": "P-192"}), "type `EC P-192`"),
        (json!({"alg": "ES384"}), "`alg` is `ES384`"),
        (json!({"x": encode([1; 33])}), "`x` is"),
        (json!({"y": "?"}), "`y` is"),
        (json!({"y": "AQ"}), "not a point"),
        (short_rsa, "1024 bits"),
    ] {
        key.jwk = intact.clone();
        for (name, value) in changes.as_object().unwrap() {
            key.jwk[name] = value.clone();
        }
        let server = server(&key_set(&[&usable, &key]));
        let reason = present(&server, &key.sign(&claims(EXP))).unwrap_err();
        assert!(
            reason.contains("key `odd`") && reason.contains(expected),
            "{reason}"
        );
    }
}

#[test]
fn tokens_without_the_providers_signature_are_rejected() {
    let key = SigningKey::new("ES256", "k1");
    let server = server(&key_set(&[&key]));
    let with_header = |header: Value| unsigned(&header, &claims(EXP));
    let hmac = with_header(json!({"alg": "HS256", "kid": "k1"}));
    let tag = ScramMechanism::Sha256.hmac(key.jwk.to_string().as_bytes(), hmac.as_bytes());
    let valid = key.sign(&claims(EXP));
    let signature = valid.rsplit('.').next().unwrap();
    let changed = unsigned(&key.header, &claims(EXP + 1));
    for (token, expected) in [
        (with_header(json!({"alg": "none"})) + ".", "unsigned"),
        (with_header(json!({"alg": "NoNe"})) + ".AAAA", "unsigned"),
        (with_header(key.header.clone()) + ".", "unsigned"),
        (format!("{hmac}.{}", encode(tag)), "`HS256` is not accepted"),
        (
            with_header(json!({"alg": "RS256", "kid": "k1"})) + ".AAAA",
            "no RS256 key",
        ),
        (
            with_header(json!({"alg": "ES256", "crit": ["b64"]})) + ".AAAA",
            "crit",
        ),
        (format!("{changed}.{signature}"), "signature is invalid"),
        (
            SigningKey::new("ES256", "k1").sign(&claims(EXP)),
            "signature is invalid",
        ),
        (
            SigningKey::new("ES256", "k2").sign(&claims(EXP)),
            "key ID `k2`",
        ),
        ("opaque".to_owned(), "not a JSON Web Token"),
        (format!("{valid}.AAAA"), "not a JSON Web Token"),
        (valid.repeat(1000), "larger than"),
    ] {
        let reason = present(&server, &token).unwrap_err();
        assert!(reason.contains(expected), "{reason}");
    }
}

#[test]
fn claims_are_checked_with_clock_skew() {
    let key = SigningKey::new("EdDSA", "k1");
    let server = server(&key_set(&[&key]));
    let with = |name: &str, value: Value| {
        let mut claims = claims(EXP);
        claims[name] = value;
        claims
            .as_object_mut()
            .unwrap()
            .retain(|_, it| !it.is_null());
        present(&server, &key.sign(&claims))
    };
    assert_eq!(with("aud", json!(["x", "kafka"])), alice(EXP * 1000));
    assert_eq!(with("nbf", json!(1030)), alice(EXP * 1000));
    assert_eq!(with("exp", json!(1000.5)), alice(NOW_MS + 500));
    assert_eq!(with("exp", json!(971)), alice(NOW_MS + 1000));
    for (name, value, expected) in [
        ("exp", json!(970), "expired 30 s ago"),
        ("exp", json!("2000"), "no expiry"),
        ("exp", Value::Null, "no expiry"),
        ("nbf", json!(1031), "not valid yet"),
        ("iss", json!("foreign"), "issuer `foreign`"),
        ("iss", Value::Null, "issuer"),
        ("aud", json!(["x"]), "audience"),
        ("aud", Value::Null, "audience"),
        ("sub", json!(" "), "no `sub` claim"),
    ] {
        let reason = with(name, value).unwrap_err();
        assert!(reason.contains(expected), "{reason}");
    }
}

#[test]
fn the_principal_comes_from_the_configured_claim() {
    let key = SigningKey::new("EdDSA", "k1");
    let endpoint = Endpoint::start(&key_set(&[&key]));
    let server = load(&endpoint.url, &[("sasl.oauthbearer.sub.claim.name", "azp")]).unwrap();
    let mut claims = claims(EXP);
    claims["azp"] = "billing".into();
    for (id, is_accepted) in [("billing", true), ("alice", false)] {
        let message = format!("n,a={id},\x01auth=Bearer {}\x01\x01", key.sign(&claims));
        let mut exchange = server.start("OAUTHBEARER").unwrap();
        let step = exchange.step(message.as_bytes(), NOW_MS, &no_credentials);
        assert_eq!(
            matches!(step, Ok(Step::Done { user, .. }) if user == id),
            is_accepted
        );
    }
}

#[test]
fn keys_that_are_not_for_verification_are_skipped() {
    let key = SigningKey::new("ES256", "k1");
    for (name, value) in [
        ("use", json!("enc")),
        ("key_ops", json!(["encrypt"])),
        ("alg", json!("ES384")),
        ("kty", json!("oct")),
        ("crv", json!("P-384")),
        ("crv", json!("P-192")),
    ] {
        let mut jwk = key.jwk.clone();
        jwk[name] = value;
        let endpoint = Endpoint::start(&json!({"keys": [jwk, 7]}).to_string());
        let error = load(&endpoint.url, &[]).err().unwrap();
        assert!(
            error.to_string().contains("no usable signing key"),
            "{error}"
        );
    }
}

#[test]
fn the_issuer_the_audience_and_the_key_set_are_required() {
    for key in [
        "sasl.oauthbearer.expected.issuer",
        "sasl.oauthbearer.expected.audience",
    ] {
        let error = load("file:/missing", &[(key, "")]).err().unwrap();
        assert!(
            error.to_string().starts_with(&format!("{key}: required")),
            "{error}"
        );
    }
    for (url, expected) in [
        ("", "required"),
        (
            "ftp://127.0.0.1/keys",
            "expected a file:, http: or https: URL",
        ),
        ("/etc/keys.json", "expected a file:, http: or https: URL"),
        ("file://host/keys.json", "expected a file URL"),
        ("file:///missing%20keys", "/missing keys"),
        ("http://user:hunter2@127.0.0.1/", "remove the user name"),
    ] {
        let error = load(url, &[]).err().unwrap().to_string();
        assert!(
            error.contains("jwks.endpoint.url: ") && error.contains(expected),
            "{error}"
        );
        assert!(!error.contains("hunter2"));
    }
}

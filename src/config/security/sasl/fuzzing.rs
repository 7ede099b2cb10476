//! The entry point of the fuzz target for the SASL parsers.

use super::jaas;
use super::jwks::KeySet;
use super::jwt::{self, ClaimRules, Jwt};
use super::oauth::InitialResponse;
use super::plain::PlainUsers;
use super::scram_exchange::{Challenged, verify_broker};
use super::scram_messages::ServerFirst;
use crate::jaas::{JaasFile, JavaOptions, LoginModule};
use crate::security::scram::{ITERATIONS_MIN, ScramCredential, ScramMechanism};
use crate::{BrokerConfig, Host, Inputs, Variables};

/// The Ed25519 public key of RFC 8037, appendix A.2.
const KEY_SET: &[u8] = br#"{"keys":[{"kty":"OKP","crv":"Ed25519",
    "x":"11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo"}]}"#;

/// Passes `data` to every SASL parser.
///
/// # Panics
/// If a parser panics, or if `data` authenticates a SCRAM user whose password is unknown.
pub(crate) fn fuzz(data: &[u8]) {
    let text = String::from_utf8_lossy(data);
    let options = jaas::parse(&text).unwrap_or_default();
    drop(PlainUsers::from_options(&options).authenticate(data));
    fuzz_jaas_file(data, &text);
    fuzz_variables(&text);
    fuzz_scram(data);
    drop(KeySet::parse(data));
    _ = super::kerberos::authenticator_of(data);
    if let Some((rules, principal)) = text.split_once('\n') {
        drop(super::kerberos::Rules::parse(rules, "A").map(|rules| rules.apply(principal)));
    }
    fuzz_token(InitialResponse::parse(data).map_or(&text, |response| response.token));
    fuzz_claims(&serde_json::from_slice(data).unwrap_or_default());
}

/// The text is also the value of `KAFKA_OPTS`. Every section must convert without loss.
fn fuzz_jaas_file(data: &[u8], text: &str) {
    let variables = Variables::from([(crate::jaas::VARIABLE.to_owned(), text.into())]);
    let java_options = JavaOptions::of(&variables);
    drop(java_options.jaas_path());
    let Ok(file) = JaasFile::parse(String::new(), data, java_options) else {
        return;
    };
    for module in [
        LoginModule::Plain,
        LoginModule::OAuthBearer,
        LoginModule::Kerberos,
    ] {
        let sections = [
            file.server_section("a", module),
            file.client_section(module),
        ];
        for section in sections.into_iter().flatten().flatten() {
            let converted = jaas::parse(&section.entry(module));
            assert_eq!(converted, Ok(section.options(module)));
        }
    }
}

/// Loads a broker's configuration from variables, which NUL characters separate.
fn fuzz_variables(text: &str) {
    if !text.starts_with("KAFKA_") {
        return;
    }
    let pairs = text.split('\0').filter_map(|it| it.split_once('='));
    let variables: Variables = pairs.map(|(k, v)| (k.into(), v.into())).collect();
    let host = Host {
        variables: &variables,
        variables_are_settings: true,
        read_file: &|_| Err(std::io::ErrorKind::NotFound.into()),
    };
    drop(BrokerConfig::from_inputs(Inputs {
        host: Some(host),
        ..Inputs::default()
    }));
}

fn fuzz_scram(data: &[u8]) {
    let credentials = |_: ScramMechanism, _: &str| {
        Some(ScramCredential {
            salt: vec![1; 16],
            stored_key: vec![2; 32],
            server_key: vec![3; 32],
            iterations: ITERATIONS_MIN,
        })
    };
    for first in [data, b"n,,n=user,r=client"] {
        let started = Challenged::new(
            ScramMechanism::Sha256,
            first,
            "server",
            &credentials,
            &|_, _| None,
        );
        if let Ok((state, challenge)) = started {
            assert!(ServerFirst::parse(&challenge).is_some());
            assert!(state.finish(data).is_err());
        }
    }
    drop(ServerFirst::parse(data));
    drop(verify_broker(data, &[4; 32]));
}

fn fuzz_token(token: &str) {
    if let (Ok(token), Ok(keys)) = (Jwt::parse(token), KeySet::parse(KEY_SET)) {
        drop(keys.verify(&token));
    }
    fuzz_claims(&jwt::claims(token).unwrap_or_default());
}

fn fuzz_claims(claims: &jwt::Object) {
    let rules = ClaimRules {
        issuer: "issuer".to_owned(),
        audiences: vec!["kafka".to_owned()],
        subject_claim: "sub".to_owned(),
        clock_skew_ms: 30_000,
    };
    let now_ms = 1_000_000;
    if let Ok(end_ms) = rules.check(claims, now_ms) {
        assert!(end_ms > now_ms);
    }
}

//! The mechanisms against RFC vectors, against each other, and against a mock identity provider.

mod identity_provider;
mod oauth;
mod parsers;
mod passwords;
mod provider;

use super::*;
use crate::SecurityProperties;
use crate::security::scram::{ScramCredential, ScramMechanism};

const PLAIN_MODULE: &str = jaas::LoginModule::Plain.class();

fn properties(pairs: &[(&str, &str)]) -> SecurityProperties {
    let pairs = pairs.iter();
    SecurityProperties::from_pairs(pairs.map(|(key, value)| (key.to_string(), value.to_string())))
}

fn no_credentials(_: ScramMechanism, _: &str) -> Option<ScramCredential> {
    None
}

/// Runs a complete exchange and returns the authenticated user.
fn authenticate(
    server: &SaslServer,
    client: &SaslClient,
    now_ms: i64,
    scram: &dyn Fn(ScramMechanism, &str) -> Option<ScramCredential>,
) -> Result<String, Rejection> {
    let mut accepting = server.start(client.mechanism()).unwrap();
    let (mut connecting, mut message) = client.start("broker", now_ms).unwrap();
    for _ in 0..2 {
        match accepting.step(&message, now_ms, scram)? {
            Step::Challenge(challenge) => message = connecting.step(&challenge).unwrap().unwrap(),
            Step::Done { response, user, .. } => {
                assert_eq!(connecting.step(&response), Ok(None));
                return Ok(user);
            }
        }
    }
    panic!("an exchange takes at most two messages");
}

//! The fuzz target for key stores, certificates, subjects and mapping rules.

use super::mapping::Rules;
use super::normalize::{self, Position};
use super::sources::{Source, Sources};
use super::{identity, jks, store, subject};
use crate::SecurityProperties;

/// Feeds `data` to every parser of this module. None of them may panic.
pub(crate) fn fuzz(data: &[u8]) {
    let keys = ["ssl.keystore.password", "ssl.truststore.password"];
    let pairs = keys.map(|key| (key.to_owned(), "changeit".to_owned()));
    let properties = SecurityProperties::from_pairs(pairs);
    let source = source_of(data);
    if let Ok(certificates) = store::trust_store(&source, &properties) {
        assert!(!certificates.is_empty());
    }
    let sources = Sources {
        key: Some(source),
        ..Sources::default()
    };
    if let Ok(Some(identity)) = identity::load(&sources, &properties, 1_800_000_000) {
        assert!(!identity.key.cert.is_empty());
    }
    if data.starts_with(&jks::MAGIC) {
        // Without a password, mutations of a store get past its checksum.
        let _ = store::trust_store(&source_of(data), &SecurityProperties::default());
        let key_password = ("ssl.key.password".to_owned(), "changeit".to_owned());
        let _ = store::key_store(
            &source_of(data),
            &SecurityProperties::from_pairs([key_password]),
        );
    }
    if let Some(copy) = normalize::copy(data, Position::Leaf) {
        assert!(copy.body != copy.signed_body);
    }
    let name = subject::format(data).unwrap_or_else(|| "CN=é,OU=b".to_owned());
    if let Ok(rules) = Rules::parse(&String::from_utf8_lossy(data)) {
        let _ = rules.apply(&name);
    }
}

fn source_of(data: &[u8]) -> Source {
    Source {
        key: "ssl.keystore.location".to_owned(),
        path: Some("store".to_owned()),
        bytes: data.to_vec(),
    }
}

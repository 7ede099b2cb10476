//! Java's stores, and the certificates that Java accepts or rejects.

use rustls::pki_types::UnixTime;
use rustls::server::danger::ClientCertVerifier;

use super::*;
use crate::security::tls::errors::{Role as TlsRole, explain as explain_tls_error};
use crate::security::tls::normalize::{self, Position};
use crate::security::tls::protocols::Protocols;
use crate::security::tls::verify::{ClientVerifier, Trust};
use crate::security::tls::{pem, sources, store, trusted_certificates};

const ROOTS: (&str, &str) = (TRUST_STORE, "java/roots.pem");
const KEY_PASSWORD: (&str, &str) = ("ssl.key.password", "other-secret");
const UMLAUT: (&str, &str) = ("ssl.keystore.password", "geheim-ä");

const ACCEPTED: [&str; 9] = [
    "version-1",
    "ca-flag",
    "any-usage",
    "critical-policy",
    "p256-sha512",
    "p384-sha512",
    "p521-sha256",
    "p521-sha384",
    "p521-sha512",
];

#[test]
fn java_key_stores_open_with_their_passwords_whatever_their_type() {
    let stores: &[Pairs<'_>] = &[
        &[(KEY_STORE, "java/key.jks"), PASSWORD],
        &[
            (KEY_STORE, "java/key.jks"),
            PASSWORD,
            ("ssl.keystore.type", "PKCS12"),
        ],
        &[(KEY_STORE, "java/key-password.jks"), PASSWORD, KEY_PASSWORD],
        &[(KEY_STORE, "java/key-password.p12"), PASSWORD, KEY_PASSWORD],
        &[(KEY_STORE, "java/umlaut.jks"), UMLAUT],
        &[(KEY_STORE, "java/latin-1.jks"), UMLAUT],
        &[(KEY_STORE, "java/umlaut.p12"), UMLAUT],
        &[(KEY_STORE, "java/latin-1.p12"), UMLAUT],
    ];
    let trusting = server(&[RSA, ROOT, REQUIRED]);
    for store in stores {
        let connected = principal(&trusting, &client(&[store, &[ROOT][..]].concat()));
        assert_eq!(connected.as_deref(), Ok("User:CN=rsa"), "{store:?}");
    }
}

#[test]
fn java_trust_stores_need_no_password_and_trust_no_issuer_of_a_key() {
    let password = ("ssl.truststore.password", "changeit");
    let stores: &[Pairs<'_>] = &[
        &[(TRUST_STORE, "keytool-trust.jks")],
        &[(TRUST_STORE, "keytool-trust.jks"), password],
        &[(TRUST_STORE, "java/trusted.pem")],
    ];
    for store in stores {
        assert!(
            principal(&server(&[RSA]), &client(store)).is_ok(),
            "{store:?}"
        );
    }
    let of_key_store = [(TRUST_STORE, "java/key.jks")];
    let trusted = trusted_certificates(&properties(&of_key_store)).unwrap();
    assert_eq!(
        trusted.len(),
        2,
        "the key's certificate and the trusted entry"
    );
    let other = server(&[EC_KEY, (CHAIN, "ec.pem")]);
    assert_eq!(principal(&other, &client(&of_key_store)), untrusted());
}

#[test]
fn unusable_java_stores_name_the_cause_and_no_secret() {
    let wrong = |key| (key, "hunter2");
    let (jks, own_jks) = (
        (KEY_STORE, "java/key.jks"),
        (KEY_STORE, "java/key-password.jks"),
    );
    let cases: &[(Pairs<'_>, &str)] = &[
        (&[jks, wrong(PASSWORD.0)], "correct `ssl.keystore.password`"),
        (
            &[jks, PASSWORD, wrong(KEY_PASSWORD.0)],
            "set `ssl.key.password`",
        ),
        (&[own_jks, PASSWORD], "set `ssl.key.password`"),
        (
            &[(KEY_STORE, "java/key-password.p12"), PASSWORD],
            "`ssl.key.password`",
        ),
        (
            &[(KEY_STORE, "keytool-trust.jks"), PASSWORD],
            "no private key",
        ),
        (
            &[
                (TRUST_STORE, "keytool-trust.jks"),
                wrong("ssl.truststore.password"),
            ],
            "is wrong",
        ),
        (&[(TRUST_STORE, "java/trust.jceks")], "-srcstoretype JCEKS"),
        (&[(TRUST_STORE, "java/distrusted.pem")], "no certificate"),
    ];
    for (pairs, expected) in cases {
        let error = ClientTls::load(&properties(pairs)).unwrap_err().to_string();
        assert!(
            error.contains(expected) && !error.contains("hunter2"),
            "{pairs:?}: {error}"
        );
    }
}

#[test]
fn a_truncated_or_altered_jks_store_is_rejected() {
    let whole = sample("keytool-trust.jks");
    let open = |bytes: &[u8]| {
        let source = sources::Source {
            key: TRUST_STORE.to_owned(),
            path: Some("store".to_owned()),
            bytes: bytes.to_vec(),
        };
        let password = properties(&[("ssl.truststore.password", "changeit")]);
        store::trust_store(&source, &password)
    };
    assert!(open(&whole).is_ok());
    for at in 0..whole.len() {
        let mut altered = whole.clone();
        altered[at] ^= 0x40;
        assert!(
            open(&whole[..at]).is_err() && open(&altered).is_err(),
            "{at}"
        );
    }
}

#[test]
fn certificates_that_java_accepts_work_on_both_sides() {
    for name in ACCEPTED {
        let file = format!("java/{name}.pem");
        for version in ["TLSv1.2", "TLSv1.3"] {
            let both = [
                (KEY_STORE, &file[..]),
                ROOTS,
                REQUIRED,
                ("ssl.enabled.protocols", version),
            ];
            let connected = principal(&server(&both), &client(&both));
            assert_eq!(connected.as_deref(), Ok("User:CN=localhost"), "{name}");
        }
        let server = server(&[(KEY_STORE, &file)]);
        assert_eq!(principal(&server, &client(&[ROOT])), untrusted(), "{name}");
    }
    let server = server(&[(KEY_STORE, "java/critical-policy.pem")]);
    let error = handshake(&server, &client(&[ROOTS]), "other").unwrap_err();
    let text = explain_tls_error(&error, TlsRole::Client);
    assert!(
        text.contains("host name other (it is valid for localhost)"),
        "{text}"
    );
}

#[test]
fn other_certificates_are_rejected_with_a_reason() {
    let (trusting, anonymous) = (server(&[RSA, ROOTS, REQUIRED]), client(&[ROOTS]));
    for (name, expected) in [
        ("sha1", "weak or unsupported algorithm"),
        ("short-issuer", "weak or unsupported algorithm"),
        ("extension", "unsupported critical extension"),
        ("qualifier", "unsupported critical extension"),
        ("signs-only", "belongs to a CA"),
        ("usage", "lacks the extended key usage"),
        ("name", "name constraints"),
        ("version-1-name", "name constraints"),
        ("version-1-issuer", "not signed by a trusted CA"),
        ("depth", "more intermediate CAs"),
    ] {
        let own = (KEY_STORE, &format!("java/bad-{name}.pem")[..]);
        for (server, client, role) in [
            (&server(&[own]), &anonymous, TlsRole::Client),
            (&trusting, &client(&[own, ROOT]), TlsRole::Server),
        ] {
            let text = explain_tls_error(&principal(server, client).expect_err(name), role);
            assert!(text.contains(expected), "{name}: {text}");
        }
    }
}

/// Verifies a chain whose leaf `change` has altered.
fn verify_changed(name: &str, change: impl Fn(&[u8]) -> Vec<u8>) -> Result<(), Error> {
    let text = sample_text(&format!("java/{name}.pem"));
    let blocks = pem::blocks(&text).unwrap();
    let [leaf, issuer] = [0, 1].map(|index| blocks[index].decode().unwrap());
    let provider = Protocols::read(&properties(&[])).unwrap().provider;
    let source = sources::read_trust(&properties(&[ROOTS])).unwrap().unwrap();
    let trust = Trust::of_store(&source, &properties(&[]), &provider).unwrap();
    let peer = change(&leaf).into();
    // The genuine certificate must not lend its signature to the altered one.
    let others = [issuer.into(), leaf.into()];
    let verified =
        ClientVerifier::new(trust, true).verify_client_cert(&peer, &others, UnixTime::now());
    verified.map(drop)
}

#[test]
fn the_signature_covers_what_normalization_drops() {
    let policy = [der::OID, 3, 0x2a, 3, 4];
    let other_policy = |leaf: &[u8]| {
        let at = leaf.windows(5).position(|it| it == policy).unwrap();
        let mut leaf = leaf.to_vec();
        leaf[at + 4] = 5;
        leaf
    };
    let bad_signature = Err(CertificateError::BadSignature.into());
    assert_eq!(verify_changed("critical-policy", <[u8]>::to_vec), Ok(()));
    assert_eq!(
        verify_changed("critical-policy", other_policy),
        bad_signature
    );
    let copy = |leaf: &[u8]| {
        normalize::copy(leaf, Position::Leaf)
            .unwrap()
            .certificate
            .to_vec()
    };
    assert_eq!(verify_changed("bad-version-1-name", copy), bad_signature);
}

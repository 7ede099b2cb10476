//! Stores as keytool and OpenSSL write them, handshakes in memory, reloads and principals.

#![allow(clippy::disallowed_methods, reason = "the tests write key stores")]

mod java;

use std::io::Write;
use std::path::Path;

use rustls::{CertificateError, ClientConnection, Connection, Error, ServerConnection};

use super::generate::{Authority, Issued, Subject, Validity};
use super::mapping::Rules;
use super::{ClientTls, ServerTls, der, fuzz, subject};
use crate::SecurityProperties;
use crate::security::files;

const KEY_STORE: &str = "ssl.keystore.location";
const TRUST_STORE: &str = "ssl.truststore.location";
const KEY: &str = "ssl.key.location";
const CHAIN: &str = "ssl.certificate.location";
const ROOT: (&str, &str) = (TRUST_STORE, "root.pem");
const PASSWORD: (&str, &str) = ("ssl.keystore.password", "changeit");
const REQUIRED: (&str, &str) = ("ssl.client.auth", "required");
const RSA: (&str, &str) = (KEY_STORE, "bag-attributes.pem");
const EC_KEY: (&str, &str) = (KEY, "ec-sec1.pem");

type Pairs<'a> = &'a [(&'a str, &'a str)];

fn sample_path(name: &str) -> String {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/data/tls");
    directory.join(name).display().to_string()
}

fn sample(name: &str) -> Vec<u8> {
    files::read(Path::new(&sample_path(name)), 1 << 20).unwrap()
}

fn sample_text(name: &str) -> String {
    String::from_utf8(sample(name)).unwrap()
}

/// Resolves relative locations in the directory of the samples.
fn properties(pairs: Pairs<'_>) -> SecurityProperties {
    SecurityProperties::from_pairs(pairs.iter().map(|(key, value)| {
        let value = if key.ends_with(".location") {
            sample_path(value)
        } else {
            (*value).to_owned()
        };
        ((*key).to_owned(), value)
    }))
}

fn server(pairs: Pairs<'_>) -> ServerTls {
    ServerTls::load(&properties(pairs)).unwrap_or_else(|error| panic!("{pairs:?}: {error}"))
}

fn client(pairs: Pairs<'_>) -> ClientTls {
    ClientTls::load(&properties(pairs)).unwrap_or_else(|error| panic!("{pairs:?}: {error}"))
}

/// Runs a handshake and returns the server's side, or the first error.
fn handshake(server: &ServerTls, client: &ClientTls, host: &str) -> Result<Connection, Error> {
    let host = host.to_owned().try_into().unwrap();
    let mut from = Connection::from(ClientConnection::new(client.config(), host)?);
    let mut to = Connection::from(ServerConnection::new(server.config())?);
    // An odd number of flights, after which `from` is the server.
    for _ in 0..5 {
        let mut bytes = Vec::new();
        while from.wants_write() {
            from.write_tls(&mut bytes).unwrap();
        }
        let mut rest = &bytes[..];
        while !rest.is_empty() {
            to.read_tls(&mut rest).unwrap();
            to.process_new_packets()?;
        }
        (from, to) = (to, from);
    }
    assert!(!from.is_handshaking() && !to.is_handshaking());
    Ok(from)
}

/// Connects to `localhost` and returns the client's principal.
fn principal(server: &ServerTls, client: &ClientTls) -> Result<String, Error> {
    let connection = handshake(server, client, "localhost")?;
    let certificate = connection.peer_certificates().map(|chain| &chain[0][..]);
    Ok(server.principal(certificate).unwrap())
}

fn untrusted<T>() -> Result<T, Error> {
    Err(CertificateError::UnknownIssuer.into())
}

fn issue(authority: &Authority, common_name: &str, validity: Validity) -> Issued {
    let subject = Subject {
        common_name,
        hosts: &["localhost"],
        validity,
    };
    authority.issue(&subject).unwrap()
}

#[test]
fn every_key_store_format_serves_its_chain() {
    let chain = (CHAIN, "rsa-chain.pem");
    let key_password = ("ssl.key.password", "changeit");
    let stores: &[Pairs<'_>] = &[
        &[RSA],
        &[
            (KEY_STORE, "openssl.p12"),
            PASSWORD,
            ("ssl.keystore.type", "JKS"),
        ],
        &[(KEY_STORE, "openssl-legacy.p12"), PASSWORD],
        &[(KEY, "rsa-pkcs1.pem"), chain],
        &[(KEY, "rsa-aes.pem"), chain, key_password],
        &[(KEY, "rsa-3des.pem"), chain, key_password],
        &[EC_KEY, (CHAIN, "ec.pem")],
    ];
    for store in stores {
        let connected = principal(&server(store), &client(&[ROOT]));
        assert_eq!(connected.as_deref(), Ok("User:ANONYMOUS"), "{store:?}");
    }
}

#[test]
fn every_trust_store_format_verifies() {
    let root = sample_text("root.pem");
    let password = ("ssl.truststore.password", "changeit");
    let stores: &[Pairs<'_>] = &[
        &[(TRUST_STORE, "root.der")],
        &[(TRUST_STORE, "openssl-trust.p12")],
        &[(TRUST_STORE, "keytool-trust.p12"), password],
        &[("ssl.truststore.certificates", &root)],
    ];
    for store in stores {
        assert!(
            principal(&server(&[RSA]), &client(store)).is_ok(),
            "{store:?}"
        );
    }
    // A key store in this role trusts its own certificate, but not the CAs in its chain.
    let own_only = client(&[(TRUST_STORE, "openssl.p12"), password]);
    assert!(principal(&server(&[RSA]), &own_only).is_ok());
    let other = server(&[EC_KEY, (CHAIN, "ec.pem")]);
    assert_eq!(principal(&other, &own_only), untrusted());
}

#[test]
fn inline_pem_may_have_any_line_breaks() {
    for ending in ["\r\n", " ", "", "\\n"] {
        let text = |name| format!("\u{feff}{}", sample_text(name).replace('\n', ending));
        let (key, chain) = (text("rsa-pkcs1.pem"), text("rsa-chain.pem"));
        let chain = ("ssl.keystore.certificate.chain", chain.as_str());
        let server = server(&[("ssl.keystore.key", &key), chain]);
        assert!(principal(&server, &client(&[ROOT])).is_ok(), "{ending:?}");
    }
}

#[test]
fn a_pem_file_may_be_utf16() {
    let text = format!("\u{feff}{}", sample_text(RSA.1).replace('\n', " \r\n"));
    let bytes: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
    let mut file = tempfile::NamedTempFile::new().unwrap();
    file.write_all(&bytes).unwrap();
    let server = server(&[(KEY_STORE, file.path().to_str().unwrap())]);
    assert!(principal(&server, &client(&[ROOT])).is_ok());
}

#[test]
fn a_chain_in_the_wrong_order_is_sorted() {
    let chain = sample_text("root.pem") + &sample_text("rsa-chain.pem");
    let key = sample_text("rsa-pkcs1.pem");
    let chain = ("ssl.keystore.certificate.chain", chain.as_str());
    let server = server(&[("ssl.keystore.key", &key), chain]);
    assert!(principal(&server, &client(&[ROOT])).is_ok());
}

#[test]
fn keytools_ec_key_works_and_its_subject_is_formatted_as_in_java() {
    let store = [
        (KEY_STORE, "keytool-ec.p12"),
        (TRUST_STORE, "keytool-ec.p12"),
        ("ssl.truststore.password", "changeit"),
        PASSWORD,
        REQUIRED,
    ];
    // The result of X500Principal.getName() in Java 17.
    let expected = "User:CN=Doe\\, J.+UID=jd,OU=a\\=b,O=Müller,\
                    1.2.840.113549.1.9.1=#160d6a406578616d706c652e636f6d,DC=example,C=DE";
    let connected = principal(&server(&store), &client(&store));
    assert_eq!(connected.as_deref(), Ok(expected));
}

#[test]
fn unusable_settings_name_the_cause_and_no_secret() {
    let wrong = ("ssl.keystore.password", "hunter2");
    let chain = (CHAIN, "rsa-chain.pem");
    let inline_chain = ("ssl.keystore.certificate.chain", "x");
    let cases: &[(Pairs<'_>, &str)] = &[
        (&[], "set `ssl.keystore.location`"),
        (&[(KEY_STORE, "missing.pem")], "missing.pem: No such file"),
        (&[(KEY_STORE, "README.md")], "neither PEM nor"),
        (&[(KEY_STORE, "root.pem")], "no private key"),
        (&[(KEY_STORE, "rsa-pkcs1.pem")], "no certificate"),
        (&[(KEY_STORE, "ed448.pem")], "unsupported type"),
        (&[(KEY_STORE, "openssl.p12")], "set `ssl.keystore.password`"),
        (&[(KEY_STORE, "openssl.p12"), wrong], "password is wrong"),
        (&[(KEY, "rsa-aes.pem"), chain], "set `ssl.key.password`"),
        (&[(KEY, "rsa-3des.pem"), chain, wrong], "password is wrong"),
        (&[(KEY, "ec-legacy-encryption.pem"), chain], "openssl pkcs8"),
        (&[EC_KEY, chain], "not match the certificate of \"CN=rsa\""),
        (&[EC_KEY, (CHAIN, "root.pem")], "does not match"),
        (&[EC_KEY], "without `ssl.certificate.location`"),
        (&[RSA, EC_KEY, chain], "are both set"),
        (&[(KEY_STORE, "-----BEGIN hunter2")], "must be a path"),
        (&[("ssl.keystore.key", "hunter2"), inline_chain], "not PEM"),
        (
            &[
                ("ssl.keystore.key", "-----BEGIN PRIVATE KEY-----hunter2"),
                inline_chain,
            ],
            "no END",
        ),
        (&[RSA, REQUIRED], "needs a trust store"),
        (&[RSA, ("ssl.client.auth", "true")], "use required"),
        (
            &[RSA, REQUIRED, (TRUST_STORE, "ec-sec1.pem")],
            "no certificate",
        ),
        (&[RSA, ("ssl.enabled.protocols", "TLSv1.1")], "add TLSv1.2"),
        (
            &[RSA, ("ssl.cipher.suites", "RC4")],
            "TLS_AES_128_GCM_SHA256",
        ),
        (
            &[RSA, ("ssl.principal.mapping.rules", "DEFAULT,x")],
            "rule 2",
        ),
    ];
    for (pairs, expected) in cases {
        let error = ServerTls::load(&properties(pairs)).unwrap_err().to_string();
        assert!(
            error.contains(expected) && !error.contains("hunter2"),
            "{pairs:?}: {error}"
        );
    }
}

#[test]
fn client_authentication_has_three_modes() {
    let foreign = client(&[ROOT, EC_KEY, (CHAIN, "ec-self-signed.pem")]);
    let (known, anonymous) = (client(&[ROOT, RSA]), client(&[ROOT]));
    let user = |name: &str| Ok(format!("User:{name}"));
    let missing = Err(Error::NoCertificatesPresented);
    for (mode, of_known, of_anonymous, accepts_foreign) in [
        ("required", user("CN=rsa"), missing, false),
        ("requested", user("CN=rsa"), user("ANONYMOUS"), false),
        ("none", user("ANONYMOUS"), user("ANONYMOUS"), true),
    ] {
        let server = server(&[RSA, ROOT, ("ssl.client.auth", mode)]);
        assert_eq!(principal(&server, &known), of_known);
        assert_eq!(principal(&server, &anonymous), of_anonymous);
        assert_eq!(principal(&server, &foreign).is_ok(), accepts_foreign);
    }
}

#[test]
fn a_trusted_peer_certificate_counts_only_for_itself() {
    let trusting = server(&[RSA, REQUIRED, (TRUST_STORE, "ec.pem")]);
    let holder = client(&[ROOT, EC_KEY, (CHAIN, "ec.pem")]);
    assert_eq!(principal(&trusting, &holder).unwrap(), "User:CN=localhost");
    let signed_by_holder = client(&[ROOT, (KEY, "rsa-pkcs1.pem"), (CHAIN, "rsa-by-leaf.pem")]);
    assert_eq!(principal(&trusting, &signed_by_holder), untrusted());
    // `openssl req -x509` marks its certificate as a CA.
    let self_signed = server(&[EC_KEY, (CHAIN, "ec-self-signed.pem")]);
    let trusting = client(&[(TRUST_STORE, "ec-self-signed.pem")]);
    assert!(principal(&self_signed, &trusting).is_ok());
    assert!(handshake(&self_signed, &trusting, "other").is_err());
}

#[test]
fn version_1_certificates_need_the_signature_of_a_trusted_ca() {
    for version in ["TLSv1.2", "TLSv1.3"] {
        let common = [ROOT, REQUIRED, EC_KEY, ("ssl.enabled.protocols", version)];
        let with = |name| [&common[..], &[(CHAIN, name)]].concat();
        let (good, bad) = (with("ec-version-1.pem"), with("ec-version-1-foreign.pem"));
        let connected = principal(&server(&good), &client(&good));
        assert_eq!(connected.as_deref(), Ok("User:CN=localhost"));
        let forged = Err(CertificateError::BadSignature.into());
        assert_eq!(principal(&server(&good), &client(&bad)), forged);
        assert_eq!(principal(&server(&bad), &client(&good)), forged);
        assert!(handshake(&server(&good), &client(&good), "other").is_err());
    }
}

#[test]
fn host_names_are_verified_unless_disabled() {
    let (with_names, without) = (server(&[RSA]), server(&[EC_KEY, (CHAIN, "ec.pem")]));
    let lenient = client(&[ROOT, ("ssl.endpoint.identification.algorithm", "")]);
    for (server, host, matches) in [
        (&with_names, "LOCALHOST", true),
        (&with_names, "127.0.0.1", true),
        (&with_names, "127.0.0.2", false),
        // The common name counts only in a certificate without DNS names.
        (&with_names, "rsa", false),
        (&without, "localhost", true),
        (&without, "127.0.0.1", false),
        (&without, "a.localhost", false),
    ] {
        let verified = handshake(server, &client(&[ROOT]), host);
        assert_eq!(verified.is_ok(), matches, "{host}");
        assert!(handshake(server, &lenient, host).is_ok(), "{host}");
    }
    let self_signed = server(&[EC_KEY, (CHAIN, "ec-self-signed.pem")]);
    assert!(principal(&self_signed, &lenient).is_err());
}

#[test]
fn versions_and_cipher_suites_are_restricted() {
    let suite_of = |pairs: Pairs<'_>| {
        let connection = handshake(&server(pairs), &client(&[ROOT]), "localhost").unwrap();
        format!("{:?}", connection.negotiated_cipher_suite().unwrap())
    };
    let suites = "unknown, TLS_AES_128_GCM_SHA256,TLS_AES_256_GCM_SHA384";
    assert_eq!(
        suite_of(&[RSA, ("ssl.cipher.suites", suites)]),
        "TLS13_AES_128_GCM_SHA256"
    );
    let old = "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256";
    assert_eq!(suite_of(&[RSA, ("ssl.cipher.suites", old)]), old);
    let only_13 = server(&[RSA, ("ssl.enabled.protocols", "TLSv1.3")]);
    let only_12 = client(&[ROOT, ("ssl.enabled.protocols", "TLSv1,TLSv1.2")]);
    assert!(matches!(
        principal(&only_13, &only_12),
        Err(Error::PeerIncompatible(_))
    ));
}

fn replace(file: &tempfile::NamedTempFile, text: &str) {
    let mut file = file.reopen().unwrap();
    file.set_len(0).unwrap();
    file.write_all(text.as_bytes()).unwrap();
}

#[test]
fn a_reload_applies_valid_files_and_reports_each_error_once() {
    let (old, new) = (
        Authority::new("old").unwrap(),
        Authority::new("new").unwrap(),
    );
    let file = tempfile::NamedTempFile::new().unwrap();
    replace(&file, &issue(&old, "a", Validity::Days(1)).key_store_pem());
    let server = server(&[(KEY_STORE, file.path().to_str().unwrap())]);
    let trusts = |authority: &Authority| {
        let client = client(&[("ssl.truststore.certificates", authority.certificate_pem())]);
        principal(&server, &client).is_ok()
    };
    assert_eq!(server.reload(), Ok(false));
    let expired = issue(&new, "a", Validity::Expired).key_store_pem();
    for (text, expected) in [("", "is empty"), (&expired[..], "expired on")] {
        replace(&file, text);
        assert!(server.reload().unwrap_err().to_string().contains(expected));
        assert_eq!(server.reload(), Ok(false));
        assert!(trusts(&old));
    }
    replace(&file, &issue(&new, "a", Validity::Days(1)).key_store_pem());
    assert_eq!(server.clone().reload(), Ok(true));
    assert!(trusts(&new) && !trusts(&old));
    let later = server.config.reload(files::now_seconds() + 2 * 24 * 3600);
    assert!(later.unwrap_err().to_string().contains("expired on"));
}

#[test]
fn a_client_that_loses_its_trust_cannot_resume() {
    let file = tempfile::NamedTempFile::new().unwrap();
    replace(&file, &sample_text("root.pem"));
    let server = server(&[RSA, REQUIRED, (TRUST_STORE, file.path().to_str().unwrap())]);
    let client = client(&[ROOT, RSA]);
    assert!(principal(&server, &client).is_ok());
    let config = server.config();
    assert!(!config.session_storage.can_cache() && !config.ticketer.enabled());
    replace(&file, Authority::new("other").unwrap().certificate_pem());
    assert_eq!(server.reload(), Ok(true));
    assert_eq!(principal(&server, &client), untrusted());
}

#[test]
fn mapping_rules_work_as_in_kafka() {
    let list = "RULE:^CN=(.*?),OU=Services.*$/$1/L, RULE:^CN=(.*?),OU=(.*?),O=x$/$1@$2/U ,DEFAULT";
    for (rules, subject, expected) in [
        ("", "CN=a", Some("CN=a")),
        (list, "CN=Ann,OU=Services,O=x", Some("ann")),
        (list, "CN=Ann,OU=ops,O=x", Some("ANN@OPS")),
        (list, "CN=Ann", Some("CN=Ann")),
        ("RULE:CN=a/b/", "CN=a,O=b", None),
        ("RULE:CN=a|CN=b/c/", "CN=ab", None),
        (
            r"RULE:^CN=(\w+)\/(?<h>.*)$/${h}\/$1\$/",
            "CN=a/b",
            Some("b/a$"),
        ),
        ("RULE:^CN=(.)$/$2$10/", "CN=a", Some("$2a0")),
        // Java replaces every match, not just the one that spans the subject.
        ("RULE:.*/x/", "CN=a", Some("xx")),
        ("RULE:CN=(.*?),.*?/$1/", "CN=a,O=b", Some("aO=b")),
    ] {
        let mapped = Rules::parse(rules).unwrap().apply(subject);
        assert_eq!(mapped.as_deref(), expected, "{rules}");
    }
    let invalid = [
        "default",
        "DEFAULT/L",
        "RULE:a/b",
        "RULE:a/b/LU",
        "RULE:(/b/",
        "RULE:a/$/",
    ];
    for rules in invalid {
        assert!(Rules::parse(rules).is_err(), "{rules}");
    }
    let strict = server(&[RSA, ("ssl.principal.mapping.rules", "RULE:^CN=a$/a/")]);
    let error = strict.principal(Some(&sample("root.der"))).unwrap_err();
    assert!(error.to_string().contains("\"CN=root\""), "{error}");
}

#[test]
fn subjects_are_escaped_so_that_they_stay_distinct() {
    let cases: [(u8, &[u8], &str); 5] = [
        (0x0c, b" a,O=b\0 ", r"CN=\ a\,O\=b\00\ "),
        (0x0c, b"#\xff", "CN=#0c0223ff"),
        (0x13, b"#a b", r"CN=\#a b"),
        (0x14, b"\xe9", "CN=é"),
        (0x1e, b"\x00\xe9", "CN=é"),
    ];
    for (tag, value, expected) in cases {
        let pair = [&[der::OID, 3, 0x55, 4, 3][..], &der::encode(tag, &[value])].concat();
        let set = der::encode(0x31, &[&der::encode(der::SEQUENCE, &[&pair])]);
        let name = der::encode(der::SEQUENCE, &[&set]);
        assert_eq!(subject::format(&name).as_deref(), Some(expected));
    }
}

#[test]
fn mutated_inputs_cause_no_panic() {
    let mut random = fastrand::Rng::with_seed(39);
    let pem = [sample("ec-sec1.pem"), sample("ec.pem")].concat();
    let rules = br"RULE:^CN=(.*?),(?<n>.*)$/$1${n}\$/L,DEFAULT".to_vec();
    let seeds = [
        (pem, 300),
        (rules, 1000),
        (sample("root.der"), 300),
        (sample("openssl.p12"), 10),
        (sample("java/key.jks"), 100),
    ];
    for (seed, rounds) in seeds {
        for _ in 0..rounds {
            let mut data = seed.clone();
            let at = random.usize(..data.len());
            match random.u8(..4) {
                0 => data.truncate(at),
                1 => data[at] = random.u8(..),
                2 => data.insert(at, seed[random.usize(..seed.len())]),
                _ => data[at] = seed[random.usize(..seed.len())],
            }
            fuzz(&data);
        }
    }
}

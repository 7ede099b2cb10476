use super::*;

const SASL: (&str, &str) = ("security.protocol", "SASL_PLAINTEXT");

fn error(pairs: &[(&str, &str)]) -> String {
    let error = ClientSecurity::from_pairs(pairs.iter().copied()).unwrap_err();
    assert!(!error.is_retriable() && !error.is_authentication_failure());
    error.to_string()
}

#[test]
fn the_default_is_plaintext() {
    let loaded = ClientSecurity::from_pairs([("sasl.mechanism", "PLAIN")]).unwrap();
    for security in [loaded, ClientSecurity::default()] {
        assert_eq!(
            (security.protocol(), security.mechanism()),
            ("PLAINTEXT", None)
        );
    }
}

#[test]
fn java_and_librdkafka_credentials_load_and_stay_hidden() {
    let jaas = "org.apache.kafka.common.security.scram.ScramLoginModule required \
                username=\"alice\" password=\"hunter2\";";
    let java = vec![
        SASL,
        ("sasl.mechanism", "SCRAM-SHA-512"),
        ("sasl.jaas.config", jaas),
    ];
    let librdkafka = vec![
        ("security.protocol", "sasl_plaintext"),
        ("sasl.mechanisms", "SCRAM-SHA-512"),
        ("sasl.username", "alice"),
        ("sasl.password", "hunter2"),
    ];
    for pairs in [java, librdkafka] {
        assert!(
            pairs
                .iter()
                .all(|(key, _)| ClientSecurity::is_property(key))
        );
        let security = ClientSecurity::from_pairs(pairs).unwrap();
        assert_eq!(security.protocol(), "SASL_PLAINTEXT");
        assert_eq!(security.mechanism(), Some("SCRAM-SHA-512"));
        assert!(!format!("{security:?}").contains("hunter2"));
    }
}

#[test]
fn incomplete_settings_name_the_remedy() {
    let tls = ("security.protocol", "SSL");
    let cases: [(&[(&str, &str)], &str); 8] = [
        (&[("security.protocol", "TLS")], "expected PLAINTEXT, SSL,"),
        (&[SASL], "sasl.mechanism is not set"),
        (&[SASL, ("sasl.kerberos.keytab", "a")], "one principal"),
        (
            &[SASL, ("sasl.mechanism", "PLAIN"), ("sasl.username", "a")],
            "needs a password",
        ),
        (
            &[SASL, ("sasl.mechanism", "OAUTHBEARER")],
            "token.endpoint.url: required",
        ),
        (
            &[tls, ("enable.ssl.certificate.verification", "false")],
            "always verified",
        ),
        (&[tls, ("ssl.crl.location", "crl.pem")], "revocation lists"),
        (
            &[tls, ("ssl.ca.location", "/missing/ca.pem")],
            "ssl.ca.location",
        ),
    ];
    for (pairs, expected) in cases {
        let message = error(pairs);
        assert!(message.contains(expected), "{message}");
    }
}

#[test]
fn a_directory_of_authorities_supplies_only_its_hashed_files() {
    let directory = tempfile::tempdir().unwrap();
    let authority = ringlog_config::security::tls::generate::Authority::new("Test CA").unwrap();
    let pairs = [
        ("security.protocol", "SSL"),
        ("enable.ssl.certificate.verification", "1"),
        ("ssl.ca.location", directory.path().to_str().unwrap()),
    ];
    let mut file = tempfile::NamedTempFile::new_in(&directory).unwrap();
    std::io::Write::write_all(&mut file, authority.certificate_pem().as_bytes()).unwrap();
    assert!(error(&pairs).contains("openssl rehash"));
    file.persist(directory.path().join("5ad8a5d6.0")).unwrap();
    assert_eq!(ClientSecurity::from_pairs(pairs).unwrap().protocol(), "SSL");
}

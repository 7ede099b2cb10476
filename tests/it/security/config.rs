//! Security settings of a broker process: what stops startup, and where secrets must not appear.

use std::process::Stdio;

use crate::broker::directory;
use crate::config::apis::{BROKER, NODE, SET, alter, value};
use crate::monitoring::metrics::{free_address, get};
use crate::process::{BrokerProcess, start_in_vain};

const SAMPLES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/data/tls");
const SSL: &str = "listeners=SSL://127.0.0.1:0";
const SASL: &str = "listeners=SASL_PLAINTEXT://127.0.0.1:0";

#[test]
fn an_incomplete_configuration_stops_startup() {
    let store = |name: &str| format!("ssl.keystore.location={SAMPLES}/{name}");
    let [pem, pkcs12, jks, missing] = [
        "bag-attributes.pem",
        "openssl.p12",
        "java/trust.jceks",
        "missing.pem",
    ]
    .map(store);
    let cases: &[(&[&str], &[&str])] = &[
        (&[SSL], &["listener SSL", "ssl.keystore.location"]),
        (&[SSL, &missing], &["missing.pem", "No such file"]),
        (&[SSL, &jks], &["keytool -importkeystore"]),
        (
            &[
                SSL,
                &pkcs12,
                "listener.name.ssl.ssl.keystore.password=hunter2",
            ],
            &[
                "password is wrong",
                "listener.name.ssl.ssl.keystore.password",
            ],
        ),
        (&[SSL, &pem, "ssl.client.auth=required"], &["trust store"]),
        (
            &[SSL, &pem, "ssl.principal.mapping.rules=RULE:a"],
            &["rule 1"],
        ),
        (
            &[SSL, &pem, "listener.name.sll.ssl.client.auth=required"],
            &["`sll`"],
        ),
        (&[SASL], &["Kerberos"]),
        (
            &[SASL, "sasl.enabled.mechanisms=PLAIN"],
            &["sasl.jaas.config"],
        ),
        (
            &["authorizer.class.name=kafka.security.authorizer.AclAuthorizer"],
            &["StandardAuthorizer"],
        ),
    ];
    let directory = directory();
    for (settings, expected) in cases {
        let failed = start_in_vain(directory.path(), settings, || Ok(()));
        failed.check(expected);
        assert!(!failed.stderr.contains("hunter2"), "{}", failed.stderr);
    }
}

#[test]
fn secrets_stay_out_of_the_log_the_status_and_describe_configs() {
    let (data, logs, pages) = (directory(), directory(), free_address());
    let jaas = "listener.name.sasl_ssl.plain.sasl.jaas.config";
    let settings = [
        "listeners=PLAINTEXT://127.0.0.1:0,SASL_SSL://127.0.0.1:0",
        &format!("metrics.listener={pages}"),
        &format!("listener.name.sasl_ssl.ssl.keystore.location={SAMPLES}/openssl.p12"),
        "ssl.keystore.password=changeit",
        "sasl.enabled.mechanisms=PLAIN",
        &format!(
            "{jaas}=org.apache.kafka.common.security.plain.PlainLoginModule required \
             user_a=\"changeit\";"
        ),
    ];
    let log = logs.path().join("log");
    let stderr = Stdio::from(std::fs::File::create(&log).unwrap());
    let broker = BrokerProcess::start_with(data.path(), &settings, "trace", stderr);
    let (mut wire, node) = (broker.connect(), (BROKER, NODE));
    for key in ["ssl.keystore.password", jaas] {
        assert_eq!(value(&mut wire, node, key), (None, 4), "{key}");
        let (code, message) = alter(&mut wire, node, (key, SET, Some("changeit")));
        let message = message.unwrap();
        assert!(
            code != 0 && message.contains("read at startup"),
            "{message}"
        );
        assert!(!message.contains("changeit"), "{message}");
    }
    let location = value(
        &mut wire,
        node,
        "listener.name.sasl_ssl.ssl.keystore.location",
    );
    assert!(location.0.unwrap().ends_with("openssl.p12"));
    for text in [get(pages, "/status"), std::fs::read_to_string(log).unwrap()] {
        assert!(!text.is_empty() && !text.contains("changeit"), "{text}");
    }
}

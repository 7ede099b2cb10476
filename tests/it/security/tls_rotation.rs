//! Changing the key store and the trust store of a listener through AlterConfigs.

use std::fs;
use std::os::unix::fs::{PermissionsExt, symlink};

use kafka_protocol::messages::alter_configs_request::{AlterConfigsResource, AlterableConfig};
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::{AlterConfigsRequest, DescribeConfigsRequest};
use ringlog_config::security::tls::generate::{Authority, Subject, Validity};
use ringlog_protocol::types::ErrorCode::InvalidRequest;
use tempfile::TempDir;

use crate::broker::{TestBroker, directory};
use crate::cluster_harness::{Roles, TestCluster, wait_for};
use crate::config::apis::{BROKER, DELETE, NODE, SET, alter, set, value};
use crate::program::ringlog;
use crate::topics::text;

const SAMPLES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/data/tls");
const OWN: (i8, &str) = (BROKER, NODE);
const KEY_STORE: &str = "listener.name.ssl.ssl.keystore.location";
const PASSWORD: &str = "listener.name.ssl.ssl.keystore.password";
const COPY: &str = ".ringlog-tls.json";

/// A broker with a PLAINTEXT listener for the test, and an SSL listener that starts with the key
/// store `first.pem`. Each `NAME.pem` has a CA of its own in `NAME.ca`.
struct Rotating {
    broker: TestBroker,
    files: TempDir,
    settings: Vec<String>,
}

impl Rotating {
    fn start() -> Rotating {
        let files = directory();
        for name in ["first", "second", "third"] {
            let authority = Authority::new(name).unwrap();
            let issued = authority.issue(&Subject {
                common_name: "node",
                hosts: &["127.0.0.1"],
                validity: Validity::Days(1),
            });
            let path = files.path().join(name);
            fs::write(path.with_extension("pem"), issued.unwrap().key_store_pem()).unwrap();
            fs::write(path.with_extension("ca"), authority.certificate_pem()).unwrap();
        }
        fs::copy(
            format!("{SAMPLES}/root.pem"),
            files.path().join("sample.ca"),
        )
        .unwrap();
        let settings = vec![
            "listeners=PLAINTEXT://127.0.0.1:0,SSL://127.0.0.1:0".to_owned(),
            "ssl.reload.interval.ms=3600000".to_owned(),
            format!("ssl.keystore.location={}/first.pem", files.path().display()),
            format!("audit.log.file={}/audit", files.path().display()),
        ];
        let borrowed: Vec<_> = settings.iter().map(String::as_str).collect();
        Rotating {
            broker: TestBroker::start(&borrowed),
            files,
            settings,
        }
    }

    fn restart(&mut self) {
        let settings: Vec<_> = self.settings.iter().map(String::as_str).collect();
        self.broker.restart(&settings);
    }

    fn path(&self, name: &str) -> String {
        self.files.path().join(name).display().to_string()
    }

    /// Checks that the listener's certificate is from this CA.
    #[track_caller]
    fn serves(&self, name: &str) {
        let address = self.broker.info().listeners[1].1.to_string();
        let output = ringlog()
            .args([
                "topic",
                "list",
                "-b",
                &address,
                "-X",
                "security.protocol=SSL",
                "-X",
            ])
            .arg(format!("ssl.truststore.location={}.ca", self.path(name)))
            .output()
            .unwrap();
        assert!(output.status.success(), "{output:?}");
    }

    /// Sends AlterConfigs, and returns the error code.
    fn replace(&self, values: &[(&str, &str)], validate_only: bool) -> i16 {
        let configs = values.iter().map(|(key, value)| {
            AlterableConfig::default()
                .with_name(text(key))
                .with_value(Some(text(value)))
        });
        let resource = AlterConfigsResource::default()
            .with_resource_type(BROKER)
            .with_resource_name(text(NODE))
            .with_configs(configs.collect());
        let request = AlterConfigsRequest::default()
            .with_resources(vec![resource])
            .with_validate_only(validate_only);
        self.broker.connect().call(2, &request).responses[0].error_code
    }
}

#[test]
fn a_new_key_store_applies_before_the_response_and_survives_restarts() {
    let mut node = Rotating::start();
    let second = node.path("second.pem");
    set(&mut node.broker.connect(), OWN, KEY_STORE, &second);
    node.serves("second");

    fs::rename(node.path("third.pem"), &second).unwrap();
    set(&mut node.broker.connect(), OWN, KEY_STORE, &second);
    node.serves("third");

    // The metadata counts, and the copy only replaces a static store that is gone.
    fs::remove_file(node.broker.directory().join(COPY)).unwrap();
    node.restart();
    node.serves("third");
    fs::rename(node.path("first.pem"), node.path("away.pem")).unwrap();
    node.restart();
    node.serves("third");

    let delete = (KEY_STORE, DELETE, None);
    assert_eq!(
        alter(&mut node.broker.connect(), OWN, delete).0,
        InvalidRequest.code()
    );
    fs::rename(node.path("away.pem"), node.path("first.pem")).unwrap();
    fs::remove_file(&second).unwrap();
    node.restart();
    node.serves("first");
    assert_eq!(alter(&mut node.broker.connect(), OWN, delete), (0, None));
}

#[test]
fn passwords_are_neither_described_nor_audited() {
    let mut node = Rotating::start();
    let store = format!("{SAMPLES}/java/key.jks");
    let values = [(KEY_STORE, &store[..]), (PASSWORD, "changeit")];
    assert_eq!(node.replace(&values, true), 0);
    node.serves("first");
    assert_eq!(node.replace(&values, false), 0);
    node.serves("sample");

    let mut wire = node.broker.connect();
    assert_eq!(value(&mut wire, OWN, KEY_STORE), (Some(store.clone()), 2));
    assert_eq!(value(&mut wire, OWN, PASSWORD), (None, 2));
    let resource = DescribeConfigsResource::default()
        .with_resource_type(BROKER)
        .with_resource_name(text(NODE))
        .with_configuration_keys(None);
    let request = DescribeConfigsRequest::default().with_resources(vec![resource]);
    let configs = wire
        .call(4, &request.with_include_synonyms(true))
        .results
        .remove(0)
        .configs;
    assert!(!format!("{configs:?}").contains("changeit"));
    let is_read_only = |key: &str| {
        configs
            .iter()
            .find(|it| it.name.as_str() == key)
            .unwrap()
            .read_only
    };
    assert!(!is_read_only(PASSWORD) && is_read_only("ssl.client.auth"));
    let copy = fs::metadata(node.broker.directory().join(COPY)).unwrap();
    assert_eq!(copy.permissions().mode() & 0o777, 0o600);

    assert_eq!(node.replace(&[], false), 0);
    node.serves("first");
    node.broker.stop();
    let audited = || {
        fs::read_to_string(node.path("audit"))
            .ok()
            .filter(|it| it.contains(PASSWORD))
    };
    assert!(!crate::eventually("the change is audited", audited).contains("changeit"));
}

#[test]
fn unusable_changes_are_not_stored() {
    let node = Rotating::start();
    let (missing, second) = (node.path("missing"), node.path("second.pem"));
    let store = format!("{SAMPLES}/java/key.jks");
    let mut wire = node.broker.connect();
    for (resource, key, text, expected) in [
        (OWN, KEY_STORE, &missing, "No such file"),
        (OWN, KEY_STORE, &store, "ssl.key.password"),
        (OWN, KEY_STORE, &node.path(""), "not a regular file"),
        (
            OWN,
            "listener.name.ssl.ssl.truststore.location",
            &missing,
            "No such file",
        ),
        (
            OWN,
            "listener.name.plaintext.ssl.keystore.location",
            &second,
            "no such TLS listener",
        ),
        (
            OWN,
            "listener.name.SSL.ssl.keystore.location",
            &second,
            "lowercase",
        ),
        (OWN, "ssl.keystore.location", &second, "listener.name."),
        ((BROKER, ""), KEY_STORE, &second, "to the one broker"),
    ] {
        let (code, message) = alter(&mut wire, resource, (key, SET, Some(text)));
        let message = message.unwrap_or_default();
        assert!(
            code == InvalidRequest.code() && message.contains(expected),
            "{key}: {message}"
        );
    }
    node.serves("first");
    assert!(!node.broker.directory().join(COPY).exists());
}

#[test]
fn a_key_and_certificate_from_the_directory_provider_follow_a_swapped_link() {
    let mut cluster = TestCluster::new(&[(1, Roles::Combined)], &[]);
    let (files, address) = (directory(), cluster.address(1));
    let (path, secret) = (|name: &str| files.path().join(name), files.path().display());
    // Kubernetes updates a secret's files by replacing the link `..data`.
    let renew = |name: &str| {
        let authority = Authority::new(name).unwrap();
        let issued = authority.issue(&Subject {
            common_name: "node",
            hosts: &[&address.ip().to_string()],
            validity: Validity::Days(1),
        });
        let issued = issued.unwrap();
        fs::create_dir(path(name)).unwrap();
        fs::write(path(name).join("tls.key"), issued.key_pem).unwrap();
        fs::write(path(name).join("tls.crt"), issued.certificate_pem).unwrap();
        fs::write(path(name).join("ca.crt"), authority.certificate_pem()).unwrap();
        symlink(name, path("..new")).unwrap();
        fs::rename(path("..new"), path("..data")).unwrap();
    };
    let is_served = || {
        let line = format!("topic list -b {address} -X security.protocol=SSL -X");
        let trust = format!("ssl.truststore.location={secret}/ca.crt");
        let output = ringlog().args(line.split(' ')).arg(trust).output();
        output.unwrap().status.success().then_some(())
    };
    renew("first");
    for name in ["tls.key", "tls.crt", "ca.crt"] {
        symlink(format!("..data/{name}"), path(name)).unwrap();
    }
    for line in [
        "config.providers=dir",
        "ssl.reload.interval.ms=10",
        "listener.security.protocol.map=PLAINTEXT:SSL,CONTROLLER:PLAINTEXT",
        &format!("ssl.keystore.key=${{dir:{secret}:tls.key}}"),
        &format!(
            "listener.name.plaintext.ssl.keystore.certificate.chain=${{dir:{secret}:tls.crt}}"
        ),
        // The listener's own key overrides this one, also in a reload.
        &format!("ssl.keystore.certificate.chain=${{dir:{secret}:ca.crt}}"),
    ] {
        cluster.configure(1, line);
    }
    cluster.spawn(1);
    wait_for("the first certificate", is_served);
    renew("second");
    wait_for("the renewed certificate", is_served);
}

//! TLS listeners of a real broker, with a blocking rustls client and the command line.

use std::io::{Error, ErrorKind, Read, Result, Write};
use std::net::TcpStream;
use std::sync::Arc;

use bytes::Bytes;
use kafka_protocol::messages::MetadataRequest;
use kafka_protocol::protocol::Request;
use ringlog_config::security::tls::generate::{Authority, Issued, Subject, Validity};
use ringlog_protocol::{decode_response, encode_request};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};
use tempfile::TempDir;

use crate::broker::{TestBroker, directory};
use crate::monitoring::metrics::page;
use crate::program::ringlog;
use crate::wire::{Outcome, Wire};
use crate::{DEADLINE, eventually};

const TOPIC_AUTHORIZATION_FAILED: i16 = 29;

type Tls = StreamOwned<ClientConnection, TcpStream>;

fn issue(authority: &Authority, common_name: &str, validity: Validity) -> Issued {
    let subject = Subject {
        common_name,
        hosts: &["127.0.0.1"],
        validity,
    };
    authority.issue(&subject).unwrap()
}

/// A broker with one SSL listener, its CA, and the files `node.pem` and `ca.pem`.
pub(crate) struct Secured {
    pub(crate) broker: TestBroker,
    authority: Authority,
    files: TempDir,
}

impl Secured {
    pub(crate) fn start(more: &[&str]) -> Secured {
        let (authority, files) = (Authority::new("test CA").unwrap(), directory());
        let node = issue(&authority, "node", Validity::Days(1));
        let (key_store, trust_store) = (files.path().join("node.pem"), files.path().join("ca.pem"));
        std::fs::write(&key_store, node.key_store_pem()).unwrap();
        std::fs::write(&trust_store, authority.certificate_pem()).unwrap();
        let key_store = format!("ssl.keystore.location={}", key_store.display());
        let trust_store = format!("ssl.truststore.location={}", trust_store.display());
        let own = ["listeners=SSL://127.0.0.1:0", &key_store, &trust_store];
        Secured {
            broker: TestBroker::start(&[&own[..], more].concat()),
            authority,
            files,
        }
    }

    fn replace(&self, name: &str, content: &str) {
        let new = self.files.path().join("new");
        std::fs::write(&new, content).unwrap();
        std::fs::rename(new, self.files.path().join(name)).unwrap();
    }

    fn client(&self, trusted: &Authority, own: Option<&Issued>) -> ClientConnection {
        let certificate = |pem: &str| CertificateDer::from_pem_slice(pem.as_bytes()).unwrap();
        let mut roots = RootCertStore::empty();
        roots.add(certificate(trusted.certificate_pem())).unwrap();
        let provider = rustls::crypto::aws_lc_rs::default_provider();
        let builder = ClientConfig::builder_with_provider(provider.into());
        let builder = builder.with_safe_default_protocol_versions().unwrap();
        let builder = builder.with_root_certificates(roots);
        let config = match own {
            Some(own) => {
                let key = PrivateKeyDer::from_pem_slice(own.key_pem.as_bytes()).unwrap();
                let chain = vec![certificate(&own.certificate_pem)];
                builder.with_client_auth_cert(chain, key).unwrap()
            }
            None => builder.with_no_client_auth(),
        };
        ClientConnection::new(Arc::new(config), self.broker.address().ip().into()).unwrap()
    }

    /// Connects, with a client certificate if there is a `common_name`.
    pub(crate) fn wire(&self, common_name: Option<&str>) -> Wire {
        let own = common_name.map(|name| issue(&self.authority, name, Validity::Days(1)));
        let client = self.client(&self.authority, own.as_ref());
        self.broker.connect().with_tls(client)
    }

    /// Connects and completes one request.
    fn connect(&self, trusted: &Authority, own: Option<&Issued>) -> Result<Tls> {
        let connection = self.client(trusted, own);
        let socket = TcpStream::connect(self.broker.address())?;
        socket.set_read_timeout(Some(DEADLINE))?;
        let mut tls = StreamOwned::new(connection, socket);
        call(&mut tls, 12, &MetadataRequest::default())?;
        Ok(tls)
    }

    fn total(&self, name: &str) -> f64 {
        page(self.broker.info().metrics_address.unwrap()).sum(name, &[])
    }

    fn await_failures(&self, count: f64) {
        let name = "ringlog_authentication_failures_total";
        eventually(name, || (self.total(name) == count).then_some(()));
    }
}

fn call<R: Request>(tls: &mut Tls, version: i16, request: &R) -> Result<R::Response> {
    tls.write_all(&encode_request(version, 1, None, request).unwrap())?;
    let mut size = [0; 4];
    tls.read_exact(&mut size)?;
    let mut frame = vec![0; u32::from_be_bytes(size) as usize];
    tls.read_exact(&mut frame)?;
    decode_response::<R>(version, Bytes::from(frame)).map_err(Error::other)
}

#[test]
fn records_pass_through_tls_from_the_cache_and_from_disk() {
    let mut secured = Secured::start(&["ssl.client.auth=required"]);
    let files = secured.files.path().to_owned();
    let mut random = fastrand::Rng::with_seed(1);
    let sizes = [1, 16_384, 900_000, 40, 700_000, 5_000, 900_000];
    let mut lines = String::new();
    for size in sizes {
        lines.extend((0..size).map(|_| random.alphanumeric()).chain(['\n']));
    }
    std::fs::write(files.join("input"), &lines).unwrap();
    let run = |broker: &TestBroker, arguments: &str| {
        let output = ringlog()
            .current_dir(&files)
            .args(arguments.split(' '))
            .args(["-t", "t", "-b", &broker.address().to_string()])
            .args(["-X", "security.protocol=SSL"])
            .args(["-X", "ssl.truststore.location=ca.pem"])
            .args(["-X", "ssl.keystore.location=node.pem"])
            .stdin(std::fs::File::open(files.join("input")).unwrap())
            .output()
            .unwrap();
        assert!(
            output.status.success(),
            "{}",
            String::from_utf8_lossy(&output.stderr)
        );
        output.stdout
    };
    run(&secured.broker, "produce");
    let consume = "consume -e";
    assert!(run(&secured.broker, consume) == lines.as_bytes());
    // Without TLS, this fetch would send file pages directly.
    let key_store = format!("ssl.keystore.location={}", files.join("node.pem").display());
    let settings = [
        "listeners=SSL://127.0.0.1:0",
        "fetch.path=sendfile",
        &key_store,
    ];
    secured.broker.restart(&settings);
    assert!(run(&secured.broker, consume) == lines.as_bytes());
}

#[test]
fn missing_expired_and_foreign_client_certificates_are_rejected() {
    let secured = Secured::start(&["ssl.client.auth=required"]);
    let (ours, other) = (&secured.authority, &Authority::new("other CA").unwrap());
    let expired = issue(ours, "a", Validity::Expired);
    let foreign = issue(other, "a", Validity::Days(1));
    for own in [None, Some(&expired), Some(&foreign)] {
        assert!(secured.connect(ours, own).is_err());
    }
    secured.await_failures(3.0);
    let valid = issue(ours, "a", Validity::Days(1));
    secured.connect(ours, Some(&valid)).unwrap();
}

#[test]
fn the_mapped_subject_is_the_principal() {
    let secured = Secured::start(&[
        "ssl.client.auth=requested",
        "ssl.principal.mapping.rules=RULE:^CN=(.*)@example$/$1/L",
        "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "super.users=User:admin",
    ]);
    let authority = &secured.authority;
    let is_authorized = |name: Option<&str>| {
        let own = name.map(|name| issue(authority, name, Validity::Days(1)));
        let mut tls = secured.connect(authority, own.as_ref()).ok()?;
        let topic = kafka_protocol::messages::metadata_request::MetadataRequestTopic::default()
            .with_name(Some(crate::topics::text("t").into()));
        let request = MetadataRequest::default().with_topics(Some(vec![topic]));
        let response = call(&mut tls, 12, &request).unwrap();
        Some(response.topics[0].error_code != TOPIC_AUTHORIZATION_FAILED)
    };
    assert_eq!(is_authorized(Some("Admin@example")), Some(true));
    assert_eq!(is_authorized(Some("bob@example")), Some(false));
    assert_eq!(is_authorized(None), Some(false));
    assert_eq!(is_authorized(Some("admin")), None, "no rule matches");
}

#[test]
fn a_ca_is_replaced_without_a_restart() {
    let secured = Secured::start(&["ssl.client.auth=required", "ssl.reload.interval.ms=10"]);
    let (old, new) = (&secured.authority, &Authority::new("new CA").unwrap());
    let [old_client, new_client] = [old, new].map(|it| issue(it, "a", Validity::Days(1)));
    let mut established = secured.connect(old, Some(&old_client)).unwrap();

    secured.replace(
        "ca.pem",
        &[old.certificate_pem(), new.certificate_pem()].concat(),
    );
    eventually("the new CA is trusted", || {
        secured.connect(old, Some(&new_client)).ok()
    });
    secured.replace(
        "node.pem",
        &issue(new, "node", Validity::Days(1)).key_store_pem(),
    );
    eventually("the new key is used", || {
        secured.connect(new, Some(&old_client)).ok()
    });
    secured.replace("ca.pem", new.certificate_pem());
    eventually("the old CA is gone", || {
        secured.connect(new, Some(&old_client)).err()
    });

    secured.connect(new, Some(&new_client)).unwrap();
    call(&mut established, 12, &MetadataRequest::default()).unwrap();
    let name = "ringlog_certificate_reloads_total";
    eventually(name, || (secured.total(name) >= 3.0).then_some(()));
}

#[test]
fn a_plaintext_client_is_closed_without_a_response() {
    let secured = Secured::start(&[]);
    let mut wire = secured.broker.connect();
    let _unanswered = wire.send(12, &MetadataRequest::default());
    assert!(matches!(wire.read(), Outcome::Closed));
    secured.await_failures(1.0);
}

#[test]
fn a_stalled_handshake_is_closed() {
    let secured = Secured::start(&["authentication.timeout.ms=50"]);
    let mut wire = secured.broker.connect();
    wire.write(&[22, 3, 1, 1, 0, 1]);
    assert!(matches!(wire.read(), Outcome::Closed));
}

#[test]
fn stalled_handshakes_at_the_limit_give_way_to_a_new_client() {
    let secured = Secured::start(&[
        "shards=1",
        "shard.handshakes.max=3",
        "authentication.timeout.ms=3600000",
    ]);
    let mut stalled = [(); 3].map(|()| secured.broker.connect());
    eventually("three handshakes", || {
        (secured.total("ringlog_handshakes") == 3.0).then_some(())
    });
    secured.connect(&secured.authority, None).unwrap();
    assert!(secured.total("ringlog_handshakes_dropped_total") >= 1.0);
    assert_eq!(secured.total("ringlog_handshakes_limit"), 3.0);
    assert!(matches!(stalled[0].read(), Outcome::Closed));
    drop(stalled);
    eventually("no handshake", || {
        (secured.total("ringlog_handshakes") == 0.0).then_some(())
    });
}

#[test]
fn a_stopping_broker_sends_close_notify() {
    let mut secured = Secured::start(&[]);
    let mut tls = secured.connect(&secured.authority, None).unwrap();
    secured.broker.stop();
    // rustls reports the end of the stream without it as `UnexpectedEof`.
    let read: std::result::Result<usize, ErrorKind> = tls.read(&mut [0]).map_err(|it| it.kind());
    assert_eq!(read, Ok(0));
}

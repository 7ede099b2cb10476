//! Ringlog's client against a broker's SASL listeners, with and without TLS.

#[path = "../../../src/config/security/sasl/tests/provider.rs"]
mod provider;

use std::net::SocketAddr;
use std::time::{Duration, SystemTime};

use ringlog::client::{
    Admin, Client, ClientError, ClientOptions, ClientProperties, ClientRole, ScramMechanism,
};
use ringlog_config::security::tls::generate::{Authority, Subject, Validity};
use ringlog_io::{self as io, ReactorOptions};
use ringlog_protocol::messages::MetadataRequest;
use ringlog_protocol::metrics::Counter;
use serde_json::json;
use tempfile::TempDir;

use self::provider::{Endpoint, SigningKey, claims, key_set, unsigned};
use crate::broker::{TestBroker, directory};
use crate::consumers::{Member, POLL_TIMEOUT, QUICK_GROUPS, fill, new_topic, with_client};
use crate::{DEADLINE, eventually};

const PACKAGE: &str = "org.apache.kafka.common.security";

/// A broker with one listener for each protocol, and its identity provider. The user `alice` has
/// the password `secret`.
struct Site {
    broker: TestBroker,
    files: TempDir,
    authority: Authority,
    key: SigningKey,
    jwks: Endpoint,
}

impl Site {
    fn start(more: &[&str]) -> Site {
        let (files, authority) = (directory(), Authority::new("Test CA").unwrap());
        let subject = Subject {
            common_name: "broker",
            hosts: &["127.0.0.1"],
            validity: Validity::Days(1),
        };
        let key_store = authority.issue(&subject).unwrap().key_store_pem();
        let (store, ca) = (files.path().join("broker.pem"), files.path().join("ca.pem"));
        std::fs::write(&store, key_store).unwrap();
        std::fs::write(&ca, authority.certificate_pem()).unwrap();
        let key = SigningKey::new("ES256", "k1");
        let jwks = Endpoint::start(&key_set(&[&key]));
        let users = format!("{PACKAGE}.plain.PlainLoginModule required user_alice=\"secret\";");
        let settings = format!(
            "listeners=PLAINTEXT://127.0.0.1:0,SSL://127.0.0.1:0,SASL_PLAINTEXT://127.0.0.1:0,\
             SASL_SSL://127.0.0.1:0
             ssl.keystore.type=PEM
             ssl.keystore.location={}
             ssl.truststore.type=PEM
             ssl.truststore.location={}
             listener.name.ssl.ssl.client.auth=required
             sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-256,SCRAM-SHA-512,OAUTHBEARER
             listener.name.sasl_plaintext.plain.sasl.jaas.config={users}
             listener.name.sasl_ssl.plain.sasl.jaas.config={users}
             sasl.oauthbearer.jwks.endpoint.url={}
             sasl.oauthbearer.expected.issuer=issuer
             sasl.oauthbearer.expected.audience=kafka
             connection.failed.authentication.delay.ms=0",
            store.display(),
            ca.display(),
            jwks.url
        );
        let settings: Vec<&str> = settings.lines().map(str::trim).collect();
        let broker = TestBroker::start(&[&settings[..], QUICK_GROUPS, more].concat());
        with_client(broker.address(), async |client: Client| {
            let admin = Admin::new(&client);
            for mechanism in [ScramMechanism::Sha256, ScramMechanism::Sha512] {
                let set = admin.set_scram_credential("alice", mechanism, "secret", 4096);
                set.await.unwrap();
            }
        });
        Site {
            broker,
            files,
            authority,
            key,
            jwks,
        }
    }

    fn address(&self, listener: &str) -> SocketAddr {
        let mut listeners = self.broker.info().listeners.iter();
        listeners.find(|(name, _)| name == listener).unwrap().1
    }

    fn write(&self, name: &str, contents: &str) -> String {
        let path = self.files.path().join(name);
        std::fs::write(&path, contents).unwrap();
        path.display().to_string()
    }

    /// Returns a Java client's properties file for a listener, followed by `more`.
    fn file(&self, listener: &str, more: &str) -> String {
        format!(
            "bootstrap.servers={}\nsecurity.protocol={listener}\nssl.truststore.type=PEM\n\
             ssl.truststore.location={}/ca.pem\n{more}\n",
            self.address(listener),
            self.files.path().display()
        )
    }

    fn connect_with_token(&self, token: &str) -> Result<(), ClientError> {
        let login = format!(
            "sasl.mechanism=OAUTHBEARER\nsasl.oauthbearer.token.endpoint.url=file://{}",
            self.write("token", token)
        );
        connect(&self.file("SASL_SSL", &login))
    }

    fn count(&self, counter: Counter) -> u64 {
        self.broker.snapshot().counter(counter)
    }
}

fn login(mechanism: &str, user: &str, password: &str) -> String {
    let module = match mechanism {
        "PLAIN" => "plain.PlainLoginModule",
        _ => "scram.ScramLoginModule",
    };
    format!(
        "sasl.mechanism={mechanism}\nsasl.jaas.config={PACKAGE}.{module} required \\\n    \
         username=\"{user}\" \\\n    password=\"{password}\";"
    )
}

fn oauth_login(endpoint: &Endpoint) -> String {
    format!(
        "sasl.mechanism=OAUTHBEARER\nsasl.oauthbearer.token.endpoint.url={}\n\
         sasl.login.callback.handler.class={PACKAGE}.oauthbearer.OAuthBearerLoginCallbackHandler\n\
         sasl.jaas.config={PACKAGE}.oauthbearer.OAuthBearerLoginModule required clientId=\"app\" \
         clientSecret=\"secret\";",
        endpoint.url
    )
}

fn in_seconds(seconds: i64) -> i64 {
    SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs() as i64 + seconds
}

/// Connects with a properties file and runs `body`.
fn run(file: &str, body: impl AsyncFn(Client) + Clone + Send + 'static) -> Result<(), ClientError> {
    let mut properties = ClientProperties::default();
    properties.add_file("client.properties", file.as_bytes())?;
    properties.check()?;
    let settings = properties.connection_options(ClientRole::Producer, ClientOptions::default())?;
    let options = ReactorOptions {
        spin_before_park: Duration::ZERO,
        ..ReactorOptions::default()
    };
    let thread = io::start(options, move |reactor| {
        let (body, (options, security)) = (body.clone(), settings.clone());
        async move {
            let client = Client::with_security(&reactor, options, security).await?;
            let finished = reactor.timeout(DEADLINE, body(client)).await;
            finished.expect("the test finishes in time");
            Ok::<(), ClientError>(())
        }
    });
    thread.unwrap().join().pop().unwrap().unwrap()
}

pub(crate) fn connect(file: &str) -> Result<(), ClientError> {
    run(file, async |_: Client| {})
}

/// Uses the admin, producer, coordinator and fetch connections.
async fn produce_and_consume(client: Client) {
    let topic = new_topic(&client, 1).await;
    fill(&client, &topic, &["a", "b"]).await;
    let member = Member::subscribe(&client, &topic, &[]);
    let mut count = 0;
    while count < 2 {
        count += member.consumer.poll(POLL_TIMEOUT).await.unwrap().len();
    }
    assert_eq!(count, 2);
}

#[track_caller]
fn assert_rejected(result: Result<(), ClientError>, expected: &str) {
    let error = result.unwrap_err();
    assert!(
        error.is_authentication_failure() && !error.is_retriable(),
        "{error}"
    );
    assert!(error.to_string().contains(expected), "{error}");
}

#[test]
fn every_mechanism_produces_and_consumes_with_and_without_tls() {
    let site = Site::start(&[]);
    let token = site.key.sign(&claims(in_seconds(600)));
    let tokens = Endpoint::start(&json!({ "access_token": token }).to_string());
    let logins = ["PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512"].map(|it| login(it, "alice", "secret"));
    for listener in ["SASL_PLAINTEXT", "SASL_SSL"] {
        for login in logins.iter().chain([&oauth_login(&tokens)]) {
            run(&site.file(listener, login), produce_and_consume).unwrap();
        }
    }
    // All connections of a client share one token.
    assert_eq!(tokens.requests().len(), 2);
    assert_eq!(site.count(Counter::AuthenticationsFailed), 0);
}

#[test]
fn librdkafka_properties_select_sasl_and_client_certificates() {
    let site = Site::start(&[]);
    let subject = Subject {
        common_name: "alice",
        hosts: &[],
        validity: Validity::Days(1),
    };
    let issued = site.authority.issue(&subject).unwrap();
    let ca = site.write("ca.crt", site.authority.certificate_pem());
    let sasl = format!(
        "metadata.broker.list={}\nsecurity.protocol=sasl_ssl\nssl.ca.location={ca}\n\
         sasl.mechanisms=SCRAM-SHA-256\nsasl.username=alice\nsasl.password=secret\n",
        site.address("SASL_SSL")
    );
    let mutual = format!(
        "bootstrap.servers={}\nsecurity.protocol=ssl\nssl.ca.location={ca}\n\
         ssl.certificate.location={}\nssl.key.location={}\n",
        site.address("SSL"),
        site.write("alice.crt", &issued.certificate_pem),
        site.write("alice.key", &issued.key_pem)
    );
    assert_eq!([connect(&sasl), connect(&mutual)], [Ok(()), Ok(())]);
}

#[test]
fn wrong_passwords_and_unknown_users_fail_alike_after_one_attempt() {
    let site = Site::start(&[]);
    for mechanism in ["PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512"] {
        let attempt =
            |user, password| connect(&site.file("SASL_SSL", &login(mechanism, user, password)));
        let wrong = attempt("alice", "hunter2");
        assert_eq!(wrong, attempt("mallory", "secret"));
        assert!(!format!("{wrong:?}").contains("hunter2"));
        assert_rejected(wrong, "SASL_AUTHENTICATION_FAILED (58)");
    }
    assert_eq!(site.count(Counter::AuthenticationsFailed), 6);
}

#[test]
fn expired_unsigned_forged_and_foreign_tokens_are_rejected() {
    let site = Site::start(&[]);
    let valid = claims(in_seconds(600));
    let with = |name: &str, value: &str| {
        let mut claims = valid.clone();
        claims[name] = value.into();
        site.key.sign(&claims)
    };
    assert_eq!(site.connect_with_token(&site.key.sign(&valid)), Ok(()));
    for token in [
        site.key.sign(&claims(in_seconds(-60))),
        unsigned(&json!({"alg": "none"}), &valid) + ".",
        SigningKey::new("ES256", "k1").sign(&valid),
        with("iss", "foreign"),
        with("aud", "another cluster"),
    ] {
        assert_rejected(site.connect_with_token(&token), "invalid_token");
    }
    assert_eq!(site.count(Counter::AuthenticationsFailed), 5);
}

#[test]
fn the_broker_follows_a_key_rotation() {
    let site = Site::start(&[]);
    let (new, claims) = (SigningKey::new("EdDSA", "k2"), claims(in_seconds(600)));
    site.jwks.respond(200, &key_set(&[&new]));
    eventually("the new key is accepted", || {
        site.connect_with_token(&new.sign(&claims)).ok()
    });
    assert_rejected(
        site.connect_with_token(&site.key.sign(&claims)),
        "invalid_token",
    );
}

#[test]
fn a_token_endpoint_outage_is_retriable_and_a_wrong_secret_is_not() {
    let (site, tokens) = (Site::start(&[]), Endpoint::start(""));
    let file = site.file("SASL_PLAINTEXT", &oauth_login(&tokens));
    tokens.respond(503, "");
    assert!(connect(&file).unwrap_err().is_retriable());
    tokens.respond(401, r#"{"error":"invalid_client"}"#);
    assert_rejected(connect(&file), "invalid_client");
}

#[test]
fn connections_re_authenticate_until_the_password_changes() {
    let site = Site::start(&["connections.max.reauth.ms=4000"]);
    let file = site.file("SASL_SSL", &login("SCRAM-SHA-512", "alice", "secret"));
    let body = async |client: Client| {
        let node = *client.view().brokers.keys().next().unwrap();
        let (reactor, connection) = (client.reactor(), client.open(node).await.unwrap());
        let request = MetadataRequest::default();
        // The time that passes is the subject here: the connection is idle beyond its session.
        reactor.sleep(Duration::from_millis(4100)).await;
        let [first, second] = [(); 2].map(|()| connection.call(12, &request));
        let (first, second) = futures_lite::future::zip(first, second).await;
        assert_eq!(first.unwrap().brokers, second.unwrap().brokers);
        let admin = Admin::new(&client);
        let changed = admin.set_scram_credential("alice", ScramMechanism::Sha512, "new", 4096);
        changed.await.unwrap();
        reactor.sleep(Duration::from_millis(4100)).await;
        let late = connection.call(12, &request).await;
        assert_rejected(late.map(|_| ()), "SASL_AUTHENTICATION_FAILED");
    };
    run(&file, body).unwrap();
    assert!(site.count(Counter::Reauthentications) >= 1);
}

#[test]
fn bad_certificates_are_not_retried() {
    let site = Site::start(&[]);
    let login = login("PLAIN", "alice", "secret");
    let foreign = Authority::new("Foreign CA").unwrap();
    let foreign = site.write("foreign.pem", foreign.certificate_pem());
    let untrusted = format!("{login}\nssl.truststore.location={foreign}");
    assert_rejected(connect(&site.file("SASL_SSL", &untrusted)), "certificate");
    let port = site.address("SASL_SSL").port();
    let other_name = format!("{login}\nbootstrap.servers=localhost:{port}");
    assert_rejected(connect(&site.file("SASL_SSL", &other_name)), "localhost");
    let unchecked = format!("{other_name}\nssl.endpoint.identification.algorithm=none");
    assert_eq!(connect(&site.file("SASL_SSL", &unchecked)), Ok(()));
    assert_rejected(connect(&site.file("SSL", "")), "certificate");
}

#[test]
fn a_client_with_the_wrong_protocol_gets_a_hint() {
    let site = Site::start(&[]);
    let login = login("PLAIN", "alice", "secret");
    for (listener, protocol, hint) in [
        (
            "SASL_SSL",
            "PLAINTEXT",
            "set security.protocol to SSL or SASL_SSL",
        ),
        (
            "SASL_SSL",
            "SASL_PLAINTEXT",
            "set security.protocol to SSL or SASL_SSL",
        ),
        ("SASL_SSL", "SSL", "set security.protocol=SASL_SSL"),
        (
            "SASL_PLAINTEXT",
            "PLAINTEXT",
            "set security.protocol=SASL_PLAINTEXT",
        ),
        (
            "SASL_PLAINTEXT",
            "SASL_SSL",
            "to PLAINTEXT or SASL_PLAINTEXT",
        ),
        (
            "PLAINTEXT",
            "SASL_PLAINTEXT",
            "set security.protocol=PLAINTEXT",
        ),
    ] {
        let file = site.file(listener, &format!("{login}\nsecurity.protocol={protocol}"));
        let error = connect(&file).unwrap_err().to_string();
        assert!(error.contains(hint), "{protocol} on {listener}: {error}");
    }
}

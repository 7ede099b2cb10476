//! What a connection may do before it has authenticated, and the states of SASL on the wire.

use bytes::Bytes;
use kafka_protocol::messages::{
    ApiVersionsRequest, MetadataRequest, SaslAuthenticateRequest, SaslAuthenticateResponse,
    SaslHandshakeRequest,
};
use ringlog_protocol::{APIS, Api};

use crate::broker::TestBroker;
use crate::monitoring::metrics::page;
use crate::topics::{text, works};
use crate::wire::{Outcome, Wire};

const UNSUPPORTED_SASL_MECHANISM: i16 = 33;
const ILLEGAL_SASL_STATE: i16 = 34;
const SASL_AUTHENTICATION_FAILED: i16 = 58;

/// The only listener has SASL PLAIN. A user's password is `NAME-secret`.
pub(crate) const SETTINGS: [&str; 6] = [
    "listeners=SASL_PLAINTEXT://127.0.0.1:0",
    "security.inter.broker.protocol=SASL_PLAINTEXT",
    "sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-256",
    "sasl.mechanism.inter.broker.protocol=PLAIN",
    "listener.name.sasl_plaintext.plain.sasl.jaas.config=\
     org.apache.kafka.common.security.plain.PlainLoginModule required \
     user_alice=\"alice-secret\" user_bob=\"bob-secret\";",
    "connection.failed.authentication.delay.ms=0",
];

/// Starts a broker with [`SETTINGS`].
pub(crate) fn start(more: &[&str]) -> TestBroker {
    TestBroker::start(&[&SETTINGS[..], more].concat())
}

pub(crate) fn handshake(wire: &mut Wire, version: i16, mechanism: &str) -> i16 {
    let request = SaslHandshakeRequest::default().with_mechanism(text(mechanism));
    wire.call(version, &request).error_code
}

pub(crate) fn authenticate(
    wire: &mut Wire,
    user: &str,
    password: &str,
) -> SaslAuthenticateResponse {
    let token = Bytes::from(format!("\0{user}\0{password}"));
    wire.call(
        2,
        &SaslAuthenticateRequest::default().with_auth_bytes(token),
    )
}

pub(crate) fn log_in(broker: &TestBroker, user: &str) -> Wire {
    let mut wire = broker.connect();
    assert_eq!(handshake(&mut wire, 1, "PLAIN"), 0);
    let response = authenticate(&mut wire, user, &format!("{user}-secret"));
    assert_eq!(response.error_code, 0);
    wire
}

fn framed(content: &[u8]) -> Vec<u8> {
    [&(content.len() as u32).to_be_bytes()[..], content].concat()
}

fn is_closed(wire: &mut Wire) -> bool {
    matches!(wire.read(), Outcome::Closed)
}

fn total(broker: &TestBroker, name: &str) -> f64 {
    page(broker.info().metrics_address.unwrap()).sum(name, &[])
}

#[test]
fn every_api_is_rejected_before_authentication() {
    let broker = start(&[]);
    let mut rejected = 0;
    for (row, has_handshake) in APIS.iter().flat_map(|row| [(row, false), (row, true)]) {
        let is_allowed = if has_handshake {
            row.key == Api::SaslAuthenticate
        } else {
            matches!(row.key, Api::ApiVersions | Api::SaslHandshake)
        };
        for version in row.served.iter().filter(|_| !is_allowed) {
            let mut wire = broker.connect();
            if has_handshake {
                assert_eq!(handshake(&mut wire, 1, "PLAIN"), 0);
            }
            // A header with a null client ID. The body is not read.
            let rest = [0, 0, 0, 1, 0xff, 0xff, 0];
            let (key, version) = (row.key.code().to_be_bytes(), version.to_be_bytes());
            wire.write(&framed(&[&key[..], &version, &rest].concat()));
            assert!(is_closed(&mut wire), "{} {version:?}", row.name);
            rejected += 1;
        }
    }
    // The counters show that authentication closed them, and not the missing bodies.
    let failures = total(&broker, "ringlog_authentication_failures_total");
    assert_eq!(failures, f64::from(rejected));
    assert_eq!(total(&broker, "ringlog_requests_malformed_total"), 0.0);
    works(&mut log_in(&broker, "alice"), "t");
}

#[test]
fn a_request_pipelined_after_a_wrong_password_is_not_served() {
    let broker = start(&[]);
    let mut wire = broker.connect();
    assert_eq!(handshake(&mut wire, 1, "PLAIN"), 0);
    let attempt = |password: &str| {
        SaslAuthenticateRequest::default().with_auth_bytes(format!("\0alice\0{password}").into())
    };
    let (wrong, sent) = wire.frame(2, &attempt("wrong"));
    let (right, _) = wire.frame(2, &attempt("alice-secret"));
    let (metadata, _) = wire.frame(12, &MetadataRequest::default());
    wire.write(&[wrong, right, metadata].concat());
    assert_eq!(wire.receive(sent).error_code, SASL_AUTHENTICATION_FAILED);
    assert!(is_closed(&mut wire));
    assert_eq!(total(&broker, "ringlog_authentications_total"), 0.0);
}

#[test]
fn a_mechanism_that_is_not_enabled_gets_the_enabled_ones() {
    let broker = start(&[]);
    let mut wire = broker.connect();
    let request = SaslHandshakeRequest::default().with_mechanism(text("GSSAPI"));
    let response = wire.call(1, &request);
    assert_eq!(response.error_code, UNSUPPORTED_SASL_MECHANISM);
    assert_eq!(response.mechanisms, [text("PLAIN"), text("SCRAM-SHA-256")]);
    assert!(is_closed(&mut wire));
}

#[test]
fn tokens_follow_a_version_0_handshake_without_headers() {
    let broker = start(&[]);
    for (password, is_right) in [("alice-secret", true), ("x", false)] {
        let mut wire = broker.connect();
        assert_eq!(handshake(&mut wire, 0, "PLAIN"), 0);
        wire.write(&framed(format!("\0alice\0{password}").as_bytes()));
        assert_eq!(wire.read_size(), is_right.then_some(0));
        if is_right {
            works(&mut wire, "t");
        }
    }
}

#[test]
fn frames_requests_and_time_are_limited_before_authentication() {
    let broker = start(&["sasl.server.max.receive.size=100000"]);
    let mut wire = broker.connect();
    wire.write(&65_537_u32.to_be_bytes());
    assert!(is_closed(&mut wire));

    let mut wire = broker.connect();
    assert_eq!(handshake(&mut wire, 1, "PLAIN"), 0);
    wire.write(&100_001_u32.to_be_bytes());
    assert!(is_closed(&mut wire));
    assert_eq!(total(&broker, "ringlog_requests_malformed_total"), 2.0);

    let mut wire = broker.connect();
    assert_eq!(handshake(&mut wire, 1, "PLAIN"), 0);
    let response = authenticate(&mut wire, "alice", &"x".repeat(90_000));
    assert_eq!(response.error_code, SASL_AUTHENTICATION_FAILED);

    let mut wire = broker.connect();
    let responses = (0..100).map_while(|_| {
        let sent = wire.send(0, &ApiVersionsRequest::default());
        wire.try_receive(sent)
    });
    assert_eq!(responses.count(), 16);

    let impatient = start(&["authentication.timeout.ms=100"]);
    assert!(is_closed(&mut impatient.connect()));
}

#[test]
fn a_stalled_exchange_gives_way_at_the_limit_and_a_complete_one_does_not() {
    let broker = start(&[
        "shards=1",
        "shard.handshakes.max=1",
        "authentication.timeout.ms=3600000",
    ]);
    let mut established = log_in(&broker, "alice");
    let mut stalled = broker.connect();
    assert_eq!(handshake(&mut stalled, 1, "SCRAM-SHA-256"), 0);
    crate::eventually("a new client is served", || {
        let mut wire = broker.connect();
        let sent = wire.send(0, &ApiVersionsRequest::default());
        wire.try_receive(sent)
    });
    assert!(total(&broker, "ringlog_handshakes_dropped_total") >= 1.0);
    assert!(is_closed(&mut stalled));
    works(&mut established, "t");
}

#[test]
fn sasl_requests_are_illegal_where_no_authentication_is_due() {
    let (open, secured) = (TestBroker::start(&[]), start(&[]));
    for mut wire in [open.connect(), log_in(&secured, "alice")] {
        assert_eq!(handshake(&mut wire, 1, "PLAIN"), ILLEGAL_SASL_STATE);
        let response = authenticate(&mut wire, "bob", "bob-secret");
        assert_eq!(response.error_code, ILLEGAL_SASL_STATE);
        works(&mut wire, "t");
    }
}

#[test]
fn a_session_is_renewed_only_by_the_same_user_and_mechanism() {
    let key = "listener.name.sasl_plaintext.plain.connections.max.reauth.ms";
    let broker = start(&["connections.max.reauth.ms=1", &format!("{key}=600000")]);
    let mut wire = log_in(&broker, "alice");
    assert_eq!(handshake(&mut wire, 1, "PLAIN"), 0);
    let renewed = authenticate(&mut wire, "alice", "alice-secret");
    assert_eq!(renewed.session_lifetime_ms, 600_000);
    works(&mut wire, "t");
    assert_eq!(total(&broker, "ringlog_reauthentications_total"), 1.0);

    assert_eq!(handshake(&mut wire, 1, "PLAIN"), 0);
    let changed = authenticate(&mut wire, "bob", "bob-secret");
    assert_eq!(changed.error_code, SASL_AUTHENTICATION_FAILED);
    assert!(is_closed(&mut wire));

    let mut wire = log_in(&broker, "alice");
    assert_eq!(handshake(&mut wire, 1, "SCRAM-SHA-256"), ILLEGAL_SASL_STATE);
    assert!(is_closed(&mut wire));
}

#[test]
fn an_expired_session_closes_at_its_next_request() {
    let broker = start(&["connections.max.reauth.ms=50"]);
    let mut wire = log_in(&broker, "alice");
    crate::eventually("the session to expire", || {
        let sent = wire.send(12, &MetadataRequest::default());
        wire.try_receive(sent).is_none().then_some(())
    });
    assert_eq!(total(&broker, "ringlog_authentication_failures_total"), 1.0);
}

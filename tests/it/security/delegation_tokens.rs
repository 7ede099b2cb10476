//! Delegation tokens on a single node. `tests/compat/kerberos` compares them with Kafka's, and runs
//! them on a cluster.

use std::path::Path;

use aws_lc_rs::pbkdf2;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use kafka_protocol::messages::create_delegation_token_request::CreatableRenewers;
use kafka_protocol::messages::describe_delegation_token_request::DescribeDelegationTokenOwner;
use kafka_protocol::messages::*;
use ringlog_broker::server::Resource;
use ringlog_protocol::types::AclOperation::Describe;

use crate::broker::{TestBroker, directory};
use crate::eventually;
use crate::process::BrokerProcess;
use crate::security::{acls, listeners, sasl, scram_credentials};
use crate::storage::formats::copy_of;
use crate::topics::{self, text};
use crate::wire::{Outcome, Wire};

type Token = CreateDelegationTokenResponse;

pub(super) const KEY: &str = "delegation.token.secret.key=a-key-to-look-for";
const DAY_MS: i64 = 86_400_000;

const UNSUPPORTED_VERSION: i16 = 35;
const POLICY_VIOLATION: i16 = 44;
const DISABLED: i16 = 61;
const NOT_FOUND: i16 = 62;
const OWNER_MISMATCH: i16 = 63;
const NOT_ALLOWED: i16 = 64;
const DENIED: i16 = 65;
const EXPIRED: i16 = 66;
const INVALID_PRINCIPAL_TYPE: i16 = 67;

const CREATE_TOKENS: i8 = 13;
const DESCRIBE_TOKENS: i8 = 14;

/// An empty `owner` stands for the client.
fn request(owner: &str, renewers: &[&str]) -> CreateDelegationTokenRequest {
    let renewers = renewers.iter().map(|name| {
        CreatableRenewers::default()
            .with_principal_type(text("User"))
            .with_principal_name(text(name))
    });
    CreateDelegationTokenRequest::default()
        .with_owner_principal_type(Some(text("User")))
        .with_owner_principal_name(Some(text(owner)))
        .with_renewers(renewers.collect())
}

pub(super) fn create(wire: &mut Wire, owner: &str, renewers: &[&str]) -> Token {
    let token = wire.call(3, &request(owner, renewers));
    assert_eq!(token.error_code, 0);
    token
}

/// Returns the error code and the expiry time.
fn renew(wire: &mut Wire, token: &Token, period_ms: i64) -> (i16, i64) {
    let request = RenewDelegationTokenRequest::default().with_hmac(token.hmac.clone());
    let response = wire.call(2, &request.with_renew_period_ms(period_ms));
    (response.error_code, response.expiry_timestamp_ms)
}

fn expire(wire: &mut Wire, token: &Token, period_ms: i64) -> i16 {
    let request = ExpireDelegationTokenRequest::default().with_hmac(token.hmac.clone());
    let request = request.with_expiry_time_period_ms(period_ms);
    wire.call(2, &request).error_code
}

fn describe(wire: &mut Wire, owners: Option<&[&str]>) -> DescribeDelegationTokenResponse {
    let owner = |name: &&str| {
        DescribeDelegationTokenOwner::default()
            .with_principal_type(text("User"))
            .with_principal_name(text(name))
    };
    let owners = owners.map(|names| names.iter().map(owner).collect());
    wire.call(
        3,
        &DescribeDelegationTokenRequest::default().with_owners(owners),
    )
}

fn hmacs(wire: &mut Wire) -> Vec<Bytes> {
    let response = describe(wire, None);
    assert_eq!(response.error_code, 0);
    response.tokens.into_iter().map(|it| it.hmac).collect()
}

/// Returns the connection and its session's lifetime.
pub(super) fn log_in(broker: &TestBroker, token: &Token) -> Option<(Wire, i64)> {
    let mut wire = broker.connect();
    let first = format!("n={},r=nonce,tokenauth=true", token.token_id);
    let salted_password = |salt: &[u8], count| {
        let password = STANDARD.encode(&token.hmac);
        let mut salted = [0; 32];
        let algorithm = pbkdf2::PBKDF2_HMAC_SHA256;
        pbkdf2::derive(algorithm, count, salt, password.as_bytes(), &mut salted);
        salted
    };
    let lifetime_ms = scram_credentials::log_in(&mut wire, &first, salted_password)?;
    Some((wire, lifetime_ms))
}

fn error_codes(wire: &mut Wire) -> [i16; 4] {
    [
        wire.call(3, &request("", &[])).error_code,
        renew(wire, &Token::default(), 1).0,
        expire(wire, &Token::default(), 1),
        describe(wire, None).error_code,
    ]
}

#[test]
fn a_token_logs_in_as_its_owner_until_it_is_removed() {
    let mut broker = acls::start(&[KEY]);
    let admin = &mut acls::admin(&broker);
    topics::create(admin, "own", 1, &[]);
    topics::create(admin, "other", 1, &[]);
    acls::add(admin, [acls::allow(Describe, Resource::Topic("own"))]);
    let token = create(&mut acls::user(&broker), "", &[]);
    assert_eq!(token.expiry_timestamp_ms - token.issue_timestamp_ms, DAY_MS);
    let super_user = "super.users=User:alice";
    broker.restart(
        &[
            &listeners::SETTINGS[..],
            &[KEY, acls::AUTHORIZER, super_user],
        ]
        .concat(),
    );

    let (mut worker, lifetime_ms) = log_in(&broker, &token).unwrap();
    assert!((1..=DAY_MS).contains(&lifetime_ms));
    assert_eq!(acls::visible_topics(&mut worker), ["own"]);
    assert_eq!(error_codes(&mut worker), [NOT_ALLOWED; 4]);
    assert!(log_in(&broker, &token.clone().with_hmac(vec![0; 64].into())).is_none());
    let file = format!(
        "bootstrap.servers={}\nsecurity.protocol=SASL_PLAINTEXT\nsasl.mechanism=SCRAM-SHA-256\n\
         sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required \
         username=\"{}\" password=\"{}\" tokenauth=true;",
        broker.address(),
        token.token_id,
        STANDARD.encode(&token.hmac)
    );
    sasl::connect(&file).unwrap();
    sasl::connect(&file.replace("tokenauth=true", "")).unwrap_err();

    let owner = &mut acls::user(&broker);
    assert_eq!(expire(owner, &token, -1), 0);
    assert!(log_in(&broker, &token).is_none());
    assert_eq!(worker.read(), Outcome::Closed);
    assert_eq!(renew(owner, &token, 1).0, NOT_FOUND);
}

#[test]
fn only_the_owner_and_the_renewers_change_a_token_and_only_within_its_lifetime() {
    let broker = acls::start(&[KEY]);
    let (alice, bob) = (&mut acls::admin(&broker), &mut acls::user(&broker));
    let own = create(bob, "", &[]);
    assert_eq!(renew(alice, &own, 1).0, OWNER_MISMATCH);
    assert_eq!(expire(alice, &own, -1), OWNER_MISMATCH);
    let (code, expiry_ms) = renew(bob, &own, i64::MAX);
    assert!(code == 0 && expiry_ms < own.issue_timestamp_ms + 2 * DAY_MS);

    let token = bob.call(3, &request("", &["alice"]).with_max_lifetime_ms(DAY_MS / 2));
    assert_eq!(renew(alice, &token, -1), (0, token.max_timestamp_ms));
    assert_eq!(expire(alice, &token, 0), 0);
    eventually("the token expires", || {
        log_in(&broker, &token).is_none().then_some(())
    });
    assert_eq!(renew(bob, &token, DAY_MS).0, EXPIRED);
    assert_eq!(expire(bob, &token, DAY_MS), EXPIRED);
}

#[test]
fn expired_tokens_are_removed() {
    let broker = acls::start(&[KEY, "delegation.token.expiry.check.interval.ms=10"]);
    let bob = &mut acls::user(&broker);
    let kept = create(bob, "", &[]);
    let brief = bob.call(3, &request("", &[]).with_max_lifetime_ms(1));
    assert_eq!(brief.error_code, 0);
    eventually("one token remains", || {
        (hmacs(bob) == [kept.hmac.clone()]).then_some(())
    });
}

#[test]
fn the_tokens_of_other_users_need_acls() {
    let broker = acls::start(&[KEY]);
    let (alice, bob) = (&mut acls::admin(&broker), &mut acls::user(&broker));
    let [of_carol, of_dave] = ["carol", "dave"].map(|owner| create(alice, owner, &[]));
    assert_eq!(bob.call(3, &request("erin", &[])).error_code, DENIED);
    assert!(hmacs(bob).is_empty());

    let on_user = |name, operation| acls::allow_all(Resource::User(name)).with_operation(operation);
    acls::add(alice, [on_user("User:carol", DESCRIBE_TOKENS)]);
    assert_eq!(hmacs(bob), [of_carol.hmac]);
    assert_eq!(bob.call(3, &request("carol", &[])).error_code, DENIED);
    acls::delete_all(alice);
    let on_token = acls::allow(Describe, Resource::DelegationToken(&of_dave.token_id));
    acls::add(alice, [on_token, on_user("User:erin", CREATE_TOKENS)]);
    assert_eq!(hmacs(bob), [of_dave.hmac]);

    let of_erin = create(bob, "erin", &[]);
    let listed = describe(bob, Some(&["erin"])).tokens;
    assert_eq!(listed.len(), 1);
    assert_eq!(listed[0].token_id, of_erin.token_id);
    assert_eq!(listed[0].token_requester_principal_name, text("bob"));
    assert!(describe(bob, Some(&[])).tokens.is_empty());
}

#[test]
fn invalid_requests_create_nothing() {
    let broker = acls::start(&[KEY]);
    let alice = &mut acls::admin(&broker);
    let of_group = request("bob", &[]).with_owner_principal_type(Some(text("Group")));
    assert_eq!(alice.call(3, &of_group).error_code, INVALID_PRINCIPAL_TYPE);
    let large = request("", &["renewer"; 200]);
    assert_eq!(alice.call(3, &large).error_code, POLICY_VIOLATION);
    assert!(hmacs(alice).is_empty());
}

#[test]
fn tokens_need_a_key_an_authenticated_client_and_a_finalized_upgrade() {
    let without_key = acls::start(&[]);
    assert_eq!(error_codes(&mut acls::user(&without_key)), [DISABLED; 4]);
    let open = TestBroker::start(&[KEY]);
    assert_eq!(error_codes(&mut open.connect()), [NOT_ALLOWED; 4]);

    let sample = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/data/level-3/single");
    let directory = copy_of(Path::new(sample));
    let settings = [&listeners::SETTINGS[..], &[KEY]].concat();
    let upgraded = BrokerProcess::start(directory.path(), &settings);
    let wire = &mut upgraded.connect();
    assert_eq!(listeners::handshake(wire, 1, "PLAIN"), 0);
    listeners::authenticate(wire, "bob", "bob-secret");
    let waits = UNSUPPORTED_VERSION;
    assert_eq!(error_codes(wire), [waits, waits, waits, 0]);
}

#[test]
fn the_audit_log_has_changes_and_failed_logins_but_no_token() {
    let directory = directory();
    let path = directory.path().join("audit.log");
    let broker = acls::start(&[KEY, &format!("audit.log.file={}", path.display())]);
    let bob = &mut acls::user(&broker);
    let token = create(bob, "", &[]);
    assert!(log_in(&broker, &token.clone().with_hmac(vec![0; 64].into())).is_none());
    assert_eq!(renew(bob, &token, 1).0, 0);
    assert_eq!(expire(bob, &token, -1), 0);
    assert!(log_in(&broker, &token).is_none());
    let read = || std::fs::read_to_string(&path).unwrap();
    let log = eventually("the last entry is written", || {
        Some(read()).filter(|log| log.contains("not exist"))
    });
    for api in ["Create", "Renew", "Expire"] {
        assert!(log.contains(&format!("{api}DelegationToken")), "{log}");
    }
    assert!(log.contains("wrong HMAC"), "{log}");
    for secret in [
        &*token.token_id,
        &STANDARD.encode(&token.hmac),
        "to-look-for",
    ] {
        assert!(!log.contains(secret), "{log}");
    }
}

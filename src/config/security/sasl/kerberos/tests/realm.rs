//! Whole exchanges, which make every call to the library. `tests/long/sanitize` runs them with a
//! KDC.

use super::properties;
use crate::security::files::now_seconds;
use crate::security::sasl::{Rejection, SaslClient, SaslServer, Step};

const HOST: &str = "localhost";

/// Returns a file in the KDC's directory.
fn file(name: &str) -> String {
    let directory = std::env::var("RINGLOG_TEST_KDC").expect("the directory of a KDC");
    format!("{directory}/{name}")
}

fn keytab_entry(keytab: &str, principal: &str) -> String {
    format!(
        "useKeyTab=true keyTab={:?} principal={principal:?}",
        file(keytab)
    )
}

fn client(entry: &str) -> SaslClient {
    SaslClient::load(&properties(entry, &[]), "GSSAPI").unwrap()
}

fn server() -> SaslServer {
    let entry = keytab_entry("kafka_localhost.keytab", "kafka/localhost");
    SaslServer::load(&properties(
        &entry,
        &[("sasl.enabled.mechanisms", "GSSAPI")],
    ))
    .unwrap()
}

fn first_step(token: &[u8]) -> Result<Step, Rejection> {
    let mut exchange = server().start("GSSAPI").unwrap();
    exchange.step(token, 0, &|_, _| None)
}

/// Logs in as `alice`, and returns the first token.
fn log_in(client: &SaslClient, now_ms: i64) -> Vec<u8> {
    client.fetch_ticket(HOST, now_ms).unwrap();
    let (mut initiating, first) = client.start(HOST, now_ms).unwrap();
    let mut accepting = server().start("GSSAPI").unwrap();
    let mut message = first.clone();
    loop {
        match accepting.step(&message, now_ms, &|_, _| None).unwrap() {
            Step::Challenge(challenge) => message = initiating.step(&challenge).unwrap().unwrap(),
            Step::Done { user, response, .. } => {
                assert_eq!(user, "alice");
                assert_eq!(initiating.step(&response).unwrap(), None);
                return first;
            }
        }
    }
}

#[test]
#[ignore = "needs a KDC"]
fn a_keytab_and_a_cache_log_in_and_renew() {
    let cache = format!("useTicketCache=true ticketCache={:?}", file("alice.cache"));
    for entry in [cache, keytab_entry("alice.keytab", "alice")] {
        let (client, now_ms) = (client(&entry), now_seconds() * 1000);
        log_in(&client, now_ms);
        let due_ms = client.ticket_renewal_time(HOST, now_ms).unwrap();
        log_in(&client, due_ms);
        assert!(client.ticket_renewal_time(HOST, due_ms) > Some(due_ms));
    }
}

#[test]
#[ignore = "needs a KDC"]
fn no_change_of_a_token_gets_it_accepted_again() {
    let client = client(&keytab_entry("alice.keytab", "alice"));
    let token = log_in(&client, now_seconds() * 1000);
    let mut replay_count = 0;
    // The unencrypted fields are at the start, and between the ticket and the authenticator.
    for index in 0..token.len() {
        let mut changed = token.clone();
        changed[index] ^= 0x20;
        let rejection = first_step(&changed).unwrap_err();
        assert!(!rejection.is_broker_fault, "{}", rejection.reason);
        replay_count += usize::from(rejection.reason.contains("is a replay"));
    }
    assert!(replay_count > 0, "no change has passed the library");
}

#[test]
#[ignore = "needs a KDC"]
fn failed_requests_name_their_cause() {
    let now_ms = now_seconds() * 1000;
    let alice = client(&keytab_entry("alice.keytab", "alice"));
    let error = alice.fetch_ticket("127.0.0.1", now_ms).unwrap_err();
    assert!(error.to_string().contains("not found"), "{error}");
    let stale = client(&keytab_entry("stale.keytab", "stale"));
    let error = stale.fetch_ticket(HOST, now_ms).unwrap_err();
    assert!(error.to_string().contains("lockout"), "{error}");
}

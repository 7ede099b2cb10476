//! PLAIN and SCRAM.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use super::{PLAIN_MODULE, authenticate, no_credentials, properties};
use crate::security::sasl::scram_exchange::{Challenged, ScramLogin, verify_broker};
use crate::security::sasl::{Rejection, SaslClient, SaslServer, Step};
use crate::security::scram::ScramMechanism::{self, Sha256};
use crate::security::scram::{ScramCredential, salted_password};

// The exchange of RFC 7677, section 3.
const CLIENT_NONCE: &str = "rOprNGfwEbeRWgbNEkqO";
const SERVER_NONCE: &str = "%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0";
const SALT: &str = "W22ZaJ0SNY7soEsUEjb6gQ==";
const PROOF: &str = "dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=";
const SERVER_FINAL: &str = "v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=";

fn server() -> SaslServer {
    let jaas = format!("{PLAIN_MODULE} required user_tim=tanstaaftanstaaf user_Kurt=xipj3plmq;");
    let mechanisms = (
        "sasl.enabled.mechanisms",
        "PLAIN, SCRAM-SHA-256,SCRAM-SHA-512,PLAIN",
    );
    SaslServer::load(&properties(&[
        mechanisms,
        ("plain.sasl.jaas.config", &jaas),
    ]))
    .unwrap()
}

fn client(mechanism: &str, user: &str, password: &str) -> SaslClient {
    let login = [("sasl.username", user), ("sasl.password", password)];
    SaslClient::load(&properties(&login), mechanism).unwrap()
}

fn rfc_salted_password() -> Vec<u8> {
    salted_password(Sha256, "pencil", &STANDARD.decode(SALT).unwrap(), 4096)
}

fn challenge(first: &str) -> Result<(Challenged, Vec<u8>), Rejection> {
    let salt = STANDARD.decode(SALT).unwrap();
    let stored = ScramCredential::from_salted_password(Sha256, &rfc_salted_password(), &salt, 4096);
    let users = |_, _: &str| Some(stored.clone());
    Challenged::new(Sha256, first.as_bytes(), SERVER_NONCE, &users, &|_, _| None)
}

/// Sends a client-final message with a correct proof over `without_proof`.
fn finish(header: &str, without_proof: &str) -> Result<Step, Rejection> {
    let bare = format!("n=user,r={CLIENT_NONCE}");
    let (state, server_first) = challenge(&format!("{header}{bare}"))?;
    let transcript = [bare.as_bytes(), &server_first, without_proof.as_bytes()].join(&b',');
    let key = Sha256.client_key(&rfc_salted_password());
    let signature = Sha256.hmac(&Sha256.hash(&key), &transcript);
    let proof: Vec<u8> = key.iter().zip(signature).map(|(a, b)| a ^ b).collect();
    state.finish(format!("{without_proof},p={}", STANDARD.encode(proof)).as_bytes())
}

#[test]
fn only_enabled_mechanisms_start() {
    let server = server();
    assert_eq!(
        server.mechanisms(),
        ["PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512"]
    );
    assert!(server.start("OAUTHBEARER").is_none() && server.start("plain").is_none());
}

#[test]
fn incomplete_listener_settings_are_rejected() {
    for (mechanisms, jaas, expected) in [
        ("GSSAPI,PLAIN", "", "Kerberos (GSSAPI"),
        ("", "", "no mechanism is enabled"),
        ("SCRAM-SHA-1", "", "unknown SASL mechanism"),
        ("PLAIN", "", "has no users"),
        (
            "SCRAM-SHA-256",
            "com.example.Ldap required;",
            "module is not supported",
        ),
    ] {
        let pairs = [
            ("sasl.enabled.mechanisms", mechanisms),
            ("sasl.jaas.config", jaas),
        ];
        let error = SaslServer::load(&properties(&pairs)).err().unwrap();
        assert!(error.to_string().contains(expected), "{error}");
    }
}

#[test]
fn plain_follows_rfc_4616_with_kafkas_messages() {
    let server = server();
    let step = |message: &str| {
        let mut exchange = server.start("PLAIN").unwrap();
        exchange.step(message.as_bytes(), 0, &no_credentials)
    };
    let done = Step::Done {
        response: Vec::new(),
        user: "tim".to_owned(),
        expires_at_ms: None,
    };
    assert_eq!(step("\0tim\0tanstaaftanstaaf"), Ok(done.clone()));
    assert_eq!(step("tim\0tim\0tanstaaftanstaaf"), Ok(done));
    for (message, expected) in [
        ("Ursel\0Kurt\0xipj3plmq", "different from username"),
        ("\0tim\0tanstaaf", "Invalid username or password"),
        ("\0tim\0xipj3plmq", "Invalid username or password"),
        ("\0tom\0tanstaaftanstaaf", "Invalid username or password"),
        ("\0\0password", "username not specified"),
        ("\0tim\0", "password not specified"),
        ("", "expected 3 tokens, got 1"),
        ("\0tim\0tanstaaftanstaaf\0", "expected 3 tokens, got 4"),
    ] {
        let rejection = step(message).unwrap_err();
        assert!(rejection.message.ends_with(expected), "{rejection:?}");
        assert!(!format!("{rejection:?}").contains("tanstaaf"));
    }
    let logged = step(&format!("\0a\n{}\0x", "b".repeat(999))).unwrap_err();
    assert!(
        logged
            .user
            .is_some_and(|it| it.len() < 256 && !it.contains('\n'))
    );
}

#[test]
fn both_scram_sides_match_rfc_7677() {
    let login = ScramLogin::new(Sha256, "user", "pencil");
    let first = format!("n,,n=user,r={CLIENT_NONCE}");
    assert_eq!(login.first_message(CLIENT_NONCE), first.as_bytes());
    let (state, server_first) = challenge(&first).unwrap();
    let nonce = format!("{CLIENT_NONCE}{SERVER_NONCE}");
    assert_eq!(
        server_first,
        format!("r={nonce},s={SALT},i=4096").as_bytes()
    );
    let (last, signature) = login.prove(CLIENT_NONCE, &server_first).unwrap();
    assert_eq!(last, format!("c=biws,r={nonce},p={PROOF}").as_bytes());
    let Ok(Step::Done { response, user, .. }) = state.finish(&last) else {
        panic!("the proof is correct");
    };
    assert_eq!(
        (response.as_slice(), &*user),
        (SERVER_FINAL.as_bytes(), "user")
    );
    assert_eq!(verify_broker(&response, &signature), Ok(()));
    for wrong in [&format!("v={PROOF}"), "v=", "e=other-error", ""] {
        assert!(verify_broker(wrong.as_bytes(), &signature).is_err());
    }
}

#[test]
fn scram_gives_one_message_for_unknown_users_and_wrong_passwords() {
    let (server, user) = (server(), "a=2C,b \u{e9}");
    for mechanism in ScramMechanism::ALL {
        let stored = ScramCredential::from_password(mechanism, "secret", 4096);
        let lookup = |wanted: ScramMechanism, name: &str| {
            (wanted == mechanism && name == user).then(|| stored.clone())
        };
        let attempt = |user, password| {
            authenticate(
                &server,
                &client(mechanism.name(), user, password),
                0,
                &lookup,
            )
        };
        assert_eq!(attempt(user, "secret"), Ok(user.to_owned()));
        let wrong = attempt(user, "guess").unwrap_err();
        let unknown = attempt("other", "secret").unwrap_err();
        assert_eq!(wrong.message, unknown.message);
        assert_eq!(wrong.reason, "wrong password");
    }
}

#[test]
fn a_client_follows_a_changed_salt() {
    let (server, client) = (server(), client("SCRAM-SHA-256", "alice", "secret"));
    for _ in 0..2 {
        let stored = ScramCredential::from_password(Sha256, "secret", 4096);
        assert!(authenticate(&server, &client, 0, &|_, _| Some(stored.clone())).is_ok());
    }
}

#[test]
fn a_recorded_scram_exchange_cannot_be_replayed() {
    let stored = ScramCredential::from_password(Sha256, "secret", 4096);
    let lookup = |_: ScramMechanism, _: &str| Some(stored.clone());
    let (mut connecting, first) = client("SCRAM-SHA-256", "a", "secret")
        .start("broker", 0)
        .unwrap();
    let server = server();
    let [mut original, mut replay] = [(); 2].map(|()| server.start("SCRAM-SHA-256").unwrap());
    let Ok(Step::Challenge(challenge)) = original.step(&first, 0, &lookup) else {
        panic!("the first message is valid");
    };
    let last = connecting.step(&challenge).unwrap().unwrap();
    assert!(original.step(&last, 0, &lookup).is_ok());
    assert!(original.step(&last, 0, &lookup).is_err());
    assert!(replay.step(&first, 0, &lookup).is_ok());
    assert!(replay.step(&last, 0, &lookup).is_err());
}

#[test]
fn scram_checks_the_nonce_and_the_channel_binding() {
    let nonce = format!("{CLIENT_NONCE}{SERVER_NONCE}");
    let with_id = STANDARD.encode("n,a=user,");
    for (header, last, is_accepted) in [
        ("n,,", format!("c=biws,r={nonce},extension=1"), true),
        // librdkafka before 2.6.1
        ("n,,", format!("c=biws,r={CLIENT_NONCE}{nonce}"), true),
        ("n,a=user,", format!("c={with_id},r={nonce}"), true),
        ("n,a=user,", format!("c=biws,r={nonce}"), true),
        ("n,a=admin,", format!("c=biws,r={nonce}"), false),
        ("n,,", format!("c={with_id},r={nonce}"), false),
        ("n,,", format!("c=biws,r={CLIENT_NONCE}"), false),
        ("n,,", format!("c=biws,r=x{nonce}"), false),
    ] {
        assert_eq!(
            finish(header, &last).is_ok(),
            is_accepted,
            "{header} {last}"
        );
    }
}

#[test]
fn invalid_scram_first_messages_are_rejected() {
    assert!(challenge("n,,n=user,r=abc,unknown=extension").is_ok());
    for first in [
        "p=tls-unique,,n=user,r=abc",
        "n,,m=mandatory,n=user,r=abc",
        "n,,n=,r=abc",
        "n,,n=a=b,r=abc",
        "n,,n=user,r=",
        "n,,n=user,r=abc,",
        "n,,n=user,r=abc,tokenauth=true",
        &format!("n,,n=user,r={}", "a".repeat(5000)),
    ] {
        assert!(challenge(first).is_err(), "{first}");
    }
}

#[test]
fn the_client_bounds_the_iterations_and_checks_the_nonce() {
    let login = ScramLogin::new(Sha256, "user", "pencil");
    for (nonce, iterations, expected) in [
        ("abcdef", "4095", "4095 SCRAM iterations"),
        ("abcdef", "2147483647", "2147483647 SCRAM iterations"),
        ("abcdef", "99999999999", "malformed"),
        ("abc", "4096", "nonce"),
        ("xyzdef", "4096", "nonce"),
    ] {
        let challenge = format!("r={nonce},s={SALT},i={iterations}");
        let error = login.prove("abc", challenge.as_bytes()).unwrap_err();
        assert!(error.to_string().contains(expected), "{error}");
    }
}

#[test]
fn plain_accepts_non_ascii_text_as_java_reads_it_from_a_properties_file() {
    let jaas = format!("{PLAIN_MODULE} required user_jörg=\"päss\";");
    let settings = [
        ("sasl.enabled.mechanisms", "PLAIN"),
        ("sasl.jaas.config", &jaas),
    ];
    let server = SaslServer::load(&properties(&settings)).unwrap();
    for (name, password, expected) in [
        ("jörg", "päss", Some("jörg")),
        ("jÃ¶rg", "pÃ¤ss", Some("jörg")),
        ("jörg", "pass", None),
        ("jörg", "p\u{fffd}ss", None),
    ] {
        let login = properties(&[("sasl.username", name), ("sasl.password", password)]);
        let client = SaslClient::load(&login, "PLAIN").unwrap();
        let user = authenticate(&server, &client, 0, &no_credentials).ok();
        assert_eq!(user.as_deref(), expected, "{password}");
    }
}

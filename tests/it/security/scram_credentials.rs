//! The SCRAM credential APIs and `ringlog format --add-scram`. `sasl` tests logging in, and `acls`
//! a cluster.

use std::num::NonZeroU32;
use std::path::Path;
use std::process::Output;

use aws_lc_rs::{digest, hmac};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use kafka_protocol::messages::alter_user_scram_credentials_request::{
    ScramCredentialDeletion, ScramCredentialUpsertion,
};
use kafka_protocol::messages::describe_user_scram_credentials_request::UserName;
use kafka_protocol::messages::{
    AlterUserScramCredentialsRequest, DescribeUserScramCredentialsRequest, SaslAuthenticateRequest,
};
use nix::sys::signal::Signal;
use ringlog_broker::server::Resource;

use crate::broker::{TestBroker, directory};
use crate::commands::log_files::log;
use crate::process::{BrokerProcess, start_in_vain};
use crate::program::ringlog;
use crate::security::acls::{self, AUTHORIZER};
use crate::security::client_quotas::{self, PRODUCE};
use crate::security::listeners;
use crate::storage::formats::{copy, copy_of};
use crate::topics::text;
use crate::wire::Wire;

pub(crate) const SHA_256: i8 = 1;
pub(crate) const SHA_512: i8 = 2;

/// The salt of every credential that [`set`] creates.
pub(crate) const SALT: &str = "a-salt-to-look-for";
pub(super) const SALTED_PASSWORD: [u8; 32] = [7; 32];

const UNSUPPORTED_SASL_MECHANISM: i16 = 33;
const RESOURCE_NOT_FOUND: i16 = 91;
const DUPLICATE_RESOURCE: i16 = 92;
const UNACCEPTABLE_CREDENTIAL: i16 = 93;

const SAMPLE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/data/format-2-security");
const SAMPLE_SETTINGS: [&str; 3] = ["shards=1", AUTHORIZER, "super.users=User:ANONYMOUS"];

fn upsertion(user: &str, mechanism: i8) -> ScramCredentialUpsertion {
    ScramCredentialUpsertion::default()
        .with_name(text(user))
        .with_mechanism(mechanism)
        .with_iterations(4096)
        .with_salt(Bytes::from_static(SALT.as_bytes()))
        .with_salted_password(Bytes::from_static(&SALTED_PASSWORD))
}

/// Returns each user's error code, in the order of their names.
fn alter(
    wire: &mut Wire,
    deletions: &[(&str, i8)],
    upsertions: &[ScramCredentialUpsertion],
) -> Vec<i16> {
    let deletions = deletions.iter().map(|&(user, mechanism)| {
        ScramCredentialDeletion::default()
            .with_name(text(user))
            .with_mechanism(mechanism)
    });
    let request = AlterUserScramCredentialsRequest::default()
        .with_deletions(deletions.collect())
        .with_upsertions(upsertions.to_vec());
    let results = wire.call(0, &request).results;
    results.iter().map(|it| it.error_code).collect()
}

pub(crate) fn set(wire: &mut Wire, user: &str, mechanism: i8) -> i16 {
    alter(wire, &[], &[upsertion(user, mechanism)])[0]
}

/// Sets another password than [`set`] does.
pub(super) fn change(wire: &mut Wire, user: &str, mechanism: i8) -> i16 {
    let changed = upsertion(user, mechanism).with_salted_password(vec![8; 32].into());
    alter(wire, &[], &[changed])[0]
}

/// Logs in with SCRAM-SHA-256 (RFC 5802), and returns the session's lifetime. `first` is the bare
/// client-first message, and `salted_password` gets the salt and the iteration count.
pub(super) fn log_in(
    wire: &mut Wire,
    first: &str,
    salted_password: impl FnOnce(&[u8], NonZeroU32) -> [u8; 32],
) -> Option<i64> {
    assert_eq!(listeners::handshake(wire, 1, "SCRAM-SHA-256"), 0);
    let mut send = |message: String| {
        let request = SaslAuthenticateRequest::default().with_auth_bytes(message.into());
        let sent = wire.send(2, &request);
        wire.try_receive(sent).filter(|it| it.error_code == 0)
    };
    let challenge = send(format!("n,,{first}"))?.auth_bytes;
    let challenge = str::from_utf8(&challenge).unwrap();
    let fields: Vec<&str> = challenge.split(',').map(|it| &it[2..]).collect();
    let salt = STANDARD.decode(fields[1]).unwrap();
    let salted = salted_password(&salt, fields[2].parse().unwrap());
    let sign = |key: &[u8], data: &str| {
        hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), data.as_bytes())
    };
    let client_key = sign(&salted, "Client Key");
    let stored_key = digest::digest(&digest::SHA256, client_key.as_ref());
    let last = format!("c=biws,r={}", fields[0]);
    let signature = sign(stored_key.as_ref(), &format!("{first},{challenge},{last}"));
    let pairs = client_key.as_ref().iter().zip(signature.as_ref());
    let proof: Vec<u8> = pairs.map(|(a, b)| a ^ b).collect();
    Some(send(format!("{last},p={}", STANDARD.encode(proof)))?.session_lifetime_ms)
}

pub(crate) fn delete(wire: &mut Wire, user: &str, mechanism: i8) -> i16 {
    alter(wire, &[(user, mechanism)], &[])[0]
}

/// Returns the user, mechanism and iteration count of each credential.
pub(crate) fn list(wire: &mut Wire) -> Vec<String> {
    let request = DescribeUserScramCredentialsRequest::default().with_users(None);
    let response = wire.call(0, &request);
    assert_eq!(response.error_code, 0);
    let lines = response.results.iter().flat_map(|result| {
        let infos = result.credential_infos.iter();
        infos.map(|it| format!("{} {} {}", result.user, it.mechanism, it.iterations))
    });
    lines.collect()
}

fn format(directory: &Path, credentials: &[&str]) -> Output {
    let mut command = ringlog();
    command.args(["format", "-o", &format!("log.dirs={}", directory.display())]);
    command.args(credentials.iter().flat_map(|it| ["--add-scram", it]));
    command.output().unwrap()
}

#[test]
fn credentials_are_set_replaced_deleted_and_kept_over_a_restart() {
    let mut broker = TestBroker::start(&[]);
    let wire = &mut broker.connect();
    for (user, mechanism) in [("a", SHA_256), ("a", SHA_512), ("b", SHA_256)] {
        assert_eq!(set(wire, user, mechanism), 0);
    }
    let stronger = upsertion("a", SHA_512).with_iterations(16_384);
    assert_eq!(alter(wire, &[("b", SHA_256)], &[stronger]), [0, 0]);
    broker.restart(&[]);
    let wire = &mut broker.connect();
    assert_eq!(list(wire), ["a 1 4096", "a 2 16384"]);
    assert_eq!(delete(wire, "b", SHA_256), RESOURCE_NOT_FOUND);
    let names = ["a", "b", "c", "c"].map(|name| UserName::default().with_name(text(name)));
    let request = DescribeUserScramCredentialsRequest::default().with_users(Some(names.to_vec()));
    let results = wire.call(0, &request).results;
    let codes: Vec<i16> = results.iter().map(|it| it.error_code).collect();
    assert_eq!(codes, [0, RESOURCE_NOT_FOUND, DUPLICATE_RESOURCE]);
}

#[test]
fn an_invalid_change_fails_alone() {
    let broker = TestBroker::start(&[]);
    let wire = &mut broker.connect();
    let (valid, a) = (upsertion("z", SHA_256), || upsertion("a", SHA_256));
    for (invalid, code) in [
        (upsertion("", SHA_256), UNACCEPTABLE_CREDENTIAL),
        (
            upsertion(&"a".repeat(1025), SHA_256),
            UNACCEPTABLE_CREDENTIAL,
        ),
        (upsertion("a", 3), UNSUPPORTED_SASL_MECHANISM),
        (a().with_iterations(4095), UNACCEPTABLE_CREDENTIAL),
        (a().with_iterations(16_385), UNACCEPTABLE_CREDENTIAL),
        (a().with_salt(vec![0; 1025].into()), UNACCEPTABLE_CREDENTIAL),
        (
            a().with_salted_password(Bytes::new()),
            UNACCEPTABLE_CREDENTIAL,
        ),
    ] {
        assert_eq!(alter(wire, &[], &[invalid, valid.clone()]), [code, 0]);
    }
    assert_eq!(
        alter(wire, &[], &[a(), upsertion("a", SHA_512)]),
        [DUPLICATE_RESOURCE]
    );
    assert_eq!(
        alter(wire, &[("z", SHA_256)], &[valid]),
        [DUPLICATE_RESOURCE]
    );
    assert_eq!(list(wire), ["z 1 4096"]);
}

#[test]
fn format_adds_credentials_only_to_the_first_metadata() {
    let (data, other) = (directory(), directory());
    let file = other.path().join("users");
    std::fs::write(
        &file,
        "SCRAM-SHA-512=[name=b,password=x,iterations=8192]\n\n",
    )
    .unwrap();
    let credentials = [
        "SCRAM-SHA-256=[name=a,password=x]",
        &format!("@{}", file.display()),
    ];
    assert!(format(data.path(), &credentials).status.success());
    let mut broker = BrokerProcess::start(data.path(), &[]);
    assert_eq!(list(&mut broker.connect()), ["a 1 4096", "b 2 8192"]);
    assert_eq!(delete(&mut broker.connect(), "a", SHA_256), 0);
    broker.kill();
    let again = format(data.path(), &["SCRAM-SHA-256=[name=c,password=x]"]);
    assert!(again.status.success());
    assert!(String::from_utf8_lossy(&again.stdout).contains("--add-scram has no effect"));
    let broker = BrokerProcess::start(data.path(), &[]);
    assert_eq!(list(&mut broker.connect()), ["b 2 8192"]);
}

#[test]
fn a_bad_argument_or_bootstrap_file_is_an_error() {
    let data = directory();
    let output = format(data.path(), &["SCRAM-SHA-1=[name=a,password=hunter2]"]);
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(
        !output.status.success() && stderr.contains("SCRAM-SHA-256"),
        "{stderr}"
    );
    assert!(!stderr.contains("hunter2"));
    assert_eq!(std::fs::read_dir(data.path()).unwrap().count(), 0);
    assert!(
        format(data.path(), &["SCRAM-SHA-256=[name=a,password=x]"])
            .status
            .success()
    );
    let path = data.path().join("ringlog-bootstrap");
    let mut bytes = std::fs::read(&path).unwrap();
    bytes[20] ^= 1;
    std::fs::write(&path, bytes).unwrap();
    start_in_vain(data.path(), &[], || Ok(())).check(&["ringlog-bootstrap is corrupt"]);
    std::fs::remove_file(path).unwrap();
    assert!(
        format(data.path(), &["SCRAM-SHA-256=[name=b,password=x]"])
            .status
            .success()
    );
    let broker = BrokerProcess::start(data.path(), &[]);
    assert_eq!(list(&mut broker.connect()), ["b 1 4096"]);
}

fn fill_sample(directory: &Path) {
    let formatted = format(directory, &["SCRAM-SHA-256=[name=first,password=secret]"]);
    assert!(formatted.status.success());
    let mut broker = BrokerProcess::start(directory, &SAMPLE_SETTINGS);
    let wire = &mut broker.connect();
    for name in ["kept", "gone"] {
        acls::add(wire, [acls::allow_all(Resource::Topic(name))]);
        assert_eq!(set(wire, name, SHA_512), 0);
        let entity = [("user", Some(name)), ("client-id", None)];
        assert_eq!(
            client_quotas::alter(wire, &entity, &[(PRODUCE, Some(1024.0))]).0,
            0
        );
    }
    assert_eq!(acls::delete(wire, 3, [acls::named("gone")])[0].0, 0);
    assert_eq!(delete(wire, "gone", SHA_512), 0);
    let entity = [("user", Some("gone")), ("client-id", None)];
    assert_eq!(client_quotas::alter(wire, &entity, &[(PRODUCE, None)]).0, 0);
    broker.signal(Signal::SIGTERM);
    assert!(broker.wait().success());
}

fn check_sample(sample: &Path) {
    let properties = std::fs::read_to_string(sample.join("meta.properties")).unwrap();
    assert!(properties.contains("ringlog.format=2\n"), "{properties}");
    assert_eq!(log("verify", &["--deep"], sample).code, Some(0));
    let dump = log("dump", &["--records"], sample).stdout;
    assert!(
        dump.contains("set SCRAM-SHA-512 of \"kept\" with 4096 iterations"),
        "{dump}"
    );
    let hex: String = SALT.bytes().map(|byte| format!("{byte:02x}")).collect();
    assert!(!dump.contains(SALT) && !dump.contains(&hex), "{dump}");
    let directory = copy_of(sample);
    let broker = BrokerProcess::start(directory.path(), &SAMPLE_SETTINGS);
    let wire = &mut broker.connect();
    assert_eq!(acls::list(wire), [acls::allow_all(Resource::Topic("kept"))]);
    assert_eq!(list(wire), ["first 1 4096", "kept 2 4096"]);
    assert_eq!(
        client_quotas::list(wire),
        ["user=kept client-id=* producer_byte_rate=1024"]
    );
}

/// `RINGLOG_SAMPLE` keeps a copy of the directory that this release writes.
#[test]
fn security_records_of_this_release_and_of_the_sample_open() {
    let directory = directory();
    fill_sample(directory.path());
    if let Some(to) = std::env::var_os("RINGLOG_SAMPLE") {
        copy(directory.path(), Path::new(&to));
    }
    check_sample(directory.path());
    check_sample(Path::new(SAMPLE));
}

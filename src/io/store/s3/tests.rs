//! The S3 store against a mock server.

mod environment;
mod mock;
mod roles;
mod servers;

use std::fs;
use std::sync::Arc;
use std::time::Duration;

use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair};
use ringlog_config::{StoreLocation, StoreSettings};
use rustls::ServerConfig;
use rustls::pki_types::PrivateKeyDer;

use super::{ATTEMPTS_MAX, Environment, S3Store};
use crate::store::StoreErrorKind::{Corrupt, Rejected, Unavailable};
use crate::store::StoreRequest;
use crate::store::lanes::BlockingStore;
use crate::store::open::open_in;
use crate::store::progress::Progress;
use crate::store::tests::{Caller, DEADLINE, assert_conforms, assert_fails, settings};
use mock::{Mock, NAMESPACE, Scripted, error, listing, response};

const ATTEMPT_COUNT: usize = ATTEMPTS_MAX as usize;
const KEYS: [(&str, &str); 3] = [
    ("AWS_ACCESS_KEY_ID", "THEKEYID"),
    ("AWS_SECRET_ACCESS_KEY", "the/secret"),
    ("AWS_SESSION_TOKEN", "the+token"),
];

fn environment(variables: &[(&str, &str)]) -> Environment {
    let owned = variables.iter().map(|it| (it.0.into(), it.1.into()));
    Environment(owned.collect())
}

fn abandoned_call() -> Progress {
    let progress = Progress::new(Arc::default());
    progress.abandon();
    progress
}

fn bucket_settings() -> StoreSettings {
    settings(StoreLocation::S3 {
        bucket: "bucket".to_owned(),
        prefix: "p".to_owned(),
    })
}

fn settings_for(mock: &Mock) -> StoreSettings {
    StoreSettings {
        endpoint: Some(format!("http://{}", mock.address)),
        ..bucket_settings()
    }
}

/// Returns a server that holds `t/a`, and a store for it.
fn start() -> (Mock, Caller) {
    let mock = Mock::start(None);
    (mock.state().objects).insert("p/t/a".to_owned(), b"0123456789".to_vec());
    let store = open_in(&settings_for(&mock), environment(&KEYS));
    (mock, Caller::new(store))
}

#[test]
fn conforms_and_reuses_its_connection() {
    for (prefix, url) in [("", "s3://bucket"), ("a/b c", "s3://bucket/a/b c")] {
        let mock = Mock::start(None);
        let mut settings = settings_for(&mock);
        let (bucket, prefix) = ("bucket".to_owned(), prefix.to_owned());
        settings.location = StoreLocation::S3 { bucket, prefix };
        let store = Caller::new(open_in(&settings, environment(&KEYS)));
        assert_eq!(store.url, url);
        assert_conforms(&store);
        let connection_count = mock.state().connection_count;
        store.put("t/a", &[b"12"]).unwrap();
        store.get("t/a", 2).unwrap();
        store.get_range("t/a", 0..1).unwrap();
        store.get("t/b", 2).unwrap_err();
        store.top_level().unwrap();
        store.delete(&["t/a"]).unwrap();
        assert_eq!(mock.state().connection_count, connection_count);
    }
}

#[test]
fn transient_failures_are_retried() {
    let (mock, store) = start();
    let truncated = |mut bytes: Vec<u8>| {
        bytes.truncate(bytes.len() - 3);
        bytes
    };
    for failure in [
        error(503, "SlowDown", "Reduce your request rate."),
        error(400, "RequestTimeout", "The socket was idle."),
        response(429, "", ""),
        response(502, "", "<html>Bad gateway</html>"),
        truncated(response(206, "content-range: bytes 2-7/10\r\n", "xxxxxx")),
        truncated(response(404, "", "<Error><Code>NoSuch")),
        Vec::new(),
    ] {
        mock.reply(1, &failure);
        assert_eq!(store.get_range("t/a", 2..8).unwrap(), "234567");
        assert_eq!(mock.take_request_count(), 2);
    }
    mock.reply(1, &truncated(response(200, "", "xxxxxxxxxx")));
    assert_eq!(store.get("t/a", 10).unwrap(), "0123456789");
    mock.reply(1, &error(400, "BadDigest", "The checksum differs."));
    store.put("t/b", &[b"1", b"2"]).unwrap();
    assert_eq!(mock.state().objects["p/t/b"], b"12");
}

#[test]
fn retries_end_at_their_limit_or_when_the_caller_gives_up() {
    let (mock, store) = start();
    mock.reply(ATTEMPT_COUNT + 1, &error(503, "SlowDown", "Reduce it."));
    let expected = format!(
        "cannot write s3://bucket/p/t/b: http://{} responded with status 503 (SlowDown: Reduce it)",
        mock.address
    );
    assert_fails(store.put("t/b", &[b"1"]), Unavailable, &expected);
    assert_eq!(mock.take_request_count(), ATTEMPT_COUNT);

    let store = S3Store::new("bucket", "p", &settings_for(&mock), environment(&KEYS));
    let keys = vec!["t/a".to_owned()];
    let abandoned = store.execute(&StoreRequest::Delete { keys }, &abandoned_call());
    assert_fails(abandoned, Unavailable, "SlowDown");
    assert_eq!(mock.take_request_count(), 1);
}

#[test]
fn attempt_times_out_on_a_silent_server() {
    let mock = Mock::start(None);
    let mut settings = settings_for(&mock);
    settings.request_timeout = Duration::from_millis(50);
    mock.state().script.push_back(Scripted::Hang);
    let store = S3Store::new("bucket", "p", &settings, environment(&KEYS));
    let keys = vec!["t/a".to_owned()];
    let timed_out = store.execute(&StoreRequest::Delete { keys }, &abandoned_call());
    assert_fails(timed_out, Unavailable, "request.timeout.ms");
}

#[test]
fn stalled_read_is_retried_before_the_request_timeout() {
    let (mock, _) = start();
    let mut settings = settings_for(&mock);
    settings.request_timeout = 10 * DEADLINE;
    mock.state().script.push_back(Scripted::Hang);
    let store = Caller::new(open_in(&settings, environment(&KEYS)));
    let (sender, read) = std::sync::mpsc::channel();
    std::thread::spawn(move || sender.send(store.get_range("t/a", 2..4)));
    assert_eq!(read.recv_timeout(DEADLINE).unwrap().unwrap(), "23");
}

#[test]
fn rejections_name_the_remedy_and_are_not_retried() {
    let (mock, store) = start();
    let redirect = format!("location: http://{}/bucket/p/t/a?a=b\r\n", mock.address);
    let moved = response(301, "x-amz-bucket-region: eu-west-1\r\n", "");
    let wrong_region = "the region &apos;a&apos; is wrong";
    let wrong_region = error(400, "AuthorizationQueryParametersError", wrong_region);
    for (failure, expected) in [
        (error(404, "NoSuchBucket", ""), "create the bucket"),
        (error(403, "AccessDenied", "Denied"), "s3:ListBucket"),
        (error(403, "AccessDenied", "Request has expired"), "clock"),
        (
            error(403, "AccessDenied", "Request is not yet valid"),
            "clock",
        ),
        (
            error(400, "ExpiredToken", "The provided token has expired."),
            "renew",
        ),
        (error(400, "InvalidStorageClass", ""), "storage.class"),
        (error(400, "KMS.DisabledException", ""), "kms:Decrypt"),
        (error(403, "RequestTimeTooSkewed", ""), "clock"),
        (error(403, "InvalidAccessKeyId", ""), "access key ID"),
        (error(403, "SignatureDoesNotMatch", ""), "secret access key"),
        (error(400, "ExpiredToken", ""), "renew the session token"),
        (error(403, "InvalidObjectState", ""), "archive"),
        (error(501, "NotImplemented", ""), "is an S3 API"),
        (
            wrong_region,
            "'a' is wrong); set remote.log.storage.s3.region",
        ),
        (moved, "the bucket is in eu-west-1"),
        (response(307, &redirect, ""), "remote.log.storage.s3.region"),
        (response(404, "", "<html>Not found</html>"), "is an S3 API"),
    ] {
        mock.reply(1, &failure);
        assert_fails(store.get("t/a", 10), Rejected, expected);
        assert_eq!(mock.take_request_count(), 1);
    }
    mock.reply(1, &error(404, "NoSuchKey", ""));
    assert_fails(store.list("t/", None), Rejected, "NoSuchKey");
}

#[test]
fn upload_that_is_rejected_before_its_body_reports_the_rejection() {
    let (mock, store) = start();
    let rejection = |()| Scripted::EarlyReply(error(403, "SignatureDoesNotMatch", ""));
    (mock.state().script).extend([(); ATTEMPT_COUNT].map(rejection));
    let failed = store.put("t/b", &[&vec![0; 16 << 20]]);
    assert_fails(failed, Rejected, "secret access key");
}

#[test]
fn only_the_requested_bytes_are_returned() {
    let (mock, store) = start();
    let partial = |range, body| response(206, &format!("content-range: bytes {range}\r\n"), body);
    for wrong in [
        response(200, "", "0123456789"),
        response(206, "", "234"),
        partial("3-5/10", "345"),
        partial("2-4/10", "2345"),
    ] {
        mock.reply(1, &wrong);
        assert_fails(store.get_range("t/a", 2..5), Rejected, "Range header");
    }
    mock.reply(1, &response(200, "", "012"));
    assert_eq!(store.get_range("t/a", 0..3).unwrap(), "012");
    let chunked = "HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n3\r\n012\r\n0\r\n\r\n";
    mock.reply(2, chunked.as_bytes());
    assert_eq!(store.get("t/a", 3).unwrap(), "012");
    assert_fails(store.get("t/a", 2), Corrupt, "larger than");
}

#[test]
fn deletion_fails_for_errors_in_a_successful_response() {
    let (mock, store) = start();
    let result = |code: &str| {
        let fields = format!("<Key>p/t/a</Key><Code>{code}</Code><Message>m</Message>");
        let body = format!("<DeleteResult {NAMESPACE}><Error>{fields}</Error></DeleteResult>");
        response(200, "", body)
    };
    mock.reply(1, &result("AccessDenied"));
    assert_fails(store.delete(&["t/b", "t/a"]), Rejected, "for p/t/a, ");
    mock.reply(1, &result("NoSuchKey"));
    store.delete(&["t/b"]).unwrap();
    mock.reply(1, &result("InternalError"));
    mock.reply(1, &error(200, "SlowDown", ""));
    store.delete(&["t/a"]).unwrap();
    assert!(mock.state().objects.is_empty());
}

#[test]
fn listing_continues_after_empty_pages_and_skips_folder_markers() {
    let (mock, store) = start();
    mock.reply(1, &listing(&[], false, Some("a+/=")));
    mock.reply(1, &listing(&["p/t/", "p/t/0/"], false, Some("b")));
    mock.reply(1, &listing(&["p/t/0/a"], false, Some("c")));
    let page = store.list("t/", None).unwrap();
    assert_eq!((page.keys, page.is_last), (vec!["t/0/a".to_owned()], false));
    let requests = mock.state().requests.clone();
    let tokens = (requests.iter()).map(|it| it.query.get("continuation-token").map(String::as_str));
    assert_eq!(Vec::from_iter(tokens), [None, Some("a+/="), Some("b")]);
}

#[test]
fn invalid_listing_is_never_taken_for_a_complete_one() {
    let (mock, store) = start();
    for key in ["p/t/a", "p/u/z"] {
        mock.reply(1, &listing(&[key], false, None));
        assert_fails(store.list("t/", Some("t/a")), Rejected, "start-after");
    }
    mock.reply(1, &listing(&[], false, Some("")));
    mock.reply(ATTEMPT_COUNT - 1, &response(200, "", "<html></html>"));
    assert_fails(store.list("t/", None), Unavailable, "invalid document");
    let mut store = S3Store::new("bucket", "p", &settings_for(&mock), environment(&KEYS));
    store.pages_max = 4;
    mock.reply(4, &listing(&[], true, Some("again")));
    let endless = store.execute(&StoreRequest::ListTopLevel, &Progress::new(Arc::default()));
    assert_fails(endless, Unavailable, "did not end within 4 pages");
}

#[test]
fn messages_hold_no_secret_that_a_server_quotes() {
    let (mock, store) = start();
    let quoting = |target: &str| {
        let signature = target.rsplit('=').next().unwrap();
        let quoted = format!("{signature} 'THEKEYID' the/secret\nthe+token {target}");
        error(400, "InvalidRequest", &format!("bad {quoted} request"))
    };
    let page = |target: &str| response(400, "", format!("<html>{target}</html>"));
    let script = [
        Scripted::Echo(Box::new(quoting)),
        Scripted::Echo(Box::new(page)),
    ];
    mock.state().script.extend(script);
    let hidden = format!("(InvalidRequest: bad {}request)", "[hidden] ".repeat(5));
    assert_fails(store.get("t/a", 10), Rejected, &hidden);
    assert_fails(store.get("t/a", 10), Rejected, "status 400; check");
    let request = &mock.state().requests[0];
    assert_eq!(request.query["X-Amz-Security-Token"], "the+token");
}

#[test]
fn nothing_is_sent_without_credentials_and_rotated_ones_are_used_at_once() {
    let (mock, _) = start();
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("credentials");
    let variables = environment(&[("AWS_SHARED_CREDENTIALS_FILE", path.to_str().unwrap())]);
    let store = Caller::new(open_in(&settings_for(&mock), variables));
    assert_fails(store.get("t/a", 10), Rejected, "no S3 credentials");
    assert_eq!(mock.state().connection_count, 0);

    let write = move |id: &str| {
        let text = format!("[default]\naws_access_key_id={id}\naws_secret_access_key=s");
        fs::write(&path, text).unwrap();
    };
    write("first");
    store.get("t/a", 10).unwrap();
    write("second");
    let rotate = move |_: &str| {
        write("third");
        error(400, "ExpiredToken", "")
    };
    (mock.state().script).push_back(Scripted::Echo(Box::new(rotate)));
    store.get("t/a", 10).unwrap();
    let requests = mock.state().requests.clone();
    let ids = (requests.iter()).filter_map(|it| it.query["X-Amz-Credential"].split('/').next());
    assert_eq!(Vec::from_iter(ids), ["first", "second", "third"]);
}

/// Returns a new CA's certificate as PEM, and a configuration for `127.0.0.1` that it has signed.
fn private_ca() -> (String, Arc<ServerConfig>) {
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    (params.distinguished_name).push(rcgen::DnType::CommonName, "CA");
    let ca = CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap();
    let key = KeyPair::generate().unwrap();
    let params = CertificateParams::new(["127.0.0.1".to_owned()]).unwrap();
    let chain = vec![params.signed_by(&key, &ca).unwrap().der().clone()];
    let key = PrivateKeyDer::Pkcs8(key.serialize_der().into());
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let config = ServerConfig::builder_with_provider(provider);
    let config = config.with_safe_default_protocol_versions().unwrap();
    let config = config.with_no_client_auth();
    let config = config.with_single_cert(chain, key).unwrap();
    (ca.pem(), Arc::new(config))
}

#[test]
fn tls_trusts_only_the_configured_ca_and_rereads_it_after_a_failure() {
    let (ca, config) = private_ca();
    let mock = Mock::start(Some(config));
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("ca.pem");
    let mut settings = bucket_settings();
    settings.endpoint = Some(format!("https://{}", mock.address));
    let bundle = [("AWS_CA_BUNDLE", path.to_str().unwrap())];
    let by_variable = Caller::new(open_in(
        &settings,
        environment(&[&KEYS, &bundle[..]].concat()),
    ));
    settings.ca_file = Some(path.clone());
    let store = Caller::new(open_in(&settings, environment(&KEYS)));

    assert_fails(store.top_level(), Rejected, "cannot load the CA file");
    fs::write(&path, "text").unwrap();
    assert_fails(store.top_level(), Rejected, "has no certificate");
    fs::write(&path, private_ca().0).unwrap();
    assert_fails(store.top_level(), Rejected, "s3.ca.location");
    assert_eq!(mock.take_request_count(), 0);
    fs::write(&path, format!("\u{feff}{}", ca.replace('\n', "\r\n"))).unwrap();
    store.put("t/a", &[b"1"]).unwrap();
    assert_eq!(by_variable.get("t/a", 1).unwrap(), "1");
}

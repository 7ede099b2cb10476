//! Which role is selected, and when its credentials are renewed. No test sends a request;
//! `tests/compat/object_stores` does that in a network namespace.

use std::time::Instant;

use rusty_s3::Credentials;

use super::environment::home;
use super::*;
use crate::store::s3::environment::Source;
use crate::store::s3::errors::unavailable;
use crate::store::s3::renewal::{Renewal, Temporary};

const ARN: (&str, &str) = ("AWS_ROLE_ARN", "arn:aws:iam::1:role/r");
const TOKEN_FILE: (&str, &str) = ("AWS_WEB_IDENTITY_TOKEN_FILE", "/token");
const FULL_URI: &str = "AWS_CONTAINER_CREDENTIALS_FULL_URI";

#[track_caller]
fn assert_selects(uses_instance_role: bool, variables: &[(&str, &str)], expected: &str) {
    let settings = StoreSettings {
        uses_instance_role,
        ..bucket_settings()
    };
    let selected = match environment(variables).credentials(&settings) {
        Ok(Source::Keys(keys)) => keys.key().to_owned(),
        Ok(Source::Role(role)) => format!("{role:?}"),
        Err(error) => error.message,
    };
    assert!(selected.contains(expected), "{selected}");
}

#[test]
fn a_role_is_selected_only_if_configured_and_after_access_keys() {
    assert_selects(false, &[], "no S3 credentials");
    assert_selects(false, &[ARN], "no S3 credentials");
    assert_selects(true, &[], "Instance");
    let mut variables = vec![(FULL_URI, "http://[::1]:1/c")];
    assert_selects(true, &variables, "http://[::1]:1/c");
    variables.push(("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI", "/v2/c"));
    assert_selects(true, &variables, ".170.2/v2/c");
    variables.extend([ARN, TOKEN_FILE]);
    assert_selects(true, &variables, "WebIdentity");
    let (_home, path) = home(
        "[profile web]\nrole_arn=arn:aws:iam::1:role/p\nweb_identity_token_file=~/t",
        "[default]\naws_access_key_id=FILEKEY\naws_secret_access_key=s",
    );
    variables.push(("HOME", &path));
    assert_selects(true, &variables, "FILEKEY");
    assert_selects(true, &[("HOME", &path), ("AWS_PROFILE", "web")], "role/p");
}

#[test]
fn a_misconfigured_role_does_not_fall_back_to_the_next() {
    assert_selects(true, &[TOKEN_FILE], "set AWS_ROLE_ARN");
    assert_selects(
        true,
        &[TOKEN_FILE, (ARN.0, "arn:minio:iam:::role/r")],
        "URL_STS",
    );
    assert_selects(true, &[("AWS_EC2_METADATA_DISABLED", "True")], "forbids");
    for url in ["http://agent.test/c", "http://localhost.test", "not a URL"] {
        assert_selects(true, &[(FULL_URI, url)], "must be an https: URL");
    }
}

fn issued(key: &str) -> Temporary {
    Temporary {
        credentials: Credentials::new(key, "secret"),
        lifetime: Duration::from_secs(100),
    }
}

#[test]
fn credentials_are_renewed_early_and_outlast_failed_renewals() {
    let (renewal, start) = (Renewal::default(), Instant::now());
    let key_at = |seconds, offered: Option<&str>| {
        let request = || offered.map(issued).ok_or(unavailable("down"));
        let found = renewal.credentials(|| start + Duration::from_secs(seconds), request);
        found.map_or_else(|error| error.message, |it| it.key().to_owned())
    };
    for (seconds, offered, expected) in [
        (0, Some("a"), "a"),
        (49, Some("b"), "a"),
        (50, Some("b"), "b"),
        (100, None, "b"),
        (124, Some("c"), "b"),
        (150, None, "down"),
        (151, Some("c"), "down"),
        (152, Some("c"), "c"),
    ] {
        assert_eq!(key_at(seconds, offered), expected, "after {seconds} s");
    }
    renewal.expedite();
    assert_eq!(key_at(153, Some("d")), "c");
    assert_eq!(key_at(154, Some("d")), "d");
}

#[test]
fn valid_credentials_are_returned_during_a_renewal() {
    let (renewal, start) = (Renewal::default(), Instant::now());
    renewal.credentials(|| start, || Ok(issued("old"))).unwrap();
    let now = || start + Duration::from_secs(60);
    let renewed = renewal.credentials(now, || {
        let meanwhile = renewal.credentials(now, || Ok(issued("duplicate")));
        assert_eq!(meanwhile.unwrap().key(), "old");
        Ok(issued("new"))
    });
    assert_eq!(renewed.unwrap().key(), "new");
}

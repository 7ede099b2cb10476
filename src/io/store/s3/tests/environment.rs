//! The sources of credentials, the region, the endpoint and the proxy. No test sends a request.

use std::fs;

use ringlog_config::StoreSettings;
use tempfile::TempDir;

use super::{bucket_settings, environment};
use crate::store::StoreErrorKind::Rejected;
use crate::store::s3::client::{locate, proxy_for};
use crate::store::s3::environment::Source;
use crate::store::tests::assert_fails;

/// Returns a home directory with these shared files, and its path.
pub(super) fn home(config: &str, credentials: impl AsRef<[u8]>) -> (TempDir, String) {
    let home = tempfile::tempdir().unwrap();
    fs::create_dir(home.path().join(".aws")).unwrap();
    fs::write(home.path().join(".aws/config"), config).unwrap();
    fs::write(home.path().join(".aws/credentials"), credentials).unwrap();
    let path = home.path().to_str().unwrap().to_owned();
    (home, path)
}

fn credentials(settings: &StoreSettings, variables: &[(&str, &str)]) -> String {
    let Source::Keys(found) = environment(variables).credentials(settings).unwrap() else {
        panic!("a role was selected");
    };
    let token = found.token().unwrap_or("-");
    format!("{} {} {token}", found.key(), found.secret())
}

#[test]
fn credentials_come_from_the_settings_then_the_variables_then_the_files() {
    let keys = |name| format!("aws_access_key_id={name}\naws_secret_access_key=s\n");
    let config = format!("[default]\n{}[profile b]\n{}", keys("no"), keys("config"));
    let (_home, path) = home(&config, format!("[default]\n{}", keys("file")));
    let mut settings = bucket_settings();
    let mut variables = vec![("HOME", &*path), ("AWS_ACCESS_KEY_ID", " ")];
    assert_eq!(credentials(&settings, &variables), "file s -");
    variables.push(("AWS_PROFILE", "b"));
    assert_eq!(credentials(&settings, &variables), "config s -");
    variables.push(("AWS_ACCESS_KEY_ID", "variable"));
    let half = environment(&variables).credentials(&settings);
    assert_fails(half, Rejected, "without AWS_SECRET_ACCESS_KEY");
    variables.extend([("AWS_SECRET_ACCESS_KEY", "s"), ("AWS_SESSION_TOKEN", "t")]);
    assert_eq!(credentials(&settings, &variables), "variable s t");
    settings.access_key_id = Some("setting".to_owned());
    settings.secret_access_key = Some("s".to_owned());
    assert_eq!(credentials(&settings, &variables), "setting s -");
}

#[test]
fn shared_files_are_read_as_editors_save_them() {
    let text = "\u{feff}# keys\r\n[other]\r\naws_access_key_id = no\r\n\r\n\
                [ profile  default ] ; c\r\n\
                \tAWS_ACCESS_KEY_ID = id # c\r\n\t; aws_access_key_id = no\r\n\
                \ts3 =\r\n\t  aws_access_key_id = no\r\n\
                \taws_secret_access_key=\"a/b#c;d\"\r\n\taws_session_token = t== ";
    let utf16: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
    for bytes in [text.as_bytes(), &utf16] {
        let (_home, path) = home("", bytes);
        let found = credentials(&bucket_settings(), &[("HOME", &path)]);
        assert_eq!(found, "id a/b#c;d t==");
    }
}

#[test]
fn unusable_profiles_are_rejected_with_the_reason() {
    let keys = "[default]\naws_access_key_id=id\naws_secret_access_key=s";
    for (config, credentials, expected) in [
        ("[default]\nrole_arn = arn", keys, "uses role_arn"),
        ("[default]\nsso_session = s", "", "uses sso_session"),
        ("[default]\ncredential_process = p", "", "uses credential_"),
        ("", "[default]\naws_access_key_id=id", "without aws_secret_"),
        ("", "[other]", "profile \"default\" in"),
    ] {
        let (_home, path) = home(config, credentials);
        let found = environment(&[("HOME", &path)]).credentials(&bucket_settings());
        assert_fails(found, Rejected, expected);
    }
    let (_home, path) = home("", keys);
    let variables = [("HOME", &*path), ("AWS_CONFIG_FILE", "~/.aws")];
    let found = environment(&variables).credentials(&bucket_settings());
    assert_fails(found, Rejected, "cannot read AWS_CONFIG_FILE");
}

#[test]
fn bucket_address_follows_the_settings_then_the_variables_then_the_profile() {
    let config = "[profile cn]\nregion = cn-north-1\n[profile own]\nendpoint_url = http://profile\n\
                  [profile nested]\nservices = local\nendpoint_url = http://profile\n\
                  [services local]\ns3 =\n  endpoint_url = http://service:9000";
    let (_home, path) = home(config, "");
    let address = |name: &str, settings: &StoreSettings, variables: &[(&str, &str)]| {
        let environment = environment(&[variables, &[("HOME", &path)]].concat());
        let bucket = locate(
            name,
            settings,
            &environment,
            &environment.profile().unwrap(),
        );
        bucket.map(|it| format!("{} {}", it.base_url(), it.region()))
    };
    let mut settings = bucket_settings();
    let check = |variables: &[(&str, &str)], expected: &str| {
        assert_eq!(address("b", &settings, variables).unwrap(), expected);
    };
    let (cn, own) = (("AWS_PROFILE", "cn"), ("AWS_PROFILE", "own"));
    let (old, new) = (("AWS_DEFAULT_REGION", "old"), ("AWS_REGION", "new"));
    let any = ("AWS_ENDPOINT_URL", "http://any");
    let s3 = ("AWS_ENDPOINT_URL_S3", "http://s3/path");
    check(
        &[cn],
        "https://b.s3.cn-north-1.amazonaws.com.cn/ cn-north-1",
    );
    check(&[cn, old], "https://b.s3.old.amazonaws.com/ old");
    check(&[own, old, new], "http://profile/b/ new");
    check(
        &[("AWS_PROFILE", "nested"), new],
        "http://service:9000/b/ new",
    );
    check(&[own, any], "http://any/b/ us-east-1");
    check(&[any, s3], "http://s3/path/b/ us-east-1");
    let dotted = address("a.b", &settings, &[new]).unwrap();
    assert_eq!(dotted, "https://s3.new.amazonaws.com/a.b/ new");

    for (variable, expected) in [
        (("AWS_PROFILE", "none"), "region is missing"),
        (("AWS_REGION", "a/b"), "region is missing or invalid"),
        (("AWS_ENDPOINT_URL", "host:9000"), "endpoint is invalid"),
    ] {
        assert_fails(address("b", &settings, &[variable]), Rejected, expected);
    }
    settings.endpoint = Some("http://setting".to_owned());
    settings.region = Some("r".to_owned());
    settings.path_style = Some(false);
    let own = address("b", &settings, &[s3, new]).unwrap();
    assert_eq!(own, "http://b.setting/ r");
    settings.endpoint = Some("http://127.0.0.1:1".to_owned());
    assert_fails(address("b", &settings, &[]), Rejected, "path.style.access");
}

#[test]
fn proxy_is_skipped_for_loopback_and_for_exceptions() {
    let exceptions = ("NO_PROXY", "a.test, .B.test,10.0.0.1");
    let proxied = environment(&[("HTTPS_PROXY", "proxy.test:3128"), exceptions]);
    let loopback = ["localhost", "b.localhost", "127.0.0.2", "[::1]"];
    for host in loopback.iter().chain(&["a.test", "x.b.test", "10.0.0.1"]) {
        assert!(proxy_for(host, 443, &proxied).unwrap().is_none(), "{host}");
    }
    let proxy = proxy_for("data.test", 443, &proxied).unwrap().unwrap();
    assert_eq!((proxy.host(), proxy.port()), ("proxy.test", 3128));
    let socks = environment(&[("https_proxy", "socks5://user:password@proxy.test")]);
    let message = assert_fails(proxy_for("s3.test", 443, &socks), Rejected, "HTTPS_PROXY");
    assert!(!message.contains("password"));
}

#[test]
fn proxy_exceptions_match_ports_and_networks() {
    for (entry, host, is_direct) in [
        ("s3.test:9000", "s3.test", true),
        ("a.test *.s3.test:9000", "b.s3.test", true),
        ("s3.test:900", "s3.test", false),
        ("3.test:9000,", "s3.test.", false),
        ("192.0.2.1:9000", "192.0.2.1", true),
        ("192.0.2.0/25", "192.0.2.127", true),
        ("192.0.2.0/25", "192.0.2.128", false),
        ("[2001:DB8::1]:9000", "[2001:db8::1]", true),
        ("2001:db8::1:9000", "[2001:db8::1]", false),
        ("2001:db8::/32", "[2001:db8::1]", true),
        ("*", "s3.test", true),
    ] {
        let variables = environment(&[("HTTPS_PROXY", "proxy.test:3128"), ("NO_PROXY", entry)]);
        let proxy = proxy_for(host, 9000, &variables).unwrap();
        assert_eq!(proxy.is_none(), is_direct, "{entry} {host}");
    }
}

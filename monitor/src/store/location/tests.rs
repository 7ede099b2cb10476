//! Tests of URL translation, checked with sqlx's own parsers, and of failed TLS handshakes.

use sqlx::mysql::{MySqlConnectOptions, MySqlSslMode};
use sqlx::postgres::{PgConnectOptions, PgSslMode};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

use super::url::URL_SIZE_MAX;
use super::{Location, explain_tls_failure};
use crate::store::Store;
use crate::store::connection::Dialect;

fn target(url: &str) -> String {
    match Location::parse(url) {
        Ok(location) => location.target,
        Err(error) => panic!("{url}: {error:#}"),
    }
}

#[test]
fn credentials_and_native_parameters_reach_sqlx() {
    for (url, expected) in [
        ("mysql://u:p%40s%20s@h/d", "mysql://u:p%40s%20s@h/d"),
        (
            "jdbc:mysql://h:1/d?user=u&password=p@s+%25",
            "mysql://u:p%40s%20%25@h:1/d",
        ),
        (
            "JDBC:MariaDB://u@[::1]/d?user=u&password=p",
            "mysql://u:p@[::1]/d",
        ),
        (
            "mysql:///d?user=u&localSocket=/s",
            "mysql://u@localhost/d?socket=%2Fs",
        ),
        (
            "mysql://u@h/d?time-zone=%2B08:00",
            "mysql://u@h/d?timezone=%2B08%3A00",
        ),
        (
            "postgresql://u:p+q@h/d",
            "postgres://h/d?user=u&password=p%2Bq",
        ),
        (
            "postgres:///d?host=/run&user=u",
            "postgres:///d?host=%2Frun&user=u",
        ),
        ("sqlite:a b?%.db", "a b?%.db"),
        ("sqlite:///a.db?mode=rwc", "/a.db"),
        ("jdbc:sqlite:file:///a%20b.db?busy_timeout=1", "/a b.db"),
    ] {
        assert_eq!(target(url), expected);
    }
    let url = "jdbc:postgresql://h/d?user=u&currentSchema=s&ApplicationName=a&options[b]=c";
    let options: PgConnectOptions = target(url).parse().unwrap();
    assert_eq!(options.get_username(), "u");
    assert_eq!(options.get_application_name(), Some("a"));
    assert!(
        options
            .get_options()
            .unwrap()
            .ends_with("-c search_path=s -c b=c")
    );
}

#[test]
fn an_existing_file_keeps_a_name_that_looks_like_parameters() {
    let directory = tempfile::tempdir().unwrap();
    let path = format!("{}/a.db?mode=rwc", directory.path().display());
    std::fs::write(&path, "").unwrap();
    assert_eq!(target(&format!("sqlite:{path}")), path);
}

/// The scheme, the parameters, and the name of the mode in sqlx.
const TLS_CASES: &[(&str, &str, &str)] = &[
    ("mysql", "", "Preferred"),
    (
        "mysql",
        "sslMode=VERIFY_IDENTITY&useSSL=false",
        "VerifyIdentity",
    ),
    ("mysql", "ssl-mode=disabled", "Disabled"),
    (
        "mysql",
        "useSSL=false&verifyServerCertificate=false",
        "Disabled",
    ),
    (
        "mysql",
        "useSSL=true&enabledTLSProtocols=TLSv1.2",
        "Required",
    ),
    ("mysql", "requireSSL=true", "Required"),
    (
        "mysql",
        "useSSL=true&verifyServerCertificate=true",
        "VerifyCa",
    ),
    ("mysql", "ssl-ca=ca.pem", "VerifyCa"),
    ("mariadb", "useSsl=true", "VerifyIdentity"),
    (
        "mariadb",
        "useSsl&disableSslHostnameVerification",
        "VerifyCa",
    ),
    (
        "mariadb",
        "useSsl=true&trustServerCertificate=true",
        "Required",
    ),
    ("mariadb", "sslMode=trust", "Required"),
    (
        "mariadb",
        "sslMode=verify-full&serverSslCert=ca.pem",
        "VerifyIdentity",
    ),
    ("postgresql", "ssl=true", "VerifyFull"),
    ("postgresql", "ssl=true&sslmode=require", "Require"),
    (
        "postgresql",
        "ssl&sslfactory=org.postgresql.ssl.NonValidatingFactory",
        "Require",
    ),
    (
        "postgresql",
        "sslmode=require&sslrootcert=ca.pem",
        "VerifyCa",
    ),
    ("postgresql", "sslMode=VERIFY_IDENTITY", "VerifyFull"),
];

#[test]
fn each_driver_s_tls_parameters_select_its_mode() {
    for &(scheme, query, expected) in TLS_CASES {
        let url = target(&format!("jdbc:{scheme}://u@h/d?{query}"));
        let mode = if scheme == "postgresql" {
            format!(
                "{:?}",
                url.parse::<PgConnectOptions>().unwrap().get_ssl_mode()
            )
        } else {
            format!(
                "{:?}",
                url.parse::<MySqlConnectOptions>().unwrap().get_ssl_mode()
            )
        };
        assert_eq!(mode, expected, "{scheme} {query}");
    }
}

#[test]
fn warnings_name_what_has_no_effect() {
    let url = "jdbc:mysql://h/ke?useUnicode=true&characterEncoding=UTF-8&sslmode=required&sslca=c";
    let warnings = Location::parse(url).unwrap().warnings.join("\n");
    for expected in [
        "no effect: useUnicode, characterEncoding",
        "as root",
        "CA is used only",
    ] {
        assert!(warnings.contains(expected), "{warnings}");
    }
}

#[test]
fn errors_name_the_parameter_and_hide_the_password() {
    let long = format!("mysql://u:secret@h/{}", "d".repeat(URL_SIZE_MAX));
    for (url, expected) in [
        (
            "mysql://h/d?password=secret&sslMod=x",
            "unknown parameter `sslMod`",
        ),
        (
            "postgres://h/d?pasword=secret",
            "unknown parameter `pasword`",
        ),
        ("jdbc:sqlite:a.db?vfs=secret", "unknown parameter `vfs`"),
        (
            "sqlite:a.db?mode=memory",
            "`mode` is supported only as rwc or rw",
        ),
        ("mysql://h/d?password=a&secret", "parameter 2 is unknown"),
        ("mysql://h/d?password=a&1secret=b", "parameter 2 is unknown"),
        (
            "mysql://h/d?password=a#secret&sslMode=REQUIRED",
            "percent-encode",
        ),
        ("mysql://h/d;user=u;password=secret", "must be like"),
        (
            "mysql://h/d?user=u;password=secret",
            "separate parameters with &",
        ),
        ("mysql://u:1/secret@h/d", "percent-encode"),
        (
            "mysql://u:a@h/d?password=secret",
            "`password` is given twice",
        ),
        ("mysql://h/d?sslMode=secret", "`sslMode` must be disable"),
        (
            "mysql://h/d?sslMode=REQUIRED&ssl-mode=DISABLED",
            "given twice",
        ),
        (
            "mysql://h/d?useSSL=false&requireSSL=true",
            "`requireSSL` asks for more",
        ),
        (
            "mysql://h/d?sslMode=REQUIRED&verifyServerCertificate=true",
            "asks for more",
        ),
        (
            "mysql://h/d?trustCertificateKeyStorePassword=secret",
            "ssl-ca=FILE",
        ),
        (
            "mysql://h/d?enabledTLSProtocols=TLSv1.1",
            "must include TLSv1.2",
        ),
        ("postgres://h/d?channelBinding=require", "`channelBinding`"),
        ("jdbc:mysql://a:1,b:2/d?password=secret", "with one host"),
        ("jdbc:mysql:loadbalance://a/d", "with one host"),
        ("jdbc:oracle:thin:u/secret@h", "must start with sqlite:"),
        ("jdbc:sqlite::memory:", "must name a file"),
        (long.as_str(), "longer than"),
    ] {
        let message = format!("{:#}", Location::parse(url).err().expect(url));
        assert!(message.contains(expected), "{url}: {message}");
        assert!(!message.contains("secret"), "{url}: {message}");
    }
}

/// Changes the text around a password. An accepted URL must keep its verification, unless the
/// change hit that parameter, and no message may show the password.
#[test]
fn mutated_urls_keep_verification_and_hide_the_password() {
    const PASSWORD: &str = "s3cr3t";
    let seeds = [
        [
            "jdbc:mysql://h:1/d?",
            "&user=u&useUnicode=true&password=",
            "&useSSL=true",
        ],
        ["mariadb://h/d?", "&ssl-ca=/ca.pem&user=u&password=", ""],
        [
            "jdbc:postgresql://[::1]:2/d?",
            "&currentSchema=s&password=",
            "&user=u",
        ],
    ];
    let alphabet: Vec<char> = "&=?#@:/;%+,[] \t\0aZ9é中".chars().collect();
    let (mut random, mut accepted) = (fastrand::Rng::with_seed(49), 0);
    for _ in 0..10_000 {
        let seed = seeds[random.usize(..seeds.len())];
        let mut parts = seed.map(|part| part.chars().collect::<Vec<_>>());
        for _ in 0..random.usize(1..4) {
            let part = &mut parts[random.usize(..3)];
            let start = random.usize(..=part.len());
            let end = part.len().min(start + random.usize(..3));
            let added = random
                .bool()
                .then(|| alphabet[random.usize(..alphabet.len())]);
            part.splice(start..end, added);
        }
        let [head, middle, tail] = parts.map(String::from_iter);
        let url = format!("{head}sslMode=verify-full{middle}{PASSWORD}{tail}");
        let shown = match Location::parse(&url) {
            Ok(location) => {
                accepted += 1;
                let verifies = if location.dialect == Dialect::Postgres {
                    let options = location.target.parse::<PgConnectOptions>();
                    options.map(|it| matches!(it.get_ssl_mode(), PgSslMode::VerifyFull))
                } else {
                    let options = location.target.parse::<MySqlConnectOptions>();
                    options.map(|it| matches!(it.get_ssl_mode(), MySqlSslMode::VerifyIdentity))
                };
                assert!(verifies.unwrap_or(true), "{url:?}");
                location.description + &location.warnings.concat()
            }
            Err(error) => format!("{error:#}"),
        };
        assert!(!shown.contains(PASSWORD), "{url:?}: {shown}");
    }
    assert!(accepted > 500, "{accepted}");
}

/// Greets as MySQL 5.7 with TLS does, and sends `response` to the client's first TLS record.
async fn fail_handshake(listener: TcpListener, response: &[u8]) {
    let (mut stream, _) = listener.accept().await.unwrap();
    let capabilities = [0xff, 0xff, 8, 2, 0, 0xff, 0xc1, 21];
    let greeting = [
        &b"\x0a5.7.20\0\x01\0\0\x0012345678\0"[..],
        &capabilities,
        &[0; 10],
        b"123456789012\0mysql_native_password\0",
    ];
    let greeting = greeting.concat();
    let packet = [&[greeting.len() as u8, 0, 0, 0][..], &greeting].concat();
    stream.write_all(&packet).await.unwrap();
    // The request for TLS has 36 bytes, and a record's header ends with its size.
    stream.read_exact(&mut [0; 36 + 3]).await.unwrap();
    let mut hello = vec![0; stream.read_u16().await.unwrap().into()];
    stream.read_exact(&mut hello).await.unwrap();
    stream.write_all(response).await.unwrap();
}

#[tokio::test]
async fn a_failed_handshake_gives_the_remedy() {
    let alert = b"\x15\x03\x01\0\x02\x02\x28";
    let bad_handshake = b"\x16\0\0\x02\xff\x13\x04#08S01Bad handshake";
    for response in [&alert[..], bad_handshake, b""] {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("mysql://u:secret@{}/d", listener.local_addr().unwrap());
        let store = Store::open(&url).unwrap();
        let (result, ()) = tokio::join!(store.migrate(), fail_handshake(listener, response));
        let message = result.unwrap_err().to_string();
        assert!(message.contains("MySQL 5.7"), "{message}");
        assert!(message.contains("sslmode=disabled"), "{message}");
    }
    for (cause, expected) in [
        (rustls::CertificateError::UnknownIssuer, "ssl-ca=FILE"),
        (
            rustls::CertificateError::NotValidForName,
            "sslmode=verify-ca",
        ),
        (rustls::CertificateError::BadEncoding, "X.509 version 3"),
    ] {
        let error = std::io::Error::other(rustls::Error::InvalidCertificate(cause));
        let message = explain_tls_failure(&error.into(), Dialect::Postgres).unwrap();
        assert!(message.contains(expected), "{message}");
    }
}

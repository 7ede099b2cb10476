//! The monitor's own HTTPS server.

use std::path::Path;

use reqwest::Method;
use ringlog_config::security::tls::generate::Authority;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::harness::{PASSWORD, Site, eventually, issue};

/// Writes the files `certificate` and `key`, and returns the certificate of their new authority.
fn renew(directory: &Path) -> String {
    let authority = Authority::new("Test authority").unwrap();
    let issued = issue(&authority);
    std::fs::write(directory.join("certificate"), &issued.certificate_pem).unwrap();
    std::fs::write(directory.join("key"), &issued.key_pem).unwrap();
    authority.certificate_pem().to_owned()
}

async fn start(directory: &Path) -> Site {
    let authority = renew(directory);
    let mut site = Site::start_with(|config| {
        config.tls_certificate = Some(directory.join("certificate"));
        config.tls_key = Some(directory.join("key"));
    })
    .await;
    site.authority = Some(authority);
    site
}

async fn is_trusted(site: &Site) -> bool {
    let request = site.anonymous().request(Method::GET, "/healthz");
    request.send().await.is_ok()
}

#[tokio::test]
async fn https_makes_cookies_secure_and_explains_a_plain_request() {
    let directory = tempfile::tempdir().unwrap();
    let site = start(directory.path()).await;
    // A client that never starts its handshake does not delay the others.
    let _silent = TcpStream::connect(&site.config.listen).await.unwrap();
    let form = [("name", "admin"), ("password", PASSWORD)];
    let response = site.anonymous().post("/login", &form).await;
    let header = |name: &str| response.headers()[name].to_str().unwrap();
    assert_eq!(response.url().scheme(), "https");
    assert!(header("set-cookie").ends_with("; Secure"));
    assert_eq!(header("strict-transport-security"), "max-age=31536000");

    let mut plain = TcpStream::connect(&site.config.listen).await.unwrap();
    plain.write_all(b"GET / HTTP/1.1\r\n\r\n").await.unwrap();
    let mut text = String::new();
    plain.read_to_string(&mut text).await.unwrap();
    assert!(
        text.starts_with("HTTP/1.1 400") && text.contains("https://"),
        "{text}"
    );
}

#[tokio::test]
async fn plain_http_has_no_strict_transport_security() {
    let site = Site::start().await;
    let response = site.anonymous().get("/login").await;
    assert!(!response.headers().contains_key("strict-transport-security"));
}

#[tokio::test]
async fn a_renewed_certificate_is_served_without_a_restart() {
    let directory = tempfile::tempdir().unwrap();
    let mut site = start(directory.path()).await;
    assert!(is_trusted(&site).await);
    let old = site.authority.replace(renew(directory.path()));
    let probe = async || is_trusted(&site).await.then_some(());
    eventually("the new certificate", probe).await;
    site.authority = old;
    assert!(!is_trusted(&site).await);
}

//! HTTPS: loads the certificate, reloads it when its files change, and runs handshakes.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use ringlog_config::security::SecurityError;
use ringlog_config::security::tls::ServerTls;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

use crate::config::Config;

const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
const RELOAD_INTERVAL: Duration = Duration::from_secs(5);

/// Kafka's keys, and the monitor's keys that set them.
const KEY_NAMES: [(&str, &str); 5] = [
    ("ssl.certificate.location", "tls_certificate"),
    ("ssl.keystore.location", "tls_certificate"),
    ("ssl.key.location", "tls_key"),
    ("ssl.keystore.password", "tls_password"),
    ("ssl.key.password", "tls_password"),
];

/// The most that is read of a plain HTTP request.
const PLAIN_REQUEST_SIZE_MAX: u64 = 128 << 10;
const PLAIN_RESPONSE: &[u8] = b"HTTP/1.1 400 Bad Request\r\n\
    content-type: text/plain\r\n\
    connection: close\r\n\r\n\
    The monitor serves HTTPS on this port. Open the same address with https://.\n";

/// Returns `None` if the monitor serves plain HTTP.
pub(crate) fn load(config: &Config) -> Result<Option<ServerTls>> {
    let Some(certificate) = &config.tls_certificate else {
        return Ok(None);
    };
    let text = |path: &Path| path.display().to_string();
    let mut pairs = match &config.tls_key {
        Some(key) => vec![
            ("ssl.certificate.location", text(certificate)),
            ("ssl.key.location", text(key)),
        ],
        None => vec![("ssl.keystore.location", text(certificate))],
    };
    let password = config.tls_password.clone();
    pairs.extend(password.map(|password| ("ssl.key.password", password)));
    match ServerTls::from_pairs(pairs) {
        Ok(tls) => Ok(Some(tls)),
        Err(error) => bail!("cannot serve HTTPS: {}", with_own_keys(&error)),
    }
}

/// Returns an error's text with the monitor's keys in place of Kafka's.
fn with_own_keys(error: &SecurityError) -> String {
    (KEY_NAMES.iter()).fold(error.to_string(), |text, (kafka, own)| {
        text.replace(kafka, own)
    })
}

/// Gives new connections the certificate that is in the files now.
pub(crate) async fn keep_current(tls: ServerTls) {
    loop {
        tokio::time::sleep(RELOAD_INTERVAL).await;
        let tls = tls.clone();
        match tokio::task::spawn_blocking(move || tls.reload()).await {
            Ok(Ok(true)) => tracing::info!("reloaded the HTTPS certificate"),
            Ok(Err(error)) => {
                let error = with_own_keys(&error);
                tracing::warn!("keeping the previous HTTPS certificate: {error}");
            }
            Ok(Ok(false)) | Err(_) => {}
        }
    }
}

/// Completes a handshake in time. A plain HTTP request gets a response that names the remedy.
pub(super) async fn accept(tls: &ServerTls, mut stream: TcpStream) -> Result<TlsStream<TcpStream>> {
    let handshake = async move {
        let mut first = [0];
        stream.peek(&mut first).await?;
        // An HTTP request starts with its method, and a TLS record with a control character.
        if first[0].is_ascii_uppercase() {
            stream.write_all(PLAIN_RESPONSE).await?;
            stream.shutdown().await?;
            // Closing with unread bytes would reset the connection and discard the response.
            let mut request = stream.take(PLAIN_REQUEST_SIZE_MAX);
            tokio::io::copy(&mut request, &mut tokio::io::sink()).await?;
            bail!("the request is plain HTTP");
        }
        Ok(TlsAcceptor::from(tls.config()).accept(stream).await?)
    };
    let result = tokio::time::timeout(HANDSHAKE_TIMEOUT, handshake).await;
    result.context("the TLS handshake timed out")?
}

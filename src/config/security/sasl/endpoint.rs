//! The `file:`, `http:` and `https:` URLs of an identity provider. All calls block.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use rustls::CertificateError;
use ureq::http::{Response, Uri};
use ureq::tls::{Certificate, RootCerts, TlsConfig};
use ureq::{Agent, Body};

use super::jaas;
use super::mechanism::Settings;
use crate::jaas::file_url_path;
use crate::security::{SecurityError, files, tls};
use crate::{SecurityProperties, decode_properties};

/// The largest key set, token file or token response, in bytes.
const DOCUMENT_SIZE_MAX: usize = 1 << 20;

/// The longest request, from resolving the host name to the end of the body.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// Why a [`Location`] gave no document.
#[derive(Debug, thiserror::Error)]
pub(super) enum EndpointError {
    #[error(transparent)]
    File(#[from] SecurityError),
    /// The message of [`decode_properties`].
    #[error("{0}")]
    Encoding(String),
    #[error("the request to {url} failed: {error}{}", request_advice(.error))]
    Request {
        url: String,
        error: Box<ureq::Error>,
    },
    #[error("{url} responded with HTTP status {status}{}", status_advice(*.status))]
    Status { url: String, status: u16 },
}

fn request_advice(error: &ureq::Error) -> &'static str {
    let tls_error = match error {
        ureq::Error::Rustls(error) => Some(error),
        // A failed handshake surfaces as an I/O error of the stream.
        ureq::Error::Io(error) => error.get_ref().and_then(|it| it.downcast_ref()),
        _ => None,
    };
    if let Some(rustls::Error::InvalidCertificate(CertificateError::UnknownIssuer)) = tls_error {
        "; add an ssl.truststore.location option to sasl.jaas.config"
    } else {
        ""
    }
}

fn status_advice(status: u16) -> &'static str {
    match status {
        300..400 => "; redirects are not followed, so configure the final URL",
        _ => "",
    }
}

pub(super) enum Location {
    File(PathBuf),
    Http(HttpEndpoint),
}

pub(super) struct HttpEndpoint {
    agent: Agent,
    uri: Uri,
}

impl Location {
    /// Parses the URL in the setting `key`. `meaning` describes it if it is missing.
    pub(super) fn load(
        settings: &Settings<'_>,
        key: &str,
        meaning: &str,
    ) -> Result<Location, SecurityError> {
        let url = settings.required(key, meaning)?;
        if let Some((scheme, path)) = url.split_once(':')
            && scheme.eq_ignore_ascii_case("file")
        {
            let expected = "expected a file URL such as file:///etc/ringlog/jwks.json";
            let path = file_url_path(path).ok_or_else(|| settings.error(key, expected))?;
            return Ok(Location::File(path));
        }
        let invalid = || settings.error(key, "expected a file:, http: or https: URL");
        let uri: Uri = url.parse().map_err(|_| invalid())?;
        if uri.authority().ok_or_else(invalid)?.as_str().contains('@') {
            return Err(settings.error(key, "remove the user name and password from the URL"));
        }
        let roots = match uri.scheme_str() {
            Some("https") => trusted_roots(settings)?,
            Some("http") => Vec::new(),
            _ => return Err(invalid()),
        };
        let provider = rustls::crypto::aws_lc_rs::default_provider();
        let tls = TlsConfig::builder()
            .root_certs(RootCerts::from(roots))
            .unversioned_rustls_crypto_provider(Arc::new(provider))
            .build();
        // A redirect could send the client secret to another host, or leave TLS.
        let config = Agent::config_builder()
            .tls_config(tls)
            .max_redirects(0)
            .proxy(None)
            .http_status_as_error(false)
            .max_idle_connections(0)
            .timeout_global(Some(REQUEST_TIMEOUT))
            .user_agent(concat!("ringlog/", env!("CARGO_PKG_VERSION")))
            .accept("application/json")
            .build();
        let agent = config.new_agent();
        Ok(Location::Http(HttpEndpoint { agent, uri }))
    }

    /// Returns the file's text as UTF-8, or the body of a successful GET request.
    pub(super) fn read(&self) -> Result<Vec<u8>, EndpointError> {
        match self {
            Location::File(path) => {
                let bytes = files::read(path, DOCUMENT_SIZE_MAX)?;
                decode_properties(&bytes)
                    .map(String::into_bytes)
                    .map_err(EndpointError::Encoding)
            }
            Location::Http(endpoint) => {
                match endpoint.finish(endpoint.agent.get(&endpoint.uri).call())? {
                    (200, body) => Ok(body),
                    (status, _) => Err(endpoint.unexpected_status(status)),
                }
            }
        }
    }
}

impl HttpEndpoint {
    /// Posts a form and returns the status and the body of the response.
    pub(super) fn post(
        &self,
        authorization: &str,
        form: &str,
    ) -> Result<(u16, Vec<u8>), EndpointError> {
        let request = self.agent.post(&self.uri);
        let request = request
            .header("Authorization", authorization)
            .header("Content-Type", "application/x-www-form-urlencoded");
        self.finish(request.send(form))
    }

    fn finish(
        &self,
        sent: Result<Response<Body>, ureq::Error>,
    ) -> Result<(u16, Vec<u8>), EndpointError> {
        let received = sent.and_then(|mut response| {
            let body = response.body_mut().with_config();
            let body = body.limit(DOCUMENT_SIZE_MAX as u64).read_to_vec()?;
            Ok((response.status().as_u16(), body))
        });
        received.map_err(|error| EndpointError::Request {
            url: self.name(),
            error: Box::new(error),
        })
    }

    pub(super) fn unexpected_status(&self, status: u16) -> EndpointError {
        let url = self.name();
        EndpointError::Status { url, status }
    }

    /// Returns the URL without its query, which can hold a secret.
    fn name(&self) -> String {
        let url = self.uri.to_string();
        url.split('?').next().unwrap_or_default().to_owned()
    }
}

/// Returns the truststore that the JAAS options name, as in Kafka, or else the system's roots.
/// The listener's own truststore is not used: its authority issues certificates to clients.
fn trusted_roots(settings: &Settings<'_>) -> Result<Vec<Certificate<'static>>, SecurityError> {
    let mut options = jaas::options(settings)?;
    if let Some(path) = settings.get("https.ca.location") {
        options.insert("ssl.truststore.type".to_owned(), "PEM".to_owned());
        options.insert("ssl.truststore.location".to_owned(), path.to_owned());
    }
    let mut roots =
        tls::trusted_certificates(&SecurityProperties::from_pairs(options)).map_err(|error| {
            SecurityError::new(format!("the identity provider's truststore: {error}"))
        })?;
    if roots.is_empty() {
        roots = rustls_native_certs::load_native_certs().certs;
    }
    let roots = roots
        .iter()
        .map(|der| Certificate::from_der(der).to_owned());
    Ok(roots.collect())
}

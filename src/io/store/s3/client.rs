//! The bucket's address, and the pool of connections to it.

use std::net::{IpAddr, ToSocketAddrs};
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use ringlog_config::{StoreSettings, decode_properties};
use rusty_s3::{Bucket, UrlStyle};
use ureq::config::Config;
use ureq::http::Uri;
use ureq::tls::{Certificate, PemItem, RootCerts, TlsConfig, parse_pem};
use ureq::unversioned::resolver::{DefaultResolver, ResolvedSocketAddrs, Resolver};
use ureq::unversioned::transport::{
    ConnectProxyConnector, Connector, NextTimeout, RustlsConnector,
};
use ureq::{Agent, Proxy, ProxyProtocol};

use super::environment::{Environment, Profile, read_file};
use super::errors::rejected;
use super::socket::SocketConnector;
use crate::store::StoreError;
use crate::store::lanes::locked;

/// The largest read from a socket.
const INPUT_BUFFER_SIZE: usize = 256 << 10;

/// Ends an attempt that makes progress, but too little to be useful.
const ATTEMPT_TIME_MAX: Duration = Duration::from_mins(15);

/// How long an upload waits for `100 Continue`, which some servers never send.
const CONTINUE_WAIT_MAX: Duration = Duration::from_secs(1);

/// How long a host's addresses are reused.
const ADDRESS_AGE_MAX: Duration = Duration::from_secs(5);

/// The region of an endpoint for which none is set. Most servers accept it.
const DEFAULT_REGION: &str = "us-east-1";

pub(super) struct Client {
    pub(super) bucket: Bucket,
    pub(super) agent: Agent,
}

/// Replaces `ureq`'s resolver, which starts a thread and a query for every request.
#[derive(Debug, Default)]
struct CachingResolver(Mutex<Option<Resolved>>);

#[derive(Debug)]
struct Resolved {
    name: String,
    addresses: ResolvedSocketAddrs,
    at: Instant,
}

impl Client {
    /// Reads the shared files and the trusted certificates. Sends nothing.
    pub(super) fn new(
        bucket: &str,
        settings: &StoreSettings,
        environment: &Environment,
    ) -> Result<Client, StoreError> {
        let profile = environment.profile()?;
        let bucket = locate(bucket, settings, environment, &profile)?;
        let url = bucket.base_url();
        let server = url.host_str().zip(url.port_or_known_default());
        let agent = new_agent(
            server.filter(|_| url.scheme() == "https"),
            settings,
            environment,
        )?;
        Ok(Client { bucket, agent })
    }

    /// Returns the scheme, host and port, for messages.
    pub(super) fn origin(&self) -> String {
        self.bucket.base_url().origin().ascii_serialization()
    }
}

/// Builds a pool of connections. `tls_server` is the host and port, or `None` for plain HTTP.
pub(super) fn new_agent(
    tls_server: Option<(&str, u16)>,
    settings: &StoreSettings,
    environment: &Environment,
) -> Result<Agent, StoreError> {
    let (mut roots, mut proxy) = (Vec::new(), None);
    if let Some((host, port)) = tls_server {
        let profile = environment.profile()?;
        let bundle = (environment.first(&["AWS_CA_BUNDLE"])).or(profile.get("ca_bundle"));
        let bundle = bundle.map(|path| environment.expand(path).unwrap_or(path.into()));
        roots = trusted_roots(settings.ca_file.clone().or(bundle))?;
        proxy = proxy_for(host, port, environment)?;
    }
    let provider = rustls::crypto::aws_lc_rs::default_provider();
    let tls = TlsConfig::builder()
        .root_certs(RootCerts::from(roots))
        .unversioned_rustls_crypto_provider(Arc::new(provider))
        .build();
    let threads = settings.reader_threads + settings.copier_threads + settings.metadata_threads;
    // A signature is valid for one host, and a redirect would disclose it to another.
    let config = Agent::config_builder()
        .tls_config(tls)
        .max_redirects(0)
        .proxy(proxy)
        .http_status_as_error(false)
        .max_idle_connections(threads)
        .max_idle_connections_per_host(threads)
        .input_buffer_size(INPUT_BUFFER_SIZE)
        .timeout_connect(Some(settings.request_timeout))
        .timeout_per_read(Some(settings.request_timeout))
        .timeout_per_write(Some(settings.request_timeout))
        .timeout_await_100(Some(CONTINUE_WAIT_MAX.min(settings.request_timeout / 2)))
        .timeout_global(Some(ATTEMPT_TIME_MAX.max(settings.request_timeout)))
        .user_agent(concat!("ringlog/", env!("CARGO_PKG_VERSION")))
        .build();
    let resolver = CachingResolver::default();
    let connector = ().chain(ConnectProxyConnector::default()).chain(SocketConnector);
    let connector = connector.chain(RustlsConnector::default());
    Ok(Agent::with_parts(config, connector, resolver))
}

/// Finds the bucket's URL and region in the settings, the variables or the profile.
pub(super) fn locate(
    name: &str,
    settings: &StoreSettings,
    environment: &Environment,
    profile: &Profile,
) -> Result<Bucket, StoreError> {
    let endpoint = (settings.endpoint.as_deref())
        .or(environment.first(&["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL"]))
        .or(profile.endpoint());
    let region = (settings.region.as_deref())
        .or(environment.first(&["AWS_REGION", "AWS_DEFAULT_REGION"]))
        .or(profile.get("region"))
        .or(endpoint.and(Some(DEFAULT_REGION)));
    let is_name = |it: &&str| (it.chars()).all(|c| c.is_ascii_alphanumeric() || "-_".contains(c));
    let region = region.filter(is_name).ok_or_else(|| {
        rejected(
            "the region is missing or invalid; set remote.log.storage.s3.region or AWS_REGION to \
             a name such as eu-west-1",
        )
    })?;
    // AWS's wildcard certificate does not cover a bucket name with a dot.
    let is_path_style = (settings.path_style).unwrap_or(endpoint.is_some() || name.contains('.'));
    let style = if is_path_style {
        UrlStyle::Path
    } else {
        UrlStyle::VirtualHost
    };
    let of_aws = aws_endpoint("s3", region);
    // The message omits the endpoint, which could hold a password.
    let invalid = || {
        rejected(
            "the endpoint is invalid; set remote.log.storage.s3.endpoint or AWS_ENDPOINT_URL to \
             a URL such as https://HOST:PORT",
        )
    };
    let url = endpoint.unwrap_or(&of_aws).parse().map_err(|_| invalid())?;
    Bucket::new(url, style, name.to_owned(), region.to_owned()).map_err(|error| match error {
        rusty_s3::BucketError::ParseError(_) => rejected(
            "the bucket's name and the endpoint do not form a host name; set \
             remote.log.storage.s3.path.style.access=true",
        ),
        _ => invalid(),
    })
}

pub(super) fn aws_endpoint(service: &str, region: &str) -> String {
    let suffix = if region.starts_with("cn-") { ".cn" } else { "" };
    format!("https://{service}.{region}.amazonaws.com{suffix}")
}

/// Returns the certificates in a PEM file, or without one the system's.
fn trusted_roots(ca_file: Option<PathBuf>) -> Result<Vec<Certificate<'static>>, StoreError> {
    let Some(path) = ca_file else {
        let roots = rustls_native_certs::load_native_certs().certs;
        let roots = roots.iter().map(|it| Certificate::from_der(it).to_owned());
        return Ok(roots.collect());
    };
    let invalid = |cause: String| {
        rejected(format!(
            "cannot load the CA file {}: {cause}; set remote.log.storage.s3.ca.location to a PEM \
             file",
            path.display()
        ))
    };
    let bytes = read_file(&path).map_err(|error| invalid(error.to_string()))?;
    let text = decode_properties(&bytes).map_err(invalid)?;
    let mut roots = Vec::new();
    for item in parse_pem(text.as_bytes()) {
        // The parser's error could quote a private key.
        if let PemItem::Certificate(root) = item.map_err(|_| invalid("it is malformed".into()))? {
            roots.push(root);
        }
    }
    if roots.is_empty() {
        return Err(invalid("it has no certificate".into()));
    }
    Ok(roots)
}

/// Returns the proxy for TLS connections to `host`. Plain HTTP never uses one.
pub(super) fn proxy_for(
    host: &str,
    port: u16,
    environment: &Environment,
) -> Result<Option<Proxy>, StoreError> {
    let host = host.trim_matches(['[', ']']);
    let exceptions = environment.first(&["no_proxy", "NO_PROXY"]).unwrap_or("");
    let mut exceptions = exceptions.split([',', ' ']).chain(["localhost"]);
    if is_loopback(host) || exceptions.any(|entry| covers(entry.trim(), host, port)) {
        return Ok(None);
    }
    let Some(url) = environment.first(&["https_proxy", "HTTPS_PROXY"]) else {
        return Ok(None);
    };
    match Proxy::new(url) {
        Ok(proxy) if matches!(proxy.protocol(), ProxyProtocol::Http | ProxyProtocol::Https) => {
            Ok(Some(proxy))
        }
        _ => Err(rejected(format!(
            "HTTPS_PROXY is not an http: or https: URL; correct it, or add {host} to NO_PROXY"
        ))),
    }
}

pub(super) fn is_loopback(host: &str) -> bool {
    host.parse()
        .is_ok_and(|it: IpAddr| it.to_canonical().is_loopback())
}

/// Matches an entry of `NO_PROXY`: `*`, a CIDR block, or a domain or address with an optional port.
fn covers(entry: &str, host: &str, port: u16) -> bool {
    if let Some((network, length)) = entry.split_once('/') {
        let common_length = match (network.parse(), host.parse()) {
            (Ok(IpAddr::V4(a)), Ok(IpAddr::V4(b))) => (a.to_bits() ^ b.to_bits()).leading_zeros(),
            (Ok(IpAddr::V6(a)), Ok(IpAddr::V6(b))) => (a.to_bits() ^ b.to_bits()).leading_zeros(),
            _ => return false,
        };
        return length.parse().is_ok_and(|it: u32| it <= common_length);
    }
    // The last group of an IPv6 address is not a port.
    let name = entry
        .strip_suffix(&format!(":{port}"))
        .filter(|_| entry.parse::<IpAddr>().is_err());
    let name = name.unwrap_or(entry).trim_matches(['[', ']']);
    if let Ok(address) = name.parse::<IpAddr>() {
        return host.parse() == Ok(address);
    }
    let domain = name.trim_matches(['*', '.']).to_ascii_lowercase();
    let host = host.trim_end_matches('.');
    name == "*" || host == domain || host.ends_with(&format!(".{domain}"))
}

impl Resolver for CachingResolver {
    /// The system's resolver has its own timeouts, and the call's timeout covers them too.
    fn resolve(
        &self,
        uri: &Uri,
        _config: &Config,
        _timeout: NextTimeout,
    ) -> Result<ResolvedSocketAddrs, ureq::Error> {
        let name = (uri.scheme().zip(uri.authority()))
            .and_then(|(scheme, authority)| DefaultResolver::host_and_port(scheme, authority))
            .ok_or(ureq::Error::HostNotFound)?;
        if let Some(known) = &*locked(&self.0)
            && known.name == name
            && known.at.elapsed() < ADDRESS_AGE_MAX
        {
            return Ok(known.addresses.clone());
        }
        let mut addresses = self.empty();
        for address in name.to_socket_addrs()? {
            if addresses.try_push(address).is_err() {
                break;
            }
        }
        *locked(&self.0) = Some(Resolved {
            name,
            addresses: addresses.clone(),
            at: Instant::now(),
        });
        Ok(addresses)
    }
}

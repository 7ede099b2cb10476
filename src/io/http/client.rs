//! A client for a broker's metrics listener.

use std::fmt;
use std::io::Error;
use std::str::FromStr;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use ringlog_config::HostPort;

use crate::{self as io, Reactor};

/// The default of `metrics.listener`.
pub const DEFAULT_URL: &str = "http://127.0.0.1:9640";
pub const DEFAULT_PORT: u16 = 9640;

const TIMEOUT: Duration = Duration::from_secs(10);
const RESPONSE_SIZE_MAX: usize = 64 << 20;
const READ_SIZE: usize = 16 << 10;
const HEADER_COUNT_MAX: usize = 64;

/// The characters of an error response that are quoted.
const MESSAGE_LENGTH_MAX: usize = 300;

/// The address of a metrics listener: `[http://]host[:port]`. A path after it is ignored, so that
/// a scrape URL can be pasted.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Url(HostPort);

#[derive(Debug, thiserror::Error)]
pub enum GetError {
    #[error("cannot read {url}: {reason}; check that it is a running broker's metrics.listener")]
    Unreachable { url: Url, reason: String },
    #[error("{url} responded with status {status}: {message}")]
    Refused {
        url: Url,
        status: u16,
        message: String,
    },
}

impl FromStr for Url {
    type Err = String;

    fn from_str(text: &str) -> Result<Url, String> {
        let invalid = || format!("expected a URL such as {DEFAULT_URL}");
        let rest = match text.trim().split_once("://") {
            Some((scheme, rest)) if scheme.eq_ignore_ascii_case("http") => rest,
            Some(_) => return Err("the metrics listener supports only http://".to_owned()),
            None => text.trim(),
        };
        let authority = rest.split('/').next().unwrap_or_default();
        let (host, port) = match authority.strip_prefix('[') {
            Some(bracketed) => bracketed.split_once(']').ok_or_else(invalid)?,
            None => authority.split_at(authority.find(':').unwrap_or(authority.len())),
        };
        let port = match port {
            "" => Some(DEFAULT_PORT),
            _ => port.strip_prefix(':').and_then(|it| it.parse().ok()),
        };
        let is_allowed = |c: char| c.is_ascii_alphanumeric() || ".-_:".contains(c);
        match port {
            Some(port) if !host.is_empty() && host.chars().all(is_allowed) => {
                let host = host.to_owned();
                Ok(Url(HostPort { host, port }))
            }
            _ => Err(invalid()),
        }
    }
}

impl fmt::Display for Url {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "http://{}", self.0)
    }
}

impl Url {
    /// Returns the body of `path`, which starts with a slash and may have a query. Blocks.
    pub fn get(&self, path: &str) -> Result<Vec<u8>, GetError> {
        let address = (self.0.host.as_str(), self.0.port);
        let request = self.request(path);
        self.body(io::exchange(
            address,
            request.as_bytes(),
            RESPONSE_SIZE_MAX,
            TIMEOUT,
        ))
    }

    /// Like [`Url::get`], on a reactor. The caller limits the time.
    pub async fn get_on(&self, reactor: &Reactor, path: &str) -> Result<Vec<u8>, GetError> {
        self.body(self.exchange_on(reactor, path).await)
    }

    async fn exchange_on(&self, reactor: &Reactor, path: &str) -> std::io::Result<Vec<u8>> {
        let mut connected = Err(Error::other("the host has no address"));
        for address in reactor.resolve(&self.0.host, self.0.port).await? {
            connected = reactor.connect(address, TIMEOUT).await;
            if connected.is_ok() {
                break;
            }
        }
        let (mut reader, mut writer, _closer) = connected?.split()?;
        writer.send(&[Bytes::from(self.request(path))]).await?;
        let mut response = BytesMut::new();
        while reader.read(&mut response, READ_SIZE).await? > 0 {
            if response.len() > RESPONSE_SIZE_MAX {
                return Err(Error::other(format!(
                    "the response exceeds {RESPONSE_SIZE_MAX} bytes"
                )));
            }
        }
        Ok(response.into())
    }

    /// HTTP/1.0 rules out a chunked response from a proxy.
    fn request(&self, path: &str) -> String {
        format!("GET {path} HTTP/1.0\r\nHost: {}\r\n\r\n", self.0)
    }

    fn body(&self, response: std::io::Result<Vec<u8>>) -> Result<Vec<u8>, GetError> {
        let unreachable = |reason: String| GetError::Unreachable {
            url: self.clone(),
            reason,
        };
        let response = response.map_err(|error| unreachable(error.to_string()))?;
        let (status, body) = parse(&response).map_err(|reason| unreachable(reason.to_owned()))?;
        if status == 200 {
            return Ok(body.to_vec());
        }
        let message = String::from_utf8_lossy(body);
        Err(GetError::Refused {
            url: self.clone(),
            status,
            message: message.trim().chars().take(MESSAGE_LENGTH_MAX).collect(),
        })
    }
}

/// Encodes the value of a query parameter.
pub fn percent_encode(text: &str) -> String {
    let encoded: Vec<String> = text.bytes().map(|it| format!("%{it:02X}")).collect();
    encoded.concat()
}

/// Returns the status and body of a complete response.
fn parse(response: &[u8]) -> Result<(u16, &[u8]), &'static str> {
    const NOT_HTTP: &str = "it sent no HTTP response";
    let mut headers = [httparse::EMPTY_HEADER; HEADER_COUNT_MAX];
    let mut head = httparse::Response::new(&mut headers);
    let Ok(httparse::Status::Complete(head_size)) = head.parse(response) else {
        return Err(NOT_HTTP);
    };
    let body = &response[head_size..];
    let mut headers = head.headers.iter();
    let length = headers.find(|it| it.name.eq_ignore_ascii_case("content-length"));
    let length = length.and_then(|it| str::from_utf8(it.value).ok()?.parse::<usize>().ok());
    let body = body.get(..length.unwrap_or(body.len()));
    Ok((
        head.code.ok_or(NOT_HTTP)?,
        body.ok_or("the response is incomplete")?,
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_are_accepted_as_people_type_them() {
        for (text, expected) in [
            (DEFAULT_URL, DEFAULT_URL),
            (" HTTP://broker-1:80/metrics?x ", "http://broker-1:80"),
            ("broker", "http://broker:9640"),
            ("10.0.0.1:1/", "http://10.0.0.1:1"),
            ("[::1]:2", "http://[::1]:2"),
            ("http://[::1]", "http://[::1]:9640"),
        ] {
            assert_eq!(text.parse::<Url>().unwrap().to_string(), expected);
        }
        for text in [
            "",
            "https://a",
            "a:b",
            "a:65536",
            "[::1",
            "::1",
            "a\r\nb",
            "u@a",
        ] {
            assert!(text.parse::<Url>().is_err(), "{text:?}");
        }
    }

    #[test]
    fn a_truncated_or_foreign_response_is_an_error() {
        let response = b"HTTP/1.1 404 Not Found\r\nContent-Length: 2\r\n\r\nno";
        assert_eq!(parse(response), Ok((404, &b"no"[..])));
        for size in 0..response.len() {
            assert!(parse(&response[..size]).is_err(), "{size}");
        }
        assert!(parse(b"\0\0\0\x08kafka").is_err());
    }
}

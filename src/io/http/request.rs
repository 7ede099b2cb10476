//! The head of a request.

use super::response::Status;

/// Header lines of one request.
const HEADER_COUNT_MAX: usize = 64;

/// The supported HTTP methods.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Method {
    Get,
    /// Like GET, but only the head of the response is sent.
    Head,
}

/// A request; bodies are not read.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Request {
    pub method: Method,
    /// Without the query.
    pub path: String,
}

/// Returns the query of a request that [`parse`] has accepted, without its question mark.
pub(super) fn query(head: &[u8]) -> String {
    let target = head.split(|byte| *byte == b' ').nth(1).unwrap_or_default();
    let target = String::from_utf8_lossy(target);
    target.split_once('?').map_or("", |it| it.1).to_owned()
}

/// Parses the bytes received so far. Returns `None` while the head is incomplete. The error is the
/// status to respond with.
pub(super) fn parse(bytes: &[u8]) -> Result<Option<Request>, Status> {
    let mut headers = [httparse::EMPTY_HEADER; HEADER_COUNT_MAX];
    let mut parsed = httparse::Request::new(&mut headers);
    match parsed.parse(bytes) {
        Ok(httparse::Status::Complete(_)) => {}
        Ok(httparse::Status::Partial) => return Ok(None),
        Err(httparse::Error::TooManyHeaders) => return Err(Status::HeadTooLarge),
        Err(_) => return Err(Status::BadRequest),
    }
    let method = match parsed.method {
        Some("GET") => Method::Get,
        Some("HEAD") => Method::Head,
        _ => return Err(Status::MethodNotAllowed),
    };
    let target = parsed.path.ok_or(Status::BadRequest)?;
    let path = target.split('?').next().unwrap_or_default().to_owned();
    Ok(Some(Request { method, path }))
}

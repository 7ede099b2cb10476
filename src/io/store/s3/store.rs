//! S3's PutObject, GetObject, ListObjectsV2 and DeleteObjects, with retries.

use std::io::{self, Read};
use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use crc_fast::{CrcAlgorithm, Digest};
use rusty_s3::actions::{
    DeleteObjectsResponse, ListObjectsV2, ListObjectsV2Response, ObjectIdentifier,
};
use rusty_s3::{Credentials, Method, S3Action};
use ureq::http::{Request, Response};
use ureq::{Body, SendBody};

use super::client::Client;
use super::environment::Environment;
use super::errors::{CHECK_ENDPOINT, ErrorResponse, broken, redact, rejected, unavailable};
use crate::config::StoreSettings;
use crate::io::store::buffers::Buffers;
use crate::io::store::lanes::{BlockingStore, Outcome, is_valid_key, locked};
use crate::io::store::{KeyPage, StoreError, StoreErrorKind, StoreRequest, StoreResponse};

/// Attempts for each HTTP request. Callers retry for longer, with their own backoff.
pub(in crate::io::store) const ATTEMPTS_MAX: u32 = 3;

/// The longest pause before the second attempt. It doubles for each later one.
const FIRST_BACKOFF: Duration = Duration::from_millis(100);

/// Also the clock difference that a request tolerates.
const SIGNATURE_LIFETIME: Duration = Duration::from_mins(15);

/// Holds 1,000 keys of 1,024 bytes, each percent-encoded.
const DOCUMENT_SIZE_MAX: u64 = 8 << 20;
const ERROR_SIZE_MAX: u64 = 64 << 10;

/// HTTP requests for one listing. Pages can be empty, for example among delete markers.
const PAGES_MAX: usize = 1000;

pub(in crate::io::store) struct S3Store {
    bucket: String,
    /// Empty, or ends in `/`.
    prefix: String,
    settings: StoreSettings,
    environment: Environment,
    pub(super) pages_max: usize,
    buffers: Buffers,
    /// Built by the first request, and again after a rejected certificate.
    client: Mutex<Option<Arc<Client>>>,
}

/// One try of an HTTP request.
struct Attempt<'a> {
    store: &'a S3Store,
    client: &'a Client,
    credentials: &'a Credentials,
    is_retry: bool,
}

/// Reads the concatenation of chunks.
struct ChunkReader<'a> {
    current: &'a [u8],
    rest: std::slice::Iter<'a, Bytes>,
}

impl BlockingStore for S3Store {
    fn execute(&self, request: &StoreRequest, is_awaited: &dyn Fn() -> bool) -> Outcome {
        let whole = |key: &str| format!("{}{key}", self.prefix);
        match request {
            StoreRequest::Put { key, chunks } => {
                let (key, checksum) = (whole(key), checksum(chunks));
                self.retry(is_awaited, |it| it.put(&key, chunks, &checksum))
            }
            StoreRequest::Get { key, size_max } => {
                self.retry(is_awaited, |it| it.get(&whole(key), *size_max))
            }
            StoreRequest::GetRange { key, range } => {
                self.retry(is_awaited, |it| it.get_range(&whole(key), range))
            }
            StoreRequest::List {
                prefix,
                start_after,
            } => {
                let start_after = start_after.as_deref().map(whole);
                self.list(&whole(prefix), start_after.as_deref(), is_awaited)
            }
            StoreRequest::ListTopLevel => self.list_top_level(is_awaited),
            StoreRequest::Delete { keys } if keys.is_empty() => Ok(StoreResponse::Done),
            StoreRequest::Delete { keys } => {
                let objects = keys.iter().map(|key| ObjectIdentifier::new(whole(key)));
                let objects: Vec<_> = objects.collect();
                self.retry(is_awaited, |it| it.delete(&objects))
            }
        }
    }
}

impl S3Store {
    pub(in crate::io::store) fn new(
        bucket: &str,
        prefix: &str,
        settings: &StoreSettings,
        environment: Environment,
    ) -> S3Store {
        let separator = if prefix.is_empty() { "" } else { "/" };
        S3Store {
            bucket: bucket.to_owned(),
            prefix: format!("{prefix}{separator}"),
            settings: settings.clone(),
            environment,
            pages_max: PAGES_MAX,
            buffers: Buffers::default(),
            client: Mutex::default(),
        }
    }

    fn client(&self) -> Result<Arc<Client>, StoreError> {
        let mut slot = locked(&self.client);
        if let Some(client) = &*slot {
            return Ok(Arc::clone(client));
        }
        let client = Client::new(&self.bucket, &self.settings, &self.environment)?;
        Ok(Arc::clone(slot.insert(Arc::new(client))))
    }

    /// Repeats `send` while the store is unavailable, or if rejected credentials have been rotated.
    fn retry<T>(
        &self,
        is_awaited: &dyn Fn() -> bool,
        send: impl Fn(&Attempt<'_>) -> Result<T, StoreError>,
    ) -> Result<T, StoreError> {
        let current_credentials = || self.environment.credentials(&self.settings);
        let mut failure_count = 0;
        loop {
            let (credentials, client) = (current_credentials()?, self.client()?);
            let attempt = Attempt {
                store: self,
                client: &client,
                credentials: &credentials,
                is_retry: failure_count > 0,
            };
            let error = match send(&attempt) {
                Ok(value) => return Ok(value),
                Err(error) => error,
            };
            failure_count += 1;
            let may_succeed = match error.kind {
                StoreErrorKind::Unavailable => true,
                StoreErrorKind::Rejected => current_credentials().is_ok_and(|it| it != credentials),
                StoreErrorKind::NotFound | StoreErrorKind::Corrupt => false,
            };
            if !may_succeed || failure_count == ATTEMPTS_MAX {
                return Err(error);
            }
            let backoff = FIRST_BACKOFF * (1 << (failure_count - 1));
            std::thread::sleep(backoff.mul_f64(0.5 + fastrand::f64() / 2.0));
            if !is_awaited() {
                return Err(error);
            }
        }
    }

    /// Passes the pages of a listing to `wants_more`. Returns whether it reached the last page.
    fn read_pages(
        &self,
        query: &[(&str, &str)],
        is_awaited: &dyn Fn() -> bool,
        mut wants_more: impl FnMut(ListObjectsV2Response) -> Result<bool, StoreError>,
    ) -> Result<bool, StoreError> {
        let mut token = None;
        for _ in (0..self.pages_max).take_while(|_| is_awaited()) {
            let mut page = self.retry(is_awaited, |it| it.list(query, token.as_deref()))?;
            token = page.next_continuation_token.take();
            if !wants_more(page)? || token.is_none() {
                return Ok(token.is_none());
            }
        }
        let cause = format!("the listing did not end within {} pages", self.pages_max);
        Err(unavailable(cause))
    }

    fn list(
        &self,
        prefix: &str,
        start_after: Option<&str>,
        is_awaited: &dyn Fn() -> bool,
    ) -> Outcome {
        let mut query = vec![("prefix", prefix)];
        query.extend(start_after.map(|key| ("start-after", key)));
        let mut keys = Vec::new();
        let is_last = self.read_pages(&query, is_awaited, |page| {
            for object in page.contents {
                // The caller would otherwise page forever, or delete another prefix's objects.
                if !object.key.starts_with(prefix) || Some(object.key.as_str()) <= start_after {
                    return Err(rejected(
                        "the server listed a key outside the requested range; it must support \
                         ListObjectsV2 with prefix and start-after, in key order",
                    ));
                }
                // This skips the markers that some tools create for folders.
                let key = &object.key[self.prefix.len()..];
                keys.extend(is_valid_key(key).then(|| key.to_owned()));
            }
            Ok(keys.is_empty())
        })?;
        Ok(StoreResponse::Keys(KeyPage { keys, is_last }))
    }

    fn list_top_level(&self, is_awaited: &dyn Fn() -> bool) -> Outcome {
        let query = [("prefix", self.prefix.as_str()), ("delimiter", "/")];
        let mut keys = Vec::new();
        let is_last = self.read_pages(&query, is_awaited, |page| {
            let names = (page.common_prefixes.iter())
                .filter_map(|it| it.prefix.strip_prefix(&self.prefix)?.strip_suffix('/'));
            keys.extend(names.filter(|it| is_valid_key(it)).map(str::to_owned));
            Ok(true)
        })?;
        keys.sort_unstable();
        keys.dedup();
        Ok(StoreResponse::Keys(KeyPage { keys, is_last }))
    }
}

impl Attempt<'_> {
    fn put(&self, key: &str, chunks: &[Bytes], checksum: &str) -> Outcome {
        let action = self.client.bucket.put_object(Some(self.credentials), key);
        let response = self.send(action, Some(("x-amz-checksum-crc32c", checksum)), chunks)?;
        self.document(response).map(|_| StoreResponse::Done)
    }

    fn get(&self, key: &str, size_max: usize) -> Outcome {
        let action = self.client.bucket.get_object(Some(self.credentials), key);
        let mut response = self.send(action, None, &[])?;
        if response.status() != 200 {
            return Err(self.failed_get(response));
        }
        let body = response.body_mut();
        match body.content_length() {
            Some(size) if size > size_max as u64 => Err(StoreError::too_large(size_max)),
            Some(size) => self.read_exactly(body, size),
            None => match body.with_config().limit(size_max as u64).read_to_vec() {
                Ok(bytes) => Ok(StoreResponse::Bytes(bytes.into())),
                Err(ureq::Error::BodyExceedsLimit(_)) => Err(StoreError::too_large(size_max)),
                Err(error) => Err(self.broken(&error)),
            },
        }
    }

    fn get_range(&self, key: &str, range: &Range<u64>) -> Outcome {
        let action = self.client.bucket.get_object(Some(self.credentials), key);
        let span = format!("{}-{}", range.start, range.end.saturating_sub(1));
        let mut response = self.send(action, Some(("range", &format!("bytes={span}"))), &[])?;
        let (size, body_size) = (range.end - range.start, response.body().content_length());
        let (is_exact, object_size) = match response.status().as_u16() {
            206 => {
                let returned = header(&response, "content-range").unwrap_or_default();
                let returned = returned.trim_start_matches("bytes ").split_once('/');
                let (returned, object_size) = returned.unwrap_or_default();
                let has_size = body_size.is_none_or(|it| it == size);
                (returned == span && has_size, object_size.parse().ok())
            }
            // HTTP allows the whole object in response to a range.
            200 => (range.start == 0 && body_size == Some(size), body_size),
            416 => {
                let cause = "the object ends before the range";
                return Err(StoreError::new(StoreErrorKind::Corrupt, cause));
            }
            _ => return Err(self.failed_get(response)),
        };
        match object_size {
            Some(object_size) if object_size < range.end => Err(StoreError::too_short(object_size)),
            _ if is_exact => self.read_exactly(response.body_mut(), size),
            _ => Err(rejected(format!(
                "{} returned other bytes than the requested range; the server and any proxy must \
                 support the Range header",
                self.client.origin()
            ))),
        }
    }

    fn list(
        &self,
        query: &[(&str, &str)],
        token: Option<&str>,
    ) -> Result<ListObjectsV2Response, StoreError> {
        let mut action = self.client.bucket.list_objects_v2(Some(self.credentials));
        let token = token.map(|token| ("continuation-token", token));
        for (name, value) in query.iter().copied().chain(token) {
            action.query_mut().insert(name, value);
        }
        let document = self.document(self.send(action, None, &[])?)?;
        ListObjectsV2::parse_response(&document).map_err(|_| self.invalid_document(&document))
    }

    fn delete(&self, objects: &[ObjectIdentifier]) -> Outcome {
        let bucket = &self.client.bucket;
        let mut action = bucket.delete_objects(Some(self.credentials), objects.iter());
        action.set_quiet(true);
        let (body, md5) = action.clone().body_with_md5();
        let response = self.send(action, Some(("content-md5", &md5)), &[body.into()])?;
        let document = self.document(response)?;
        let result = DeleteObjectsResponse::parse(&document);
        let errors = result.map_err(|_| self.invalid_document(&document))?.errors;
        let Some(failed) = errors.into_iter().find(|it| it.code != "NoSuchKey") else {
            return Ok(StoreResponse::Done);
        };
        let error = self.explain(&ErrorResponse {
            status: 200,
            code: failed.code,
            message: failed.message,
            region: None,
        });
        let key = redact(&failed.key, self.credentials);
        Err(StoreError::new(error.kind, format!("for {key}, {error}")))
    }

    /// Signs `action` with `header`, sends it, and receives the head of the response.
    fn send<'a, A: S3Action<'a>>(
        &self,
        mut action: A,
        header: Option<(&'a str, &'a str)>,
        chunks: &[Bytes],
    ) -> Result<Response<Body>, StoreError> {
        let mut request = Request::builder().method(A::METHOD.to_str());
        if let Some((name, value)) = header {
            action.headers_mut().insert(name, value);
            request = request.header(name, value);
        }
        request = request.uri(action.sign(SIGNATURE_LIFETIME).as_str());
        let agent = &self.client.agent;
        let response = if matches!(A::METHOD, Method::Put | Method::Post) {
            let size: usize = chunks.iter().map(Bytes::len).sum();
            request = request.header("content-length", size);
            // A server that rejects an upload may close the connection in the middle of the body,
            // which hides its response. Asking first costs a round trip, so only retries do.
            if self.is_retry && size > 0 {
                request = request.header("expect", "100-continue");
            }
            let mut reader = ChunkReader {
                current: &[],
                rest: chunks.iter(),
            };
            let request = request.body(SendBody::from_reader(&mut reader));
            request.map(|request| agent.run(request))
        } else {
            request.body(()).map(|request| agent.run(request))
        };
        let response = response.unwrap_or_else(|error| Err(error.into()));
        response.map_err(|error| self.broken(&error))
    }

    fn read_exactly(&self, body: &mut Body, size: u64) -> Outcome {
        let fill = |buffer: &mut [u8]| body.as_reader().read_exact(buffer);
        let filled = self.store.buffers.filled(size as usize, fill);
        let bytes = filled.map_err(|error| self.broken(&error.into()))?;
        Ok(StoreResponse::Bytes(bytes))
    }

    /// Returns the body of a successful response. Reading it frees the connection for reuse.
    fn document(&self, mut response: Response<Body>) -> Result<String, StoreError> {
        if response.status() != 200 {
            return Err(self.explain(&error_response(response)));
        }
        let body = response.body_mut().with_config().limit(DOCUMENT_SIZE_MAX);
        body.read_to_string().map_err(|error| self.broken(&error))
    }

    /// Explains a body that does not parse. S3 can report an error after it has sent status 200.
    fn invalid_document(&self, document: &str) -> StoreError {
        let response = ErrorResponse::parse(200, document);
        if !response.code.is_empty() {
            return self.explain(&response);
        }
        let origin = self.client.origin();
        unavailable(format!(
            "{origin} responded with an invalid document; if this persists, {CHECK_ENDPOINT}"
        ))
    }

    /// A 404 alone proves nothing: a missing bucket, a proxy or a wrong port causes one too.
    fn failed_get(&self, response: Response<Body>) -> StoreError {
        let response = error_response(response);
        if response.status == 404 && response.code == "NoSuchKey" {
            return StoreError::not_found();
        }
        self.explain(&response)
    }

    fn explain(&self, response: &ErrorResponse) -> StoreError {
        response.explain(&self.client.origin(), self.credentials)
    }

    fn broken(&self, error: &ureq::Error) -> StoreError {
        let error = broken(error, &self.client.origin(), self.credentials);
        if error.kind == StoreErrorKind::Rejected {
            // The next request reads the CA file again.
            *locked(&self.store.client) = None;
        }
        error
    }
}

impl Read for ChunkReader<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let mut size = self.current.read(buffer)?;
        while size < buffer.len()
            && let Some(next) = self.rest.next()
        {
            self.current = next;
            size += self.current.read(&mut buffer[size..])?;
        }
        Ok(size)
    }
}

/// Returns the CRC32C of an object in S3's encoding. The server rejects an upload that differs.
fn checksum(chunks: &[Bytes]) -> String {
    let mut digest = Digest::new(CrcAlgorithm::Crc32Iscsi);
    chunks.iter().for_each(|chunk| digest.update(chunk));
    BASE64_STANDARD.encode((digest.finalize() as u32).to_be_bytes())
}

fn header<'a>(response: &'a Response<Body>, name: &str) -> Option<&'a str> {
    response.headers().get(name)?.to_str().ok()
}

fn error_response(mut response: Response<Body>) -> ErrorResponse {
    let mut body = Vec::new();
    let mut reader = response.body_mut().as_reader().take(ERROR_SIZE_MAX);
    let is_complete = reader.read_to_end(&mut body).is_ok();
    drop(reader);
    let mut error =
        ErrorResponse::parse(response.status().as_u16(), &String::from_utf8_lossy(&body));
    if !is_complete && error.code.is_empty() {
        // The lost code may be a harmless one, such as NoSuchKey, so the request is repeated.
        error.code = "IncompleteBody".to_owned();
    }
    let region = header(&response, "x-amz-bucket-region").map(str::to_owned);
    error.region = error.region.or(region);
    error
}

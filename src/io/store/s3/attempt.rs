//! One attempt of an S3 request: signs and sends it, and interprets the response.

use std::io::{self, Read};
use std::ops::Range;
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
use super::errors::{CHECK_ENDPOINT, ErrorResponse, broken, redact, rejected, unavailable};
use super::store::{ATTEMPTS_MAX, S3Store};
use crate::store::lanes::{Outcome, locked};
use crate::store::progress::Progress;
use crate::store::{StoreError, StoreErrorKind, StoreResponse};

/// Also the clock difference that a request tolerates.
const SIGNATURE_LIFETIME: Duration = Duration::from_mins(15);

/// Holds 1,000 keys of 1,024 bytes, each percent-encoded.
const DOCUMENT_SIZE_MAX: u64 = 8 << 20;
const ERROR_SIZE_MAX: u64 = 64 << 10;

/// How long the first attempts of a read may stall. A new connection usually responds sooner. The
/// last attempt gets the configured timeout, so that a slow store still works.
const READ_STALLS_MAX: [Duration; ATTEMPTS_MAX as usize - 1] =
    [Duration::from_secs(2), Duration::from_secs(6)];

/// Only objects with records get the storage class. The others are small or short-lived, and the
/// colder classes bill a minimum size and duration.
const RECORDS_SUFFIX: &str = ".log";

const ENCRYPTION_HEADER: &str = "x-amz-server-side-encryption";
const KMS_KEY_HEADER: &str = "x-amz-server-side-encryption-aws-kms-key-id";
const NAMESPACE: &str = "http://s3.amazonaws.com/doc/2006-03-01/";

pub(super) struct Attempt<'a> {
    pub(super) store: &'a S3Store,
    pub(super) client: &'a Client,
    pub(super) credentials: &'a Credentials,
    pub(super) progress: &'a Progress,
    /// The number of earlier attempts.
    pub(super) failure_count: u32,
}

/// Reads the concatenation of chunks.
struct ChunkReader<'a> {
    current: &'a [u8],
    rest: std::slice::Iter<'a, Bytes>,
}

/// Reports each read of a body as progress.
struct Tracked<'a, R>(R, &'a Progress);

impl Attempt<'_> {
    pub(super) fn put(&self, key: &str, chunks: &[Bytes], checksum: Option<&str>) -> Outcome {
        let settings = &self.store.settings;
        let class = settings.storage_class.as_deref();
        let headers = [
            ("x-amz-checksum-crc32c", checksum),
            (
                "x-amz-storage-class",
                class.filter(|_| key.ends_with(RECORDS_SUFFIX)),
            ),
            (ENCRYPTION_HEADER, settings.encryption.as_deref()),
            (KMS_KEY_HEADER, settings.kms_key_id.as_deref()),
        ];
        let headers = headers
            .into_iter()
            .filter_map(|(name, value)| Some((name, value?)));
        let action = self.client.bucket.put_object(Some(self.credentials), key);
        let response = self.send(action, headers, chunks)?;
        let is_encrypted = header(&response, ENCRYPTION_HEADER).is_some();
        self.document(response)?;
        if settings.encryption.is_some() && !is_encrypted {
            return Err(rejected(format!(
                "{} did not confirm server-side encryption; enable it there, or remove \
                 remote.log.storage.s3.sse.type",
                self.client.origin()
            )));
        }
        Ok(StoreResponse::Done)
    }

    pub(super) fn get(&self, key: &str, size_max: usize) -> Outcome {
        let action = self.client.bucket.get_object(Some(self.credentials), key);
        let mut response = self.send(action, None, &[])?;
        if response.status() != 200 {
            return Err(self.object_error(response));
        }
        let body = response.body_mut();
        match body.content_length() {
            Some(size) if size > size_max as u64 => Err(StoreError::too_large(size_max)),
            Some(size) => self.read_exactly(body, size),
            None => match self.read_to_end(body, size_max as u64)? {
                Some(bytes) => Ok(StoreResponse::Bytes(bytes.into())),
                None => Err(StoreError::too_large(size_max)),
            },
        }
    }

    pub(super) fn get_range(&self, key: &str, range: &Range<u64>) -> Outcome {
        let action = self.client.bucket.get_object(Some(self.credentials), key);
        let span = format!("{}-{}", range.start, range.end.saturating_sub(1));
        let mut response = self.send(action, [("range", &*format!("bytes={span}"))], &[])?;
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
            _ => return Err(self.object_error(response)),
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

    pub(super) fn list(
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
        in_s3_namespace(&document, "ListBucketResult")
            .and_then(|it| ListObjectsV2::parse_response(&it).ok())
            .ok_or_else(|| self.invalid_document(&document))
    }

    pub(super) fn delete(&self, key: &str) -> Result<(), StoreError> {
        let action = self
            .client
            .bucket
            .delete_object(Some(self.credentials), key);
        let mut response = self.send(action, None, &[])?;
        if matches!(response.status().as_u16(), 200 | 204) {
            return self
                .read_to_end(response.body_mut(), ERROR_SIZE_MAX)
                .map(drop);
        }
        match self.object_error(response) {
            error if error.kind == StoreErrorKind::NotFound => Ok(()),
            error => Err(error),
        }
    }

    /// Returns false if the server does not support the operation.
    pub(super) fn delete_batch(&self, objects: &[ObjectIdentifier]) -> Result<bool, StoreError> {
        let bucket = &self.client.bucket;
        let mut action = bucket.delete_objects(Some(self.credentials), objects.iter());
        action.set_quiet(true);
        let body = action.clone().body_with_md5();
        let (body, md5) =
            body.map_err(|it| rejected(format!("a key is not valid in XML: {it}")))?;
        let response = self.send(action, [("content-md5", &*md5)], &[body.into()])?;
        if response.status() != 200 {
            let error = error_response(response);
            return if error.is_unsupported() {
                Ok(false)
            } else {
                Err(self.explain(&error))
            };
        }
        let document = self.document(response)?;
        let result = in_s3_namespace(&document, "DeleteResult")
            .and_then(|it| DeleteObjectsResponse::parse(&it).ok());
        let errors = result
            .ok_or_else(|| self.invalid_document(&document))?
            .errors;
        let Some(failed) = errors.into_iter().find(|it| it.code != "NoSuchKey") else {
            return Ok(true);
        };
        let error = self.explain(&ErrorResponse {
            status: 200,
            code: failed.code,
            message: failed.message,
            region: None,
        });
        let key = redact(&failed.key, &self.secrets());
        Err(StoreError::new(error.kind, format!("for {key}, {error}")))
    }

    /// Signs `action` with `headers`, sends it, and receives the head of the response.
    fn send<'a, A: S3Action<'a>>(
        &self,
        mut action: A,
        headers: impl IntoIterator<Item = (&'a str, &'a str)>,
        chunks: &[Bytes],
    ) -> Result<Response<Body>, StoreError> {
        let mut request = Request::builder().method(A::METHOD.to_str());
        for (name, value) in headers {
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
            if self.failure_count > 0 && size > 0 {
                request = request.header("expect", "100-continue");
            }
            let reader = ChunkReader {
                current: &[],
                rest: chunks.iter(),
            };
            let mut reader = Tracked(reader, self.progress);
            let request = request.body(SendBody::from_reader(&mut reader));
            request.map(|request| agent.run(request))
        } else {
            request
                .body(())
                .map(|request| agent.run(self.limit_stall(request)))
        };
        let response = response.unwrap_or_else(|error| Err(error.into()));
        response.map_err(|error| self.broken(&error))
    }

    fn limit_stall(&self, request: Request<()>) -> Request<()> {
        let limit = READ_STALLS_MAX.get(self.failure_count as usize).copied();
        let limit = limit.filter(|it| *it < self.store.settings.request_timeout);
        // A deletion that is given up early could take effect after a later put.
        if limit.is_none() || request.method() != "GET" {
            return request;
        }
        let config = self.client.agent.configure_request(request);
        config
            .timeout_connect(limit)
            .timeout_per_read(limit)
            .build()
    }

    /// Returns `None` if the body is larger than `size_max`.
    fn read_to_end(&self, body: &mut Body, size_max: u64) -> Result<Option<Vec<u8>>, StoreError> {
        let (reader, mut bytes) = (Tracked(body.as_reader(), self.progress), Vec::new());
        let size = reader
            .take(size_max.saturating_add(1))
            .read_to_end(&mut bytes);
        let size = size.map_err(|error| self.broken(&error.into()))?;
        Ok((size as u64 <= size_max).then_some(bytes))
    }

    fn read_exactly(&self, body: &mut Body, size: u64) -> Outcome {
        let fill = |buffer: &mut [u8]| Tracked(body.as_reader(), self.progress).read_exact(buffer);
        let filled = self.store.buffers.filled(size as usize, fill);
        let bytes = filled.map_err(|error| self.broken(&error.into()))?;
        Ok(StoreResponse::Bytes(bytes))
    }

    /// Returns the body of a successful response. Reading it frees the connection for reuse.
    fn document(&self, mut response: Response<Body>) -> Result<String, StoreError> {
        if response.status() != 200 {
            return Err(self.explain(&error_response(response)));
        }
        let body = self.read_to_end(response.body_mut(), DOCUMENT_SIZE_MAX)?;
        let text = body.and_then(|bytes| String::from_utf8(bytes).ok());
        text.ok_or_else(|| self.invalid_document(""))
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
    fn object_error(&self, response: Response<Body>) -> StoreError {
        let response = error_response(response);
        if response.status == 404 && response.code == "NoSuchKey" {
            return StoreError::not_found();
        }
        self.explain(&response)
    }

    fn secrets(&self) -> [&str; 3] {
        let token = self.credentials.token().unwrap_or_default();
        [self.credentials.key(), self.credentials.secret(), token]
    }

    fn explain(&self, response: &ErrorResponse) -> StoreError {
        response.explain(&self.client.origin(), &self.secrets())
    }

    fn broken(&self, error: &ureq::Error) -> StoreError {
        let error = broken(error, &self.client.origin(), &self.secrets());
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

impl<R: Read> Read for Tracked<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.read(buffer).inspect(|_| self.1.advance())
    }
}

/// Gives the element `root` the default namespace that `rusty-s3` requires. Google Cloud Storage
/// uses another one, and some servers none. Returns `None` unless the element is closed, because
/// the parser would take a truncated listing for a complete one.
fn in_s3_namespace(document: &str, root: &str) -> Option<String> {
    let start = format!("<{root}");
    let (before, rest) = document.split_once(&start)?;
    let (attributes, after) = rest.split_once('>')?;
    let end = if attributes.ends_with('/') {
        "/>"
    } else {
        after.contains(&format!("</{root}")).then_some(">")?
    };
    let kept = attributes.trim_end_matches('/').split_whitespace();
    let kept = Vec::from_iter(kept.filter(|it| it.starts_with("xmlns:"))).join(" ");
    Some(format!(
        "{before}{start} xmlns=\"{NAMESPACE}\" {kept}{end}{after}"
    ))
}

/// Returns the CRC32C of an object in S3's encoding. The server rejects an upload that differs.
pub(super) fn checksum(chunks: &[Bytes]) -> String {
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

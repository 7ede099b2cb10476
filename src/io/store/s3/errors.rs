//! Turns S3's error responses and failed connections into store errors without secrets.

use crate::store::{StoreError, StoreErrorKind};

/// Characters of foreign text in a message.
const DETAIL_SIZE_MAX: usize = 400;

/// A run of this many letters and digits may be a signature or part of a token.
const OPAQUE_SIZE_MIN: usize = 40;

/// Codes for which the same request may succeed later, whatever their HTTP status.
const TRANSIENT_CODES: [&str; 14] = [
    "BadDigest",
    "ConditionalRequestConflict",
    "IDPCommunicationError",
    "IncompleteBody",
    "InternalError",
    "KMS.ThrottlingException",
    "OperationAborted",
    "QuotaExceeded",
    "RequestTimeout",
    "ServiceUnavailable",
    "SlowDown",
    "Throttling",
    "XAmzContentChecksumMismatch",
    "XMinioAdminBucketQuotaExceeded",
];

/// How servers describe a presigned request from a wrong clock. Their codes suggest other causes.
const CLOCK_PHRASES: [&str; 4] = [
    "request has expired",
    "not yet valid",
    "not valid yet",
    "date is too old",
];

const CHECK_CLOCK: &str = "synchronise this host's clock";
const CHECK_REGION: &str = "set remote.log.storage.s3.region and remote.log.storage.s3.endpoint \
                            to the bucket's own";
pub(super) const CHECK_ENDPOINT: &str = "check that remote.log.storage.s3.endpoint is an S3 API, \
                                         and check remote.log.storage.s3.path.style.access";

/// An error response, or the error for one key of a deletion.
pub(super) struct ErrorResponse {
    pub(super) status: u16,
    /// Empty if the body is not an S3 error document.
    pub(super) code: String,
    pub(super) message: String,
    /// The bucket's region, if the server names it.
    pub(super) region: Option<String>,
}

pub(super) fn rejected(cause: impl Into<String>) -> StoreError {
    StoreError::new(StoreErrorKind::Rejected, cause)
}

pub(super) fn unavailable(cause: impl Into<String>) -> StoreError {
    StoreError::new(StoreErrorKind::Unavailable, cause)
}

impl ErrorResponse {
    pub(super) fn parse(status: u16, body: &str) -> ErrorResponse {
        // Google Cloud Storage has the cause in `Details`.
        let texts = ["Message", "Details"]
            .into_iter()
            .filter_map(|name| element(body, name));
        ErrorResponse {
            status,
            code: element(body, "Code").unwrap_or_default(),
            message: Vec::from_iter(texts).join(" "),
            region: element(body, "Region"),
        }
    }

    pub(super) fn is_transient(&self) -> bool {
        TRANSIENT_CODES.contains(&self.code.as_str())
            || matches!(self.status, 408 | 429 | 500 | 502..)
    }

    /// Returns whether a valid request failed because the server lacks its operation.
    pub(super) fn is_unsupported(&self) -> bool {
        matches!(self.status, 405 | 501)
            || ["NotImplemented", "InvalidArgument", "MalformedXML"].contains(&self.code.as_str())
    }

    pub(super) fn cause(&self, origin: &str, secrets: &[&str]) -> String {
        let mut detail = self.code.clone();
        if !self.message.is_empty() {
            detail = format!("{detail}: {}", self.message.trim_end_matches('.'));
        }
        let mut cause = format!("{origin} responded with status {}", self.status);
        if !detail.is_empty() {
            cause = format!("{cause} ({})", redact(&detail, secrets));
        }
        cause
    }

    /// Returns the error. Only a get or a deletion may treat `NoSuchKey` as a missing object.
    pub(super) fn explain(&self, origin: &str, secrets: &[&str]) -> StoreError {
        let cause = self.cause(origin, secrets);
        if self.is_transient() {
            return unavailable(cause);
        }
        let remedy = self.remedy();
        match &self.region {
            Some(region) if remedy == CHECK_REGION => {
                let region = redact(region, secrets);
                rejected(format!("{cause}; the bucket is in {region}, so {remedy}"))
            }
            _ => rejected(format!("{cause}; {remedy}")),
        }
    }

    fn remedy(&self) -> &'static str {
        let text = format!("{} {}", self.code, self.message).to_lowercase();
        let mentions = |phrase: &str| text.contains(phrase);
        match self.code.as_str() {
            _ if CLOCK_PHRASES.into_iter().any(mentions) => CHECK_CLOCK,
            "NoSuchBucket" | "InvalidBucketName" => {
                "create the bucket, or correct remote.log.storage.url"
            }
            "InvalidAccessKeyId" => "check the access key ID, and its session token if it has one",
            "SignatureDoesNotMatch" => "check the secret access key",
            "ExpiredToken" | "InvalidToken" | "TokenRefreshRequired" => {
                "renew the session token; the shared credentials file is read again without a \
                 restart"
            }
            "RequestTimeTooSkewed" | "ExpiredRequest" => CHECK_CLOCK,
            "InvalidStorageClass" => "correct remote.log.storage.s3.storage.class",
            _ if mentions("x-amz-checksum") => "set remote.log.storage.s3.checksum.enable=false",
            _ if mentions("kms") || mentions("encryption") => {
                "check remote.log.storage.s3.sse.type; a KMS key must allow kms:GenerateDataKey \
                 and kms:Decrypt"
            }
            "AccessDenied" | "AllAccessDisabled" => {
                "allow s3:ListBucket on the bucket, and s3:GetObject, s3:PutObject and \
                 s3:DeleteObject on its objects"
            }
            "InvalidObjectState" => {
                "restore the object from its archive storage class, and exclude the prefix from \
                 lifecycle rules"
            }
            "AuthorizationHeaderMalformed"
            | "AuthorizationQueryParametersError"
            | "IllegalLocationConstraintException"
            | "InvalidRegion" => CHECK_REGION,
            _ if (300..400).contains(&self.status) => CHECK_REGION,
            _ if matches!(self.status, 401 | 403) => "check the credentials and their permissions",
            _ => CHECK_ENDPOINT,
        }
    }
}

/// Explains a request that got no complete response.
pub(super) fn broken(error: &ureq::Error, origin: &str, secrets: &[&str]) -> StoreError {
    let tls_error = match error {
        ureq::Error::Rustls(error) => Some(error),
        ureq::Error::Io(error) => error.get_ref().and_then(|it| it.downcast_ref()),
        _ => None,
    };
    let detail = match error {
        ureq::Error::Timeout(ureq::Timeout::Global) => "it took too long".to_owned(),
        ureq::Error::Timeout(_) => {
            "it made no progress within remote.log.storage.request.timeout.ms".to_owned()
        }
        ureq::Error::Io(error) => redact(&error.to_string(), secrets),
        _ => redact(&error.to_string(), secrets),
    };
    let cause = format!("the request to {origin} failed: {detail}");
    match tls_error {
        Some(rustls::Error::InvalidCertificate(_)) => rejected(format!(
            "{cause}; the server needs a valid certificate for its host name, from a CA in \
             remote.log.storage.s3.ca.location or else in the system's trust store"
        )),
        Some(rustls::Error::InvalidMessage(rustls::InvalidMessage::InvalidContentType)) => {
            rejected(format!("{cause}; check that the endpoint's port uses TLS"))
        }
        _ => unavailable(cause),
    }
}

/// Makes foreign text fit for a log: one short line, without any word that may hold a credential
/// or a signed query. Servers and proxies quote the request in their errors.
pub(super) fn redact(text: &str, secrets: &[&str]) -> String {
    let is_sensitive = |word: &str| {
        let mut runs = word.split(|c: char| !c.is_ascii_alphanumeric());
        word.contains(['=', '%'])
            || runs.any(|run| run.len() >= OPAQUE_SIZE_MIN)
            || secrets
                .iter()
                .any(|secret| !secret.is_empty() && word.contains(secret))
    };
    let words = text.split(|c: char| c.is_whitespace() || c.is_control());
    let words = words.filter(|word| !word.is_empty());
    let shown = words.map(|word| if is_sensitive(word) { "[hidden]" } else { word });
    let line = shown.collect::<Vec<_>>().join(" ");
    line.chars().take(DETAIL_SIZE_MAX).collect()
}

/// Returns the text of the first element with this name. `rusty-s3` does not parse errors.
pub(super) fn element(document: &str, name: &str) -> Option<String> {
    let (_, rest) = document.split_once(&format!("<{name}>"))?;
    let (text, _) = rest.split_once(&format!("</{name}>"))?;
    let entities = [
        ("&quot;", "\""),
        ("&#34;", "\""),
        ("&apos;", "'"),
        ("&#39;", "'"),
        ("&lt;", "<"),
        ("&gt;", ">"),
        ("&amp;", "&"),
    ];
    let decode = |text: String, (entity, character)| text.replace(entity, character);
    Some(entities.into_iter().fold(text.trim().to_owned(), decode))
}

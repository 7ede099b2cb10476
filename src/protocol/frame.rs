//! Frames: the size prefix, the headers, and what an unknown API or version means.

use bytes::Bytes;

use super::StrBytes;
use super::api::Api;
use super::length_check::{MalformedFrame, Walk};
use super::lossy_text::decode_lossy;

/// Size of the size prefix, bytes.
pub const FRAME_PREFIX_SIZE: usize = 4;

/// Smallest request frame, bytes without the prefix: key, version, correlation id.
pub const REQUEST_HEADER_SIZE_MIN: usize = 8;

/// Smallest response frame, bytes without the prefix: the correlation id.
const RESPONSE_HEADER_SIZE_MIN: usize = 4;

/// Why a connection must be closed before its request can be parsed.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum FrameError {
    #[error("frame size {size} is not between {min} and {max} bytes")]
    Size { size: i32, min: usize, max: usize },
    #[error("malformed header: {0}")]
    Header(#[from] MalformedFrame),
    #[error("unknown API key {key} (version {version})")]
    UnknownApi { key: i16, version: i16 },
}

/// The header of a request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RequestHeader {
    pub api_key: Api,
    /// One of the table's `served` versions.
    pub api_version: i16,
    pub correlation_id: i32,
    /// A slice of the frame, or a repaired copy if it was not valid UTF-8.
    pub client_id: Option<StrBytes>,
}

/// The result of [`RequestHeader::parse`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Parsed {
    /// A request in a supported version. The body is unchecked.
    Request { header: RequestHeader, body: Bytes },
    /// Nothing after the correlation ID can be read. The response to ApiVersions is
    /// [`unknown_version_reply`](super::unknown_version_reply); other APIs close the connection.
    UnsupportedVersion {
        api: Api,
        version: i16,
        correlation_id: i32,
    },
}

impl Parsed {
    pub fn api_and_version(&self) -> (Api, i16) {
        match self {
            Parsed::Request { header, .. } => (header.api_key, header.api_version),
            Parsed::UnsupportedVersion { api, version, .. } => (*api, *version),
        }
    }
}

/// Returns the request frame size in `prefix`, checked against `socket.request.max.bytes`.
pub fn request_frame_size(prefix: [u8; 4], max: usize) -> Result<usize, FrameError> {
    frame_size(prefix, REQUEST_HEADER_SIZE_MIN, max)
}

/// Returns the response frame size in `prefix`.
pub fn response_frame_size(prefix: [u8; 4], max: usize) -> Result<usize, FrameError> {
    frame_size(prefix, RESPONSE_HEADER_SIZE_MIN, max)
}

fn frame_size(prefix: [u8; 4], min: usize, max: usize) -> Result<usize, FrameError> {
    let size = i32::from_be_bytes(prefix);
    match usize::try_from(size) {
        Ok(bytes) if (min..=max).contains(&bytes) => Ok(bytes),
        _ => Err(FrameError::Size { size, min, max }),
    }
}

impl RequestHeader {
    /// Splits the header off a request frame (without its size prefix).
    pub fn parse(frame: Bytes) -> Result<Parsed, FrameError> {
        let mut walk = Walk::over_header(&frame);
        let code = walk.int16("request_api_key")?;
        let version = walk.int16("request_api_version")?;
        let correlation_id = walk.int32("correlation_id")?;
        let Some(api_key) = Api::from_code(code) else {
            return Err(FrameError::UnknownApi { key: code, version });
        };
        let row = api_key.row();
        if !row.served.contains(version) {
            return Ok(Parsed::UnsupportedVersion {
                api: api_key,
                version,
                correlation_id,
            });
        }
        let client_id = walk.nullable_string("client_id")?;
        if row.request_header_version(version) >= 2 {
            walk.skip_tagged_section("request header")?;
        }
        let body_position = walk.position();
        let client_id = client_id.map(|range| {
            StrBytes::from_utf8(frame.slice(range.clone()))
                .unwrap_or_else(|_| StrBytes::from_string(decode_lossy(&frame[range])))
        });
        let header = RequestHeader {
            api_key,
            api_version: version,
            correlation_id,
            client_id,
        };
        Ok(Parsed::Request {
            header,
            body: frame.slice(body_position..),
        })
    }
}

/// The correlation id of a response frame (without its size prefix): by it a client finds the
/// request, and with that the version to decode in.
pub fn response_correlation_id(frame: &[u8]) -> Result<i32, MalformedFrame> {
    Walk::over_header(frame).int32("correlation_id")
}

/// Where the body of a response frame starts, bytes.
pub(super) fn response_body_position(
    key: Api,
    version: i16,
    frame: &[u8],
) -> Result<usize, MalformedFrame> {
    let mut walk = Walk::over_header(frame);
    walk.int32("correlation_id")?;
    if key.row().response_header_version(version) >= 1 {
        walk.skip_tagged_section("response header")?;
    }
    Ok(walk.position())
}

/// Returns the `throttle_time_ms` of a response frame whose body starts with that field. Only
/// Produce and ApiVersions responses have it in another position.
pub fn leading_throttle_time_ms(key: Api, version: i16, frame: &[u8]) -> Option<i32> {
    let first = key.row().response.fields.first()?;
    if first.name != "throttle_time_ms" || !first.versions.contains(version) {
        return None;
    }
    let body = frame.get(response_body_position(key, version, frame).ok()?..)?;
    body.first_chunk().copied().map(i32::from_be_bytes)
}

/// Returns the position of `throttle_time_ms` in a response frame without its size prefix, if only
/// fields of a fixed size precede it.
pub fn throttle_time_position(key: Api, version: i16, frame: &[u8]) -> Option<usize> {
    let mut position = response_body_position(key, version, frame).ok()?;
    let fields = key.row().response.fields.iter();
    for field in fields.filter(|it| it.versions.contains(version) && it.tag.is_none()) {
        if field.name == "throttle_time_ms" {
            return Some(position);
        }
        position += field.kind.fixed_size()?;
    }
    None
}

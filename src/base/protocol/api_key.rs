//! [`ApiKey`] and the items whose signatures mention it. The enum is exhaustive and public, so it
//! cannot gain APIs. Each item here converts to its counterpart for [`Api`], which new code uses.

use bytes::Bytes;
use kafka_protocol::protocol::{Encodable, HeaderVersion, Request};

use super::StrBytes;
use super::api::{Api, ApiSpec, OrderingClass};
use super::codec::{Unencodable, encode_request_frame};
use super::frame::{FrameError, Header, Parsed};
use super::gather::FramePiece;
use super::hostile::{Direction, Fill, Sample};
use super::layout::{Struct, Versions};
use super::length_check::{CheckedBody, MalformedFrame};

/// The first 20 supported APIs, by Kafka's key. [`Api`] has all of them.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
#[repr(i16)]
pub enum ApiKey {
    Produce = 0,
    Fetch = 1,
    ListOffsets = 2,
    Metadata = 3,
    FindCoordinator = 10,
    ApiVersions = 18,
    CreateTopics = 19,
    DeleteTopics = 20,
    DeleteRecords = 21,
    InitProducerId = 22,
    OffsetForLeaderEpoch = 23,
    DescribeConfigs = 32,
    AlterConfigs = 33,
    DescribeLogDirs = 35,
    CreatePartitions = 37,
    IncrementalAlterConfigs = 44,
    DescribeCluster = 60,
    DescribeProducers = 61,
    ListConfigResources = 74,
    DescribeTopicPartitions = 75,
}

impl ApiKey {
    /// Returns the API with this key, or `None` if it is not one of the 20.
    pub fn from_code(code: i16) -> Option<ApiKey> {
        let mut keys = API_TABLE.iter().map(|row| row.key);
        keys.find(|key| key.code() == code)
    }

    /// The key on the wire.
    pub const fn code(self) -> i16 {
        self as i16
    }

    /// Returns this API's row of [`API_TABLE`].
    pub fn row(self) -> &'static ApiRow {
        let row = API_TABLE.iter().find(|row| row.key == self);
        row.expect("every ApiKey has a row")
    }

    /// Kafka's name.
    pub fn name(self) -> &'static str {
        self.api().name()
    }

    const fn api(self) -> Api {
        Api::from_code(self.code()).expect("every ApiKey is an Api")
    }
}

impl From<ApiKey> for Api {
    fn from(key: ApiKey) -> Api {
        key.api()
    }
}

impl std::fmt::Display for ApiKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.name())
    }
}

/// A row of [`API_TABLE`]. The fields and methods are those of [`ApiSpec`].
#[derive(Debug)]
pub struct ApiRow {
    pub key: ApiKey,
    pub name: &'static str,
    pub advertised: Versions,
    pub decoded: Versions,
    pub flexible_from: i16,
    pub ordering: OrderingClass,
    pub request: &'static Struct,
    pub response: &'static Struct,
}

impl ApiRow {
    pub fn is_flexible(&self, version: i16) -> bool {
        self.spec().is_flexible(version)
    }

    pub fn request_header_version(&self, version: i16) -> i16 {
        self.spec().request_header_version(version)
    }

    pub fn response_header_version(&self, version: i16) -> i16 {
        self.spec().response_header_version(version)
    }

    pub fn layout(&self, direction: Direction) -> &'static Struct {
        self.spec().layout(direction)
    }

    /// Uses the row's own fields, because callers can construct an `ApiRow`.
    fn spec(&self) -> ApiSpec {
        ApiSpec {
            flexible_from: self.flexible_from,
            request: self.request,
            response: self.response,
            ..*self.key.api().row()
        }
    }
}

const fn row(key: ApiKey) -> ApiRow {
    let spec = key.api().row();
    ApiRow {
        key,
        name: spec.name,
        advertised: spec.advertised,
        decoded: spec.decoded,
        flexible_from: spec.flexible_from,
        ordering: spec.ordering,
        request: spec.request,
        response: spec.response,
    }
}

/// The rows of [`APIS`](super::APIS) that have an [`ApiKey`], in ascending order of keys.
pub static API_TABLE: [ApiRow; 20] = [
    row(ApiKey::Produce),
    row(ApiKey::Fetch),
    row(ApiKey::ListOffsets),
    row(ApiKey::Metadata),
    row(ApiKey::FindCoordinator),
    row(ApiKey::ApiVersions),
    row(ApiKey::CreateTopics),
    row(ApiKey::DeleteTopics),
    row(ApiKey::DeleteRecords),
    row(ApiKey::InitProducerId),
    row(ApiKey::OffsetForLeaderEpoch),
    row(ApiKey::DescribeConfigs),
    row(ApiKey::AlterConfigs),
    row(ApiKey::DescribeLogDirs),
    row(ApiKey::CreatePartitions),
    row(ApiKey::IncrementalAlterConfigs),
    row(ApiKey::DescribeCluster),
    row(ApiKey::DescribeProducers),
    row(ApiKey::ListConfigResources),
    row(ApiKey::DescribeTopicPartitions),
];

/// An [`Unencodable`] message. If its API has no [`ApiKey`], `key` is `ApiVersions` and `reason`
/// names the API.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("cannot encode {key} version {version}: {reason}")]
pub struct EncodeError {
    pub key: ApiKey,
    pub version: i16,
    pub reason: String,
}

impl From<Unencodable> for EncodeError {
    fn from(error: Unencodable) -> EncodeError {
        let (api, version) = (error.key, error.version);
        let (key, reason) = match ApiKey::from_code(api.code()) {
            Some(key) => (key, error.reason),
            None => (
                ApiKey::ApiVersions,
                format!("the API is {api}: {}", error.reason),
            ),
        };
        EncodeError {
            key,
            version,
            reason,
        }
    }
}

impl From<EncodeError> for Unencodable {
    fn from(error: EncodeError) -> Unencodable {
        Unencodable::new(error.key.api(), error.version, error.reason)
    }
}

/// A [`Header`] whose API has an [`ApiKey`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RequestHeader {
    pub api_key: ApiKey,
    pub api_version: i16,
    pub correlation_id: i32,
    pub client_id: Option<StrBytes>,
}

impl From<&RequestHeader> for Header {
    fn from(header: &RequestHeader) -> Header {
        Header {
            api_key: header.api_key.api(),
            api_version: header.api_version,
            correlation_id: header.correlation_id,
            client_id: header.client_id.clone(),
        }
    }
}

/// The result of [`parse_request`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Incoming {
    /// A request in a supported version. The body is unchecked.
    Request { header: RequestHeader, body: Bytes },
    /// ApiVersions in an unsupported version. The response is
    /// [`unknown_version_reply`](super::unknown_version_reply).
    UnknownApiVersions { correlation_id: i32 },
}

/// [`Header::parse`], except that an API without an [`ApiKey`] is a [`FrameError::UnknownApi`].
pub fn parse_request(frame: Bytes) -> Result<Incoming, FrameError> {
    let known = |api: Api, version| {
        let key = api.code();
        ApiKey::from_code(key).ok_or(FrameError::UnknownApi { key, version })
    };
    match Header::parse(frame)? {
        Parsed::Request { header, body } => {
            let header = RequestHeader {
                api_key: known(header.api_key, header.api_version)?,
                api_version: header.api_version,
                correlation_id: header.correlation_id,
                client_id: header.client_id,
            };
            Ok(Incoming::Request { header, body })
        }
        Parsed::UnsupportedVersion {
            api,
            version,
            correlation_id,
        } => match known(api, version)? {
            ApiKey::ApiVersions => Ok(Incoming::UnknownApiVersions { correlation_id }),
            key => Err(FrameError::UnsupportedVersion { key, version }),
        },
    }
}

/// See [`Api::check_request`].
pub fn check_request(
    key: ApiKey,
    version: i16,
    body: Bytes,
) -> Result<CheckedBody, MalformedFrame> {
    key.api().check_request(version, body)
}

/// See [`Api::check_response`].
pub fn check_response(
    key: ApiKey,
    version: i16,
    body: Bytes,
) -> Result<CheckedBody, MalformedFrame> {
    key.api().check_response(version, body)
}

/// See [`Header::decode_request`].
pub fn decode_request<R: Request>(
    header: &RequestHeader,
    body: Bytes,
) -> Result<R, MalformedFrame> {
    Header::from(header).decode_request(body)
}

/// See [`Header::encode_response`].
pub fn encode_response<T: Encodable + HeaderVersion>(
    header: &RequestHeader,
    response: &T,
) -> Result<Bytes, EncodeError> {
    Ok(Header::from(header).encode_response(response)?)
}

/// See [`encode_request_frame`]. Works for every [`Api`].
pub fn encode_request<R: Request>(
    version: i16,
    correlation_id: i32,
    client_id: Option<&str>,
    request: &R,
) -> Result<Bytes, EncodeError> {
    Ok(encode_request_frame(
        version,
        correlation_id,
        client_id,
        request,
    )?)
}

/// Returns a DescribeConfigs response frame as chunks in order, size prefix included. `results`
/// come from [`encode_described_configs`](super::encode_described_configs) and are not copied.
pub fn describe_configs_response(
    header: &RequestHeader,
    results: &[Bytes],
) -> Result<Vec<FramePiece>, EncodeError> {
    Ok(Header::from(header).encode_describe_configs(results)?)
}

/// See [`ApiSpec::sample`].
pub fn sample(row: &ApiRow, direction: Direction, version: i16, fill: Fill) -> Sample {
    row.spec().sample(direction, version, fill)
}

/// See [`Api::raw_request_frame`].
pub fn request_frame(key: ApiKey, version: i16, correlation_id: i32, body: &[u8]) -> Vec<u8> {
    key.api().raw_request_frame(version, correlation_id, body)
}

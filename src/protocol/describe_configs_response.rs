//! Builds DescribeConfigs responses from separately encoded results. A result that a request
//! repeats is stored once, and each description can be freed as soon as it is encoded.

use bytes::{BufMut, Bytes, BytesMut};
use kafka_protocol::protocol::Encodable;

use super::api::Api;
use super::codec::{EncodeError, put_response_header};
use super::frame::RequestHeader;
use super::gather::{FrameChunk, Gather};
use super::layout::DESCRIBE_CONFIGS_RESULT;
use super::length_check::check_own;
use super::messages::describe_configs_response::DescribeConfigsResult;

/// One result as it is in a response of this version.
pub fn encode_described_configs(
    version: i16,
    result: &DescribeConfigsResult,
) -> Result<Bytes, EncodeError> {
    let key = Api::DescribeConfigs;
    let mut encoded = BytesMut::new();
    let written = result.encode(&mut encoded, version);
    written.map_err(|error| EncodeError::new(key, version, error))?;
    check_own(key.row(), &DESCRIBE_CONFIGS_RESULT, version, &encoded)
        .map_err(|error| EncodeError::new(key, version, error))?;
    Ok(encoded.freeze())
}

impl RequestHeader {
    /// Returns the response frame as chunks in order, size prefix included. `results` come from
    /// [`encode_described_configs`] and are not copied.
    pub fn encode_describe_configs(
        &self,
        results: &[Bytes],
    ) -> Result<Vec<FrameChunk>, EncodeError> {
        let (key, version) = (self.api_key, self.api_version);
        let mut frame = BytesMut::new();
        put_response_header(&mut frame, key, version, self.correlation_id);
        let mut out = Gather::new(frame, key.row().is_flexible(version));
        let throttle_time_ms = 0;
        out.buffer().put_i32(throttle_time_ms);
        let put = out.put_length(Some(results.len())).and_then(|()| {
            results.iter().for_each(|result| out.put_encoded(result));
            out.put_no_tags();
            out.finish()
        });
        put.map_err(|reason| EncodeError::new(key, version, reason))
    }
}

//! Accepts the PushTelemetry request of a client that has none of the requested metrics.
//!
//! librdkafka 2.8.0 then sends null, which the protocol forbids. Closing the connection would also
//! fail the client's other requests, once in every push interval.

use bytes::Bytes;
use ringlog_protocol::{Api, RequestHeader};

/// `metrics` follows the instance ID, the subscription ID, `terminating` and the compression type.
const METRICS_POSITION: usize = 16 + 4 + 1 + 1;

/// The compact length of `metrics`, and a count of no tagged fields.
const NULL_ENDING: &[u8] = &[0, 0];
const EMPTY_ENDING: &[u8] = &[1, 0];

/// Replaces null metrics with empty ones. Returns any other request body unchanged.
pub(in crate::server) fn replace_null_metrics(header: &RequestHeader, body: Bytes) -> Bytes {
    if (header.api_key, header.api_version) == (Api::PushTelemetry, 0)
        && let Some((fields, ending)) = body.split_at_checked(METRICS_POSITION)
        && ending.starts_with(NULL_ENDING)
    {
        return [fields, EMPTY_ENDING].concat().into();
    }
    body
}

//! ApiVersions (18), versions 0-5: lists the supported APIs, versions and features (KIP-35,
//! KIP-511, KIP-584).
//!
//! A request with a newer version gets a version 0 response with UNSUPPORTED_VERSION and the
//! supported versions of ApiVersions only. The dispatcher builds that response from the request
//! header alone.
//!
//! From v5, a client can name the cluster and node that it expects. It gets REBOOTSTRAP_REQUIRED if
//! the address now belongs to another one (KIP-1242).

use ringlog_protocol::messages::{ApiVersionsRequest, ApiVersionsResponse};
use ringlog_protocol::metrics::Stage;
use ringlog_protocol::types::KafkaErrorCode;
use ringlog_protocol::{Api, CheckedBody, api_versions_response, is_client_software_valid};

use crate::profile::kept_client_id;
use crate::server::answer::ReplyFuture;
use crate::server::call::Call;
use crate::server::close_reason::CloseReason;
use crate::server::listeners::controller_apis::CONTROLLER_APIS;

/// The first version in which the client reports its software name and version.
const CLIENT_SOFTWARE_VERSION_MIN: i16 = 3;

/// Later versions have the same response, so the public type encodes them too.
const RESPONSE_VERSION_MAX: i16 = 4;

pub(super) fn handle(call: &Call, body: CheckedBody) -> Result<ReplyFuture, CloseReason> {
    let request: ApiVersionsRequest = call.decode(body)?;
    let version = call.header.api_version;
    let epoch = call.node.shard.finalized_features_epoch();
    let release = call.node.shard.image().finalized_release();
    let mut response = match check(call, &request) {
        Ok(()) => api_versions_response(version, epoch, release),
        Err(error) => ApiVersionsResponse::default().with_error_code(call.counted(error.code())),
    };
    if call.session.is_on_controller {
        let is_served = |key| CONTROLLER_APIS.iter().any(|api| api.code() == key);
        response.api_keys.retain(|it| is_served(it.api_key));
    }
    if call.node.telemetry.is_none() {
        let hidden = [
            Api::GetTelemetrySubscriptions.code(),
            Api::PushTelemetry.code(),
        ];
        response.api_keys.retain(|it| !hidden.contains(&it.api_key));
    } else if version >= CLIENT_SOFTWARE_VERSION_MIN && response.error_code == 0 {
        let software = [
            &request.client_software_name,
            &request.client_software_version,
        ];
        call.session
            .software
            .get_or_init(|| software.map(|it| kept_client_id(it).to_owned()));
    }
    call.lap(Stage::Handle);
    let mut header = call.header.clone();
    header.api_version = version.min(RESPONSE_VERSION_MAX);
    Ok(call.queue(header.encode_response(&response)?.into()))
}

fn check(call: &Call, request: &ApiVersionsRequest) -> Result<(), KafkaErrorCode> {
    let is_valid = call.header.api_version < CLIENT_SOFTWARE_VERSION_MIN
        || is_client_software_valid(&request.client_software_name)
            && is_client_software_valid(&request.client_software_version);
    if !is_valid || request.cluster_id.is_some() != (request.node_id != -1) {
        return Err(KafkaErrorCode::INVALID_REQUEST);
    }
    let this_node = (&*call.node.cluster_id, call.node.config.node_id);
    match request.cluster_id.as_deref() {
        Some(id) if (id, request.node_id) != this_node => Err(KafkaErrorCode::REBOOTSTRAP_REQUIRED),
        _ => Ok(()),
    }
}

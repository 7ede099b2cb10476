//! GetTelemetrySubscriptions (71), version 0: returns the metrics that a client should send
//! (KIP-714).
//!
//! It is advertised only with `metrics.client.telemetry.enable=true`, and otherwise returns
//! UNSUPPORTED_VERSION. As in Kafka, it needs no permission. Unlike Kafka, it offers no
//! compression.

use ringlog_protocol::messages::{
    GetTelemetrySubscriptionsRequest, GetTelemetrySubscriptionsResponse,
};
use ringlog_protocol::{CheckedBody, StrBytes};

use crate::server::answer::ReplyFuture;
use crate::server::call::Call;
use crate::server::call::telemetry::serve;
use crate::server::close_reason::CloseReason;

pub(super) fn handle(call: Call, body: CheckedBody) -> Result<ReplyFuture, CloseReason> {
    let request: GetTelemetrySubscriptionsRequest = call.decode(body)?;
    Ok(Box::pin(async move {
        let mut id = request.client_instance_id;
        if id.is_nil() {
            let reactor = &call.node.reactor;
            let random = uuid::Uuid::from_u64_pair(reactor.random(), reactor.random());
            id = uuid::Builder::from_random_bytes(random.into_bytes()).into_uuid();
        }
        let response = GetTelemetrySubscriptionsResponse::default();
        let response = match serve(&call, id, |registry, caller| registry.subscribe(caller)).await {
            Ok(terms) => response
                .with_client_instance_id(id)
                .with_subscription_id(terms.id)
                .with_push_interval_ms(terms.interval_ms.cast_signed())
                .with_telemetry_max_bytes(terms.size_max as i32)
                .with_delta_temporality(true)
                .with_requested_metrics(
                    terms
                        .metrics
                        .into_iter()
                        .map(StrBytes::from_string)
                        .collect(),
                ),
            Err(error) => response.with_error_code(call.counted(error.code())),
        };
        call.finish(&response)
    }))
}

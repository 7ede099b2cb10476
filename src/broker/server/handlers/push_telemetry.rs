//! PushTelemetry (72), version 0: receives a client's metrics for the latency profile (KIP-714).
//!
//! It is available like GetTelemetrySubscriptions. The broker keeps the latest queue time, request
//! latency, throttle time and buffer use of at most 4,096 clients, and discards other metrics.
//! Unlike Kafka, it reads null metrics as empty.

use ringlog_protocol::CheckedBody;
use ringlog_protocol::messages::{PushTelemetryRequest, PushTelemetryResponse};

use crate::server::answer::ReplyFuture;
use crate::server::call::Call;
use crate::server::call::telemetry::serve;
use crate::server::close_reason::CloseReason;

pub(super) fn handle(call: Call, body: CheckedBody) -> Result<ReplyFuture, CloseReason> {
    let request: PushTelemetryRequest = call.decode(body)?;
    Ok(Box::pin(async move {
        let pushed = serve(
            &call,
            request.client_instance_id,
            move |registry, caller| registry.push(caller, &request),
        );
        let code = pushed.await.err().map_or(0, |it| call.counted(it.code()));
        call.finish(&PushTelemetryResponse::default().with_error_code(code))
    }))
}

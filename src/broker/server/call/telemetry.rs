//! Passes a client's telemetry request to the registry.

use std::sync::Arc;

use ringlog_protocol::types::KafkaErrorCode;
use uuid::Uuid;

use super::Call;
use crate::profile::kept_client_id;
use crate::server::telemetry::{Caller, Registry};

/// Applies a client's request to the registry, under the current subscriptions.
pub(in crate::server) async fn serve<T: Send + 'static>(
    call: &Call,
    instance_id: Uuid,
    apply: impl FnOnce(&mut Registry, &Caller) -> Result<T, KafkaErrorCode> + Send + 'static,
) -> Result<T, KafkaErrorCode> {
    let (reactor, telemetry) = (&call.node.reactor, call.node.telemetry.clone());
    let telemetry = telemetry.ok_or(KafkaErrorCode::UNSUPPORTED_VERSION)?;
    let software = call.session.software.get().cloned();
    let caller = Caller {
        instance_id,
        client_id: kept_client_id(call.header.client_id.as_deref().unwrap_or_default()).to_owned(),
        software: software.unwrap_or_else(|| ["unknown"; 2].map(str::to_owned)),
        peer: call.session.peer,
        now: reactor.now(),
        now_ms: reactor.wall_clock(),
    };
    let stored = Arc::clone(call.node.shard.image().client_metrics());
    let work = move || {
        let mut registry = telemetry.lock();
        registry.configure(stored);
        apply(&mut registry, &caller)
    };
    reactor.beside(work).await
}

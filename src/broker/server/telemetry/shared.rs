//! The registry of a broker, which all shards share.
//!
//! **Invariant:** no shard takes its lock. Matching and parsing run on another thread.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use ringlog_base::types::{KafkaErrorCode, Monotonic};
use uuid::Uuid;

use super::registry::{Caller, Registry};
use crate::profile::{ClientReport, kept_client_id};
use crate::server::dispatch::Call;

#[derive(Clone)]
pub(in crate::server) struct Telemetry(Arc<Mutex<Registry>>);

impl Telemetry {
    pub(in crate::server) fn new(size_max: usize) -> Telemetry {
        Telemetry(Arc::new(Mutex::new(Registry::new(size_max))))
    }

    pub(in crate::server) fn reports_since(&self, start: Monotonic) -> Vec<ClientReport> {
        self.lock().reports_since(start)
    }

    fn lock(&self) -> MutexGuard<'_, Registry> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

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

//! The registry of a broker, which all shards share.
//!
//! **Invariant:** no shard takes its lock. Matching and parsing run on another thread.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use ringlog_protocol::types::Monotonic;

use super::registry::Registry;
use crate::profile::ClientReport;

#[derive(Clone)]
pub(in crate::server) struct Telemetry(Arc<Mutex<Registry>>);

impl Telemetry {
    pub(in crate::server) fn new(size_max: usize) -> Telemetry {
        Telemetry(Arc::new(Mutex::new(Registry::new(size_max))))
    }

    pub(in crate::server) fn reports_since(&self, start: Monotonic) -> Vec<ClientReport> {
        self.lock().reports_since(start)
    }

    pub(in crate::server) fn lock(&self) -> MutexGuard<'_, Registry> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

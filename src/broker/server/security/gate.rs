//! A shard's resources for clients that have not authenticated.

use std::rc::Rc;
use std::sync::Arc;

use ringlog_config::BrokerConfig;
use ringlog_config::security::listener::ListenerSecurity;
use ringlog_io::Semaphore;

use super::handshakes::Handshakes;
use crate::server::listeners::origin::Origins;
use crate::server::request_memory::RequestMemory;

/// Bytes of each shard for large SASL tokens that are arriving.
const TOKEN_MEMORY_SIZE: usize = 8 << 20;

/// A shard's listeners, and what it grants to clients that have not authenticated.
pub(in crate::server) struct Gate {
    pub(in crate::server) listeners: Vec<Arc<ListenerSecurity>>,
    pub(in crate::server) origins: Origins,
    pub(in crate::server) handshakes: Rc<Handshakes>,
    pub(in crate::server) memory: RequestMemory,
    /// One step at a time runs beside the shard, which leaves the other threads to its files.
    pub(in crate::server) blocking_steps: Semaphore,
}

impl Gate {
    pub(in crate::server) fn new(
        config: &BrokerConfig,
        listeners: &[Arc<ListenerSecurity>],
        handshakes: Rc<Handshakes>,
    ) -> Gate {
        let size_max = listeners.iter().map(|it| it.token_size_max).max();
        let size_max = size_max.unwrap_or(0);
        Gate {
            listeners: listeners.to_vec(),
            origins: Origins::new(config),
            handshakes,
            memory: RequestMemory::new(TOKEN_MEMORY_SIZE.max(2 * size_max), size_max),
            blocking_steps: Semaphore::new(1),
        }
    }
}

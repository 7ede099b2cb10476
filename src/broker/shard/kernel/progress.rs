//! How far startup has come, for a service manager.

use std::sync::{Arc, Mutex, PoisonError};

/// Shared by all shards and the thread that reports it.
#[derive(Clone, Default)]
pub struct StartupProgress(Arc<Mutex<StartupState>>);

#[derive(Clone, Default)]
pub struct StartupState {
    /// The logs that the shards have been asked to open so far.
    pub log_count: usize,
    pub opened_count: usize,
    /// Why the node has been waiting for the metadata quorum for several seconds.
    pub waiting_reason: Option<String>,
}

impl StartupProgress {
    pub fn get(&self) -> StartupState {
        self.0
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .clone()
    }

    pub(in crate::shard) fn update(&self, change: impl FnOnce(&mut StartupState)) {
        change(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner));
    }
}

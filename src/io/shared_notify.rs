//! Waiting for a condition that another shard fulfils.

use super::options::Waiters;

/// Like [`Notify`](super::Notify), for all shards. It takes a lock, so it is for rare events.
#[derive(Clone, Debug, Default)]
pub struct SharedNotify(Waiters);

impl SharedNotify {
    /// Makes all waiting tasks check their conditions. Call it after the change.
    pub fn notify_all(&self) {
        self.0.wake();
    }

    /// Waits until `condition` holds. A task may have only one such wait for each value.
    pub async fn until(&self, condition: impl Fn() -> bool) {
        self.0.wait(|| condition().then_some(())).await;
    }
}

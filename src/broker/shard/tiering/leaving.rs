//! Interrupts a leader's background work when its replica moves to another shard.
//!
//! An interrupted request is like one that has timed out: it may still take effect, and the
//! collection of orphans finds its objects. Claims, commits and log changes run to their end.

use futures_lite::future;

use super::session::{Failure, Leadership};
use super::state::Tier;

impl Leadership {
    pub(super) fn is_leaving(&self) -> bool {
        Tier::of(&self.replica).is_leaving.get()
    }

    /// Runs `work`, which must be safe to drop at any await, until a move begins.
    pub(super) async fn unless_leaving<T>(
        &self,
        work: impl Future<Output = T>,
    ) -> Result<T, Failure> {
        let interrupted = async {
            while !self.is_leaving() {
                self.session.leaving.notified().await;
            }
            Err(Failure::Interrupted)
        };
        let work = Box::pin(work);
        future::or(interrupted, async { Ok(work.await) }).await
    }
}

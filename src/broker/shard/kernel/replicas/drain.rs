//! Lets waiting Produce requests finish before a leader closes without a successor. Their batches
//! stay in the log, so failing them would make their retries duplicates.

use std::rc::Rc;
use std::time::Duration;

use super::handover::HANDOVER_TIME_MAX;
use super::replica::Replica;
use crate::shard::kernel::calls::ShardMoves;
use crate::shard::kernel::core::Core;

/// Short, because the partitions accept no records meanwhile.
const DRAIN_TIME_MAX: Duration = Duration::from_secs(2);

const CHECK_INTERVAL: Duration = Duration::from_millis(2);

impl Core {
    /// Rejects further batches of clients, and waits for the batches that are already appended.
    pub(super) async fn drain(&self, replicas: &[Rc<Replica>]) {
        replicas.iter().for_each(|it| it.is_draining.set(true));
        let deadline = self.reactor.now() + DRAIN_TIME_MAX;
        let ends = Vec::from_iter(replicas.iter().map(|it| it.log().state().log_end_offset));
        for (replica, end) in replicas.iter().zip(ends) {
            let has_waiters = || replica.leader().waiting_between(0, end).next().is_some();
            while has_waiters() && self.reactor.now() < deadline {
                self.reactor.sleep(CHECK_INTERVAL).await;
            }
        }
    }

    /// Drains the leaders without an in-sync follower, and waits for the handovers.
    pub(in crate::shard) async fn finish_produces(&self) {
        let mut replicas = self.replicas.all();
        replicas.retain(|it| it.is_leader() && it.leader().isr_count() == 1);
        self.drain(&replicas).await;
        while self.replicas.handovers.are_running() {
            self.reactor.sleep(CHECK_INTERVAL).await;
        }
    }

    /// Runs [`Core::finish_produces`] on all shards.
    pub(in crate::shard) async fn finish_all_produces(self: &Rc<Core>) {
        let finished = async {
            for reply in self.ask_all_while(ShardMoves::End, async |it| it.finish_produces().await)
            {
                reply.await;
            }
        };
        self.reactor.timeout(HANDOVER_TIME_MAX, finished).await;
    }
}

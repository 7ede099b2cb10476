//! Measures how long a follower takes to store fetched records, for the profile.

use ringlog_config::AckClass;
use ringlog_protocol::metrics::Stage;
use ringlog_protocol::types::{LeaderEpoch, Monotonic, Offset};

use super::replica::Replica;
use crate::shard::kernel::core::Core;
use crate::shard::kernel::replication::rebuild::SLOW_WRITE_TIME;

/// Records that are appended and not yet stored. A follower measures one such write at a time.
#[derive(Clone, Copy)]
pub(super) struct FollowerWrite {
    leader_epoch: LeaderEpoch,
    end: Offset,
    began: Monotonic,
    written_at: Option<Monotonic>,
}

impl Replica {
    /// Starts to measure the records that the follower has just appended.
    pub(in crate::shard) fn begin_follower_write(&self, core: &Core, leader_epoch: LeaderEpoch) {
        if self
            .follower_write
            .get()
            .is_some_and(|it| it.leader_epoch == leader_epoch)
        {
            return;
        }
        let began = core.reactor.recent();
        core.recorder.tick(began);
        self.follower_write.set(Some(FollowerWrite {
            leader_epoch,
            end: self.log().state().log_end_offset,
            began,
            written_at: None,
        }));
    }

    /// Reports the write once it is stored as safely as the topic requires.
    pub(super) fn measure_follower_write(&self, core: &Core) {
        let write = self.follower_write.take();
        let Some(mut write) = write.filter(|it| self.state.role.follows_in(it.leader_epoch)) else {
            return;
        };
        if self.log().written_end() >= write.end {
            let now = core.reactor.recent();
            // A journal's commit counts as `flush`.
            let is_durable = self.log().durable_end() >= write.end;
            let written_at =
                *write
                    .written_at
                    .get_or_insert(if is_durable { write.began } else { now });
            let is_kill_safe = self.state.role.policy.get().ack_class == AckClass::KillSafe;
            if is_kill_safe || is_durable {
                if now.since(write.began) >= SLOW_WRITE_TIME
                    && self.state.role.follower().is_some_and(|it| it.is_in_sync)
                {
                    core.throttles().rebuild().producers_waited();
                }
                let is_write_longer = written_at.since(write.began) > now.since(written_at);
                let stage = if is_write_longer {
                    Stage::Write
                } else {
                    Stage::Flush
                };
                return core
                    .recorder
                    .follower_stored(write.began..now, stage, self.state.log_dir);
            }
        }
        self.follower_write.set(Some(write));
    }
}

//! Crashes of all nodes, after which one stays down until the others lead its partitions.

use std::time::Duration;

use ringlog_protocol::types::{LeaderEpoch, NodeId, TopicIdPartition};

use super::event::Event;
use super::nodes::{Cluster, Ending};

/// How long the majority may take to start and to elect the leaders.
const ELECTION_TIME_MAX: Duration = Duration::from_secs(15);

const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// A partition that must get a leader, as it was at the crash.
struct Watched {
    of: TopicIdPartition,
    replicas: Vec<NodeId>,
    leader_epoch: LeaderEpoch,
}

impl Cluster {
    /// Crashes a healthy cluster under load, and requires clean elections without node `absent`.
    pub(super) fn return_without(&mut self, absent: NodeId, ending: Ending) -> Option<()> {
        if self.shared.plan.controllers() == [absent] {
            return None;
        }
        self.without_other_faults(|cluster| {
            cluster.wait_for_redundancy()?;
            cluster.run_until_acknowledgement();
            let mut waiting = cluster.electable_without(absent);
            let mut others = cluster.shared.plan.ids();
            others
                .iter()
                .for_each(|&id| cluster.end_and_wait(id, ending));
            others.retain(|id| *id != absent);
            for &id in &others {
                cluster.restart_after(id, Duration::from_millis(cluster.shared.below(500)));
            }
            let (deadline, is_silent) = (
                cluster.sim.now() + ELECTION_TIME_MAX,
                cluster.shared.one_in(2),
            );
            while !waiting.is_empty() && !cluster.shared.has_failed() {
                for &id in others.iter().filter(|_| is_silent) {
                    cluster.block(
                        cluster.machine(absent),
                        cluster.machine(id),
                        CHECK_INTERVAL * 2,
                    );
                }
                cluster.run_for(CHECK_INTERVAL);
                waiting
                    .retain(|it| cluster.awaits_leader(it, absent, cluster.sim.now() >= deadline));
            }
            cluster.restart_after(absent, Duration::ZERO);
            Some(())
        })
    }

    /// Returns the power-safe partitions with enough other replicas to compare their logs.
    fn electable_without(&self, absent: NodeId) -> Vec<Watched> {
        let (metadata, records) = (self.shared.metadata(), self.shared.records.borrow());
        let electable = metadata.live().filter(|(of, it)| {
            let others = it.latest.isr.iter().filter(|id| **id != absent);
            // A replica that its broker had no time to create counts as lost.
            records.get(of).is_some_and(|it| it.committed_end > 0)
                && it.topic.is_power_safe
                && !it.loss.is_permitted
                && it.latest.is_in_sync()
                && others.count() >= it.topic.min_isr.max(2)
        });
        let watched = electable.map(|(of, it)| Watched {
            of,
            replicas: it.latest.replicas.clone(),
            leader_epoch: it.latest.leader_epoch,
        });
        watched.collect()
    }

    fn awaits_leader(&self, watched: &Watched, absent: NodeId, is_overdue: bool) -> bool {
        let metadata = self.shared.metadata();
        // The administrator may have deleted the partition or removed one of its replicas.
        let Some((_, history)) = metadata.live().find(|(of, _)| *of == watched.of) else {
            return false;
        };
        let latest = &history.latest;
        if !watched
            .replicas
            .iter()
            .all(|id| latest.replicas.contains(id))
        {
            return false;
        }
        let is_led = latest.leader >= 0
            && latest.leader_epoch > watched.leader_epoch
            && self.is_serving(latest.leader);
        if latest.has_unclean_history || (is_overdue && !is_led) {
            let name = &history.name;
            self.shared.fail(format!(
                "{name} had no clean election without node {absent}: {latest:?}"
            ));
        } else if is_led {
            self.shared.count(Event::LedByMajority);
        }
        !is_led
    }
}

//! The conditions that tiered partitions must meet after the faults.

use ringlog_machines::metadata::TRANSACTION_STATE_TOPIC;

use super::checker::Verdict;
use super::nodes::Cluster;
use crate::sim::tiering::{Store, TieringEvent, check_follower};

impl Cluster {
    /// Requires uploads, local retention and the collection of orphans to catch up, and then reads
    /// everything again, now mostly from the store. Call after the clients have finished.
    pub(super) fn await_tiering(&mut self) {
        if let Some(store) = self.shared.store.clone() {
            self.eventually(|cluster| cluster.check_tiering(&store));
            self.read_all_records();
        }
    }

    /// Lets the leaders that may have lost committed records overrule the store.
    pub(super) fn settle_disputes(&self) {
        let metadata = self.shared.metadata();
        let has_lost = |of| {
            metadata
                .live()
                .any(|it| it.0 == of && it.1.loss.is_permitted)
        };
        if let Some(store) = &self.shared.store {
            store.settle_disputes(has_lost);
        }
    }

    fn check_tiering(&self, store: &Store) -> Verdict {
        self.settle_disputes();
        let metadata = self.shared.metadata();
        let has_lost_transactions = (metadata.live())
            .any(|(_, it)| it.topic.name == TRANSACTION_STATE_TOPIC && it.loss.is_permitted);
        let mut checked_count = 0;
        for (of, history) in metadata.live() {
            let (topic, latest) = (&history.topic, &history.latest);
            // A transaction whose marker or state is lost holds back the last stable offset.
            let plan = self.shared.plan.transactions.as_ref();
            let may_hang = plan.is_some_and(|plan| plan.topic(topic.name).is_some())
                && (has_lost_transactions || history.loss.is_permitted);
            let Some(retention) = topic.local_retention.filter(|_| !may_hang) else {
                continue;
            };
            if latest.leader < 0 {
                return Err(format!("{} has no leader", history.name));
            }
            let leader = self.replica(latest.leader, history, usize::MAX);
            let mut verdict = store.check_leader((topic.name, of), retention, &leader);
            for &id in latest.replicas.iter().filter(|id| **id != latest.leader) {
                let follower = self.replica(id, history, usize::MAX);
                verdict = verdict.and_then(|()| check_follower(&leader, &follower));
            }
            verdict.map_err(|text| format!("{}: {text}", history.name))?;
            checked_count += 1;
        }
        store.check_collected()?;
        (0..checked_count).for_each(|_| store.count(TieringEvent::CaughtUp));
        Ok(())
    }
}

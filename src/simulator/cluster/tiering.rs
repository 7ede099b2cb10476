//! The conditions that tiered partitions must meet after the faults.

use ringlog_protocol::types::DirectoryId;
use ringlog_state::metadata::TRANSACTION_STATE_TOPIC;

use super::checker::Verdict;
use super::nodes::Cluster;
use crate::tiering::{Store, TieringEvent, check_follower};

impl Cluster {
    /// Requires uploads, local retention and the collection of orphans to catch up, and then reads
    /// everything again, now mostly from the store. Call after the clients have finished.
    pub(super) fn await_tiering(&mut self) {
        if let Some(store) = self.shared.store.clone() {
            self.eventually(|cluster| cluster.check_tiering(&store));
            self.read_all_records();
        }
    }

    /// Lets the leaders that may have lost committed records overrule the store, and admits one
    /// broker if all are new. That one must admit the others.
    pub(super) fn settle_disputes(&self) {
        let metadata = self.shared.metadata();
        let has_lost = |of| {
            metadata
                .live()
                .any(|it| it.0 == of && it.1.loss.is_permitted)
        };
        let Some(store) = &self.shared.store else {
            return;
        };
        store.settle_disputes(has_lost);
        drop(metadata);
        if let Some(id) = self.broker_to_admit(store) {
            store.admit(id);
        }
    }

    /// Returns a broker's first log directory if the roster has none of the brokers. Only an
    /// operator can then admit one, because a copy of the cluster would look the same.
    fn broker_to_admit(&self, store: &Store) -> Option<DirectoryId> {
        let metadata = self.shared.metadata();
        let mut brokers = Vec::new();
        for image in metadata.images() {
            let directories = image
                .brokers()
                .map(|it| image.broker_directories(it.node_id));
            brokers.extend(directories.filter_map(|it| it.first().copied()));
        }
        let is_closed = store.has_listed_topic() && !brokers.iter().any(|&it| store.is_listed(it));
        brokers.first().copied().filter(|_| is_closed)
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

#[cfg(test)]
mod tests {
    use super::Cluster;
    use crate::cluster::ClusterOptions;
    use crate::cluster::event::Event;
    use crate::cluster::plan::Plan;
    use crate::cluster::run::run_script;
    use crate::tiering::is_tiered_seed;

    /// No broker with a lease is left to admit the others, as in a copy of the cluster.
    #[test]
    fn uploads_resume_with_an_operators_help_after_all_disks_were_replaced_during_an_outage() {
        let adjust = |plan: &mut Plan| {
            plan.starts_as_single_node = false;
            plan.may_reassign = false;
        };
        let script = |cluster: &mut Cluster| {
            let store = cluster.shared.store.clone().unwrap();
            cluster.eventually(|_| {
                let has_roster = store.has_listed_topic();
                has_roster.then_some(()).ok_or("no roster".to_owned())
            });
            assert!((0..64).any(|_| store.may_begin_outage()));
            let are_all_new = (0..64).any(|_| {
                cluster.inject(Event::DiskReplaced);
                cluster.wait_for_redundancy();
                cluster.broker_to_admit(&store).is_some()
            });
            assert!(are_all_new);
        };
        let seed = (0..).find(|&it| is_tiered_seed(it)).unwrap();
        let outcome = run_script(&ClusterOptions::new(seed), adjust, script);
        assert_eq!(outcome.violation, None);
    }
}

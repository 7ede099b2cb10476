//! The application's side of a rebalance: commits, listener calls and the assignment itself.

use ringlog_protocol::types::TopicPartition;

use super::consumer_handle::Consumer;
use super::error::ConsumerError;
use super::listener::Change;
use super::state::{Partitions, Proposal};

impl Consumer {
    /// Applies what the membership task has asked for. Completes even if the listener fails.
    pub(super) async fn apply_rebalance(&self) -> Result<(), ConsumerError> {
        let mut result = Ok(());
        loop {
            let is_lost = self.shared.state.borrow().is_lost;
            let proposal = self.shared.state.borrow().proposal.clone();
            let applied = match proposal {
                _ if is_lost => self.drop_lost().await,
                Some(proposal) => self.apply(proposal).await,
                None => return result,
            };
            result = result.and(applied);
        }
    }

    pub(super) async fn drop_lost(&self) -> Result<(), ConsumerError> {
        let result = self.release(Change::Lost, &self.assignment()).await;
        self.shared.update(|state| state.is_lost = false);
        result
    }

    async fn apply(&self, proposal: Proposal) -> Result<(), ConsumerError> {
        let target = match &proposal {
            Proposal::Assign(partitions) => partitions,
            Proposal::RevokeAll => &Partitions::new(),
        };
        let mut revoked = self.assignment();
        revoked.retain(|partition| !target.contains(partition));
        let mut result = Ok(());
        if !revoked.is_empty() {
            if let Err(error) = self.auto_commit_now().await {
                let reason = error.to_string();
                logging::warn!(
                    "the commit before a rebalance failed: {}",
                    reason.escape_debug()
                );
            }
            if self.shared.state.borrow().is_lost {
                return Ok(());
            }
            result = self.release(Change::Revoked, &revoked).await;
        }
        if matches!(proposal, Proposal::Assign(_)) && !self.shared.state.borrow().is_lost {
            result = result.and(self.acquire(target).await);
        }
        self.shared.update(|state| state.proposal = None);
        result
    }

    /// Calls the listener, waits for all commits and removes the partitions.
    pub(super) async fn release(
        &self,
        change: Change,
        partitions: &[TopicPartition],
    ) -> Result<(), ConsumerError> {
        let mut result = Ok(());
        if !partitions.is_empty() {
            result = self.notify(change, partitions).await;
        }
        self.shared
            .wait_until(|state| state.commits.is_idle())
            .await;
        for partition in partitions {
            self.remove(partition);
        }
        result
    }

    async fn acquire(&self, target: &Partitions) -> Result<(), ConsumerError> {
        let is_new = |key: &&TopicPartition| {
            let state = self.shared.state.borrow();
            !state.partitions.get(*key).is_some_and(|it| it.is_announced)
        };
        let added: Vec<TopicPartition> = target.iter().filter(is_new).cloned().collect();
        for partition in &added {
            self.add(partition);
        }
        let result = self.notify(Change::Assigned, &added).await;
        for partition in self.shared.state.borrow_mut().partitions.values_mut() {
            partition.is_announced = true;
        }
        result
    }

    async fn notify(
        &self,
        change: Change,
        partitions: &[TopicPartition],
    ) -> Result<(), ConsumerError> {
        let listener = self.listener.borrow().clone();
        let Some(listener) = listener else {
            return Ok(());
        };
        let result = listener.notify(change, self, partitions).await;
        result.map_err(|error| ConsumerError::Listener(error.to_string().into()))
    }

    /// Adds a partition to the assignment, unless it is there already.
    pub(super) fn add(&self, key: &TopicPartition) {
        self.shared.client.want(&key.topic);
        let mut state = self.shared.state.borrow_mut();
        state.partitions.entry(key.clone()).or_default();
        state.needs_scan = true;
    }

    pub(super) fn remove(&self, key: &TopicPartition) {
        self.stop_fetching(key);
        self.shared.update(|state| state.partitions.remove(key));
    }
}

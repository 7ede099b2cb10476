//! Divides a producer's records into transactions, and measures their commits.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use ringlog_client::client::Producer;
use ringlog_io::Reactor;
use ringlog_protocol::types::Monotonic;

use crate::load::LoadState;
use crate::measurement::latency_log::{LatencyLog, LatencySummary};
use crate::options::TransactionSize;

/// The transactions that were committed after the warm-up.
#[derive(serde::Serialize, serde::Deserialize)]
pub(crate) struct Commits {
    commit: LatencyLog,
    transaction: LatencyLog,
    records: u64,
    /// From the end of the warm-up to the last commit.
    elapsed: Duration,
    protocol_version: Option<i16>,
}

/// The `transactions` object of the report.
#[derive(Clone, Debug, PartialEq, serde::Serialize)]
pub(crate) struct TransactionReport {
    pub(crate) count: u64,
    pub(crate) per_s: f64,
    pub(crate) records_per_transaction: f64,
    /// The commit call: sending the remaining records, their acknowledgements, and EndTxn.
    pub(crate) commit_us: LatencySummary,
    /// From the first record to the end of the commit call.
    pub(crate) transaction_us: LatencySummary,
    /// 2 if the cluster has finalized `transaction.version=2`, otherwise 1.
    pub(crate) protocol_version: Option<i16>,
}

impl Commits {
    /// Combines the commits of two producers.
    pub(crate) fn merge(mut self, other: Commits) -> Commits {
        self.commit.merge(&other.commit);
        self.transaction.merge(&other.transaction);
        self.records += other.records;
        self.elapsed = self.elapsed.max(other.elapsed);
        self
    }

    pub(crate) fn report(&self) -> TransactionReport {
        let commit_us = self.commit.summary();
        let count = commit_us.count;
        TransactionReport {
            count,
            per_s: count as f64 / self.elapsed.as_secs_f64().max(1e-9),
            records_per_transaction: self.records as f64 / count.max(1) as f64,
            commit_us,
            transaction_us: self.transaction.summary(),
            protocol_version: self.protocol_version,
        }
    }
}

/// Begins and commits the transactions of one initialized producer.
pub(crate) struct Committer {
    reactor: Reactor,
    producer: Producer,
    size: TransactionSize,
    /// Without the time of a fill.
    measured_from: Monotonic,
    state: Arc<LoadState>,
    /// When the open transaction began.
    began: Option<Monotonic>,
    record_count: u64,
    commits: Commits,
}

impl Committer {
    pub(crate) fn new(
        reactor: &Reactor,
        producer: &Producer,
        size: TransactionSize,
        measured_from: Monotonic,
        state: &Arc<LoadState>,
    ) -> Committer {
        Committer {
            reactor: reactor.clone(),
            producer: producer.clone(),
            size,
            measured_from,
            state: Arc::clone(state),
            began: None,
            record_count: 0,
            commits: Commits {
                commit: LatencyLog::new(),
                transaction: LatencyLog::new(),
                records: 0,
                elapsed: Duration::ZERO,
                protocol_version: producer.transaction_protocol(),
            },
        }
    }

    /// Counts a record that is about to be sent, and begins a transaction if none is open.
    pub(crate) fn add_record(&mut self) -> Result<()> {
        if self.began.is_none() {
            self.producer.begin_transaction()?;
            self.began = Some(self.reactor.now());
        }
        self.record_count += 1;
        Ok(())
    }

    /// Returns when the open transaction is due, if time decides that.
    pub(crate) fn deadline(&self) -> Option<Monotonic> {
        match self.size {
            TransactionSize::Time(time) => Some(self.began? + time),
            TransactionSize::Records(_) => None,
        }
    }

    pub(crate) fn is_due(&self) -> bool {
        self.began.is_some_and(|began| match self.size {
            TransactionSize::Time(time) => self.reactor.now() - began >= time,
            TransactionSize::Records(count) => self.record_count >= count,
        })
    }

    /// Commits the open transaction, if there is one.
    pub(crate) async fn commit(&mut self) -> Result<()> {
        let Some(began) = self.began.take() else {
            return Ok(());
        };
        let record_count = std::mem::take(&mut self.record_count);
        let called = self.reactor.now();
        let committed = self.producer.commit_transaction().await;
        committed.context("cannot commit a transaction")?;
        let now = self.reactor.now();
        let measured_from = self.measured_from + self.state.fill_time();
        if now >= measured_from {
            self.commits.commit.record(now - called);
            self.commits.transaction.record(now - began);
            self.commits.records += record_count;
            self.commits.elapsed = now - measured_from;
        }
        Ok(())
    }

    /// Commits the last transaction, which may be smaller than the others.
    pub(crate) async fn finish(mut self) -> Result<Commits> {
        self.commit().await?;
        Ok(self.commits)
    }
}

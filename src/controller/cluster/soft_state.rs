//! The active controller's unreplicated state: sessions and log end reports.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ringlog_config::security::scram::CredentialId;
use ringlog_protocol::types::{LeaderEpoch, Monotonic, NodeId, Offset, Release, TopicIdPartition};

use super::degradation::Probations;
use super::request::{BrokerHealth, LogEvidence};
use crate::DirectorySpace;
use crate::balance::Balancer;

/// The static settings of a cluster's controller.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ClusterSettings {
    pub(super) session_timeout: Duration,
    /// `None` if `auto.leader.rebalance.enable` is off.
    pub(super) rebalance_interval: Option<Duration>,
}

/// Its size is bounded by the number of registered brokers and of replicas.
#[derive(Debug, Default)]
pub(crate) struct SoftState {
    pub(super) sessions: BTreeMap<NodeId, Session>,
    pub(super) reports: BTreeMap<TopicIdPartition, BTreeMap<NodeId, Report>>,
    pub(super) last_tick: Monotonic,
    pub(super) last_rebalance: Monotonic,
    /// The voters that are also brokers, whether or not they have registered.
    pub(crate) combined_voters: Vec<NodeId>,
    /// The release whose levels a new cluster gets, if it is not this one.
    pub(super) first_release: Option<Release>,
    /// The release of each voter and observer; `None` for a silent voter.
    pub(super) node_releases: BTreeMap<NodeId, Option<Release>>,
    pub(super) balancer: Balancer,
    /// The brokers whose maintenance has ended, until they have their leaders back.
    pub(super) returning: BTreeSet<NodeId>,
    pub(super) probations: Probations,
}

#[derive(Debug)]
pub(super) struct Session {
    pub(super) broker_epoch: i64,
    pub(super) last_contact: Monotonic,
    pub(super) applied_index: u64,
    /// The directories that take new partitions; `None` before the first heartbeat.
    pub(super) directories: Option<Vec<DirectorySpace>>,
    /// The entry that the other brokers must apply before this one shuts down.
    pub(super) shutdown_index: Option<u64>,
    /// The broker has begun to stop, so a delayed heartbeat must not unfence it.
    pub(super) is_stopping: bool,
    /// The broker has registered with this controller and is recovering its logs.
    pub(super) is_starting: bool,
    pub(super) health: BrokerHealth,
    /// The SCRAM credential with which the broker logs in to the others.
    pub(super) credential: Option<CredentialId>,
    /// Its heartbeats say that its configuration does not set `min.insync.replicas`.
    pub(super) is_min_isr_unset: bool,
}

/// A replica's log end. It counts only while both epochs are current.
#[derive(Clone, Copy, Debug)]
pub(super) struct Report {
    pub(super) broker_epoch: i64,
    pub(super) leader_epoch: LeaderEpoch,
    pub(super) end: Option<(LeaderEpoch, Offset)>,
    pub(super) evidence: LogEvidence,
}

impl Session {
    fn new(now: Monotonic, broker_epoch: i64) -> Session {
        Session {
            broker_epoch,
            last_contact: now,
            applied_index: 0,
            directories: None,
            shutdown_index: None,
            is_stopping: false,
            is_starting: false,
            health: BrokerHealth::default(),
            credential: None,
            is_min_isr_unset: false,
        }
    }
}

impl SoftState {
    /// Renews the session of this registration, or starts one.
    pub(super) fn renew(
        &mut self,
        now: Monotonic,
        node_id: NodeId,
        broker_epoch: i64,
    ) -> &mut Session {
        let fresh = || Session::new(now, broker_epoch);
        let session = self.sessions.entry(node_id).or_insert_with(fresh);
        if session.broker_epoch != broker_epoch {
            *session = fresh();
        }
        session.last_contact = session.last_contact.max(now);
        session
    }

    /// Returns whether this controller has had a heartbeat from the broker's current process.
    pub(super) fn has_heard(&self, node_id: NodeId) -> bool {
        let session = self.sessions.get(&node_id);
        session.is_some_and(|session| session.directories.is_some())
    }

    /// Returns the SCRAM credentials that brokers have reported as their own.
    pub(crate) fn broker_credentials(&self) -> Vec<CredentialId> {
        let sessions = self.sessions.values();
        sessions.filter_map(|it| it.credential.clone()).collect()
    }

    /// Returns whether the broker `down` is in `isr`, and no other member has sent a heartbeat.
    pub(super) fn may_all_be_down(&self, isr: &[NodeId], down: NodeId) -> bool {
        isr.contains(&down) && !isr.iter().any(|&id| id != down && self.has_heard(id))
    }

    pub(super) fn is_live(&self, now: Monotonic, node_id: NodeId, timeout: Duration) -> bool {
        let session = self.sessions.get(&node_id);
        session.is_some_and(|session| now.since(session.last_contact) <= timeout)
    }
}

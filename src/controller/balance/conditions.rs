//! The state of the brokers, and the kinds of moves that it forbids.

use std::sync::Arc;
use std::time::Duration;

use ringlog_config::BalanceSettings;
use ringlog_protocol::types::{DirectoryId, NodeId, Withdrawal};

use super::report::LoadReport;
use crate::BrokerHealth;

/// A plan's assumptions. Any change discards the moves that have not started.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Conditions {
    pub(crate) settings: BalanceSettings,
    pub(crate) is_finalized: bool,
    pub(crate) brokers: Vec<BrokerCondition>,
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct BrokerCondition {
    pub(crate) id: NodeId,
    pub(crate) broker_epoch: i64,
    pub(crate) rack: Option<Arc<str>>,
    pub(crate) is_active: bool,
    pub(crate) withdrawal: Option<Withdrawal>,
    pub(crate) is_degraded: bool,
    /// The directories that have neither failed nor stalled.
    pub(crate) working: Vec<DirectoryId>,
    /// Those of them that are not cordoned, full or degraded.
    pub(crate) open: Vec<DirectoryId>,
}

/// A broker as one round sees it.
#[derive(Debug, Default)]
pub(super) struct Member {
    pub(super) condition: BrokerCondition,
    /// Set if the broker is active and its report is recent.
    pub(super) report: Option<Arc<LoadReport>>,
    pub(super) health: BrokerHealth,
    pub(super) down_for: Duration,
    /// A missing connection to or from it is no sign of a fault yet.
    pub(super) is_joining: bool,
    pub(super) has_replicas: bool,
    pub(super) size: u64,
    /// Bytes per second, with the current leaders.
    pub(super) traffic: f64,
}

impl Member {
    /// Returns whether the broker runs without this log directory.
    pub(super) fn has_failed(&self, directory: DirectoryId) -> bool {
        self.condition.is_active
            && directory != DirectoryId::UNASSIGNED
            && !self.condition.working.contains(&directory)
    }

    /// Returns whether the broker is down, and an operator has not given it up.
    pub(super) fn is_missing(&self) -> bool {
        let is_draining = self.condition.withdrawal == Some(Withdrawal::Drain);
        !self.condition.is_active && self.has_replicas && !is_draining
    }
}

/// Describes a failure that is more likely a network or power outage than the loss of a broker.
pub(super) fn outage(members: &[Member]) -> Option<String> {
    let missing = members.iter().filter(|it| it.is_missing());
    let missing: Vec<&BrokerCondition> = missing.map(|it| &it.condition).collect();
    let has_survivor = |rack: &Arc<str>| {
        let mut all = members.iter().map(|it| &it.condition);
        all.any(|it| it.is_active && it.rack.as_ref() == Some(rack))
    };
    let mut racks = missing.iter().filter_map(|it| it.rack.as_ref());
    if let Some(rack) = racks.find(|rack| !has_survivor(rack)) {
        return Some(format!("all of rack {rack} is down"));
    }
    let ids: Vec<String> = missing.iter().map(|it| it.id.to_string()).collect();
    (ids.len() > 1).then(|| format!("brokers {} are down", ids.join(", ")))
}

/// Describes why the present load says little about the cluster's usual load.
pub(super) fn disturbance(members: &[Member]) -> Option<String> {
    members.iter().find_map(|member| {
        let state = if member.condition.withdrawal == Some(Withdrawal::Maintenance) {
            "is in maintenance"
        } else if member.condition.is_degraded {
            "is degraded"
        } else if member.is_missing() {
            "is down"
        } else if member.condition.is_active && member.report.is_none() {
            "has not reported its load recently"
        } else {
            return None;
        };
        Some(format!("broker {} {state}", member.condition.id))
    })
}

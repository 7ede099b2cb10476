//! Why the controller takes work away from a broker. The numbers are stored in the metadata log.

use serde::{Deserialize, Serialize};

/// An operator's standing order for one broker.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Withdrawal {
    /// Its replicas move to other brokers.
    Drain = 1,
    /// Its leaders move to other brokers, and it is not replaced while it is down.
    Maintenance = 2,
}

impl Withdrawal {
    pub const ALL: [Withdrawal; 2] = [Withdrawal::Drain, Withdrawal::Maintenance];

    pub fn name(self) -> &'static str {
        match self {
            Withdrawal::Drain => "drain",
            Withdrawal::Maintenance => "maintenance",
        }
    }
}

/// The reason for one of the balancer's moves, most urgent first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum MoveReason {
    Drain = 1,
    /// Also for a failed disk, and for a degraded replica that keeps falling behind.
    DeadBroker = 2,
    Rack = 3,
    Disk = 4,
    Load = 5,
}

impl MoveReason {
    pub const ALL: [MoveReason; 5] = [
        MoveReason::Drain,
        MoveReason::DeadBroker,
        MoveReason::Rack,
        MoveReason::Disk,
        MoveReason::Load,
    ];

    /// Returns whether the move only improves a placement that works.
    pub fn is_optional(self) -> bool {
        matches!(self, MoveReason::Rack | MoveReason::Load)
    }

    pub fn name(self) -> &'static str {
        match self {
            MoveReason::Drain => "drain",
            MoveReason::DeadBroker => "dead-broker",
            MoveReason::Rack => "rack",
            MoveReason::Disk => "disk",
            MoveReason::Load => "load",
        }
    }
}

//! Share groups (KIP-932): members share partitions, and the broker tracks each record.
//!
//! The group coordinator assigns partitions, and has the [share coordinator] initialize and delete
//! their state. It records its intent first, then emits a [`ShareTask`] for the driver, and records
//! the result afterwards. A coordinator that loads an unfinished intent repeats the task.
//!
//! `share.auto.offset.reset` applies only to partitions that existed before the group used their
//! topic. All others start at offset 0, because each of their records is newer than the group's
//! interest in them (KAFKA-20742).
//!
//! **Invariants:** a partition is assigned only after its state is initialized, and a group has at
//! most one task at a time.
//!
//! [share coordinator]: crate::coordinator::share

mod assignor;
mod deleted;
mod group;
mod heartbeat;
mod stored;
mod target;
mod tasks;

pub(super) use deleted::DeletedEpochs;
pub(super) use group::{Assigned, ShareGroup, Subscription, not_a_share_group};
pub(super) use heartbeat::validate_heartbeat;
pub(super) use stored::StoredShareGroup;
pub(super) use target::TargetJob;
pub use tasks::{ShareFailures, ShareTask};
pub(super) use tasks::{TopicState, Topics};

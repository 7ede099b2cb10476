//! Groups of the consumer protocol (KIP-848), in which the coordinator computes the assignment.
//!
//! A change of members, subscriptions or topics raises the *group epoch*. The coordinator then
//! computes a *target assignment*, and each member moves towards it at its own heartbeats: it first
//! revokes partitions, then gets the new epoch and the partitions that others have released.
//!
//! **Invariant:** a partition is assigned to a member only while no other member has it, either
//! assigned or pending revocation.

mod classic_members;
mod describe;
mod epoch;
mod group;
mod heartbeat;
mod member;
mod partitions;
mod reconcile;
mod stored;
mod target;

pub(super) use epoch::metadata_hash;
pub(super) use group::{ConsumerGroup, not_a_consumer_group};
pub(super) use heartbeat::validate_heartbeat;
pub(super) use member::{ClassicMetadata, ConsumerMember, Current, MemberMetadata, MemberState};
pub(super) use partitions::Partitions;
pub(super) use stored::{StoredConsumerGroup, set_or_remove};
pub(super) use target::TargetJob;

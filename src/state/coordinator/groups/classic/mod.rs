//! Groups of the classic protocol, in which one member computes the assignment for all.
//!
//! A rebalance has two phases. In `PreparingRebalance` the coordinator collects a JoinGroup request
//! from every member. In `CompletingRebalance` it holds their SyncGroup requests until the leader's
//! brings the assignment. The group is written to the log when it becomes `Stable` or `Empty`.

mod group;
mod join;
mod member;
mod rebalance;
mod session;

pub(super) use group::{ClassicGroup, State};
pub(super) use join::{member_id_required, validate_join};
pub(super) use member::{ClassicMember, Protocol};
pub(super) use session::leave_response;

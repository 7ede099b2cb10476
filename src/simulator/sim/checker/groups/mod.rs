//! Checks of consumer groups, based only on what clients sent and received.
//!
//! Requests overlap and responses are delayed, so every fact carries the [`Window`] of its request.
//! A check fails only if no order of the overlapping requests explains the responses.

mod epochs;
mod history;
mod offsets;
mod owners;
#[cfg(test)]
mod tests;

pub(in crate::sim) use epochs::{Membership, check_fenced_commit};
pub(in crate::sim) use history::{Fate, GroupChecker, GroupHistory, Tick, Window};
pub(in crate::sim) use offsets::{OffsetKey, TopicIds};
pub(in crate::sim) use owners::Lease;

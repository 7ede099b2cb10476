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

pub(crate) use epochs::{Membership, check_fenced_commit};
pub(crate) use history::{Fate, GroupChecker, GroupHistory, Tick, Window};
pub(crate) use offsets::{OffsetKey, TopicIds};
pub(crate) use owners::Lease;

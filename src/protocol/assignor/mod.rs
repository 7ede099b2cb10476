//! Partition assignors, shared by the group coordinator and the client's consumer.
//!
//! The assignors are pure and deterministic. Topics are indexes into a slice of partition counts,
//! so callers can identify topics by name or by ID. Every partition of a topic with a subscriber is
//! assigned to exactly one subscriber. Unknown topic indexes are ignored. Racks are not considered.

mod member;
mod range;
mod round_robin;
mod shares;
mod sticky;
#[cfg(test)]
mod tests;

pub use member::{Assignment, Member};
pub use range::range;
pub use round_robin::round_robin;
pub use sticky::sticky;

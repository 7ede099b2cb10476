//! Consumer group members and their administrator. They build their own requests, in every version.
//!
//! | File | Contents |
//! |---|---|
//! | `roster` | Starts and restarts the members; holds what they share |
//! | `link` | A connection to the coordinator, with access to one group's checkers |
//! | `member` | Shared by both protocols: commits, stalls, crashes and fenced commits |
//! | `classic`, `leader` | The classic protocol; the assignment that its leader computes |
//! | `consumer` | ConsumerGroupHeartbeat (KIP-848) |
//! | `offsets` | OffsetCommit and OffsetFetch |
//! | `admin` | Configures `__consumer_offsets`; deletes groups and offsets |
//! | `settle` | The checks after faults have stopped |
//!
//! # Non-obvious
//! - Group requests do not count as the seed's operations, so groups do not shorten a seed.
//! - A member whose request timed out restarts with a new member ID. The old request could still
//!   arrive, and the protocol cannot distinguish it from a current one.
//! - Members take topic metadata from the topic checker, and they fetch no records.

mod admin;
mod classic;
mod consumer;
mod leader;
mod link;
mod member;
mod offsets;
mod roster;
mod settle;

pub(super) use roster::run;
pub(super) use settle::inspect;

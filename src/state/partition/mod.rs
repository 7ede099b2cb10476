//! A partition's protocol: what may be appended, when it is acknowledged, what may be read.
//!
//! [`Leader`] is a sans-IO machine: `handle(now, event, log, effects)`. The shard that owns the
//! partition runs its [`LeaderEffect`]s on the log and the connections, and passes the results back
//! as [`Event`]s. It reads and changes the log's
//! [`LogState`](ringlog_log_state::LogState), never a file. A replica that does not lead
//! is a [`Follower`]; each promotion builds a new leader.
//!
//! # Non-obvious
//!
//! - Each `Produce` event results in exactly one `Complete` effect, whatever happens, acks=0
//!   included (the connection decides whether to send a response). The exception is a batch that
//!   the shard takes out before the leader resigns.
//! - Nothing is acknowledged from memory: acks=1 waits for the completed write, acks=all for the
//!   high watermark, which in power-safe mode counts flushed records only.
//! - A retry of a batch that is in the log waits exactly as long as the first try, and gets the
//!   first try's offset: an early response would acknowledge records that may still be lost.
//! - The new epoch's start is recorded in the leader epoch cache before the first append under it,
//!   and the epoch is written into each batch: the cache can be rebuilt from the log (KAFKA-16541).
//! - The high watermark never decreases, even when a topic changes from kill-safe to power-safe
//!   mode.

mod delay;
mod delete_records;
mod event;
mod follower;
mod gaps;
mod isr;
mod lag;
mod lanes;
mod leader;
mod list_offsets;
mod mirror;
mod replication;
mod transaction_gate;

#[cfg(test)]
mod tests;

pub use delay::Delay;
pub use event::{
    Acks, BatchSummary, Event, LeaderEffect, LeaderPolicy, ProduceResult, Progress, Ticket,
};
pub use follower::{Follower, truncation_point};
pub use gaps::{LogPosition, may_have_expired};
pub use isr::{Assignment, FollowerFetch, JOIN_TIME_MAX};
pub use lag::{CopiedRange, FollowerLag};
pub use lanes::{LaneViolation, Lanes, SendPermit};
pub use leader::{Isolation, Leader, Uncommitted};
pub use list_offsets::{OffsetPlan, OffsetSpec};
pub use mirror::{CopyFault, CopyStep, GapPolicy, MirrorCursor, SourceFetch};
pub use transaction_gate::{Admission, TransactionGate, Verdict};

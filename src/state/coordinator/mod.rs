//! Coordinators: state machines whose state is stored in one partition of an internal topic.
//!
//! A [`Runtime`] runs one [`StateMachine`] on the shard that owns its partition. It is sans-I/O:
//! `shard/coordinators` feeds it requests, time and commit notifications, appends its batches and
//! sends its responses. [`groups`] is the state machine of `__consumer_offsets`, [`transactions`]
//! that of `__transaction_state`, and [`share`] that of `__share_group_state`.
//!
//! **Invariant:** a response leaves only after every record written before it is committed.
//!
//! # Non-obvious
//! - A state machine changes its state first and writes records afterwards. Nothing is rolled back:
//!   if an append fails, the state is dropped and the next leader loads it from the log.
//! - Reads therefore wait for earlier writes too, or they could reveal uncommitted state.
//! - A request that times out may still take effect, as in Kafka.
//! - Work that grows with the number of entries, such as expiry, is a *backlog* that runs in
//!   slices. Steps count their work instead of timing it, so simulations stay deterministic.

pub mod groups;
mod machine;
mod memory;
mod pattern;
mod replay;
mod runtime;
pub mod share;
pub mod transactions;
mod wire;

pub use machine::{Failure, Loader, Now, StateMachine, Token, WORK_PER_SLICE};
pub use memory::MemoryBudget;
pub use pattern::NamePattern;
pub use replay::Replay;
pub use runtime::Runtime;

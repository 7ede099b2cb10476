//! Delayed operations: requests that wait for an offset or for a time. Sans-IO: the caller passes
//! the time and receives the operations that are due. The Fetch handler has its own long polling.
//!
//! | here | where it lives |
//! |---|---|
//! | [`TimingWheel`] | in each group coordinator: the timers of its groups |
//! | [`DelayedProduce`] | in a partition's leader: produce requests by the offset they wait for |
//!
//! # Non-obvious
//!
//! - A produce request costs no timer of its own: a partition arms one for the earliest deadline of
//!   all its waiters, which in steady state fires about once a request timeout.

mod delayed_produce;
mod timing_wheel;

#[cfg(test)]
mod tests;

pub use delayed_produce::DelayedProduce;
pub use timing_wheel::{TICK, TimerId, TimingWheel};

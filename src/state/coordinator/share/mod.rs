//! The share coordinator: the delivery state in one partition of `__share_group_state` (KIP-932).
//!
//! A *share partition* is one topic partition as one share group consumes it. The group coordinator
//! initializes and deletes its state, and the partition's leader reads and writes it. The log holds
//! a snapshot of each share partition, followed by updates. It is not compacted: the coordinator
//! raises the log start offset to the oldest snapshot that is still needed.
//!
//! **Invariant:** within a state epoch, writes commute and are idempotent. A write that is repeated
//! or arrives late cannot make a finished record available again.

mod coordinator;
mod loader;
mod messages;
mod record;
mod request;
mod state;

pub use coordinator::ShareCoordinator;
pub use loader::ShareLoader;
pub use messages::{ByTopic, StateApi};
pub use request::{
    SharePartitionKey, ShareStateCall, ShareStateRequest, ShareStateResponse, StateOutcome,
    unknown_partition,
};
pub use state::{ShareState, StateBatch};

#[cfg(test)]
mod tests;

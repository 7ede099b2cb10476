//! The transaction coordinator: the transactional IDs of one partition of `__transaction_state`.
//!
//! It implements the original protocol (KIP-98, KIP-360) and `transaction.version=2` (KIP-890), and
//! writes Kafka's record format. `docs/transactions.md` describes its behaviour and limits.
//!
//! A transaction ends in two steps. The coordinator commits its decision as a Prepare state, and
//! responds. Then the shard writes a marker to each partition, and the state becomes Complete. A
//! new coordinator that loads a Prepare state writes the markers again.
//!
//! # Non-obvious
//! - A request that arrives between the two steps is held briefly. Kafka rejects it with
//!   CONCURRENT_TRANSACTIONS, which costs every transaction of a busy producer a backoff.
//! - The coordinator's own aborts always bump the epoch, which fences the producer.

mod coordinator;
mod loader;
mod record;
mod request;
mod transaction;

pub use coordinator::TransactionCoordinator;
pub use loader::TransactionLoader;
pub use request::{
    Decision, Partitions, Producer, Summary, TransactionCall, TransactionRequest,
    TransactionResponse,
};
pub use transaction::STATE_NAMES;

#[cfg(test)]
mod tests;

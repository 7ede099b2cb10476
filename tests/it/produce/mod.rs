//! Writing records, with idempotence and transactions.

pub(crate) mod accepted;
pub(crate) mod errors;
pub(crate) mod folding;
pub(crate) mod idempotence;
mod pipelined_retries;
pub(crate) mod stored_batches;
pub(crate) mod transactions;

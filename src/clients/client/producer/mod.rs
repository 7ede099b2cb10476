//! The producer: records go straight into the batch of their partition; one task sends the batches.
//!
//! ```text
//! TopicProducer::send
//!     -> interceptors -> partitioner -> accumulator: a deque of batches for each partition
//!                                          | full, or lingered, or memory is short
//!                                       sender: one request a broker gathers one batch of each
//!                                          |    ready partition, by reference
//!                                       Connection (at most max.in.flight requests)
//!                                          | answer, per partition
//!                      acknowledged <------+------> back to the front of the deque
//! ```
//!
//! Without interceptors and callbacks a record costs no allocation: the batch is its buffer, its
//! acknowledgement and its permit for `buffer.memory`.
//!
//! # Non-obvious
//! - A batch gets its sequence when it is sent first and keeps it in every repetition: that is what
//!   lets the broker tell a repetition from a new batch.
//! - After any failure a partition waits until everything that it has in flight is answered; what
//!   failed is back in its deque in order by then. Repetitions go one at a time: five new batches
//!   behind a repetition would push it out of what the broker remembers, and it could no longer be
//!   told from a gap.
//! - When a batch with a sequence is given up (delivery timeout, fatal error) the broker may or may
//!   not have it, so no sequence can follow: the partition starts again at 0 under a new epoch
//!   (KIP-360). Epochs are the broker's per partition, so the others go on under theirs.
//! - A batch that exceeds the topic's `max.message.bytes` is cut in two until it fits or is a
//!   single record. The parts share its sequences, so that what was sent behind it still follows.
//! - A transactional producer cannot choose its epoch, so a batch that fails makes the transaction
//!   abortable. The coordinator changes the epoch only between transactions, when no batch is in
//!   flight, and each partition then restarts its sequence at 0.

mod accumulator;
mod batch;
mod builder;
mod interceptor;
mod links;
mod options;
mod partitioner;
mod producer_handle;
mod request;
mod sender;
mod settle;
mod transaction_error;
mod transaction_methods;
mod transaction_requests;
mod transaction_state;

pub use batch::{BatchReport, Delivery, RecordMetadata};
pub use builder::ProducerBuilder;
pub use interceptor::{PendingHeader, PendingRecord, ProducerInterceptor};
pub use options::{Acks, OnBatch, ProducerOptions};
pub use partitioner::{Partitioner, RoundRobinPartitioner, murmur2, partition_for_key};
pub use producer_handle::{Producer, ProducerRecord, TopicProducer};
pub use transaction_error::{TransactionError, TransactionErrorKind};

//! The consumer: records of assigned or subscribed partitions, group membership and offset commits.
//!
//! A background task joins the group and sends heartbeats. It never changes the assignment itself:
//! it proposes one, and waits until [`Consumer::poll`] has applied it and run the listener.
//!
//! # Non-obvious
//! - **Invariant: a partition is released to the group only after its commits have completed.** No
//!   commit is therefore sent with a newer generation than the one that owned its partition.
//! - A position advances only when `poll` returns records, so automatic commits, which start only
//!   in `poll` and `close`, cover only records that an earlier call returned.
//! - Every request runs in a task, so dropping a `poll` future loses nothing.

mod assignment;
mod classic;
mod commits;
mod consumer_group;
mod consumer_handle;
mod error;
mod group_metadata;
mod listener;
mod membership;
mod options;
mod poll;
mod positions;
mod rebalance;
mod record;
mod share;
mod state;
mod topics;

pub use commits::{CommittedOffset, Offsets, PendingCommit};
pub use consumer_handle::Consumer;
pub use error::ConsumerError;
pub use group_metadata::GroupMetadata;
pub use listener::{ListenerResult, RebalanceListener};
pub use options::{Assignor, AutoOffsetReset, ConsumerOptions, GroupProtocol};
pub use record::ConsumerRecord;
pub use share::{
    AcknowledgeType, AcknowledgementMode, AcquireMode, ShareConsumer, ShareConsumerOptions,
    ShareRecord,
};

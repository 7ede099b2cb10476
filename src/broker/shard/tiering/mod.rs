//! Tiered storage on a shard (KIP-405): connects [`ringlog_storage::remote`] to replicas and
//! requests.
//!
//! A log's own start offset stays the *local* one. The partition's start is in its manifest, which
//! only the leader holds. Followers follow the leader's local start, so only leaders use the store,
//! except for one producer snapshot when a replica starts from nothing.
//!
//! | File | Contents |
//! |---|---|
//! | `state` | The shard's and a replica's state |
//! | `history`, `events` | What the kernel calls |
//! | `rules` | What is deleted, kept or distrusted, without I/O |
//! | `session` | One leadership: claiming the partition, and changing its manifest |
//! | `standing`, `admission` | Whether this node, and not a copy of it, may change the store |
//! | `mark` | What a log expects of the store |
//! | `agreement` | What the store expects of a log |
//! | `rounds` | The periodic work: retention, collection and retries |
//! | `upload`, `transfer` | Copying segments, and retrying their puts |
//! | `leaving` | Interrupting that work for a move to another shard |
//! | `release` | Local retention, and replacing segments that the store lacks |
//! | `cache`, `download`, `read` | Serving records, with read-ahead in bounded memory |
//! | `lookup` | ListOffsets and DeleteRecords |
//! | `seed` | The producer state of a new replica |
//! | `purge`, `sweep` | Topics that are no longer tiered, and deleted ones |
//! | `shared_request` | One request for many partitions |
//!
//! **Invariant:** a leader raises its local start only to the end of a segment of a confirmed
//! manifest, or to that manifest's start. The local start therefore records, on every replica, how
//! far the store must reach.
//!
//! **Invariant:** while the cluster may have a stopped copy, no manifest raises the partition's
//! start or skips offsets.

mod admission;
mod agreement;
mod cache;
mod download;
mod events;
mod history;
mod leaving;
mod lookup;
mod mark;
mod purge;
mod read;
mod release;
mod rounds;
mod rules;
mod seed;
mod session;
mod shared_request;
pub(super) mod standing;
mod state;
mod sweep;
mod transfer;
mod upload;

pub(super) use rounds::run;
pub(super) use state::{NodeTiering, Tier, Tiering};

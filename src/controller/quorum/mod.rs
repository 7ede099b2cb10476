//! The metadata quorum: a replicated log of opaque entries, built on the `raft` crate.
//!
//! Every node of a cluster runs one [`Quorum`] on shard 0. Voters store the log and receive it from
//! the leader by Raft. Observers keep it in memory and fetch committed entries by long poll. Both
//! hand committed entries to their [`Application`] through the same code.
//!
//! | File | Contents |
//! |---|---|
//! | `interface`, `handle` | The types and methods that the rest of the broker uses |
//! | `error`, `link_error` | Failures of the node, and of one connection |
//! | `node` | State shared by the tasks of one node |
//! | `replica`, `store` | The Raft state machine and its log in memory |
//! | `driver`, `writer` | Tasks that tick, apply and write |
//! | `file`, `codec` | The quorum file; the encoding of entries, snapshots and Raft messages |
//! | `membership` | The replicated voter set and the quorum identity |
//! | `wire`, `connection`, `links` | Messages, framing, and connections to and from peers |
//! | `authentication` | TLS and SASL on those connections |
//! | `formation` | The first start: bootstrap, or discovery of an existing quorum |
//! | `rollback` | Voters whose file is an older copy |
//! | `salvage` | Reading a stopped voter's log after its quorum is lost |
//! | `clocks` | Reading the voters' wall clocks |
//! | `observer` | Fetching from the leader and asking to join |
//! | `requests`, `voters` | Request handlers; voter changes |
//!
//! `docs/decisions/0022-metadata-quorum.md` gives the reasons for the design.

mod authentication;
mod clocks;
mod codec;
mod connection;
mod driver;
mod error;
mod file;
mod formation;
mod handle;
mod interface;
mod link_error;
mod links;
mod membership;
mod node;
mod observer;
mod replica;
mod requests;
mod rollback;
mod salvage;
mod store;
#[cfg(test)]
mod tests;
mod voters;
mod wire;
mod writer;

pub use authentication::{QuorumSecurity, Rejection};
pub use error::ApplicationError;
pub use file::{FileSummary, summarize_file};
pub use handle::Quorum;
pub use interface::{
    Application, KafkaClient, QuorumDescription, QuorumError, QuorumOptions, QuorumReply,
    QuorumRequest, ReplicaState, VoterClocks,
};
pub use link_error::AcceptError;
pub use salvage::salvage;

//! Mirrors, which copy topics from another cluster with their offsets.
//!
//! Each leader copies its own partitions (`copy`). One broker's `supervisor` follows everything
//! else in `round`s: `topics` with their `settings`, groups' `offsets`, and `acls`. It also
//! finishes a `promotion`, which records the source's `commits`. Any broker serves an operator's
//! `commands` and the `status`. The `rules` decide without I/O.
//!
//! # Non-obvious
//! - The supervisor keeps no state that matters, and two may run for a moment. The controller and
//!   the group coordinators reject what rests on an earlier epoch of the mirror.
//! - The source returns settings and offsets by topic name. A topic's ID is therefore checked
//!   after they are read.

mod acls;
mod brokers;
mod commands;
mod commits;
pub(super) mod copy;
mod creation;
mod gauges;
mod listing;
mod local_writers;
mod offsets;
mod open_transactions;
mod promotion;
pub(super) mod restore;
mod round;
mod rules;
mod settings;
mod share_groups;
mod source;
mod source_groups;
mod source_transactions;
mod status;
pub(super) mod supervisor;
mod topics;
mod waivers;
pub(super) mod writer;

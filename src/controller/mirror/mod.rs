//! Decisions about mirrors, on a single node and in a cluster.
//!
//! A mirror is running or paused, then promoting, and at last promoted. The controller cannot see
//! the source: brokers read it, and send [`MirrorStep`]s that the mirror's epoch fences.

mod commands;
mod patterns;
mod promotion;
mod request;
mod resume;
mod split;
mod steps;

pub use commands::check_mirror_spec;
pub use request::{MirrorChange, MirrorRejection, MirrorRequest, MirrorStep, SealedMirror};

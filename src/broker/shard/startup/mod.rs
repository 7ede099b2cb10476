//! Startup and shutdown: checking and scanning the log directories, and ordering the shards.

mod absent;
mod acl_notices;
pub(super) mod bootstrap;
mod directory_format;
pub(super) mod format;
pub(super) mod identity;
mod interrupted_moves;
mod journals;
pub(super) mod lifecycle;
mod membership;
pub(super) mod offline;
pub(super) mod prepare;
pub(super) mod progress;
mod room;
pub(super) mod state;
pub(super) mod survey;
mod takeover;

//! Checks, formats and scans the log directories, and opens their logs.

pub(in crate::shard) mod absent;
pub(in crate::shard) mod acl_notices;
pub(super) mod bootstrap;
mod directory_format;
pub(super) mod format;
pub(super) mod identity;
mod interrupted_moves;
pub(in crate::shard) mod journals;
pub(super) mod logs;
pub(in crate::shard) mod membership;
pub(super) mod offline;
pub(super) mod prepare;
mod room;
pub(super) mod survey;
mod takeover;
mod unmounted;

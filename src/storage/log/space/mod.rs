//! Accounting of free disk space, and operation on a full disk.

pub(super) mod space_budget;
pub(super) mod space_monitor;
pub(super) mod space_wait;

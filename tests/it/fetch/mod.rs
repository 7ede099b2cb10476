//! Reading records and looking up offsets.

mod backlogs;
mod idle;
pub(crate) mod immediate;
pub(crate) mod leader_epochs;
pub(crate) mod list_offsets;
pub(crate) mod read_committed;
pub(crate) mod sessions;
pub(crate) mod slow_readers;
pub(crate) mod wait;
pub(crate) mod zero_copy;

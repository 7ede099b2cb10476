//! The settings of tiered storage.
//!
//! - [`store`]: where the object store is, and how to reach it.
//! - [`remote`]: the intervals, rates and memory of a broker's uploads and downloads.
//! - [`topic`]: a topic's settings.
//! - [`rules`]: what the controller requires of a topic's settings.
//! - [`restore_source`]: the value of `remote.storage.restored.from`.

mod remote;
mod restore_source;
mod rules;
mod store;
#[cfg(test)]
mod tests;
mod topic;

pub use remote::RemoteSettings;
pub use restore_source::{Lender, RESTORED_FROM, RestoreSource};
pub use rules::check_tiering;
pub(super) use rules::local_retention_mistake;
pub(super) use store::{POOL_SIZE_KEYS, check_on_load, may_hold_credentials};
pub use store::{STORE_URL, StoreLocation, StoreSettings};
pub use topic::{DISABLE_COUNT, REMOTE_STORAGE_ENABLE, TieringConfig, disable_count, is_tiered};

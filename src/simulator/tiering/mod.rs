//! Tiered storage on a faulty object store, for both the single broker and the cluster.
//!
//! The ordinary clients and checkers run on the tiered topics. This module adds the store and the
//! checks that only the store or the disks can show.
//!
//! | File | Contents |
//! |---|---|
//! | `plan` | Which seeds have tiered topics, and their settings |
//! | `store` | The store that all nodes share, and the fate of each request |
//! | `faults` | The faults that a seed selects, and the outages that come and go |
//! | `bucket` | The objects, and the invariants that every write must keep |
//! | `layout` | Reads keys and manifests |
//! | `catch_up` | The conditions that the store and the local logs must meet after the faults |
//! | `operator` | A simulation that copies, rolls back and restores the store and the disk |
//! | `event` | The tally's counters |

mod bucket;
mod catch_up;
mod event;
mod faults;
mod layout;
mod operator;
mod plan;
mod store;
#[cfg(test)]
mod tests;

pub(super) use catch_up::check_follower;
pub(super) use event::Event as TieringEvent;
pub use operator::run_store_operator_seed;
pub use plan::is_tiered_seed;
pub(super) use plan::{LocalRetention, draw_broker_settings};
pub(super) use store::Store;

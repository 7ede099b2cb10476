//! Object stores for tiered storage: S3, a directory, or the simulator's.

#![allow(
    clippy::disallowed_methods,
    reason = "the real stores use threads, files and clocks"
)]

mod buffers;
mod directory;
mod interface;
mod lanes;
mod open;
mod progress;
mod s3;
#[cfg(test)]
mod tests;

pub use interface::{
    DELETED_KEYS_MAX, KeyPage, Lane, ObjectStore, Pending, StoreBackend, StoreError,
    StoreErrorKind, StoreRequest, StoreResponse,
};
pub use open::open;

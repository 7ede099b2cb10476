//! Object stores for tiered storage: S3, a directory, or the simulator's.

mod interface;

pub(crate) use interface::{
    DELETED_KEYS_MAX, KeyPage, Lane, ObjectStore, Pending, StoreBackend, StoreError,
    StoreErrorKind, StoreRequest, StoreResponse,
};

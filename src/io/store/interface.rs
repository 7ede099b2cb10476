//! The object store interface for tiered storage.
//!
//! A key is a relative path with `/` as its separator. A store must be strongly consistent: once a
//! put or a deletion has returned, every later get and listing reflects it. A put is atomic and
//! durable. A request that failed, or whose future was dropped, may still take effect later.

use std::future::Future;
use std::ops::Range;
use std::panic::RefUnwindSafe;
use std::pin::Pin;
use std::sync::Arc;

use bytes::Bytes;

use crate::Reactor;

/// Keys in one deletion, which is S3's limit.
pub const DELETED_KEYS_MAX: usize = 1000;

/// Each lane has its own threads, so that uploads do not delay reads or manifests.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Lane {
    Read,
    Copy,
    Metadata,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum StoreErrorKind {
    /// The store works, and has no object with that key.
    NotFound,
    /// An operator must act: the credentials, permissions, bucket or certificate are wrong.
    Rejected,
    /// The object is shorter than the range or larger than the limit, or its contents are invalid.
    Corrupt,
    /// The store is down, slow, full or throttling.
    Unavailable,
}

/// The message names the operation, the object's URL and the cause, and never a secret.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{message}")]
pub struct StoreError {
    pub kind: StoreErrorKind,
    pub message: String,
}

#[derive(Clone, Debug)]
pub enum StoreRequest {
    /// Stores the concatenation of `chunks`.
    Put { key: String, chunks: Vec<Bytes> },
    /// Reads a whole object of at most `size_max` bytes.
    Get { key: String, size_max: usize },
    /// Reads exactly these bytes; the range is not empty.
    GetRange { key: String, range: Range<u64> },
    /// Lists the first keys below `prefix`, at any depth, that sort after `start_after`. The prefix
    /// ends in `/`.
    ///
    /// SeaweedFS sorts by path component, and skips a directory that `start_after` names. Do not
    /// pass a directory's name, and do not extend one with `-` or `.` to name its sibling.
    List {
        prefix: String,
        start_after: Option<String>,
    },
    /// Lists every first path component of the store that has keys below it. The result may include
    /// components whose keys have all been deleted.
    ListTopLevel,
    /// Deletes at most [`DELETED_KEYS_MAX`] objects, in any order. A missing one is no error.
    Delete { keys: Vec<String> },
}

#[derive(Clone, Debug)]
pub enum StoreResponse {
    /// For `Put` and `Delete`.
    Done,
    /// For `Get` and `GetRange`.
    Bytes(Bytes),
    /// For `List`, and with all components in one page for `ListTopLevel`.
    Keys(KeyPage),
}

#[derive(Clone, Debug, Default)]
pub struct KeyPage {
    /// Whole keys, in byte order. Only the last page may be empty.
    pub keys: Vec<String>,
    pub is_last: bool,
}

pub type Pending = Pin<Box<dyn Future<Output = Result<StoreResponse, StoreError>>>>;

/// A store that all shards share. A call never blocks its shard and fails after a bounded time
/// without progress, including its retries.
pub trait StoreBackend: Send + Sync + RefUnwindSafe {
    /// The store's URL, without credentials and without a trailing slash.
    fn url(&self) -> &str;

    /// Returns how many requests of a lane run at once.
    fn concurrency(&self, _lane: Lane) -> usize {
        1
    }

    fn call(&self, reactor: &Reactor, lane: Lane, request: StoreRequest) -> Pending;
}

pub type ObjectStore = Arc<dyn StoreBackend>;

impl StoreError {
    pub fn new(kind: StoreErrorKind, message: impl Into<String>) -> StoreError {
        StoreError {
            kind,
            message: message.into(),
        }
    }
}

//! One shard's typed access to the object store.

use std::ops::Range;
use std::rc::Rc;

use bytes::Bytes;
use ringlog_io::store::{
    DELETED_KEYS_MAX, KeyPage, Lane, ObjectStore, StoreError, StoreErrorKind, StoreRequest,
    StoreResponse,
};
use ringlog_io::{Reactor, Semaphore};

use super::keys::Term;

/// A shard passes a lane as many requests as that can run, and at least this many. Others wait
/// here, where no timeout runs.
const LANE_REQUESTS_MIN: usize = 16;

/// Keys that [`Store::list_all`] returns at most.
const LISTED_KEYS_MAX: usize = 1_000_000;

#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum RemoteError {
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(
        "{url} has been claimed in leader epoch {}, by a later leader or for a deletion",
        .by.leader_epoch
    )]
    Superseded { url: String, by: Term },
    #[error("{url} has been taken over by a restored topic, so this cluster no longer changes it")]
    TakenOver { url: String },
    /// The store and this node disagree. The message names the cause and the remedy.
    #[error("{0}")]
    Conflict(String),
    /// Another process has the lease of this node.
    #[error("{0}")]
    Leased(String),
}

impl RemoteError {
    pub fn kind(&self) -> Option<StoreErrorKind> {
        match self {
            RemoteError::Store(error) => Some(error.kind),
            _ => None,
        }
    }

    /// Returns whether the store works, but an object is missing or corrupt.
    pub fn is_bad_object(&self) -> bool {
        self.is_not_found() || self.kind() == Some(StoreErrorKind::Corrupt)
    }

    pub fn is_not_found(&self) -> bool {
        self.kind() == Some(StoreErrorKind::NotFound)
    }
}

/// Cheap to clone, and stays on its shard.
#[derive(Clone)]
pub struct Store {
    reactor: Reactor,
    backend: ObjectStore,
    /// Indexed by [`Lane`].
    permits: Rc<[Semaphore; 3]>,
    /// Keeps a backlog of [`Store::probe`] from queueing ahead of consumers' reads.
    probe_permits: Rc<Semaphore>,
}

impl Store {
    pub fn new(reactor: &Reactor, backend: ObjectStore) -> Store {
        let permits = [Lane::Read, Lane::Copy, Lane::Metadata]
            .map(|lane| Semaphore::new(backend.concurrency(lane).max(LANE_REQUESTS_MIN)));
        let probe_count = (backend.concurrency(Lane::Read) / 2).max(LANE_REQUESTS_MIN);
        Store {
            reactor: reactor.clone(),
            backend,
            permits: Rc::new(permits),
            probe_permits: Rc::new(Semaphore::new(probe_count)),
        }
    }

    pub fn url(&self) -> &str {
        self.backend.url()
    }

    pub fn url_of(&self, key: &str) -> String {
        format!("{}/{key}", self.url())
    }

    pub(super) fn reactor(&self) -> &Reactor {
        &self.reactor
    }

    /// Returns the error for an object whose contents are invalid.
    pub fn corrupt(&self, key: &str, fault: impl std::fmt::Display) -> RemoteError {
        let message = format!("{} is corrupt: {fault}", self.url_of(key));
        StoreError::new(StoreErrorKind::Corrupt, message).into()
    }

    async fn call(&self, lane: Lane, request: StoreRequest) -> Result<StoreResponse, RemoteError> {
        let _permit = self.permits[lane as usize].acquire(1).await;
        Ok(self.backend.call(&self.reactor, lane, request).await?)
    }

    async fn bytes(&self, lane: Lane, request: StoreRequest) -> Result<Bytes, RemoteError> {
        match self.call(lane, request).await? {
            StoreResponse::Bytes(bytes) => Ok(bytes),
            other => unreachable!("a get returned {other:?}"),
        }
    }

    async fn keys(&self, request: StoreRequest) -> Result<KeyPage, RemoteError> {
        match self.call(Lane::Metadata, request).await? {
            StoreResponse::Keys(page) => Ok(page),
            other => unreachable!("a listing returned {other:?}"),
        }
    }

    pub async fn put(
        &self,
        lane: Lane,
        key: String,
        chunks: Vec<Bytes>,
    ) -> Result<(), RemoteError> {
        let request = StoreRequest::Put { key, chunks };
        self.call(lane, request).await.map(drop)
    }

    pub async fn get(&self, lane: Lane, key: &str, size_max: usize) -> Result<Bytes, RemoteError> {
        let key = key.to_owned();
        self.bytes(lane, StoreRequest::Get { key, size_max }).await
    }

    pub async fn get_range(&self, key: &str, range: Range<u64>) -> Result<Bytes, RemoteError> {
        let key = key.to_owned();
        let request = StoreRequest::GetRange { key, range };
        self.bytes(Lane::Read, request).await
    }

    /// Checks that an object has at least `size` bytes, by reading the last of them.
    pub(super) async fn probe(&self, key: &str, size: u64) -> Result<(), RemoteError> {
        let _permit = self.probe_permits.acquire(1).await;
        self.get_range(key, size - 1..size).await.map(drop)
    }

    pub async fn list(
        &self,
        prefix: &str,
        start_after: Option<String>,
    ) -> Result<KeyPage, RemoteError> {
        let prefix = prefix.to_owned();
        let request = StoreRequest::List {
            prefix,
            start_after,
        };
        self.keys(request).await
    }

    pub async fn list_all(&self, prefix: &str) -> Result<Vec<String>, RemoteError> {
        let mut keys: Vec<String> = Vec::new();
        while keys.len() <= LISTED_KEYS_MAX {
            let page = self.list(prefix, keys.last().cloned()).await?;
            keys.extend(page.keys);
            if page.is_last {
                return Ok(keys);
            }
        }
        Err(self.corrupt(prefix, format!("it has over {LISTED_KEYS_MAX} objects")))
    }

    pub(crate) async fn list_top_level(&self) -> Result<Vec<String>, RemoteError> {
        Ok(self.keys(StoreRequest::ListTopLevel).await?.keys)
    }

    pub async fn delete(&self, keys: &[String]) -> Result<(), RemoteError> {
        for some in keys.chunks(DELETED_KEYS_MAX) {
            let keys = some.to_vec();
            self.call(Lane::Metadata, StoreRequest::Delete { keys })
                .await?;
        }
        Ok(())
    }

    /// Deletes the keys below `prefix` that `is_deleted` selects, one page at a time.
    pub(super) async fn delete_where(
        &self,
        prefix: &str,
        is_deleted: impl Fn(&str) -> bool,
    ) -> Result<(), RemoteError> {
        let mut start_after = None;
        loop {
            let mut page = self.list(prefix, start_after).await?;
            start_after = page.keys.last().cloned();
            page.keys.retain(|key| is_deleted(key));
            self.delete(&page.keys).await?;
            if page.is_last {
                return Ok(());
            }
        }
    }
}

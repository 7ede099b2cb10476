//! The incremental fetch session (KIP-227) of fetchers, followers and mirrors.

use std::collections::BTreeMap;

use ringlog_protocol::types::KafkaErrorCode;

/// Opens a session, and closes the previous one.
const INITIAL_EPOCH: i32 = 0;

pub(super) const NO_SESSION: i32 = 0;

/// A session with one broker, for one request at a time. `K` identifies a partition, `P` is what a
/// request asks of it, and `R` is what the caller keeps of its last response.
#[derive(Debug)]
pub struct FetchSession<K, P, R = ()> {
    id: i32,
    /// The epoch of the next request.
    epoch: i32,
    /// The partitions that the broker reads for the last request.
    partitions: BTreeMap<K, (P, R)>,
}

impl<K, P, R> Default for FetchSession<K, P, R> {
    fn default() -> Self {
        FetchSession {
            id: NO_SESSION,
            epoch: INITIAL_EPOCH,
            partitions: BTreeMap::new(),
        }
    }
}

impl<K: Ord + Clone, P: Copy + PartialEq, R: Default> FetchSession<K, P, R> {
    pub(super) fn id(&self) -> i32 {
        self.id
    }

    /// Returns whether the next request can be incremental.
    pub fn is_open(&self) -> bool {
        self.epoch != INITIAL_EPOCH
    }

    /// Returns the session ID and epoch of the next request. A full one starts without partitions.
    pub fn begin_request(&mut self) -> (i32, i32) {
        if !self.is_open() {
            self.partitions.clear();
        }
        (self.id, self.epoch)
    }

    /// Sets a partition's position, and returns whether the request must list it.
    pub fn set(&mut self, partition: &K, position: P) -> bool {
        if let Some((known, _)) = self.partitions.get_mut(partition) {
            return std::mem::replace(known, position) != position;
        }
        self.partitions
            .insert(partition.clone(), (position, R::default()));
        true
    }

    /// Removes a partition, and returns whether the request must list it as forgotten.
    pub fn forget(&mut self, partition: &K) -> bool {
        self.partitions.remove(partition).is_some()
    }

    /// Removes and returns the partitions that are no longer wanted.
    pub fn forget_unless(&mut self, is_wanted: impl Fn(&K, &P) -> bool) -> Vec<(K, P)> {
        let removed = self
            .partitions
            .extract_if(.., |key, it| !is_wanted(key, &it.0));
        removed.map(|(key, it)| (key, it.0)).collect()
    }

    pub fn partition_count(&self) -> usize {
        self.partitions.len()
    }

    pub fn position(&self, partition: &K) -> Option<P> {
        Some(self.partitions.get(partition)?.0)
    }

    pub(super) fn last_response(&self, partition: &K) -> Option<&R> {
        Some(&self.partitions.get(partition)?.1)
    }

    pub(super) fn set_last_response(&mut self, partition: &K, response: R) {
        if let Some(known) = self.partitions.get_mut(partition) {
            known.1 = response;
        }
    }

    /// Advances the session after a response. Session ID 0 means that the broker keeps none.
    pub fn responded(&mut self, session_id: i32) {
        self.id = session_id;
        self.epoch = match session_id {
            NO_SESSION => INITIAL_EPOCH,
            _ => self.epoch.checked_add(1).unwrap_or(1),
        };
    }

    /// Handles the error of a whole response. Returns whether a full request is the remedy.
    pub fn rejected(&mut self, error: KafkaErrorCode) -> bool {
        match error {
            KafkaErrorCode::FETCH_SESSION_ID_NOT_FOUND => self.id = NO_SESSION,
            KafkaErrorCode::INVALID_FETCH_SESSION_EPOCH
            | KafkaErrorCode::FETCH_SESSION_TOPIC_ID_ERROR => {}
            _ => return false,
        }
        let was_incremental = self.is_open();
        self.restart();
        was_incremental
    }

    /// Makes the next request a full one.
    pub fn restart(&mut self) {
        self.epoch = INITIAL_EPOCH;
        self.partitions.clear();
    }
}

//! The share sessions of a broker. A session is a member's set of partitions, and its epoch orders
//! the member's requests.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ringlog_protocol::types::{KafkaErrorCode, TopicIdPartition};

use super::state::Holder;

/// The epoch of a request that opens a session.
const INITIAL_EPOCH: i32 = 0;

/// The epoch of a request that closes its session.
const FINAL_EPOCH: i32 = -1;

pub(super) const PARTITIONS_PER_SESSION_MAX: usize = 10_000;

/// The limit for all sessions together.
const PARTITIONS_MAX: usize = 1_000_000;

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct SessionKey {
    pub group_id: Arc<str>,
    pub member_id: Arc<str>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SessionIds {
    /// Changes when the member opens a new session.
    pub session: u64,
    /// Passes to a session that replaces this one, and the member's locks with it.
    pub holder: Holder,
}

/// The fields of a ShareFetch or ShareAcknowledge request that concern its session.
#[derive(Default)]
pub struct SessionRequest {
    pub epoch: i32,
    pub is_fetch: bool,
    pub has_acknowledgements: bool,
    pub added: BTreeSet<TopicIdPartition>,
    pub forgotten: BTreeSet<TopicIdPartition>,
}

impl SessionRequest {
    pub fn is_final(&self) -> bool {
        self.epoch == FINAL_EPOCH
    }
}

struct Session {
    ids: SessionIds,
    /// The connection that opened it.
    connection: u64,
    next_epoch: i32,
    partitions: BTreeSet<TopicIdPartition>,
}

pub struct ShareSessions {
    sessions: BTreeMap<SessionKey, Session>,
    sessions_max: usize,
    partition_count: usize,
    last_id: u64,
}

impl ShareSessions {
    pub fn new(sessions_max: usize) -> ShareSessions {
        ShareSessions {
            sessions: BTreeMap::new(),
            sessions_max,
            partition_count: 0,
            last_id: 0,
        }
    }

    pub fn count(&self) -> usize {
        self.sessions.len()
    }

    /// Returns a number that no session, holder or connection has had.
    pub fn new_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }

    /// Opens, continues or closes a session. Also returns the partitions that are new in it. A
    /// request that fails changes nothing.
    pub fn begin_request(
        &mut self,
        key: &SessionKey,
        connection: u64,
        request: &SessionRequest,
    ) -> Result<(SessionIds, Vec<TopicIdPartition>), KafkaErrorCode> {
        match request.epoch {
            INITIAL_EPOCH if !request.is_fetch => Err(KafkaErrorCode::INVALID_SHARE_SESSION_EPOCH),
            INITIAL_EPOCH if request.has_acknowledgements => Err(KafkaErrorCode::INVALID_REQUEST),
            INITIAL_EPOCH => {
                let ids = self.open(key, connection, &request.added)?;
                Ok((ids, request.added.iter().copied().collect()))
            }
            FINAL_EPOCH => {
                let session = self.sessions.remove(key);
                let session = session.ok_or(KafkaErrorCode::SHARE_SESSION_NOT_FOUND)?;
                self.partition_count -= session.partitions.len();
                Ok((session.ids, Vec::new()))
            }
            _ => self.update(key, request),
        }
    }

    fn open(
        &mut self,
        key: &SessionKey,
        connection: u64,
        partitions: &BTreeSet<TopicIdPartition>,
    ) -> Result<SessionIds, KafkaErrorCode> {
        let id = self.new_id();
        let replaced = self.sessions.get(key);
        if replaced.is_none() && self.sessions.len() >= self.sessions_max {
            return Err(KafkaErrorCode::SHARE_SESSION_LIMIT_REACHED);
        }
        let before = replaced.map_or(0, |it| it.partitions.len());
        self.partition_count = resized(self.partition_count, before, partitions.len())?;
        let ids = SessionIds {
            session: id,
            holder: replaced.map_or(id, |it| it.ids.holder),
        };
        let session = Session {
            ids,
            connection,
            next_epoch: 1,
            partitions: partitions.clone(),
        };
        self.sessions.insert(key.clone(), session);
        Ok(ids)
    }

    fn update(
        &mut self,
        key: &SessionKey,
        request: &SessionRequest,
    ) -> Result<(SessionIds, Vec<TopicIdPartition>), KafkaErrorCode> {
        let session = self.sessions.get_mut(key);
        let session = session.ok_or(KafkaErrorCode::SHARE_SESSION_NOT_FOUND)?;
        if request.epoch != session.next_epoch {
            return Err(KafkaErrorCode::INVALID_SHARE_SESSION_EPOCH);
        }
        let partitions = &mut session.partitions;
        let added = request.added.difference(&request.forgotten).copied();
        let added: Vec<_> = added.filter(|it| !partitions.contains(it)).collect();
        let removed: Vec<_> = request
            .forgotten
            .intersection(partitions)
            .copied()
            .collect();
        let after = partitions.len() + added.len() - removed.len();
        self.partition_count = resized(self.partition_count, partitions.len(), after)?;
        partitions.extend(&added);
        for partition in &removed {
            partitions.remove(partition);
        }
        session.next_epoch = request.epoch.checked_add(1).unwrap_or(1);
        Ok((session.ids, added))
    }

    /// Returns the partitions of a session, or `None` if it has been closed or replaced.
    pub fn partitions(
        &self,
        key: &SessionKey,
        ids: SessionIds,
    ) -> Option<&BTreeSet<TopicIdPartition>> {
        let session = self.sessions.get(key).filter(|it| it.ids == ids)?;
        Some(&session.partitions)
    }

    /// Closes the sessions that a connection has opened, and returns their groups and holders.
    pub fn disconnect(&mut self, connection: u64) -> Vec<(Arc<str>, Holder)> {
        let mut closed = Vec::new();
        self.sessions.retain(|key, session| {
            if session.connection == connection {
                self.partition_count -= session.partitions.len();
                closed.push((Arc::clone(&key.group_id), session.ids.holder));
            }
            session.connection != connection
        });
        closed
    }
}

/// Returns the partition count of all sessions after one of them has changed its size.
fn resized(total: usize, before: usize, after: usize) -> Result<usize, KafkaErrorCode> {
    let total = total - before + after;
    if after <= PARTITIONS_PER_SESSION_MAX && total <= PARTITIONS_MAX {
        Ok(total)
    } else {
        Err(KafkaErrorCode::SHARE_SESSION_LIMIT_REACHED)
    }
}

//! The fetch sessions of one shard, and their admission and eviction.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use ringlog_protocol::messages::FetchRequest;
use ringlog_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use ringlog_protocol::types::{KafkaErrorCode, Lease, Monotonic, TOPIC_NAME_SIZE_MAX};

use super::session::{FetchSession, PartitionSummary, next_epoch};

/// A session that was unused for this long may be evicted for any new one. A session younger than
/// this is never evicted for a larger one (Kafka's `MIN_INCREMENTAL_FETCH_SESSION_EVICTION_MS`).
pub const EVICTION_AGE_MIN: Duration = Duration::from_secs(120);

/// The most partitions in all sessions of a shard. Each takes about 200 bytes and a topic name.
/// A session that would exceed the limit is not created, or is closed.
pub const PARTITIONS_MAX: usize = 1 << 18;

/// The epoch of a request that opens a session.
pub const INITIAL_EPOCH: i32 = 0;

/// The epoch of a request without a session, or that closes one.
pub const FINAL_EPOCH: i32 = -1;

/// No session.
const NO_SESSION: i32 = 0;

/// From this version on topics are named by id.
const TOPIC_ID_VERSION_MIN: i16 = 13;

/// The sessions of one shard. Eviction follows Kafka's `FetchSessionCacheShard.tryEvict`. Followers
/// have a cache of their own.
#[derive(Debug)]
pub struct SessionCache {
    /// Covers all of `sessions`.
    slots: Lease,
    partitions_max: usize,
    /// The session IDs that only this shard assigns.
    ids: Range<i32>,
    sessions: BTreeMap<i32, Entry>,
    by_last_use: BTreeSet<(Monotonic, i32)>,
    /// Ordered by size: the sessions that were used at an age above [`EVICTION_AGE_MIN`].
    evictable: BTreeSet<(usize, i32)>,
    partition_count: usize,
    eviction_count: u64,
}

#[derive(Debug)]
struct Entry {
    session: Rc<RefCell<FetchSession>>,
    created_at: Monotonic,
    last_used_at: Monotonic,
    /// The session's size as included in the cache's total.
    partition_count: usize,
}

/// How a Fetch request relates to its shard's sessions.
#[derive(Debug)]
pub enum FetchContext {
    /// The response is complete and has session ID 0.
    Sessionless,
    /// The response is complete, and a session is created if the cache has capacity
    /// ([`SessionCache::open`]).
    Full,
    /// The request continues a session.
    Incremental(IncrementalFetch),
}

/// A request in a session, until its response.
#[derive(Debug)]
pub struct IncrementalFetch {
    id: i32,
    /// The session's epoch, unless another request has advanced it.
    epoch: i32,
    session: Rc<RefCell<FetchSession>>,
}

impl IncrementalFetch {
    pub fn session_id(&self) -> i32 {
        self.id
    }

    pub fn partition_count(&self) -> usize {
        self.session.borrow().partition_count()
    }

    /// Returns the partitions to read: all but those that `watcher` has parked and not `marked`.
    pub fn topics(
        &self,
        watcher: Option<u64>,
        marked: impl IntoIterator<Item = u32>,
    ) -> Vec<FetchTopic> {
        let mut session = self.session.borrow_mut();
        session.watch_with(watcher);
        for slot in marked {
            session.unpark(slot);
        }
        session.topics()
    }

    /// Appends the partition that is parked in `slot` to `topics`, and returns it.
    pub fn unpark<'a>(
        &self,
        slot: u32,
        topics: &'a mut Vec<FetchTopic>,
    ) -> Option<&'a FetchPartition> {
        let mut session = self.session.borrow_mut();
        if session.epoch != self.epoch || !session.unpark(slot) {
            return None;
        }
        session.list_last(topics);
        topics.last()?.partitions.last()
    }

    /// Takes a result for each listed partition, and the slot in which to park it. Returns which of
    /// them the client must see, or an error if another request of the session has begun.
    pub fn finish_request(
        &self,
        responses: impl Iterator<Item = (PartitionSummary, Option<u32>)>,
    ) -> Result<Vec<bool>, KafkaErrorCode> {
        let mut session = self.session.borrow_mut();
        if session.epoch == self.epoch {
            Ok(session.answer(responses))
        } else {
            Err(KafkaErrorCode::INVALID_FETCH_SESSION_EPOCH)
        }
    }
}

impl SessionCache {
    /// Creates the cache of a shard, with its share of the session IDs. It leases its `slots` from
    /// the broker's.
    pub fn new(slots: Lease, shard: usize, shard_count: usize) -> SessionCache {
        let id_count = i32::MAX / i32::try_from(shard_count).expect("not that many shards");
        let start = id_count * i32::try_from(shard).expect("below their count");
        let ids = start.max(NO_SESSION + 1)..start + id_count;
        assert!(!ids.is_empty(), "too few ids");
        SessionCache {
            slots,
            partitions_max: PARTITIONS_MAX,
            ids,
            sessions: BTreeMap::new(),
            by_last_use: BTreeSet::new(),
            evictable: BTreeSet::new(),
            partition_count: 0,
            eviction_count: 0,
        }
    }

    /// Evicts the sessions in leased slots that were unused for [`EVICTION_AGE_MIN`].
    pub fn release_stale(&mut self, now: Monotonic) {
        while self.sessions.len() > self.slots.floor()
            && let Some(&(last_used_at, id)) = self.by_last_use.first()
            && now.since(last_used_at) > EVICTION_AGE_MIN
        {
            self.evict(id);
        }
    }

    #[cfg(test)]
    pub(super) fn with_partitions_max(mut self, partitions_max: usize) -> SessionCache {
        self.partitions_max = partitions_max;
        self
    }

    pub fn session_count(&self) -> usize {
        self.sessions.len()
    }

    /// Returns the number of partitions in all sessions.
    pub fn partition_count(&self) -> usize {
        self.partition_count
    }

    /// Returns the number of evictions since the last call.
    pub fn take_evictions(&mut self) -> u64 {
        std::mem::take(&mut self.eviction_count)
    }

    /// Returns whether a request names a session that this cache lacks. It may be on another shard.
    pub fn lacks(&self, request: &FetchRequest) -> bool {
        request.session_id != NO_SESSION && !self.sessions.contains_key(&request.session_id)
    }

    /// Begins a request of `api_version`. A full or sessionless request is left unchanged, and
    /// closes any session that it names. An incremental request updates its session. Only the
    /// sessions of `principal` exist for it.
    ///
    /// `FETCH_SESSION_ID_NOT_FOUND`, `INVALID_FETCH_SESSION_EPOCH`, or
    /// `FETCH_SESSION_TOPIC_ID_ERROR` if only one of the session and the request uses topic IDs.
    pub fn begin_request(
        &mut self,
        now: Monotonic,
        principal: &str,
        api_version: i16,
        request: &FetchRequest,
    ) -> Result<FetchContext, KafkaErrorCode> {
        let id = request.session_id;
        let entry = self.entry_of(principal, id);
        if let FINAL_EPOCH | INITIAL_EPOCH = request.session_epoch {
            if entry.is_some() {
                self.remove(id);
            }
            return Ok(match request.session_epoch {
                FINAL_EPOCH => FetchContext::Sessionless,
                _ => FetchContext::Full,
            });
        }
        let entry = entry.ok_or(KafkaErrorCode::FETCH_SESSION_ID_NOT_FOUND)?;
        let session = Rc::clone(&entry.session);
        let mut updated = session.borrow_mut();
        if updated.epoch != request.session_epoch {
            return Err(KafkaErrorCode::INVALID_FETCH_SESSION_EPOCH);
        }
        if updated.uses_topic_ids != (api_version >= TOPIC_ID_VERSION_MIN) {
            return Err(KafkaErrorCode::FETCH_SESSION_TOPIC_ID_ERROR);
        }
        updated.update(&request.topics, &request.forgotten_topics_data);
        let size = updated.partition_count();
        if size == 0 {
            self.remove(id);
            return Ok(FetchContext::Sessionless);
        }
        let all_size = self.partition_count - entry.partition_count + size;
        if all_size > self.partitions_max || !request.topics.iter().all(may_exist) {
            self.evict(id);
            return Err(KafkaErrorCode::FETCH_SESSION_ID_NOT_FOUND);
        }
        updated.epoch = next_epoch(updated.epoch);

        let epoch = updated.epoch;
        drop(updated);
        self.touch(id, now, size);
        Ok(FetchContext::Incremental(IncrementalFetch {
            id,
            epoch,
            session,
        }))
    }

    /// Creates a session from a full request and its response. Returns the session ID, or 0 if
    /// there is no capacity. A new session evicts one that was unused for [`EVICTION_AGE_MIN`], or
    /// the smallest that is older than that and has fewer partitions. `random` chooses the ID.
    pub fn open(
        &mut self,
        now: Monotonic,
        random: u64,
        principal: &str,
        api_version: i16,
        topics: &[FetchTopic],
        responses: impl Iterator<Item = PartitionSummary>,
    ) -> i32 {
        let size = topics.iter().map(|topic| topic.partitions.len()).sum();
        if !topics.iter().all(may_exist) || !self.make_room(now, size) {
            return NO_SESSION;
        }
        let uses_topic_ids = api_version >= TOPIC_ID_VERSION_MIN;
        let session = FetchSession::new(principal, topics, uses_topic_ids, responses);
        let id = self.free_id(random);
        self.insert(now, id, session);
        id
    }

    /// Removes a session for transfer to another shard. A request that is still using it fails at
    /// its end, as if another request had advanced the epoch.
    pub fn give_away(&mut self, principal: &str, id: i32) -> Option<FetchSession> {
        self.entry_of(principal, id)?;
        let session = self.remove(id)?;
        let given = session.borrow().clone();
        session.borrow_mut().epoch = FINAL_EPOCH;
        Some(given)
    }

    /// Adds a session from another shard under the same ID, if there is capacity.
    pub fn take_in(&mut self, now: Monotonic, id: i32, session: FetchSession) {
        if !self.sessions.contains_key(&id) && self.make_room(now, session.partition_count()) {
            self.insert(now, id, session);
        }
    }

    fn entry_of(&self, principal: &str, id: i32) -> Option<&Entry> {
        let entry = self.sessions.get(&id);
        entry.filter(|it| it.session.borrow().owner == principal)
    }

    fn insert(&mut self, now: Monotonic, id: i32, session: FetchSession) {
        let size = session.partition_count();
        let entry = Entry {
            session: Rc::new(RefCell::new(session)),
            created_at: now,
            last_used_at: now,
            partition_count: size,
        };
        let before = self.sessions.insert(id, entry);
        assert!(before.is_none(), "session {id} is there already");
        self.partition_count += size;
        self.by_last_use.insert((now, id));
    }

    /// Counts a use of a session that has `size` partitions now.
    fn touch(&mut self, id: i32, now: Monotonic, size: usize) {
        let entry = self.sessions.get_mut(&id).expect("it was just found");
        self.by_last_use.remove(&(entry.last_used_at, id));
        self.evictable.remove(&(entry.partition_count, id));
        self.partition_count = self.partition_count - entry.partition_count + size;
        entry.last_used_at = now;
        entry.partition_count = size;
        self.by_last_use.insert((now, id));
        if now.since(entry.created_at) > EVICTION_AGE_MIN {
            self.evictable.insert((size, id));
        }
    }

    /// Whether there is a slot for a session with `size` partitions, or one could be made.
    fn make_room(&mut self, now: Monotonic, size: usize) -> bool {
        if self.partition_count.saturating_add(size) > self.partitions_max {
            return false;
        }
        let count = self.sessions.len() + 1;
        if count < self.ids.len() && self.slots.resize(count) == count {
            return true;
        }
        let Some((last_used_at, longest_unused)) = self.by_last_use.first() else {
            return false;
        };
        let evicted = if now.since(*last_used_at) > EVICTION_AGE_MIN {
            *longest_unused
        } else {
            match self.evictable.first() {
                Some(&(smallest, id)) if smallest < size => id,
                _ => return false,
            }
        };
        self.vacate(evicted);
        self.eviction_count += 1;
        true
    }

    /// Closes a session to free capacity.
    pub fn evict(&mut self, id: i32) {
        self.remove(id);
        self.eviction_count += 1;
    }

    fn remove(&mut self, id: i32) -> Option<Rc<RefCell<FetchSession>>> {
        let session = self.vacate(id)?;
        self.slots.resize(self.sessions.len());
        Some(session)
    }

    /// Removes a session but keeps its slot, which another shard could otherwise lease.
    fn vacate(&mut self, id: i32) -> Option<Rc<RefCell<FetchSession>>> {
        let entry = self.sessions.remove(&id)?;
        self.by_last_use.remove(&(entry.last_used_at, id));
        self.evictable.remove(&(entry.partition_count, id));
        self.partition_count -= entry.partition_count;
        Some(entry.session)
    }

    /// The first free id from a random one on.
    fn free_id(&self, random: u64) -> i32 {
        let count = self.ids.len() as u64;
        let offset = (random % count) as i32;
        let from_there = self.ids.start + offset..self.ids.end;
        let mut ids = from_there.chain(self.ids.clone());
        let free = ids.find(|id| !self.sessions.contains_key(id));
        free.expect("there are more ids than sessions")
    }
}

/// Returns whether a topic could have this name. Storing longer names would let a client make its
/// session arbitrarily large.
fn may_exist(topic: &FetchTopic) -> bool {
    topic.topic.len() <= TOPIC_NAME_SIZE_MAX
}

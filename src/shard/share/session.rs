//! Share sessions on the shard of their connection, and the calls that handlers make through them.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::future::Future;
use std::rc::Rc;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::message::{
    self, AcknowledgeItem, AcquireQuery, AcquireTerms, Acquired, ShareNotice, ShareReply,
    ShareRequest,
};
use crate::coordinator::Failure;
use crate::io::Notify;
use crate::shard::core::{Core, Shard};
use crate::shard::message::{Message, Reply, Request};
use crate::share_partition::{
    Acknowledgement, Holder, SessionEnd, SessionIds, SessionKey, SessionRequest, ShareSessions,
};
use crate::types::{KafkaErrorCode, ShardId, TopicIdPartition};

/// The sessions of all shards. A member that reconnects may arrive on any shard, and must replace
/// its earlier session there.
#[derive(Clone)]
pub(in crate::shard) struct SessionTable(Arc<Mutex<ShareSessions>>);

impl SessionTable {
    pub(in crate::shard) fn new(sessions_max: usize) -> SessionTable {
        SessionTable(Arc::new(Mutex::new(ShareSessions::new(sessions_max))))
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, ShareSessions> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Identifies a connection that has sent share requests.
#[derive(Default)]
pub(crate) struct ShareConnection(Cell<Option<u64>>);

impl ShareConnection {
    pub(crate) fn is_used(&self) -> bool {
        self.0.get().is_some()
    }
}

/// One request's access to its session. If the request closes the session, dropping this releases
/// the member's records.
pub(crate) struct ShareSession {
    core: Rc<Core>,
    key: SessionKey,
    ids: SessionIds,
    is_closing: bool,
}

/// The owners that have woken a waiting fetch.
#[derive(Default)]
pub(super) struct Wakeups {
    pub(super) owners: RefCell<BTreeSet<ShardId>>,
    pub(super) notify: Notify,
}

/// A ShareFetch that may wait for records. Dropping it removes its watches.
pub(crate) struct ShareWait<'a> {
    session: &'a ShareSession,
    fetch: u64,
    wakeups: Rc<Wakeups>,
    watched: BTreeSet<ShardId>,
}

impl Shard {
    /// Checks a request's epoch and updates its session.
    pub(crate) fn begin_share_request(
        &self,
        connection: &ShareConnection,
        key: SessionKey,
        request: &SessionRequest,
    ) -> Result<ShareSession, KafkaErrorCode> {
        let core = &self.core;
        let (ids, added) = {
            let mut sessions = core.shares.sessions.lock();
            let id = connection.0.get().unwrap_or_else(|| sessions.new_id());
            connection.0.set(Some(id));
            sessions.begin_request(&key, id, request)?
        };
        for partition in added.into_iter().filter(|&it| self.has_partition(it)) {
            // It must reach the owner before the request's other messages.
            let (owner, here) = (core.owner(partition), core.reactor.shard());
            let notice = ShareNotice::Joined(Arc::clone(&key.group_id), partition);
            match owner == here {
                true => message::receive(core, here, notice),
                false => core.peers.tell(owner, Message::Share(notice)),
            }
        }
        Ok(ShareSession {
            core: Rc::clone(core),
            key,
            ids,
            is_closing: request.is_final(),
        })
    }

    /// Closes the sessions that a connection has opened, and releases their records.
    pub(crate) fn close_share_sessions(&self, connection: &ShareConnection) {
        if let Some(id) = connection.0.take() {
            let closed = self.core.shares.sessions.lock().disconnect(id);
            for (group_id, holder) in closed {
                announce_closed(&self.core, &group_id, holder, SessionEnd::Lost);
            }
        }
    }
}

/// Tells every shard, because the member may hold records of partitions that it has forgotten.
fn announce_closed(core: &Core, group_id: &Arc<str>, holder: Holder, end: SessionEnd) {
    for shard in core.shard_ids() {
        let notice = ShareNotice::Closed(Arc::clone(group_id), holder, end);
        core.peers.tell(shard, Message::Share(notice));
    }
}

impl ShareSession {
    pub(crate) fn group_id(&self) -> &str {
        &self.key.group_id
    }

    /// Returns the session's partitions; none if it has been closed or replaced.
    pub(crate) fn partitions(&self) -> Vec<TopicIdPartition> {
        let sessions = self.core.shares.sessions.lock();
        let partitions = sessions.partitions(&self.key, self.ids);
        partitions.into_iter().flatten().copied().collect()
    }

    pub(crate) fn is_open(&self) -> bool {
        let sessions = self.core.shares.sessions.lock();
        sessions.partitions(&self.key, self.ids).is_some()
    }

    /// Sends acknowledgements to the owners before it returns. The future yields a result for each
    /// partition when they are durable, or `None` if the broker stops.
    pub(crate) fn acknowledge(
        &self,
        partitions: Vec<(TopicIdPartition, Vec<Acknowledgement>)>,
    ) -> impl Future<Output = Option<Vec<Result<(), Failure>>>> + use<> {
        let item = |(partition, acknowledgements)| AcknowledgeItem {
            group_id: Arc::clone(&self.key.group_id),
            holder: self.ids.holder,
            partition,
            acknowledgements,
        };
        let items: Vec<AcknowledgeItem> = partitions.into_iter().map(item).collect();
        self.core.ask_owners(
            items,
            |item| item.partition,
            |items| Request::Share(ShareRequest::Acknowledge(items)),
            |reply| match reply {
                Reply::Share(ShareReply::Acknowledged(results)) => Some(results),
                _ => None,
            },
        )
    }

    pub(crate) fn begin_fetch(&self) -> ShareWait<'_> {
        let (fetch, wakeups) = self.core.shares.register_fetch();
        ShareWait {
            session: self,
            fetch,
            wakeups,
            watched: BTreeSet::new(),
        }
    }
}

impl Drop for ShareSession {
    fn drop(&mut self) {
        if self.is_closing {
            announce_closed(
                &self.core,
                &self.key.group_id,
                self.ids.holder,
                SessionEnd::Closed,
            );
        }
    }
}

impl ShareWait<'_> {
    /// Acquires records from the partitions of one owner. If the response remains empty, the owner
    /// watches them for this fetch. Returns `None` if the broker stops.
    pub(crate) async fn acquire(
        &mut self,
        owner: ShardId,
        partitions: Vec<TopicIdPartition>,
        terms: AcquireTerms,
    ) -> Option<Acquired> {
        let session = self.session;
        let request = Request::Share(ShareRequest::Acquire(AcquireQuery {
            group_id: Arc::clone(&session.key.group_id),
            holder: session.ids.holder,
            fetch: self.fetch,
            partitions,
            terms,
        }));
        // The fetch may be cancelled before the reply arrives.
        self.watched.insert(owner);
        let reply = session.core.ask(owner, request).await?;
        let Reply::Share(ShareReply::Acquired(acquired)) = reply else {
            return None;
        };
        if !acquired.is_watching {
            self.watched.remove(&owner);
        }
        Some(acquired)
    }

    /// Waits until some owners may have records, and returns them.
    pub(crate) async fn woken(&self) -> BTreeSet<ShardId> {
        loop {
            let owners = self.wakeups.owners.take();
            if !owners.is_empty() {
                return owners;
            }
            self.wakeups.notify.notified().await;
        }
    }
}

impl Drop for ShareWait<'_> {
    fn drop(&mut self) {
        let core = &self.session.core;
        core.shares.forget_fetch(self.fetch);
        for &owner in &self.watched {
            let notice = ShareNotice::Unwatch(self.fetch);
            core.peers.tell(owner, Message::Share(notice));
        }
    }
}

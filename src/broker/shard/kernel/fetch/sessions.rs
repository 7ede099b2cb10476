//! Fetch sessions. Each is stored on the shard whose connection used it last, and moves when a
//! connection on another shard uses it, as happens when an idle client reconnects.

use std::rc::Rc;

use ringlog_protocol::messages::FetchRequest;
use ringlog_protocol::messages::fetch_request::FetchTopic;
use ringlog_protocol::types::KafkaErrorCode;
use ringlog_state::fetch_session::{
    FINAL_EPOCH, FetchContext, FetchSession, INITIAL_EPOCH, PartitionSummary,
};

use crate::shard::kernel::calls::ReplyTo;
use crate::shard::kernel::core::{Core, Shard};

impl Shard {
    /// Begins a Fetch request, see [`SessionCache::begin_request`]. A request without a session
    /// costs nothing.
    ///
    /// [`SessionCache::begin_request`]:
    /// ringlog_state::fetch_session::SessionCache::begin_request
    pub(crate) async fn begin_fetch_request(
        &self,
        is_follower: bool,
        principal: &str,
        api_version: i16,
        request: &FetchRequest,
    ) -> Result<FetchContext, KafkaErrorCode> {
        let core = &self.core;
        let is_elsewhere = core.fetches.sessions(is_follower).borrow().lacks(request);
        if is_elsewhere {
            self.bring_session(is_follower, principal, request).await;
        }
        let now = core.reactor.now();
        let mut sessions = core.fetches.sessions(is_follower).borrow_mut();
        sessions.begin_request(now, principal, api_version, request)
    }

    /// Creates a session from a completed full request, and returns its ID or 0.
    pub(crate) fn open_session(
        &self,
        is_follower: bool,
        principal: &str,
        api_version: i16,
        topics: &[FetchTopic],
        responses: impl Iterator<Item = PartitionSummary>,
    ) -> i32 {
        let core = &self.core;
        let (now, random) = (core.reactor.now(), core.reactor.random());
        let mut sessions = core.fetches.sessions(is_follower).borrow_mut();
        let id = sessions.open(now, random, principal, api_version, topics, responses);
        if id == 0 && !is_follower {
            core.session_declined();
        }
        id
    }

    /// Closes a session for lack of memory.
    pub(crate) fn evict_fetch_session(&self, is_follower: bool, id: i32) {
        self.core
            .fetches
            .sessions(is_follower)
            .borrow_mut()
            .evict(id);
    }

    /// Moves a session here from the shard that has it. If the request closes the session, it is
    /// dropped instead.
    async fn bring_session(&self, is_follower: bool, principal: &str, request: &FetchRequest) {
        let id = request.session_id;
        let is_closed = matches!(request.session_epoch, INITIAL_EPOCH | FINAL_EPOCH);
        let here = self.core.reactor.shard();
        let others = self.core.shard_ids().filter(|&shard| shard != here);
        let asked: Vec<_> = others
            .map(|shard| {
                let principal = principal.to_owned();
                self.core.ask(shard, move |core, to| {
                    give(core, to, is_follower, &principal, id)
                })
            })
            .collect();
        for reply in asked {
            if let Some(Some(session)) = reply.await
                && !is_closed
            {
                let now = self.core.reactor.now();
                let mut sessions = self.core.fetches.sessions(is_follower).borrow_mut();
                sessions.take_in(now, id, session);
            }
        }
    }
}

fn give(
    core: &Rc<Core>,
    to: ReplyTo<Option<FetchSession>>,
    is_follower: bool,
    principal: &str,
    id: i32,
) {
    let session = core
        .fetches
        .sessions(is_follower)
        .borrow_mut()
        .give_away(principal, id);
    core.send_reply(to, session);
}

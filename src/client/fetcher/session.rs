//! Plans a fetcher's polls in its [`FetchSession`], so that each lists only what has changed.

use std::collections::BTreeSet;

use ringlog_protocol::types::{KafkaErrorCode, Offset, TopicId, TopicPartition};

use super::poll::Wanted;
use crate::fetch_session::{FetchSession, NO_SESSION};

/// First version of Fetch with sessions.
const SESSIONS_FROM: i16 = 7;

/// No session, and none wanted.
const FINAL_EPOCH: i32 = -1;

/// A session with one broker, which may not be established yet. One poll uses it at a time.
#[derive(Debug, Default)]
pub(super) struct Session {
    state: FetchSession<TopicPartition, (TopicId, Offset), Option<Reported>>,
    /// Whether its requests identify topics by ID. A session must not mix IDs and names.
    names_by_id: bool,
}

/// The last state that the broker reported for a partition, which it does not repeat.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Reported {
    /// The readable end offset.
    pub(super) end_offset: Offset,
    pub(super) log_start_offset: Offset,
}

/// The session fields and partitions of a request.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Plan {
    pub(super) session_id: i32,
    pub(super) session_epoch: i32,
    /// The indexes of the wanted partitions that the request lists.
    pub(super) named: Vec<usize>,
    pub(super) forgotten: Vec<(TopicPartition, TopicId)>,
}

impl Session {
    /// Plans a request that makes the broker read exactly the wanted partitions.
    pub(super) fn plan(&mut self, version: i16, names_by_id: bool, wanted: &[Wanted]) -> Plan {
        if version < SESSIONS_FROM {
            return Plan {
                session_id: NO_SESSION,
                session_epoch: FINAL_EPOCH,
                named: (0..wanted.len()).collect(),
                forgotten: Vec::new(),
            };
        }
        if self.names_by_id != names_by_id {
            self.restart();
        }
        self.names_by_id = names_by_id;
        let (session_id, session_epoch) = self.state.begin_request();
        let forgotten = self.forget_others(wanted);
        let named = (0..wanted.len()).filter(|&index| self.set(&wanted[index]));
        Plan {
            session_id,
            session_epoch,
            named: named.collect(),
            forgotten,
        }
    }

    fn set(&mut self, part: &Wanted) -> bool {
        self.state
            .set(&part.partition, (part.topic_id, part.position))
    }

    /// As [`Session::plan`], if `wanted` differs from the last plan's only in the positions at the
    /// indexes `advanced`.
    pub(super) fn plan_advanced(
        &mut self,
        version: i16,
        names_by_id: bool,
        wanted: &[Wanted],
        advanced: &[usize],
    ) -> Plan {
        if version < SESSIONS_FROM || self.names_by_id != names_by_id || !self.is_open() {
            return self.plan(version, names_by_id, wanted);
        }
        let (session_id, session_epoch) = self.state.begin_request();
        for &index in advanced {
            self.set(&wanted[index]);
        }
        debug_assert!(self.has_exactly(wanted), "the session missed a change");
        Plan {
            session_id,
            session_epoch,
            named: advanced.to_vec(),
            forgotten: Vec::new(),
        }
    }

    fn has_exactly(&self, wanted: &[Wanted]) -> bool {
        let is_known = |part: &Wanted| {
            self.state.position(&part.partition) == Some((part.topic_id, part.position))
        };
        self.state.partition_count() == wanted.len() && wanted.iter().all(is_known)
    }

    /// Returns whether the next request can be incremental.
    pub(super) fn is_open(&self) -> bool {
        self.state.is_open()
    }

    /// Removes the partitions that are no longer wanted, and those of recreated topics.
    fn forget_others(&mut self, wanted: &[Wanted]) -> Vec<(TopicPartition, TopicId)> {
        let kept: BTreeSet<_> = wanted
            .iter()
            .map(|part| (&part.partition, part.topic_id))
            .collect();
        let gone = self
            .state
            .forget_unless(|key, it| kept.contains(&(key, it.0)));
        gone.into_iter().map(|(key, it)| (key, it.0)).collect()
    }

    /// Returns the request that closes the session, if the broker has one.
    pub(super) fn end(&self) -> Option<Plan> {
        (self.state.id() != NO_SESSION).then(|| Plan {
            session_id: self.state.id(),
            session_epoch: FINAL_EPOCH,
            named: Vec::new(),
            forgotten: Vec::new(),
        })
    }

    /// Records the response to the last plan, with the broker's `session_id`.
    pub(super) fn record_response(&mut self, session_id: i32) {
        self.state.responded(session_id);
    }

    /// Returns whether a top-level error concerns the session. The next plan then opens a new one.
    pub(super) fn refused(&mut self, error: KafkaErrorCode) -> bool {
        self.state.rejected(error)
    }

    /// The next request closes the session and opens another.
    pub(super) fn restart(&mut self) {
        self.state.restart();
    }

    /// Records the state that the broker reported for a partition.
    pub(super) fn record_reported(&mut self, partition: &TopicPartition, reported: Reported) {
        self.state.set_last_response(partition, Some(reported));
    }

    /// Returns the state of a partition that a response omits, or `None` if none was reported yet.
    pub(super) fn holds(&self, partition: &TopicPartition) -> Option<Reported> {
        let reported = (*self.state.last_response(partition)?)?;
        (reported.end_offset >= 0).then_some(reported)
    }
}

#[cfg(test)]
mod tests;

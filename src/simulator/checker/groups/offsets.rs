//! Committed offsets: a fetch returns the latest acknowledged write or one that overlapped it.
//!
//! Every commit has a unique offset, so a fetched offset identifies its commit. A deletion is a
//! write of no offset.

use std::collections::BTreeMap;

use ringlog_protocol::types::{Offset, PartitionIndex, TopicId};

use super::history::{Fate, Tick, Window};
use crate::checker::{Invariant, Violation};

/// A topic name and a partition.
pub(crate) type OffsetKey = (String, PartitionIndex);

/// What is known about a key's topic when an offset is fetched.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TopicIds<'a> {
    /// The topic's ID when the response arrived, unless it was absent or being deleted.
    pub(crate) alive: Option<TopicId>,
    /// The topics whose deletion was acknowledged before the request was sent.
    pub(crate) deleted: &'a [TopicId],
}

#[derive(Debug)]
struct Write {
    offset: Option<Offset>,
    /// The topic's ID when the write was sent, unless it was absent or being deleted.
    topic_id: Option<TopicId>,
    /// Whether the write was acknowledged before that topic's deletion began.
    precedes_deletion: bool,
    sent: Tick,
    /// `None` while the client waits.
    fate: Option<Fate>,
    /// The write cannot take effect after this tick.
    ended: Tick,
    /// Since this tick, the write is known to be durable.
    confirmed: Option<Tick>,
}

/// All writes to one group's offsets.
#[derive(Debug, Default)]
pub(crate) struct Offsets {
    writes: BTreeMap<OffsetKey, Vec<Write>>,
}

impl Offsets {
    /// Records that a commit, or with `None` a deletion, is sent.
    pub(crate) fn writing(
        &mut self,
        key: &OffsetKey,
        offset: Option<Offset>,
        topic_id: Option<TopicId>,
        sent: Tick,
    ) {
        self.writes.entry(key.clone()).or_default().push(Write {
            offset,
            topic_id,
            precedes_deletion: false,
            sent,
            fate: None,
            ended: Tick::MAX,
            confirmed: None,
        });
    }

    /// Records the result of the write sent at `window.sent`. `alive` is the topic's current ID.
    pub(crate) fn written(
        &mut self,
        key: &OffsetKey,
        fate: Fate,
        alive: Option<TopicId>,
        window: Window,
    ) -> Result<(), Violation> {
        let mut writes = self.writes.get_mut(key).into_iter().flatten();
        let write = writes.rfind(|write| write.sent == window.sent);
        let write = write.expect("the write was recorded when it was sent");
        write.fate = Some(fate);
        match (fate, write.offset) {
            (Fate::Acknowledged, _) => {
                write.ended = write.ended.min(window.received);
                write.confirmed.get_or_insert(window.received);
                write.precedes_deletion = alive.is_some() && alive == write.topic_id;
            }
            (Fate::Rejected, Some(offset)) if write.confirmed.is_some() => {
                return Err(never_committed(key, offset));
            }
            _ => {}
        }
        Ok(())
    }

    /// Checks a fetched offset. Returns whether an acknowledged commit constrained the result.
    pub(crate) fn fetched(
        &mut self,
        key: &OffsetKey,
        offset: Option<Offset>,
        topic: TopicIds<'_>,
        window: Window,
    ) -> Result<bool, Violation> {
        let writes = self.writes.entry(key.clone()).or_default();
        // A commit binds only as long as its topic exists.
        let latest = (writes.iter())
            .filter(|write| write.confirmed.is_some_and(|tick| tick < window.sent))
            .filter(|w| w.offset.is_none() || (w.topic_id.is_some() && w.topic_id == topic.alive))
            .max_by_key(|write| write.sent);
        let (floor, expected) = latest.map_or((0, None), |write| (write.sent, write.offset));
        let may_be_current = |w: &Write| w.fate != Some(Fate::Rejected) && w.ended > floor;
        let rolled_back = || {
            let (name, partition) = key;
            Invariant::Kept.broken(format!(
                "the committed offset of {name}-{partition} is {offset:?}, but {expected:?} was \
                 acknowledged or fetched later"
            ))
        };
        let Some(offset) = offset else {
            let is_deleted = writes
                .iter()
                .any(|w| w.offset.is_none() && may_be_current(w));
            if expected.is_some() && !is_deleted {
                return Err(rolled_back());
            }
            if (writes.iter()).any(|w| w.offset.is_some() && may_be_current(w)) {
                writes.push(Write::observed_absence(window));
            }
            return Ok(false);
        };
        let write = writes.iter_mut().rfind(|w| w.offset == Some(offset));
        let Some(write) = write.filter(|write| write.fate != Some(Fate::Rejected)) else {
            return Err(never_committed(key, offset));
        };
        if !may_be_current(write) {
            return Err(rolled_back());
        }
        if write.precedes_deletion && write.topic_id.is_some_and(|id| topic.deleted.contains(&id)) {
            let (name, partition) = key;
            return Err(Invariant::Topics.broken(format!(
                "committed offset {offset} of {name}-{partition} outlived its topic"
            )));
        }
        write.ended = write.ended.min(window.received);
        write.confirmed.get_or_insert(window.received);
        Ok(expected.is_some())
    }

    pub(super) fn broker_starts(&mut self, now: Tick) {
        for write in self.writes.values_mut().flatten() {
            if write.fate.is_some() {
                write.ended = write.ended.min(now);
            }
        }
    }

    pub(super) fn may_roll_back(&mut self) {
        for write in self.writes.values_mut().flatten() {
            write.confirmed = None;
        }
    }
}

impl Write {
    /// A fetch that found no offset, which rules out every commit that ended before it.
    fn observed_absence(window: Window) -> Write {
        Write {
            offset: None,
            topic_id: None,
            precedes_deletion: false,
            sent: window.sent,
            fate: Some(Fate::Acknowledged),
            ended: window.received,
            confirmed: Some(window.received),
        }
    }
}

fn never_committed((name, partition): &OffsetKey, offset: Offset) -> Violation {
    Invariant::Sent.broken(format!(
        "offset {offset} was fetched for {name}-{partition}, but its commit was rejected or never \
         sent"
    ))
}

//! The leader's end of a replication stream: which partition sends next, and how much.
//!
//! Each partition on the stream has a *lane*. A lane holds a position in the log instead of
//! records, so a paused follower costs its leader no memory beyond one send.
//!
//! **Invariant:** unstored bytes exceed the window by at most one batch, and those of one lane
//! exceed half of it by at most one batch, unless the window has shrunk. A lane with news is in the
//! queue, or has used its half.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use ringlog_protocol::replication_stream::{LaneId, PushedOffsets, StoredOffsets};
use ringlog_protocol::types::{Monotonic, Offset, RecentBytes};

/// While the window is full, a lane must leave if its follower stores nothing for this long.
/// Otherwise one stalled disk would stop the partitions on the others.
const STALL_TIME_MAX: Duration = Duration::from_millis(500);

/// An append may be this much larger than what the follower has stored recently. It is
/// acknowledged as a whole, so a slow link needs small ones.
const APPEND_SIZE_STEP: usize = 16 << 10;

/// A follower's message violates the stream's protocol.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum LaneViolation {
    #[error("the follower accepted a partition twice")]
    AcceptedTwice,
    #[error("the follower acknowledged records that were not sent")]
    StoredUnsent,
}

/// One partition of a stream. `T` is the driver's handle for it.
pub struct Lane<T> {
    pub source: T,
    /// Where the next append starts, and the offsets in the last one. `None` until accepted.
    pub sent: Option<PushedOffsets>,
    pub stored: Option<StoredOffsets>,
    /// The end offset and size of each append that is not stored yet.
    unstored: VecDeque<(Offset, usize)>,
    unstored_size: usize,
    progressed_at: Monotonic,
    has_news: bool,
    is_queued: bool,
}

/// A lane's permission to send one append.
#[derive(Clone, Copy)]
pub struct SendPermit {
    pub lane: LaneId,
    pub sent: PushedOffsets,
    /// A larger first batch may still be sent.
    pub size_max: usize,
}

/// The lanes from one shard to one follower.
pub struct Lanes<T> {
    window_size: usize,
    unstored_size: usize,
    recently_stored: RecentBytes,
    next_id: LaneId,
    heartbeat_count: u64,
    lanes: BTreeMap<LaneId, Lane<T>>,
    queue: VecDeque<LaneId>,
}

impl<T> Default for Lanes<T> {
    fn default() -> Self {
        Self::new()
    }
}

impl<T> Lanes<T> {
    /// Nothing can be sent before [`Lanes::grant`].
    pub fn new() -> Lanes<T> {
        Lanes {
            window_size: 0,
            unstored_size: 0,
            recently_stored: RecentBytes::default(),
            next_id: 0,
            heartbeat_count: 0,
            lanes: BTreeMap::new(),
            queue: VecDeque::new(),
        }
    }

    /// Sets the window, also while appends are in flight.
    pub fn grant(&mut self, window_size: usize) {
        if std::mem::replace(&mut self.window_size, window_size) < window_size {
            let blocked = self.lanes.iter().filter(|(_, lane)| lane.has_news);
            for id in Vec::from_iter(blocked.map(|(id, _)| *id)) {
                self.mark(id);
            }
        }
    }

    pub fn unstored_size(&self) -> usize {
        self.unstored_size
    }

    pub fn is_empty(&self) -> bool {
        self.lanes.is_empty()
    }

    /// Returns whether the follower has stored all records, and was told that they are committed.
    pub fn is_settled(&self) -> bool {
        self.lanes.values().all(|lane| {
            lane.sent.zip(lane.stored).is_some_and(|(sent, stored)| {
                !lane.has_news && stored.end == sent.from && sent.high_watermark >= sent.from
            })
        })
    }

    pub fn get(&self, id: LaneId) -> Option<&Lane<T>> {
        self.lanes.get(&id)
    }

    pub fn ids(&self) -> Vec<LaneId> {
        self.lanes.keys().copied().collect()
    }

    /// Returns the lanes to refresh at the next heartbeat: those whose followers may lack a high
    /// watermark, and one in `stride` of the others.
    pub fn due_at_heartbeat(&mut self, stride: u64) -> Vec<LaneId> {
        self.heartbeat_count += 1;
        let due = self.lanes.iter().filter(|(id, lane)| {
            (*id + self.heartbeat_count).is_multiple_of(stride)
                || lane.sent.is_some_and(|it| it.high_watermark < it.from)
        });
        due.map(|(id, _)| *id).collect()
    }

    pub fn offer(&mut self, source: T) -> LaneId {
        let lane = Lane {
            source,
            sent: None,
            stored: None,
            unstored: VecDeque::new(),
            unstored_size: 0,
            progressed_at: Monotonic::default(),
            has_news: false,
            is_queued: false,
        };
        self.next_id += 1;
        self.lanes.insert(self.next_id, lane);
        self.next_id
    }

    /// Starts an open lane at `end`. The follower's log is a prefix of the leader's.
    pub fn accept(&mut self, id: LaneId, end: Offset) -> Result<(), LaneViolation> {
        let start = PushedOffsets {
            from: end,
            high_watermark: -1,
            log_start_offset: -1,
        };
        let lane = self.lanes.get_mut(&id).expect("the lane is open");
        if lane.sent.replace(start).is_some() {
            return Err(LaneViolation::AcceptedTwice);
        }
        self.mark(id);
        Ok(())
    }

    /// Records that a lane may have something to send.
    pub fn mark(&mut self, id: LaneId) {
        if let Some(lane) = self.lanes.get_mut(&id).filter(|it| it.sent.is_some()) {
            lane.has_news = true;
            if !std::mem::replace(&mut lane.is_queued, true) {
                self.queue.push_back(id);
            }
        }
    }

    pub fn can_send(&self) -> bool {
        !self.queue.is_empty() && self.unstored_size < self.window_size
    }

    /// Returns the size of an append that the link will deliver soon.
    pub fn append_size_max(&mut self, now: Monotonic) -> usize {
        APPEND_SIZE_STEP + self.recently_stored.get(now)
    }

    /// Takes the lane that has waited longest. It must be marked again if it does not send all.
    pub fn next_to_send(&mut self) -> Option<(SendPermit, &T)> {
        while self.can_send() {
            let id = self.queue.pop_front()?;
            let Some(lane) = self.lanes.get_mut(&id) else {
                continue;
            };
            lane.is_queued = false;
            let own_room = self
                .window_size
                .div_ceil(2)
                .saturating_sub(lane.unstored_size);
            if own_room > 0 {
                lane.has_news = false;
                let permit = SendPermit {
                    lane: id,
                    sent: lane.sent.expect("only accepted lanes are queued"),
                    size_max: own_room.min(self.window_size - self.unstored_size),
                };
                return Some((permit, &self.lanes[&id].source));
            }
        }
        None
    }

    /// Records an append of `size` bytes, after which the lane continues at `next.from`.
    pub fn sent(&mut self, now: Monotonic, id: LaneId, next: PushedOffsets, size: usize) {
        let lane = self.lanes.get_mut(&id).expect("the lane is open");
        lane.sent = Some(next);
        if size > 0 {
            if lane.unstored.is_empty() {
                lane.progressed_at = now;
            }
            lane.unstored.push_back((next.from, size));
            lane.unstored_size += size;
            self.unstored_size += size;
        }
    }

    /// Records an acknowledgement for an open lane.
    pub fn stored(
        &mut self,
        now: Monotonic,
        id: LaneId,
        stored: StoredOffsets,
    ) -> Result<(), LaneViolation> {
        let lane = self.lanes.get_mut(&id).expect("the lane is open");
        if lane.sent.is_none_or(|sent| stored.end > sent.from) {
            return Err(LaneViolation::StoredUnsent);
        }
        // Acknowledgements from the two owners of a moved partition can overtake each other.
        if lane.stored.is_some_and(|known| known.end > stored.end) {
            return Ok(());
        }
        lane.stored = Some(stored);
        let began = std::mem::replace(&mut lane.progressed_at, now);
        while let Some((_, size)) = lane.unstored.pop_front_if(|(end, _)| *end <= stored.end) {
            lane.unstored_size -= size;
            self.unstored_size -= size;
            self.recently_stored.add(began, now, size);
        }
        if lane.has_news {
            self.mark(id);
        }
        Ok(())
    }

    /// Removes a lane, and frees its part of the window.
    pub fn close(&mut self, id: LaneId) -> Option<Lane<T>> {
        let lane = self.lanes.remove(&id)?;
        self.unstored_size -= lane.unstored_size;
        Some(lane)
    }

    /// Returns the lanes that keep the others from sending.
    pub fn stalled(&self, now: Monotonic) -> Vec<LaneId> {
        if self.unstored_size < self.window_size {
            return Vec::new();
        }
        let is_stalled =
            |it: &Lane<T>| it.unstored_size > 0 && now.since(it.progressed_at) >= STALL_TIME_MAX;
        let stalled = self.lanes.iter().filter(|(_, lane)| is_stalled(lane));
        stalled.map(|(id, _)| *id).collect()
    }

    #[cold]
    pub fn check_invariants(&self) {
        let total: usize = self.lanes.values().map(|it| it.unstored_size).sum();
        assert_eq!(total, self.unstored_size);
        for (id, lane) in &self.lanes {
            let size: usize = lane.unstored.iter().map(|it| it.1).sum();
            assert_eq!(size, lane.unstored_size);
            assert!(lane.stored.map(|it| it.end) <= lane.sent.map(|it| it.from));
            assert_eq!(lane.is_queued, self.queue.contains(id));
            let has_room = size < self.window_size.div_ceil(2);
            assert!(
                !lane.has_news || lane.is_queued || !has_room,
                "lane {id} is stuck"
            );
        }
    }
}

#[cfg(test)]
mod tests;

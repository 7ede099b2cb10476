//! Which remote segments a retention limit removes, from the store or from the local log. The rule
//! is that of local logs: the oldest go while the rest is large enough, then the expired ones.
//!
//! Where `now` is `None`, deletion by time is paused and only the size limit applies.

use std::time::Duration;

use ringlog_protocol::types::{Offset, Timestamp};

use super::manifest::{Manifest, RemoteSegment};

/// `None` is unlimited.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Limits {
    pub age: Option<Duration>,
    pub size: Option<u64>,
}

impl Limits {
    pub fn age_ms(&self) -> Option<i64> {
        let ms = self.age?.as_millis();
        Some(i64::try_from(ms).unwrap_or(i64::MAX))
    }

    pub fn is_too_old(&self, latest: Timestamp, now: Option<Timestamp>) -> bool {
        self.age_ms()
            .zip(now)
            .is_some_and(|(age, now)| now.saturating_sub(latest) > age)
    }

    /// Returns the end of the last segment to remove. `size` includes all of `segments`.
    fn removed_end(
        &self,
        segments: &[RemoteSegment],
        size: u64,
        is_too_old: impl Fn(&RemoteSegment) -> bool,
    ) -> Option<Offset> {
        let mut excess = self.size.and_then(|limit| size.checked_sub(limit));
        let is_removed = |segment: &&RemoteSegment| {
            excess = excess.and_then(|it| it.checked_sub(segment.size));
            excess.is_some() || is_too_old(segment)
        };
        let last = segments.iter().take_while(is_removed).last();
        last.map(|it| it.end_offset)
    }
}

impl RemoteSegment {
    /// The time from which retention counts.
    pub fn latest_time(&self) -> Timestamp {
        match self.max_timestamp {
            ..0 => self.uploaded_at,
            timestamp => timestamp,
        }
    }
}

impl Manifest {
    /// Returns the log start offset that the total retention asks for, if that is higher.
    /// `uncopied_size` is the size of the local records after the last segment.
    pub fn expired_end(
        &self,
        limits: Limits,
        uncopied_size: u64,
        now: Option<Timestamp>,
    ) -> Option<Offset> {
        let is_too_old = |it: &RemoteSegment| limits.is_too_old(it.latest_time(), now);
        limits.removed_end(self.segments(), self.size() + uncopied_size, is_too_old)
    }

    /// Returns the local log start that the local retention asks for, if that is higher. It is the
    /// end of a segment, where a new replica finds a producer snapshot.
    pub fn released_end(
        &self,
        limits: Limits,
        local: std::ops::Range<Offset>,
        uncopied_size: u64,
        now: Option<Timestamp>,
    ) -> Option<Offset> {
        let segments = self.segments_from(local.start);
        let size = segments.iter().map(|it| it.size).sum::<u64>() + uncopied_size;
        let segments = &segments[..segments.partition_point(|it| it.end_offset <= local.end)];
        // A timestamp in the future must not keep a segment on the disk.
        let is_too_old =
            |it: &RemoteSegment| limits.is_too_old(it.latest_time().min(it.uploaded_at), now);
        limits.removed_end(segments, size, is_too_old)
    }
}

//! The named stages of a request.
//!
//! The stages of one request follow each other without gaps, whichever shard they run on, so
//! their sum is the time from the first byte read to the last byte sent.

use std::fmt;
use std::ops::Range;
use std::time::Duration;

use crate::types::{Monotonic, NodeId, ShardId, TopicIdPartition};

use super::names::Counter;
use super::shard_metrics::ShardMetrics;

macro_rules! stages {
    ($(#[$meta:meta])* $kind:ident { $($variant:ident, $name:literal, $doc:literal;)* }) => {
        $(#[$meta])*
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
        #[non_exhaustive]
        pub enum $kind {
            $(#[doc = $doc] $variant,)*
        }

        impl $kind {
            pub const ALL: &[$kind] = &[$($kind::$variant,)*];

            /// As in histograms, pages and reports.
            pub fn name(self) -> &'static str {
                [$($name,)*][self as usize]
            }

            /// Describes what happens in the stage.
            pub fn doc(self) -> &'static str {
                [$($doc,)*][self as usize]
            }
        }
    };
}

stages! {
    /// A part of a request's time. Profiles list the stages in this order.
    Stage {
        ReadFrame, "read_frame", "Reading the request frame, from its first byte to its last.";
        Admit, "admit", "Waiting for memory to decode the request.";
        Decode, "decode", "Checking field lengths and decoding the request.";
        Validate, "validate",
            "Produce: authorizing, validating batches and grouping them by owner shard.";
        Session, "session",
            "Fetch: resolving the session's partitions and grouping them by owner shard.";
        Enqueue, "enqueue", "Waiting for the owner shard to start on the request.";
        Append, "append",
            "Produce: checking the sequence, assigning offsets and copying to the write buffer.";
        Write, "write", "Produce: waiting for the batch to be written.";
        Flush, "flush", "Produce: waiting for the batch to be flushed.";
        WaitHighWatermark, "wait_high_watermark",
            "Produce: waiting for the high watermark to pass the batch.";
        ReadMemory, "read_memory", "Fetch: finding and slicing batches in the tail cache.";
        ReadDisk, "read_disk", "Fetch: reading batches from disk.";
        WaitRecords, "wait_records",
            "Fetch: waiting for the minimum bytes or the maximum wait time.";
        Handle, "handle", "Other APIs: handling the request.";
        ReplyQueue, "reply_queue", "Waiting for earlier responses on the same connection.";
        Send, "send", "Encoding the response and writing it to the socket.";
        Replicate, "replicate",
            "Produce with acks=all: waiting for the followers after the leader's own flush.";
        ReadRemote, "read_remote", "Fetch: waiting for records from the remote store.";
    }
}

impl fmt::Display for Stage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl Stage {
    /// The stages in the order in which a request passes them.
    #[doc(hidden)]
    pub const PATH: [Stage; StageClock::STAGE_COUNT] = {
        use Stage::*;
        [
            Admit,
            ReadFrame,
            Decode,
            Validate,
            Session,
            Enqueue,
            Append,
            Write,
            Flush,
            Replicate,
            WaitHighWatermark,
            ReadMemory,
            ReadDisk,
            ReadRemote,
            WaitRecords,
            Handle,
            ReplyQueue,
            Send,
        ]
    };
}

/// The time between a request's arrival at this host and its first stage.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Unread {
    /// A quota had paused the connection.
    pub throttle_us: u32,
    /// The rest.
    pub socket_us: u32,
    /// The part of `socket_us` in which earlier requests kept the connection from being read.
    pub held_us: u32,
}

impl Unread {
    pub const SOCKET: &str = "socket";
    pub const THROTTLE: &str = "throttle";

    /// Divides `wait`. The connection could take another request from `ready_at` on.
    pub fn new(wait: Range<Monotonic>, ready_at: Monotonic, pause: Range<Monotonic>) -> Unread {
        let us = |from: Monotonic, to: Monotonic| {
            let ns = to.min(wait.end).0.saturating_sub(from.max(wait.start).0);
            u32::try_from(ns / 1000).unwrap_or(u32::MAX)
        };
        let throttle_us = us(pause.start, pause.end);
        Unread {
            throttle_us,
            socket_us: us(wait.start, wait.end) - throttle_us,
            held_us: us(wait.start, ready_at) - us(pause.start, pause.end.min(ready_at)),
        }
    }

    pub fn total_us(self) -> u64 {
        u64::from(self.throttle_us) + u64::from(self.socket_us)
    }
}

/// Measures the stages of one request; travels with it, also between shards.
///
/// All shards must read one clock: a lap that starts on one and ends on another is measured in
/// the difference of their times.
#[derive(Clone, Copy, Debug)]
pub struct StageClock {
    api_key: i16,
    started: Monotonic,
    last: Monotonic,
    pub unread: Unread,
    /// The microseconds of each [`Stage`].
    times: [u32; StageClock::STAGE_COUNT],
    /// The request's first partition, and its number of partitions.
    subject: Option<(TopicIdPartition, u32)>,
    owner: Option<ShardId>,
    follower: Option<NodeId>,
    log_dir: Option<u16>,
}

impl StageClock {
    pub const STAGE_COUNT: usize = Stage::ALL.len();

    /// Starts when the first byte of the request is there.
    pub fn start(api_key: i16, now: Monotonic) -> StageClock {
        StageClock {
            api_key,
            started: now,
            last: now,
            unread: Unread::default(),
            times: Default::default(),
            subject: None,
            owner: None,
            follower: None,
            log_dir: None,
        }
    }

    /// The stage has ended: records the time since the last one did.
    pub fn end_stage(&mut self, metrics: &ShardMetrics, stage: Stage, now: Monotonic) {
        metrics.record_stage_time(self.api_key, stage, now.since(self.last));
        self.advance(stage as usize, now);
    }

    /// Rounds the two instants, not their difference, so that rounding errors do not add up.
    fn advance(&mut self, index: usize, now: Monotonic) {
        let micros = (now.0 / 1000).saturating_sub(self.last.0 / 1000);
        let micros = u32::try_from(micros).unwrap_or(u32::MAX);
        self.times[index] = self.times[index].saturating_add(micros);
        self.last = now;
    }

    pub fn api_key(&self) -> i16 {
        self.api_key
    }

    pub fn set_subject(&mut self, first: TopicIdPartition, partition_count: usize) {
        let count = u32::try_from(partition_count).unwrap_or(u32::MAX);
        self.subject = Some((first, count));
    }

    pub fn subject(&self) -> Option<(TopicIdPartition, u32)> {
        self.subject
    }

    /// Records the shard that appends the request's batches, and the follower that it waited for.
    pub fn set_owner(&mut self, owner: ShardId, follower: Option<NodeId>) {
        (self.owner, self.follower) = (Some(owner), follower);
    }

    /// Records the log directory that the request waited for last, as an index into `log.dirs`.
    pub fn set_log_dir(&mut self, log_dir: Option<u16>) {
        self.log_dir = log_dir;
    }

    pub fn log_dir(&self) -> Option<u16> {
        self.log_dir
    }

    pub fn owner(&self) -> Option<ShardId> {
        self.owner
    }

    pub fn follower(&self) -> Option<NodeId> {
        self.follower
    }

    pub fn last_lap_at(&self) -> Monotonic {
        self.last
    }

    /// Returns the names of the stages, in the order of [`StageClock::times_us`].
    pub fn stage_names() -> impl Iterator<Item = &'static str> {
        Stage::ALL.iter().map(|stage| stage.name())
    }

    pub fn times_us(&self) -> [u64; StageClock::STAGE_COUNT] {
        self.times.map(u64::from)
    }

    pub fn time_us(&self, stage: Stage) -> u64 {
        self.times[stage as usize].into()
    }

    /// Returns when the request was delayed. For a fetch that waited for records, that is the part
    /// before the wait or the part after it, whichever is longer.
    pub fn delay_span(&self) -> Range<Monotonic> {
        if self.time_us(Stage::WaitRecords) == 0 {
            return self.started..self.last;
        }
        let before = self.times[..Stage::WaitRecords as usize].iter();
        let before_us: u64 = before.copied().map(u64::from).sum();
        let before_us = before_us + self.time_us(Stage::ReadRemote);
        match self.delay_us() - before_us {
            after_us if after_us > before_us => {
                Monotonic(self.last.0.saturating_sub(after_us * 1000))..self.last
            }
            _ => self.started..Monotonic(self.started.0 + before_us * 1000),
        }
    }

    /// Returns the sum of the stages that have ended.
    pub fn total_us(&self) -> u64 {
        self.times.iter().copied().map(u64::from).sum()
    }

    /// Returns the total without the wait that a fetch asked for.
    pub fn delay_us(&self) -> u64 {
        self.total_us() - u64::from(self.times[Stage::WaitRecords as usize])
    }

    /// Returns the delay and the wait before the first stage.
    pub fn latency_us(&self) -> u64 {
        self.delay_us() + self.unread.total_us()
    }

    /// Returns the time from the request's arrival to its first stage.
    pub fn unread_span(&self) -> Range<Monotonic> {
        self.started
            .before(Duration::from_micros(self.unread.total_us()))..self.started
    }

    /// The last byte was sent: records the whole time.
    pub fn finish(self, metrics: &ShardMetrics, now: Monotonic) {
        metrics.record_request(self.api_key, now.since(self.started));
        metrics.count(
            Counter::SocketWaitTime,
            u64::from(self.unread.socket_us) * 1000,
        );
        // Produce and Fetch.
        if matches!(self.api_key, 0 | 1) {
            metrics.record_latency(self.api_key, Duration::from_micros(self.latency_us()));
        }
    }
}

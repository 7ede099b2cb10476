//! The named stages of a request, in the order of its path.
//!
//! The stages of one request follow each other without gaps, whichever shard they run on, so
//! their sum is the time from the first byte read to the last byte sent.

use std::fmt;

use crate::types::{Monotonic, TopicId};

use super::shard_metrics::ShardMetrics;

macro_rules! stages {
    ($(#[$meta:meta])* $kind:ident { $($variant:ident, $name:literal, $doc:literal;)* }) => {
        $(#[$meta])*
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
        pub enum $kind {
            $(#[doc = $doc] $variant,)*
        }

        impl $kind {
            /// In the order of the path.
            pub const ALL: &[$kind] = &[$($kind::$variant,)*];

            /// As in histograms, pages and reports.
            pub fn name(self) -> &'static str {
                [$($name,)*][self as usize]
            }

            /// What happens in it.
            pub fn doc(self) -> &'static str {
                [$($doc,)*][self as usize]
            }
        }

        impl fmt::Display for $kind {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, "{}", self.name())
            }
        }
    };
}

stages! {
    /// A part of a request's time.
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
    }
}

stages! {
    /// More stages. New ones go here, because [`Stage`] is exhaustive and cannot grow.
    #[non_exhaustive]
    ExtraStage {
        Replicate, "replicate",
            "Produce with acks=all: waiting for the followers after the leader's own flush.";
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
    /// The microseconds of each [`Stage`], then of each [`ExtraStage`].
    times: [u32; Stage::ALL.len() + ExtraStage::ALL.len()],
    /// The request's first topic, and its number of partitions.
    subject: Option<(TopicId, u32)>,
}

impl StageClock {
    /// Starts when the first byte of the request is there.
    pub fn start(api_key: i16, now: Monotonic) -> StageClock {
        StageClock {
            api_key,
            started: now,
            last: now,
            times: Default::default(),
            subject: None,
        }
    }

    /// The stage has ended: records the time since the last one did.
    pub fn lap(&mut self, metrics: &ShardMetrics, stage: Stage, now: Monotonic) {
        metrics.record_stage(self.api_key, stage, now.since(self.last));
        self.advance(stage as usize, now);
    }

    /// As [`StageClock::lap`], for an [`ExtraStage`].
    pub(crate) fn lap_extra(&mut self, metrics: &ShardMetrics, stage: ExtraStage, now: Monotonic) {
        metrics.record_extra_stage(self.api_key, stage, now.since(self.last));
        self.advance(Stage::ALL.len() + stage as usize, now);
    }

    /// Rounds the two instants, not their difference, so that rounding errors do not add up.
    fn advance(&mut self, index: usize, now: Monotonic) {
        let micros = (now.0 / 1000).saturating_sub(self.last.0 / 1000);
        let micros = u32::try_from(micros).unwrap_or(u32::MAX);
        self.times[index] = self.times[index].saturating_add(micros);
        self.last = now;
    }

    pub(crate) fn api_key(&self) -> i16 {
        self.api_key
    }

    pub(crate) fn set_subject(&mut self, first_topic: TopicId, partition_count: usize) {
        let count = u32::try_from(partition_count).unwrap_or(u32::MAX);
        self.subject = Some((first_topic, count));
    }

    pub(crate) fn subject(&self) -> Option<(TopicId, u32)> {
        self.subject
    }

    /// Returns the name and microseconds of each stage that took any time.
    pub(crate) fn stages(&self) -> impl Iterator<Item = (&'static str, u64)> {
        let names = Stage::ALL.iter().map(|stage| stage.name());
        let names = names.chain(ExtraStage::ALL.iter().map(|stage| stage.name()));
        let stages = names.zip(self.times.map(u64::from));
        stages.filter(|(_, micros)| *micros > 0)
    }

    /// Returns the sum of the stages that have ended.
    pub(crate) fn total_us(&self) -> u64 {
        self.times.iter().copied().map(u64::from).sum()
    }

    /// Returns the total without the wait that a fetch asked for.
    pub(crate) fn delay_us(&self) -> u64 {
        self.total_us() - u64::from(self.times[Stage::WaitRecords as usize])
    }

    /// The last byte was sent: records the whole time.
    pub fn finish(self, metrics: &ShardMetrics, now: Monotonic) {
        metrics.record_request(self.api_key, now.since(self.started));
    }
}

//! The released enums of metrics and stages, and the methods that take them.
//!
//! Each enum is a fixed subset of a complete table. The broker uses only the tables.

use std::fmt;
use std::time::Duration;

use super::names::{Metric, ShardCounter, ShardGauge};
use super::shard_metrics::ShardMetrics;
use super::snapshot::{HistogramSnapshot, Snapshot};
use super::stage::{RequestStage, StageClock};
use crate::types::{ErrorCode, Monotonic};

macro_rules! subset {
    ($(#[$meta:meta])* $kind:ident of $table:ident { $($variant:ident,)* }) => {
        $(#[$meta])*
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
        pub enum $kind {
            $($variant,)*
        }

        impl $kind {
            pub const ALL: &[$kind] = &[$($kind::$variant,)*];

            fn in_table(self) -> $table {
                match self {
                    $($kind::$variant => $table::$variant,)*
                }
            }
        }
    };
}

subset! {
    /// A value that only grows. [`Counter::metric`] describes it.
    Counter of ShardCounter {
        ConnectionsAccepted, ConnectionsClosed, ConnectionsRefused, ConnectionsIdleClosed,
        RequestsMalformed, ReceivedBytes, SentBytes, AdmissionWaits, ProducedRecords, ProducedBytes,
        ProducedBatches, DuplicateBatches, FetchedBytesMemory, FetchedBytesDirect, FetchWakeups,
        FetchesExpired, FetchSessionEvictions, ProducesExpired, ProducersForgotten, DiskWrites,
        DiskWrittenBytes, DiskFlushes, DiskReads, DiskReadBytes, CorruptBatches, VerifiedBatches,
        VerifiedBytes, DiskErrors, SegmentsRolled, SegmentsRecycled, MeshMessages,
    }
}

subset! {
    /// Counters that [`Counter`] lacks.
    #[non_exhaustive]
    ExtraCounter of ShardCounter {
        FetchedBytesSendfile, FetchedBytesSplice, CleanerPasses, CleanerFailures, CleanerReadBytes,
        CleanerWrittenBytes, CleanerRemovedRecords, ReplicatedBytes, IsrShrinks, IsrExpansions,
        ShardCpuTime, ShardWakeups, ShareDelivered, ShareRedelivered, ShareAccepted, ShareReleased,
        ShareRejected, ShareGaps, ShareLockExpired, ShareLimitReached, ShareStateWrites,
        ShareStateFailures, AuthenticationsSucceeded, AuthenticationsFailed, Reauthentications,
        AuthorizationsDenied, RequestsThrottled, ThrottleTime, CertificateReloads, JournalBytes,
        JournalOverflowBytes, DiskExtendingWrites, ShareDeadLettered, RemoteCopiedBytes,
        RemoteCopiedSegments, RemoteExpiredSegments, RemoteDownloadedBytes, FetchedBytesRemote,
        RemoteErrors, RemoteCorruptions, FetchedBytesCopied,
    }
}

subset! {
    /// A value that is summed over the shards. [`Gauge::metric`] describes it.
    Gauge of ShardGauge {
        Connections, Partitions, OfflinePartitions, LogSizeBytes, LogOffsets, RequestMemoryBytes,
        RequestMemoryLimitBytes, RequestMemoryWaiters, ResponseMemoryBytes, TailCacheBytes,
        UnwrittenBytes, UnflushedBytes, ParkedProduces, ParkedFetches, FetchSessions,
        FetchSessionPartitions, CommitDepth, BackgroundDepthBytes, ReactorTasks, ReactorOperations,
        ReactorTimers, BackgroundWaiting,
    }
}

subset! {
    /// Gauges that [`Gauge`] lacks.
    #[non_exhaustive]
    ExtraGauge of ShardGauge {
        UncleanablePartitions, GroupMemoryBytes, UnavailableCoordinators, ShareSessions,
        SharePartitions, ShareBacklog, ShareInFlight, CleanerDirtyBytes, OldestTransactionAge,
        StableOffsetLag, ShareDeadLettersPending, RemoteSizeBytes, RemoteSegments,
        RemoteCopyLagBytes, RemoteFailingPartitions, RemoteReadMemoryBytes,
    }
}

subset! {
    /// A part of a request's time, in the order of its path. [`Stage::doc`] describes it.
    Stage of RequestStage {
        ReadFrame, Admit, Decode, Validate, Session, Enqueue, Append, Write, Flush,
        WaitHighWatermark, ReadMemory, ReadDisk, WaitRecords, Handle, ReplyQueue, Send,
    }
}

subset! {
    /// Stages that [`Stage`] lacks.
    #[non_exhaustive]
    ExtraStage of RequestStage {
        Replicate, ReadRemote,
    }
}

macro_rules! describe_metrics {
    ($($kind:ident),*) => {$(
        impl $kind {
            /// Returns the name, the unit and the description.
            pub fn metric(self) -> Metric {
                self.in_table().metric()
            }
        }
    )*};
}

describe_metrics!(Counter, ExtraCounter, Gauge, ExtraGauge);

macro_rules! describe_stages {
    ($($kind:ident),*) => {$(
        impl $kind {
            /// Returns the name in histograms, pages and reports.
            pub fn name(self) -> &'static str {
                self.in_table().name()
            }

            /// Describes what happens in the stage.
            pub fn doc(self) -> &'static str {
                self.in_table().doc()
            }
        }

        impl fmt::Display for $kind {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(self.name())
            }
        }
    )*};
}

describe_stages!(Stage, ExtraStage);

impl Stage {
    fn of(stage: RequestStage) -> Option<Stage> {
        Stage::ALL.iter().copied().find(|it| it.in_table() == stage)
    }
}

impl ShardMetrics {
    /// Counts one error code of a response.
    pub fn count_error(&self, api_key: i16, error: ErrorCode) {
        self.count_error_code(api_key, error.into());
    }

    pub fn increment(&self, counter: Counter) {
        self.count_one(counter.in_table());
    }

    pub fn add(&self, counter: Counter, count: u64) {
        self.count(counter.in_table(), count);
    }

    pub fn set(&self, gauge: Gauge, value: i64) {
        self.set_gauge(gauge.in_table(), value);
    }

    /// Moves a gauge by `change`.
    pub fn adjust(&self, gauge: Gauge, change: i64) {
        self.adjust_gauge(gauge.in_table(), change);
    }

    /// Records the duration of one stage of a request.
    pub fn record_stage(&self, api_key: i16, stage: Stage, time: Duration) {
        self.record_stage_time(api_key, stage.in_table(), time);
    }
}

impl StageClock {
    /// Ends a stage, and records the time since the previous one ended.
    pub fn lap(&mut self, metrics: &ShardMetrics, stage: Stage, now: Monotonic) {
        self.end_stage(metrics, stage.in_table(), now);
    }
}

impl Snapshot {
    pub fn counter(&self, counter: Counter) -> u64 {
        self.counter_value(counter.in_table())
    }

    pub fn extra_counter(&self, counter: ExtraCounter) -> u64 {
        self.counter_value(counter.in_table())
    }

    pub fn gauge(&self, gauge: Gauge) -> i64 {
        self.gauge_value(gauge.in_table())
    }

    pub fn extra_gauge(&self, gauge: ExtraGauge) -> i64 {
        self.gauge_value(gauge.in_table())
    }

    /// Returns the histogram of one stage of one API, if any request had that stage.
    pub fn stage(&self, api_key: i16, stage: Stage) -> Option<&HistogramSnapshot> {
        self.stage_time(api_key, stage.in_table())
    }

    /// As [`Snapshot::stage`], for an [`ExtraStage`].
    pub fn extra_stage(&self, api_key: i16, stage: ExtraStage) -> Option<&HistogramSnapshot> {
        self.stage_time(api_key, stage.in_table())
    }
}

// The public field `ApiSnapshot::stages` is keyed by `Stage`, so a snapshot keeps the other stages
// apart. These methods hide that.
impl Snapshot {
    pub(super) fn stage_time(
        &self,
        api_key: i16,
        stage: RequestStage,
    ) -> Option<&HistogramSnapshot> {
        match Stage::of(stage) {
            Some(stage) => self.apis.get(&api_key)?.stages.get(&stage),
            None => self.other_stages.get(&(api_key, stage)),
        }
    }

    pub(super) fn insert_stage_time(
        &mut self,
        api_key: i16,
        stage: RequestStage,
        time: HistogramSnapshot,
    ) {
        let api = self.apis.entry(api_key).or_default();
        match Stage::of(stage) {
            Some(stage) => api.stages.insert(stage, time),
            None => self.other_stages.insert((api_key, stage), time),
        };
    }

    /// Returns every recorded stage with its API key.
    pub(super) fn stage_times(
        &self,
    ) -> impl Iterator<Item = (i16, RequestStage, &HistogramSnapshot)> {
        let public = self.apis.iter().flat_map(|(&key, api)| {
            let stages = api.stages.iter();
            stages.map(move |(stage, time)| (key, stage.in_table(), time))
        });
        let others = self.other_stages.iter();
        public.chain(others.map(|(&(key, stage), time)| (key, stage, time)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn released_methods_share_the_values_of_the_tables() {
        let metrics = ShardMetrics::new();
        metrics.increment(Counter::DiskReads);
        metrics.add(Counter::DiskReads, 2);
        metrics.count(ShardCounter::DiskReads, 4);
        metrics.count(ShardCounter::RemoteErrors, 5);
        metrics.set(Gauge::Partitions, 9);
        metrics.adjust(Gauge::Partitions, -1);
        metrics.set_gauge(ShardGauge::RemoteSegments, 6);
        let snapshot = metrics.snapshot();
        assert_eq!(snapshot.counter(Counter::DiskReads), 7);
        assert_eq!(snapshot.extra_counter(ExtraCounter::RemoteErrors), 5);
        assert_eq!(snapshot.gauge(Gauge::Partitions), 8);
        assert_eq!(snapshot.extra_gauge(ExtraGauge::RemoteSegments), 6);
    }

    #[test]
    fn a_snapshot_has_every_stage_once() {
        let metrics = ShardMetrics::new();
        for &stage in RequestStage::ALL {
            metrics.record_stage_time(0, stage, Duration::from_micros(1));
        }
        let snapshot = metrics.snapshot();
        let stages = snapshot.stage_times().map(|(_, stage, _)| stage);
        assert_eq!(Vec::from_iter(stages), RequestStage::ALL);
        assert!(snapshot.apis[&0].stages.keys().eq(Stage::ALL));
        assert!(snapshot.stage(0, Stage::Flush).is_some());
        assert!(snapshot.extra_stage(0, ExtraStage::Replicate).is_some());
    }
}

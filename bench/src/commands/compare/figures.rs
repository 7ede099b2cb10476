//! The figures that are read from the reports of runs.

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::validity::IS_EXCLUDED;

/// A number that one run yields.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Figure {
    MbPerS,
    CpuMsPerMb,
    BatchP50Ms,
    BatchP99Ms,
    BatchP999Ms,
    BatchP9999Ms,
    BatchMaxMs,
    SlowestTenthMbPerS,
    AcknowledgedP50Ms,
    AcknowledgedP99Ms,
    EndToEndP50Ms,
    EndToEndP99Ms,
    IdleCpuPercent,
    FetchMbPerS,
    FetchCpuMsPerMb,
    AcceptedPerS,
    AcceptedCpuUs,
    ResidentExtraMb,
    DiskBytesPerByte,
    RecordP50Ms,
    RecordP99Ms,
    FirstReadMbPerS,
    FirstReadCpuMsPerMb,
    SecondReadMbPerS,
    SecondReadCpuMsPerMb,
    ProduceAndReadCpuMsPerMb,
    FourReadersMbPerS,
    FourReadersCpuMsPerMb,
    ColdReadMbPerS,
    ColdReadCpuMsPerMb,
    AfterColdReadMbPerS,
    AfterColdReadCpuMsPerMb,
    KillSafeAloneP99Ms,
    KillSafeReadingP99Ms,
    PowerSafeAloneP99Ms,
    PowerSafeReadingP99Ms,
    CommitsPerS,
    CommitP99Ms,
    AloneP99Ms,
    CompactingP99Ms,
    CompactionS,
    EmptyStartS,
    OffsetsStartS,
    TransactionsPerS,
    TransactionP99Ms,
    MedianPauseS,
    LongestPauseS,
    NodeCpuPercent,
    NodeResidentMb,
    ClientCpuMsPerMb,
    MachineCpuMsPerMb,
    ShardLeadersMax,
    ShardLeadersMean,
}

impl Figure {
    pub(super) fn label(self) -> &'static str {
        match self {
            Figure::MbPerS | Figure::FetchMbPerS => "Throughput (MB/s)",
            Figure::CpuMsPerMb | Figure::FetchCpuMsPerMb => "Broker CPU (ms/MB)",
            Figure::BatchP50Ms => "Batch p50 (ms)",
            Figure::BatchP99Ms => "Batch p99 (ms)",
            Figure::BatchP999Ms => "Batch p99.9 (ms)",
            Figure::BatchP9999Ms => "Batch p99.99 (ms)",
            Figure::BatchMaxMs => "Batch maximum (ms)",
            Figure::SlowestTenthMbPerS => "Slowest tenth (MB/s)",
            Figure::AcknowledgedP50Ms => "Acknowledgement p50 (ms)",
            Figure::AcknowledgedP99Ms => "Acknowledgement p99 (ms)",
            Figure::EndToEndP50Ms => "End-to-end p50 (ms)",
            Figure::EndToEndP99Ms => "End-to-end p99 (ms)",
            Figure::IdleCpuPercent => "Broker CPU (% of a core)",
            Figure::AcceptedPerS => "Accepted records/s",
            Figure::AcceptedCpuUs => "Broker CPU (µs/record)",
            Figure::ResidentExtraMb => "Extra resident memory (MB)",
            Figure::DiskBytesPerByte => "Disk bytes per byte",
            Figure::RecordP50Ms => "Record p50 (ms)",
            Figure::RecordP99Ms => "Record p99 (ms)",
            Figure::FirstReadMbPerS => "First read (MB/s)",
            Figure::FirstReadCpuMsPerMb => "First read, broker CPU (ms/MB)",
            Figure::SecondReadMbPerS => "Second read (MB/s)",
            Figure::SecondReadCpuMsPerMb => "Second read, broker CPU (ms/MB)",
            Figure::ProduceAndReadCpuMsPerMb => "Produce and first read, broker CPU (ms/MB)",
            Figure::FourReadersMbPerS => "Four readers (MB/s)",
            Figure::FourReadersCpuMsPerMb => "Four readers, broker CPU (ms/MB)",
            Figure::ColdReadMbPerS => "Cold read (MB/s)",
            Figure::ColdReadCpuMsPerMb => "Cold read, broker CPU (ms/MB)",
            Figure::AfterColdReadMbPerS => "Read after it (MB/s)",
            Figure::AfterColdReadCpuMsPerMb => "Read after it, broker CPU (ms/MB)",
            Figure::KillSafeAloneP99Ms => "Kill-safe produce p99 alone (ms)",
            Figure::KillSafeReadingP99Ms => "Kill-safe produce p99 during a cold read (ms)",
            Figure::PowerSafeAloneP99Ms => "Power-safe produce p99 alone (ms)",
            Figure::PowerSafeReadingP99Ms => "Power-safe produce p99 during a cold read (ms)",
            Figure::CommitsPerS => "Commits/s",
            Figure::CommitP99Ms => "Commit p99 (ms)",
            Figure::AloneP99Ms => "Produce p99 alone (ms)",
            Figure::CompactingP99Ms => "Produce p99 during compaction (ms)",
            Figure::CompactionS => "Compaction (s)",
            Figure::EmptyStartS => "Startup without offsets (s)",
            Figure::OffsetsStartS => "Startup until the offsets are served (s)",
            Figure::TransactionsPerS => "Transactions/s",
            Figure::TransactionP99Ms => "Commit call p99 (ms)",
            Figure::MedianPauseS => "Median write pause (s)",
            Figure::LongestPauseS => "Longest write pause (s)",
            Figure::NodeCpuPercent => "CPU per node (% of a core)",
            Figure::NodeResidentMb => "Resident memory per node (MB)",
            Figure::ClientCpuMsPerMb => "Client CPU (ms/MB)",
            Figure::MachineCpuMsPerMb => "Machine CPU (ms/MB)",
            Figure::ShardLeadersMax => "Leaders on the busiest shard",
            Figure::ShardLeadersMean => "Mean leaders per shard",
        }
    }

    pub(super) fn is_higher_better(self) -> bool {
        matches!(
            self,
            Figure::MbPerS
                | Figure::FetchMbPerS
                | Figure::SlowestTenthMbPerS
                | Figure::AcceptedPerS
                | Figure::FirstReadMbPerS
                | Figure::SecondReadMbPerS
                | Figure::FourReadersMbPerS
                | Figure::ColdReadMbPerS
                | Figure::AfterColdReadMbPerS
                | Figure::CommitsPerS
                | Figure::TransactionsPerS
        )
    }

    /// Returns whether the figure needs access to the broker's process or disk, or a long run,
    /// or an option can omit it.
    pub(super) fn is_optional(self) -> bool {
        matches!(
            self,
            Figure::CpuMsPerMb
                | Figure::FetchCpuMsPerMb
                | Figure::MachineCpuMsPerMb
                | Figure::BatchP9999Ms
                | Figure::SlowestTenthMbPerS
                | Figure::AcceptedCpuUs
                | Figure::IdleCpuPercent
                | Figure::DiskBytesPerByte
                | Figure::FirstReadCpuMsPerMb
                | Figure::SecondReadCpuMsPerMb
                | Figure::ProduceAndReadCpuMsPerMb
                | Figure::KillSafeAloneP99Ms
                | Figure::KillSafeReadingP99Ms
                | Figure::PowerSafeAloneP99Ms
                | Figure::PowerSafeReadingP99Ms
        )
    }

    /// Reads the figure, unless the run is excluded.
    pub(super) fn published(self, report: &Value) -> Option<f64> {
        self.read(report).filter(|_| report[IS_EXCLUDED] != true)
    }

    /// Reads the figure from the JSON report of a run.
    pub(super) fn read(self, report: &Value) -> Option<f64> {
        let (pointer, divisor) = match self {
            Figure::MbPerS => ("/rate/mb_per_s", 1.0),
            Figure::CpuMsPerMb => ("/cpu/broker_ms_per_mb", 1.0),
            Figure::BatchP50Ms => ("/batch_us/p50", 1e3),
            Figure::BatchP99Ms => ("/batch_us/p99", 1e3),
            Figure::BatchP999Ms => ("/batch_us/p999", 1e3),
            Figure::BatchP9999Ms => ("/batch_us/p9999", 1e3),
            Figure::BatchMaxMs => ("/batch_us/max", 1e3),
            Figure::SlowestTenthMbPerS => ("/slowest_tenth/mb_per_s", 1.0),
            Figure::AcknowledgedP50Ms => ("/acknowledged_us/p50", 1e3),
            Figure::AcknowledgedP99Ms => ("/acknowledged_us/p99", 1e3),
            Figure::EndToEndP50Ms => ("/end_to_end_us/p50", 1e3),
            Figure::EndToEndP99Ms => ("/end_to_end_us/p99", 1e3),
            Figure::IdleCpuPercent => ("/broker_cpu_percent", 1.0),
            Figure::FetchMbPerS => ("/verified/rate/mb_per_s", 1.0),
            Figure::FetchCpuMsPerMb => ("/verified/cpu/broker_ms_per_mb", 1.0),
            Figure::AcceptedPerS => ("/verified/rate/records_per_s", 1.0),
            // A megabyte holds 10,000 of the queue workloads' records.
            Figure::AcceptedCpuUs => ("/verified/cpu/broker_ms_per_mb", 10.0),
            Figure::ResidentExtraMb => ("/resident_extra_mb", 1.0),
            Figure::DiskBytesPerByte => ("/disk/bytes_per_byte", 1.0),
            Figure::RecordP50Ms => ("/record_us/p50", 1e3),
            Figure::RecordP99Ms => ("/record_us/p99", 1e3),
            Figure::FirstReadMbPerS => ("/first_read/rate/mb_per_s", 1.0),
            Figure::FirstReadCpuMsPerMb => ("/first_read/cpu/broker_ms_per_mb", 1.0),
            Figure::SecondReadMbPerS => ("/second_read/rate/mb_per_s", 1.0),
            Figure::SecondReadCpuMsPerMb => ("/second_read/cpu/broker_ms_per_mb", 1.0),
            Figure::ProduceAndReadCpuMsPerMb => {
                ("/produce_and_first_read/cpu/broker_ms_per_mb", 1.0)
            }
            Figure::FourReadersMbPerS => ("/four_readers/rate/mb_per_s", 1.0),
            Figure::FourReadersCpuMsPerMb => ("/four_readers/cpu/broker_ms_per_mb", 1.0),
            Figure::ColdReadMbPerS => ("/cold_read/rate/mb_per_s", 1.0),
            Figure::ColdReadCpuMsPerMb => ("/cold_read/cpu/broker_ms_per_mb", 1.0),
            Figure::AfterColdReadMbPerS => ("/after_cold_read/rate/mb_per_s", 1.0),
            Figure::AfterColdReadCpuMsPerMb => ("/after_cold_read/cpu/broker_ms_per_mb", 1.0),
            Figure::KillSafeAloneP99Ms => ("/kill-safe/alone/p99", 1e3),
            Figure::KillSafeReadingP99Ms => ("/kill-safe/reading/p99", 1e3),
            Figure::PowerSafeAloneP99Ms => ("/power-safe/alone/p99", 1e3),
            Figure::PowerSafeReadingP99Ms => ("/power-safe/reading/p99", 1e3),
            Figure::CommitsPerS => ("/commits_per_s", 1.0),
            Figure::CommitP99Ms => ("/commit_p99_ms", 1.0),
            Figure::AloneP99Ms => ("/produce_p99_alone_ms", 1.0),
            Figure::CompactingP99Ms => ("/produce_p99_compacting_ms", 1.0),
            Figure::CompactionS => ("/compaction_s", 1.0),
            Figure::EmptyStartS => ("/empty_start_s", 1.0),
            Figure::OffsetsStartS => ("/offsets_start_s", 1.0),
            Figure::TransactionsPerS => ("/transactions/per_s", 1.0),
            Figure::TransactionP99Ms => ("/transactions/commit_us/p99", 1e3),
            Figure::MedianPauseS => ("/pause_s/median", 1.0),
            Figure::LongestPauseS => ("/pause_s/max", 1.0),
            Figure::NodeCpuPercent => ("/node_cpu_percent", 1.0),
            Figure::NodeResidentMb => ("/node_resident_mb", 1.0),
            Figure::ClientCpuMsPerMb => ("/cpu/client_ms_per_mb", 1.0),
            Figure::MachineCpuMsPerMb => ("/cpu/machine_ms_per_mb", 1.0),
            Figure::ShardLeadersMax => ("/shard_leaders_max", 1.0),
            Figure::ShardLeadersMean => ("/shard_leaders_mean", 1.0),
        };
        Some(report.pointer(pointer)?.as_f64()? / divisor)
    }
}

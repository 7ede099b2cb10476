//! The named workloads, and the figures that are read from their reports.

use anyhow::{Result, bail};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::client::Client;
use super::setup::Setup;
use crate::options::AckClass;

/// `bench latency` counts records, not time. It gets this many for each second of a run.
const SINGLE_RECORDS_PER_SECOND: f64 = 1000.0;
/// A fetch workload reads this many records for each second of a run, so that every broker serves
/// the same amount.
const FETCHED_RECORDS_PER_SECOND: f64 = 500_000.0;
const QUEUED_RECORDS_PER_SECOND: f64 = 200_000.0;
/// Writing the records to fetch ends after this many times the length of a run.
const FILL_TIME_FACTOR: f64 = 10.0;

/// A number that one run yields.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Figure {
    MbPerS,
    CpuMsPerMb,
    BatchP50Ms,
    BatchP99Ms,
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
}

impl Figure {
    pub(super) fn label(self) -> &'static str {
        match self {
            Figure::MbPerS | Figure::FetchMbPerS => "Throughput (MB/s)",
            Figure::CpuMsPerMb | Figure::FetchCpuMsPerMb => "Broker CPU (ms/MB)",
            Figure::BatchP50Ms => "Batch p50 (ms)",
            Figure::BatchP99Ms => "Batch p99 (ms)",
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
        }
    }

    pub(super) fn is_higher_better(self) -> bool {
        matches!(
            self,
            Figure::MbPerS
                | Figure::FetchMbPerS
                | Figure::AcceptedPerS
                | Figure::FirstReadMbPerS
                | Figure::SecondReadMbPerS
        )
    }

    /// Returns whether the figure needs access to the broker's process or disk.
    pub(super) fn is_optional(self) -> bool {
        matches!(
            self,
            Figure::CpuMsPerMb
                | Figure::FetchCpuMsPerMb
                | Figure::AcceptedCpuUs
                | Figure::IdleCpuPercent
                | Figure::DiskBytesPerByte
                | Figure::FirstReadCpuMsPerMb
                | Figure::SecondReadCpuMsPerMb
                | Figure::ProduceAndReadCpuMsPerMb
        )
    }

    /// Reads the figure from the JSON report of a run.
    pub(super) fn read(self, report: &Value) -> Option<f64> {
        let (pointer, divisor) = match self {
            Figure::MbPerS => ("/rate/mb_per_s", 1.0),
            Figure::CpuMsPerMb => ("/cpu/broker_ms_per_mb", 1.0),
            Figure::BatchP50Ms => ("/batch_us/p50", 1e3),
            Figure::BatchP99Ms => ("/batch_us/p99", 1e3),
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
        };
        Some(report.pointer(pointer)?.as_f64()? / divisor)
    }
}

/// What loads the broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Load {
    Produce,
    Fetch,
    Queue,
    IdleWorkers,
    EndToEnd,
    Latency,
    Idle,
    /// Another client than `bench` produces.
    Client(Client),
    /// librdkafka produces, and kcat reads twice.
    Backlog,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Workload {
    pub(super) name: &'static str,
    pub(super) title: &'static str,
    pub(super) load: Load,
    pub(super) class: AckClass,
    pub(super) setup: Setup,
    options: &'static str,
    /// The unmeasured start of each run, as a share of the measured time.
    ramp_share: f64,
    pub(super) figures: &'static [Figure],
    /// The workload whose throughput on the same broker this one is also divided by.
    pub(super) reference: Option<&'static str>,
    pub(super) is_default: bool,
}

const POWER_SAFE: Workload = Workload {
    name: "power-safe",
    title: "Power-safe",
    load: Load::Produce,
    class: AckClass::P,
    setup: Setup::Open,
    options: "--partitions 16",
    ramp_share: 1.0 / 3.0,
    figures: &[Figure::MbPerS, Figure::CpuMsPerMb, Figure::DiskBytesPerByte],
    reference: None,
    is_default: false,
};

const KILL_SAFE: Workload = Workload {
    name: "kill-safe",
    title: "Kill-safe",
    class: AckClass::K,
    ..POWER_SAFE
};

const SMALL_BATCHES: Workload = Workload {
    name: "kill-safe-16k",
    title: "Kill-safe, 16 KiB batches",
    options: "--partitions 16 --batch-size 16384",
    ..KILL_SAFE
};

const ONE_RECORD: Workload = Workload {
    name: "kill-safe-single",
    title: "Kill-safe, one record at a time",
    load: Load::Latency,
    options: "--record-size 100",
    figures: &[Figure::AcknowledgedP50Ms, Figure::AcknowledgedP99Ms],
    ..KILL_SAFE
};

/// 19,532 records of 1 KiB are 20 MB.
const AT_20_MB_PER_S: &str = "--partitions 16 --rate 19532";

const AT_FIXED_RATE: &[Figure] = &[
    Figure::BatchP50Ms,
    Figure::BatchP99Ms,
    Figure::CpuMsPerMb,
    Figure::RecordP50Ms,
    Figure::RecordP99Ms,
    Figure::DiskBytesPerByte,
];

const POWER_SAFE_KEYED: Workload = Workload {
    name: "power-safe-keyed",
    title: "Power-safe, keyed, 10,000 records/s",
    options: "--partitions 100 --keys 100000 --rate 10000 --linger-ms 1",
    figures: AT_FIXED_RATE,
    ..POWER_SAFE
};

const END_TO_END: Workload = Workload {
    name: "e2e",
    title: "Kill-safe, 20 MB/s to a consumer group",
    load: Load::EndToEnd,
    options: AT_20_MB_PER_S,
    figures: &[
        Figure::EndToEndP50Ms,
        Figure::EndToEndP99Ms,
        Figure::CpuMsPerMb,
    ],
    ..KILL_SAFE
};

const FETCH: Workload = Workload {
    name: "fetch",
    title: "Fetch",
    load: Load::Fetch,
    figures: &[Figure::FetchMbPerS, Figure::FetchCpuMsPerMb],
    ..KILL_SAFE
};

const LIBRDKAFKA: Workload = Workload {
    name: "librdkafka-kill-safe",
    title: "librdkafka, kill-safe",
    load: Load::Client(Client::Librdkafka),
    options: "--partitions 16 -X batch.size=131072 -X linger.ms=5",
    ..KILL_SAFE
};

const QUEUE: Workload = Workload {
    name: "queue",
    title: "Queue, kill-safe",
    load: Load::Queue,
    setup: Setup::Queues,
    options: "--partitions 1 --record-size 100 --batch-size 2048 -X max.poll.records=100",
    figures: &[Figure::AcceptedPerS, Figure::AcceptedCpuUs],
    ..KILL_SAFE
};

pub(super) const WORKLOADS: &[Workload] = &[
    Workload {
        is_default: true,
        ..POWER_SAFE
    },
    Workload {
        name: "power-safe-16k",
        title: "Power-safe, 16 KiB batches",
        class: AckClass::P,
        ..SMALL_BATCHES
    },
    Workload {
        name: "power-safe-1000",
        title: "Power-safe, 1,000 partitions",
        options: "--partitions 1000",
        // The first append to each partition is slow.
        ramp_share: 1.0,
        reference: Some(POWER_SAFE.name),
        ..POWER_SAFE
    },
    Workload {
        is_default: true,
        ..KILL_SAFE
    },
    SMALL_BATCHES,
    // It directly follows its reference, so that the host changes little between the two.
    Workload {
        name: "kill-safe-16k-acls",
        title: "Kill-safe, 16 KiB batches, 10,000 ACLs",
        setup: Setup::Acls,
        reference: Some(SMALL_BATCHES.name),
        ..SMALL_BATCHES
    },
    Workload {
        name: "kill-safe-tls",
        title: "Kill-safe, TLS",
        setup: Setup::Tls,
        ..KILL_SAFE
    },
    Workload {
        name: "kill-safe-100b",
        title: "Kill-safe, 100-byte records",
        options: "--partitions 16 --record-size 100",
        ..KILL_SAFE
    },
    Workload {
        name: "kill-safe-20mb",
        title: "Kill-safe, 20 MB/s",
        options: AT_20_MB_PER_S,
        figures: AT_FIXED_RATE,
        is_default: true,
        ..KILL_SAFE
    },
    Workload {
        name: "kill-safe-keyed",
        title: "Kill-safe, keyed, 20,000 records/s",
        options: "--partitions 100 --keys 100000 --rate 20000 --linger-ms 1",
        figures: AT_FIXED_RATE,
        ..KILL_SAFE
    },
    POWER_SAFE_KEYED,
    Workload {
        name: "replicated-keyed",
        title: "Power-safe, keyed, 10,000 records/s, three replicas",
        setup: Setup::Cluster,
        ..POWER_SAFE_KEYED
    },
    END_TO_END,
    FETCH,
    Workload {
        name: "fetch-tls",
        title: "Fetch, TLS",
        setup: Setup::Tls,
        ..FETCH
    },
    Workload {
        name: "java-round-robin",
        title: "Java client, round robin, 10,000 records/s",
        load: Load::Client(Client::Java),
        options: "--partitions 100 --spread --rate 10000",
        // Each run starts a JVM, which must compile the client.
        ramp_share: 2.0,
        figures: &[
            Figure::CpuMsPerMb,
            Figure::RecordP50Ms,
            Figure::RecordP99Ms,
            Figure::DiskBytesPerByte,
        ],
        ..KILL_SAFE
    },
    Workload {
        name: "librdkafka-round-robin",
        title: "librdkafka, round robin, 3,000 records/s",
        options: "--partitions 100 --spread --rate 3000",
        figures: &[Figure::CpuMsPerMb, Figure::DiskBytesPerByte],
        ..LIBRDKAFKA
    },
    LIBRDKAFKA,
    Workload {
        name: "librdkafka-100b",
        title: "librdkafka, kill-safe, 100-byte records",
        options: "--partitions 16 --record-size 100 -X batch.size=131072 -X linger.ms=5",
        ..LIBRDKAFKA
    },
    Workload {
        name: "librdkafka-power-safe",
        title: "librdkafka, power-safe",
        class: AckClass::P,
        ..LIBRDKAFKA
    },
    Workload {
        name: "librdkafka-backlog",
        title: "librdkafka, backlog",
        load: Load::Backlog,
        figures: &[
            Figure::FirstReadMbPerS,
            Figure::FirstReadCpuMsPerMb,
            Figure::SecondReadMbPerS,
            Figure::SecondReadCpuMsPerMb,
            Figure::ProduceAndReadCpuMsPerMb,
            Figure::DiskBytesPerByte,
        ],
        ..LIBRDKAFKA
    },
    Workload {
        name: "power-safe-single",
        title: "Power-safe, one record at a time",
        class: AckClass::P,
        ..ONE_RECORD
    },
    ONE_RECORD,
    QUEUE,
    Workload {
        name: "queue-power-safe",
        title: "Queue, power-safe",
        class: AckClass::P,
        setup: Setup::PowerSafeQueues,
        ..QUEUE
    },
    Workload {
        name: "queue-idle",
        title: "1,000 idle queue workers",
        load: Load::IdleWorkers,
        setup: Setup::IdleQueues,
        figures: &[Figure::ResidentExtraMb],
        ..KILL_SAFE
    },
    Workload {
        name: "idle",
        title: "Idle",
        load: Load::Idle,
        figures: &[Figure::IdleCpuPercent],
        ..KILL_SAFE
    },
];

impl Workload {
    pub(super) fn is_at_full_speed(&self) -> bool {
        self.figures.contains(&Figure::MbPerS)
    }

    /// Returns whether the workload runs `bench client`.
    pub(super) fn has_foreign_client(&self) -> bool {
        matches!(self.load, Load::Client(_) | Load::Backlog)
    }

    pub(super) fn has_disk_bytes(&self) -> bool {
        self.figures.contains(&Figure::DiskBytesPerByte)
    }

    /// Returns the arguments of `bench` for a run of `seconds`, or `None` if nothing runs.
    pub(super) fn command(&self, seconds: f64) -> Option<String> {
        let rounded = |seconds: f64| (seconds * 1e3).round() / 1e3;
        let (ramp, seconds) = (rounded(seconds * self.ramp_share), rounded(seconds));
        let timed = format!("--seconds {seconds} --warmup-seconds {ramp}");
        let filled = |records_per_second: f64| {
            let records = (seconds * records_per_second).round().max(1.0);
            let time_max = rounded(seconds * FILL_TIME_FACTOR);
            format!("--records {records} --seconds {time_max} --warmup-seconds 0")
        };
        let (subcommand, length) = match self.load {
            Load::Produce => ("produce", timed),
            Load::Fetch => ("produce --verify hot", filled(FETCHED_RECORDS_PER_SECOND)),
            Load::Queue => ("produce --verify queue", filled(QUEUED_RECORDS_PER_SECOND)),
            Load::IdleWorkers => return Some("groups workers".to_owned()),
            Load::Client(Client::Java) => ("client java", timed),
            Load::Client(Client::Librdkafka) => ("client librdkafka", timed),
            Load::Backlog => (
                "client librdkafka --read-twice",
                filled(FETCHED_RECORDS_PER_SECOND),
            ),
            Load::EndToEnd => ("e2e", timed),
            Load::Latency => {
                let count = |seconds: f64| (seconds * SINGLE_RECORDS_PER_SECOND).round();
                let (records, ramp) = (count(seconds).max(1.0), count(ramp));
                let length = format!("--records {records} --warmup-records {ramp}");
                ("latency", length)
            }
            Load::Idle => return None,
        };
        let (class, options) = (self.class.name(), self.options);
        Some(format!("{subcommand} --class {class} {options} {length}"))
    }
}

/// Returns the workloads that `names` select and those they refer to, in the order of the list.
pub(super) fn select(names: &[String], defaults_to_all: bool) -> Result<Vec<Workload>> {
    let names = names.iter().map(|name| name.trim());
    let names: Vec<&str> = names.filter(|name| !name.is_empty()).collect();
    let known: Vec<&str> = WORKLOADS.iter().map(|workload| workload.name).collect();
    if let Some(name) = names.iter().find(|it| **it != "all" && !known.contains(it)) {
        let known = known.join(", ");
        bail!("unknown workload `{name}`; choose `all` or from {known}");
    }
    let is_named = |workload: &Workload| match names.is_empty() {
        true => defaults_to_all || workload.is_default,
        false => names.contains(&"all") || names.contains(&workload.name),
    };
    let is_needed = |workload: &Workload| {
        let refers = |other: &Workload| other.reference == Some(workload.name) && is_named(other);
        is_named(workload) || WORKLOADS.iter().any(refers)
    };
    Ok(WORKLOADS.iter().copied().filter(is_needed).collect())
}

/// Returns the unmeasured runs that warm up a broker for `selected`, with the seconds of each.
///
/// Small batches come first, because a JIT compiler counts calls and not bytes. The fetch path and
/// the group coordinator get extra time if a selected workload uses them.
pub(super) fn warm_up(selected: &[Workload], seconds: f64) -> Vec<(Workload, f64)> {
    let uses = |load| selected.iter().any(|workload| workload.load == load);
    if selected.iter().all(|it| it.load == Load::IdleWorkers) {
        return Vec::new();
    }
    let mut steps = vec![(SMALL_BATCHES, 0.5), (POWER_SAFE, 0.25), (KILL_SAFE, 0.25)];
    if uses(Load::Latency) || uses(Load::EndToEnd) {
        steps.push((ONE_RECORD, 1.0));
    }
    if uses(Load::Queue) {
        steps.extend([(QUEUE, 0.125); 2]);
    }
    if uses(Load::Fetch) || uses(Load::Backlog) {
        steps.extend([(FETCH, 0.125); 2]);
    }
    if uses(Load::EndToEnd) {
        steps.push((END_TO_END, 0.25));
    }
    let step = |(mut workload, share): (Workload, f64)| {
        workload.ramp_share = 0.0;
        workload.figures = &[];
        (workload, share * seconds)
    };
    let steps = steps.into_iter().map(step);
    steps.filter(|(_, seconds)| *seconds > 0.0).collect()
}

//! The named workloads.

use anyhow::{Result, bail, ensure};

use super::client::Client;
use super::figures::Figure;
use super::scenarios::Scenario;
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
    Transactions,
    Commits,
    Members,
    Compaction,
    Scenario(Scenario),
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Workload {
    pub(super) name: &'static str,
    pub(super) title: &'static str,
    pub(super) load: Load,
    pub(super) class: AckClass,
    pub(super) setup: Setup,
    pub(super) options: &'static str,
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

const TRANSACTIONS: Workload = Workload {
    name: "transactions",
    title: "Transactions, kill-safe",
    load: Load::Transactions,
    setup: Setup::Coordinators,
    options: "--transaction-records 10 --record-size 100 --partitions 3 --spread",
    figures: &[Figure::TransactionsPerS, Figure::TransactionP99Ms],
    ..KILL_SAFE
};

const MANY_TRANSACTIONS: Workload = Workload {
    name: "transactions-16",
    title: "Transactions, kill-safe, 16 producers",
    options: "--transaction-records 10 --record-size 100 --partitions 3 --spread --producers 16",
    ..TRANSACTIONS
};

const COMMITS: Workload = Workload {
    name: "commits",
    title: "Offset commits, kill-safe",
    load: Load::Commits,
    setup: Setup::Coordinators,
    options: "--groups 64",
    figures: &[Figure::CommitsPerS, Figure::CommitP99Ms],
    ..KILL_SAFE
};

const COMPACTION: Workload = Workload {
    name: "compaction",
    title: "Compaction, kill-safe",
    load: Load::Compaction,
    options: "--megabytes 1000",
    figures: &[
        Figure::AloneP99Ms,
        Figure::CompactingP99Ms,
        Figure::CompactionS,
    ],
    ..COMMITS
};

const REPLICATED: Workload = Workload {
    name: "replicated",
    title: "Kill-safe, three replicas",
    setup: Setup::Cluster,
    options: "--partitions 18",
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
        options: "",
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
    Workload {
        name: "cold-backlog",
        title: "Backlog and restart",
        load: Load::Scenario(Scenario::ColdBacklog),
        setup: Setup::New,
        options: "--megabytes 1500",
        figures: &[
            Figure::FirstReadMbPerS,
            Figure::FirstReadCpuMsPerMb,
            Figure::SecondReadMbPerS,
            Figure::SecondReadCpuMsPerMb,
            Figure::FourReadersMbPerS,
            Figure::FourReadersCpuMsPerMb,
            Figure::ColdReadMbPerS,
            Figure::ColdReadCpuMsPerMb,
            Figure::AfterColdReadMbPerS,
            Figure::AfterColdReadCpuMsPerMb,
            Figure::KillSafeAloneP99Ms,
            Figure::KillSafeReadingP99Ms,
            Figure::PowerSafeAloneP99Ms,
            Figure::PowerSafeReadingP99Ms,
        ],
        ..KILL_SAFE
    },
    COMMITS,
    Workload {
        name: "commits-power-safe",
        title: "Offset commits, power-safe",
        class: AckClass::P,
        ..COMMITS
    },
    COMPACTION,
    Workload {
        name: "compaction-power-safe",
        title: "Compaction, power-safe",
        class: AckClass::P,
        ..COMPACTION
    },
    Workload {
        name: "group-members",
        title: "1,000 groups of 3 members",
        load: Load::Members,
        setup: Setup::New,
        options: "--groups 1000",
        figures: &[Figure::ResidentExtraMb],
        ..KILL_SAFE
    },
    Workload {
        name: "offsets-load",
        title: "A million committed offsets",
        load: Load::Scenario(Scenario::OffsetsLoad),
        setup: Setup::New,
        options: "--groups 10000",
        figures: &[Figure::EmptyStartS, Figure::OffsetsStartS],
        ..KILL_SAFE
    },
    TRANSACTIONS,
    MANY_TRANSACTIONS,
    Workload {
        name: "transactions-power-safe",
        title: "Transactions, power-safe",
        class: AckClass::P,
        ..TRANSACTIONS
    },
    Workload {
        name: "transactions-16-power-safe",
        title: "Transactions, power-safe, 16 producers",
        class: AckClass::P,
        ..MANY_TRANSACTIONS
    },
    REPLICATED,
    Workload {
        name: "replicated-power-safe",
        title: "Power-safe, three replicas",
        class: AckClass::P,
        ..REPLICATED
    },
    Workload {
        name: "replicated-transactions",
        title: "Transactions, kill-safe, three replicas",
        setup: Setup::Cluster,
        ..TRANSACTIONS
    },
    Workload {
        name: "replicated-transactions-16",
        title: "Transactions, kill-safe, 16 producers, three replicas",
        setup: Setup::Cluster,
        ..MANY_TRANSACTIONS
    },
    Workload {
        name: "replicated-transactions-power-safe",
        title: "Transactions, power-safe, three replicas",
        class: AckClass::P,
        setup: Setup::Cluster,
        ..TRANSACTIONS
    },
    Workload {
        name: "replicated-transactions-16-power-safe",
        title: "Transactions, power-safe, 16 producers, three replicas",
        class: AckClass::P,
        setup: Setup::Cluster,
        ..MANY_TRANSACTIONS
    },
    Workload {
        name: "failover",
        title: "kill -9 of one of three nodes",
        load: Load::Scenario(Scenario::Failover),
        setup: Setup::Failover,
        options: "--partitions 12 --rate 1000 --spread",
        figures: &[Figure::MedianPauseS, Figure::LongestPauseS],
        ..KILL_SAFE
    },
    Workload {
        name: "replicated-idle",
        title: "3,000 idle partitions, three replicas",
        load: Load::Scenario(Scenario::IdlePartitions),
        setup: Setup::NewCluster,
        options: "--partitions 3000",
        figures: &[Figure::NodeCpuPercent, Figure::NodeResidentMb],
        ..KILL_SAFE
    },
];

impl Workload {
    pub(super) fn is_at_full_speed(&self) -> bool {
        self.figures.contains(&Figure::MbPerS)
    }

    pub(super) fn has_foreign_client(&self) -> bool {
        matches!(
            self.load,
            Load::Client(_) | Load::Backlog | Load::Scenario(Scenario::ColdBacklog)
        )
    }

    /// Returns whether a run moves a number of records, however long that takes.
    pub(super) fn has_fixed_amount(&self) -> bool {
        matches!(
            self.load,
            Load::Fetch | Load::Queue | Load::Latency | Load::Backlog
        ) || self.load == Load::Scenario(Scenario::ColdBacklog)
    }

    /// Describes a run that has several steps.
    pub(super) fn steps(&self) -> Option<String> {
        match self.load {
            Load::Scenario(scenario) => Some(format!("{}: {}", scenario.describe(), self.options)),
            _ => None,
        }
    }

    pub(super) fn has_disk_bytes(&self) -> bool {
        self.figures.contains(&Figure::DiskBytesPerByte)
    }

    /// Returns the arguments of `bench` for a run of `seconds`, if the run is one command.
    pub(super) fn command(&self, seconds: f64) -> Option<String> {
        let rounded = |seconds: f64| (seconds * 1e3).round() / 1e3;
        let (ramp, seconds) = (rounded(seconds * self.ramp_share), rounded(seconds));
        let timed = format!("--seconds {seconds} --warmup-seconds {ramp}");
        let filled = |records_per_second: f64| {
            let records = (seconds * records_per_second).round().max(1.0);
            let time_max = rounded(seconds * FILL_TIME_FACTOR);
            format!("--records {records} --seconds {time_max} --warmup-seconds 0")
        };
        let (class, options) = (self.class.name(), self.options);
        let (subcommand, length) = match self.load {
            Load::Produce | Load::Transactions => ("produce", timed),
            Load::Fetch => ("produce --verify hot", filled(FETCHED_RECORDS_PER_SECOND)),
            Load::Queue => ("produce --verify queue", filled(QUEUED_RECORDS_PER_SECOND)),
            Load::IdleWorkers => return Some(format!("groups workers {options}").trim().into()),
            Load::Members => return Some(format!("groups members {options}")),
            Load::Commits => return Some(format!("groups commits {options} {timed}")),
            Load::Compaction => return Some(format!("groups compaction {options} {timed}")),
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
            Load::Idle | Load::Scenario(_) => return None,
        };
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

/// Applies the values of `--options`. A workload that several of them name runs once for each.
pub(super) fn with_options(selected: &[Workload], values: &[String]) -> Result<Vec<Workload>> {
    let values = values.iter().filter_map(|it| it.split_once('='));
    for (name, _) in values.clone() {
        let is_selected = selected.iter().any(|it| it.name == name);
        ensure!(is_selected, "--options: add `{name}` to --workloads");
    }
    let mut workloads = Vec::new();
    for workload in selected {
        let own = values.clone().filter(|(name, _)| *name == workload.name);
        if own.clone().next().is_none() {
            workloads.push(*workload);
        }
        // The texts are needed until the program ends.
        workloads.extend(own.zip(1..).map(|((name, options), number)| Workload {
            name: match number {
                1 => workload.name,
                _ => &*format!("{name}#{number}").leak(),
            },
            title: format!("{name} {options}").leak(),
            options: options.to_owned().leak(),
            ..*workload
        }));
    }
    Ok(workloads)
}

/// Returns the unmeasured runs that warm up a broker for `selected`, with the seconds of each.
///
/// Small batches come first, because a JIT compiler counts calls and not bytes. The fetch path and
/// the group coordinator get extra time if a selected workload uses them.
pub(super) fn warm_up(selected: &[Workload], seconds: f64) -> Vec<(Workload, f64)> {
    let uses = |load| selected.iter().any(|workload| workload.load == load);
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
    if uses(Load::Commits) {
        steps.push((COMMITS, 0.5));
    }
    if uses(Load::Transactions) {
        // Many producers without flushes give the compiler the most transactions in the time.
        steps.extend([(TRANSACTIONS, 0.25), (MANY_TRANSACTIONS, 4.0)]);
    }
    let step = |(mut workload, share): (Workload, f64)| {
        workload.ramp_share = 0.0;
        workload.figures = &[];
        (workload, share * seconds)
    };
    let steps = steps.into_iter().map(step);
    steps.filter(|(_, seconds)| *seconds > 0.0).collect()
}

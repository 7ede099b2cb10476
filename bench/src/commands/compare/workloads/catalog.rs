//! The named workloads. A title leaves out the mode, the replicas and the client.

use super::{AckClass, Client, Figure, Load, Scenario, Setup, Workload};
use crate::commands::compare::setup::FEW_SHARD_COUNT;

pub(in crate::commands::compare) const POWER_SAFE: Workload = Workload {
    name: "power-safe",
    title: "128 KiB batches",
    load: Load::Produce,
    class: AckClass::P,
    setup: Setup::Open,
    options: "--partitions 16",
    ramp_share: 1.0 / 3.0,
    figures: &[Figure::MbPerS, Figure::CpuMsPerMb, Figure::DiskBytesPerByte],
    reference: None,
    is_default: false,
    broker_rtt_ms: None,
    idle_partitions: None,
    uses_default_mode: false,
    steady: None,
    has_counts: false,
    shape: None,
};

pub(super) const KILL_SAFE: Workload = Workload {
    name: "kill-safe",
    class: AckClass::K,
    ..POWER_SAFE
};

pub(super) const SMALL_BATCHES: Workload = Workload {
    name: "kill-safe-16k",
    title: "16 KiB batches",
    options: "--partitions 16 --batch-size 16384",
    ..KILL_SAFE
};

pub(super) const ONE_RECORD: Workload = Workload {
    name: "kill-safe-single",
    title: "One record at a time",
    load: Load::Latency,
    options: "--record-size 100",
    figures: &[Figure::AcknowledgedP50Ms, Figure::AcknowledgedP99Ms],
    ..KILL_SAFE
};

const AT_20_MB_PER_S: &str = "--partitions 16 --rate 20MB/s";

const AT_FIXED_RATE: &[Figure] = &[
    Figure::BatchP50Ms,
    Figure::BatchP99Ms,
    Figure::CpuMsPerMb,
    Figure::RecordP50Ms,
    Figure::RecordP99Ms,
    Figure::DiskBytesPerByte,
];

const FIXED_RATE: Workload = Workload {
    name: "kill-safe-20mb",
    title: "20 MB/s",
    options: AT_20_MB_PER_S,
    figures: AT_FIXED_RATE,
    ..KILL_SAFE
};

const SMALL_RECORDS: Workload = Workload {
    name: "kill-safe-100b",
    title: "100-byte records",
    options: "--partitions 16 --record-size 100",
    ..KILL_SAFE
};

const POWER_SAFE_KEYED: Workload = Workload {
    name: "power-safe-keyed",
    title: "Keyed, 10,000 records/s",
    options: "--partitions 100 --keys 100000 --rate 10000 --linger-ms 1",
    figures: AT_FIXED_RATE,
    ..POWER_SAFE
};

pub(super) const END_TO_END: Workload = Workload {
    name: "e2e",
    title: "20 MB/s to a consumer group",
    load: Load::EndToEnd,
    options: AT_20_MB_PER_S,
    figures: &[
        Figure::EndToEndP50Ms,
        Figure::EndToEndP99Ms,
        Figure::CpuMsPerMb,
    ],
    ..KILL_SAFE
};

pub(super) const FETCH: Workload = Workload {
    name: "fetch",
    title: "Fetch",
    load: Load::Fetch,
    figures: &[Figure::FetchMbPerS, Figure::FetchCpuMsPerMb],
    ..KILL_SAFE
};

const LIBRDKAFKA: Workload = Workload {
    name: "librdkafka-kill-safe",
    load: Load::Client(Client::Librdkafka),
    options: "--partitions 16 -X batch.size=131072 -X linger.ms=5",
    ..KILL_SAFE
};

pub(in crate::commands::compare) const JAVA: Workload = Workload {
    name: "java-round-robin",
    title: "Round robin, 10,000 records/s",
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
};

pub(super) const QUEUE: Workload = Workload {
    name: "queue",
    title: "Queue",
    load: Load::Queue,
    setup: Setup::Queues,
    // With the default `fetch.max.bytes`, Kafka serves this backlog many times more slowly.
    options: "--partitions 1 --record-size 100 --batch-size 2048 -X max.poll.records=100 \
              -X fetch.max.bytes=65536",
    figures: &[Figure::AcceptedPerS, Figure::AcceptedCpuUs],
    ..KILL_SAFE
};

pub(super) const TRANSACTIONS: Workload = Workload {
    name: "transactions",
    title: "Transactions",
    load: Load::Transactions,
    setup: Setup::Coordinators,
    options: "--transaction-records 10 --record-size 100 --partitions 3 --spread",
    figures: &[Figure::TransactionsPerS, Figure::TransactionP99Ms],
    ..KILL_SAFE
};

pub(super) const MANY_TRANSACTIONS: Workload = Workload {
    name: "transactions-16",
    title: "Transactions, 16 producers",
    options: "--transaction-records 10 --record-size 100 --partitions 3 --spread --producers 16",
    ..TRANSACTIONS
};

pub(super) const COMMITS: Workload = Workload {
    name: "commits",
    title: "Offset commits",
    load: Load::Commits,
    setup: Setup::Coordinators,
    options: "--groups 64",
    figures: &[Figure::CommitsPerS, Figure::CommitP99Ms],
    ..KILL_SAFE
};

const COMPACTION: Workload = Workload {
    name: "compaction",
    title: "Compaction",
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
    setup: Setup::Cluster,
    options: "--partitions 18",
    ..KILL_SAFE
};

const LATENCY_AND_CPU: &[Figure] = &[
    Figure::BatchP50Ms,
    Figure::BatchP99Ms,
    Figure::RecordP50Ms,
    Figure::RecordP99Ms,
    Figure::CpuMsPerMb,
];

const TAIL: Workload = Workload {
    name: "tail-16",
    title: "A consumer on 16 partitions",
    options: "--partitions 16 --rate 500 --keys 100000 --linger-ms 1",
    figures: &[
        Figure::EndToEndP50Ms,
        Figure::EndToEndP99Ms,
        Figure::RecordP50Ms,
        Figure::CpuMsPerMb,
        Figure::ClientCpuMsPerMb,
    ],
    ..END_TO_END
};

const LIBRDKAFKA_TAIL: Workload = Workload {
    name: "librdkafka-tail",
    title: "A consumer on 1,000 partitions",
    options: "--partitions 1000 --spread --rate 500 --tail -X linger.ms=1",
    figures: &[Figure::CpuMsPerMb],
    ..LIBRDKAFKA
};

const FEW_SHARDS: Workload = Workload {
    name: "shards-8",
    title: "A consumer, 8 shards",
    setup: Setup::Shards(FEW_SHARD_COUNT),
    options: "--partitions 128 --rate 500 --keys 100000 --linger-ms 1",
    ..TAIL
};

const LZ4: Workload = Workload {
    name: "kill-safe-lz4",
    title: "lz4, 50,000 records/s",
    options: "--partitions 16 --rate 50000 --compression lz4 --compressibility 0.7",
    figures: LATENCY_AND_CPU,
    ..KILL_SAFE
};

const REPLICATED_KEYED: Workload = Workload {
    name: "replicated-5k",
    title: "Keyed, 5,000 records/s",
    options: "--partitions 100 --rate 5000 --keys 100000 --linger-ms 1",
    figures: LATENCY_AND_CPU,
    ..REPLICATED
};

const LIGHT: Workload = Workload {
    name: "replicated-light",
    title: "200 records/s",
    setup: Setup::EmptyCluster,
    options: "--partitions 3 --rate 200 --linger-ms 0",
    ramp_share: 1.0,
    ..REPLICATED_KEYED
};

const RELAYED: Workload = Workload {
    name: "relayed",
    title: "500 records/s, relayed",
    setup: Setup::Relayed,
    options: "--partitions 1 --rate 500 --linger-ms 0",
    ..REPLICATED_KEYED
};

const RELAYED_BULK: Workload = Workload {
    name: "relayed-bulk",
    title: "One partition, relayed",
    options: "--partitions 1 --producers 4 --batch-size 1000000",
    figures: &[Figure::MbPerS, Figure::CpuMsPerMb],
    ..RELAYED
};

const DEFAULTS: Workload = Workload {
    name: "defaults",
    uses_default_mode: true,
    figures: &[
        Figure::MbPerS,
        Figure::CpuMsPerMb,
        Figure::DiskBytesPerByte,
        Figure::BatchP99Ms,
    ],
    ..POWER_SAFE
};

const KEYED: Workload = Workload {
    name: "defaults-keyed",
    title: "Keyed, 16 KiB batches",
    options: "--partitions 100 --keys 100000 --batch-size 16384",
    ..DEFAULTS
};

pub(super) const IN_STEADY_STATE: &[Figure] = &[
    Figure::MbPerS,
    Figure::SlowestTenthMbPerS,
    Figure::CpuMsPerMb,
    Figure::DiskBytesPerByte,
    Figure::BatchP99Ms,
    Figure::BatchP999Ms,
    Figure::BatchP9999Ms,
    Figure::BatchMaxMs,
];

const PAUSE: Workload = Workload {
    name: "defaults-pause",
    title: "A consumer pauses for 60 MB",
    load: Load::EndToEnd,
    // One partition keeps the backlog on one shard, whatever their number.
    options: "--partitions 1 --rate 20MB/s --backlog 60M",
    figures: &[Figure::CpuMsPerMb, Figure::RecordP99Ms],
    ..DEFAULTS
};

const REPLAY: Workload = Workload {
    name: "replay",
    title: "Prepared requests, 128 KiB batches",
    load: Load::Replay,
    figures: &[
        Figure::MbPerS,
        Figure::CpuMsPerMb,
        Figure::MachineCpuMsPerMb,
        Figure::BatchP99Ms,
    ],
    ..DEFAULTS
};

/// Returns a load under a name that says no mode. Each broker then keeps its own.
const fn basic(name: &'static str, load: Workload) -> Workload {
    Workload {
        name,
        class: AckClass::P,
        uses_default_mode: true,
        ..load
    }
}

/// The loads that `--class`, `--replicas` and `--client` vary.
pub(in crate::commands::compare) const BASIC_WORKLOADS: &[Workload] = &[
    basic("produce", DEFAULTS),
    basic("produce-16k", SMALL_BATCHES),
    basic("produce-20mb", FIXED_RATE),
    basic("produce-100b", SMALL_RECORDS),
    basic("produce-keyed", KEYED),
    basic("single", ONE_RECORD),
    END_TO_END,
    FETCH,
    REPLAY,
    QUEUE,
    TRANSACTIONS,
    COMMITS,
    COMPACTION,
];
/// With one of those options, this many of them run by default.
pub(super) const DEFAULT_BASIC_COUNT: usize = 3;

/// What `all` selects without those options: combinations of them, and special loads.
pub(in crate::commands::compare) const WORKLOADS: &[Workload] = &[
    Workload {
        is_default: true,
        ..DEFAULTS
    },
    Workload {
        name: "defaults-16k",
        title: "16 KiB batches",
        options: SMALL_BATCHES.options,
        is_default: true,
        ..DEFAULTS
    },
    KEYED,
    Workload {
        name: "defaults-retention",
        title: "64 MiB segments",
        setup: Setup::Retention,
        options: "--partitions 16 --topic-config segment.bytes=67108864 \
                  --topic-config retention.bytes=134217728",
        steady: Some(None),
        figures: IN_STEADY_STATE,
        ..DEFAULTS
    },
    Workload {
        name: "defaults-single-100k",
        title: "100 KB at a time",
        load: Load::Latency,
        options: "--record-size 100000",
        figures: ONE_RECORD.figures,
        ..DEFAULTS
    },
    PAUSE,
    Workload {
        name: "defaults-pause-1g",
        title: "A consumer pauses for 1 GB",
        options: "--partitions 16 --rate 50000 --backlog 1G",
        ..PAUSE
    },
    Workload {
        name: "defaults-e2e-keyed",
        title: "Keyed, 20,000 records/s to a consumer",
        load: Load::EndToEnd,
        options: "--partitions 100 --keys 100000 --rate 20000 --linger-ms 1",
        figures: END_TO_END.figures,
        ..DEFAULTS
    },
    Workload {
        name: "defaults-replicated",
        setup: Setup::EmptyCluster,
        options: REPLICATED.options,
        ..DEFAULTS
    },
    REPLAY,
    Workload {
        name: "replay-100b",
        title: "Prepared requests, 100-byte records",
        options: "--partitions 16 --record-size 100",
        ..REPLAY
    },
    Workload {
        name: "replay-16k",
        title: "Prepared requests, 16 KiB batches, 100 partitions",
        options: "--partitions 100 --batch-size 16384",
        ..REPLAY
    },
    Workload {
        name: "replay-single",
        title: "Prepared requests, one record in each batch",
        options: "--partitions 100 --batch-size 1 --connections 4",
        ..REPLAY
    },
    Workload {
        name: "replay-replicated",
        setup: Setup::EmptyCluster,
        options: "--partitions 18 --connections 1",
        ..REPLAY
    },
    Workload {
        is_default: true,
        ..POWER_SAFE
    },
    Workload {
        name: "power-safe-16k",
        class: AckClass::P,
        ..SMALL_BATCHES
    },
    Workload {
        name: "power-safe-1000",
        title: "1,000 partitions",
        options: "--partitions 1000",
        // The first append to each partition is slow.
        ramp_share: 1.0,
        reference: Some(POWER_SAFE.name),
        ..POWER_SAFE
    },
    Workload {
        is_default: true,
        figures: DEFAULTS.figures,
        ..KILL_SAFE
    },
    SMALL_BATCHES,
    // It directly follows its reference, so that the host changes little between the two.
    Workload {
        name: "kill-safe-16k-acls",
        title: "16 KiB batches, 10,000 ACLs",
        setup: Setup::Acls,
        reference: Some(SMALL_BATCHES.name),
        ..SMALL_BATCHES
    },
    Workload {
        name: "kill-safe-tls",
        title: "TLS",
        setup: Setup::Tls,
        ..KILL_SAFE
    },
    SMALL_RECORDS,
    Workload {
        is_default: true,
        ..FIXED_RATE
    },
    Workload {
        name: "kill-safe-keyed",
        title: "Keyed, 20,000 records/s",
        options: "--partitions 100 --keys 100000 --rate 20000 --linger-ms 1",
        figures: AT_FIXED_RATE,
        ..KILL_SAFE
    },
    POWER_SAFE_KEYED,
    Workload {
        name: "replicated-keyed",
        setup: Setup::Cluster,
        ..POWER_SAFE_KEYED
    },
    LZ4,
    Workload {
        name: "kill-safe-zstd",
        title: "zstd, 50,000 records/s",
        options: "--partitions 16 --rate 50000 --compression zstd --compressibility 0.7",
        ..LZ4
    },
    END_TO_END,
    Workload {
        name: "e2e-keyed",
        title: "Keyed, 10,000 records/s to four consumers",
        options: "--partitions 100 --rate 10000 --consumers 4 --keys 100000 --linger-ms 1",
        ..TAIL
    },
    TAIL,
    Workload {
        name: "tail-1000",
        title: "A consumer on 1,000 partitions",
        options: "--partitions 1000 --rate 500 --keys 100000 --linger-ms 1",
        ramp_share: 1.0,
        ..TAIL
    },
    FEW_SHARDS,
    Workload {
        name: "shards-32",
        title: "A consumer, 32 shards",
        setup: Setup::Shards(32),
        reference: Some(FEW_SHARDS.name),
        ..FEW_SHARDS
    },
    FETCH,
    Workload {
        name: "fetch-tls",
        title: "Fetch, TLS",
        setup: Setup::Tls,
        ..FETCH
    },
    JAVA,
    Workload {
        name: "librdkafka-round-robin",
        title: "Round robin, 3,000 records/s",
        options: "--partitions 100 --spread --rate 3000",
        figures: &[Figure::CpuMsPerMb, Figure::DiskBytesPerByte],
        ..LIBRDKAFKA
    },
    Workload {
        name: "java-tail",
        load: Load::Client(Client::Java),
        ramp_share: 2.0,
        ..LIBRDKAFKA_TAIL
    },
    LIBRDKAFKA_TAIL,
    LIBRDKAFKA,
    Workload {
        name: "librdkafka-100b",
        title: "100-byte records",
        options: "--partitions 16 --record-size 100 -X batch.size=131072 -X linger.ms=5",
        ..LIBRDKAFKA
    },
    Workload {
        name: "librdkafka-power-safe",
        class: AckClass::P,
        ..LIBRDKAFKA
    },
    Workload {
        name: "librdkafka-backlog",
        title: "Backlog",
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
        class: AckClass::P,
        ..ONE_RECORD
    },
    ONE_RECORD,
    QUEUE,
    Workload {
        name: "queue-power-safe",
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
        class: AckClass::P,
        ..COMMITS
    },
    COMPACTION,
    Workload {
        name: "compaction-power-safe",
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
        class: AckClass::P,
        ..TRANSACTIONS
    },
    Workload {
        name: "transactions-16-power-safe",
        class: AckClass::P,
        ..MANY_TRANSACTIONS
    },
    REPLICATED,
    Workload {
        name: "replicated-power-safe",
        class: AckClass::P,
        ..REPLICATED
    },
    REPLICATED_KEYED,
    Workload {
        name: "replicated-5k-power-safe",
        class: AckClass::P,
        ..REPLICATED_KEYED
    },
    Workload {
        name: "replicated-e2e",
        title: "1,000 records/s to a consumer",
        setup: Setup::GroupCluster,
        options: "--partitions 1 --rate 1000 --linger-ms 0",
        ..TAIL
    },
    LIGHT,
    Workload {
        name: "replicated-light-idle",
        idle_partitions: Some(3000),
        reference: Some(LIGHT.name),
        ..LIGHT
    },
    RELAYED,
    Workload {
        name: "relayed-delay",
        broker_rtt_ms: Some(20),
        reference: Some(RELAYED.name),
        ..RELAYED
    },
    RELAYED_BULK,
    Workload {
        name: "relayed-bulk-delay",
        broker_rtt_ms: Some(20),
        reference: Some(RELAYED_BULK.name),
        ..RELAYED_BULK
    },
    Workload {
        name: "shard-leaders",
        title: "Leaders of 36 partitions on three nodes",
        load: Load::Scenario(Scenario::ShardLeaders),
        setup: Setup::ShardedCluster,
        options: "--partitions 36",
        figures: &[Figure::ShardLeadersMax, Figure::ShardLeadersMean],
        ..KILL_SAFE
    },
    Workload {
        name: "replicated-transactions",
        setup: Setup::Cluster,
        ..TRANSACTIONS
    },
    Workload {
        name: "replicated-transactions-16",
        setup: Setup::Cluster,
        ..MANY_TRANSACTIONS
    },
    Workload {
        name: "replicated-transactions-power-safe",
        class: AckClass::P,
        setup: Setup::Cluster,
        ..TRANSACTIONS
    },
    Workload {
        name: "replicated-transactions-16-power-safe",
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

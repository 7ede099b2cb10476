//! The tables and totals of one response.

use ringlog_node_cli::terminal::escapes::escape_control;
use ringlog_protocol::Api;
use ringlog_protocol::metrics::{
    ACTIVITY_INTERVAL, Activity, ShardActivity, Stage, StageActivity, TOTAL_STAGE, Traffic,
};

use super::table::Kind::{Bar, Name, Number, Text};
use super::table::{Cell, Column, Table, age_text, number_text};

/// A core that is busy for this share of the time is highlighted.
const BUSY_SHARE: f64 = 0.9;

const CORE_COLUMNS: &[Column] = &[
    ("CORE", Text),
    ("CPU", Number),
    ("", Bar),
    ("REQ/s", Number),
    ("STALLS", Number),
    ("DELAY", Number),
    ("DISK Q", Number),
    ("WAKE/s", Number),
    ("MSG/s", Number),
    ("CONNS", Number),
    ("PARTS", Number),
    ("FOLDED", Number),
];

const PARTITION_COLUMNS: &[Column] = &[
    ("TOPIC", Name),
    ("PART", Text),
    ("TOTAL B/s", Number),
    ("IN B/s", Number),
    ("OUT B/s", Number),
    ("REC/s", Number),
    ("CORE", Text),
];

const CONNECTION_COLUMNS: &[Column] = &[
    ("CLIENT", Name),
    ("TOTAL B/s", Number),
    ("IN B/s", Number),
    ("OUT B/s", Number),
    ("REQ/s", Number),
    ("CORE", Text),
    ("ADDRESS", Text),
];

const CREATOR_COLUMNS: &[Column] = &[
    ("NEW", Text),
    ("BY", Text),
    ("NAME", Name),
    ("RECENT", Number),
    ("SHARE", Number),
];

const STAGE_COLUMNS: &[Column] = &[
    ("STAGE", Name),
    ("P99", Number),
    ("P50", Number),
    ("MAX", Number),
    ("COUNT", Number),
];

const DISK_COLUMNS: &[Column] = &[
    ("CORE", Text),
    ("DISK Q", Number),
    ("WRITE B/s", Number),
    ("READ B/s", Number),
    ("WRITE P99", Number),
    ("FLUSH/s", Number),
    ("FLUSH P99", Number),
    ("UNWRITTEN", Number),
    ("IN FLIGHT", Number),
    ("BG WAITING", Number),
];

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Section {
    Cores,
    Partitions,
    Connections,
    Stages,
    /// The stages that delay Produce and Fetch requests.
    SlowestStages,
    Disk,
    Creators,
}

impl Section {
    /// Returns the titles of the columns to sort by, the default first.
    pub(super) fn orders(self) -> &'static [&'static str] {
        match self {
            Section::Cores => &["CORE", "CPU", "REQ/s", "DELAY", "WAKE/s"],
            Section::Partitions => &["TOTAL B/s", "IN B/s", "OUT B/s", "REC/s"],
            Section::Connections => &["TOTAL B/s", "IN B/s", "OUT B/s", "REQ/s"],
            Section::Stages => &["STAGE", "P99", "MAX", "COUNT"],
            Section::SlowestStages => &["P99"],
            Section::Disk => &["CORE", "DISK Q", "WRITE B/s", "READ B/s", "FLUSH P99"],
            Section::Creators => &["RECENT", "SHARE", "NEW"],
        }
    }

    /// Builds the table. `order` counts through [`Section::orders`] and wraps around.
    pub(super) fn table(self, activity: &Activity, order: usize) -> Table {
        let shards = activity.shards.iter().enumerate();
        let stages = activity.stages.iter();
        let (columns, rows) = match self {
            Section::Cores => (CORE_COLUMNS, shards.map(core_row).collect()),
            Section::Partitions => (PARTITION_COLUMNS, partition_rows(activity)),
            Section::Connections => (CONNECTION_COLUMNS, connection_rows(activity)),
            Section::Stages => (STAGE_COLUMNS, stages.map(stage_row).collect()),
            Section::SlowestStages => {
                let delays = stages.filter(|stage| is_delay(stage));
                (STAGE_COLUMNS, delays.map(stage_row).collect())
            }
            Section::Disk => (DISK_COLUMNS, shards.map(disk_row).collect()),
            Section::Creators => (CREATOR_COLUMNS, creator_rows(activity)),
        };
        let order = self.orders()[order % self.orders().len()];
        let mut table = Table {
            columns,
            rows,
            order,
        };
        table.sort(order);
        table
    }
}

/// Excludes the wait that a consumer asks for, which would always come first.
fn is_delay(stage: &StageActivity) -> bool {
    let includes_wait = [TOTAL_STAGE, Stage::WaitRecords.name()].contains(&&*stage.stage);
    stage.api == Api::Produce.name() || (stage.api == Api::Fetch.name() && !includes_wait)
}

fn seconds(shard: &ShardActivity) -> f64 {
    shard.interval_us.max(1) as f64 / 1e6
}

fn cpu_share(shard: &ShardActivity) -> f64 {
    // The kernel updates a running thread's time at its ticks, so the share can exceed 1 slightly.
    (shard.cpu_us as f64 / 1e6 / seconds(shard)).min(1.0)
}

fn disk_queue(shard: &ShardActivity) -> f64 {
    shard.disk.operation_time_us as f64 / 1e6 / seconds(shard)
}

fn core_row((index, shard): (usize, &ShardActivity)) -> Vec<Cell> {
    let rate = |count: u64| Cell::number(count as f64 / seconds(shard));
    let cpu = || Cell::percent(cpu_share(shard)).alarming_if(cpu_share(shard) >= BUSY_SHARE);
    vec![
        Cell::text(index),
        cpu(),
        cpu(),
        rate(shard.requests),
        Cell::number(shard.stalls as f64).alarming_if(shard.stalls > 0),
        Cell::time(Some(shard.stall_max_us)).alarming_if(shard.stalls > 0),
        Cell::decimal(disk_queue(shard)),
        rate(shard.wakeups),
        rate(shard.mesh_messages),
        Cell::number(shard.connections as f64),
        Cell::number(shard.partitions as f64),
        Cell::number(shard.folded_partitions as f64),
    ]
}

fn disk_row((index, shard): (usize, &ShardActivity)) -> Vec<Cell> {
    let rate = |count: u64| Cell::number(count as f64 / seconds(shard));
    let disk = &shard.disk;
    let [write_p99, flush_p99] =
        [disk.writes, disk.flushes].map(|it| Cell::time((it.count > 0).then_some(it.p99_us)));
    vec![
        Cell::text(index),
        Cell::decimal(disk_queue(shard)),
        rate(disk.written_bytes),
        rate(disk.read_bytes),
        write_p99,
        rate(disk.flushes.count),
        flush_p99,
        Cell::number(disk.unwritten_bytes as f64),
        Cell::number(disk.commit_depth as f64),
        Cell::number(disk.background_waiting as f64),
    ]
}

fn stage_row(stage: &StageActivity) -> Vec<Cell> {
    vec![
        Cell::text(format!("{} {}", stage.api, stage.stage)),
        Cell::time(Some(stage.time.p99_us)),
        Cell::time(Some(stage.time.p50_us)),
        Cell::time(Some(stage.time.max_us)),
        Cell::number(stage.time.count as f64),
    ]
}

/// Returns the four rates and the core.
fn traffic_cells(activity: &Activity, shard: usize, traffic: Traffic) -> [Cell; 5] {
    let measured = activity.shards.get(shard).map(seconds);
    let seconds = measured.unwrap_or(ACTIVITY_INTERVAL.as_secs_f64());
    let rate = |count: u64| Cell::number(count as f64 / seconds);
    [
        rate(traffic.bytes_in.saturating_add(traffic.bytes_out)),
        rate(traffic.bytes_in),
        rate(traffic.bytes_out),
        rate(traffic.count),
        Cell::text(shard),
    ]
}

fn partition_rows(activity: &Activity) -> Vec<Vec<Cell>> {
    let rows = activity.partitions.iter().map(|it| {
        let mut row = vec![Cell::text(&it.topic), Cell::text(it.partition)];
        row.extend(traffic_cells(activity, it.shard, it.traffic()));
        row
    });
    rows.collect()
}

fn connection_rows(activity: &Activity) -> Vec<Vec<Cell>> {
    let rows = activity.connections.iter().map(|it| {
        let id = Some(&*it.client_id).filter(|id| !id.is_empty());
        let mut row = vec![Cell::text(id.unwrap_or("-"))];
        row.extend(traffic_cells(activity, it.shard, it.traffic()));
        row.push(Cell::text(&it.client_address));
        row
    });
    rows.collect()
}

fn creator_rows(activity: &Activity) -> Vec<Vec<Cell>> {
    let rows = activity.creators.iter().map(|it| {
        vec![
            Cell::text(&it.kind),
            Cell::text(&it.by),
            Cell::text(if it.name.is_empty() {
                "-"
            } else {
                it.name.as_str()
            }),
            Cell::number(it.count as f64),
            Cell::percent(it.count as f64 / it.total.max(1) as f64),
        ]
    });
    rows.collect()
}

/// The figures of the whole broker. Rates are per second.
#[derive(Clone, Copy, Debug)]
pub(super) struct Totals {
    /// The mean of the cores, from 0 to 1.
    pub(super) cpu_share: f64,
    pub(super) bytes_in: f64,
    pub(super) bytes_out: f64,
    records: f64,
    requests: f64,
    pub(super) produce_p99_us: Option<u64>,
}

impl Totals {
    pub(super) fn new(activity: &Activity) -> Totals {
        let shards = &activity.shards;
        let rate = |count: fn(&ShardActivity) -> u64| -> f64 {
            shards.iter().map(|it| count(it) as f64 / seconds(it)).sum()
        };
        let mut stages = activity.stages.iter();
        let produce = stages.find(|it| it.api == Api::Produce.name() && it.stage == TOTAL_STAGE);
        Totals {
            cpu_share: shards.iter().map(cpu_share).sum::<f64>() / shards.len().max(1) as f64,
            bytes_in: rate(|it| it.received_bytes),
            bytes_out: rate(|it| it.sent_bytes),
            records: rate(|it| it.produced_records),
            requests: rate(|it| it.requests),
            produce_p99_us: produce.map(|it| it.time.p99_us),
        }
    }

    pub(super) fn text(&self) -> String {
        format!(
            "CPU {:.0}%   in {} B/s   out {} B/s   {} records/s   {} requests/s",
            self.cpu_share * 100.0,
            number_text(self.bytes_in),
            number_text(self.bytes_out),
            number_text(self.records),
            number_text(self.requests),
        )
    }
}

/// Returns the node's ID, version and uptime.
pub(super) fn node_text(activity: &Activity) -> String {
    format!(
        "node {}   version {}   up {}",
        activity.node_id,
        escape_control(&activity.version),
        age_text(activity.uptime_ms / 1000)
    )
}

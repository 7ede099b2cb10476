//! How topics are printed: as Kafka's topic tool does, as a table, or as lines of JSON.

use std::io::{Result, Write};

use ringlog_client::client::{PartitionView, TopicView};
use ringlog_node_cli::terminal::text::{or_dash, write_table};
use ringlog_protocol::types::{NodeId, TopicPartition};
use serde_json::{Value, json};

use super::offsets::Offsets;
use super::sizes::Sizes;

const PARTITION_TITLES: [&str; 8] = [
    "TOPIC",
    "PARTITION",
    "LEADER",
    "REPLICAS",
    "ISR",
    "LOG-START-OFFSET",
    "HIGH-WATERMARK",
    "BYTES",
];

/// These follow if any listed topic is tiered.
const TIERED_TITLES: [&str; 2] = ["LOCAL-LOG-START-OFFSET", "REMOTE-BYTES"];

/// The cells of one partition.
pub(super) struct PartitionRow {
    cells: [String; 8],
    tiered_cells: Option<[String; 2]>,
}

/// The optional parts of a topic's description.
pub(super) struct Details<'a> {
    pub(super) sizes: Option<&'a Sizes>,
    pub(super) offsets: Option<Offsets>,
}

pub(super) fn list_table(out: &mut impl Write, topics: &[TopicView]) -> Result<()> {
    let titles = [
        "TOPIC",
        "PARTITIONS",
        "REPLICAS",
        "UNDER-REPLICATED",
        "OFFLINE",
    ];
    let rows = topics.iter().map(|topic| {
        let partitions = || topic.partitions.iter();
        let under_replicated = partitions().filter(|it| it.isr.len() < it.replicas.len());
        let offline = partitions().filter(|it| it.leader.is_none());
        [
            topic.name.to_string(),
            topic.partitions.len().to_string(),
            replication_factor(topic).to_string(),
            under_replicated.count().to_string(),
            offline.count().to_string(),
        ]
    });
    write_table(out, titles, rows)
}

pub(super) fn partition_table(out: &mut impl Write, rows: Vec<PartitionRow>) -> Result<()> {
    if rows.iter().all(|it| it.tiered_cells.is_none()) {
        return write_table(out, PARTITION_TITLES, rows.into_iter().map(|it| it.cells));
    }
    let rows = rows.into_iter().map(|row| {
        let dashes = || TIERED_TITLES.map(|_| "-".to_owned());
        joined(row.cells, row.tiered_cells.unwrap_or_else(dashes))
    });
    write_table(out, joined(PARTITION_TITLES, TIERED_TITLES), rows)
}

fn joined<T>(first: [T; 8], second: [T; 2]) -> [T; 10] {
    let mut cells = first.into_iter().chain(second);
    std::array::from_fn(|_| cells.next().expect("the lengths add up"))
}

pub(super) fn partition_rows(topic: &TopicView, details: &Details<'_>) -> Vec<PartitionRow> {
    let is_tiered = details.offsets.as_ref().is_some_and(|it| it.is_tiered);
    let rows = topic.partitions.iter().map(|partition| {
        let range = details
            .offsets
            .as_ref()
            .map(|it| it.of(partition.partition));
        let range = range.unwrap_or_default();
        let tiered_cells = is_tiered.then(|| {
            let size = details
                .sizes
                .and_then(|it| it.remote_size(&of(topic, partition)));
            [or_dash(range.local_log_start_offset), or_unknown(size)]
        });
        let cells = [
            topic.name.to_string(),
            partition.partition.to_string(),
            or_dash(partition.leader),
            nodes(&partition.replicas),
            or_dash(Some(nodes(&partition.isr)).filter(|it| !it.is_empty())),
            or_dash(range.log_start_offset),
            or_dash(range.high_watermark),
            or_dash(details.sizes.map(|it| sizes_text(topic, partition, it))),
        ];
        PartitionRow {
            cells,
            tiered_cells,
        }
    });
    rows.collect()
}

/// One topic of a list.
pub(super) fn list_line(out: &mut impl Write, topic: &TopicView, is_json: bool) -> Result<()> {
    if is_json {
        writeln!(out, "{}", head(topic))
    } else {
        writeln!(out, "{}", topic.name)
    }
}

/// Prints a topic with its partitions. A topic with an error appears only in JSON.
pub(super) fn describe(
    out: &mut impl Write,
    topic: &TopicView,
    details: &Details<'_>,
    is_json: bool,
) -> Result<()> {
    if is_json {
        return writeln!(out, "{}", whole(topic, details));
    }
    if topic.error.is_error() {
        return Ok(());
    }
    write!(
        out,
        "Topic: {}\tTopicId: {}\tPartitionCount: {}\tReplicationFactor: {}",
        topic.name,
        topic.topic_id,
        topic.partitions.len(),
        replication_factor(topic),
    )?;
    if let Some(sizes) = details.sizes {
        write!(out, "\tSize: {}", topic_size(topic, sizes))?;
    }
    let remote_sizes = details.sizes.filter(|it| it.is_tiered(&topic.name));
    if let Some(sizes) = remote_sizes {
        write!(
            out,
            "\tRemoteSize: {}",
            or_unknown(remote_size(topic, sizes))
        )?;
    }
    writeln!(out)?;
    for partition in &topic.partitions {
        let leader = partition.leader.map(|leader| leader.to_string());
        write!(
            out,
            "\tPartition: {}\tLeader: {}\tReplicas: {}\tIsr: {}",
            partition.partition,
            leader.as_deref().unwrap_or("none"),
            nodes(&partition.replicas),
            nodes(&partition.isr),
        )?;
        if let Some(sizes) = details.sizes {
            write!(out, "\tSize: {}", sizes_text(topic, partition, sizes))?;
        }
        if let Some(sizes) = remote_sizes {
            let size = sizes.remote_size(&of(topic, partition));
            write!(out, "\tRemoteSize: {}", or_unknown(size))?;
        }
        if let Some(offsets) = &details.offsets {
            let range = offsets.of(partition.partition);
            let (start, end) = (
                or_dash(range.log_start_offset),
                or_dash(range.high_watermark),
            );
            write!(out, "\tLogStartOffset: {start}\tHighWatermark: {end}")?;
            if offsets.is_tiered {
                let local_start = or_dash(range.local_log_start_offset);
                write!(out, "\tLocalLogStartOffset: {local_start}")?;
            }
        }
        writeln!(out)?;
    }
    Ok(())
}

fn head(topic: &TopicView) -> Value {
    if topic.error.is_error() {
        return json!({ "topic": &*topic.name, "error": topic.error.to_string() });
    }
    json!({
        "topic": &*topic.name,
        "topic_id": topic.topic_id.to_string(),
        "is_internal": topic.is_internal,
        "partition_count": topic.partitions.len(),
        "replication_factor": replication_factor(topic),
    })
}

fn whole(topic: &TopicView, details: &Details<'_>) -> Value {
    let mut object = head(topic);
    if topic.error.is_error() {
        return object;
    }
    if let Some(sizes) = details.sizes {
        object["size_bytes"] = json!(topic_size(topic, sizes));
    }
    let remote_sizes = details.sizes.filter(|it| it.is_tiered(&topic.name));
    if let Some(sizes) = remote_sizes {
        object["remote_size_bytes"] = json!(remote_size(topic, sizes));
    }
    let partitions = topic.partitions.iter().map(|partition| {
        let mut described = json!({
            "partition": partition.partition,
            "leader": partition.leader,
            "leader_epoch": partition.leader_epoch,
            "replicas": partition.replicas,
            "isr": partition.isr,
        });
        if partition.error.is_error() {
            described["error"] = json!(partition.error.to_string());
        }
        if let Some(sizes) = details.sizes {
            described["sizes"] = sizes_json(topic, partition, sizes);
        }
        if let Some(sizes) = remote_sizes {
            described["remote_size_bytes"] = json!(sizes.remote_size(&of(topic, partition)));
        }
        if let Some(offsets) = &details.offsets {
            let range = offsets.of(partition.partition);
            described["log_start_offset"] = json!(range.log_start_offset);
            described["high_watermark"] = json!(range.high_watermark);
            if offsets.is_tiered {
                described["local_log_start_offset"] = json!(range.local_log_start_offset);
            }
        }
        described
    });
    object["partitions"] = partitions.collect();
    object
}

fn replication_factor(topic: &TopicView) -> usize {
    let first = topic.partitions.first();
    first.map_or(0, |first| first.replicas.len())
}

/// Returns the total size of all known replicas, in bytes.
fn topic_size(topic: &TopicView, sizes: &Sizes) -> u64 {
    let replicas = topic.partitions.iter().flat_map(|partition| {
        let of = of(topic, partition);
        let on_brokers = partition.replicas.iter();
        on_brokers.filter_map(move |&broker| Some(sizes.of(&of, broker)?.size))
    });
    replicas.sum()
}

/// Returns the bytes of a topic's remote segments, if those of every partition are known.
fn remote_size(topic: &TopicView, sizes: &Sizes) -> Option<u64> {
    let partitions = topic.partitions.iter();
    partitions.map(|it| sizes.remote_size(&of(topic, it))).sum()
}

fn or_unknown(size: Option<u64>) -> String {
    size.map_or("?".to_owned(), |size| size.to_string())
}

/// Each replica's size in the order of the replicas; `?` where it is not known.
fn sizes_text(topic: &TopicView, partition: &PartitionView, sizes: &Sizes) -> String {
    let of = of(topic, partition);
    let on_brokers = partition
        .replicas
        .iter()
        .map(|&broker| or_unknown(sizes.of(&of, broker).map(|placed| placed.size)));
    on_brokers.collect::<Vec<_>>().join(",")
}

fn sizes_json(topic: &TopicView, partition: &PartitionView, sizes: &Sizes) -> Value {
    let of = of(topic, partition);
    let on_brokers = partition.replicas.iter().map(|&broker| {
        let placed = sizes.of(&of, broker);
        json!({
            "broker": broker,
            "size_bytes": placed.map(|placed| placed.size),
            "log_dir": placed.map(|placed| &placed.log_dir),
        })
    });
    on_brokers.collect()
}

fn of(topic: &TopicView, partition: &PartitionView) -> TopicPartition {
    TopicPartition::new(&*topic.name, partition.partition)
}

fn nodes(nodes: &[NodeId]) -> String {
    let nodes: Vec<String> = nodes.iter().map(NodeId::to_string).collect();
    nodes.join(",")
}

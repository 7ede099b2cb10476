//! Prints a partition's result as text or JSON. Neither has keys, values or headers.

use std::io::{Result, Write};

use ringlog_node_cli::terminal::escapes::escape_control;
use ringlog_node_cli::terminal::text::{or_dash, write_table};
use ringlog_protocol::types::{Offset, Timestamp, TopicPartition, date_time_text};
use serde_json::{Value, json};

use super::findings::{Difference, Status};
use super::scan::Report;
use crate::cluster::confirm::counted;
use crate::cluster::layout::id_list;

pub(super) fn to_json(key: &TopicPartition, report: &Report) -> Value {
    let findings = &report.findings;
    let skipped = findings.skipped.iter().map(|((reason, broker), skipped)| {
        let offsets = skipped.offsets.as_ref();
        json!({
            "reason": reason,
            "broker": broker,
            "first_offset": offsets.map(|it| it.start),
            "last_offset": offsets.map(|it| it.end - 1),
            "offset_count": offsets.map(|_| skipped.offset_count),
            "error": skipped.error,
        })
    });
    json!({
        "topic": &*key.topic,
        "partition": key.partition,
        "status": findings.status(),
        "leader": report.leader,
        "replicas": report.replicas,
        "local_log_start_offset": report.offsets.as_ref().map(|it| it.start),
        "high_watermark": report.offsets.as_ref().map(|it| it.end),
        "compared_offset_count": findings.compared_count,
        "differing_offset_count": findings.differing_count,
        "differences": findings.differences,
        "not_compared": Vec::from_iter(skipped),
    })
}

/// Writes nothing if all replicas were compared in full and are equal.
pub(super) fn write_text(
    out: &mut impl Write,
    key: &TopicPartition,
    report: &Report,
) -> Result<()> {
    let findings = &report.findings;
    let mut unlisted_count = findings.differing_count;
    let status = match findings.status() {
        Status::Equal if findings.skipped.is_empty() => return Ok(()),
        Status::Equal => "equal where compared".to_owned(),
        Status::Incomplete => "incomplete".to_owned(),
        Status::Different => format!("differs at {}", counted(unlisted_count as usize, "offset")),
    };
    let name = escape_control(&key.to_string());
    let (leader, replicas) = (or_dash(report.leader), id_list(&report.replicas));
    writeln!(
        out,
        "{name}: {status} (leader {leader}, replicas {replicas})"
    )?;
    for difference in &findings.differences {
        write_difference(out, difference)?;
        unlisted_count -= difference.last_offset - difference.first_offset + 1;
    }
    if unlisted_count > 0 {
        writeln!(
            out,
            "  and {}",
            counted(unlisted_count as usize, "later offset")
        )?;
    }
    for ((reason, broker), skipped) in &findings.skipped {
        let count = skipped.offset_count;
        let offsets = match &skipped.offsets {
            None => "all offsets".to_owned(),
            Some(it) if it.end - it.start == count => offsets_text(it.start, it.end - 1),
            Some(it) => format!("{count} of {}", offsets_text(it.start, it.end - 1)),
        };
        let broker = broker.map_or(String::new(), |id| format!(" on broker {id}"));
        let error = skipped.error.as_deref().map(escape_control);
        let error = error.map_or(String::new(), |it| format!(": {it}"));
        writeln!(
            out,
            "  {offsets} not compared{broker}: {}{error}",
            reason.text()
        )?;
    }
    Ok(())
}

fn write_difference(out: &mut impl Write, difference: &Difference) -> Result<()> {
    let offsets = offsets_text(difference.first_offset, difference.last_offset);
    let fields = Vec::from_iter(difference.fields.iter().copied()).join(", ");
    write!(out, "  {offsets}: different {fields}")?;
    if let Some(time) = difference.preceding_timestamp.and_then(time_text) {
        write!(out, "; preceding timestamp {time}")?;
    }
    writeln!(out)?;
    let titles = [
        "    BROKERS",
        "TIMESTAMP",
        "LEADER-EPOCH",
        "PRODUCER",
        "BASE-SEQUENCE",
        "BATCH-CRC",
    ];
    let rows = difference.copies.iter().map(|copy| {
        [
            format!("    {}", id_list(&copy.brokers)),
            or_dash(time_text(copy.timestamp)),
            copy.leader_epoch.to_string(),
            or_dash(copy.producer_id),
            or_dash(copy.base_sequence),
            copy.batch_crc.to_string(),
        ]
    });
    write_table(out, titles, rows)
}

fn time_text(timestamp: Timestamp) -> Option<String> {
    (timestamp >= 0).then(|| date_time_text(timestamp))
}

fn offsets_text(first: Offset, last: Offset) -> String {
    if first == last {
        format!("offset {first}")
    } else {
        format!("offsets {first}-{last}")
    }
}

//! `ringlog transaction describe`.

use std::io::Write;

use anyhow::Result;
use clap::Args;
use ringlog_client::client::{Admin, TransactionDescription};
use ringlog_io::Reactor;
use ringlog_node_cli::terminal::escapes::escape_control;
use ringlog_node_cli::terminal::output::Output;
use ringlog_node_cli::terminal::text::{Failures, or_dash, write_json};
use ringlog_protocol::types::Timestamp;
use serde_json::{Value, json};

#[derive(Args, Clone, Debug)]
pub(super) struct DescribeArgs {
    /// Transactional IDs to describe
    #[arg(required = true, value_name = "TRANSACTIONAL_ID")]
    ids: Vec<String>,
    /// Print one JSON object per ID
    #[arg(long)]
    json: bool,
}

pub(super) async fn run(
    admin: &Admin,
    args: &DescribeArgs,
    reactor: &Reactor,
    out: &mut Output,
) -> Result<()> {
    let mut failures = Failures::default();
    for id in &args.ids {
        match admin.describe_transaction(id).await {
            Ok(it) if args.json => write_json(out, &to_json(&it, reactor.wall_clock()))?,
            Ok(it) => write_text(out, &it, reactor.wall_clock())?,
            Err(error) => {
                let mut object = json!({ "transactional_id": id });
                failures.record(Some(error), &mut object);
                if args.json {
                    write_json(out, &object)?;
                }
            }
        }
    }
    failures.into_result()
}

/// Returns how long the transaction has been open, if it is open.
fn open_ms(described: &TransactionDescription, now: Timestamp) -> Option<i64> {
    let start = described
        .start_timestamp_ms
        .filter(|_| described.is_open())?;
    Some(now.saturating_sub(start).max(0))
}

fn to_json(described: &TransactionDescription, now: Timestamp) -> Value {
    let partitions = described.partitions.iter();
    let partitions = partitions.map(|it| json!({ "topic": &*it.topic, "partition": it.partition }));
    json!({
        "transactional_id": described.transactional_id,
        "state": described.state,
        "coordinator": described.coordinator,
        "producer_id": described.producer_id,
        "producer_epoch": described.producer_epoch,
        "timeout_ms": described.timeout.as_millis() as u64,
        "start_timestamp_ms": described.start_timestamp_ms,
        "open_ms": open_ms(described, now),
        "partitions": partitions.collect::<Value>(),
    })
}

fn write_text(out: &mut Output, described: &TransactionDescription, now: Timestamp) -> Result<()> {
    let partitions: Vec<_> = described
        .partitions
        .iter()
        .map(ToString::to_string)
        .collect();
    let partitions = Some(partitions.join(",")).filter(|it| !it.is_empty());
    let fields = [
        format!("TransactionalId: {}", described.transactional_id),
        format!("State: {}", described.state),
        format!("Coordinator: {}", described.coordinator),
        format!("ProducerId: {}", described.producer_id),
        format!("ProducerEpoch: {}", described.producer_epoch),
        format!("TimeoutMs: {}", described.timeout.as_millis()),
        format!("OpenMs: {}", or_dash(open_ms(described, now))),
        format!("Partitions: {}", or_dash(partitions)),
    ];
    Ok(writeln!(
        out,
        "{}",
        fields.map(|it| escape_control(&it)).join("\t")
    )?)
}

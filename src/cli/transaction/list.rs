//! `ringlog transaction list`.

use std::time::Duration;

use anyhow::Result;
use clap::Args;
use ringlog_client::client::{Admin, OpenTransaction, TransactionFilter};
use ringlog_node_cli::terminal::output::Output;
use ringlog_node_cli::terminal::text::{write_json, write_table};
use ringlog_node_cli::time_options::parse_milliseconds;
use serde_json::{Value, json};

const STATES: [&str; 7] = [
    "Empty",
    "Ongoing",
    "PrepareCommit",
    "PrepareAbort",
    "PrepareEpochFence",
    "CompleteCommit",
    "CompleteAbort",
];

#[derive(Args, Clone, Debug)]
pub(super) struct ListArgs {
    /// List only IDs in these states, separated by commas
    #[arg(long, value_delimiter = ',', ignore_case = true, value_parser = STATES)]
    state: Vec<String>,
    /// List only IDs whose latest transaction started longer ago, in milliseconds or such as 5m
    #[arg(long, value_name = "DURATION", value_parser = parse_milliseconds)]
    older_than: Option<u64>,
    /// List only the ID of this producer (repeatable)
    #[arg(long = "producer-id", value_name = "ID")]
    producer_ids: Vec<i64>,
    /// List only IDs that match this regular expression in full
    #[arg(long, value_name = "REGEX")]
    pattern: Option<String>,
    /// Search partitions for open transactions that no coordinator will end
    #[arg(long, conflicts_with_all = ["state", "older_than", "producer_ids", "pattern"])]
    hanging: bool,
    /// With --hanging, search only this topic
    #[arg(short, long, requires = "hanging")]
    #[arg(conflicts_with_all = ["state", "older_than", "producer_ids", "pattern"])]
    topic: Option<String>,
    /// Print one JSON object per line
    #[arg(long)]
    json: bool,
}

pub(super) async fn run(admin: &Admin, args: &ListArgs, out: &mut Output) -> Result<()> {
    if args.hanging {
        return list_hanging(admin, args, out).await;
    }
    let is_wanted = |state: &&str| args.state.iter().any(|it| it.eq_ignore_ascii_case(state));
    let mut filter = TransactionFilter::default();
    filter.states = STATES
        .into_iter()
        .filter(is_wanted)
        .map(str::to_owned)
        .collect();
    filter.producer_ids = args.producer_ids.clone();
    filter.older_than = args.older_than.map(Duration::from_millis);
    filter.id_pattern = args.pattern.clone();
    let listed = admin.list_transactions(&filter).await?;
    if args.json {
        for it in &listed {
            let object = json!({
                "transactional_id": it.transactional_id,
                "state": it.state,
                "producer_id": it.producer_id,
                "coordinator": it.coordinator,
            });
            write_json(out, &object)?;
        }
    } else if !listed.is_empty() {
        let rows = listed.into_iter().map(|it| {
            let (producer, node) = (it.producer_id.to_string(), it.coordinator.to_string());
            [it.transactional_id, it.state, producer, node]
        });
        write_table(
            out,
            ["TRANSACTIONAL-ID", "STATE", "PRODUCER-ID", "COORDINATOR"],
            rows,
        )?;
    }
    Ok(())
}

async fn list_hanging(admin: &Admin, args: &ListArgs, out: &mut Output) -> Result<()> {
    let open = admin.open_transactions(args.topic.as_deref()).await?;
    let hanging = admin.hanging_transactions(open).await?;
    if args.json {
        for transaction in &hanging {
            write_json(out, &open_json(transaction))?;
        }
    } else if !hanging.is_empty() {
        let titles = [
            "TOPIC",
            "PARTITION",
            "START-OFFSET",
            "PRODUCER-ID",
            "EPOCH",
            "LAST-TIMESTAMP",
        ];
        let rows = hanging.iter().map(|it| {
            [
                it.partition.topic.to_string(),
                it.partition.partition.to_string(),
                it.start_offset.to_string(),
                it.producer_id.to_string(),
                it.producer_epoch.to_string(),
                it.last_timestamp_ms.to_string(),
            ]
        });
        write_table(out, titles, rows)?;
    }
    Ok(())
}

pub(super) fn open_json(transaction: &OpenTransaction) -> Value {
    json!({
        "topic": &*transaction.partition.topic,
        "partition": transaction.partition.partition,
        "start_offset": transaction.start_offset,
        "producer_id": transaction.producer_id,
        "producer_epoch": transaction.producer_epoch,
        "last_timestamp_ms": transaction.last_timestamp_ms,
    })
}

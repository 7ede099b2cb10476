//! `ringlog transaction abort`.

use std::io::Write;

use anyhow::{Result, bail};
use clap::Args;
use ringlog_client::client::Admin;
use ringlog_node_cli::terminal::escapes::escape_control;
use ringlog_node_cli::terminal::output::Output;
use ringlog_node_cli::terminal::text::write_json;
use serde_json::json;

use super::list::open_json;

#[derive(Args, Clone, Debug)]
pub(super) struct AbortArgs {
    /// Fence the producer with this transactional ID, which aborts its ongoing transaction
    #[arg(value_name = "TRANSACTIONAL_ID", required_unless_present = "topic")]
    #[arg(conflicts_with_all = ["topic", "partition", "start_offset", "force"])]
    id: Option<String>,
    /// Topic of a hanging transaction, as `list --hanging` shows it
    #[arg(short, long, requires_all = ["partition", "start_offset"])]
    topic: Option<String>,
    /// Partition of the hanging transaction
    #[arg(short, long, value_parser = clap::value_parser!(i32).range(0..))]
    partition: Option<i32>,
    /// Offset of the hanging transaction's first record
    #[arg(long, value_name = "OFFSET", value_parser = clap::value_parser!(i64).range(0..))]
    start_offset: Option<i64>,
    /// Abort in this partition without checking that the transaction hangs; can break atomicity
    #[arg(long)]
    force: bool,
    /// Print the result as a JSON object
    #[arg(long)]
    json: bool,
}

pub(super) async fn run(admin: &Admin, args: &AbortArgs, out: &mut Output) -> Result<()> {
    let (object, sentence) = match (&args.id, &args.topic, args.partition, args.start_offset) {
        (Some(id), ..) => fence(admin, id).await?,
        (None, Some(topic), Some(partition), Some(start_offset)) => {
            abort_in_partition(admin, (topic, partition, start_offset), args.force).await?
        }
        _ => bail!("specify a transactional ID, or --topic, --partition and --start-offset"),
    };
    if args.json {
        write_json(out, &object)?
    } else {
        writeln!(out, "{}", escape_control(&sentence))?
    }
    Ok(())
}

async fn fence(admin: &Admin, id: &str) -> Result<(serde_json::Value, String)> {
    // The producer can still commit between these two calls, so the output claims no abort.
    let previous_state = admin.describe_transaction(id).await?.state;
    let fenced = admin.fence_producer(id).await?;
    let object = json!({
        "transactional_id": id,
        "previous_state": previous_state,
        "producer_id": fenced.producer_id,
        "producer_epoch": fenced.producer_epoch,
    });
    let sentence =
        format!("Fenced `{id}`, which was in state {previous_state}. It has no open transaction.");
    Ok((object, sentence))
}

async fn abort_in_partition(
    admin: &Admin,
    (topic, partition, start_offset): (&str, i32, i64),
    is_forced: bool,
) -> Result<(serde_json::Value, String)> {
    let open = admin
        .open_transaction(topic, partition, start_offset)
        .await?;
    let subject = format!(
        "the transaction at offset {start_offset} of {}",
        open.partition
    );
    if !is_forced
        && admin
            .hanging_transactions(vec![open.clone()])
            .await?
            .is_empty()
    {
        bail!(
            "{subject} does not hang, so aborting it in one partition would break its atomicity; \
             abort it by its transactional ID, which `ringlog transaction list --producer-id {}` \
             shows, or use --force",
            open.producer_id
        );
    }
    admin.abort_transaction(&open).await?;
    Ok((open_json(&open), format!("Aborted {subject}.")))
}

//! Creates the restored topic and waits for its partitions.

use std::io::Write;
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use ringlog_client::client::{Admin, ClientProperties, ClientRole, ConfigTarget, OffsetSpec};
use ringlog_config::{RESTORED_FROM, StoreLocation};
use ringlog_node_cli::terminal::escapes::escape_control;
use ringlog_node_cli::terminal::output::Output;
use ringlog_node_cli::terminal::text::{write_json, write_table};
use ringlog_protocol::types::{KafkaErrorCode, Offset, TopicId};
use ringlog_storage::remote::catalog::StoredTopic;
use serde_json::json;

use super::arguments::RestoreArgs;
use super::objects;
use super::plan::{self, Brokers, Plan};
use super::stored::{self, offsets};
use crate::client::session::{self, Session};

/// How long the leaders may take to read their manifests.
const READY_TIMEOUT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

const BORROWED: &str = "The restored topic only reads the stored objects:
  - A running original keeps them, and its retention still deletes them.
  - Records that were never uploaded are not restored.
  - The restored topic never deletes them, unless you restore with --take-over instead.";

const TAKEN_OVER: &str = "The restored topic takes over the stored objects:
  - The old cluster can no longer upload or delete them.
  - Records that were never uploaded are not restored.
  - Deleting the restored topic deletes the objects.";

pub(crate) fn run(args: &RestoreArgs, properties: &ClientProperties) -> Result<()> {
    let settings = args.store_settings()?;
    let catalog = stored::read(&settings, args.topic.as_deref())?;
    let Some(name) = &args.topic else {
        let mut out = Output::new();
        stored::list(&mut out, &catalog.topics, args.json)?;
        out.flush()?;
        return stored::check_readable(&catalog, None);
    };
    let chosen = stored::choose(catalog, name, args.topic_id)?;
    if !args.skip_object_check {
        objects::check(&settings, &chosen)?;
    }
    let shared = Arc::new((args.clone(), settings.location, chosen));
    session::run(properties, ClientRole::Admin, move |session| {
        let shared = Arc::clone(&shared);
        async move {
            let (args, store, chosen) = &*shared;
            restore(&session, args, store, chosen.clone()).await
        }
    })
}

async fn restore(
    session: &Session,
    args: &RestoreArgs,
    store: &StoreLocation,
    stored: StoredTopic,
) -> Result<()> {
    let (admin, now) = (Admin::new(&session.client), session.reactor.wall_clock());
    let unique = TopicId(std::array::from_fn(|_| session.reactor.random() as u8));
    let plan = Plan::new(stored, args, now, unique)?;
    let brokers = describe_brokers(&admin).await?;
    if !args.skip_store_check && !plan::check_store(store, &brokers)? {
        logging::warn!("cannot verify that the brokers use the store {store}");
    }
    create(&admin, &plan, true).await?;
    plan.check_min_isr(&brokers)?;
    if !args.allow_expiry {
        plan.check_retention(&brokers, now)?;
    }
    let mut ranges = Vec::from_iter(plan.partitions().map(|it| offsets(&plan.stored, it)));
    if !args.dry_run {
        if let Some(stopped) = session.signal.stopped("nothing was changed".to_owned()) {
            return Err(stopped.into());
        }
        create(&admin, &plan, false).await?;
        let starts = wait_for_starts(session, &admin, &plan).await;
        let starts = starts.with_context(|| {
            let warning = if args.take_over {
                "; deleting it would delete the objects"
            } else {
                ""
            };
            format!(
                "topic `{}` was created, but is not readable yet{warning}",
                plan.topic.name
            )
        })?;
        apply_starts(&mut ranges, &starts, args.allow_expiry);
    }
    let mut out = Output::new();
    report(&mut out, args, &plan, &ranges)?;
    Ok(out.flush()?)
}

async fn describe_brokers(admin: &Admin) -> Result<Brokers> {
    let (mut brokers, keys) = (Brokers::new(), plan::broker_keys());
    for &id in admin.describe_cluster().await?.brokers.keys() {
        let target = ConfigTarget::Broker(id);
        let entries = match admin.describe_configs(&target, Some(&keys)).await {
            Err(error)
                if error.broker_code() == Some(KafkaErrorCode::CLUSTER_AUTHORIZATION_FAILED) =>
            {
                return Ok(Brokers::new());
            }
            entries => entries?.into_iter(),
        };
        let values = entries.filter_map(|entry| Some((entry.name, entry.value?)));
        brokers.insert(id, values.collect());
    }
    Ok(brokers)
}

async fn create(admin: &Admin, plan: &Plan, validate_only: bool) -> Result<()> {
    let topics = std::slice::from_ref(&plan.topic);
    for topic in admin.create_topics(topics, validate_only).await? {
        match topic.result {
            Err(error) if error.broker_code() == Some(KafkaErrorCode::TOPIC_ALREADY_EXISTS) => {
                bail!(
                    "topic `{}` already exists; choose another name with --as",
                    topic.name
                )
            }
            result => result?,
        };
    }
    Ok(())
}

/// Returns the log start offset of each partition, which a leader knows once it has read the
/// partition's manifest.
async fn wait_for_starts(session: &Session, admin: &Admin, plan: &Plan) -> Result<Vec<Offset>> {
    let lookups = plan
        .partitions()
        .map(|it| (it, OffsetSpec::EarliestIfKnown));
    let (lookups, deadline) = (Vec::from_iter(lookups), Instant::now() + READY_TIMEOUT);
    loop {
        let starts = admin.list_offsets(&plan.topic.name, &lookups).await?;
        let missing_count = starts.iter().filter(|start| start.is_none()).count();
        if missing_count == 0 {
            return Ok(starts.into_iter().flatten().collect());
        }
        let state = format!("the leaders of {missing_count} partitions have not read the store");
        if let Some(stopped) = session.signal.stopped(state.clone()) {
            return Err(stopped.into());
        }
        if Instant::now() >= deadline {
            bail!("{state} within {READY_TIMEOUT:?}; they keep trying, and their logs say why");
        }
        session.reactor.sleep(POLL_INTERVAL).await;
    }
}

/// Replaces the stored start offsets with those that the leaders report.
fn apply_starts(ranges: &mut [Range<Offset>], starts: &[Offset], expects_expiry: bool) {
    let mut shortened_count = 0;
    for (range, &start) in ranges.iter_mut().zip(starts) {
        shortened_count += usize::from(start > range.start);
        range.start = start.min(range.end);
    }
    if shortened_count > 0 && !expects_expiry {
        logging::warn!(
            "{shortened_count} partitions start later than their manifests did; check that the \
             brokers use this store, and that the old cluster has stopped"
        );
    }
}

fn report(
    out: &mut Output,
    args: &RestoreArgs,
    plan: &Plan,
    ranges: &[Range<Offset>],
) -> Result<()> {
    let (name, stored) = (&plan.topic.name, &plan.stored);
    let mut configs = plan.topic.configs.clone();
    configs.remove(RESTORED_FROM);
    if args.json {
        let partitions = ranges.iter().enumerate().map(|(partition, range)| {
            json!({ "partition": partition, "start_offset": range.start, "end_offset": range.end })
        });
        let object = json!({
            "topic": name,
            "stored_topic": stored.name,
            "stored_topic_id": stored.topic_id.to_string(),
            "dry_run": args.dry_run,
            "take_over": args.take_over,
            "configs": configs,
            "partitions": Vec::from_iter(partitions),
        });
        return Ok(write_json(out, &object)?);
    }
    let verb = if args.dry_run {
        "Would restore"
    } else {
        "Restored"
    };
    let directory = escape_control(&stored.directory);
    writeln!(out, "{verb} topic `{name}` from {directory}")?;
    let configs = Vec::from_iter(configs.iter().map(|(key, value)| format!("{key}={value}")));
    writeln!(out, "Configs: {}", escape_control(&configs.join(",")))?;
    let rows = ranges.iter().zip(0..).map(|(range, partition)| {
        [partition, range.start, range.end].map(|number| number.to_string())
    });
    write_table(out, ["PARTITION", "START-OFFSET", "END-OFFSET"], rows)?;
    let consequences = if args.take_over { TAKEN_OVER } else { BORROWED };
    Ok(writeln!(out, "{consequences}")?)
}

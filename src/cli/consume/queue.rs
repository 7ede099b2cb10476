//! `ringlog consume --queue`: prints records as a member of a share group, and accepts the output.

use std::collections::VecDeque;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use futures_lite::future::or;
use ringlog_client::client::{
    AcknowledgeType, AcknowledgementMode, Admin, ClientProperties, ClientRole, ConfigEdit,
    ConsumerError, ShareConsumer, ShareConsumerOptions, ShareRecord, StartOffset,
};
use ringlog_node_cli::terminal::escapes::escape_control;

use super::output::{RecordOutput, check_reader};
use super::{ConsumeArgs, Start, ended_by_signal, outlast_outages};
use crate::client::session::{self, Session};
use crate::consume::record_format::RecordFormat;

/// How often an idle member checks for a signal and a closed pipe.
const POLL_TIMEOUT: Duration = Duration::from_millis(100);

const OFFSET_RESET: &str = "share.auto.offset.reset";

pub(super) fn run(
    args: &ConsumeArgs,
    group_id: &str,
    mut properties: ClientProperties,
    format: RecordFormat,
) -> Result<()> {
    let reset = match args.offset {
        None => None,
        Some(Start::At(StartOffset::Earliest)) => Some("earliest"),
        Some(Start::At(StartOffset::Latest)) => Some("latest"),
        Some(_) => bail!(
            "with --queue, --offset must be beginning or end; to move the group elsewhere, use \
             `ringlog group reset-offsets`"
        ),
    };
    properties.set("--queue", "group.id", group_id);
    let mut options =
        properties.share_consumer_options(ShareConsumerOptions::for_group(group_id))?;
    options.acknowledgement_mode = AcknowledgementMode::Explicit;
    let args = args.clone();
    session::run(&properties, ClientRole::Consumer, move |session| {
        let (args, options, format) = (args.clone(), options.clone(), format.clone());
        async move { consume(&session, &args, options, reset, &format).await }
    })
}

async fn consume(
    session: &Session,
    args: &ConsumeArgs,
    options: ShareConsumerOptions,
    reset: Option<&str>,
    format: &RecordFormat,
) -> Result<()> {
    if args.count == Some(0) {
        return Ok(());
    }
    args.find_partitions(session).await?;
    if let Some(reset) = reset {
        let edits = [(OFFSET_RESET.to_owned(), ConfigEdit::Set(reset.to_owned()))];
        let admin = Admin::new(&session.client);
        let altered = admin.alter_group_configs(&options.group_id, &edits, false);
        let context = || format!("--offset cannot set the group's {OFFSET_RESET}");
        altered.await.with_context(context)?;
    }
    let consumer = ShareConsumer::new(&session.client, options)?;
    consumer.subscribe(&args.topic_names())?;
    let printing = print_all(session, args, &consumer, format);
    let printed = or(printing, outlast_outages(session, args)).await;
    // Closing sends the remaining acceptances, and releases the records that were not written.
    match (printed, consumer.close().await) {
        (Err(error), Err(closing)) => {
            logging::warn!("{}", escape_control(&closing.to_string()));
            Err(error)
        }
        (printed, closed) => printed.and(closed.map_err(Into::into)),
    }
}

async fn print_all(
    session: &Session,
    args: &ConsumeArgs,
    consumer: &ShareConsumer,
    format: &RecordFormat,
) -> Result<()> {
    let count_max = args.count.unwrap_or(u64::MAX);
    let mut output = RecordOutput::default();
    // The same records as `output.unwritten`.
    let mut held: VecDeque<ShareRecord> = VecDeque::new();
    let mut locked_at = session.reactor.now();
    while output.written_count < count_max {
        if session.stop.is_set() {
            return ended_by_signal(session, args, output.written_count);
        }
        if held.is_empty() {
            check_reader()?;
            if let Some(count) = args.count {
                // A record that is acquired but not printed uses up a delivery.
                let remaining = usize::try_from(count - output.written_count);
                consumer.limit_demand(remaining.unwrap_or(usize::MAX));
            }
            held = consumer.poll(POLL_TIMEOUT).await?.into();
            locked_at = session.reactor.now();
            output.unwritten = held.iter().map(|it| it.record.clone()).collect();
            continue;
        }
        let written = output.write_some(format, count_max);
        let written_count = held.len() - output.unwritten.len();
        for record in held.drain(..written_count) {
            consumer.acknowledge(&record, AcknowledgeType::Accept)?;
        }
        written?;
        if !held.is_empty() {
            let age = session.reactor.now().since(locked_at);
            // A reader that has stopped must not keep the records from other members.
            if written_count > 0 && consumer.lock_timeout().is_some_and(|it| age > it / 3) {
                locked_at = session.reactor.now();
                renew(consumer, &held).await?;
            }
            session.reactor.yield_now().await;
        } else if output.written_count < count_max {
            commit(consumer).await?;
        }
    }
    Ok(())
}

/// Extends the locks of the records that a slow reader has yet to take.
async fn renew(consumer: &ShareConsumer, held: &VecDeque<ShareRecord>) -> Result<()> {
    // A rejected renewal would also fail the acceptances in its request.
    commit(consumer).await?;
    let renewed = held
        .iter()
        .try_for_each(|it| consumer.acknowledge(it, AcknowledgeType::Renew));
    if let Err(error) = renewed {
        logging::warn!("{}", escape_control(&error.to_string()));
    }
    commit(consumer).await
}

/// Continues after an expired lock or an outage, which only causes another delivery.
async fn commit(consumer: &ShareConsumer) -> Result<()> {
    match consumer.commit().await {
        Err(error @ (ConsumerError::Acknowledge { .. } | ConsumerError::Timeout { .. })) => {
            logging::warn!("{}", escape_control(&error.to_string()));
            Ok(())
        }
        committed => Ok(committed?),
    }
}

//! `kafka-console-consumer.sh`, with Kafka's default formatter.

use std::io::Write;
use std::time::Duration;

use anyhow::{Result, bail};
use clap::{ArgGroup, Args};
use futures_lite::future::or;
use ringlog_client::client::{
    AutoOffsetReset, ClientRole, Consumer, ConsumerOptions, ConsumerRecord, StartOffset,
};
use ringlog_node_cli::terminal::output::Output;
use ringlog_protocol::types::{PartitionIndex, TopicPartition};

use super::command::{BROKER_WAIT_MAX, is_true, parse_property};
use crate::client::properties::{PropertyArgs, PropertyOption};
use crate::client::session::{self, ServerArgs, Session};
use crate::cluster::print_status;

/// How often an idle consumer checks for a signal and for its timeout.
const POLL_TIMEOUT: Duration = Duration::from_millis(100);

#[derive(Args, Clone, Debug)]
#[command(infer_long_args = true, group(ArgGroup::new("topics").required(true)))]
pub(crate) struct ConsumerArgs {
    #[command(flatten)]
    server: ServerArgs,
    /// Topic to read
    #[arg(long, group = "topics")]
    topic: Option<String>,
    /// Regular expression for the topics to read
    #[arg(long, group = "topics", alias = "whitelist", value_name = "REGEX")]
    include: Option<String>,
    /// Start at the first record instead of the end, unless the group has an offset
    #[arg(long)]
    from_beginning: bool,
    /// Consumer group to join and commit to
    #[arg(long)]
    group: Option<String>,
    /// Read only this partition, without a group
    #[arg(long, conflicts_with_all = ["include", "group"])]
    partition: Option<PartitionIndex>,
    /// Where to start in that partition: earliest, latest or an offset
    #[arg(long, requires = "partition", value_parser = parse_offset)]
    #[arg(conflicts_with_all = ["from_beginning", "include", "group"])]
    offset: Option<StartOffset>,
    /// Exit after this many records
    #[arg(long, value_name = "COUNT")]
    max_messages: Option<u64>,
    /// Exit if no record arrives for this long
    #[arg(long, value_name = "MILLISECONDS")]
    timeout_ms: Option<u64>,
    /// read_committed or read_uncommitted
    #[arg(long, value_name = "LEVEL")]
    isolation_level: Option<String>,
    /// print.timestamp, print.partition, print.offset, print.headers, print.key, print.value,
    /// key.separator, line.separator, headers.separator or null.literal (repeatable)
    #[arg(long, alias = "formatter-property", value_name = "KEY=VALUE")]
    #[arg(value_parser = parse_property)]
    property: Vec<(String, String)>,
}

fn parse_offset(text: &str) -> Result<StartOffset, &'static str> {
    match (&*text.to_ascii_lowercase(), text.parse()) {
        ("earliest", _) => Ok(StartOffset::Earliest),
        ("latest", _) => Ok(StartOffset::Latest),
        (_, Ok(offset @ 0..)) => Ok(StartOffset::Offset(offset)),
        _ => Err("expected earliest, latest or an offset"),
    }
}

pub(super) fn run(args: &ConsumerArgs) -> Result<()> {
    let formatter = Formatter::new(&args.property)?;
    let isolation = args.isolation_level.as_ref();
    let options = [
        PropertyOption::new("--group", "group.id", args.group.as_ref()),
        PropertyOption::new("--isolation-level", "isolation.level", isolation),
    ];
    let mut properties = args.server.load(&PropertyArgs::default(), &options)?;
    if properties.get("allow.auto.create.topics").is_none() {
        properties.set("the default", "allow.auto.create.topics", true);
    }
    let mut defaults = ConsumerOptions::default();
    defaults.auto_offset_reset = AutoOffsetReset::Latest;
    let mut options = properties.consumer_options(defaults)?;
    if args.from_beginning {
        options.auto_offset_reset = AutoOffsetReset::Earliest;
    }
    let (args, role) = (args.clone(), ClientRole::Consumer);
    session::run_when_reachable(&properties, role, BROKER_WAIT_MAX, move |session| {
        let (args, options, formatter) = (args.clone(), options.clone(), formatter.clone());
        async move {
            let consumer = subscribe(&session, &args, options)?;
            let mut count = 0;
            let printing = print_all(&session, &args, &consumer, &formatter, &mut count);
            let printed = or(printing, session.log_outages()).await;
            let closed = consumer.close().await;
            print_status(&format!("Processed a total of {count} messages"));
            printed.and(closed.map_err(Into::into))
        }
    })
}

fn subscribe(
    session: &Session,
    args: &ConsumerArgs,
    mut options: ConsumerOptions,
) -> Result<Consumer> {
    if options.group_id.is_none() {
        let name = format!("console-consumer-{}", session.reactor.random() % 100_000);
        options.group_id = args.partition.is_none().then_some(name);
        options.enable_auto_commit = false;
    }
    let consumer = Consumer::new(&session.client, options)?;
    match (&args.topic, args.partition) {
        (Some(topic), Some(partition)) => {
            let key = TopicPartition::new(topic.as_str(), partition);
            consumer.assign(std::slice::from_ref(&key))?;
            let beginning = args.from_beginning.then_some(StartOffset::Earliest);
            let start = args.offset.or(beginning).unwrap_or(StartOffset::Latest);
            consumer.seek(&key, start)?;
        }
        (Some(topic), None) => consumer.subscribe(&[topic])?,
        (None, _) => consumer.subscribe_regex(args.include.as_deref().unwrap_or_default())?,
    }
    Ok(consumer)
}

async fn print_all(
    session: &Session,
    args: &ConsumerArgs,
    consumer: &Consumer,
    formatter: &Formatter,
    count: &mut u64,
) -> Result<()> {
    let (mut out, count_max) = (Output::new(), args.max_messages.unwrap_or(u64::MAX));
    let mut last_record_at = session.reactor.now();
    while *count < count_max && !session.stop.is_set() {
        let records = consumer.poll(POLL_TIMEOUT).await?;
        let wanted = usize::try_from(count_max - *count).unwrap_or(usize::MAX);
        let wanted = &records[..wanted.min(records.len())];
        let written = wanted
            .iter()
            .try_for_each(|it| formatter.write(&mut out, it));
        let written = written.and_then(|()| out.flush());
        let printed_count = if written.is_ok() { wanted.len() } else { 0 };
        // The final commit must exclude the records that were polled but not printed.
        for record in records[printed_count..].iter().rev() {
            consumer.seek(
                &record.topic_partition(),
                StartOffset::Offset(record.offset),
            )?;
        }
        written?;
        *count += printed_count as u64;
        let (now, timeout) = (session.reactor.now(), args.timeout_ms);
        if !records.is_empty() {
            last_record_at = now;
        } else if timeout.is_some_and(|it| now - last_record_at >= Duration::from_millis(it)) {
            // As with Kafka's tool, this is not a failure.
            break;
        }
    }
    Ok(())
}

/// The fields in the order of their output, each as in its `print.` property.
const FIELDS: [&str; 6] = [
    "timestamp",
    "partition",
    "offset",
    "headers",
    "key",
    "value",
];

#[derive(Clone)]
struct Formatter {
    /// Whether each of [`FIELDS`] is printed.
    is_printed: [bool; FIELDS.len()],
    separator: String,
    line_separator: String,
    header_separator: String,
    null: String,
}

impl Formatter {
    fn new(properties: &[(String, String)]) -> Result<Formatter> {
        let mut formatter = Formatter {
            is_printed: FIELDS.map(|it| it == "value"),
            separator: "\t".to_owned(),
            line_separator: "\n".to_owned(),
            header_separator: ",".to_owned(),
            null: "null".to_owned(),
        };
        for (key, value) in properties {
            let field = (FIELDS.iter()).position(|it| key.strip_prefix("print.") == Some(it));
            match (key.as_str(), field) {
                (_, Some(index)) => formatter.is_printed[index] = is_true(key, value)?,
                ("key.separator", _) => formatter.separator.clone_from(value),
                ("line.separator", _) => formatter.line_separator.clone_from(value),
                ("headers.separator", _) => formatter.header_separator.clone_from(value),
                ("null.literal", _) => formatter.null.clone_from(value),
                _ => bail!("--property {key} is not supported; --help lists the properties"),
            }
        }
        Ok(formatter)
    }

    fn write(&self, out: &mut impl Write, record: &ConsumerRecord) -> std::io::Result<()> {
        let null = self.null.as_bytes();
        let fields = FIELDS.into_iter().zip(self.is_printed).filter(|it| it.1);
        for (index, (field, _)) in fields.enumerate() {
            if index > 0 {
                out.write_all(self.separator.as_bytes())?;
            }
            match field {
                // The consumer does not report whether the broker has set the timestamp.
                "timestamp" => write!(out, "CreateTime:{}", record.timestamp)?,
                "partition" => write!(out, "Partition:{}", record.partition)?,
                "offset" => write!(out, "Offset:{}", record.offset)?,
                "headers" => out.write_all(&self.headers(record))?,
                "key" => out.write_all(record.key.as_deref().unwrap_or(null))?,
                _ => out.write_all(record.value.as_deref().unwrap_or(null))?,
            }
        }
        out.write_all(self.line_separator.as_bytes())
    }

    fn headers(&self, record: &ConsumerRecord) -> Vec<u8> {
        let headers = record
            .headers()
            .map(|header| [header.key, header.value.unwrap_or(self.null.as_bytes())].join(&b':'));
        let headers = Vec::from_iter(headers);
        if headers.is_empty() {
            return b"NO_HEADERS".to_vec();
        }
        headers.join(self.header_separator.as_bytes())
    }
}

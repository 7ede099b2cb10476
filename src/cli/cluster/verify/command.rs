//! The arguments, progress and exit code of `ringlog cluster verify`.

use std::cell::{Cell, RefCell};
use std::fmt;
use std::io::Write;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Result, anyhow, bail};
use clap::Args;
use futures_lite::future::or;
use ringlog_client::client::{Admin, Client, ClientRole, TopicView};
use ringlog_node_cli::terminal::output::Output;
use ringlog_node_cli::terminal::text::write_json;
use ringlog_protocol::types::TopicPartition;

use super::brokers::Brokers;
use super::findings::Status;
use super::output::{to_json, write_text};
use super::scan::{Report, Scan};
use crate::client::properties::PropertyArgs;
use crate::client::session::{self, ServerArgs, Session};
use crate::cluster::confirm::{counted, size_text};
use crate::cluster::mover::{print_status, until_stopped};
use crate::cluster::throttles::parse_rate;
use crate::topic::suggestion::with_suggestion;

/// The time between progress lines doubles from the first limit to the second.
const PROGRESS_INTERVAL_MIN: Duration = Duration::from_secs(1);
const PROGRESS_INTERVAL_MAX: Duration = Duration::from_secs(10);

const EXIT_CODES: &str = "Exit codes: 0 if the replicas are equal, 1 after an error, 3 if \
                          replicas differ, and otherwise 4 if some could not be compared.";

#[derive(Args, Clone, Debug)]
#[command(after_help = EXIT_CODES)]
pub(in crate::cluster) struct VerifyArgs {
    #[command(flatten)]
    server: ServerArgs,
    /// Verify only these topics, separated by commas [default: all, including internal topics]
    #[arg(short, long = "topic", value_name = "TOPIC", value_delimiter = ',')]
    topics: Vec<String>,
    /// Read at most this many bytes per second from all brokers together
    #[arg(long, value_name = "RATE", value_parser = parse_rate, default_value = "50M")]
    throttle: u64,
    /// Print one JSON object for each partition
    #[arg(long)]
    json: bool,
}

/// The result of a finished run that could not confirm that all replicas are equal.
#[derive(Debug)]
pub(crate) enum Unverified {
    Different,
    Incomplete,
}

impl Unverified {
    pub(crate) fn exit_code(&self) -> ExitCode {
        match self {
            Unverified::Different => ExitCode::from(3),
            Unverified::Incomplete => ExitCode::from(4),
        }
    }
}

impl fmt::Display for Unverified {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Unverified::Different => {
                "replicas differ; keep every copy, and see \"Replicas that differ\" in \
                 docs/operations.md"
            }
            Unverified::Incomplete => {
                "some replicas were not compared; remove the listed causes and repeat the command"
            }
        })
    }
}

impl std::error::Error for Unverified {}

#[derive(Default)]
struct Progress {
    /// The current partition and its number.
    partition: RefCell<String>,
    percent: Cell<f64>,
    read_size: Cell<u64>,
}

pub(in crate::cluster) fn run(args: &VerifyArgs) -> Result<()> {
    let properties = args.server.load(&PropertyArgs::default(), &[])?;
    let args = args.clone();
    session::run(&properties, ClientRole::Admin, move |session| {
        let args = args.clone();
        async move {
            let rest = "before all partitions were compared";
            until_stopped(&session, rest, act(&session, &args)).await
        }
    })
}

async fn act(session: &Session, args: &VerifyArgs) -> Result<()> {
    let admin = Admin::new(&session.client);
    let topics = select(&admin, &args.topics).await;
    let topics = with_suggestion(&admin, &args.topics, topics).await?;
    let progress = Progress::default();
    let work = verify(&session.client, args, topics, &progress);
    or(work, show_progress(session, &progress)).await
}

async fn select(admin: &Admin, names: &[String]) -> Result<Vec<TopicView>> {
    let names = Vec::from_iter(names.iter().map(String::as_str));
    let names = (!names.is_empty()).then_some(&names[..]);
    let topics = admin.describe_topics(names).await?;
    if let Some(topic) = topics.iter().find(|it| it.error.is_error()) {
        bail!("topic `{}`: {}", topic.name, topic.error);
    }
    if topics.is_empty() {
        bail!("the cluster has no topic that this user may describe");
    }
    Ok(topics)
}

async fn show_progress(session: &Session, progress: &Progress) -> Result<()> {
    let mut interval = PROGRESS_INTERVAL_MIN;
    loop {
        session.reactor.sleep(interval).await;
        interval = PROGRESS_INTERVAL_MAX.min(interval * 2);
        let (partition, percent) = (progress.partition.borrow().clone(), progress.percent.get());
        let size = size_text(progress.read_size.get());
        print_status(&format!(
            "Comparing {partition}: {percent:.0}%, {size} read in total"
        ));
    }
}

async fn verify(
    client: &Client,
    args: &VerifyArgs,
    topics: Vec<TopicView>,
    progress: &Progress,
) -> Result<()> {
    let described_at = client.reactor().now();
    let total: usize = topics.iter().map(|it| it.partitions.len()).sum();
    let mut brokers = Brokers::new(client, args.throttle, &progress.read_size);
    let (mut equal, mut different, mut incomplete, mut offset_count) = (0, 0, 0, 0_usize);
    for topic in topics {
        let mut scan = Scan {
            client,
            brokers: &mut brokers,
            topic,
            described_at,
            topic_error: None,
            percent: &progress.percent,
        };
        for index in 0..scan.topic.partitions.len() {
            let key = TopicPartition::new(scan.topic.name.clone(), index as i32);
            let number = equal + different + incomplete + 1;
            progress
                .partition
                .replace(format!("{key} ({number} of {total})"));
            let report = scan.partition(index).await?;
            // A closed pipe usually means exit code 0, which here would claim equal replicas.
            print(args, &key, &report).map_err(|it| anyhow!("cannot print the result: {it}"))?;
            offset_count = offset_count.saturating_add(report.findings.compared_count as usize);
            match report.findings.status() {
                Status::Equal => equal += 1,
                Status::Different => different += 1,
                Status::Incomplete => incomplete += 1,
            }
        }
    }
    print_status(&format!(
        "{}: {equal} equal, {different} different, {incomplete} incomplete. Compared {}, read {}.",
        counted(total, "partition"),
        counted(offset_count, "offset"),
        size_text(progress.read_size.get())
    ));
    match (different, incomplete) {
        (0, 0) => Ok(()),
        (0, _) => Err(Unverified::Incomplete.into()),
        _ => Err(Unverified::Different.into()),
    }
}

fn print(args: &VerifyArgs, key: &TopicPartition, report: &Report) -> std::io::Result<()> {
    let mut out = Output::new();
    if args.json {
        write_json(&mut out, &to_json(key, report))?;
    } else {
        write_text(&mut out, key, report)?;
    }
    out.flush()
}

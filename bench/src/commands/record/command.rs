//! The options of `bench record`, and the steps of a recording.

use std::path::PathBuf;

use anyhow::{Context, Result, ensure};
use clap::Args;
use ringlog_client::client::{Admin, ClientProperties, ClientRole};
use ringlog_io::Reactor;
use ringlog_node_cli::units::thousands;
use ringlog_node_cli::{PropertyArgs, PropertyOption};

use super::destination::Destination;
use super::summary::Summary;
use super::{growth, reader, source};
use crate::base::console;
use crate::base::interrupt::Interrupt;
use crate::clients;
use crate::options::{quantity, seconds};
use crate::shape::format;
use crate::shape::recorder::{ODD_SHARE_MIN, Oddities, Recorder};

#[derive(Args, Clone, Debug)]
pub(crate) struct RecordArgs {
    /// Brokers of a Ringlog or Kafka cluster, separated by commas
    #[arg(short, long, value_name = "HOST:PORT")]
    bootstrap_server: Option<String>,
    #[command(flatten)]
    properties: PropertyArgs,
    /// Topics to record, separated by commas (repeatable)
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    #[arg(required_unless_present = "all_topics")]
    topic: Vec<String>,
    /// Record every topic that the user may describe, except for the internal ones
    #[arg(long, conflicts_with = "topic")]
    all_topics: bool,
    /// The shape file to write
    #[arg(long, value_name = "FILE")]
    output: PathBuf,
    /// Length of the period: seconds, or a duration such as 1h
    #[arg(long, value_name = "TIME", default_value = "5m", value_parser = period_seconds)]
    seconds: f64,
    /// How long ago the period ended: seconds, or a duration such as 12h
    #[arg(long, value_name = "TIME", default_value = "0", value_parser = seconds)]
    ago: f64,
    /// The most bytes per second to fetch
    #[arg(long, value_name = "BYTES", default_value = "10M")]
    #[arg(value_parser = quantity::positive::<u64>)]
    throttle: u64,
    /// Write the names of the topics to the file
    #[arg(long)]
    names: bool,
}

fn period_seconds(text: &str) -> Result<f64, String> {
    let length = Some(seconds(text)?).filter(|it| *it >= 1.0);
    length.ok_or_else(|| "must be at least 1 second".to_owned())
}

pub(crate) fn run(args: &RecordArgs) -> Result<()> {
    let servers = args.bootstrap_server.as_ref();
    let servers = PropertyOption::new("--bootstrap-server", "bootstrap.servers", servers);
    let mut properties = args.properties.load(&[servers])?;
    ensure!(
        properties.get("bootstrap.servers").is_some(),
        "specify the cluster to record with --bootstrap-server"
    );
    properties.set("bench record", "allow.auto.create.topics", false);
    let interrupt = Interrupt::install()?;
    let destination = Destination::open(&args.output)?;
    let args = args.clone();
    let mut summary = clients::run(move |reactor| {
        record(reactor, args.clone(), properties.clone(), interrupt.clone())
    })?;
    let text = format::to_text(&summary.shape)?;
    let is_readable = text.len() as u64 <= format::FILE_SIZE_MAX;
    let advice = "the recording exceeds the limits of a shape file; record fewer topics";
    ensure!(is_readable, advice);
    format::parse(&text).map_err(|error| anyhow::anyhow!("{advice} ({})", error.root_cause()))?;
    summary.file = destination.write(&text)?;
    console::print(&summary.to_string())
}

async fn record(
    reactor: Reactor,
    args: RecordArgs,
    properties: ClientProperties,
    interrupt: Interrupt,
) -> Result<Summary> {
    let client = clients::connect(&reactor, &properties, ClientRole::Consumer).await?;
    let admin = Admin::new(&client);
    let end = reactor.wall_clock() - (args.ago * 1e3) as i64;
    let period = end - (args.seconds * 1e3) as i64..end;
    let mut warnings = Vec::new();
    let mut sources = Vec::new();
    for view in source::topics(&admin, &args.topic).await? {
        ensure!(!interrupt.is_set(), reader::INTERRUPTED);
        let found = source::Source::find(&admin, &reactor, &view, &period, args.ago == 0.0).await;
        sources.push(found.with_context(|| format!("cannot read topic `{}`", view.name))?);
    }
    let reading = reader::Reading {
        client: &client,
        properties: &properties,
        bytes_per_s: args.throttle,
        interrupt: &interrupt,
    };
    let growths = growth::watch(&admin, &reading, &sources).await?;
    warnings.extend(source::retention_warning(&sources));
    if let Err(error) = source::count_groups(&admin, &mut sources, &interrupt).await {
        warnings.push(format!("the number of groups is unknown: {error:#}"));
    }
    let topics = sources.iter().map(|it| it.topic(args.names));
    let mut recorder = Recorder::new(period, topics.collect());
    reading.run(&sources, &mut recorder).await?;
    for (index, (source, growth)) in sources.iter().zip(&growths).enumerate() {
        warnings.extend(growth.warning(&source.name));
        warnings.extend(oddity_warnings(&source.name, recorder.oddities(index)));
    }
    let shape = recorder.finish().with_context(|| {
        let empty = "the topics have no records with a timestamp in the period; change --seconds \
                     or --ago, and check this machine's clock";
        (warnings.iter()).fold(empty.to_owned(), |text, it| text + "; " + it)
    })?;
    Ok(Summary {
        shape,
        names: sources.into_iter().map(|it| it.name).collect(),
        offsets_per_s: growths.iter().map(|it| it.offsets_per_s).collect(),
        file: String::new(),
        warnings,
    })
}

fn oddity_warnings(topic: &str, oddities: Oddities) -> impl Iterator<Item = String> {
    let stray = "have timestamps far outside the period, so its rates over time are inexact";
    let late = "have timestamps seconds before those of earlier ones, so its peak is inexact; \
                check the producers' clocks";
    let compacted = "show compaction, so the shape has fewer records than were written";
    let is_often_late = oddities.late_count as f64 >= ODD_SHARE_MIN * oddities.batch_count as f64;
    let counts = [
        (oddities.stray_count, stray),
        (oddities.late_count * u64::from(is_often_late), late),
        (oddities.compacted_count, compacted),
    ];
    let found = counts.into_iter().filter(|(count, _)| *count > 0);
    found.map(move |(count, text)| {
        let [count, total] = [count, oddities.batch_count].map(thousands);
        format!("{count} of the {total} batches of {topic} {text}")
    })
}

//! Translates a workload file to the options of a run.

use std::fmt::{self, Display, Formatter};
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};

use super::fields::{Fields, boolean, integer};
use crate::base::input_file;
use crate::options::rate::Rate;
use crate::options::read_back::ReadBack;
use crate::options::{CLIENT_COUNT_MAX, DAYS_MAX, ProduceArgs};
use crate::records::payload::STAMPED_SIZE_MIN;
use crate::records::payload_pool::{Content, POOL_SIZE_MAX, share};

const FILE_SIZE_MAX: u64 = 64 << 10;
const MINUTES_MAX: usize = DAYS_MAX as usize * 24 * 60;
const JAVA_INT_MAX: usize = i32::MAX as usize;
/// The OpenMessaging Benchmark draws its keys from this many.
const KEY_COUNT: u32 = 10_000;

pub(super) const FIELDS: [&str; 18] = [
    "name",
    "topics",
    "partitionsPerTopic",
    "keyDistributor",
    "messageSize",
    "payloadFile",
    "useRandomizedPayloads",
    "randomBytesRatio",
    "randomizedPayloadPoolSize",
    "subscriptionsPerTopic",
    "consumerPerSubscription",
    "producersPerTopic",
    "producerRate",
    "consumerBacklogSizeGB",
    "backlogDrainRatio",
    "testDurationMinutes",
    "warmupDurationMinutes",
    "sampleRateMillis",
];

/// The parts of a workload that no option expresses.
#[derive(Clone, Debug, PartialEq, serde::Serialize)]
pub(crate) struct WorkloadFile {
    pub(crate) name: String,
    /// The options that replaced a value of the file.
    pub(crate) overridden_by: Vec<&'static str>,
    /// Whether the rate is the highest that short trials sustained.
    pub(crate) is_rate_searched: bool,
    /// The share of a backlog that must be consumed.
    #[serde(skip)]
    pub(crate) drain_share: f64,
    #[serde(skip)]
    pub(crate) topic_count: usize,
    /// Of each topic.
    #[serde(skip)]
    pub(crate) group_count: usize,
    #[serde(skip)]
    pub(crate) has_random_keys: bool,
    #[serde(skip)]
    pub(crate) content: Content,
}

/// Sets the options of `args` from the file, and returns its consumers.
pub(crate) fn apply(path: &Path, args: &mut ProduceArgs) -> Result<ReadBack> {
    let yaml = input_file::read_text(path, FILE_SIZE_MAX).context("--workload")?;
    let fields = Fields::parse(&yaml, &FIELDS);
    let applied = fields.and_then(|fields| translate(&fields, path, args));
    applied.with_context(|| path.display().to_string())
}

fn translate(fields: &Fields, path: &Path, args: &mut ProduceArgs) -> Result<ReadBack> {
    fields.warn_if_set("sampleRateMillis", path);
    let count = |name, min| fields.require(name, integer(min..=CLIENT_COUNT_MAX));
    let topic_count = count("topics", 1)?;
    let producers = topic_count * count("producersPerTopic", 1)?;
    let group_count = count("subscriptionsPerTopic", 0)?;
    let members = count("consumerPerSubscription", 0)?;
    let consumers = topic_count * group_count * members;
    for (count, product) in [
        (producers, "producersPerTopic"),
        (consumers, "subscriptionsPerTopic * consumerPerSubscription"),
    ] {
        ensure!(
            count <= CLIENT_COUNT_MAX,
            "topics * {product} is {count}, but at most {CLIENT_COUNT_MAX} are supported"
        );
    }
    args.producers = Some(producers);
    args.partitions = Some(fields.require("partitionsPerTopic", integer(1..=JAVA_INT_MAX))? as u32);
    args.record_size = fields.require("messageSize", integer(STAMPED_SIZE_MIN..=POOL_SIZE_MAX))?;
    let has_random_keys = fields.get("keyDistributor", |text| match text {
        "NO_KEY" => Ok(None),
        "KEY_ROUND_ROBIN" => Ok(Some(false)),
        "RANDOM_NANO" => Ok(Some(true)),
        _ => Err("expected NO_KEY, KEY_ROUND_ROBIN or RANDOM_NANO".to_owned()),
    })?;
    args.load.keys = has_random_keys.flatten().map(|_| KEY_COUNT);
    let name = fields.get("name", |text| Ok(text.to_owned()))?;
    let stem = || path.file_stem().unwrap_or_default().display().to_string();
    args.workload = Some(WorkloadFile {
        name: name.unwrap_or_else(stem),
        overridden_by: apply_schedule(fields, args)?,
        is_rate_searched: args.rate.is_none(),
        drain_share: fields.get("backlogDrainRatio", share)?.unwrap_or(1.0),
        topic_count,
        group_count,
        has_random_keys: has_random_keys == Some(Some(true)),
        content: content(fields, path, args.record_size)?,
    });
    ensure!(
        consumers > 0 || !args.has_backlog(),
        "a backlog (consumerBacklogSizeGB) needs consumers"
    );
    if !args.has_backlog() {
        fields.warn_if_set("backlogDrainRatio", path);
    }
    if consumers == 0 && group_count > 0 {
        fields.warn_if_set("subscriptionsPerTopic", path);
    }
    if consumers == 0 && members > 0 {
        fields.warn_if_set("consumerPerSubscription", path);
    }
    Ok(match consumers {
        0 => ReadBack::Never,
        _ => ReadBack::Concurrently(Some(members)),
    })
}

/// Sets the rate, the durations and the backlog, unless options do. Returns those options.
fn apply_schedule(fields: &Fields, args: &mut ProduceArgs) -> Result<Vec<&'static str>> {
    let options = [
        args.rate.map(|_| "--rate"),
        args.seconds.map(|_| "--seconds"),
        args.load.warmup_seconds.map(|_| "--warmup-seconds"),
        args.records.map(|_| "--records"),
        args.backlog_size.map(|_| "--backlog"),
    ];
    let rate = fields.require("producerRate", integer(0..=JAVA_INT_MAX))?;
    let backlog_gib = fields.get("consumerBacklogSizeGB", integer(0..=JAVA_INT_MAX))?;
    let minutes = fields.require("testDurationMinutes", integer(1..=MINUTES_MAX))?;
    let warmup_minutes = fields.get("warmupDurationMinutes", integer(0..=MINUTES_MAX))?;
    args.rate = args
        .rate
        .or((rate > 0).then_some(Rate::Records(rate as u64)));
    args.backlog_size = args
        .backlog_size
        .or(backlog_gib.map(|it| (it as u64) << 30));
    args.seconds.get_or_insert(60.0 * minutes as f64);
    (args.load.warmup_seconds).get_or_insert(60.0 * warmup_minutes.unwrap_or(1) as f64);
    Ok(options.into_iter().flatten().collect())
}

fn content(fields: &Fields, path: &Path, size: usize) -> Result<Content> {
    if fields.get("useRandomizedPayloads", boolean)? == Some(true) {
        fields.warn_if_set("payloadFile", path);
        let count = integer(1..=POOL_SIZE_MAX / size);
        let value_count = Some(fields.require("randomizedPayloadPoolSize", count)?);
        return Ok(Content::Random {
            random_share: fields.get("randomBytesRatio", share)?.unwrap_or(0.0),
            value_count,
        });
    }
    fields.warn_if_set("randomBytesRatio", path);
    fields.warn_if_set("randomizedPayloadPoolSize", path);
    let file = fields.require("payloadFile", |name| find_payload(name, path, size));
    file.map(Content::File)
}

/// The path is relative to the root of the benchmark's repository, where its runs start. That is
/// the current directory, or one above the workload file.
fn find_payload(name: &str, workload: &Path, size: usize) -> Result<PathBuf, String> {
    let workload = fs::canonicalize(workload).unwrap_or_default();
    let roots = [Path::new("")].into_iter();
    let mut paths = (roots.chain(workload.ancestors().skip(1))).map(|root| root.join(name));
    let missing = "no such file in the current directory or in any above the workload file";
    let path = paths.find(|path| path.is_file()).ok_or(missing)?;
    let found = fs::metadata(&path).map_err(|it| it.to_string())?.len();
    if found != size as u64 {
        return Err(format!("it has {found} bytes, but messageSize is {size}"));
    }
    Ok(path)
}

impl Display for WorkloadFile {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name)?;
        if self.is_rate_searched {
            f.write_str(", at the highest rate that trials sustained")?;
        }
        if !self.overridden_by.is_empty() {
            write!(f, " (changed by {})", self.overridden_by.join(", "))?;
        }
        Ok(())
    }
}

//! The JSON text of a shape file, its limits, and the checks of a file that is read.
//!
//! A flow counts its records three times: by interval, by partition and by batch. Comparing them
//! finds most corruption without a checksum, so users can still edit `producers` and `groups`.

use std::fmt::Display;
use std::ops::RangeInclusive;

use anyhow::{Context, Result, ensure};
use serde::Deserialize;

use super::model::{Flow, ProducerKind, Shape, Topic};

pub(crate) const FORMAT: &str = "ringlog-bench-shape";
/// Raise it when a field is added or changes its meaning.
pub(crate) const VERSION: u64 = 1;

pub(crate) const FILE_SIZE_MAX: u64 = 32 << 20;
pub(crate) const TOPIC_COUNT_MAX: usize = 256;
/// Of all topics together, like [`FLOW_COUNT_MAX`].
pub(crate) const PARTITION_COUNT_MAX: usize = 20_000;
const FLOW_COUNT_MAX: usize = 512;
pub(crate) const INTERVAL_COUNT_MAX: usize = 1200;
pub(crate) const INTERVAL_MS_MIN: u64 = 100;
const INTERVAL_MS_MAX: u64 = 3_600_000;
pub(crate) const MIX_COUNT_MAX: usize = 8;
const CLASS_COUNT_MAX: usize = 4096;
pub(crate) const FILL_MS_MAX: u64 = 1000;
const CLIENT_COUNT_MAX: u64 = 10_000_000;
/// The limit of every total. The sums of all flows then cannot overflow.
const TOTAL_MAX: u64 = 1 << 48;
const BATCH_RECORDS_MAX: u64 = 1 << 20;
/// Before compression.
const BATCH_SIZE_MAX: u64 = 128 << 20;

/// The fields that every version has.
#[derive(Deserialize)]
struct Preamble {
    format: Option<String>,
    version: Option<u64>,
}

/// Parses and checks the text of a file.
pub(crate) fn parse(text: &str) -> Result<Shape> {
    let foreign = "it is not a shape file; create one with `bench record`";
    let corrupt = "the shape file is corrupt";
    let preamble = serde_json::from_str::<Preamble>(text);
    let preamble = preamble.context(if text.contains(FORMAT) {
        corrupt
    } else {
        foreign
    })?;
    ensure!(preamble.format.as_deref() == Some(FORMAT), foreign);
    if let Some(version) = preamble.version {
        ensure!(
            version <= VERSION,
            "the shape file has version {version}, but this bench reads only version {VERSION}; \
             upgrade bench"
        );
    }
    let shape = serde_json::from_str(text).context(corrupt)?;
    check(&shape).context(corrupt)?;
    Ok(shape)
}

/// Returns indented JSON in which each list of numbers has one line.
pub(crate) fn to_text(shape: &Shape) -> Result<String> {
    let mut text = String::new();
    let mut follows_number = false;
    for line in serde_json::to_string_pretty(shape)?.lines() {
        let content = line.trim_start();
        let is_number = content.starts_with(|it: char| it.is_ascii_digit());
        if is_number || follows_number {
            text.pop();
            text.push_str(content);
        } else {
            text.push_str(line);
        }
        text.push('\n');
        follows_number = is_number;
    }
    Ok(text)
}

fn within<T: PartialOrd + Display>(field: &str, value: T, range: RangeInclusive<T>) -> Result<()> {
    let (min, max) = (range.start(), range.end());
    ensure!(
        range.contains(&value),
        "{field} is {value}, but must be from {min} to {max}"
    );
    Ok(())
}

fn count_within(things: &str, count: usize, max: usize) -> Result<()> {
    let field = format!("the number of {things}");
    within(&field, count as u64, 1..=max as u64)
}

fn sum(numbers: impl Iterator<Item = u64>) -> u64 {
    numbers.fold(0, u64::saturating_add)
}

fn check(shape: &Shape) -> Result<()> {
    within("`version`", shape.version, 1..=VERSION)?;
    let interval_range = INTERVAL_MS_MIN..=INTERVAL_MS_MAX;
    within("`interval_ms`", shape.interval_ms, interval_range)?;
    count_within("topics", shape.topics.len(), TOPIC_COUNT_MAX)?;
    count_within("flows", shape.flows().count(), FLOW_COUNT_MAX)?;
    count_within("intervals", shape.interval_count(), INTERVAL_COUNT_MAX)?;
    let partition_count = sum(shape.topics.iter().map(|it| it.partitions as u64));
    count_within("partitions", partition_count as usize, PARTITION_COUNT_MAX)?;
    for (number, topic) in (1..).zip(&shape.topics) {
        check_topic(topic, shape.interval_count()).with_context(|| format!("topic {number}"))?;
    }
    Ok(())
}

fn check_topic(topic: &Topic, interval_count: usize) -> Result<()> {
    count_within("partitions", topic.partitions, PARTITION_COUNT_MAX)?;
    let group_count = topic.groups.unwrap_or(0) as u64;
    within("`groups`", group_count, 0..=CLIENT_COUNT_MAX)?;
    for (number, flow) in (1..).zip(&topic.flows) {
        let checked = check_flow(flow)
            .and_then(|()| check_totals(flow, interval_count, topic.partitions))
            .and_then(|()| check_batches(flow));
        checked.with_context(|| format!("flow {number}"))?;
    }
    Ok(())
}

fn check_flow(flow: &Flow) -> Result<()> {
    let producer_count = flow.producers.unwrap_or(1) as u64;
    within("`producers`", producer_count, 1..=CLIENT_COUNT_MAX)?;
    within("`fill_ms`", flow.fill_ms, 0.0..=FILL_MS_MAX as f64)?;
    within("`key_bytes`", flow.key_bytes, 0..=TOTAL_MAX)?;
    within("`header_bytes`", flow.header_bytes, 0..=TOTAL_MAX)?;
    within("`stored_bytes`", flow.stored_bytes, 1..=TOTAL_MAX)?;
    let transactions = match flow.kind {
        ProducerKind::Transactional => 1..=TOTAL_MAX,
        ProducerKind::Plain | ProducerKind::Idempotent => 0..=0,
    };
    within("`transactions`", flow.transactions, transactions)?;
    let aborted = flow.aborted_transactions;
    within("`aborted_transactions`", aborted, 0..=flow.transactions)?;
    count_within("mixes", flow.mixes.len(), MIX_COUNT_MAX)?;
    ensure!(
        (flow.mixes).is_sorted_by(|a, b| a.interval_records_max < b.interval_records_max),
        "`interval_records_max` must ascend"
    );
    let mut mixes = flow.mixes.iter();
    mixes.try_for_each(|mix| count_within("classes", mix.classes.len(), CLASS_COUNT_MAX))
}

fn check_totals(flow: &Flow, interval_count: usize, partition_count: usize) -> Result<()> {
    let records = sum(flow.classes().map(|it| it.records));
    within("the number of records", records, 1..=TOTAL_MAX)?;
    let value_bytes = sum(flow.classes().map(|it| it.value_bytes));
    within("the size of the values", value_bytes, 0..=TOTAL_MAX)?;
    for (field, counts, length) in [
        ("interval", &flow.records_by_interval, interval_count),
        ("partition", &flow.records_by_partition, partition_count),
    ] {
        let (found, total) = (counts.len(), sum(counts.iter().copied()));
        ensure!(
            found == length,
            "`records_by_{field}` has {found} entries instead of {length}"
        );
        ensure!(
            total == records,
            "`records_by_{field}` adds up to {total}, but the batches hold {records} records"
        );
    }
    Ok(())
}

fn check_batches(flow: &Flow) -> Result<()> {
    for class in flow.classes() {
        within("a class's number of records", class.records, 1..=TOTAL_MAX)?;
        let batches = class.batches;
        within("a class's number of batches", batches, 1..=class.records)?;
    }
    let extra_size = flow.key_size() + flow.header_size();
    for class in flow.classes() {
        let count = class.records.div_ceil(class.batches);
        within("a batch's number of records", count, 1..=BATCH_RECORDS_MAX)?;
        let size = count.saturating_mul((class.value_size() + extra_size) as u64);
        within("a batch's size", size, 0..=BATCH_SIZE_MAX)?;
    }
    Ok(())
}

//! The text that describes a recording.

use std::fmt::{self, Display, Formatter};

use ringlog_node_cli::units::{number, plural, thousands};
use ringlog_protocol::batch::Codec;

use crate::output::report::{line, wrapped_lines};
use crate::shape::model::{Flow, ProducerKind, Shape, Topic};

const UNSEEN: &str = "Stored batches do not show `acks`, which batches shared a request, how many \
    producers without idempotence there were, retries, or how the consumers fetched. The times are \
    the records' timestamps.";

pub(super) struct Summary {
    pub(super) shape: Shape,
    /// Of the topics, whether or not the file has them.
    pub(super) names: Vec<String>,
    /// How fast each topic grew during the recording.
    pub(super) offsets_per_s: Vec<f64>,
    pub(super) file: String,
    pub(super) warnings: Vec<String>,
}

impl Display for Summary {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let shape = &self.shape;
        let (length_s, interval_ms) = (shape.length_s(), shape.interval_ms);
        let period = format!("{length_s} s from the first record to the last");
        line(f, "period", period)?;
        let bytes = shape.bytes_by_interval();
        let mean = number(bytes.iter().sum::<f64>() / length_s / 1e6);
        let peak = number(bytes.into_iter().fold(0.0, f64::max) / shape.interval_s() / 1e6);
        let stored = format!("{mean} MB/s, and {peak} MB/s in the busiest {interval_ms} ms");
        line(f, "stored", stored)?;
        let topics = self.names.iter().zip(&shape.topics);
        for ((name, topic), growth) in topics.zip(&self.offsets_per_s) {
            writeln!(f)?;
            wrapped_lines(f, "topic", &format!("{name}: {}", topic_text(topic)))?;
            for flow in &topic.flows {
                flow_lines(f, flow, length_s)?;
            }
            if *growth > 0.0 {
                line(f, "  now", format!("{} new offsets/s", number(*growth)))?;
            }
        }
        writeln!(f)?;
        wrapped_lines(f, "not recorded", UNSEEN)?;
        for warning in &self.warnings {
            wrapped_lines(f, "WARNING", warning)?;
        }
        let has_names = shape.topics.iter().any(|it| it.name.is_some());
        let names = if has_names { "with" } else { "without" };
        wrapped_lines(f, "file", &format!("{}, {names} names", self.file))
    }
}

fn counted(count: usize, noun: &str) -> String {
    format!("{} {noun}{}", thousands(count as u64), plural(count == 1))
}

fn topic_text(topic: &Topic) -> String {
    let partitions = counted(topic.partitions, "partition");
    let groups = topic.groups.map(|count| counted(count, "group"));
    let groups = groups.unwrap_or_else(|| "unknown groups".to_owned());
    let factor = topic.replication_factor;
    let idle = if topic.flows.is_empty() {
        ", no timestamps in the period"
    } else {
        ""
    };
    format!("{partitions}, replication factor {factor}, {groups}{idle}")
}

fn flow_lines(f: &mut Formatter<'_>, flow: &Flow, length_s: f64) -> fmt::Result {
    let total = flow.total();
    let per_second = |count: u64| number(count as f64 / length_s);
    let count = flow.producers.unwrap_or(0);
    let producers = match flow.kind {
        ProducerKind::Plain => "an unknown number, without idempotence".to_owned(),
        ProducerKind::Idempotent => format!("{count}, idempotent"),
        ProducerKind::Transactional => {
            let (rate, aborted) = (per_second(flow.transactions), flow.aborted_transactions);
            format!("{count}, with {rate} transactions/s ({aborted} aborted)")
        }
    };
    line(f, "  producers", producers)?;
    let (value, key, headers) = (total.value_size(), flow.key_size(), flow.header_size());
    let rate = per_second(total.records);
    let sizes = format!("{value} bytes of value, {key} of key and {headers} of headers");
    line(f, "  records", format!("{rate}/s, with {sizes}"))?;
    let (rate, records) = (per_second(total.batches), number(total.records_per_batch()));
    let size = thousands(flow.stored_bytes / total.batches);
    let mut batches = format!("{rate}/s, with {records} records in {size} bytes");
    if flow.codec != Codec::None {
        let bytes = total.value_bytes + flow.key_bytes + flow.header_bytes;
        let ratio = bytes as f64 / flow.stored_bytes as f64;
        batches += &format!("; {ratio:.2} to 1 with {}", flow.codec.name());
    }
    line(f, "  batches", batches)?;
    let counts = &flow.records_by_partition;
    let busiest = counts.iter().copied().max().unwrap_or(0) as f64;
    let skew = number(busiest * counts.len() as f64 / total.records as f64);
    let skew = format!("the busiest partition has {skew} times the mean");
    line(f, "  skew", skew)
}

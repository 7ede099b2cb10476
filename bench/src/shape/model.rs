//! The contents of a shape file. The field names are those of its JSON.
//!
//! **Invariant:** a shape holds no key, value, header, producer ID, address or date.

use ringlog_protocol::batch::Codec;
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Shape {
    pub(crate) format: String,
    pub(crate) version: u64,
    /// The length of each entry of [`Flow::records_by_interval`].
    pub(crate) interval_ms: u64,
    pub(crate) topics: Vec<Topic>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Topic {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) name: Option<String>,
    pub(crate) partitions: usize,
    pub(crate) replication_factor: u16,
    /// The consumer groups that read the period. `None` if they could not be listed.
    pub(crate) groups: Option<usize>,
    /// Empty for a topic without records in the period.
    pub(crate) flows: Vec<Flow>,
}

/// The batches of one topic that have the same codec and kind of producer.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Flow {
    #[serde(with = "codec_name")]
    pub(crate) codec: Codec,
    pub(crate) kind: ProducerKind,
    /// The most that were active at the same time. `None` if the batches have no producer ID.
    pub(crate) producers: Option<usize>,
    /// Including the aborted ones.
    pub(crate) transactions: u64,
    pub(crate) aborted_transactions: u64,
    /// How long a producer collected the records of a batch, which is about its `linger.ms`.
    pub(crate) fill_ms: f64,
    /// Totals before compression.
    pub(crate) key_bytes: u64,
    pub(crate) header_bytes: u64,
    /// The total of the batches in the log.
    pub(crate) stored_bytes: u64,
    pub(crate) records_by_interval: Vec<u64>,
    pub(crate) records_by_partition: Vec<u64>,
    /// By ascending rate.
    pub(crate) mixes: Vec<Mix>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum ProducerKind {
    Plain,
    Idempotent,
    Transactional,
}

/// The batches of the intervals with a similar rate. Producers build larger batches when busy.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Mix {
    /// The mix applies to intervals with at most this many records, unless an earlier one does.
    pub(crate) interval_records_max: u64,
    /// By ascending number of records in a batch.
    pub(crate) classes: Vec<BatchClass>,
}

/// The totals of the batches that have a similar number and size of records.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "[u64; 3]", into = "[u64; 3]")]
pub(crate) struct BatchClass {
    pub(crate) batches: u64,
    pub(crate) records: u64,
    pub(crate) value_bytes: u64,
}

impl From<[u64; 3]> for BatchClass {
    fn from([batches, records, value_bytes]: [u64; 3]) -> BatchClass {
        BatchClass {
            batches,
            records,
            value_bytes,
        }
    }
}

impl From<BatchClass> for [u64; 3] {
    fn from(class: BatchClass) -> [u64; 3] {
        [class.batches, class.records, class.value_bytes]
    }
}

impl BatchClass {
    pub(crate) fn plus(self, other: BatchClass) -> BatchClass {
        BatchClass {
            batches: self.batches + other.batches,
            records: self.records + other.records,
            value_bytes: self.value_bytes + other.value_bytes,
        }
    }

    pub(crate) fn records_per_batch(self) -> f64 {
        self.records as f64 / self.batches as f64
    }

    pub(crate) fn value_size(self) -> usize {
        mean(self.value_bytes, self.records)
    }
}

fn mean(bytes: u64, records: u64) -> usize {
    (bytes as f64 / records as f64).round() as usize
}

impl Shape {
    pub(crate) fn flows(&self) -> impl Iterator<Item = &Flow> {
        self.topics.iter().flat_map(|topic| &topic.flows)
    }

    pub(crate) fn has_transactions(&self) -> bool {
        self.flows().any(|it| it.transactions > 0)
    }

    /// Returns whether a consumer group read a topic that has records.
    pub(crate) fn has_groups(&self) -> bool {
        let mut topics = self.topics.iter();
        topics.any(|it| it.groups > Some(0) && !it.flows.is_empty())
    }

    pub(crate) fn interval_count(&self) -> usize {
        let first = self.flows().next();
        first.map_or(0, |flow| flow.records_by_interval.len())
    }

    pub(crate) fn interval_s(&self) -> f64 {
        self.interval_ms as f64 / 1e3
    }

    pub(crate) fn length_s(&self) -> f64 {
        (self.interval_count() as u64 * self.interval_ms) as f64 / 1e3
    }

    /// Returns the stored bytes of all flows in each interval, taking records to be of mean size.
    pub(crate) fn bytes_by_interval(&self) -> Vec<f64> {
        let mut totals = vec![0.0; self.interval_count()];
        for flow in self.flows() {
            let size = flow.stored_bytes as f64 / flow.total().records as f64;
            for (total, records) in totals.iter_mut().zip(&flow.records_by_interval) {
                *total += *records as f64 * size;
            }
        }
        totals
    }
}

impl Mix {
    pub(crate) fn total(&self) -> BatchClass {
        let classes = self.classes.iter().copied();
        classes.fold(BatchClass::default(), BatchClass::plus)
    }
}

impl Flow {
    /// Returns the index of the mix of an interval with this many records.
    pub(crate) fn mix_index(&self, records: u64) -> usize {
        let index = (self.mixes).partition_point(|it| it.interval_records_max < records);
        index.min(self.mixes.len() - 1)
    }

    pub(crate) fn classes(&self) -> impl Iterator<Item = BatchClass> {
        let mixes = self.mixes.iter();
        mixes.flat_map(|mix| mix.classes.iter().copied())
    }

    pub(crate) fn total(&self) -> BatchClass {
        self.classes().fold(BatchClass::default(), BatchClass::plus)
    }

    /// Returns the mean bytes of a record's key.
    pub(crate) fn key_size(&self) -> usize {
        mean(self.key_bytes, self.total().records)
    }

    /// Returns the mean bytes of all headers of a record.
    pub(crate) fn header_size(&self) -> usize {
        mean(self.header_bytes, self.total().records)
    }
}

mod codec_name {
    use ringlog_protocol::batch::Codec;
    use serde::de::Error;
    use serde::{Deserialize, Deserializer, Serializer};

    pub(super) fn serialize<S: Serializer>(codec: &Codec, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_str(codec.name())
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Codec, D::Error> {
        let codec = Codec::from_name(&String::deserialize(from)?);
        codec.ok_or_else(|| Error::custom("`codec` must be none, gzip, snappy, lz4 or zstd"))
    }
}

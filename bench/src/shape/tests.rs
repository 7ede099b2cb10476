use ringlog_protocol::batch::{
    BatchBuilder, BatchOptions, BatchView, Codec, ControlRecord, Header, Producer, control_batch,
};
use serde_json::{Value, json};

use super::format::{self, parse, to_text};
use super::model::{ProducerKind, Shape, Topic};
use super::recorder::{Oddities, Recorder};

const START_MS: i64 = 1_700_000_000_000;

/// A batch that a test writes.
#[derive(Clone, Copy, Default)]
pub(crate) struct Batch {
    pub(crate) partition: usize,
    /// From the start of the period, to the batch's last record.
    pub(crate) at_ms: i64,
    pub(crate) fill_ms: i64,
    pub(crate) record_count: usize,
    pub(crate) value_size: usize,
    pub(crate) codec: Codec,
    pub(crate) producer_id: Option<i64>,
    pub(crate) is_transactional: bool,
}

/// One topic, and a recorder of its first ten seconds.
pub(crate) struct Log {
    recorder: Recorder,
    next_offsets: Vec<i64>,
}

impl Log {
    pub(crate) fn new(partitions: usize) -> Log {
        let topic = Topic {
            name: None,
            partitions,
            replication_factor: 1,
            groups: Some(1),
            flows: Vec::new(),
        };
        Log {
            recorder: Recorder::new(START_MS..START_MS + 10_000, vec![topic]),
            next_offsets: vec![0; partitions],
        }
    }

    fn options(&self, partition: usize, producer: Option<(i64, i16)>) -> BatchOptions {
        BatchOptions {
            base_offset: self.next_offsets[partition],
            producer: producer.map(|(id, epoch)| Producer {
                id,
                epoch,
                base_sequence: 0,
            }),
            ..BatchOptions::default()
        }
    }

    fn append(&mut self, partition: usize, bytes: &[u8]) {
        let batch = BatchView::parse(bytes).unwrap();
        self.next_offsets[partition] = batch.next_offset();
        self.recorder.add(0, partition, &batch).unwrap();
    }

    pub(crate) fn write(&mut self, batch: Batch) {
        let options = BatchOptions {
            compression: batch.codec.into(),
            is_transactional: batch.is_transactional,
            ..self.options(batch.partition, batch.producer_id.map(|id| (id, 0)))
        };
        let mut builder = BatchBuilder::new(options, 0);
        let value = Vec::from_iter(b"secret".iter().copied().cycle().take(batch.value_size));
        let headers = [Header {
            key: b"secret",
            value: Some(b"hi"),
        }];
        let count = batch.record_count as f64;
        let span_ms = (batch.fill_ms as f64 * (count - 1.0) / (count + 1.0)).round() as i64;
        for index in 1..=batch.record_count {
            let early_ms = span_ms * i64::from(index < batch.record_count);
            let time = START_MS + batch.at_ms - early_ms;
            builder.append(time, Some(b"secret"), Some(&value), &headers);
        }
        self.append(batch.partition, &builder.close());
    }

    fn end_transaction(&mut self, partition: usize, at_ms: i64, epoch: i16, is_commit: bool) {
        let options = BatchOptions {
            is_transactional: true,
            ..self.options(partition, Some((7, epoch)))
        };
        let marker = ControlRecord::EndTransaction {
            is_commit,
            coordinator_epoch: 0,
        };
        let bytes = control_batch(&marker, START_MS + at_ms, options);
        self.append(partition, &bytes);
    }

    pub(crate) fn shape(self) -> Shape {
        self.recorder.finish().unwrap()
    }
}

fn batch(partition: usize, at_ms: i64, record_count: usize) -> Batch {
    Batch {
        partition,
        at_ms,
        record_count,
        value_size: 100,
        ..Batch::default()
    }
}

fn small_shape() -> Shape {
    let mut log = Log::new(3);
    for (partition, at_ms, count) in [(0, 1000, 40), (0, 1050, 41), (2, 1010, 1), (2, 1399, 2)] {
        log.write(Batch {
            fill_ms: 5,
            ..batch(partition, at_ms, count)
        });
    }
    log.shape()
}

/// Released files must stay readable, so this text changes only with the version.
const VERSION_1: &str = r#"{
  "format": "ringlog-bench-shape",
  "version": 1,
  "interval_ms": 100,
  "topics": [
    {
      "partitions": 3,
      "replication_factor": 1,
      "groups": 1,
      "flows": [
        {
          "codec": "none",
          "kind": "plain",
          "producers": null,
          "transactions": 0,
          "aborted_transactions": 0,
          "fill_ms": 5.4,
          "key_bytes": 504,
          "header_bytes": 840,
          "stored_bytes": 10744,
          "records_by_interval": [82,0,0,2],
          "records_by_partition": [81,0,3],
          "mixes": [
            {
              "interval_records_max": 2,
              "classes": [
                [1,2,200]
              ]
            },
            {
              "interval_records_max": 82,
              "classes": [
                [1,1,100],
                [2,81,8100]
              ]
            }
          ]
        }
      ]
    }
  ]
}
"#;

#[test]
fn a_stall_before_single_records_is_not_taken_for_a_linger_time() {
    let mut log = Log::new(4);
    for index in 0..900 {
        let is_first = index < 4;
        log.write(Batch {
            fill_ms: 1000,
            producer_id: Some(1),
            ..batch(
                index % 4,
                1000 + 10 * index as i64,
                if is_first { 25 } else { 1 },
            )
        });
    }
    // 96 later records in 900 batches, and a record for each partition every 36 ms.
    assert_eq!(log.shape().topics[0].flows[0].fill_ms, 8.0);
}

#[test]
fn a_recording_has_only_counts_and_reads_back() {
    assert_eq!(to_text(&small_shape()).unwrap(), VERSION_1);
    assert_eq!(parse(VERSION_1).unwrap(), small_shape());
    assert_eq!(Log::new(1).recorder.finish(), None);
}

#[test]
fn flows_are_separate_and_restarted_producers_count_once() {
    let mut log = Log::new(1);
    for (at_ms, id) in [(0, 1), (10, 2), (20, 1), (30, 3), (40, 2), (50, 3)] {
        log.write(Batch {
            codec: Codec::Zstd,
            producer_id: Some(id),
            ..batch(0, at_ms, 50)
        });
    }
    log.write(batch(0, 60, 1));
    let shape = log.shape();
    let [plain, compressed] = &shape.topics[0].flows[..] else {
        panic!("{shape:?}");
    };
    assert_eq!((plain.kind, plain.producers), (ProducerKind::Plain, None));
    assert_eq!(compressed.producers, Some(2));
    assert_eq!(compressed.total().value_bytes, 30_000);
    assert!(compressed.stored_bytes < 3000, "{compressed:?}");
}

#[test]
fn a_transaction_counts_once_in_both_protocols() {
    // Each marker is a partition, a time and the number of its transaction.
    let markers = [(0, 10, 1), (1, 12, 1), (1, 15, 2), (2, 200, 3), (0, 201, 3)];
    for bumps_epoch in [false, true] {
        let mut log = Log::new(3);
        for (partition, at_ms, number) in markers {
            log.write(Batch {
                producer_id: Some(7),
                is_transactional: true,
                ..batch(partition, at_ms, 1)
            });
            let epoch = number * i16::from(bumps_epoch);
            log.end_transaction(partition, at_ms, epoch, number != 3);
        }
        let flow = log.shape().topics.remove(0).flows.remove(0);
        assert_eq!((flow.transactions, flow.aborted_transactions), (3, 1));
        assert_eq!(flow.total().records, 5);
    }
}

#[test]
fn stray_timestamps_and_compaction_are_counted() {
    let mut log = Log::new(1);
    for at_ms in [0, 250, -86_400_000, 120, 86_400_000] {
        log.write(batch(0, at_ms, 1));
    }
    log.next_offsets[0] += 9;
    log.write(batch(0, 300, 1));
    let expected = Oddities {
        batch_count: 6,
        late_count: 0,
        stray_count: 2,
        compacted_count: 1,
    };
    assert_eq!(log.recorder.oddities(0), expected);
    let flow = log.shape().topics.remove(0).flows.remove(0);
    assert_eq!(flow.records_by_interval, [1, 0, 4, 1]);
}

#[test]
fn batches_behind_a_producer_with_a_fast_clock_are_counted() {
    let mut log = Log::new(2);
    for (partition, at_ms) in [(0, 0), (0, 5000), (0, 100), (1, 100), (0, 4000), (0, 200)] {
        log.write(batch(partition, at_ms, 1));
    }
    assert_eq!(log.recorder.oddities(0).late_count, 2);
}

fn error_of(text: &str) -> String {
    format!("{:#}", parse(text).unwrap_err())
}

#[test]
fn a_foreign_newer_or_corrupt_file_is_rejected_with_its_cause() {
    for text in ["", "topics: 1", "[]", r#"{"rate": 1}"#] {
        assert!(error_of(text).contains("not a shape file"), "{text}");
    }
    let newer = json!({"format": format::FORMAT, "version": 2, "topics": "another form"});
    assert!(error_of(&newer.to_string()).contains("upgrade bench"));
    assert!(error_of(&VERSION_1[..300]).contains("corrupt: EOF"));
    for (from, to, words) in [
        (
            "[82,0,0,2]",
            "[82,0,0,3]",
            "flow 1: `records_by_interval` adds",
        ),
        ("[81,0,3]", "[81,3]", "has 2 entries instead of 3"),
        ("[1,2,200]", "[3,2,200]", "number of batches is 3"),
        ("[1,2,200]", "[1,2,200000000000]", "a batch's size"),
        ("\"none\"", "\"brotli\"", "`codec` must be"),
        ("\"plain\"", "\"transactional\"", "`transactions` is 0"),
        ("null", "0", "`producers` is 0"),
        ("fill_ms", "fil_ms", "unknown field `fil_ms`"),
        ("ions\": 3", "ions\": 20001", "must be from 1 to 20000"),
    ] {
        let error = error_of(&VERSION_1.replacen(from, to, 1));
        assert!(error.contains(words), "{error}");
    }
}

/// Returns the JSON pointers of all numbers.
fn numbers(value: &Value, pointer: &str) -> Vec<String> {
    let below = |key: String, value| numbers(value, &format!("{pointer}/{key}"));
    match value {
        Value::Number(_) => vec![pointer.to_owned()],
        Value::Array(items) => {
            let items = items.iter().enumerate();
            Vec::from_iter(items.flat_map(|(index, it)| below(index.to_string(), it)))
        }
        Value::Object(fields) => {
            Vec::from_iter(fields.iter().flat_map(|(key, it)| below(key.clone(), it)))
        }
        _ => Vec::new(),
    }
}

#[test]
fn a_file_with_any_extreme_number_is_rejected_or_usable() {
    let original: Value = serde_json::from_str(VERSION_1).unwrap();
    let mut rejected_count = 0;
    for pointer in numbers(&original, "") {
        for number in [json!(0), json!(-1), json!(1_u64 << 48), json!(u64::MAX)] {
            let mut changed = original.clone();
            *changed.pointer_mut(&pointer).unwrap() = number;
            match parse(&changed.to_string()) {
                Ok(shape) => {
                    let bytes: f64 = shape.bytes_by_interval().iter().sum();
                    assert!(bytes.is_normal() && shape.length_s() > 0.0, "{pointer}");
                }
                Err(_) => rejected_count += 1,
            }
        }
    }
    assert!(rejected_count > 80, "{rejected_count}");
}

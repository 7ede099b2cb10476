//! Tests of the comparison, on logs in memory.

use std::collections::BTreeSet;
use std::ops::Range;

use ringlog_io::sim::Random;
use ringlog_protocol::batch::{
    BatchBuilder, BatchOptions, BatchView, CRC_START, Codec, DECOMPRESSED_SIZE_MAX, Decompressor,
    HEADER_SIZE, Header, Producer, RecordIter, checksum, empty_batch, write_placeholder,
    write_retained,
};
use ringlog_protocol::types::{NodeId, Offset};

use super::compare::{Chunk, compare};
use super::findings::{DIFFERENCE_COUNT_MAX, Findings, Reason, Status};

const PRODUCER: Producer = Producer {
    id: 7,
    epoch: 0,
    base_sequence: 0,
};

struct Spec {
    options: BatchOptions,
    timestamp: i64,
    key: Option<&'static [u8]>,
    value: Option<&'static [u8]>,
    header: Option<&'static [u8]>,
}

type Change = fn(&mut Spec);

/// Each change, with the field that reports it.
const CHANGES: [(&str, Change); 8] = [
    ("value", |it| it.value = Some(b"other")),
    ("value", |it| it.value = None),
    ("key", |it| it.key = None),
    ("headers", |it| it.header = Some(b"")),
    ("timestamp", |it| it.timestamp -= 500),
    ("leader_epoch", |it| it.options.partition_leader_epoch = 9),
    ("producer", |it| {
        it.options.producer = Some(Producer { id: 8, ..PRODUCER })
    }),
    ("batch", |it| it.options.is_transactional ^= true),
];

fn batch(offsets: Range<Offset>, change: impl FnOnce(&mut Spec)) -> Vec<u8> {
    let mut spec = Spec {
        options: BatchOptions {
            base_offset: offsets.start,
            partition_leader_epoch: 1,
            producer: Some(PRODUCER),
            ..BatchOptions::default()
        },
        timestamp: 1000,
        key: Some(b"key"),
        value: Some(b""),
        header: None,
    };
    change(&mut spec);
    let mut builder = BatchBuilder::new(spec.options, 0);
    let headers = [Header {
        key: b"h",
        value: spec.header,
    }];
    for offset in offsets {
        builder.append(spec.timestamp + offset, spec.key, spec.value, &headers);
    }
    builder.close().to_vec()
}

fn plain(offsets: Range<Offset>) -> Vec<u8> {
    batch(offsets, |_| {})
}

/// Compares the logs of brokers 1, 2, ... with one call for each pair of adjacent `bounds`.
fn compared(logs: &[Vec<u8>], bounds: &[Offset]) -> Findings {
    let chunks = Vec::from_iter(logs.iter().map(|it| Chunk::new(it.clone(), 0).unwrap()));
    let chunks = Vec::from_iter((1..).zip(&chunks));
    let mut findings = Findings::default();
    for pair in bounds.windows(2) {
        compare(&chunks, pair[0]..pair[1], &mut findings);
    }
    findings
}

fn groups(findings: &Findings) -> Vec<(Range<Offset>, Vec<Vec<NodeId>>)> {
    let differences = findings.differences.iter().map(|it| {
        let groups = it.copies.iter().map(|copy| copy.brokers.clone());
        (it.first_offset..it.last_offset + 1, groups.collect())
    });
    differences.collect()
}

#[test]
fn a_change_of_any_field_is_reported_with_its_offsets_and_brokers() {
    let log = |change: Change| [plain(0..2), batch(2..5, change), plain(5..6)].concat();
    for (field, change) in CHANGES {
        let logs = [log(|_| {}), log(change), log(|_| {})];
        let findings = compared(&logs, &[0, 6]);
        assert_eq!(groups(&findings), [(2..5, vec![vec![1, 3], vec![2]])]);
        assert_eq!(findings.differences[0].fields, BTreeSet::from([field]));
        assert_eq!(findings.differences[0].preceding_timestamp, Some(1001));
        assert_eq!(compared(&logs, &[3, 4]).differing_count, 1);
        assert_eq!(compared(&logs, &[5, 6]).status(), Status::Equal);
    }
}

#[test]
fn other_batch_boundaries_differ_and_other_groups_start_a_new_range() {
    let logs = [
        plain(0..4),
        [plain(0..1), plain(1..4)].concat(),
        [plain(0..1), plain(1..2), plain(2..4)].concat(),
    ];
    let expected = [
        (0..1, vec![vec![1], vec![2, 3]]),
        (1..4, vec![vec![1], vec![2], vec![3]]),
    ];
    assert_eq!(groups(&compared(&logs, &[0, 4])), expected);
}

#[test]
fn differences_beyond_the_limit_are_only_counted() {
    let log =
        |change: Change| Vec::from_iter((0..300).flat_map(|it| batch(2 * it..2 * it + 1, change)));
    let findings = compared(&[log(|_| {}), log(CHANGES[0].1)], &[0, 599]);
    assert_eq!(findings.differences.len(), DIFFERENCE_COUNT_MAX);
    assert_eq!(findings.differing_count, 300);
}

#[test]
fn a_chunk_ends_before_an_invalid_batch() {
    let mut corrupt = plain(2..4);
    corrupt[HEADER_SIZE] ^= 1;
    for invalid in [corrupt, plain(2..4)[..70].to_vec(), vec![0; 100]] {
        let chunk = Chunk::new([plain(0..2), invalid.clone()].concat(), 0);
        assert_eq!(chunk.unwrap().end_offset, 2);
        assert!(Chunk::new(invalid, 2).is_err());
    }
    assert!(Chunk::new([plain(0..2), plain(1..3)].concat(), 0).is_err());
}

#[test]
fn malformed_records_with_a_valid_crc_are_not_taken_for_compaction() {
    // The first record's length, and its offset delta.
    for position in [HEADER_SIZE, HEADER_SIZE + 3] {
        let mut bytes = plain(0..2);
        bytes[position] = 100;
        let crc = checksum(&bytes[CRC_START..]);
        bytes[CRC_START - 4..CRC_START].copy_from_slice(&crc.to_be_bytes());
        let findings = compared(&[plain(0..2), bytes], &[0, 2]);
        assert_eq!(findings.status(), Status::Incomplete);
        assert!(findings.skipped.keys().eq(&[(Reason::Corrupt, Some(2))]));
    }
}

/// Appends one of the forms in which a cleaner can leave a batch. Returns the remaining offsets.
fn clean(bytes: &[u8], random: &mut Random, log: &mut Vec<u8>) -> Vec<Offset> {
    let batch = BatchView::parse(bytes).unwrap();
    match random.below(8) {
        0 => {}
        1 => write_placeholder(&batch, log).unwrap(),
        2 => log.extend(empty_batch(batch.last_offset(), -1, 0)),
        3 | 4 => {
            let payload = Decompressor::new()
                .records(&batch, DECOMPRESSED_SIZE_MAX)
                .unwrap();
            let records = RecordIter::new(&batch, &payload).flatten();
            let kept = Vec::from_iter(records.filter(|_| random.coin()));
            let horizon = random.coin().then(|| random.below(1 << 40) as i64);
            write_retained(&batch, kept.iter().copied(), horizon, log).unwrap();
            return kept.iter().map(|it| it.offset).collect();
        }
        _ => {
            log.extend(bytes);
            return (batch.base_offset..batch.next_offset()).collect();
        }
    }
    Vec::new()
}

#[test]
fn independently_cleaned_logs_differ_exactly_where_a_changed_record_has_another_copy() {
    for seed in 0..40 {
        let mut random = Random::stream(seed, "verify", 0);
        let (mut logs, mut kept) = (vec![Vec::new(); 3], vec![BTreeSet::new(); 3]);
        let (mut end, mut changed) = (0, Vec::new());
        for _ in 0..12 {
            let offsets = end..end + 1 + random.below(5) as i64;
            let codec = Codec::ALL[random.below(Codec::ALL.len() as u64) as usize];
            let is_marker = offsets.end - end == 1 && random.coin();
            let change = CHANGES.get(random.below(64) as usize);
            changed.extend(offsets.clone().filter(|_| change.is_some()));
            for (index, log) in logs.iter_mut().enumerate() {
                let bytes = batch(offsets.clone(), |spec| {
                    spec.options.compression = codec.into();
                    spec.options.is_control = is_marker;
                    spec.options.is_transactional = is_marker;
                    if let Some((_, change)) = change.filter(|_| index == 1) {
                        change(spec);
                    }
                });
                kept[index].extend(clean(&bytes, &mut random, log));
            }
            end = offsets.end;
        }
        logs.iter_mut()
            .for_each(|it| it.extend(plain(end..end + 1)));
        let bounds = (0..=end).filter(|it| it % end == 0 || random.chance(0.2));
        let findings = compared(&logs, &Vec::from_iter(bounds));

        changed.retain(|it| kept[1].contains(it) && (kept[0].contains(it) || kept[2].contains(it)));
        let found = groups(&findings).into_iter().flat_map(|it| it.0);
        assert_eq!(Vec::from_iter(found), changed, "seed {seed}");
        assert_eq!(findings.status() == Status::Equal, changed.is_empty());
        let anywhere = BTreeSet::from_iter(kept.iter().flatten());
        for (id, own) in (1..).zip(&kept) {
            let skipped = findings.skipped.get(&(Reason::Compacted, Some(id)));
            let count = skipped.map_or(0, |it| it.offset_count as usize);
            assert_eq!(count, anywhere.len() - own.len(), "seed {seed}");
        }
    }
}

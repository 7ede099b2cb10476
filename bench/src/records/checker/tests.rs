use super::*;
use crate::records::payload::{PayloadWriter, next_random};

/// Checks a partition 4 that holds these records of producer 0, of which `written` were sent.
fn check(sequences: &[u64], written: Option<u64>) -> Faults {
    let mut writer = PayloadWriter::new(9, 0, 64);
    let mut checker = Checker::default();
    for (offset, &sequence) in sequences.iter().enumerate() {
        checker.record(4, offset as i64, Some(writer.value(4, sequence)));
    }
    let written = written.map(|count| Written {
        run: 9,
        counts: vec![vec![0, 0, 0, 0, count]],
    });
    checker.finish(&[4], written.as_ref(), &Retained::default())
}

/// Sequences in the order of their offsets, how many were written if that is known, and what is to
/// be found.
type Case = (&'static [u64], Option<u64>, (u64, u64, u64));

/// lost, doubled, reordered
fn counts(faults: &Faults) -> (u64, u64, u64) {
    assert_eq!(faults.damaged + faults.misplaced, 0);
    (faults.lost, faults.doubled, faults.reordered)
}

#[test]
fn what_is_wrong_is_told() {
    let cases: [Case; 11] = [
        (&[], None, (0, 0, 0)),
        (&[], Some(0), (0, 0, 0)),
        (&[0, 1, 2, 3], Some(4), (0, 0, 0)),
        (&[0, 1, 2, 3], None, (0, 0, 0)),
        (&[], Some(3), (3, 0, 0)),
        (&[0, 1], Some(4), (2, 0, 0)),
        (&[0, 3, 4], Some(5), (2, 0, 0)),
        (&[1, 2], None, (1, 0, 0)),
        (&[0, 1, 1, 2, 0], Some(3), (0, 2, 0)),
        (&[0, 2, 1, 3], Some(4), (0, 0, 1)),
        (&[0, 9, 5, 5, 6, 3], Some(10), (5, 1, 3)),
    ];
    for (sequences, written, expected) in cases {
        let faults = check(sequences, written);
        assert_eq!(counts(&faults), expected, "{sequences:?} of {written:?}");
        assert_eq!(faults.described.is_empty(), faults.count() == 0);
    }
}

#[test]
fn corrupt_and_misplaced_records_are_told() {
    let mut writer = PayloadWriter::new(9, 0, 64);
    let mut checker = Checker::default();
    checker.record(4, 0, Some(writer.value(5, 0)));
    checker.record(4, 1, None);
    checker.record(4, 2, Some(b"somebody else's"));
    let mut value = writer.value(4, 0).to_vec();
    value[40] ^= 0x20;
    checker.record(4, 3, Some(&value));
    let faults = checker.finish(&[4], None, &Retained::default());
    assert_eq!((faults.misplaced, faults.damaged), (1, 3));
    assert!(
        faults.described[0].contains("offset 0"),
        "{:?}",
        faults.described
    );
}

#[test]
fn producers_and_runs_are_told_apart() {
    let mut checker = Checker::default();
    let mut offset = 0;
    for (run, producer) in [(1, 0), (1, 1), (2, 0)] {
        let mut writer = PayloadWriter::new(run, producer, 64);
        for sequence in 0..3 {
            checker.record(0, offset, Some(writer.value(0, sequence)));
            offset += 1;
        }
    }
    let written = Written {
        run: 1,
        counts: vec![vec![3], vec![3]],
    };
    assert_eq!(
        checker.finish(&[0], Some(&written), &Retained::default()),
        Faults::default()
    );
}

#[test]
fn only_the_first_faults_are_described() {
    let faults = check(&[0; 100], None);
    assert_eq!(
        (faults.doubled, faults.described.len()),
        (99, DESCRIBED_MAX)
    );
    let mut sum = faults.clone();
    sum.merge(faults);
    assert_eq!((sum.doubled, sum.described.len()), (198, DESCRIBED_MAX));
}

#[test]
fn a_partition_is_complete_only_without_gaps_and_with_its_last_record() {
    let written = Written {
        run: 9,
        counts: vec![vec![0, 3]],
    };
    let mut writer = PayloadWriter::new(9, 0, 64);
    let mut checker = Checker::default();
    let log = Retained::default();
    assert!(checker.has_all(0, Some(&written), &log));
    for (offset, sequence) in (0..).zip([0, 0, 2, 1]) {
        assert!(
            !checker.has_all(1, Some(&written), &log),
            "before offset {offset}"
        );
        checker.record(1, offset, Some(writer.value(1, sequence)));
    }
    assert!(checker.has_all(1, Some(&written), &log));
}

#[test]
fn merged_parts_find_the_same_faults_as_one_checker() {
    let (mut writer, mut random) = (PayloadWriter::new(9, 0, 64), 1);
    for _ in 0..200 {
        let (mut merged, mut all) = (Checker::default(), Vec::new());
        for _ in 0..3 {
            let mut checker = Checker::default();
            for sequence in (0..12).filter(|_| next_random(&mut random).is_multiple_of(3)) {
                checker.record(4, 0, Some(writer.value(4, sequence)));
                all.push(sequence);
            }
            merged.add_part(checker.into_part());
        }
        all.sort_unstable();
        assert_eq!(
            counts(&merged.finish(&[4], None, &Retained::default())),
            counts(&check(&all, None)),
            "{all:?}"
        );
    }
}

#[test]
fn only_records_that_the_log_can_have_removed_are_not_lost() {
    let written = Written {
        run: 9,
        counts: vec![vec![6]],
    };
    for (sequences, offsets, is_compacted, expected) in [
        // Retention, before and during the reading.
        (&[3, 4, 5][..], 3..6, false, (0, 3)),
        (&[0, 4, 5], 4..6, false, (0, 3)),
        (&[], 6..6, false, (0, 6)),
        // A hole above the log start offset.
        (&[2, 3, 5], 2..6, false, (1, 2)),
        (&[0, 1, 5], 0..6, false, (3, 0)),
        (&[1, 5], 0..6, true, (0, 4)),
        (&[], 0..6, true, (6, 0)),
        // Records that were truncated have left no offset.
        (&[2, 3], 2..4, false, (2, 2)),
        (&[1, 5], 0..5, true, (1, 3)),
    ] {
        let (mut writer, mut checker) = (PayloadWriter::new(9, 0, 64), Checker::default());
        for &sequence in sequences {
            checker.record(0, 0, Some(writer.value(0, sequence)));
        }
        let log = Retained {
            offsets: [(0, offsets)].into(),
            is_compacted,
        };
        assert_eq!(checker.has_all(0, Some(&written), &log), expected.0 == 0);
        let faults = checker.finish(&[0], Some(&written), &log);
        assert_eq!((faults.lost, faults.removed), expected, "{log:?}");
        assert_eq!(faults.described.is_empty(), faults.count() == 0);
    }
}

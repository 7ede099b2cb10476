use ringlog_protocol::batch::{BatchBuilder, BatchOptions};

use super::Origin::*;
use super::*;

fn header() -> BatchHeader {
    let mut builder = BatchBuilder::new(BatchOptions::default(), 0);
    builder.append(0, None, Some(b"first"), &[]);
    builder.append(0, None, Some(b"second"), &[]);
    BatchHeader {
        base_offset: 120,
        partition_leader_epoch: 5,
        ..BatchHeader::parse(&builder.close()).unwrap()
    }
}

#[test]
fn a_batch_is_dropped_only_on_evidence() {
    let same = header();
    let other = BatchHeader { crc: 1, ..same };
    let of_epoch = |partition_leader_epoch| BatchHeader {
        partition_leader_epoch,
        ..other
    };
    let cleaned = BatchHeader {
        record_count: 1,
        ..other
    };
    // The journal's batch, whether the file is recycled, the position, and the offset that follows.
    let rows = [
        (Some(same), true, 500, Some(7), Appended),
        (Some(other), true, 500, Some(122), DiffersFromJournal),
        (Some(other), false, 100, None, DiffersFromJournal),
        (Some(of_epoch(6)), true, 500, None, DiffersFromJournal),
        (Some(of_epoch(6)), true, 512, None, DiffersFromJournal),
        (Some(of_epoch(6)), true, 100, None, Appended),
        (Some(of_epoch(6)), false, 500, None, Appended),
        (Some(of_epoch(4)), false, 500, None, Appended),
        (Some(cleaned), false, 500, None, Appended),
        (None, true, 500, Some(7), EndsInOldSector),
        (None, true, 500, Some(122), Appended),
        (None, true, 500, Some(0), Appended),
        (None, true, 500, Some(100), Unknown),
        (None, true, 500, None, Unknown),
        (None, true, 505, None, Appended),
        (None, false, 500, Some(7), Appended),
    ];
    for (row, (journaled, is_recycled, position, next, expected)) in rows.into_iter().enumerate() {
        let mut check = MixedCheck {
            recovery_point: 120,
            journaled: journaled.into_iter().map(|it| (120, it)).collect(),
        };
        let stored = StoredHeader {
            header: &same,
            position,
            segment_base_offset: 100,
            is_recycled,
        };
        let evidence = next.map_or(Vec::new(), |it: Offset| it.to_be_bytes().to_vec());
        assert_eq!(check.origin(&stored, &evidence), expected, "row {row}");
        check.recovery_point = 122;
        assert_eq!(check.origin(&stored, &evidence), Appended, "row {row}");
    }
}

#[test]
fn a_gap_is_tearable_if_zeros_move_the_offset_into_it() {
    let offsets = [0, 1, 44, 45, 255, 256, 300, 65_535, 65_836, (1 << 32) + 300];
    for (index, &end) in offsets.iter().enumerate() {
        for &base_offset in &offsets[index..] {
            for lost_size in 0..8 {
                let mut bytes = Offset::to_be_bytes(base_offset);
                bytes[..lost_size].fill(0);
                let is_moved = (end..base_offset).contains(&Offset::from_be_bytes(bytes));
                assert_eq!(
                    can_tear_into_gap(1024 - lost_size as u64, end, base_offset),
                    is_moved
                );
                assert!(!is_moved || may_have_tearable_gap(end, base_offset));
            }
        }
    }
}

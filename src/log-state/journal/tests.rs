use proptest::prelude::*;

use super::*;

const PARTITION: TopicIdPartition = TopicIdPartition {
    topic_id: TopicId([7; 16]),
    partition: 3,
};
const RING_SIZE: u64 = 16 << 10;

fn header(start: u64) -> JournalHeader {
    JournalHeader {
        salt: 0x0123_4567_89ab_cdef,
        ring_size: RING_SIZE,
        starts: [start, 0],
        has_cached_ring: Some(true),
    }
}

/// Writes frames into a cached ring. Returns the position of each.
fn write(ring: &mut [u8], mut position: u64, batches: &[Vec<u8>]) -> Vec<u64> {
    let mut positions = Vec::new();
    for batch in batches {
        let (head, body) = batch.split_at(16);
        let prefix = frame_header(header(0).salt, position, PARTITION, [head, body]);
        for (byte, at) in prefix.iter().chain(batch).zip(position..) {
            ring[at as usize % ring.len()] = *byte;
        }
        positions.push(position);
        position += frame_size(batch.len()) as u64;
    }
    positions
}

fn scan(ring: &[u8], header: JournalHeader, read_size: usize) -> Vec<Vec<u8>> {
    let mut scan = FrameScan::new(Ring::Cached, header);
    while let Some((position, size)) = scan.wanted(read_size) {
        scan.add(&ring[position as usize..][..size]);
    }
    let frames = scan
        .finish()
        .filter(|(_, batch)| !batch.is_empty())
        .inspect(|(of, _)| assert_eq!(*of, PARTITION));
    frames.map(|(_, batch)| batch.to_vec()).collect()
}

fn batches() -> impl Strategy<Value = Vec<Vec<u8>>> {
    prop::collection::vec(prop::collection::vec(any::<u8>(), HEADER_SIZE..900), 1..16)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    #[test]
    fn a_scan_finds_this_laps_frames_and_no_others(
        old in batches(), new in batches(), start in 0..RING_SIZE / 4, read_size in 50..5000_usize,
    ) {
        let (mut ring, start) = (vec![0; RING_SIZE as usize], start * 4);
        write(&mut ring, start, &old);
        write(&mut ring, start + RING_SIZE, &new);
        prop_assert_eq!(scan(&ring, header(start + RING_SIZE), read_size), new);
        let other_process = JournalHeader { salt: 1, ..header(start + RING_SIZE) };
        prop_assert!(scan(&ring, other_process, read_size).is_empty());
    }

    #[test]
    fn a_corrupt_frame_hides_no_other(
        mut all in batches(), hit in any::<prop::sample::Index>(),
        byte in 0..(FRAME_HEADER_SIZE + CRC_START) as u64,
    ) {
        let mut ring = vec![0; RING_SIZE as usize];
        let positions = write(&mut ring, 0, &all);
        let hit = hit.index(all.len());
        ring[(positions[hit] + byte) as usize] ^= 1;
        all.remove(hit);
        prop_assert_eq!(scan(&ring, header(0), 4096), all);
    }
}

#[test]
fn the_newer_valid_copy_of_the_header_counts() {
    let (old, new) = (header(4).encode(), header(8).encode());
    for torn in [[&old[..UNIT], &new[UNIT..]], [&new[..UNIT], &old[UNIT..]]] {
        assert_eq!(JournalHeader::decode(&torn.concat()), Some(header(8)));
    }
    let mut corrupt = new.clone();
    corrupt[30] ^= 1;
    assert_eq!(JournalHeader::decode(&corrupt), Some(header(8)));
    corrupt[UNIT + 30] ^= 1;
    assert_eq!(JournalHeader::decode(&corrupt), None);
    assert_eq!(JournalHeader::decode(&new[..20]), None);
}

#[test]
fn a_corrupt_frame_of_the_largest_size_hides_no_other() {
    let (mut ring, batches) = (vec![0; 8 << 20], [vec![1; 500 << 10], vec![2; 100]]);
    write(&mut ring, 0, &batches);
    ring[0] ^= 1;
    let header = JournalHeader {
        ring_size: 8 << 20,
        ..header(0)
    };
    assert_eq!(scan(&ring, header, 1 << 20), batches[1..]);
}

/// Frames of one size lie where those of the previous lap did.
#[test]
fn no_mixture_of_two_laps_forms_a_frame() {
    use ringlog_protocol::batch::{BatchBuilder, BatchOptions, HEAD_SIZE};

    let batch = |offset, epoch, fill| {
        let mut builder = BatchBuilder::new(BatchOptions::default(), 0);
        builder.append(0, None, Some(&[fill; 600]), &[]);
        let bytes = builder.close();
        let head = BatchHeader::parse(&bytes).unwrap().head(offset, epoch);
        [&head[..], &bytes[HEAD_SIZE..]].concat()
    };
    for start in (400..=512).step_by(FRAME_ALIGNMENT) {
        for new in [batch(9, 1, 8), batch(9, 2, 7), batch(3, 2, 7)] {
            let mut laps = [0, 1].map(|_| vec![0; RING_SIZE as usize]);
            write(&mut laps[0], start, &[batch(3, 1, 7)]);
            write(&mut laps[1], RING_SIZE + start, std::slice::from_ref(&new));
            for kept in 0..8_usize {
                let sectors = (0..32).map(|it| &laps[(kept >> it) & 1][it * 512..][..512]);
                let ring = sectors.collect::<Vec<_>>().concat();
                let found = scan(&ring, header(RING_SIZE + start), 4096);
                let valid = order_batches(found.into_iter().map(Bytes::from).collect(), 0);
                assert!(valid.iter().all(|(_, it)| *it == new), "{start}, {kept:b}");
                assert!(kept < 7 || valid.len() == 1, "{start}");
            }
        }
    }
}

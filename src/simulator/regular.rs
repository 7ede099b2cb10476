//! Loads whose batches all have one size.
//!
//! With random sizes, old bytes almost never line up with new ones. Real producers often send
//! equal batches, and then a torn write can join the start of one batch to the rest of another.

use ringlog_io::sim::Random;
use ringlog_io::{SECTOR_SIZE, WRITE_UNIT};
use ringlog_protocol::batch::{BatchBuilder, BatchOptions};
use ringlog_storage::log::FixedRoute;

const ROUTES: [Option<FixedRoute>; 5] = [
    None,
    Some(FixedRoute::Small),
    Some(FixedRoute::Medium),
    Some(FixedRoute::Large),
    Some(FixedRoute::All),
];

/// The sizes of a seed in which each batch has one record without a key or headers.
#[derive(Clone, Copy, Debug)]
pub struct RegularLoad {
    /// Slightly less than a multiple of a sector or a unit, so that each batch of a segment has a
    /// later byte of its header on a boundary.
    pub batch_size: usize,
    pub value_size: usize,
    pub segment_size: u64,
    /// The size of a journal's rings, or 0 for no journal.
    pub ring_size: u64,
    pub route: Option<FixedRoute>,
}

impl RegularLoad {
    /// Draws large batches that the journal takes under any backlog.
    pub(super) fn draw_bulk(random: &mut Random) -> RegularLoad {
        let mut loads = std::iter::repeat_with(|| RegularLoad::draw(random));
        let large = loads.find(|it| it.batch_size > 16 * WRITE_UNIT && it.ring_size > 0);
        RegularLoad {
            route: Some(FixedRoute::All),
            ..large.expect("the draws do not end")
        }
    }

    /// Draws small, medium or large batches, as the journal classes them.
    pub fn draw(random: &mut Random) -> RegularLoad {
        let aligned_size = match random.below(8) {
            0..=1 => random.between(1, 7) as usize * SECTOR_SIZE,
            2..=4 => random.between(1, 2) as usize * WRITE_UNIT,
            5..=6 => random.between(3, 8) as usize * WRITE_UNIT,
            _ => random.between(17, 20) as usize * WRITE_UNIT,
        };
        let batch_size = aligned_size - [1, 1, 2, 3][random.below(4) as usize];
        let batch_count = random.between(8, 16) << random.below(3);
        let ring_size_min = (32 * batch_size as u64).next_power_of_two().max(64 << 10);
        RegularLoad {
            batch_size,
            value_size: value_size_for(batch_size),
            segment_size: batch_count * batch_size as u64,
            ring_size: ring_size_min * [0, 1, 2, 4][random.below(4) as usize],
            route: ROUTES[random.below(ROUTES.len() as u64) as usize],
        }
    }
}

/// Returns the size of a batch that has only a value of `value_size` bytes.
pub(super) fn batch_size_for(value_size: usize) -> usize {
    let mut builder = BatchBuilder::new(BatchOptions::default(), 0);
    builder.append(0, None, Some(&vec![0; value_size]), &[]);
    builder.close().len()
}

fn value_size_for(batch_size: usize) -> usize {
    let found = (0..batch_size).rfind(|&it| batch_size_for(it) == batch_size);
    found.expect("no length needs another byte at these sizes")
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use ringlog_protocol::batch::HEADER_SIZE;

    use super::*;

    #[test]
    fn each_header_byte_falls_on_a_unit_boundary() {
        let (mut random, mut bytes) = (Random::stream(0, "regular", 0), BTreeSet::new());
        for _ in 0..300 {
            let load = RegularLoad::draw(&mut random);
            let positions = (0..load.segment_size as usize).step_by(load.batch_size);
            bytes.extend(positions.map(|it| it.next_multiple_of(WRITE_UNIT) - it));
        }
        assert_eq!(bytes.range(..HEADER_SIZE).count(), HEADER_SIZE);
    }
}

//! Decides which heavy connection leaves a shard, and where to. It has no state, clock or I/O.
//!
//! **Invariant:** after a move, both shards have less load than the source had. The sum of the
//! squared loads therefore falls with each move, and a steady load ends the moves. CPU time can
//! prevent a move but never causes one, so partitions that move cannot chase connections around.

use ringlog_protocol::types::ShardId;

/// Bytes per second in both directions. Encrypted bytes count [`TLS_COST`] times.
pub(super) type Load = u64;

/// A byte sent with TLS takes about this many times the CPU time of a plaintext one.
pub(super) const TLS_COST: u64 = 3;

/// A lighter connection does not move, and a move must relieve its shard by this much.
pub(super) const HEAVY_MIN: Load = 2 << 20;

/// A shard that uses this much of a core takes connections only from busier shards. Folding fills a
/// shard to the same level.
const BUSY_PERCENT_MIN: u32 = 30;

#[derive(Clone, Copy, Default, Debug)]
pub(super) struct ShardLoad {
    /// The sum over its connections.
    pub(super) load: Load,
    /// Includes its partitions. Zero for a shard without connections, which takes no samples.
    pub(super) cpu_percent: u32,
    /// It has missed its samples, so it may be blocked.
    pub(super) is_late: bool,
}

/// A shard with clearly less load than the source.
#[derive(Clone, Copy, Debug)]
pub(super) struct Target {
    pub(super) shard: ShardId,
    /// The difference between the two loads.
    gap: Load,
}

/// Returns the least loaded shard, if `here` should give it a connection.
pub(super) fn find_target(shards: &[ShardLoad], here: ShardId) -> Option<Target> {
    let source = shards[here.index()];
    let has_capacity =
        |it: &ShardLoad| !it.is_late && it.cpu_percent < source.cpu_percent.max(BUSY_PERCENT_MIN);
    // Among shards with about the same traffic, the one with the least other work wins.
    let (target, shard) = (shards.iter().zip((0..).map(ShardId)))
        .filter(|&(it, shard)| shard != here && has_capacity(it))
        .min_by_key(|(it, _)| (it.load / HEAVY_MIN, it.cpu_percent))?;
    let gap = source.load.saturating_sub(target.load);
    // A smaller difference may be noise.
    (gap >= source.load / 4).then_some(Target { shard, gap })
}

impl Target {
    /// Returns whether a connection with `load` is worth moving. One that nearly fills the gap
    /// would only swap the roles of the two shards.
    pub(super) fn fits(self, load: Load) -> bool {
        let margin = HEAVY_MIN.max(self.gap / 4);
        load >= HEAVY_MIN && load + margin <= self.gap
    }

    /// Returns the difference that remains after such a connection has moved.
    pub(super) fn gap_after(self, load: Load) -> Load {
        self.gap.abs_diff(2 * load)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shard(load: Load, cpu_percent: u32) -> ShardLoad {
        ShardLoad {
            load: load * HEAVY_MIN,
            cpu_percent,
            is_late: false,
        }
    }

    /// Returns the load that leaves shard 0 and its target. Loads are multiples of `HEAVY_MIN`.
    fn chosen(loads: &[Load], cpu_percent: u32, others: &[ShardLoad]) -> Option<(Load, u16)> {
        let shards = [&[shard(loads.iter().sum(), cpu_percent)], others].concat();
        let target = find_target(&shards, ShardId(0))?;
        let fitting = loads.iter().filter(|&it| target.fits(it * HEAVY_MIN));
        let best = fitting.min_by_key(|&it| target.gap_after(it * HEAVY_MIN))?;
        Some((*best, target.shard.0))
    }

    #[test]
    fn the_connection_that_evens_out_two_shards_moves_to_the_least_loaded_one() {
        let others = [shard(30, 0), shard(10, 0)];
        assert_eq!(chosen(&[5, 40, 55], 0, &others), Some((40, 2)));
        assert_eq!(chosen(&[1; 100], 0, &[shard(70, 0)]), Some((1, 1)));
    }

    #[test]
    fn a_move_without_a_clear_gain_is_not_made() {
        assert_eq!(chosen(&[50, 50], 0, &[]), None);
        assert_eq!(chosen(&[100], 0, &[shard(0, 0)]), None);
        assert_eq!(chosen(&[50, 50], 0, &[shard(40, 0)]), None);
        assert_eq!(chosen(&[1; 100], 0, &[shard(80, 0)]), None);
    }

    #[test]
    fn busy_and_late_shards_are_avoided() {
        let late = ShardLoad {
            is_late: true,
            ..shard(0, 0)
        };
        let pair = [50, 50];
        assert_eq!(chosen(&pair, 20, &[late, shard(0, 30)]), None);
        assert_eq!(chosen(&pair, 90, &[late, shard(0, 30)]), Some((50, 2)));
        let others = [shard(0, 25), shard(0, 2)];
        assert_eq!(chosen(&pair, 20, &others), Some((50, 2)));
    }

    #[test]
    fn every_move_leaves_both_shards_clearly_below_the_load_of_the_source() {
        let mut move_count = 0;
        for seed in 0..5_000 {
            let mut random = fastrand::Rng::with_seed(seed);
            let scale = 1 << random.u32(18..30);
            let load = random.u64(..scale);
            let mut shards = vec![ShardLoad::default(); random.usize(1..6)];
            for shard in &mut shards {
                shard.load = random.u64(..2 * scale);
                shard.cpu_percent = random.u32(..=100);
            }
            shards[0].load += load;
            if let Some(target) = find_target(&shards, ShardId(0)).filter(|it| it.fits(load)) {
                let source = shards[0].load;
                let busier = (source - load).max(shards[target.shard.index()].load + load);
                assert!(busier + HEAVY_MIN <= source, "seed {seed}");
                move_count += 1;
            }
        }
        assert!(move_count > 500, "{move_count}");
    }
}

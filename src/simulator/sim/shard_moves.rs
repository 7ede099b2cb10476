//! The seeds whose brokers move partitions between shards.

use super::Tally;
use crate::shard::RandomMoves;

/// Lower seeds have no moves, so that known seeds keep their histories.
const FIRST_SEED: u64 = 1_000_000_000;

pub(super) struct ShardMoves(pub(super) Option<RandomMoves>);

impl ShardMoves {
    pub(super) fn of_seed(seed: u64) -> ShardMoves {
        ShardMoves((seed >= FIRST_SEED).then(RandomMoves::default))
    }

    /// Returns the shards that a broker gets in addition, so that it has at least two.
    pub(super) fn extra_shard_count(&self) -> u64 {
        self.0.is_some().into()
    }

    pub(super) fn add_to(&self, tally: &mut Tally) {
        if let Some(moves) = &self.0 {
            tally.add("shard move: completed", moves.count(true));
            tally.add("shard move: abandoned", moves.count(false));
        }
    }
}

#[cfg(test)]
mod tests;

//! The seeds whose brokers move partitions between shards.

use ringlog_broker::shard::RandomMoves;

use super::Tally;

/// Lower seeds have no moves.
const FIRST_SEED: u64 = 1_000_000_000;

/// From this seed on, brokers have at least 16 shards, and keep folding and spreading groups.
pub(super) const FIRST_FOLDING_SEED: u64 = 2_000_000_000;

pub(super) struct ShardMoves(pub(super) Option<RandomMoves>);

impl ShardMoves {
    pub(super) fn of_seed(seed: u64) -> ShardMoves {
        ShardMoves(match seed {
            ..FIRST_SEED => None,
            FIRST_SEED..FIRST_FOLDING_SEED => Some(RandomMoves::default()),
            FIRST_FOLDING_SEED.. => Some(RandomMoves::folding()),
        })
    }

    /// Returns the shards that a broker gets in addition to at least one.
    pub(super) fn extra_shard_count(&self) -> u64 {
        self.0
            .as_ref()
            .map_or(0, |it| if it.folds() { 15 } else { 1 })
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

//! How busy the busiest producer and the busiest shard were.

use super::Watched;
use crate::clients::THREAD_NAME;

/// The CPU time of the busiest thread of each side, as a share of the measured time.
#[derive(Clone, Copy, Debug, Default, PartialEq, serde::Serialize)]
pub(crate) struct Busiest {
    pub(crate) producer_share: f64,
    /// Known for Ringlog.
    pub(crate) shard_share: Option<f64>,
}

impl Busiest {
    /// The first `producer_count` client threads are the producers.
    pub(crate) fn of(watched: &Watched, producer_count: usize) -> Busiest {
        let producers = shares(watched, THREAD_NAME).filter(|it| it.0 < producer_count);
        Busiest {
            producer_share: producers.map(|it| it.1).fold(0.0, f64::max),
            shard_share: shares(watched, "shard").map(|it| it.1).reduce(f64::max),
        }
    }

    /// Subtracts the share of its time in which each embedded shard polled for work.
    pub(crate) fn without_polling(mut self, watched: &Watched, polling: &[f64]) -> Busiest {
        let busy = shares(watched, "shard")
            .map(|(shard, share)| share - polling.get(shard).unwrap_or(&0.0));
        self.shard_share = busy
            .reduce(f64::max)
            .map(|it| it.max(0.0))
            .or(self.shard_share);
        self
    }
}

/// Returns the number and the CPU share of each thread that is named `kind-NUMBER`.
fn shares(watched: &Watched, kind: &str) -> impl Iterator<Item = (usize, f64)> {
    watched.threads.iter().filter_map(move |(name, seconds)| {
        let number = name.strip_prefix(kind)?.strip_prefix('-')?.parse().ok()?;
        Some((number, seconds / watched.elapsed.as_secs_f64().max(1e-9)))
    })
}

//! Holds replicas between two shards, so that shard 0 can stop waiting for a blocked one.
//!
//! **Invariant:** a replica is on its source, in the source's [`Departures`], with shard 0, in its
//! target's entry of [`Arrivals`], or on its target. Only the last two places count as the
//! target's, and shard 0 resumes no shard while a replica is in the two before them.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use ringlog_protocol::types::ShardId;

use super::policy::Move;
use super::steps::{Obstacle, Results};
use crate::shard::kernel::replicas::replica::detach::DetachedReplica;

pub(super) type Moving = (Move, Box<DetachedReplica>);

const UNPOISONED: &str = "a panic ends the broker";

/// What one source has given up so far. It is `None` once shard 0 has closed it.
#[derive(Clone)]
pub(super) struct Departures(Arc<Mutex<Option<Results<Box<DetachedReplica>>>>>);

impl Departures {
    pub(super) fn new(moves: &[Move]) -> Departures {
        let results = moves.iter().map(|of| (*of, Err(Obstacle::BusyShard)));
        Departures(Arc::new(Mutex::new(Some(results.collect()))))
    }

    /// On the source: runs `detach` for the move at `index` and stores its result. `detach` must
    /// not block. Fails for good, without running it, if shard 0 no longer waits.
    pub(super) fn depart(
        &self,
        index: usize,
        detach: impl FnOnce() -> Result<Box<DetachedReplica>, Obstacle>,
    ) -> Result<(), Obstacle> {
        let mut results = self.0.lock().expect(UNPOISONED);
        let (_, result) = &mut results.as_mut().ok_or(Obstacle::Unmovable)?[index];
        assert!(result.is_err(), "a replica departs once");
        *result = detach();
        result.as_ref().map(drop).map_err(|obstacle| *obstacle)
    }

    /// On shard 0: takes the results. The other replicas stay on the source.
    pub(super) fn close(self) -> Results<Box<DetachedReplica>> {
        let results = self.0.lock().expect(UNPOISONED).take();
        results.expect("only shard 0 closes it")
    }
}

/// The replicas of one attempt that their targets own and do not serve yet.
#[derive(Clone, Default)]
pub(super) struct Arrivals(Arc<Mutex<BTreeMap<ShardId, Vec<Moving>>>>);

impl Arrivals {
    pub(super) fn put(&self, target: ShardId, replicas: Vec<Moving>) {
        let earlier = self.0.lock().expect(UNPOISONED).insert(target, replicas);
        assert!(earlier.is_none(), "a target gets its replicas once");
    }

    pub(super) fn take(&self, target: ShardId) -> Vec<Moving> {
        let replicas = self.0.lock().expect(UNPOISONED).remove(&target);
        replicas.unwrap_or_default()
    }
}

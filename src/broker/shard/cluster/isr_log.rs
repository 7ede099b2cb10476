//! Logs the ISR changes that the active controller commits, summed up for each broker.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use ringlog_protocol::types::{Monotonic, NodeId, TopicIdPartition};
use ringlog_state::metadata::{MetadataImage, MetadataRecord};

/// Each broker gets at most one line for each [`Change`] in this time.
const INTERVAL: Duration = Duration::from_secs(1);

/// A line counts all partitions, and names this many.
const NAME_COUNT_MAX: usize = 5;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Change {
    /// The controller has removed it, as for a shutdown, a lost session or a reassignment.
    Removed,
    /// The partition's leader has asked for its removal.
    Lagged,
    Joined,
}

#[derive(Default)]
struct Partitions {
    count: usize,
    names: Vec<String>,
}

impl fmt::Display for Partitions {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.names.join(", "))?;
        match self.count - self.names.len() {
            0 => Ok(()),
            more => write!(formatter, " and {more} more"),
        }
    }
}

/// ISR changes, by broker.
#[derive(Default)]
pub(super) struct IsrChanges(BTreeMap<(NodeId, Change), Partitions>);

impl IsrChanges {
    /// Returns how `records` will change `image`. `is_by_leader` means that a leader proposed them.
    pub(super) fn of(
        image: &MetadataImage,
        records: &[MetadataRecord],
        is_by_leader: bool,
    ) -> Self {
        let (mut changes, mut latest) = (IsrChanges::default(), BTreeMap::new());
        for record in records {
            if let MetadataRecord::Partition(it) = record {
                let (topic_id, partition) = (it.topic_id, it.partition);
                latest.insert(
                    TopicIdPartition {
                        topic_id,
                        partition,
                    },
                    it,
                );
            }
        }
        for (of, after) in latest {
            let Some((topic, before)) = image.topic(of.topic_id).zip(image.partition(of)) else {
                continue;
            };
            let left = before.isr.iter().filter(|id| !after.isr.contains(id));
            let joined = after.isr.iter().filter(|id| !before.isr.contains(id));
            // A leader's proposal can also complete a reassignment.
            let left = left.map(|&id| {
                if is_by_leader && after.replicas.contains(&id) {
                    (id, Change::Lagged)
                } else {
                    (id, Change::Removed)
                }
            });
            for key in left.chain(joined.map(|&id| (id, Change::Joined))) {
                changes.add(key, 1, [format!("{}-{}", topic.name, of.partition)]);
            }
        }
        changes
    }

    fn add(
        &mut self,
        key: (NodeId, Change),
        count: usize,
        names: impl IntoIterator<Item = String>,
    ) {
        let partitions = self.0.entry(key).or_default();
        partitions.count += count;
        let free_count = NAME_COUNT_MAX - partitions.names.len();
        partitions.names.extend(names.into_iter().take(free_count));
    }
}

/// The changes that are committed and not yet logged. It lives on shard 0, for one term.
#[derive(Default)]
pub(super) struct IsrLog {
    pending: IsrChanges,
    next_at: Monotonic,
}

impl IsrLog {
    pub(super) fn committed(&mut self, changes: IsrChanges) {
        for (key, Partitions { count, names }) in changes.0 {
            self.pending.add(key, count, names);
        }
    }

    pub(super) fn write_if_due(&mut self, now: Monotonic) {
        if now >= self.next_at && !self.pending.0.is_empty() {
            self.next_at = now + INTERVAL;
            self.write();
        }
    }

    pub(super) fn write(&mut self) {
        for ((broker, change), partitions) in std::mem::take(&mut self.pending.0) {
            match change {
                Change::Removed => logging::info!("broker {broker} left the ISR of {partitions}"),
                Change::Lagged => logging::warn!(
                    "broker {broker} left the ISR of {partitions}, because it did not keep up with \
                     the leader"
                ),
                Change::Joined => logging::info!("broker {broker} joined the ISR of {partitions}"),
            }
        }
    }
}

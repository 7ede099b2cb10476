//! What must become true after the faults, once clients have stopped writing: uploads catch up,
//! local logs shrink, and the store holds no expired segment and no orphan of the last leader.

use std::collections::BTreeSet;

use bytes::Bytes;
use ringlog_protocol::types::{DirectoryId, TopicIdPartition};
use ringlog_storage::remote::{Manifest, SegmentId, SegmentIndex, parse_gap, topic_directory};

use super::bucket::Bucket;
use super::layout::{self, Object};
use super::plan::LocalRetention;
use super::store::Store;
use crate::segments::{Replica, Segment};

/// The error says which condition does not hold yet.
type Pending = Result<(), String>;

fn directory_of(topic: &str, of: TopicIdPartition) -> String {
    format!("{}/{}/", topic_directory(topic, of.topic_id), of.partition)
}

impl Store {
    /// Returns whether a node has ever held back deletions, because it may be a copy.
    pub(crate) fn had_copy_hold(&self) -> bool {
        self.with_bucket(|it| {
            it.had_copy_hold || it.objects.keys().any(|key| layout::is_copy_hold(key))
        })
    }

    /// Does what the log asks of an operator after a loss of local records. For the partitions that
    /// `has_lost` selects, it gives up a disputed manifest, and it frees deleted topics.
    pub(crate) fn settle_disputes(&self, has_lost: impl Fn(TopicIdPartition) -> bool) {
        let had_copy_hold = self.had_copy_hold();
        self.with_bucket(|bucket| {
            bucket.had_copy_hold = had_copy_hold;
            // The simulations replace a node with its copy, and never run both.
            bucket.objects.retain(|key, _| !layout::is_copy_hold(key));
            let holds = bucket.objects.keys().filter(|key| layout::is_hold(key));
            for key in Vec::from_iter(holds.cloned()) {
                let directory = layout::directory_of(&key);
                if bucket.is_removable(&key) {
                    bucket.objects.remove(&key);
                } else if layout::is_dispute(&key)
                    && let Some((_, topic_id)) = layout::topic_of(&key)
                    && let Some(partition) = layout::partition_of(&key)
                    && has_lost(TopicIdPartition {
                        topic_id,
                        partition,
                    })
                    && let Some((name, manifest)) = &bucket.partitions[directory].newest
                {
                    let copy = format!("{directory}quarantine/{name}");
                    bucket.objects.insert(copy, manifest.encode().into());
                }
            }
        });
    }

    /// Returns whether the roster has a topic, so that new brokers need admission.
    pub(crate) fn has_listed_topic(&self) -> bool {
        self.with_bucket(|it| it.objects.keys().any(|key| layout::is_listed_topic(key)))
    }

    /// Returns whether the roster has the broker with this first log directory.
    pub(crate) fn is_listed(&self, id: DirectoryId) -> bool {
        self.with_bucket(|it| it.objects.contains_key(&layout::roster_key(id)))
    }

    /// Creates the object that the log of a broker names while it is not admitted.
    pub(crate) fn admit(&self, id: DirectoryId) {
        self.with_bucket(|it| it.objects.insert(layout::roster_key(id), Bytes::new()));
    }

    /// Returns the newest manifest of a partition.
    fn manifest(&self, topic: &str, of: TopicIdPartition) -> Option<Manifest> {
        let directory = directory_of(topic, of);
        self.with_bucket(|bucket| Some(bucket.partitions.get(&directory)?.newest.clone()?.1))
    }

    /// Succeeds if the store has the leader's sealed segments, and the leader has dropped all that
    /// local retention does not keep.
    pub(crate) fn check_leader(
        &self,
        (topic, of): (&str, TopicIdPartition),
        retention: LocalRetention,
        leader: &Replica,
    ) -> Pending {
        let sealed_end = leader.segments.last().map_or(0, |it| it.base_offset);
        let copied_end = self.manifest(topic, of).map_or(0, |it| it.end_offset());
        if copied_end < sealed_end && leader.segments.len() > 1 {
            return Err(format!(
                "the store has offsets below {copied_end}, but those below {sealed_end} are sealed"
            ));
        }
        // A limit on the size keeps the segment that reaches it.
        let later = leader.segments.iter().skip(1).flat_map(Segment::batches);
        let later_size: usize = later.map(|batch| batch.size_in_bytes()).sum();
        let is_released = match retention {
            LocalRetention::Ms(_) => leader.segments.len() <= 1,
            LocalRetention::Bytes(limit) => later_size as u64 <= limit,
        };
        if !is_released {
            let offsets = leader.start_offset()..leader.end_offset();
            return Err(format!(
                "the leader keeps {offsets:?} despite {retention:?}"
            ));
        }
        Ok(())
    }

    /// Succeeds if a partition whose tiering is off has no remote segments.
    pub(crate) fn check_disabled(&self, topic: &str, of: TopicIdPartition) -> Pending {
        let prefix = format!("{}segments/", directory_of(topic, of));
        if self.with_bucket(|bucket| bucket.below(&prefix).count()) > 0 {
            return Err(format!("tiering is off, but {prefix} has objects"));
        }
        match self.manifest(topic, of).map_or(0, |it| it.segments().len()) {
            0 => Ok(()),
            count => Err(format!(
                "tiering is off, but the store has {count} segments"
            )),
        }
    }

    /// Succeeds if no object of a deleted topic is left.
    pub(crate) fn check_topics_removed(&self) -> Pending {
        self.with_bucket(|bucket| {
            let left = bucket.objects.keys().find(|key| bucket.is_removable(key));
            left.map_or(Ok(()), |key| {
                Err(format!("the store has {key} of a deleted topic"))
            })
        })
    }

    /// Succeeds if no orphan and no object of a deleted topic is left.
    pub(crate) fn check_collected(&self) -> Pending {
        self.check_topics_removed()?;
        self.with_bucket(|bucket| {
            let mut directories = bucket.partitions.keys();
            directories.try_for_each(|directory| check_partition(bucket, directory))
        })
    }
}

/// Succeeds if a follower has dropped the segments that end at or before the leader's first one.
pub(crate) fn check_follower(leader: &Replica, follower: &Replica) -> Pending {
    let start = leader.start_offset();
    match follower.segments.get(1) {
        Some(second) if second.base_offset <= start => Err(format!(
            "a follower keeps offsets below {}, but the leader's local log starts at {start}",
            second.base_offset
        )),
        _ => Ok(()),
    }
}

fn check_partition(bucket: &Bucket, directory: &str) -> Pending {
    if layout::partition_of(directory).is_none() {
        return Ok(());
    }
    let mut quarantined = BTreeSet::<SegmentId>::new();
    for (key, bytes) in bucket.below(&format!("{directory}quarantine/")) {
        let manifest = Manifest::decode(bytes).map_err(|error| format!("{key}: {error}"))?;
        quarantined.extend(manifest.segments().iter().map(|it| it.id));
    }
    let newest = bucket.partitions[directory].newest.as_ref();
    let gaps = Vec::from_iter(bucket.below(directory).filter_map(|it| parse_gap(it.0)));
    // A predecessor's orphan must go only when it expires, since its manifest might be late.
    let has_expired = |manifest: &Manifest, id: SegmentId, key: &str| {
        let (start, segment) = (
            manifest.start_offset(),
            key.trim_end_matches(|it: char| it != '/'),
        );
        let index = bucket.objects.get(&format!("{segment}index"));
        let end = index.and_then(|it| SegmentIndex::end_offset_in(it));
        id.base_offset < start
            && !gaps.iter().any(|gap| gap.contains(&id.base_offset))
            && (end.is_some_and(|end| end <= start)
                || manifest.epochs.epoch_for_offset(start - 1) > Some(id.term.leader_epoch))
    };
    for (key, _) in bucket.below(directory) {
        if let Some(Object::Segment(id)) = Object::of(key)
            && !quarantined.contains(&id)
            && newest.is_none_or(|(name, it)| {
                !it.contains(id) && (id.term == name.term || has_expired(it, id, key))
            })
        {
            return Err(format!("the store still has the orphan {key}"));
        }
    }
    Ok(())
}

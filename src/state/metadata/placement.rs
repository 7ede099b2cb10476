//! Which shard owns a partition.

use ringlog_protocol::types::{PartitionIndex, ShardId, TopicId};

/// Returns the shard that first owns a partition on a single node with one log directory. Other
/// nodes place replicas by role and directory, and load moves partitions, so ask `Shard::owner`.
///
/// A pure function of its arguments, so every shard computes the same result. Consecutive
/// partitions of a topic go to consecutive shards, so they spread as evenly as they can; where a
/// topic begins depends on a hash of its id (FNV-1a), so that single-partition topics spread too.
/// Nothing on disk depends on it: `shard_count` may change across restarts.
pub fn owner_shard(topic_id: TopicId, partition: PartitionIndex, shard_count: u16) -> ShardId {
    assert!(shard_count > 0, "a node has at least one shard");
    assert!(partition >= 0, "partition {partition} is not a partition");
    const FNV_OFFSET: u64 = 0xcbf2_9ce4_8422_2325;
    const FNV_PRIME: u64 = 0x0100_0000_01b3;
    let hash = topic_id.0.iter().fold(FNV_OFFSET, |hash, &byte| {
        (hash ^ u64::from(byte)).wrapping_mul(FNV_PRIME)
    });
    // The high half: the low bits of an FNV hash mix poorly.
    let first = hash >> 32;
    let shard = (first + partition as u64) % u64::from(shard_count);
    ShardId(shard as u16)
}

//! Cores and memory: all Ringlog's own.

use super::super::key::{Key, Kind, Valid};

pub(super) const KEYS: &[Key] = &[
    Key::broker("shards", Kind::Int)
        .own()
        .default("0")
        .valid(Valid::Between(0, 1024))
        .doc(
            "The number of shards, each of which is one thread. 0 uses one for each CPU that \
             `shard.cpus` lists or, without a list, that the affinity mask and the cgroup CPU \
             quota allow. The maximum is 16 for each such CPU.",
        ),
    Key::broker("shard.cpus", Kind::String)
        .own()
        .default("auto")
        .doc(
            "The CPUs to pin the shards to. `auto` pins them only if there is exactly one shard \
             for each CPU in the affinity mask. `none` never pins them. A list such as `2-5,8` \
             pins them in that order, starting over if there are more shards than CPUs.",
        ),
    Key::broker("shard.request.memory.bytes", Kind::Long)
        .own()
        .default("268435456")
        .valid(Valid::AtLeast(1_048_576))
        .doc(
            "Memory of one shard for requests in flight, and once more for what it takes to decode \
             and answer them; beyond it connections are not read. Not below \
             `socket.request.max.bytes`.",
        ),
    Key::broker("shard.response.memory.bytes", Kind::Long)
        .own()
        .default("67108864")
        .valid(Valid::AtLeast(1_048_576))
        .doc(
            "Memory of one shard for records that answers hold: at most 1 MiB a connection, less \
             when the budget is short, 64 KiB whatever it says.",
        ),
    Key::broker("shard.tail.cache.bytes", Kind::Long)
        .own()
        .default("67108864")
        .valid(Valid::AtLeast(0))
        .doc("Memory of one shard for the newest batches of its partitions."),
    Key::broker("shard.spin.before.park.us", Kind::Long)
        .own()
        .default("-1")
        .valid(Valid::Between(-1, 1_000_000))
        .doc(
            "How long an idle shard polls before it sleeps. Polling lowers cross-shard latency \
             and costs CPU time. -1 selects 50 with four or more cores, and 0 with fewer cores or \
             with more shards than cores.",
        ),
];

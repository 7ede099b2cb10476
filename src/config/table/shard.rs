//! The keys for cores and memory, none of which Kafka has.

use super::super::key::{Key, Kind, Valid};

pub(super) const KEYS: &[Key] = &[
    Key::broker("shards", Kind::Int)
        .own()
        .default("0")
        .valid(Valid::Between(0, 1024))
        .doc(
            "The number of shards, each of which is one thread. 0 uses one for each CPU that \
             `shard.cpus` lists or, without a list, that the affinity mask and the cgroup CPU \
             quota allow. Cluster nodes on one host divide those CPUs, and a controller-only node \
             uses one. The maximum is 16 for each CPU. With 0, the number also fits the limits on \
             memory, threads and open files. DescribeConfigs reports the number that is running.",
        ),
    Key::broker("shard.cpus", Kind::String)
        .own()
        .default("auto")
        .doc(
            "The CPUs to pin the shards to. `auto` pins them only if there is exactly one shard \
             for each CPU in the affinity mask, and no other node shares the host. `none` never \
             pins them. A list such as `2-5,8` pins them in that order, starting over if there \
             are more shards than CPUs.",
        ),
    Key::broker("memory.total.bytes", Kind::Long)
        .own()
        .default("0")
        .valid(Valid::AtLeast(0))
        .doc(
            "Memory that is divided among the shards' request, response and tail cache budgets. \
              0: a quarter of the smaller of RAM and the cgroup's limit, divided among the \
              cluster nodes on this host.",
        ),
    Key::broker("shard.request.memory.bytes", Kind::Long)
        .own()
        .default("268435456")
        .valid(Valid::AtLeast(1_048_576))
        .doc(
            "Memory of one shard for requests in flight, and the same amount again for decoding \
              them. The shard stops reading connections when it is used up. Unless set: an eighth \
              of the shard's share of `memory.total.bytes`, between 16 MiB and the default. If \
              set, it must be at least `socket.request.max.bytes`.",
        ),
    Key::broker("shard.response.memory.bytes", Kind::Long)
        .own()
        .default("67108864")
        .valid(Valid::AtLeast(1_048_576))
        .doc(
            "Memory of one shard for the records in responses. Each connection gets at least \
              64 KiB. Unless set: a sixteenth of the shard's share of `memory.total.bytes`, \
              between 4 MiB and the default, of which half is pooled for all shards.",
        ),
    Key::broker("shard.tail.cache.bytes", Kind::Long)
        .own()
        .default("67108864")
        .valid(Valid::AtLeast(0))
        .doc(
            "Memory of one shard for the newest batches of its partitions, filled on demand. \
              Unless set, the default shown does not apply: the shards share what the other \
              budgets leave of `memory.total.bytes`, and one uses more than 64 MiB only while \
              readers lag.",
        ),
    Key::broker("shard.spin.before.park.us", Kind::Long)
        .own()
        .default("-1")
        .valid(Valid::Between(-1, 1_000_000))
        .doc(
            "How long an idle shard polls before it sleeps. Polling lowers cross-shard latency \
             and costs CPU time. -1 selects 50 with four or more cores, and 0 with fewer cores, \
             with more shards than cores, or if cluster nodes share the host. With -1, a shard \
             also stops polling while its polls find no work.",
        ),
];

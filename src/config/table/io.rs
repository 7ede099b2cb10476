//! Disk I/O budgets. `ringlog tune io` derives them from a measurement.

use super::super::key::{Key, Kind, Valid};

pub(super) const KEYS: &[Key] = &[
    Key::broker("io.driver", Kind::String)
        .own()
        .default("auto")
        .valid(Valid::OneOf(&["auto", "io_uring", "epoll"]))
        .doc(
            "How shards do I/O. `auto` uses io_uring where the host allows it, and otherwise warns \
             and uses epoll with disk threads. With `io_uring`, startup fails instead. Both \
             drivers give the same guarantees and use the same files.",
        ),
    Key::broker("shard.write.window.max.bytes", Kind::Long)
        .own()
        .default("16777216")
        .valid(Valid::Between(1 << 20, 1 << 30))
        .doc(
            "The largest size of the write window, which limits a shard's outstanding writes in \
             one log directory. Below this size, the window adapts to what the disk completes in \
             12 ms and twice its own latency.",
        ),
    Key::broker("shard.background.io.max.bytes", Kind::Long)
        .own()
        .default("2097152")
        .valid(Valid::Between(256 << 10, 1 << 30))
        .doc(
            "The bytes of background I/O that a shard may have in flight in one log directory: \
             disk reads for consumers, compaction, recovery and zeroing. Produce requests can \
             wait behind them in the device's queue.",
        ),
    Key::broker("shard.flush.step.bytes", Kind::Long)
        .own()
        .default("16777216")
        .valid(Valid::Between(1 << 20, 1 << 30))
        .doc(
            "The bytes that a shard writes to kill-safe partitions in one log directory before \
             it flushes the device. This keeps flushes short, and is not a durability guarantee. \
             Unless it is set, a disk with slow flushes gets a larger step.",
        ),
    Key::broker("shard.write.dsync.enable", Kind::Boolean)
        .own()
        .default("true")
        .doc(
            "Whether a write may include its flush (`RWF_DSYNC`), which saves CPU time. Its errors \
             count as failed flushes, so set false on a thin volume that can run out of space.",
        ),
    Key::broker("shard.write.zero.copy.enable", Kind::Boolean)
        .own()
        .default("true")
        .doc(
            "Whether large batches are written from the memory in which they were received, \
             without a copy. Try false if the disk splits each write into several requests.",
        ),
    Key::broker("shard.huge.pages.min.bytes.per.second", Kind::Long)
        .own()
        .default("41943040")
        .valid(Valid::AtLeast(0))
        .doc(
            "The rate of large batches from which a shard takes new huge pages to receive them. \
             They save CPU time, but the first use of each can take milliseconds on a virtual \
             machine. 0 takes them at any rate.",
        ),
    Key::broker("shard.journal.route", Kind::String)
        .own()
        .default("auto")
        .valid(Valid::OneOf(&["auto", "small", "medium", "large", "all"]))
        .doc(
            "The power-safe batches that are acknowledged from the journal, and so written twice: \
             those below 8 KiB (`small`), below 64 KiB (`medium`) or of any size (`large`). With \
             `all`, a partition's backlog does not bypass the journal either. `auto` follows the \
             load, and writes a heavy one in rounds. No route changes a guarantee.",
        ),
    Key::broker("shard.journal.dir", Kind::String).own().doc(
        "An existing directory on another disk, in which each log directory keeps its journals. \
         After a crash, a log directory stays offline without them. If unset, the journals are in \
         the log directory.",
    ),
    Key::broker("log.disk.bytes.per.second", Kind::Long)
        .own()
        .default("0")
        .valid(Valid::AtLeast(0))
        .doc(
            "The bandwidth of each log directory's disk, for planning writes. It is not a \
             throttle. With 0, the broker measures it.",
        ),
    Key::broker("log.disk.operations.per.second", Kind::Long)
        .own()
        .default("0")
        .valid(Valid::AtLeast(0))
        .doc(
            "The operation limit of each log directory's disk, for planning writes. It is not a \
             throttle. With 0, the broker measures it.",
        ),
    Key::broker("shard.journal.bytes", Kind::Long)
        .own()
        .default("33554432")
        .valid(Valid::Between(0, 1 << 30))
        .doc(
            "The size of each of the two rings in a shard's journal, in each log directory. Small \
             appends are acknowledged from the journal, and their segments are written later. It \
             is rounded down to 64 KiB, and the shards together use at most 1/64 of the log \
             directory's disk for each ring, or 1/4 of a separate one. 0 turns the journal off. \
             The default shrinks with more than four shards, and grows up to 256 MiB for many \
             busy partitions, to fit `memory.total.bytes`.",
        ),
    Key::broker("shard.journal.cached.enable", Kind::Boolean)
        .own()
        .default("true")
        .doc(
            "Whether the journal has a ring in the page cache, so that kill-safe and acks=1 \
             appends need no disk write. A frozen or hung file system can then block a whole \
             shard. If false, these appends wait for a direct write.",
        ),
    Key::broker("shard.journal.pacing.enable", Kind::Boolean)
        .own()
        .default("true")
        .doc(
            "Whether kill-safe batches are acknowledged at the disk's pace while it is behind. If \
             false, the journal takes a longer burst at once, but at full speed the p99 is higher \
             and the writes are smaller.",
        ),
    Key::broker("shard.balance.enable", Kind::Boolean)
        .own()
        .dynamic()
        .default("true")
        .doc("Whether partitions move between shards by their load. If false, nothing is folded."),
    Key::broker("shard.balance.connections.enable", Kind::Boolean)
        .own()
        .dynamic()
        .default("true")
        .doc(
            "Whether heavy client connections move to shards with less traffic. It needs \
             `shard.balance.enable`. If false, connections that have moved stay where they are.",
        ),
    Key::broker("shard.balance.fold.enable", Kind::Boolean)
        .own()
        .dynamic()
        .default("true")
        .doc(
            "Whether topics with small batches are folded onto a few shards while their load is \
             light, which saves CPU time, flushes and packets. It needs at least four shards. If \
             false, folded partitions return to their shards.",
        ),
    Key::broker("shard.balance.interval.ms", Kind::Int)
        .own()
        .default("2000")
        .valid(Valid::Between(10, 3_600_000))
        .doc(
            "The time between samples of the shards' load. Folding needs three samples, and \
             relieving a busy shard ten.",
        ),
    Key::broker("shard.kernel.workers.max", Kind::Int)
        .own()
        .default("32")
        .valid(Valid::Between(1, 1024))
        .doc(
            "The maximum number of io_uring worker threads of a running shard, for all log \
             directories together, which get equal parts. Unless it is set, each directory gets \
             32. They run file syncs and file-extending writes, and start on \
             demand. Needs Linux 5.15. With epoll, it limits the disk threads, which run all \
             reads, writes and syncs.",
        ),
];

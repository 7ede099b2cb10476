//! The keys for the broker's identity and data directories.

use super::super::key::{Key, Kind, Valid};

pub(super) const KEYS: &[Key] = &[
    Key::broker("node.id", Kind::Int)
        .aliases(&["broker.id"])
        .default("1")
        .valid(Valid::AtLeast(0))
        .doc(
            "The ID of this broker. Formatting writes it to `meta.properties`, and the broker \
             rejects a directory with a different ID. -1 means not set.",
        ),
    Key::broker("cluster.id", Kind::String).own().doc(
        "The ID of the cluster. If set, it must match `meta.properties`. If not set, it is \
             read from there, or generated when an empty directory is formatted.",
    ),
    Key::broker("log.dirs", Kind::StringList).doc(
        "The directories that hold partitions, comma-separated, each on its own disk. If not \
             set, `log.dir` applies.",
    ),
    Key::broker("log.dir", Kind::StringList)
        .default("./ringlog-data")
        .doc("The directories that hold partitions, if `log.dirs` is not set."),
    Key::broker("cordoned.log.dirs", Kind::List)
        .default("")
        .dynamic()
        .doc(
            "The entries of `log.dirs` that get no new partitions, or `*` for all. It cannot be \
             set as a default for all brokers.",
        ),
];

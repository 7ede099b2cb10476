//! The keys for fetches.

use super::super::key::{Key, Kind, Valid};

pub(super) const KEYS: &[Key] = &[
    Key::broker("fetch.max.bytes", Kind::Int)
        .default("57671680")
        .valid(Valid::AtLeast(1024))
        .doc(
            "Maximum size of the records in one fetch response, regardless of the client's limit. \
             The first batch is returned even if it is larger.",
        ),
    Key::broker("fetch.path", Kind::String)
        .own()
        .default("auto")
        .valid(Valid::OneOf(&["auto", "sendfile", "splice", "direct"]))
        .doc(
            "How records that are not in the tail cache reach a client. `sendfile` and `splice` \
              send them from the page cache without a copy. `direct` reads them with direct I/O. \
              `auto` uses `sendfile`, but `direct` for a backlog larger than the page cache.",
        ),
    Key::broker("max.incremental.fetch.session.cache.slots", Kind::Int)
        .default("1000")
        .valid(Valid::AtLeast(0))
        .doc("Maximum number of incremental fetch sessions (KIP-227) of consumers."),
];

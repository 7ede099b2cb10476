//! `bench record`: writes the shape of a cluster's load to a file.
//!
//! | File | Contents |
//! |---|---|
//! | `command` | The options, and the steps of a recording |
//! | `source` | Finds the topics, the offsets of the period, and the groups |
//! | `reader` | Fetches the batches at a limited rate |
//! | `growth` | Checks the timestamps against the growth of the offsets |
//! | `destination` | Replaces the file only with a complete one |
//! | `summary` | The text that describes a recording |
//!
//! **Invariant:** a recording changes nothing in the cluster, and joins no group.

mod command;
mod destination;
mod growth;
mod reader;
mod source;
mod summary;

pub(crate) use command::{RecordArgs, run};

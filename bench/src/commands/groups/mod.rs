//! `bench groups`: workloads for the group coordinator and the log cleaner of any Kafka-protocol
//! broker. They send requests directly, so that no consumer's logic is measured.

mod command;
mod commits;
mod compaction;
mod members;
mod requests;
mod stored_offsets;
mod workers;

pub(crate) use command::{GroupsArgs, run};
pub(crate) use members::resident_mb;

//! `bench client`: one run of Kafka's Java client or of librdkafka, for `bench compare`.
//!
//! | file | what is in it |
//! |---|---|
//! | `command` | the command line, the topic, the reads and the report |
//! | `java`, `librdkafka` | the producers |
//! | `kcat`, `tail` | the consumers of a backlog and of new records |
//! | `meter` | the rate and the broker's CPU time of an interval |

mod command;
mod java;
mod kcat;
mod librdkafka;
mod meter;
mod tail;
#[cfg(test)]
mod tests;

pub(super) use command::Client;
pub(crate) use command::{ClientArgs, run};
pub(super) use kcat::{Backlog, find_kcat};
pub(super) use librdkafka::Library;

//! `bench client`: one run of Kafka's Java client or of librdkafka, for `bench compare`.
//!
//! | file | what is in it |
//! |---|---|
//! | `command` | the command line, the topic, the reads and the report |
//! | `java`, `librdkafka` | the producers |
//! | `meter` | the rate and the broker's CPU time of an interval |

mod command;
mod java;
mod librdkafka;
mod meter;
#[cfg(test)]
mod tests;

pub(super) use command::{Client, find_kcat};
pub(crate) use command::{ClientArgs, run};
pub(super) use librdkafka::Library;

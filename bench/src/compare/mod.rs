//! `bench compare`: runs the same workloads against several brokers in alternation.
//!
//! | file | what is in it |
//! |---|---|
//! | `options`, `command` | the command line, and the files that it asks for |
//! | `workloads` | the named workloads and their figures |
//! | `rounds` | the warm-up, the alternation, and the wait between runs |
//! | `brokers`, `cluster`, `kafka`, `process` | starting and stopping brokers and other processes |
//! | `client` | the runs of the Java client and of librdkafka |
//! | `setup` | the broker settings, certificates and ACLs that some workloads need |
//! | `results`, `statistics` | the saved result, and the medians and ratios derived from it |
//! | `tables`, `markdown`, `page` | the text, Markdown, HTML and SVG outputs |

mod brokers;
mod client;
mod cluster;
mod command;
mod kafka;
mod markdown;
mod options;
mod page;
mod process;
mod results;
mod rounds;
mod setup;
mod statistics;
mod tables;
#[cfg(test)]
mod tests;
mod workloads;

pub(crate) use client::{ClientArgs, run as run_client};
pub(crate) use command::run;
pub(crate) use options::CompareArgs;

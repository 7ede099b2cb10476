//! `bench compare`: runs the same workloads against several brokers in alternation.
//!
//! | file | what is in it |
//! |---|---|
//! | `options`, `command` | the command line, and the files that it asks for |
//! | `workloads`, `figures` | the named workloads and their figures |
//! | `variants` | a workload in another mode, with other replicas or with another client |
//! | `shaped` | the workloads of `--shape` |
//! | `rounds`, `memory` | the warm-up, the alternation, and the steps between runs |
//! | `forecast` | the estimate of the time that is left |
//! | `runner`, `scenarios`, `admin` | one run; runs of several steps; their requests |
//! | `validity` | which runs were invalid or too short, or met a cold JVM |
//! | `brokers`, `nodes`, `kafka`, `process` | starting and stopping brokers and other processes |
//! | `client` | the runs of the Java client and of librdkafka |
//! | `setup` | the broker settings, certificates and ACLs that some workloads need |
//! | `results` | the saved result, and the medians and ratios derived from it |
//! | `durability` | what each broker guaranteed in its runs |
//! | `tables`, `markdown`, `page` | the text, Markdown, HTML and SVG outputs |

mod admin;
mod brokers;
mod client;
mod command;
mod durability;
mod figures;
mod forecast;
mod kafka;
mod markdown;
mod memory;
mod nodes;
mod options;
mod page;
mod process;
mod results;
mod rounds;
mod runner;
mod scenarios;
mod setup;
mod shaped;
mod tables;
#[cfg(test)]
mod tests;
mod validity;
mod variants;
mod warnings;
mod workloads;

pub(crate) use client::{ClientArgs, run as run_client};
pub(crate) use command::run;
pub(crate) use options::CompareArgs;

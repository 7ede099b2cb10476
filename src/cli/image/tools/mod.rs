//! Stand-ins for the scripts in Kafka's `bin`. Their parsers reject any other option by name.

mod api_versions;
mod command;
mod console_consumer;
mod console_producer;
mod consumer_groups;
mod topics;

pub(super) use command::{Tool, run};

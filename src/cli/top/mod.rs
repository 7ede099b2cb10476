//! `ringlog top`: shows what a running broker is doing, from its `/activity` route.
//!
//! `sections` turns a response into tables, which `screen` draws and `plain` prints. `state` holds
//! what keys and responses change, and `cluster` one state for each broker.
//! Only `command` and `terminal` perform I/O.

mod cluster;
mod command;
mod plain;
mod screen;
mod sections;
mod state;
mod table;
mod terminal;
#[cfg(test)]
mod tests;

pub(super) use command::{TopArgs, run};

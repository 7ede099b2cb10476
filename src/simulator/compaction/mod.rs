//! A compacted topic in the broker's simulation. Some seeds have one beside their other topics.
//!
//! | file | job |
//! |---|---|
//! | `client` | writes values and tombstones, and reads the topic from its start |
//! | `checker` | the latest value of every key survives, and nothing removed returns |
//! | `setup` | the seed's settings, and crashes aimed at a running pass |

mod checker;
mod client;
mod setup;
#[cfg(test)]
mod tests;

pub(super) use client::run_client;
pub(super) use setup::{TOPIC, crash_point, draw_settings};

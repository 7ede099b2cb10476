//! Reads settings from files, the environment, config providers and `-o` overrides.

pub(super) mod encoding;
mod environment;
pub(super) mod images;
pub(super) mod inputs;
pub(super) mod loader;
pub mod providers;
pub(super) mod unknown;
mod zookeeper;

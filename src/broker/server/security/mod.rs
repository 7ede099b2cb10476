//! A node's security settings, and a shard's state for clients that log in.

pub(super) mod delegation_tokens;
pub(super) mod gate;
pub(super) mod handshakes;
pub(super) mod loader;

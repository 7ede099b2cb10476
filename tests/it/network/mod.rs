//! Listeners, connections, framing and invalid requests.

pub(crate) mod api_versions;
pub(crate) mod bad_bodies;
pub(crate) mod bad_frames;
pub(crate) mod connection_balance;
pub(crate) mod connection_moves;
pub(crate) mod connections;
pub(crate) mod heavy_requests;
pub(crate) mod hostile_requests;
pub(crate) mod listeners;
pub(crate) mod odd_values;
pub(crate) mod pipelining;
pub(crate) mod unread_responses;

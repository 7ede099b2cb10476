//! The listeners' sockets, and the counts and limits of their connections.

pub(super) mod bind;
pub(super) mod connection_counts;
pub(super) mod controller_apis;
pub(super) mod descriptor_share;
pub(super) mod origin;
pub(super) mod peer_allowance;

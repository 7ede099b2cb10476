//! Enforces client quotas on produced bytes, fetched bytes, request time and new connections.
//!
//! As in Kafka (KIP-219), a request that exceeds a quota is served, its response reports the
//! throttle time, and the broker does not read the connection's next request during that time.

mod buckets;
mod connection_rate;
mod throttle;

pub(super) use buckets::QuotaBuckets;
pub(super) use connection_rate::ConnectionRate;
pub(super) use throttle::{Meter, PAUSE_MAX, Throttle, throttle_time_ms};

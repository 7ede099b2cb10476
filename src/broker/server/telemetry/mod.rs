//! Client telemetry (KIP-714).
//!
//! | File | Contents |
//! |---|---|
//! | `registry` | The clients' subscriptions and latest reports, without I/O |
//! | `otlp` | The figures in a client's payload |
//! | `null_metrics` | Requests with null in place of a payload |
//! | `shared` | Access from the shards |

mod null_metrics;
mod otlp;
mod registry;
mod shared;
#[cfg(test)]
mod tests;

pub(super) use null_metrics::replace_null_metrics;
pub(super) use registry::{Caller, Registry};
pub(super) use shared::Telemetry;

//! Client telemetry (KIP-714).
//!
//! | File | Contents |
//! |---|---|
//! | `registry` | The clients' subscriptions and latest reports, without I/O |
//! | `otlp` | The figures in a client's payload |
//! | `shared` | Access from the shards |

mod otlp;
mod registry;
mod shared;
#[cfg(test)]
mod tests;

pub(super) use shared::{Telemetry, serve};
